//! The request of a blocking command, in a form that can be repeated on another server or in another process.
//!
//! A repetition has the remaining time as its limit. XREAD has the id of the last entry instead of `$`, so it also
//! returns the entries that were added in between.

use std::time::Duration;

use command::{Access, ReplyShape};
use resp::value::Value;
use smallvec::SmallVec;
use tokio::time::Instant;

use crate::servers::{RequestKeys, Servers};
use crate::session::commands::Call;
use crate::worker::Worker;

/// The shortest time limit. Zero means no limit, and Redis 7.0 rounds 0.001 down to it.
const LIMIT_MS_MIN: u128 = 2;

/// The first version of Redis that accepts fractions of seconds.
const FRACTIONS_SINCE: u32 = 6;

/// How a command expresses its time limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Milliseconds,
    Seconds,
    WholeSeconds,
}

/// A stream of XREAD whose id depends on the time of the request: `$` or `+`.
struct RelativeId {
    /// The index of the id.
    index: usize,
    key: Box<[u8]>,
    /// The encoded request for the last entry of the stream.
    query: Vec<u8>,
    /// The id of the last entry of the stream, as soon as it is known.
    last: Option<Box<[u8]>>,
}

/// A blocking command with its own copy of the arguments, so that it can be repeated.
pub(super) struct Request {
    args: Vec<Box<[u8]>>,
    pub(super) keys: RequestKeys,
    pub(super) is_write: bool,
    /// The index of the time limit.
    limit_index: usize,
    unit: Unit,
    /// Whether the server will accept the time limit.
    has_valid_limit: bool,
    /// When the time limit ends; `None` without limit, or if the argument is invalid.
    deadline: Option<Instant>,
    relative_ids: Vec<RelativeId>,
}

impl Request {
    pub(super) fn new(call: &Call<'_>) -> Self {
        let commands = &call.worker.commands;
        let name = call.command.name();
        let args: Vec<Box<[u8]>> = call.args.iter().map(Box::from).collect();
        let keys = commands.request_keys(call.args);
        let has_fractions = call.worker.shared.is_redis_at_least(FRACTIONS_SINCE);
        let seconds = if has_fractions { Unit::Seconds } else { Unit::WholeSeconds };
        let (limit_index, unit) = match name {
            "blmpop" | "bzmpop" => (1, seconds),
            "xread" | "xreadgroup" => (block_index(&args), Unit::Milliseconds),
            _ => (args.len() - 1, seconds),
        };
        let limit = args.get(limit_index).and_then(|limit| unit.parse(limit));
        // The request ends with one id per key.
        let relative_ids = (args.len().saturating_sub(keys.len())..)
            .zip(&keys)
            .filter(|(index, _)| {
                name == "xread" && matches!(call.args.get(*index), Some(b"$" | b"+"))
            })
            .map(|(index, key)| {
                let mut query = Vec::new();
                resp::encode::request(&mut query, &[b"XREVRANGE", key, b"+", b"-", b"COUNT", b"1"]);
                RelativeId { index, key: Box::from(*key), query, last: None }
            });
        Self {
            relative_ids: relative_ids.collect(),
            args,
            keys: keys.into_iter().collect(),
            is_write: call.command.effect().is_write(),
            limit_index,
            unit,
            has_valid_limit: limit.is_some(),
            deadline: limit
                .filter(|limit| !limit.is_zero())
                .and_then(|limit| Instant::now().checked_add(limit)),
        }
    }

    /// Queries the last entries of the streams with relative ids, and replaces `$`.
    pub(super) async fn find_last_ids(&mut self, servers: &Servers) {
        let mut unknown: Vec<_> =
            self.relative_ids.iter_mut().filter(|id| id.last.is_none()).collect();
        if unknown.is_empty() {
            return;
        }
        let queries = unknown.iter().map(|id| (servers.slot_of(&id.key), &id.query[..]));
        let replies = servers.forward_each(Access::Write, queries).await;
        for (id, reply) in unknown.iter_mut().zip(replies) {
            id.last = last_id(&reply);
        }
        self.replace_ids(b"$");
    }

    /// Records that the command has waited on a server. It would not have waited if a stream with
    /// `+` had had a last entry to return. So from then on, `+` means the same as `$`.
    pub(super) fn record_wait(&mut self) {
        self.replace_ids(b"+");
    }

    fn replace_ids(&mut self, relative: &[u8]) {
        for id in &self.relative_ids {
            if let (Some(arg), Some(last)) = (self.args.get_mut(id.index), &id.last)
                && **arg == *relative
            {
                arg.clone_from(last);
            }
        }
    }

