//! Tests the conversion of replies from RESP2 to RESP3 with random replies, in random pieces.
//!
//! Properties:
//! * the converter does not panic or loop forever;
//! * the result does not depend on how the reply is split;
//! * the conversion of one reply is exactly one reply, so that the next reply is assigned to the right
//!   request;
//! * its size is limited by the size of the reply.
#![no_main]

use std::sync::LazyLock;

use command::Args;
use command::CommandTable;
use command::Converter;
use command::ReplyShape;
use libfuzzer_sys::fuzz_target;
use resp::ReplyError;
use resp::encode;
use resp::reply::ReplyFramer;
use resp::reply::ReplyScan;
use resp::request::RequestFramer;
use resp::request::RequestLimits;

/// Requests whose replies have different shapes.
const REQUESTS: &[&str] = &[
    "GET k",
    "HGETALL k",
    "SMEMBERS k",
    "ZSCORE k m",
    "ZMSCORE k m",
    "ZRANGE k 0 -1 WITHSCORES",
    "HRANDFIELD k 2 WITHVALUES",
    "ZPOPMIN k",
    "ZMPOP 1 k MIN",
    "GEOPOS k m",
    "GEOSEARCH k",
    "XREAD STREAMS k 0",
    "XINFO GROUPS k",
    "XINFO STREAM k FULL",
    "INFO",
];

static SHAPES: LazyLock<Vec<&'static ReplyShape>> = LazyLock::new(|| {
    let table = CommandTable::load().expect("the embedded data is valid");
    let shape = |request: &&str| {
        let words: Vec<&[u8]> = request.split(' ').map(str::as_bytes).collect();
        let (mut frame, mut spans) = (Vec::new(), Vec::new());
        encode::request(&mut frame, &words);
        RequestFramer::new(RequestLimits::default())
            .next(&frame, &mut spans)
            .expect("a valid request");
        table.reply_shape(&Args::new(&frame, &spans))
    };
    REQUESTS.iter().map(shape).collect()
});

fuzz_target!(|input: &[u8]| {
    let Some((&[choice, piece], bytes)) = input.split_first_chunk() else {
        return;
    };
    let shape = SHAPES[usize::from(choice) % SHAPES.len()];
    let Ok(ReplyScan::Complete { len }) = ReplyFramer::default().scan(bytes) else {
        return;
    };
    let reply = &bytes[..len];
    let at_once = converted(shape, reply, len);
    assert_eq!(at_once, converted(shape, reply, 1 + usize::from(piece)), "in pieces");
    if let Ok(out) = at_once {
        let scan = ReplyFramer::default().scan(&out);
        assert_eq!(scan, Ok(ReplyScan::Complete { len: out.len() }), "not one reply");
        assert!(out.len() <= 3 * len + 16, "the reply grows from {len} to {}", out.len());
    }
});

/// Converts a reply that arrives in pieces of this size.
fn converted(shape: &'static ReplyShape, reply: &[u8], size: usize) -> Result<Vec<u8>, ReplyError> {
    let (mut framer, mut converter) = (ReplyFramer::default(), Converter::new(shape));
    let mut out = Vec::new();
    let (mut position, mut arrived) = (0, 0);
    while position < reply.len() {
        arrived = reply.len().min(arrived + size);
        let scanned = framer.scan(&reply[position..arrived]).expect("a valid reply");
        let (ReplyScan::Complete { len } | ReplyScan::Partial { len, .. }) = scanned;
        converter.convert(&reply[position..position + len], &mut out)?;
        position += len;
    }
    Ok(out)
}
