use std::net::SocketAddr;

use command::Protocol;

use super::*;
use crate::session::reply_writer::written;
use crate::stats::slow_log::{Parts, Slow, SlowLog};

/// A log of two slow requests: one in a backend, one in the queue.
fn events() -> LatencyEvents {
    let mut log = SlowLog::new(10, 10);
    let parts = [
        Parts { queue_us: 0, backend_us: 12_000, write_us: 0 },
        Parts { queue_us: 50_000, backend_us: 5000, write_us: 0 },
    ];
    for (id, parts) in (0..).zip(parts) {
        let peer = SocketAddr::from(([127, 0, 0, 1], 7));
        log.add(id, 100 + id, &Slow { parts, kept: b"", peer, client_name: "", backend: None });
    }
    log.events().clone()
}

fn resp2(write: impl FnOnce(&mut ReplyWriter<'_>)) -> String {
    written(Protocol::Resp2, write)
}

#[test]
fn latest_returns_the_last_sample_of_each_event() {
    assert_eq!(
        resp2(|reply| write_latest(&events(), reply)),
        "*3\r\n*4\r\n$7\r\ncommand\r\n:101\r\n:55\r\n:55\r\n\
         *4\r\n$5\r\nqueue\r\n:101\r\n:50\r\n:50\r\n\
         *4\r\n$7\r\nbackend\r\n:100\r\n:12\r\n:12\r\n"
    );
    assert_eq!(resp2(|reply| write_latest(&LatencyEvents::default(), reply)), "*0\r\n");
}

#[test]
fn history_returns_the_samples_of_an_event() {
    let history = |event| resp2(|reply| write_history(&events(), event, reply));
    assert_eq!(
        history(Some(LatencyEvent::Command)),
        "*2\r\n*2\r\n:100\r\n:12\r\n*2\r\n:101\r\n:55\r\n"
    );
    assert_eq!(history(Some(LatencyEvent::Write)), "*0\r\n");
    assert_eq!(history(None), "*0\r\n");
}

#[test]
fn histograms_are_maps_in_resp3_and_flat_in_resp2() {
    let histogram = Histogram::default();
    histogram.record(3, 2);
    histogram.record(100, 1);
    let commands = [("get", histogram.snapshot())];
    let encoded = |protocol| written(protocol, |reply| write_histograms(&commands, reply));
    let rest = "$5\r\ncalls\r\n:3\r\n$14\r\nhistogram_usec\r\n";
    assert_eq!(
        encoded(Protocol::Resp2),
        format!("*2\r\n$3\r\nget\r\n*4\r\n{rest}*4\r\n:3\r\n:2\r\n:111\r\n:3\r\n")
    );
    assert_eq!(
        encoded(Protocol::Resp3),
        format!("%1\r\n$3\r\nget\r\n%2\r\n{rest}%2\r\n:3\r\n:2\r\n:111\r\n:3\r\n")
    );
}

#[test]
fn the_advice_names_the_slow_parts() {
    let text = advice(&events(), 10);
    let queue = "queue: 1 seconds with slow requests, 50 ms on average, 50 ms maximum.";
    assert!(text.contains(queue), "{text}");
    assert!(text.contains("backend: ") && !text.contains("write: "), "{text}");
    assert!(advice(&LatencyEvents::default(), 10).contains("No request"));
    assert!(advice(&LatencyEvents::default(), 0).contains("disabled"));
}
