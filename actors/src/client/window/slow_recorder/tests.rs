use command::CommandTable;
use resp::request::{Framed, RequestFramer, RequestLimits};

use super::super::*;
use super::*;

fn get(key: &str) -> Vec<u8> {
    let mut frame = Vec::new();
    resp::encode::request(&mut frame, &[b"GET", key.as_bytes()]);
    frame
}

/// Enters `GET key`, the only request of a read at this time.
fn enter(window: &mut ReplyWindow, table: &CommandTable, key: &str, entered_us: u32) -> Ticket {
    let frame = get(key);
    let mut spans = Vec::new();
    RequestFramer::new(RequestLimits::default()).next(&frame, &mut spans).unwrap();
    let args = Args::new(&frame, &spans);
    let len = u32::try_from(frame.len()).unwrap();
    let ticket = window.enter(len, false, Tag { entered_us, ..Tag::default() });
    window.record(&frame, 0..frame.len(), &args, table.plan(&args).command.unwrap());
    window.recorder().copy_pending(&frame);
    ticket
}

fn settle(window: &mut ReplyWindow, ticket: Ticket, read_us: u32) {
    window.stamp(Stamps { written_us: 0, read_us, backend: None });
    let mut out = OutBuffer::default();
    window.settle(ticket, 0, Piece::Whole, &Bytes::from_static(b"+OK\r\n"), 0..5, &mut out);
}

fn slow(window: &mut ReplyWindow) -> Vec<(u32, Vec<u8>)> {
    let mut slow = Vec::new();
    let log = |request: RecordedRequest, bytes: &[u8]| {
        slow.push((request.stamps.read_us, bytes.to_vec()));
    };
    window.recorder().drain_slow(log);
    slow
}

fn window(threshold_us: u32) -> (ReplyWindow, CommandTable) {
    let limits = WindowLimits { requests_max: 100_000, bytes_max: 1 << 30 };
    let mut window = ReplyWindow::new(limits);
    window.recorder().set_threshold(threshold_us);
    (window, CommandTable::load().unwrap())
}

#[test]
fn slow_requests_are_logged_in_the_order_of_entry() {
    let (mut window, table) = window(100);
    let first = enter(&mut window, &table, "a", 0);
    let second = enter(&mut window, &table, "bb", 50);
    let third = enter(&mut window, &table, "ccc", 60);
    settle(&mut window, third, 70);
    settle(&mut window, second, 80);
    assert!(!window.recorder().has_slow());
    settle(&mut window, first, 150);
    // The reply to the third request was read before its threshold.
    assert_eq!(slow(&mut window), [(150, get("a")), (80, get("bb"))]);
    assert!(!window.recorder().has_slow());
    // The next request discards the released bytes.
    let _fourth = enter(&mut window, &table, "d", 160);
    assert_eq!(window.recorder.bytes, get("d"));
}

/// Goal: requests of one read that are copied together are logged separately. Method: one read has
/// a request that is not recorded and a shortened one between others.
#[test]
fn requests_of_one_read_are_logged_separately() {
    let (mut window, table) = window(0);
    let long = "x".repeat(1000);
    let data = ["a", "", "bb", &long, "c"].map(get).concat();
    let mut framer = RequestFramer::new(RequestLimits::default());
    let (mut spans, mut start, mut tickets) = (Vec::new(), 0, Vec::new());
    while start < data.len() {
        let Ok(Framed::Request { len }) = framer.next(&data[start..], &mut spans) else {
            panic!("only whole requests");
        };
        let args = Args::new(&data[start..start + len], &spans);
        tickets.push(window.enter(1, false, Tag::default()));
        if args.get(1) != Some(b"") {
            window.record(&data, start..start + len, &args, table.plan(&args).command.unwrap());
        }
        start += len;
    }
    window.recorder().copy_pending(&data);
    for ticket in tickets {
        settle(&mut window, ticket, 5);
    }
    let keys: Vec<_> =
        slow(&mut window).iter().map(|(_, bytes)| argv::argv(bytes)[1].len()).collect();
    let shortened = argv::ARG_BYTES_MAX + "... (872 more bytes)".len();
    assert_eq!(keys, [1, 2, shortened, 1]);
}

#[test]
fn the_times_of_a_fanned_out_request_are_those_of_its_last_part() {
    let (mut window, table) = window(0);
    let ticket = enter(&mut window, &table, "k", 0);
    let mut frame = Vec::new();
    resp::encode::request(&mut frame, &[b"DEL", b"a", b"b"]);
    let mut spans = Vec::new();
    RequestFramer::new(RequestLimits::default()).next(&frame, &mut spans).unwrap();
    let command::Plan::FanOut(keys) = table.plan(&Args::new(&frame, &spans)).plan else {
        panic!("two slots");
    };
    let mut destinations = 0..2;
    let (_, merge) =
        keys.split(&frame, |_, _| destinations.next().unwrap(), &mut Vec::new()).unwrap();
    window.plan_merge(ticket, merge);
    let mut out = OutBuffer::default();
    let one = Bytes::from_static(b":1\r\n");
    for (part, read_us) in [(1, 30), (0, 40)] {
        window.stamp(Stamps { written_us: 0, read_us, backend: None });
        window.settle(ticket, part, Piece::Whole, &one, 0..4, &mut out);
    }
    assert_eq!(slow(&mut window), [(40, get("k"))]);
}

#[test]
fn a_disabled_recorder_keeps_nothing() {
    let (mut window, table) = window(u32::MAX);
    let ticket = enter(&mut window, &table, "a", 0);
    assert_eq!(window.recorder.bytes.capacity(), 0);
    settle(&mut window, ticket, u32::MAX);
    assert!(!window.recorder().has_slow());
}

/// Goal: a window that is never empty discards released requests. Method: many requests pass while a
/// hundred are always in flight.
#[test]
fn released_requests_are_discarded() {
    let (mut window, table) = window(1000);
    let mut tickets = VecDeque::new();
    for number in 0..100_000_u32 {
        tickets.push_back(enter(&mut window, &table, &number.to_string(), number));
        if tickets.len() > 100 {
            settle(&mut window, tickets.pop_front().unwrap(), number);
        }
    }
    assert!(
        window.recorder.bytes.capacity() <= 4 * RELEASED_BYTES_MIN,
        "{}",
        window.recorder.bytes.capacity()
    );
    assert!(!window.recorder().has_slow());
    settle(&mut window, tickets.pop_front().unwrap(), 200_000);
    assert_eq!(slow(&mut window), [(200_000, get("99900"))]);
}