    /// The shape of the reply to this command, for servers without RESP3.
    pub(super) fn shape(&self, worker: &Worker) -> &'static ReplyShape {
        let shape =
            worker.with_args(&self.encoded(false, None), |args| worker.commands.reply_shape(args));
        shape.unwrap_or(&ReplyShape::Same)
    }

    /// Whether a repetition misses nothing: the last entry of each stream with a relative id is
    /// known, so the repetition can continue from there.
    pub(super) fn is_repeatable(&self) -> bool {
        self.relative_ids.iter().all(|id| id.last.is_some())
    }

    /// Whether the time limit has not ended yet.
    pub(super) fn has_time(&self) -> bool {
        self.deadline.is_none_or(|end| end > Instant::now())
    }

    /// The encoded request. If `is_repeated`, its time limit is the remaining time. `limit_max` shortens a
    /// longer time limit.
    pub(super) fn encoded(&self, is_repeated: bool, limit_max: Option<Duration>) -> Vec<u8> {
        let remaining = self.deadline.map(|end| end.saturating_duration_since(Instant::now()));
        let remaining = match (remaining, limit_max) {
            (Some(remaining), Some(max)) => Some(remaining.min(max)),
            (None, Some(max)) if self.has_valid_limit => Some(max),
            (remaining, _) if is_repeated => remaining,
            _ => None,
        };
        let remaining = remaining.map(|remaining| self.unit.format(remaining));
        let mut words: SmallVec<&[u8], 8> = self.args.iter().map(|arg| &**arg).collect();
        if let (Some(word), Some(remaining)) = (words.get_mut(self.limit_index), &remaining) {
            *word = remaining.as_bytes();
        }
        let mut request = Vec::new();
        resp::encode::request(&mut request, &words);
        request
    }
}

impl Unit {
    /// Parses a time limit; zero means no limit. `None` if the server will refuse the argument.
    fn parse(self, limit: &[u8]) -> Option<Duration> {
        let limit = std::str::from_utf8(limit).ok()?;
        match self {
            Self::Milliseconds => limit.parse().ok().map(Duration::from_millis),
            Self::Seconds | Self::WholeSeconds => {
                Duration::try_from_secs_f64(limit.parse().ok()?).ok()
            }
        }
    }

    /// Formats `limit` as an argument. It is rounded up, so that the command never ends early.
    fn format(self, limit: Duration) -> String {
        let ms = limit.as_micros().div_ceil(1000).max(LIMIT_MS_MIN);
        match self {
            Self::Milliseconds => ms.to_string(),
            Self::Seconds if !ms.is_multiple_of(1000) => format!("{}.{:03}", ms / 1000, ms % 1000),
            Self::Seconds | Self::WholeSeconds => ms.div_ceil(1000).to_string(),
        }
    }
}

/// The index of the time limit of XREAD or XREADGROUP. Groups, consumers and streams can have the name `block`.
fn block_index(args: &[Box<[u8]>]) -> usize {
    let mut index = 1;
    let mut found = 0;
    while let Some(word) = args.get(index) {
        index += match &word.to_ascii_lowercase()[..] {
            b"streams" => break,
            b"group" => 3,
            b"block" => {
                found = index + 1;
                2
            }
            _ => 1,
        };
    }
    found
}

/// The id in a reply to XREVRANGE; the lowest one for an empty stream. `None` for an error.
fn last_id(reply: &[u8]) -> Option<Box<[u8]>> {
    let (entries, _) = Value::decode(reply).ok()??;
    match entries.as_array()?.first() {
        Some(entry) => entry.as_array()?.first()?.as_bytes().map(Box::from),
        None => Some(Box::from(&b"0-0"[..])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_remaining_time_is_never_zero_and_has_a_form_that_the_server_accepts() {
        for (unit, us, expected) in [
            (Unit::Milliseconds, 0, "2"),
            (Unit::Milliseconds, 1_499_001, "1500"),
            (Unit::Seconds, 0, "0.002"),
            (Unit::Seconds, 1_050_000, "1.050"),
            (Unit::Seconds, 1_000_000, "1"),
            (Unit::WholeSeconds, 0, "1"),
            (Unit::WholeSeconds, 1_050_000, "2"),
        ] {
            assert_eq!(unit.format(Duration::from_micros(us)), expected);
        }
    }

    #[test]
    fn names_are_not_taken_for_the_option_block() {
        let index = |request: &str| {
            block_index(&request.split(' ').map(|word| word.as_bytes().into()).collect::<Vec<_>>())
        };
        assert_eq!(index("XREAD COUNT 1 BLOCK 5 STREAMS block $"), 4);
        assert_eq!(index("XREADGROUP GROUP block block NOACK block 5 STREAMS s >"), 6);
    }
}
