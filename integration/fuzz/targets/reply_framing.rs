//! Tests framing and decoding of backend replies with random bytes, split into random pieces.
//!
//! Properties:
//! * framer, element iterator and decoder do not panic, loop forever or read beyond their input;
//! * the lengths of the replies and the result do not depend on how the input is split;
//! * `missing` is never larger than the number of bytes needed, so that the reader does not wait
//!   forever;
//! * the elements of an array cover it completely, without gaps or overlaps;
//! * framer and decoder return the same length, and encoding a decoded reply and decoding it again
//!   returns the same value.
#![no_main]

use libfuzzer_sys::fuzz_target;
use resp::ReplyError;
use resp::encode;
use resp::reply;
use resp::reply::ReplyFramer;
use resp::reply::ReplyScan;
use resp::value::Value;

/// The lengths of the replies, and the final result.
type Stream = (Vec<usize>, Result<(), ReplyError>);

fuzz_target!(|input: &[u8]| {
    let Some((&[piece], bytes)) = input.split_first_chunk() else {
        return;
    };
    let at_once = stream(bytes, |_| bytes.len());
    let pieces = |turn: usize| 1 + usize::from(piece.rotate_left(turn as u32 % 8)) * (turn % 5);
    assert_eq!(at_once, stream(bytes, pieces), "in random pieces");
    if bytes.len() < 256 {
        assert_eq!(at_once, stream(bytes, |_| 1), "byte by byte");
    }
    let mut rest = bytes;
    for len in at_once.0 {
        check_reply(&rest[..len]);
        rest = &rest[len..];
    }
});

/// Simulates a backend that sends `piece(n)` bytes in its `n`th write.
fn stream(bytes: &[u8], piece: impl Fn(usize) -> usize) -> Stream {
    let mut framer = ReplyFramer::default();
    let mut lengths = Vec::new();
    let (mut start, mut position, mut arrived, mut needed) = (0, 0, 0, 0);
    let mut turns = 0;
    loop {
        assert!(position > start || framer.is_between_replies());
        let shown = &bytes[position..arrived];
        match framer.scan(shown) {
            Ok(ReplyScan::Complete { len }) => {
                assert!(len <= shown.len(), "the frame exceeds the input");
                position += len;
                assert!(position > start, "a reply has at least one byte");
                assert!(position >= needed, "`missing` was too large");
                lengths.push(position - start);
                start = position;
                assert!(framer.is_between_replies());
            }
            Ok(ReplyScan::Partial { len, missing }) => {
                assert!(len <= shown.len(), "the frame exceeds the input");
                assert!(missing > 0, "`missing` is zero for an incomplete reply");
                position += len;
                needed = needed.max(arrived + missing);
                if arrived == bytes.len() {
                    return (lengths, Ok(()));
                }
                arrived = bytes.len().min(arrived + piece(turns).max(1));
                turns += 1;
            }
            Err(error) => return (lengths, Err(error)),
        }
    }
}

/// Parses a complete reply with all other functions.
fn check_reply(bytes: &[u8]) {
    if let Ok(elements) = reply::elements(bytes) {
        let mut joined = Vec::new();
        encode::array_header(&mut joined, elements.len());
        elements.for_each(|element| joined.extend_from_slice(element.expect("complete reply")));
        // The reply may have another type byte or start with an attribute.
        assert!(bytes.ends_with(&joined[1..]), "the elements do not cover the array");
    }
    // Only decoding checks numbers and the depth of nesting.
    let Ok(decoded) = Value::decode(bytes) else {
        return;
    };
    let (value, len) = decoded.expect("complete according to the framer");
    assert_eq!(len, bytes.len(), "framer and decoder disagree");
    assert_eq!(reply::is_error(bytes), value.as_error().is_some());
    if let Some(number) = reply::integer(bytes) {
        assert_eq!(value, Value::Integer(number));
    }
    let mut encoded = Vec::new();
    value.encode(&mut encoded);
    let (again, _) =
        Value::decode(&encoded).expect("encoded by `Value::encode`").expect("is complete");
    let mut encoded_again = Vec::new();
    again.encode(&mut encoded_again);
    // Compared as bytes, because NaN is not equal to itself.
    assert_eq!(encoded, encoded_again, "decoding is not stable");
}
