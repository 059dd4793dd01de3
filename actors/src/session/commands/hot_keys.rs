//! HOTKEYS: the keys with the most requests through this proxy.
//!
//! `HOTKEYS [count]` returns them at once. `HOTKEYS START ...` and its counterparts record a period, as in
//! Redis 8.6. `HOTKEY` returns the keys as text, as Samaritan does.

mod options;

use std::collections::BTreeSet;
use std::sync::Arc;

use command::Rejection;
use hot_keys::{Cost, HotKeyRate, Key, Window};
use routing::SlotId;

use super::{Call, parse_integer, server};
use crate::hot_keys::{Recording, RecordingOptions, Report};
use crate::session::reply_writer::ReplyWriter;
use crate::worker::{Shared, Worker};

/// The number of keys that are returned if the request has no count.
const COUNT: usize = 10;
/// The most keys that are returned.
const COUNT_MAX: usize = 512;

/// The most keys in the report of Samaritan.
const REPORTED_MAX: usize = 50;

/// The largest counter in the report of Samaritan.
const REPORTED_COUNTER_MAX: u32 = 255;

pub(super) fn hot_keys(call: &mut Call<'_>, reply: &mut ReplyWriter<'_>) {
    let args = call.args;
    let count = args.get(1).map_or(Some(COUNT as i64), parse_integer);
    if let Some(count) = count.and_then(|count| usize::try_from(count).ok())
        && args.len() <= 2
    {
        return top(call, count.min(COUNT_MAX));
    }
    if args.is_word(1, "START") {
        return start(call);
    }
    let Some(name) =
        ["get", "help", "reset", "stop"].into_iter().find(|name| args.is_word(1, name))
    else {
        let name = args.get(1).unwrap_or_default();
        return Rejection::unknown_subcommand(b"hotkeys", name).encode(reply.buffer());
    };
    match name {
        _ if args.len() > 2 => {
            let command = format!("hotkeys|{name}").into();
            Rejection::WrongArity { command }.encode(reply.buffer());
        }
        "get" => get(call),
        "help" => server::help(call, reply),
        "reset" => reset(call),
        _ => stop(call),
    }
}

fn top(call: &mut Call<'_>, count: usize) {
    let worker = std::rc::Rc::clone(call.worker);
    let found = call.links.workers.hot_keys(count, Window::default());
    call.ask_workers(found, move |keys, reply| {
        reply.array(keys.len());
        keys.iter().for_each(|key| write_key(&worker, key, reply));
    });
}

/// `HOTKEY`. Samaritan ignores arguments.
pub(super) fn report(call: &mut Call<'_>) {
    let found = call.links.workers.hot_keys(REPORTED_MAX, Window::OneMinute);
    call.ask_workers(found, |keys, reply| reply.bulk(&report_of(&keys)));
}

fn report_of(keys: &[HotKeyRate]) -> Vec<u8> {
    let mut text = format!("Collect {} keys in this period!", keys.len()).into_bytes();
    for hot in keys {
        let counter = logarithmic_counter(hot.requests * 60.0);
        text.extend(format!("\ncounter: {counter}  keyname: ").into_bytes());
        text.extend(hot.key.name());
    }
    text
}

/// The expected value of a counter of Samaritan after this number of requests. A request increases the value
/// `n` with the probability 1 / (10 n + 1), so the value `n` needs 5 n² - 4 n requests.
fn logarithmic_counter(requests: f64) -> usize {
    let is_reached = |value: &u32| f64::from(5 * value * value - 4 * value) <= requests;
    (1..=REPORTED_COUNTER_MAX).take_while(is_reached).count()
}

fn write_key(worker: &Worker, hot: &HotKeyRate, reply: &mut ReplyWriter<'_>) {
    let slot = worker.commands.key_space().slot(hot.slot);
    let server = slot.and_then(|slot: SlotId| worker.servers.slot_owners.of(slot));
    let server = server.and_then(|server| worker.stats.backends.addr_of(server));
    reply.map(7);
    reply.bulk(b"key");
    reply.bulk(&hot.key.name());
    for (name, rate) in [
        ("requests_per_second", hot.requests),
        ("reads_per_second", hot.reads),
        ("writes_per_second", hot.writes),
        ("bytes_per_second", hot.bytes),
    ] {
        reply.bulk(name.as_bytes());
        reply.double(&format!("{rate:.1}"));
    }
    reply.bulk(b"slot");
    reply.integer(hot.slot.into());
    reply.bulk(b"server");
    reply.bulk(server.map_or(String::new(), |addr| addr.to_string()).as_bytes());
}

