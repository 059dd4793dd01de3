//! Rates, windows and limits, with given intervals.

use proptest::prelude::*;

use super::*;
use crate::Cost;

fn hot(name: &str, reads: u32, writes: u32) -> HotKey {
    let key = Key::new(name.as_bytes());
    HotKey {
        key,
        reads,
        writes,
        cost: Cost { bytes: 10 * u64::from(reads + writes), server_us: 0 },
        slot: 7,
    }
}

/// The keys and their requests per second.
fn top(windows: &mut Windows, window: Window, now_ms: u64) -> Vec<(String, f64)> {
    let rates = windows.top(10, window, now_ms);
    let text = |key: &Key| String::from_utf8_lossy(key.bytes()).into_owned();
    rates.iter().map(|rate| (text(&rate.key), rate.requests)).collect()
}

fn expect(rates: &[(&str, f64)]) -> Vec<(String, f64)> {
    rates.iter().map(|(key, rate)| ((*key).to_owned(), *rate)).collect()
}

#[test]
fn adds_the_requests_of_all_workers() {
    let mut windows = Windows::new(2, 5000);
    windows.add(0, &[hot("b", 30, 10), hot("c", 8, 0), hot("a", 8, 0)], 7000);
    windows.add(1, &[hot("b", 10, 10)], 7000);
    windows.add(2, &[hot("unknown worker", 10, 10)], 7000);
    let rates = windows.top(10, Window::OneMinute, 7000);
    let b = rates[0];
    assert_eq!((b.requests, b.reads, b.writes, b.bytes), (30.0, 20.0, 10.0, 300.0));
    assert_eq!(b.slot, 7);
    let expected = expect(&[("b", 30.0), ("a", 4.0), ("c", 4.0)]);
    assert_eq!(top(&mut windows, Window::TenSeconds, 7000), expected);
    assert_eq!(windows.top(1, Window::TenSeconds, 7000).len(), 1);
}

#[test]
fn a_key_leaves_the_windows_one_after_the_other() {
    let mut windows = Windows::new(1, 0);
    windows.add(0, &[hot("old", 100, 0)], 1000);
    for second in 2..=400 {
        windows.add(0, &[hot("busy", 10, 0)], second * 1000);
        for window in Window::ALL {
            let has_old =
                top(&mut windows, window, second * 1000).iter().any(|(key, _)| key == "old");
            let length = window.seconds();
            assert!(has_old || second > length, "{window:?} is too short: {second}");
            assert!(
                !has_old || second <= length + length / 10 + 1,
                "{window:?} is too long: {second}"
            );
        }
    }
    assert_eq!(windows.keys.len(), 1);
    assert_eq!(top(&mut windows, Window::FiveMinutes, 400_000), expect(&[("busy", 10.0)]));
    assert_eq!(top(&mut windows, Window::FiveMinutes, u64::MAX), []);
    assert!(windows.keys.is_empty());
}

#[test]
fn a_new_hot_key_survives_many_cold_ones() {
    let mut windows = Windows::new(1, 0);
    for second in 1..=20 {
        let cold = (0..500).map(|index| hot(&format!("{second}-{index}"), 1, 0));
        let new = (second > 15).then(|| hot("new", 10, 0));
        windows.add(0, &cold.chain(new).collect::<Vec<_>>(), second * 1000);
        assert!(windows.keys.len() <= KEYS_MAX);
    }
    assert_eq!(top(&mut windows, Window::TenSeconds, 20_000)[0], ("new".to_owned(), 50.0 / 11.0));
}

proptest! {
    /// Intervals of any length up to 10 s, from workers that do not end them at the same time.
    #[test]
    fn rates_are_independent_of_the_intervals(
        lengths_ms in prop::collection::vec((1_u64..10_000, 1_u64..10_000), 3..200),
    ) {
        let mut windows = Windows::new(2, 0);
        let mut ends_ms = [0, 0];
        for (first, second) in lengths_ms {
            // The clocks of the workers differ by at most one interval.
            for (worker, length_ms) in [first, second].into_iter().enumerate() {
                if ends_ms[worker] <= ends_ms[1 - worker] {
                    ends_ms[worker] += length_ms;
                    let requests = u32::try_from(length_ms).unwrap();
                    windows.add(worker, &[hot("key", requests, 0)], ends_ms[worker]);
                }
            }
        }
        let now_ms = ends_ms[0].max(ends_ms[1]);
        // Each worker has one request per millisecond.
        let rate = top(&mut windows, Window::FiveMinutes, now_ms)[0].1;
        prop_assume!(now_ms > 2000);
        prop_assert!((rate - 2000.0).abs() < 2.0, "{rate}");
    }
}
