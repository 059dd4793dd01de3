//! The request rates of the hot keys of all workers, over several windows of time.
//!
//! ```text
//! 10 s:  |1 s|1 s| ... |1 s|now      each window has 11 parts, so it contains at least its length
//! 5 min: |30 s|30 s| ... |30 s|now   and at most a tenth more
//! ```
//!
//! A worker adds its intervals, of at most 10 s, to the current parts. Each part also contains the
//! duration of its intervals, and a rate is the quotient of the two. It is therefore exact for late and
//! long intervals, and for a process that started recently.
//!
//! Pure. Bounds: [`KEYS_MAX`] keys of about 700 bytes. If there are more, the half with the lowest rates
//! is removed.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::key::Key;
use crate::sketch::HotKey;

/// The maximum number of keys in the windows.
pub const KEYS_MAX: usize = 2048;

/// The parts of a window: the current one, and those that contain the length of the window.
const PARTS: usize = 1 + PARTS_PER_WINDOW;
const PARTS_PER_WINDOW: usize = 10;

/// Requests of less than this time count as those of a whole second, because the rate would be random.
const DURATION_MIN_MS: u64 = 1000;

/// The time over which requests are counted, until now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Window {
    /// 10 seconds.
    #[default]
    TenSeconds,
    /// 1 minute.
    OneMinute,
    /// 5 minutes.
    FiveMinutes,
}

impl Window {
    /// Every window, the shortest first.
    pub const ALL: [Self; 3] = [Self::TenSeconds, Self::OneMinute, Self::FiveMinutes];

    /// The window's length in seconds.
    #[must_use]
    pub const fn seconds(self) -> u64 {
        match self {
            Self::TenSeconds => 10,
            Self::OneMinute => 60,
            Self::FiveMinutes => 300,
        }
    }

    const fn part_ms(self) -> u64 {
        self.seconds() * 1000 / PARTS_PER_WINDOW as u64
    }
}

/// A key and its requests per second.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HotKeyRate {
    /// The key.
    pub key: Key,
    /// Requests per second.
    pub requests: f64,
    /// Requests per second that read the key.
    pub reads: f64,
    /// Requests per second that may have written the key.
    pub writes: f64,
    /// Bytes per second.
    pub bytes: f64,
    /// The slot of the key.
    pub slot: u16,
}

/// The hot keys of all workers.
#[derive(Debug)]
pub struct Windows {
    /// When each worker last added an interval.
    added_ms: Vec<u64>,
    /// In the order of [`Window::ALL`].
    clocks: [Clock; Window::ALL.len()],
    /// By the hash of the key.
    // BOUND: `KEYS_MAX`.
    keys: BTreeMap<u64, Box<Tracked>>,
}

impl Windows {
    /// Windows for the sketches of `workers` workers, which start to count now.
    #[must_use]
    pub fn new(workers: usize, now_ms: u64) -> Self {
        Self {
            added_ms: vec![now_ms; workers],
            clocks: Window::ALL.map(|window| Clock::new(window, now_ms)),
            keys: BTreeMap::new(),
        }
    }

    /// Adds what [`Sketch::take`](crate::Sketch::take) returned for the interval of a worker that ends
    /// now. A worker must also add intervals without requests. Unknown workers are ignored.
    pub fn add(&mut self, worker: usize, hot_keys: &[HotKey], now_ms: u64) {
        self.advance(now_ms);
        let Some(added_ms) = self.added_ms.get_mut(worker) else { return };
        let duration_ms = now_ms.saturating_sub(*added_ms);
        *added_ms = now_ms.max(*added_ms);
        for clock in &mut self.clocks {
            clock.add(duration_ms);
        }
        for hot in hot_keys {
            self.add_key(hot);
        }
    }

    /// The `count` keys with the most requests, the hottest first.
    #[must_use]
    pub fn top(&mut self, count: usize, window: Window, now_ms: u64) -> Vec<HotKeyRate> {
        self.advance(now_ms);
        let sums = self.keys.values().map(|key| (key, key.sum(window)));
        let mut sums: Vec<_> = sums.filter(|(_, sum)| sum.requests() > 0).collect();
        sums.sort_unstable_by_key(|(tracked, sum)| (Reverse(sum.requests()), tracked.key));
        let seconds = self.seconds(window);
        let rate = |requests: u64| requests as f64 / seconds;
        let rates = sums.into_iter().take(count).map(|(tracked, sum)| HotKeyRate {
            key: tracked.key,
            requests: rate(sum.requests()),
            reads: rate(sum.reads.into()),
            writes: rate(sum.writes.into()),
            bytes: rate(sum.bytes),
            slot: tracked.slot,
        });
        rates.collect()
    }

    /// The average duration of the workers' intervals in a window.
    fn seconds(&self, window: Window) -> f64 {
        let clocks = self.clocks.iter().filter(|clock| clock.window == window);
        let sum_ms: u64 = clocks.flat_map(|clock| clock.durations_ms).sum();
        let workers = self.added_ms.len().max(1) as u64;
        (sum_ms / workers).max(DURATION_MIN_MS) as f64 / 1000.0
    }

