use proptest::prelude::*;
use smallvec::SmallVec;

use super::*;
use crate::message::expected_reply::ExpectedReply;
use crate::message::reply::Ticket;

fn request(len: u32) -> ForwardRequest {
    ForwardRequest {
        is_unit: false,
        more_replies: 0,
        redirections: 0,
        is_repeated: false,
        ticket: Ticket::default(),
        part: 0,
        is_in_parts: false,
        is_for_backend: false,
        is_script: len.is_multiple_of(3),
        reply: ExpectedReply::default(),
        slot: routing::SlotId::default(),
        start: 0,
        len,
    }
}

proptest! {
    /// Goal: B-1 and B-2. Method: some bytes are written and some replies arrive before the connection
    /// is lost; a list of (session, end of the request in the stream, length) is the model.
    #[test]
    fn a_loss_fails_what_was_written_and_keeps_the_rest(
        lens in proptest::collection::vec(proptest::collection::vec(1_u32..50, 1..6), 1..20),
        written_share in 0.0_f64..=1.0,
        answered_share in 0.0_f64..=1.0,
    ) {
        let mut in_flight = InFlight::default();
        let mut requests = Vec::new();
        let mut end = 0_usize;
        let bytes_of = |session: usize, request: &ForwardRequest| {
            let has_transaction = session.is_multiple_of(2) && request.is_script;
            request.len as usize + if has_transaction { TRANSACTION_BYTES } else { 0 }
        };
        for (session, run) in lens.iter().enumerate() {
            for len in run {
                let len = bytes_of(session, &request(*len));
                end += len;
                requests.push((session, end, len));
            }
            let run = run.iter().map(|len| request(*len)).collect();
            let has_transactions = session.is_multiple_of(2);
            in_flight.push(Run { has_transactions, ..Run::new(Some(session), run, 0) });
        }
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, clippy::cast_precision_loss,
            reason = "a share of a small number")]
        let (written, answered) = {
            let written = (end as f64 * written_share) as usize;
            let whole = requests.iter().filter(|(_, end, _)| *end <= written).count();
            (written, (whole as f64 * answered_share) as usize)
        };
        for _ in 0..answered {
            prop_assert!(in_flight.front().is_some());
            in_flight.answer_front();
        }
        prop_assert_eq!(in_flight.len(), requests.len() - answered);

        let (failed, dropped) = in_flight.fail_written(end - written);
        let unanswered = |runs: Vec<Run<usize>>| -> Vec<_> {
            let all = runs.iter().flat_map(|run| run.unanswered().iter().map(|r| (run.reply_to.unwrap(), r)));
            all.map(|(session, request)| (session, bytes_of(session, request))).collect()
        };
        let expected: Vec<_> = requests
            .iter()
            .skip(answered)
            .filter(|(_, end, len)| end - len < written)
            .map(|(session, _, len)| (*session, *len))
            .collect();
        prop_assert_eq!(unanswered(failed), expected);

        let kept: usize = requests.iter().filter(|(_, end, len)| end - len >= written).map(|r| r.2).sum();
        prop_assert_eq!(end - written - dropped, kept, "B-2");
        let rest = in_flight.fail_all();
        prop_assert_eq!(unanswered(rest).iter().map(|(_, len)| len).sum::<usize>(), kept);
        prop_assert!(in_flight.is_empty());
    }
}

#[test]
fn a_run_is_returned_with_its_last_reply() {
    let mut in_flight = InFlight::default();
    in_flight.push(Run::new(Some('a'), SmallVec::from([request(3), request(4)]), 7_500));
    in_flight.push(Run::new(Some('b'), SmallVec::from([request(5)]), 8_000));
    assert_eq!(in_flight.oldest_ms(), Some(7));
    assert!(in_flight.answer_front().is_none());
    assert_eq!(in_flight.answer_front().map(|run| run.reply_to), Some(Some('a')));
    assert_eq!(in_flight.oldest_ms(), Some(8));
    assert_eq!(in_flight.answer_front().map(|run| run.reply_to), Some(Some('b')));
    assert!(in_flight.answer_front().is_none() && in_flight.is_empty());
}

#[test]
fn a_fence_resolves_when_all_earlier_requests_are_answered() {
    let mut in_flight = InFlight::default();
    in_flight.push(Run::new(Some('a'), SmallVec::from([request(3), request(4)]), 0));
    let (token, mut resolved) = FenceToken::new();
    in_flight.push_fence(token);
    in_flight.push(Run::new(Some('b'), SmallVec::from([request(5)]), 0));
    in_flight.answer_front();
    assert!(resolved.try_recv().is_err());
    in_flight.answer_front();
    assert!(resolved.try_recv().is_ok());
    assert_eq!(in_flight.len(), 1);
}

#[test]
fn a_fence_resolves_at_once_when_nothing_is_in_flight() {
    let mut in_flight = InFlight::<char>::default();
    let (token, mut resolved) = FenceToken::new();
    in_flight.push_fence(token);
    assert!(resolved.try_recv().is_ok());
}

#[test]
fn a_fence_behind_kept_requests_waits_for_them_after_a_loss() {
    let mut in_flight = InFlight::default();
    in_flight.push(Run::new(Some('a'), SmallVec::from([request(10)]), 0));
    let (first, mut first_resolved) = FenceToken::new();
    in_flight.push_fence(first);
    in_flight.push(Run::new(Some('b'), SmallVec::from([request(20)]), 0));
    let (second, mut second_resolved) = FenceToken::new();
    in_flight.push_fence(second);
    let (failed, dropped) = in_flight.fail_written(20);
    assert_eq!((failed.len(), dropped), (1, 0));
    assert!(first_resolved.try_recv().is_ok());
    assert!(second_resolved.try_recv().is_err());
    assert_eq!(in_flight.fail_all().len(), 1);
    assert!(second_resolved.try_recv().is_ok());
}
