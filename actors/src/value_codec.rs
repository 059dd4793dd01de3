//! Compresses the values in requests, and expands those in replies (setting `compression`).
//!
//! ```text
//! SET k aaaa... ─► session ─► compress ─► SET k (P$... ─► server
//! client ◄─ aaaa... ◄─ expand ◄─ reply window ◄─ (P$... ◄─ GET k
//! ```
//!
//! A request is changed once, before it is planned. So redirected and repeated requests, transactions and
//! MSET over several servers need no special treatment. `command::stored_values` knows where the values are,
//! the crate `compression` their format.
//!
//! Bounds: the size of an expanded value is at most `session_request_bytes_max`, as for a request. That of a reply is at
//! most `session_output_bytes_max`. Replies stay compressed while their client has `session_output_pause_bytes` to read.

use std::cell::RefCell;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use command::{
    Args, Command, ReadValues, StoredValues, compares_stored_value, stored_values, values_in_reply,
};
use compression::{Algorithm, Compressor, Decompressed, MAGIC};
use config::Config;
use memchr::memmem::Finder;
use resp::encode;
use resp::reply;
use resp::request::Span;

use crate::stats::counter::Counter;

/// The reply if a value would exceed its limit.
const VALUE_TOO_LARGE: &str =
    "ERR the value is larger than `session_request_bytes_max` when it is expanded";

/// The reply if all values together would exceed the limit of a reply.
const REPLY_TOO_LARGE: &str = "ERR the reply is larger than `session_output_bytes_max` when it is \
                               expanded, read fewer values at once";

/// The longest value that a server may compare with a stored one: enough for the token of a lock.
const COMPARED_BYTES_MAX: usize = 256;

/// The compressed values of a worker.
#[derive(Debug, Default)]
pub struct CompressionCounts {
    /// Values that were compressed since the start.
    pub values_total: Counter,
    /// The bytes by which they became smaller.
    pub saved_bytes_total: Counter,
}

/// Compresses the values in requests, and expands those in replies. Each worker has one, unless
/// `compression` is `off`.
pub(crate) struct ValueCodec {
    algorithm: Algorithm,
    /// Values of at least this size are compressed.
    threshold: usize,
    expanded_max: usize,
    reply_max: usize,
    pause_bytes: usize,
    magic: Finder<'static>,
    compressor: RefCell<Compressor>,
    counts: Arc<CompressionCounts>,
}

impl fmt::Debug for ValueCodec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueCodec").field("algorithm", &self.algorithm).finish_non_exhaustive()
    }
}

/// What the proxy does with a request.
pub(crate) struct Change {
    /// The request to send, if it differs, with the positions of its arguments.
    pub(crate) request: Option<(Vec<u8>, Vec<Span>)>,
    /// Whether the request to send has another command, and no other change.
    pub(crate) is_replaced: bool,
    /// The values in its reply.
    pub(crate) read: Option<ReadValues>,
}

