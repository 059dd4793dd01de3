//! The options of HOTKEYS START, with the error texts of Redis 8.8.
//!
//! `METRICS count [CPU] [NET] [COUNT k] [DURATION seconds] [SAMPLE ratio] [SLOTS count slot...]`

use std::ops::RangeInclusive;
use std::time::Duration;

use command::Args;
use routing::KeySpace;

use super::COUNT;
use crate::hot_keys::RecordingOptions;
use crate::session::commands::parse_integer;

/// The first metric is the argument with this index.
const FIRST_METRIC: usize = 4;

/// The most keys of a recording.
const KEYS_MAX: i64 = 64;

/// The longest recording, in seconds.
const DURATION_MAX: i64 = 1_000_000;

const SYNTAX: &str = "ERR syntax error";

/// Reads the options from the arguments of the whole request. `key_space` is the key space of the proxy.
pub(super) fn options(
    args: &Args<'_>,
    key_space: KeySpace,
) -> Result<RecordingOptions, &'static str> {
    if !args.is_word(2, "METRICS") || args.len() < FIRST_METRIC {
        return Err("ERR METRICS parameter is required");
    }
    let count = number(args, 3, 1..=2).ok_or("ERR METRICS count must be > 0 and <= 2")?;
    let end = FIRST_METRIC + usize::try_from(count).unwrap_or_default();
    let mut options = RecordingOptions { count: COUNT, ratio: 1, ..RecordingOptions::default() };
    metrics(args, end, &mut options)?;
    let mut index = end;
    while index < args.len() {
        index = option(args, index, key_space, &mut options)?;
    }
    Ok(options)
}

/// Reads the metrics, which end before the index `end`. As in Redis, one of two metrics may be unknown.
fn metrics(
    args: &Args<'_>,
    end: usize,
    options: &mut RecordingOptions,
) -> Result<(), &'static str> {
    for index in FIRST_METRIC..end {
        if args.is_word(index, "CPU") && std::mem::replace(&mut options.has_cpu, true) {
            return Err("ERR METRICS CPU defined more than once!");
        }
        if args.is_word(index, "NET") && std::mem::replace(&mut options.has_net, true) {
            return Err("ERR METRICS NET defined more than once!");
        }
    }
    if end > args.len() {
        return Err("ERR METRICS count does not match number of metric types provided");
    }
    if !options.has_cpu && !options.has_net {
        return Err("ERR METRICS no valid metrics passed. Supported: CPU|NET");
    }
    Ok(())
}

/// Reads the option at `index`. Returns the index of the next one.
fn option(
    args: &Args<'_>,
    index: usize,
    key_space: KeySpace,
    options: &mut RecordingOptions,
) -> Result<usize, &'static str> {
    let value = index + 1;
    if value >= args.len() {
        return Err(SYNTAX);
    }
    if args.is_word(index, "COUNT") {
        let count = number(args, value, 1..=KEYS_MAX).and_then(|count| count.try_into().ok());
        options.count = count.ok_or("ERR COUNT must be between 1 and 64")?;
    } else if args.is_word(index, "DURATION") {
        let seconds = number(args, value, 1..=DURATION_MAX);
        let seconds = seconds.ok_or("ERR DURATION must be between 1 and 1000000")?;
        options.duration = Some(Duration::from_secs(seconds));
    } else if args.is_word(index, "SAMPLE") {
        let ratio = number(args, value, 1..=i32::MAX.into());
        options.ratio = ratio.ok_or("ERR SAMPLE ratio must be positive")?;
    } else if !args.is_word(index, "SLOTS") {
        return Err(SYNTAX);
    } else if key_space != KeySpace::Cluster {
        return Err("ERR SLOTS parameter cannot be used in non-cluster mode");
    } else {
        return slots(args, value, options);
    }
    Ok(value + 1)
}

/// Reads the number of slots at `index`, and the slots. Returns the index after them.
fn slots(
    args: &Args<'_>,
    index: usize,
    options: &mut RecordingOptions,
) -> Result<usize, &'static str> {
    if !options.slots.is_empty() {
        return Err("ERR SLOTS parameter already specified");
    }
    let count = number(args, index, 1..=KeySpace::Cluster.slot_count().into());
    let count = count.and_then(|count| usize::try_from(count).ok());
    let end = index + 1 + count.ok_or("ERR SLOTS count must be between 1 and 16384")?;
    if end > args.len() {
        return Err("ERR not enough slot numbers provided");
    }
    for index in index + 1..end {
        let slot = number(args, index, 0..=u16::MAX.into()).and_then(|slot| slot.try_into().ok());
        let slot = slot.and_then(|slot| KeySpace::Cluster.slot(slot));
        if !options.slots.insert(slot.ok_or("ERR Invalid or out of range slot")?.number()) {
            return Err("ERR duplicate slot number");
        }
    }
    Ok(end)
}