    fn add_key(&mut self, hot: &HotKey) {
        let hash = hot.key.hash();
        if self.keys.len() >= KEYS_MAX && !self.keys.contains_key(&hash) {
            self.remove_coldest();
        }
        let tracked = self.keys.entry(hash).or_insert_with(|| Box::new(Tracked::new(hot)));
        tracked.slot = hot.slot;
        let counts = Counts { reads: hot.reads, writes: hot.writes, bytes: hot.cost.bytes };
        for (clock, series) in self.clocks.iter().zip(&mut tracked.series) {
            series.add(clock.part(), counts);
        }
    }

    /// Removes the half of the keys that has the lowest rates.
    fn remove_coldest(&mut self) {
        let mut rates: Vec<_> =
            self.keys.iter().map(|(hash, key)| (key.rate_sum(), *hash)).collect();
        let (_, median, _) = rates.select_nth_unstable(KEYS_MAX / 2);
        let median = *median;
        self.keys.retain(|hash, key| (key.rate_sum(), *hash) > median);
    }

    /// Clears the parts that begin until now, and removes the keys without requests.
    fn advance(&mut self, now_ms: u64) {
        let mut has_advanced = false;
        for (window, clock) in self.clocks.iter_mut().enumerate() {
            while let Some(part) = clock.advance(now_ms) {
                has_advanced = true;
                for key in self.keys.values_mut() {
                    if let Some(series) = key.series.get_mut(window) {
                        series.clear(part);
                    }
                }
            }
        }
        if has_advanced {
            self.keys.retain(|_, key| key.rate_sum() > 0);
        }
    }
}

/// The current time of a window.
#[derive(Debug)]
struct Clock {
    window: Window,
    /// The time of the current part, in parts since time 0.
    current: u64,
    /// The sums of the durations of the intervals in each part.
    durations_ms: [u64; PARTS],
}

impl Clock {
    fn new(window: Window, now_ms: u64) -> Self {
        Self { window, current: now_ms / window.part_ms(), durations_ms: [0; PARTS] }
    }

    /// The index of the current part.
    fn part(&self) -> usize {
        usize::try_from(self.current % PARTS as u64).unwrap_or(0)
    }

    /// Adds the duration of an interval.
    fn add(&mut self, interval_ms: u64) {
        let part = self.part();
        if let Some(duration_ms) = self.durations_ms.get_mut(part) {
            *duration_ms = duration_ms.saturating_add(interval_ms);
        }
    }

    /// Begins the next part if its time has begun, and returns its index.
    fn advance(&mut self, now_ms: u64) -> Option<usize> {
        let now = now_ms / self.window.part_ms();
        if now <= self.current {
            return None;
        }
        // After a long pause, the clock jumps to the oldest part that is still in the window, so
        // that each part is cleared only once.
        self.current = (self.current + 1).max(now.saturating_sub(PARTS as u64 - 1));
        let part = self.part();
        if let Some(duration_ms) = self.durations_ms.get_mut(part) {
            *duration_ms = 0;
        }
        Some(part)
    }
}

/// The requests for a key in a part, or in a window.
#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    reads: u32,
    writes: u32,
    bytes: u64,
}

impl Counts {
    fn add(&mut self, more: Self) {
        self.reads = self.reads.saturating_add(more.reads);
        self.writes = self.writes.saturating_add(more.writes);
        self.bytes = self.bytes.saturating_add(more.bytes);
    }

    fn subtract(&mut self, less: Self) {
        self.reads = self.reads.saturating_sub(less.reads);
        self.writes = self.writes.saturating_sub(less.writes);
        self.bytes = self.bytes.saturating_sub(less.bytes);
    }

    fn requests(self) -> u64 {
        u64::from(self.reads) + u64::from(self.writes)
    }
}

/// A key, and its requests in each window.
#[derive(Debug)]
struct Tracked {
    key: Key,
    slot: u16,
    /// In the order of [`Window::ALL`].
    series: [Series; Window::ALL.len()],
}

impl Tracked {
    fn new(hot: &HotKey) -> Self {
        let series = [Series::default(); Window::ALL.len()];
        Self { key: hot.key, slot: hot.slot, series }
    }

    /// The key's requests in a window.
    fn sum(&self, window: Window) -> Counts {
        let mut series = Window::ALL.iter().zip(&self.series);
        series
            .find(|(known, _)| **known == window)
            .map(|(_, series)| series.sum)
            .unwrap_or_default()
    }

    /// The sum of its request rates in all windows, in requests per 5 minutes.
    fn rate_sum(&self) -> u64 {
        let longest = Window::FiveMinutes.seconds();
        let series = Window::ALL.iter().zip(&self.series);
        series.map(|(window, series)| series.sum.requests() * (longest / window.seconds())).sum()
    }
}

/// The requests for a key in the parts of a window.
#[derive(Clone, Copy, Debug, Default)]
struct Series {
    parts: [Counts; PARTS],
    /// The sum of the parts.
    sum: Counts,
}

impl Series {
    fn add(&mut self, part: usize, counts: Counts) {
        if let Some(part) = self.parts.get_mut(part) {
            part.add(counts);
            self.sum.add(counts);
        }
    }

    fn clear(&mut self, part: usize) {
        if let Some(part) = self.parts.get_mut(part) {
            self.sum.subtract(std::mem::take(part));
        }
    }
}

#[cfg(test)]
mod tests;