/// A part of a reply.
#[derive(Clone, Copy)]
enum Part<'r> {
    /// An element in the place of a value.
    Value(&'r [u8]),
    /// Other bytes.
    Other(&'r [u8]),
}

impl ValueCodec {
    /// Creates the codec of a worker. `None` if `compression` is `off`.
    pub(crate) fn new(config: &Config, counts: &Arc<CompressionCounts>) -> Option<Rc<Self>> {
        let (algorithm, threshold) = match config.compression {
            config::Compression::Off => return None,
            // No value reaches this threshold. Only values that look compressed are still wrapped,
            // so that they are read back unchanged.
            config::Compression::Read => (Algorithm::Snappy, usize::MAX),
            config::Compression::Snappy => (Algorithm::Snappy, config.compression_threshold),
            config::Compression::Zstd => (Algorithm::Zstd, config.compression_threshold),
        };
        Some(Rc::new(Self {
            algorithm,
            threshold,
            expanded_max: config.session_request_bytes_max,
            reply_max: config.session_output_bytes_max,
            pause_bytes: config.session_output_pause_bytes,
            magic: Finder::new(&MAGIC),
            compressor: RefCell::default(),
            counts: Arc::clone(counts),
        }))
    }

    /// Whether a request is sent as it is, and its command alone shows where its reply has values.
    pub(crate) fn passes(&self, command: &Command, args: &Args<'_>) -> bool {
        let StoredValues { written, read, .. } = stored_values(args);
        let may_change = |(index, value): (usize, &[u8])| {
            written.is_some_and(|written| written.contains(index))
                && (value.len() >= self.threshold || value.starts_with(&MAGIC))
        };
        read == values_in_reply(command.name().as_bytes())
            && (written.is_none() || !args.iter().enumerate().any(may_change))
            && !compares_stored_value(args)
    }

    /// Whether whole replies may have a compressed value.
    pub(crate) fn may_be_in(&self, replies: &[u8]) -> bool {
        self.magic.find(replies).is_some()
    }

    /// Compresses the values of a request.
    pub(crate) fn prepare(&self, args: &Args<'_>) -> Change {
        let StoredValues { written, read, replacement } = stored_values(args);
        let mut stored = Vec::new();
        for (index, value) in args.iter().enumerate() {
            if written.is_some_and(|written| written.contains(index))
                && let Some(compressed) = self.compress(value)
            {
                stored.push((index, compressed));
            }
        }
        if stored.is_empty() && replacement.is_none() {
            return Change { request: None, is_replaced: false, read };
        }
        let mut request = Vec::new();
        let mut spans = Vec::with_capacity(args.len());
        encode::array_header(&mut request, args.len());
        let mut stored = stored.iter().peekable();
        let place = |position| u32::try_from(position).unwrap_or(u32::MAX);
        for (index, given) in args.iter().enumerate() {
            let compressed = stored.next_if(|(changed, _)| *changed == index);
            let value = match (compressed, replacement) {
                (Some((_, compressed)), _) => compressed,
                (None, Some(name)) if index == 0 => name.as_bytes(),
                (None, _) => given,
            };
            encode::bulk(&mut request, value);
            let end = request.len() - 2;
            spans.push(Span { start: place(end - value.len()), end: place(end) });
        }
        Change { request: Some((request, spans)), is_replaced: replacement.is_some(), read }
    }

    fn compress(&self, value: &[u8]) -> Option<Vec<u8>> {
        if value.starts_with(b"HYLL") {
            // Written by PFADD: the server must be able to read it.
            return None;
        }
        let stored =
            self.compressor.borrow_mut().compress(value, self.algorithm, self.threshold)?;
        self.counts.values_total.add(1);
        let saved = value.len().saturating_sub(stored.len());
        self.counts.saved_bytes_total.add(saved as u64);
        Some(stored)
    }

    /// Whether every proxy stores this value as it is, with any algorithm and any threshold. Then it equals a
    /// stored value exactly if it equals the value that a client has written.
    pub(crate) fn is_never_compressed(&self, value: &[u8]) -> bool {
        let mut compressor = self.compressor.borrow_mut();
        let is_unchanged = |algorithm| compressor.compress(value, algorithm, 0).is_none();
        value.len() <= COMPARED_BYTES_MAX
            && [Algorithm::Snappy, Algorithm::Zstd].into_iter().all(is_unchanged)
    }

    /// Whether further replies should stay compressed, because the client still has `unsent_bytes`
    /// to read. With an empty output, they never wait, even if the limit is 0.
    pub(crate) fn must_wait(&self, unsent_bytes: usize) -> bool {
        unsent_bytes >= self.pause_bytes.max(1)
    }

    /// Expands the values in the reply that begins at `start`. Earlier bytes count for its limit.
    pub(crate) fn expand(&self, values: ReadValues, out: &mut Vec<u8>, start: usize) {
        let reply = out.split_off(start.min(out.len()));
        if values == ReadValues::Length {
            return write_length(&reply, out);
        }
        // The sizes are known before any value is expanded.
        let mut largest = 0;
        let mut sum = out.len();
        for_each_part(values, &reply, &mut |part| {
            let len = match part {
                Part::Value(element) => content(element).map_or(0, compression::expanded_len),
                Part::Other(_) => 0,
            };
            largest = largest.max(len);
            sum = sum.saturating_add(len);
        });
        // The limits only apply if expanding enlarges the data: what the server has sent
        // uncompressed is passed on.
        if largest > self.expanded_max && largest > reply.len() {
            return encode::error(out, VALUE_TOO_LARGE);
        }
        if sum > self.reply_max && sum > out.len() + reply.len() {
            return encode::error(out, REPLY_TOO_LARGE);
        }
        let mut compressor = self.compressor.borrow_mut();
        for_each_part(values, &reply, &mut |part| match part {
            Part::Value(element)
                if let Some(stored) = content(element)
                    && let Decompressed::Expanded(value) =
                        compressor.decompress(stored, largest) =>
            {
                encode::bulk(out, &value);
            }
            Part::Value(bytes) | Part::Other(bytes) => out.extend_from_slice(bytes),
        });
    }
}

/// Calls `take` for all parts of a reply, in their order.
fn for_each_part(values: ReadValues, reply: &[u8], take: &mut impl FnMut(Part<'_>)) {
    if matches!(values, ReadValues::Whole | ReadValues::Length) {
        return take(Part::Value(reply));
    }
    let Ok(elements) = reply::elements_or_pairs(reply) else {
        // An error, or null.
        return take(Part::Other(reply));
    };
    let header = reply.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
    take(Part::Other(reply.get(..header).unwrap_or_default()));
    for (index, element) in elements.map_while(Result::ok).enumerate() {
        let is_pair = element.starts_with(b"*");
        match values {
            // The first element is the cursor, the second has the fields and their values.
            ReadValues::Scanned if index == 1 => {
                for_each_part(ReadValues::EverySecond, element, take);
            }
            // HRANDFIELD with RESP3 returns pairs.
            ReadValues::EverySecond if is_pair => for_each_part(values, element, take),
            ReadValues::EverySecond if index % 2 == 1 => take(Part::Value(element)),
            ReadValues::Sorted(patterns) if patterns.is_value(index) => take(Part::Value(element)),
            ReadValues::All => take(Part::Value(element)),
            _ => take(Part::Other(element)),
        }
    }
}

/// Writes the length of a value. An error is unchanged.
fn write_length(reply: &[u8], out: &mut Vec<u8>) {
    match content(reply).map(compression::expanded_len) {
        Some(len) => encode::integer(out, i64::try_from(len).unwrap_or(i64::MAX)),
        None if matches!(reply, b"$-1\r\n" | b"_\r\n") => encode::integer(out, 0),
        None => out.extend_from_slice(reply),
    }
}

/// The content of a bulk string.
fn content(reply: &[u8]) -> Option<&[u8]> {
    if !reply.starts_with(b"$") || reply.starts_with(b"$-") {
        return None;
    }
    let start = reply.iter().position(|byte| *byte == b'\n')? + 1;
    reply.get(start..reply.len().checked_sub(2)?)
}

#[cfg(test)]
mod tests {
    use resp::request::{RequestFramer, RequestLimits};

    use super::*;

    fn codec(compression: config::Compression) -> Rc<ValueCodec> {
        let config = Config { compression, compression_threshold: 50, ..Config::default() };
        ValueCodec::new(&config, &Arc::default()).unwrap()
    }

    /// The arguments after compression, and the values in the reply.
    fn prepared(codec: &ValueCodec, args: &[&[u8]]) -> (Vec<Vec<u8>>, Option<ReadValues>) {
        let (mut frame, mut spans) = (Vec::new(), Vec::new());
        encode::request(&mut frame, args);
        RequestFramer::new(RequestLimits::default()).next(&frame, &mut spans).unwrap();
        let change = codec.prepare(&Args::new(&frame, &spans));
        let request = change.request.map_or(frame, |(request, _)| request);
        let words = reply::elements(&request).unwrap();
        (words.map(|word| content(word.unwrap()).unwrap().to_vec()).collect(), change.read)
    }

    fn bulk(value: &[u8]) -> Vec<u8> {
        let mut reply = Vec::new();
        encode::bulk(&mut reply, value);
        reply
    }

    #[track_caller]
    fn check_reply(codec: &ValueCodec, values: ReadValues, reply: &[u8], expected: &[u8]) {
        let mut out = [b"+OK\r\n", reply].concat();
        codec.expand(values, &mut out, 5);
        assert_eq!(out, [b"+OK\r\n", expected].concat());
    }

    #[test]
    fn values_are_compressed_and_expanded() {
        let long = [b'0'; 94];
        for compression in [config::Compression::Snappy, config::Compression::Zstd] {
            let codec = codec(compression);
            let (request, read) = prepared(&codec, &[b"SET", b"k", &long, b"EX", b"9"]);
            assert!(request[2].starts_with(b"(P$") && request[2].len() < 40);
            assert_eq!((&request[3][..], read), (&b"EX"[..], Some(ReadValues::Whole)));
            let stored = &request[2];
            check_reply(&codec, ReadValues::Whole, &bulk(stored), &bulk(&long));
            check_reply(&codec, ReadValues::Length, &bulk(stored), b":94\r\n");
            check_reply(&codec, ReadValues::Length, b"$-1\r\n", b":0\r\n");
            check_reply(&codec, ReadValues::All, b"-ERR x\r\n", b"-ERR x\r\n");
            let pair = [b"$1\r\nf\r\n", &bulk(stored)[..]].concat();
            let expected = [b"$1\r\nf\r\n", &bulk(&long)[..]].concat();
            for (values, before) in [
                (ReadValues::EverySecond, &b"*2\r\n"[..]),
                (ReadValues::EverySecond, b"%1\r\n"),
                (ReadValues::EverySecond, b"*1\r\n*2\r\n"),
                (ReadValues::Scanned, b"*2\r\n$1\r\n0\r\n*2\r\n"),
            ] {
                let [reply, expected] = [&pair, &expected].map(|pair| [before, pair].concat());
                check_reply(&codec, values, &reply, &expected);
            }
        }
    }

    #[test]
    fn only_values_are_changed() {
        let codec = codec(config::Compression::Snappy);
        let long = [b'0'; 94];
        for unchanged in [&[b"LPUSH", &long[..], &long], &[b"HSET", &long, b"f"]] {
            assert_eq!(prepared(&codec, unchanged).0, unchanged.map(<[u8]>::to_vec));
        }
        let hyper_log_log = [b"HYLL", &long[..]].concat();
        assert_eq!(prepared(&codec, &[b"SET", b"k", &hyper_log_log]).0[2], hyper_log_log);
        assert_eq!(prepared(&codec, &[b"STRLEN", b"k"]).0[0], b"GET");
    }

    #[test]
    fn values_that_look_compressed_are_read_back_unchanged() {
        let stored = prepared(&codec(config::Compression::Snappy), &[b"SET", b"k", &[b'0'; 94]]);
        let codec = codec(config::Compression::Read);
        assert_eq!(prepared(&codec, &[b"SET", b"k", &[b'0'; 94]]).0[2], [b'0'; 94]);
        let (wrapped, _) = prepared(&codec, &[b"SET", b"k", &stored.0[2]]);
        assert_ne!(wrapped[2], stored.0[2]);
        check_reply(&codec, ReadValues::Whole, &bulk(&wrapped[2]), &bulk(&stored.0[2]));
    }
}
