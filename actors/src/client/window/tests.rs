use super::held::WASTE_BYTES_MIN;
use super::*;
use crate::io::WAITING_COPY_BYTES_MAX;

mod batches;
mod model;

fn window(requests_max: usize, bytes_max: usize) -> ReplyWindow {
    ReplyWindow::new(WindowLimits { requests_max, bytes_max })
}

fn settle_whole(window: &mut ReplyWindow, ticket: Ticket, len: usize, out: &mut OutBuffer) {
    window.settle(ticket, 0, Piece::Whole, &Bytes::from(vec![b'x'; len]), 0..len, out);
}

#[test]
fn a_full_window_has_no_room_until_its_first_request_is_answered() {
    let mut out = OutBuffer::default();
    let mut window = window(2, 1000);
    let first = window.enter(1, false, Tag::default());
    assert!(window.has_room());
    let second = window.enter(1, false, Tag::default());
    assert!(!window.has_room());
    settle_whole(&mut window, second, 1, &mut out);
    assert!(!window.has_room(), "the reply waits for the first one");
    settle_whole(&mut window, first, 1, &mut out);
    assert!(window.has_room());
}

#[test]
fn replies_are_joined_with_those_of_the_same_read_only() {
    let mut out = OutBuffer::default();
    let mut window = window(10, 1000);
    let tag = |entered_us| Tag { entered_us, ..Tag::default() };
    let tickets = [1, 1, 2].map(|read| window.enter(1, false, tag(read)));
    assert!(!is_within_read(&window), "no reply has arrived");
    for (ticket, expected) in tickets.into_iter().zip([true, false, false]) {
        settle_whole(&mut window, ticket, 1, &mut out);
        assert_eq!(is_within_read(&window), expected, "{ticket:?}");
        window.take_answered(|_| {});
    }
}

#[test]
fn a_request_larger_than_the_window_enters_alone() {
    let mut window = window(100, 10);
    assert!(window.has_room());
    let _ = window.enter(5000, false, Tag::default());
    assert!(!window.has_room());
}

#[test]
fn waiting_replies_are_copied_up_to_the_threshold_and_shared_above_it() {
    let mut out = OutBuffer::default();
    let mut window = window(10, 1000);
    let _head = window.enter(1, false, Tag::default());
    for len in [WAITING_COPY_BYTES_MAX, WAITING_COPY_BYTES_MAX + 1] {
        let data = Bytes::from(vec![b'x'; WAITING_COPY_BYTES_MAX * 4]);
        let ticket = window.enter(1, false, Tag::default());
        window.settle(ticket, 0, Piece::Whole, &data, 0..len, &mut out);
        assert_eq!(data.is_unique(), len <= WAITING_COPY_BYTES_MAX, "{len} bytes");
    }
}

#[test]
fn a_reply_that_leaves_whole_waits_for_its_last_piece_and_is_not_copied() {
    let data = Bytes::from(vec![b'x'; 2 * WAITING_COPY_BYTES_MAX]);
    for is_lost in [false, true] {
        let mut out = OutBuffer::default();
        let mut window = window(10, 1000);
        let ticket = window.enter(1, false, Tag::default());
        window.plan_whole(ticket);
        window.settle(ticket, 0, Piece::More, &data, 0..data.len(), &mut out);
        assert_eq!((out.len(), window.retained_bytes()), (0, data.len()));
        if is_lost {
            assert_eq!(window.settle_failed(ticket, 0, "ERR lost", &mut out), Settled::Fine);
            assert_eq!(out.tail(), b"-ERR lost\r\n");
        } else {
            window.settle(ticket, 0, Piece::Last, &data, 0..data.len(), &mut out);
            assert_eq!((out.len(), out.tail().len()), (2 * data.len(), 0));
        }
        assert_eq!((window.len(), window.retained_bytes()), (0, 0));
    }
}

/// Goal: the unused space of held replies is limited. Method: every second request has a reply that
/// waits for an earlier one; then the others are answered one by one.
#[test]
fn unused_space_between_held_replies_is_limited() {
    let mut out = OutBuffer::default();
    let mut window = window(1000, 1000);
    let tickets: Vec<_> = (0..400).map(|_| window.enter(1, false, Tag::default())).collect();
    for ticket in tickets.iter().skip(1).step_by(2) {
        settle_whole(&mut window, *ticket, 1000, &mut out);
    }
    for ticket in tickets.iter().step_by(2) {
        settle_whole(&mut window, *ticket, 1, &mut out);
        let waste = window.held.bytes.len() - window.held.used;
        assert!(waste <= WASTE_BYTES_MIN.max(window.held.used), "{waste} bytes wasted");
    }
    assert_eq!((window.retained_bytes(), out.len()), (0, 200 * 1001));
    assert!(
        window.held.bytes.capacity() <= WASTE_BYTES_MIN,
        "a busy window returns its peak memory"
    );
}

/// A command can enable or disable its own reply, whether or not the reply can leave at once.
#[test]
fn a_command_decides_whether_its_reply_is_muted() {
    for waits in [false, true] {
        let mut out = OutBuffer::default();
        let mut window = window(10, 1000);
        let first = waits.then(|| window.enter(1, false, Tag::default()));
        for (is_muted, reply) in [(true, LocalReply::Written), (false, LocalReply::Muted)] {
            let ticket = window.enter(1, is_muted, Tag::default());
            window.settle_command(ticket, &mut out, |buffer| {
                buffer.extend_from_slice(b"+OK\r\n");
                reply
            });
        }
        if let Some(first) = first {
            settle_whole(&mut window, first, 0, &mut out);
        }
        assert_eq!((out.len(), window.len()), (5, 0));
    }
}

#[test]
fn a_deferred_reply_keeps_its_place() {
    let mut out = OutBuffer::default();
    let mut window = window(10, 1000);
    let deferred = window.enter(1, false, Tag::default());
    window.settle_command(deferred, &mut out, |_| LocalReply::Deferred);
    let second = window.enter(1, false, Tag::default());
    settle_whole(&mut window, second, 3, &mut out);
    assert_eq!((out.len(), window.len()), (0, 2));
    window.settle_local(deferred, &mut out, |buffer| buffer.extend_from_slice(b"+OK\r\n"));
    assert_eq!((out.len(), window.len()), (8, 0));
}
