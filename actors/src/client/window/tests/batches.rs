//! Goal: settling a batch has the same effects as settling its replies one by one. Method: two windows get the same
//! requests, and the replies of three backends in the same order.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::message::reply::{ReplyBatch, ReplySpan};

#[derive(Clone, Debug)]
struct Request {
    backend: usize,
    is_muted: bool,
    tag: Tag,
    reply: Vec<u8>,
    /// The backend of the second part of an MGET. It can be the same one.
    second: Option<usize>,
}

fn request() -> impl Strategy<Value = Request> {
    let seldom = || prop::bool::weighted(0.1);
    let second = prop::option::weighted(0.4, 0..3_usize);
    (0..3_usize, seldom(), seldom(), seldom(), seldom(), any::<u16>(), second).prop_map(
        |(backend, is_muted, is_other, is_error, is_large, number, second)| {
            let kind = if is_error { "-ERR " } else { "*2\r\n:1\r\n+" };
            let filler = "x".repeat(usize::from(is_large && !is_error) * HELD_BYTES_MAX);
            let tag = Tag { may_be_large: !is_other, ..Tag::default() };
            Request {
                backend,
                is_muted,
                tag,
                second,
                reply: format!("{kind}{number}{filler}\r\n").into(),
            }
        },
    )
}

/// The output, the statistics and the sums of a window.
fn effects(
    (window, out): &mut (ReplyWindow, OutBuffer),
) -> impl PartialEq + std::fmt::Debug + use<> {
    let (mut written, mut answered) = (Vec::<u8>::new(), Vec::new());
    let _ =
        out.poll_flush(&mut std::task::Context::from_waker(std::task::Waker::noop()), &mut written);
    window.take_answered(|left| answered.push((left.tag, left.error, left.count)));
    let sums = (window.len(), window.request_bytes, window.maybe_large, window.held.used);
    (written, answered, window.head, sums, window.segment_bytes)
}

proptest! {
    #[test]
    fn a_batch_has_the_effects_of_its_single_replies(
        steps in vec((vec(request(), 0..6), 0..3_usize, 1..12_usize), 1..40),
    ) {
        let new = || (ReplyWindow { head: u32::MAX - 20, ..window(999, 999) }, OutBuffer::default());
        let (mut together, mut single) = (new(), new());
        let mut backends: [Vec<_>; 3] = Default::default();
        for (requests, backend, count) in steps {
            for request in requests {
                together.0.enter(3, request.is_muted, request.tag);
                let ticket = single.0.enter(3, request.is_muted, request.tag);
                let reply = Bytes::from(request.reply);
                backends[request.backend].push((ticket, 0, reply.clone()));
                if let Some(second) = request.second {
                    together.0.plan_merge(ticket, model::merge_of(2));
                    single.0.plan_merge(ticket, model::merge_of(2));
                    backends[second].push((ticket, 1, reply));
                }
            }
            let (mut data, mut replies) = (Vec::new(), SmallVec::new());
            let count = count.min(backends[backend].len());
            for (ticket, part, reply) in backends[backend].drain(..count) {
                single.0.settle(ticket, part, Piece::Whole, &reply, 0..reply.len(), &mut single.1);
                let len = u32::try_from(reply.len()).unwrap();
                replies.push(ReplySpan { ticket, part, piece: Piece::Whole, len });
                data.extend(reply);
            }
            let batch = ReplyBatch { data: data.into(), replies, stamps: Stamps::default() };
            together.0.settle_batch(&batch, &mut together.1);
            prop_assert_eq!(effects(&mut together), effects(&mut single));
        }
    }
}