fn number(args: &Args<'_>, index: usize, range: RangeInclusive<i64>) -> Option<u64> {
    let value = args.get(index).and_then(parse_integer)?;
    range.contains(&value).then(|| u64::try_from(value).ok())?
}

#[cfg(test)]
mod tests {
    use resp::request::{RequestFramer, RequestLimits};

    use super::*;

    fn parsed(line: &str, key_space: KeySpace) -> Result<RecordingOptions, &'static str> {
        let line = format!("HOTKEYS START {line}");
        let words: Vec<&[u8]> = line.split_whitespace().map(str::as_bytes).collect();
        let (mut frame, mut spans) = (Vec::new(), Vec::new());
        resp::encode::request(&mut frame, &words);
        RequestFramer::new(RequestLimits::default()).next(&frame, &mut spans).unwrap();
        options(&Args::new(&frame, &spans), key_space)
    }

    #[test]
    fn options_are_read() {
        let line = "metrics 2 net cpu SAMPLE 2 COUNT 64 DURATION 5 SLOTS 3 7 5 6";
        let expected = RecordingOptions {
            has_cpu: true,
            has_net: true,
            count: 64,
            duration: Some(Duration::from_secs(5)),
            ratio: 2,
            slots: [5, 6, 7].into(),
        };
        assert_eq!(parsed(line, KeySpace::Cluster), Ok(expected));
        let options = parsed("METRICS 2 CPU other", KeySpace::Codis).unwrap();
        assert!(options.has_cpu && !options.has_net && options.ratio == 1);
    }

    /// The replies of Redis 8.8.
    #[test]
    fn errors_are_those_of_redis() {
        for (line, expected) in [
            ("", "ERR METRICS parameter is required"),
            ("METRICS", "ERR METRICS parameter is required"),
            ("COUNT 1 METRICS 1 NET", "ERR METRICS parameter is required"),
            ("METRICS 0", "ERR METRICS count must be > 0 and <= 2"),
            ("METRICS 3 CPU NET CPU", "ERR METRICS count must be > 0 and <= 2"),
            ("METRICS 2 CPU CPU", "ERR METRICS CPU defined more than once!"),
            ("METRICS 2 NET NET", "ERR METRICS NET defined more than once!"),
            ("METRICS 2 CPU", "ERR METRICS count does not match number of metric types provided"),
            ("METRICS 1 x", "ERR METRICS no valid metrics passed. Supported: CPU|NET"),
            ("METRICS 1 CPU NET", SYNTAX),
            ("METRICS 1 CPU COUNT", SYNTAX),
            ("METRICS 1 CPU COUNT 0", "ERR COUNT must be between 1 and 64"),
            ("METRICS 1 CPU COUNT 65", "ERR COUNT must be between 1 and 64"),
            ("METRICS 1 CPU SAMPLE 0", "ERR SAMPLE ratio must be positive"),
            ("METRICS 1 CPU DURATION 0", "ERR DURATION must be between 1 and 1000000"),
            ("METRICS 1 CPU DURATION 1000001", "ERR DURATION must be between 1 and 1000000"),
            ("METRICS 1 CPU SLOTS", SYNTAX),
            ("METRICS 1 CPU SLOTS 0 5", "ERR SLOTS count must be between 1 and 16384"),
            ("METRICS 1 CPU SLOTS 2 5", "ERR not enough slot numbers provided"),
            ("METRICS 1 CPU SLOTS 1 16384", "ERR Invalid or out of range slot"),
            ("METRICS 1 CPU SLOTS 1 -1", "ERR Invalid or out of range slot"),
            ("METRICS 1 CPU SLOTS 2 5 5", "ERR duplicate slot number"),
            ("METRICS 1 CPU SLOTS 1 5 SLOTS 1 6", "ERR SLOTS parameter already specified"),
        ] {
            assert_eq!(parsed(line, KeySpace::Cluster), Err(expected), "{line}");
        }
        let expected = "ERR SLOTS parameter cannot be used in non-cluster mode";
        assert_eq!(parsed("METRICS 1 CPU SLOTS 0", KeySpace::Codis), Err(expected));
    }
}
