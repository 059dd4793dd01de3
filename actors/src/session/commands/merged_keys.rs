//! SUNION, ZINTER, PFCOUNT and similar reads of keys on several servers, with `cross_slot = "merge"`.
//!
//! The proxy reads the whole keys and computes the result:
//!
//! | file             | commands                                     | reads each key with |
//! |------------------|----------------------------------------------|---------------------|
//! | `sets.rs`        | SUNION, SINTER, SDIFF, SINTERCARD            | SMEMBERS            |
//! | `sorted_sets.rs` | ZUNION, ZINTER, ZDIFF                        | ZRANGE or SMEMBERS  |
//! | `hyperloglog.rs` | PFCOUNT                                      | GET                 |
//! | `streams.rs`     | XREAD without BLOCK                          | XREAD               |
//! | `sort.rs`        | SORT and SORT_RO without STORE               | SORT, GET, HGET     |
//!
//! The keys are read one after the other, so the result may mix states of different times.
//!
//! Bounds: [`BYTES_MAX`] for the values of all keys, exceeded by one value at most.

mod hyperloglog;
mod sets;
mod sort;
mod sorted_sets;
mod streams;

use std::cmp::Ordering;

use bytes::Bytes;
use command::Access;
use resp::value::Value;

use super::{Call, OnDisconnect, parse_integer};
use crate::servers::Servers;
use crate::session::reply_writer::ReplyWriter;

/// The most bytes of values that are merged for one request.
const BYTES_MAX: usize = 64 * 1024 * 1024;

/// The most requests that are sent at the same time.
const REQUESTS_MAX: usize = 256;

const TOO_LARGE: &str =
    "ERR the keys are on several servers, and too large to be merged by the proxy";

/// Why a request has no result.
enum Failure {
    /// An encoded error.
    Encoded(Bytes),
    TooLarge,
    /// The arguments are invalid: a server returns the error.
    Arguments,
}

/// Arguments of a request.
type Words = [Box<[u8]>];

type Merged<T> = Result<T, Failure>;

pub(super) fn merge(call: &mut Call<'_>) {
    let format = call.format;
    let args: Vec<Box<[u8]>> = call.args.iter().map(Box::from).collect();
    let name = call.command.name().to_owned();
    let keys = call.worker.commands.request_keys(call.args);
    let keys: Vec<Box<[u8]>> = keys.into_iter().map(Box::from).collect();
    let mut source = Source { servers: call.servers(), bytes: 0 };
    call.defer(OnDisconnect::Finish, async move {
        let mut encoded = Vec::new();
        let mut reply = ReplyWriter::new(&mut encoded, format);
        let merged = match &*name {
            "pfcount" => hyperloglog::count(&mut source, &args, &mut reply).await,
            "sort" | "sort_ro" => sort::sort(&mut source, &args, &mut reply).await,
            "xread" => streams::read(&mut source, &args, &mut reply).await,
            "zunion" | "zinter" | "zdiff" => {
                sorted_sets::merge(&name, &mut source, &args, &mut reply).await
            }
            _ => sets::merge(&name, &mut source, &args, &mut reply).await,
        };
        match merged {
            Ok(()) => {}
            Err(Failure::Encoded(error)) => return error.to_vec(),
            Err(Failure::TooLarge) => reply.error(TOO_LARGE),
            Err(Failure::Arguments) => return source.refusal(&args, &keys).await.to_vec(),
        }
        encoded
    });
}

/// Reads keys from their servers.
struct Source {
    servers: Servers,
    /// The size of all values so far.
    bytes: usize,
}

impl Source {
    /// Sends a command for a key to its server. Returns its encoded reply.
    async fn ask(&mut self, key: &[u8], request: &[&[u8]]) -> Merged<Bytes> {
        if self.bytes > BYTES_MAX {
            return Err(Failure::TooLarge);
        }
        let mut encoded = Vec::new();
        resp::encode::request(&mut encoded, request);
        let slot = self.servers.slot_of(key);
        let reply = self.servers.forward(slot, Access::Read, Bytes::from(encoded)).await;
        self.bytes = self.bytes.saturating_add(reply.len());
        Ok(reply)
    }

    /// Sends one command for each of these keys. Returns the encoded replies.
    async fn ask_each(&mut self, requests: &[(Vec<u8>, Vec<u8>)]) -> Merged<Vec<Bytes>> {
        let mut replies = Vec::with_capacity(requests.len());
        for some in requests.chunks(REQUESTS_MAX) {
            if self.bytes > BYTES_MAX {
                return Err(Failure::TooLarge);
            }
            let some = some.iter().map(|(key, request)| (self.servers.slot_of(key), &request[..]));
            let some = self.servers.forward_each(Access::Read, some).await;
            let bytes = some.iter().map(Bytes::len).sum();
            self.bytes = self.bytes.saturating_add(bytes);
            replies.extend(some);
        }
        Ok(replies)
    }

    /// The elements of a reply.
    async fn elements(&mut self, key: &[u8], request: &[&[u8]]) -> Merged<Vec<Value>> {
        let reply = self.ask(key, request).await?;
        match Value::decode(&reply) {
            Ok(Some((Value::Array(items) | Value::Set(items), _))) => Ok(items),
            Ok(Some((value, _))) if value.is_null() => Ok(Vec::new()),
            _ => Err(Failure::Encoded(reply)),
        }
    }

    /// The error of a server for invalid arguments. All keys are replaced by the first one, so that the
    /// server accepts them.
    async fn refusal(&mut self, args: &Words, keys: &Words) -> Bytes {
        let first = keys.first().map(|key| &**key).unwrap_or_default();
        let is_key = |arg: &[u8]| keys.iter().any(|key| **key == *arg);
        let words: Vec<&[u8]> =
            args.iter().map(|arg| if is_key(arg) { first } else { &**arg }).collect();
        match self.ask(first, &words).await {
            Ok(reply) if reply.starts_with(b"-") => reply,
            _ => Bytes::from_static(b"-ERR syntax error\r\n"),
        }
    }
}

/// Splits the arguments of a command such as `ZUNION numkeys key... option...` into its keys and
/// its options.
fn numbered(args: &Words) -> Merged<(&Words, &Words)> {
    let count = args.get(1).and_then(|count| parse_integer(count));
    let count = count.and_then(|count| usize::try_from(count).ok()).filter(|count| *count > 0);
    let rest = args.get(2..).unwrap_or_default();
    rest.split_at_checked(count.ok_or(Failure::Arguments)?).ok_or(Failure::Arguments)
}

/// Orders two scores as Redis does: -0 equals 0, unlike with [`f64::total_cmp`]. No score is NaN.
fn compare_scores(one: f64, other: f64) -> Ordering {
    one.partial_cmp(&other).unwrap_or(Ordering::Equal)
}
