//! HOTKEYS START, STOP, GET and RESET, as in Redis 8.6: the keys that cause the most load in a period.
//!
//! The proxy does not know the CPU time of a request, so it uses the time until the server has replied. Only
//! keys with many requests are found, see the crate `hot_keys`.
//!
//! Bounds: [`KEYS_MAX`] keys.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hot_keys::{Cost, HotKey, Key};
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The most keys whose costs are added up. Further keys are ignored.
const KEYS_MAX: usize = 10_000;

/// The options of HOTKEYS START.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RecordingOptions {
    pub(crate) has_cpu: bool,
    pub(crate) has_net: bool,
    /// The number of keys to return.
    pub(crate) count: usize,
    pub(crate) duration: Option<Duration>,
    /// SAMPLE: Redis measures one of this number of requests. The proxy measures as always, and divides the costs by it.
    pub(crate) ratio: u64,
    /// Only keys in these slots, if there are any.
    pub(crate) slots: BTreeSet<u16>,
}

/// The keys that have caused the most load since HOTKEYS START.
#[derive(Debug)]
pub(crate) struct Recording {
    pub(crate) options: RecordingOptions,
    pub(crate) started_unix_ms: u128,
    started: Instant,
    stopped: Option<Instant>,
    /// The time and the bytes of all requests: at the start, and at the end.
    totals: [(u64, u64); 2],
    /// The cost of the keys in the selected slots.
    selected: Cost,
    keys: BTreeMap<Key, Cost>,
    /// The task that stops the recording after its duration.
    pub(crate) timer: Option<AbortHandle>,
}

impl Drop for Recording {
    fn drop(&mut self) {
        if let Some(timer) = &self.timer {
            timer.abort();
        }
    }
}

/// What HOTKEYS GET returns besides the options.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) is_active: bool,
    pub(crate) duration: Duration,
    /// The time and the bytes of all requests.
    pub(crate) totals: (u64, u64),
    /// The cost of the found keys in the selected slots.
    pub(crate) selected: Cost,
    /// The cost in `selected`, divided by the ratio of SAMPLE.
    pub(crate) sampled: Cost,
    pub(crate) by_time: Vec<(Key, u64)>,
    pub(crate) by_bytes: Vec<(Key, u64)>,
}

impl Recording {
    pub(crate) fn start(options: RecordingOptions, totals: (u64, u64)) -> Self {
        Self {
            options,
            started_unix_ms: SystemTime::now()
                .duration_since(UNIX_EPOCH)
                .unwrap_or_default()
                .as_millis(),
            started: Instant::now(),
            stopped: None,
            totals: [totals; 2],
            selected: Cost::default(),
            keys: BTreeMap::new(),
            timer: None,
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.stopped.is_none()
    }

    pub(crate) fn stop(&mut self, totals: (u64, u64)) {
        if self.stopped.is_none() {
            self.stopped = Some(Instant::now());
            self.totals[1] = totals;
        }
    }

    pub(super) fn add(&mut self, found: &[HotKey]) {
        if !self.is_active() {
            return;
        }
        let slots = &self.options.slots;
        let is_selected = |hot: &&HotKey| slots.is_empty() || slots.contains(&hot.slot);
        for hot in found.iter().filter(is_selected) {
            add_cost(&mut self.selected, hot.cost);
            if self.keys.len() < KEYS_MAX || self.keys.contains_key(&hot.key) {
                add_cost(self.keys.entry(hot.key).or_default(), hot.cost);
            }
        }
    }

    /// The result so far. `totals` are those of all requests until now.
    pub(crate) fn report(&self, totals: (u64, u64)) -> Report {
        let is_active = self.is_active();
        let [start, end] = self.totals;
        let end = if self.stopped.is_none() { totals } else { end };
        let running = self.stopped.unwrap_or_else(Instant::now).duration_since(self.started);
        let duration = self.options.duration.map_or(running, |limit| limit.min(running));
        Report {
            is_active,
            duration,
            totals: (end.0.saturating_sub(start.0), end.1.saturating_sub(start.1)),
            selected: self.selected,
            sampled: self.sampled(self.selected),
            by_time: self.top(|cost| cost.server_us),
            by_bytes: self.top(|cost| cost.bytes),
        }
    }

    fn sampled(&self, cost: Cost) -> Cost {
        let ratio = self.options.ratio.max(1);
        Cost { bytes: cost.bytes / ratio, server_us: cost.server_us / ratio }
    }

    fn top(&self, of: impl Fn(&Cost) -> u64) -> Vec<(Key, u64)> {
        let mut keys: Vec<_> =
            self.keys.iter().map(|(key, cost)| (*key, of(&self.sampled(*cost)))).collect();
        keys.sort_by_key(|(_, cost)| std::cmp::Reverse(*cost));
        keys.truncate(self.options.count);
        keys
    }
}

fn add_cost(sum: &mut Cost, cost: Cost) {
    sum.bytes = sum.bytes.saturating_add(cost.bytes);
    sum.server_us = sum.server_us.saturating_add(cost.server_us);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hot(name: &str, bytes: u64, server_us: u64, slot: u16) -> HotKey {
        let key = Key::new(name.as_bytes());
        HotKey { key, reads: 1, writes: 0, cost: Cost { bytes, server_us }, slot }
    }

    fn names(keys: &[(Key, u64)]) -> Vec<(&str, u64)> {
        keys.iter().map(|(key, cost)| (str::from_utf8(key.bytes()).unwrap(), *cost)).collect()
    }

    #[test]
    fn the_load_of_a_period_is_added_up() {
        let options = RecordingOptions { count: 2, ratio: 1, ..RecordingOptions::default() };
        let mut recording = Recording::start(options, (10, 100));
        recording.add(&[hot("a", 5, 1, 0), hot("b", 1, 9, 0)]);
        recording.add(&[hot("a", 5, 1, 0), hot("c", 7, 0, 0)]);
        let report = recording.report((15, 150));
        assert!(report.is_active && report.totals == (5, 50));
        assert_eq!(names(&report.by_bytes), [("a", 10), ("c", 7)]);
        assert_eq!(names(&report.by_time), [("b", 9), ("a", 2)]);
        recording.stop((20, 200));
        recording.add(&[hot("a", 5, 1, 0)]);
        let report = recording.report((30, 300));
        assert!(!report.is_active && report.totals == (10, 100));
        assert_eq!(names(&report.by_bytes), [("a", 10), ("c", 7)]);
    }

    #[test]
    fn slots_and_the_sample_limit_the_recording() {
        let options = RecordingOptions {
            count: 9,
            ratio: 1,
            slots: [7].into(),
            ..RecordingOptions::default()
        };
        let mut recording = Recording::start(options.clone(), (0, 0));
        recording.add(&[hot("a", 5, 1, 0), hot("b", 1, 9, 7)]);
        let report = recording.report((0, 0));
        assert_eq!(names(&report.by_bytes), [("b", 1)]);
        assert_eq!(report.selected, Cost { bytes: 1, server_us: 9 });
        assert_eq!(report.sampled, report.selected);
        let mut sampled = Recording::start(RecordingOptions { ratio: 3, ..options }, (0, 0));
        sampled.add(&[hot("a", 30, 3, 7), hot("b", 9, 9, 7)]);
        let report = sampled.report((0, 0));
        assert_eq!(names(&report.by_bytes), [("a", 10), ("b", 3)]);
        assert_eq!(report.sampled, Cost { bytes: 13, server_us: 4 });
    }
}
