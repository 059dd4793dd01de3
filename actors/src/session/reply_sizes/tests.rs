use bytes::Bytes;

use super::*;
use crate::message::reply::{ReplySpan, Ticket};
use crate::stats::slow_log::Stamps;

const LIMIT: usize = 512 * 1024;

fn batch(replies: &[(Piece, usize)], data: Vec<u8>) -> ReplyBatch {
    let span = |(piece, len): &(Piece, usize)| ReplySpan {
        ticket: Ticket::default(),
        part: 0,
        piece: *piece,
        len: u32::try_from(*len).unwrap(),
    };
    let replies = replies.iter().map(span).collect();
    ReplyBatch { data: Bytes::from(data), replies, stamps: Stamps::default() }
}

/// Whole replies of one size.
fn whole(count: usize, len: usize) -> ReplyBatch {
    batch(&vec![(Piece::Whole, len); count], vec![b'x'; count * len])
}

/// The pieces of one bulk string.
fn pieces(len: usize, piece_len: usize) -> Vec<ReplyBatch> {
    let mut reply = format!("${len}\r\n").into_bytes();
    reply.resize(reply.len() + len + 2, b'x');
    let count = reply.len().div_ceil(piece_len);
    let chunks = reply.chunks(piece_len).enumerate();
    let piece = |number| if number + 1 == count { Piece::Last } else { Piece::More };
    chunks.map(|(number, data)| batch(&[(piece(number), data.len())], data.to_vec())).collect()
}

/// The number of requests that may be in flight while no reply waits for the client.
fn allowance(sizes: &ReplySizes) -> usize {
    1 + (1..1000).take_while(|in_flight| sizes.has_room(*in_flight, 0, LIMIT)).count()
}

/// Passes replies to the estimate. No request remains in flight.
fn exchange(sizes: &mut ReplySizes, replies: impl IntoIterator<Item = ReplyBatch>) {
    let mut replies = replies.into_iter().peekable();
    while let Some(batch) = replies.next() {
        sizes.update(&batch, replies.peek().is_none(), &FirstReplies::default());
    }
    sizes.renew_class();
}

#[test]
fn a_session_with_small_replies_reaches_the_limit_in_steps() {
    let mut sizes = ReplySizes::default();
    let mut allowances = Vec::new();
    for _ in 0..4 {
        let allowed = allowance(&sizes);
        allowances.push(allowed);
        exchange(&mut sizes, [whole(allowed, 70)]);
    }
    assert_eq!(allowances, [1, 8, 64, 128]);
    assert_eq!(sizes.expected(true).class(), ReplyClass::Small);
}

#[test]
fn replies_that_are_always_small_do_not_change_the_estimate() {
    let mut sizes = ReplySizes::default();
    for _ in 0..100 {
        sizes.update(&whole(100, 5), false, &FirstReplies::default());
        sizes.renew_class();
    }
    assert_eq!(allowance(&sizes), 1);
}

#[test]
fn a_large_reply_reduces_the_requests_in_flight_with_its_first_piece() {
    let mut sizes = ReplySizes::default();
    for _ in 0..4 {
        exchange(&mut sizes, [whole(10, 70)]);
    }
    assert_eq!(allowance(&sizes), SMALL_REQUESTS_MAX);
    let mut pieces = pieces(1 << 20, 1 << 16).into_iter();
    sizes.update(&pieces.next().unwrap(), false, &FirstReplies::default());
    assert_eq!(allowance(&sizes), 1);
    // The class of the requests in flight does not change.
    assert_eq!(sizes.expected(true).class(), ReplyClass::Small);
    exchange(&mut sizes, pieces);
    assert_eq!(sizes.expected(true).class(), ReplyClass::Large);
    assert_eq!(sizes.expected(false).bytes(usize::MAX), 0);
    assert_eq!(allowance(&sizes), 1);
}

/// Goal: no round trip between two large replies to a client that reads them.
#[test]
fn the_next_large_reply_is_requested_during_the_last_half_megabyte() {
    let mut sizes = ReplySizes::default();
    exchange(&mut sizes, pieces(1 << 20, 1 << 16));
    let mut received = 0;
    for piece in pieces(1 << 20, 1 << 16) {
        received += piece.data.len();
        sizes.update(&piece, false, &FirstReplies::default());
        let is_near_end = received > (1 << 20) + 20 - LIMIT;
        assert_eq!(sizes.has_room(1, 0, LIMIT), is_near_end, "after {received} bytes");
        assert!(!sizes.has_room(1, LIMIT, LIMIT), "the client does not read");
        if is_near_end {
            break;
        }
    }
}

#[test]
fn a_session_returns_to_the_shared_connection_after_many_small_replies() {
    let mut sizes = ReplySizes::default();
    exchange(&mut sizes, pieces(1 << 20, 1 << 16));
    let mut batches = 0;
    while sizes.expected(true).class() != ReplyClass::Small {
        assert_eq!(sizes.expected(true).class(), ReplyClass::Large);
        exchange(&mut sizes, [whole(1, 70)]);
        batches += 1;
    }
    assert_eq!(batches, usize::from(SMALLER_BATCHES_MIN));
}

#[test]
fn only_a_bulk_string_has_its_size_in_the_header() {
    assert_eq!(announced_len(b"$1048576\r\nxxx"), 1_048_576);
    assert_eq!(announced_len(b"*3\r\n$5\r\n"), 0);
    assert_eq!(announced_len(b"$99999999999999999999999999"), BYTES_MAX);
}
