//! Tests framing of client requests with random bytes, split into random pieces.
//!
//! Properties:
//! * the framer does not panic, loop forever or read beyond its input;
//! * the requests and the result do not depend on how the input is split;
//! * `missing` is never larger than the number of bytes needed, so that the reader does not wait
//!   forever;
//! * an accepted request is exactly the canonical encoding of its arguments, so that the server
//!   finds the same arguments.
#![no_main]

use libfuzzer_sys::fuzz_target;
use resp::ProtocolError;
use resp::encode;
use resp::request::Framed;
use resp::request::RequestFramer;
use resp::request::RequestLimits;
use resp::request::Span;

/// Small enough for the fuzzer to exceed each limit.
const SMALL: RequestLimits = RequestLimits {
    bulk_bytes_max: 1000,
    elements_max: 600,
    inline_bytes_max: 6000,
    request_bytes_max: 5000,
};

/// The requests as lists of arguments, and the final result.
type Session = (Vec<Vec<Vec<u8>>>, Result<(), ProtocolError>);

fuzz_target!(|input: &[u8]| {
    let Some((&[choice, piece], bytes)) = input.split_first_chunk() else {
        return;
    };
    let limits = if choice % 2 == 0 { SMALL } else { RequestLimits::default() };
    let at_once = session(limits, bytes, |_| bytes.len());
    let pieces = |turn: usize| 1 + usize::from(piece.rotate_left(turn as u32 % 8)) * (turn % 5);
    assert_eq!(at_once, session(limits, bytes, pieces), "in random pieces");
    // This split is slow, so it is only used for small inputs.
    if bytes.len() < 256 {
        assert_eq!(at_once, session(limits, bytes, |_| 1), "byte by byte");
    }
});

/// Simulates a client that sends `piece(n)` bytes in its `n`th write.
fn session(limits: RequestLimits, bytes: &[u8], piece: impl Fn(usize) -> usize) -> Session {
    let mut framer = RequestFramer::new(limits);
    let mut args = Vec::new();
    let mut requests = Vec::new();
    let (mut start, mut arrived, mut needed) = (0, 0, 0);
    let mut turns = 0;
    loop {
        let shown = &bytes[start..arrived];
        let len = match framer.next(shown, &mut args) {
            Ok(Framed::Request { len }) => {
                requests.push(checked(&args, &shown[..len]));
                len
            }
            Ok(Framed::Inline { len, encoded }) => {
                requests.push(checked(&args, &encoded));
                len
            }
            Ok(Framed::Skip { len }) => len,
            Ok(Framed::Incomplete { missing }) => {
                assert!(missing > 0, "`missing` is zero for an incomplete request");
                needed = needed.max(arrived + missing);
                if arrived == bytes.len() {
                    return (requests, Ok(()));
                }
                arrived = bytes.len().min(arrived + piece(turns).max(1));
                turns += 1;
                // Other sessions use the same vector.
                args.push(Span { start: 7, end: 9 });
                continue;
            }
            Err(error) => return (requests, Err(error)),
        };
        assert!(len > 0 && len <= shown.len(), "the frame exceeds the input");
        start += len;
        assert!(start >= needed, "`missing` was too large");
    }
}

/// Checks that a request is the canonical encoding of its arguments, and returns them.
fn checked(args: &[Span], request: &[u8]) -> Vec<Vec<u8>> {
    let slices: Vec<&[u8]> =
        args.iter().map(|span| &request[span.start as usize..span.end as usize]).collect();
    let mut encoded = Vec::new();
    encode::request(&mut encoded, &slices);
    assert_eq!(encoded, request, "a non-canonical encoding was accepted");
    slices.into_iter().map(<[u8]>::to_vec).collect()
}