fn start(call: &mut Call<'_>) {
    let shared = Arc::clone(&call.worker.shared);
    let workers = call.links.workers.clone();
    let options = options::options(call.args, call.worker.commands.key_space());
    // ORDER: earlier requests are reported first, so they are not recorded.
    call.ask_workers(workers.report_hot_keys(), move |_, reply| {
        let started = shared.hot_keys.with_recording(|recording| {
            if recording.as_ref().is_some_and(Recording::is_active) {
                return Err("ERR hotkey tracking session already in progress");
            }
            let new = recording.insert(Recording::start(options?, shared.total_load()));
            new.timer = new.options.duration.map(|duration| {
                let shared = Arc::clone(&shared);
                let timer = net::spawn(async move {
                    tokio::time::sleep(duration).await;
                    workers.report_hot_keys().await;
                    stop_recording(&shared);
                });
                timer.abort_handle()
            });
            Ok(())
        });
        match started {
            Ok(()) => reply.ok(),
            Err(error) => reply.error(error),
        }
    });
}

fn stop(call: &mut Call<'_>) {
    let shared = Arc::clone(&call.worker.shared);
    // ORDER: the last requests are reported first, so they are recorded.
    call.ask_workers(call.links.workers.report_hot_keys(), move |_, reply| {
        if stop_recording(&shared) { reply.ok() } else { reply.null_bulk() }
    });
}

/// Returns whether a recording was active.
fn stop_recording(shared: &Shared) -> bool {
    shared.hot_keys.with_recording(|recording| {
        let Some(active) = recording.as_mut().filter(|recording| recording.is_active()) else {
            return false;
        };
        active.stop(shared.total_load());
        true
    })
}

fn reset(call: &mut Call<'_>) {
    let shared = Arc::clone(&call.worker.shared);
    // ORDER: the other subcommands only take effect when the workers have answered. RESET waits for
    // the workers too, so that it does not overtake them in a transaction.
    call.ask_workers(call.links.workers.report_hot_keys(), move |_, reply| {
        let is_reset = shared.hot_keys.with_recording(|recording| {
            recording.take_if(|recording| !recording.is_active());
            recording.is_none()
        });
        if is_reset {
            reply.ok();
        } else {
            reply.error("ERR hotkey tracking session in progress, stop tracking first");
        }
    });
}

fn get(call: &mut Call<'_>) {
    let worker = std::rc::Rc::clone(call.worker);
    // The workers first report their recent requests, so that the reply includes them.
    let reported = call.links.workers.report_hot_keys();
    call.ask_workers(reported, move |_, reply| {
        let shared = &worker.shared;
        let all = shared.total_load();
        let report = shared.hot_keys.with_recording(|recording| {
            recording.as_ref().map(|recording| {
                (recording.options.clone(), recording.started_unix_ms, recording.report(all))
            })
        });
        match report {
            Some((options, started_unix_ms, report)) => {
                reply.array(1);
                write_report(&options, started_unix_ms, &report, reply);
            }
            None => reply.null_bulk(),
        }
    });
}

fn write_report(
    options: &RecordingOptions,
    started_unix_ms: u128,
    report: &Report,
    reply: &mut ReplyWriter<'_>,
) {
    let as_ms = |ms: u128| u64::try_from(ms).unwrap_or(u64::MAX);
    let has_slots = !options.slots.is_empty();
    let has_sample = options.ratio > 1;
    let selected = report.selected;
    let sampled = report.sampled;
    let (all_us, all_bytes) = report.totals;
    let total = match (has_slots, has_sample) {
        (false, false) => Cost { server_us: all_us, bytes: all_bytes },
        (true, false) => selected,
        (_, true) => sampled,
    };
    let numbers = [
        (has_slots && has_sample, "sampled-commands-selected-slots-us", sampled.server_us),
        (has_slots, "all-commands-selected-slots-us", selected.server_us),
        (true, "all-commands-all-slots-us", all_us),
        (has_slots && has_sample, "net-bytes-sampled-commands-selected-slots", sampled.bytes),
        (has_slots, "net-bytes-all-commands-selected-slots", selected.bytes),
        (true, "net-bytes-all-commands-all-slots", all_bytes),
        (true, "collection-start-time-unix-ms", as_ms(started_unix_ms)),
        (true, "collection-duration-ms", as_ms(report.duration.as_millis())),
        (options.has_cpu, "total-cpu-time-user-ms", total.server_us / 1000),
        (options.has_cpu, "total-cpu-time-sys-ms", 0),
        (options.has_net, "total-net-bytes", total.bytes),
    ];
    let numbers = numbers.into_iter().filter(|(is_shown, ..)| *is_shown);
    let lists = usize::from(options.has_cpu) + usize::from(options.has_net);
    reply.map(3 + numbers.clone().count() + lists);
    reply.bulk(b"tracking-active");
    reply.integer(report.is_active.into());
    reply.bulk(b"sample-ratio");
    reply.unsigned(options.ratio);
    reply.bulk(b"selected-slots");
    write_ranges(&ranges(&options.slots), reply);
    for (_, name, value) in numbers {
        reply.bulk(name.as_bytes());
        reply.unsigned(value);
    }
    if options.has_cpu {
        write_costs("by-cpu-time-us", &report.by_time, reply);
    }
    if options.has_net {
        write_costs("by-net-bytes", &report.by_bytes, reply);
    }
}

