use bytes::Bytes;

use super::*;
use crate::backend_conn::ForwardRequest;
use crate::message::expected_reply::ExpectedReply;
use crate::message::reply::Ticket;
use crate::message::reply::testing::no_recipient;

/// A batch of requests with these lengths.
fn batch(lens: &[u32]) -> ForwardBatch {
    let request = |len: &u32| ForwardRequest {
        more_replies: 0,
        redirections: 0,
        is_repeated: false,
        ticket: Ticket::default(),
        part: 0,
        is_in_parts: false,
        is_for_backend: false,
        is_script: false,
        is_unit: false,
        reply: ExpectedReply::default(),
        slot: routing::SlotId::default(),
        start: 0,
        len: *len,
    };
    ForwardBatch {
        reply_to: no_recipient(),
        data: Bytes::new(),
        parts: Bytes::new(),
        requests: lens.iter().map(request).collect(),
        before: crate::backend_conn::Before::Nothing,
    }
}

fn lens(batch: &ForwardBatch) -> Vec<u32> {
    batch.requests.iter().map(|request| request.len).collect()
}

fn waiter_lens(waiter: &Waiter) -> Vec<u32> {
    match waiter {
        Waiter::Batch(batch) => lens(batch),
        Waiter::Fence(_) => Vec::new(),
    }
}

#[test]
fn requests_beyond_the_limit_are_returned() {
    let mut waiting = Waiting::new(3, 1000);
    assert!(waiting.push(batch(&[1, 1])).is_ok());
    let refused = waiting.push(batch(&[7, 8])).unwrap_err();
    assert_eq!(lens(&refused), [7, 8], "the batch is returned unchanged");
    assert!(waiting.push(batch(&[1])).is_ok());
    assert!(waiting.push(batch(&[1])).is_err());
    assert_eq!(waiting.len(), 3);
}

#[test]
fn batches_beyond_the_limit_of_bytes_are_returned() {
    let mut waiting = Waiting::new(100, 10);
    assert!(waiting.push(batch(&[4, 3])).is_ok());
    assert!(waiting.push(batch(&[4])).is_err());
    assert!(waiting.push(batch(&[3])).is_ok());
    assert!(waiting.push(batch(&[1])).is_err());
}

#[test]
fn batches_are_removed_in_order_and_make_room() {
    let mut waiting = Waiting::new(2, 10);
    assert!(waiting.push(batch(&[6])).is_ok());
    assert!(waiting.push(batch(&[4])).is_ok());
    assert!(waiting.pop_admitted(|batch| lens(batch) != [6]).is_none());
    assert_eq!(waiting.pop_admitted(|_| true).as_ref().map(waiter_lens), Some(vec![6]));
    assert!(waiting.push(batch(&[7])).is_err(), "the bytes of the second batch still count");
    assert!(waiting.push(batch(&[6])).is_ok());
    assert_eq!(waiting.pop_admitted(|_| true).as_ref().map(waiter_lens), Some(vec![4]));
    assert_eq!(waiting.pop_admitted(|_| true).as_ref().map(waiter_lens), Some(vec![6]));
    assert!(waiting.pop_admitted(|_| true).is_none());
    assert!(waiting.is_empty());
    assert_eq!(waiting.len(), 0);
}

/// Goal: a waiting batch does not keep the memory of the whole read.
#[test]
fn waiting_requests_hold_only_their_own_bytes() {
    let data = Bytes::from(b"..one..three".repeat(1000));
    let parts = Bytes::from_static(b"..two");
    let mut batch = batch(&[3, 3, 5]);
    for (request, (start, is_in_parts)) in
        batch.requests.iter_mut().zip([(2, false), (2, true), (7, false)])
    {
        request.start = start;
        request.is_in_parts = is_in_parts;
    }
    batch.data = data.clone();
    batch.parts = parts;
    let mut waiting = Waiting::new(10, 1000);
    assert!(waiting.push(batch).is_ok());
    assert!(data.is_unique());
    let Some(Waiter::Batch(batch)) = waiting.pop_admitted(|_| true) else {
        panic!("the batch was added")
    };
    let texts = batch.requests.iter().map(|request| {
        assert!(!request.is_in_parts);
        let start = request.start as usize;
        &batch.data[start..start + request.len as usize]
    });
    assert!(texts.eq([&b"one"[..], b"two", b"three"]));
}

#[test]
fn a_fence_stays_behind_earlier_batches() {
    let mut waiting = Waiting::new(2, 10);
    assert!(waiting.push(batch(&[6])).is_ok());
    let (token, mut resolved) = FenceToken::new();
    waiting.push_fence(&token);
    drop(token);
    assert_eq!(waiting.pop_admitted(|_| true).as_ref().map(waiter_lens), Some(vec![6]));
    assert!(resolved.try_recv().is_err());
    assert!(matches!(waiting.pop_admitted(|_| true), Some(Waiter::Fence(_))));
    assert!(resolved.try_recv().is_ok());
}