/// The first and the last slot of each range. All slots if none are selected.
fn ranges(slots: &BTreeSet<u16>) -> Vec<(u16, u16)> {
    let mut ranges: Vec<(u16, u16)> = Vec::new();
    for slot in slots {
        match ranges.last_mut() {
            Some((_, last)) if *last + 1 == *slot => *last = *slot,
            _ => ranges.push((*slot, *slot)),
        }
    }
    if ranges.is_empty() { vec![(0, 16383)] } else { ranges }
}

/// Writes ranges of slots. A range with a single slot has one element.
fn write_ranges(ranges: &[(u16, u16)], reply: &mut ReplyWriter<'_>) {
    reply.array(ranges.len());
    for (first, last) in ranges {
        reply.array(if first == last { 1 } else { 2 });
        reply.integer((*first).into());
        if first != last {
            reply.integer((*last).into());
        }
    }
}

fn write_costs(name: &str, keys: &[(Key, u64)], reply: &mut ReplyWriter<'_>) {
    reply.bulk(name.as_bytes());
    reply.array(2 * keys.len());
    for (key, cost) in keys {
        reply.bulk(&key.name());
        reply.unsigned(*cost);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use command::Protocol;

    use super::*;
    use crate::session::reply_writer::written;

    #[test]
    fn counters_grow_like_those_of_samaritan() {
        // One run of Samaritan had 1, 4, 13, 53, 136 and 255.
        let counters = [1.0, 100.0, 1000.0, 10_000.0, 100_000.0, 1e6].map(logarithmic_counter);
        assert_eq!(counters, [1, 4, 14, 45, 141, 255]);
        assert_eq!(report_of(&[]), b"Collect 0 keys in this period!");
    }

    #[test]
    fn selected_slots_are_shown_as_ranges() {
        let shown = |slots: &[u16]| {
            let ranges = ranges(&slots.iter().copied().collect());
            written(Protocol::Resp2, |reply| write_ranges(&ranges, reply)).replace("\r\n", " ")
        };
        assert_eq!(shown(&[]), "*1 *2 :0 :16383 ");
        assert_eq!(shown(&[7, 5, 6]), "*1 *2 :5 :7 ");
        assert_eq!(shown(&[15495]), "*1 *1 :15495 ");
        assert_eq!(shown(&[9, 7, 5, 6, 1]), "*3 *1 :1 *2 :5 :7 *1 :9 ");
    }

    /// The names and their order are those of Redis 8.8.
    #[test]
    fn the_costs_of_selected_slots_are_shown_separately() {
        let cost = |number| Cost { server_us: number, bytes: number };
        let report = Report {
            is_active: true,
            duration: Duration::ZERO,
            totals: (9000, 9000),
            selected: cost(5000),
            sampled: cost(3000),
            by_time: Vec::new(),
            by_bytes: Vec::new(),
        };
        let shown = |slots: &[u16], ratio| {
            let slots = slots.iter().copied().collect();
            let (has_cpu, has_net) = (true, true);
            let options = RecordingOptions { has_cpu, has_net, ratio, slots, ..Default::default() };
            let reply = written(Protocol::Resp3, |reply| write_report(&options, 1, &report, reply));
            let (count, reply) = reply.split_once("\r\n").expect("a map");
            let fields = reply.split('$').filter_map(|field| {
                let (name, value) = field.split_once("\r\n")?.1.split_once("\r\n:")?;
                let costs = ["net-bytes", "-us", "total-"].iter().any(|part| name.contains(part));
                costs.then(|| format!("{name} {}", value.trim_end()))
            });
            (count.to_owned(), fields.collect::<Vec<_>>().join(", "))
        };
        let all = "all-commands-all-slots-us 9000, net-bytes-all-commands-all-slots 9000, \
                   total-cpu-time-user-ms 9, total-cpu-time-sys-ms 0, total-net-bytes 9000";
        assert_eq!(shown(&[], 1), ("%12".to_owned(), all.to_owned()));
        let (count, text) = shown(&[1], 1);
        assert!(count == "%14" && text.ends_with("total-net-bytes 5000"), "{text}");
        let expected = "sampled-commands-selected-slots-us 3000, all-commands-selected-slots-us 5000, \
                        all-commands-all-slots-us 9000, \
                        net-bytes-sampled-commands-selected-slots 3000, \
                        net-bytes-all-commands-selected-slots 5000, \
                        net-bytes-all-commands-all-slots 9000, total-cpu-time-user-ms 3, \
                        total-cpu-time-sys-ms 0, total-net-bytes 3000";
        assert_eq!(shown(&[1], 2), ("%16".to_owned(), expected.to_owned()));
    }
}
