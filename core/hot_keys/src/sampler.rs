//! Chooses the requests of one worker that are counted, so that the cost has a limit.
//!
//! With few requests, every one is counted. With many, only some are, at random distances, so that at most
//! about [`SAMPLES_PER_INTERVAL`] keys are counted per interval of a second. The counts are then multiplied
//! by the mean distance. That distance depends on the keys of the last interval, and grows earlier if they
//! arrive much faster. A request that is not counted costs a decrement.

use crate::sketch::{Cost, HOT_KEYS, Hit, HotKey, Measurement, Sketch};

/// About this number of keys is counted per interval. With fewer, the 50 hottest of a million keys are not found reliably within
/// ten intervals.
const SAMPLES_PER_INTERVAL: u32 = 50_000;

/// The rate is checked whenever this many keys have been counted.
const CHECKED_SAMPLES: u32 = 7_500;

/// If [`CHECKED_SAMPLES`] keys were counted in less time, their rate is more than one and a half times the
/// intended one.
const CHECKED_MS_MIN: u64 = 100;

/// The distance is multiplied by this if the rate is too high.
const GROWTH: u32 = 4;

/// The cost of this many requests per interval is measured, and then that of one of [`MEASURED_RATIO`].
const MEASURED_PER_INTERVAL: u32 = 3_000;
const MEASURED_RATIO: u8 = 16;

/// The hot keys of one worker, from a sample of its requests.
#[derive(Debug)]
pub struct Sampler {
    sketch: Sketch,
    /// The mean distance of counted requests.
    distance: u32,
    /// The requests until the next counted one, including it.
    left: u32,
    /// The estimated number of keys in the requests since the last interval.
    seen: u32,
    /// The keys that were counted since the last check of the rate.
    counted: u32,
    /// When the first key after the last check was counted.
    first_ms: u64,
    /// The next request is chosen with a larger distance. The keys of the current one still count with this one.
    is_growing: bool,
    /// The measured requests of this interval.
    measured: u32,
    /// The hot keys of this interval that were counted with smaller distances.
    earlier: Vec<HotKey>,
    /// A generator of its own is cheaper than the generator of the thread.
    rng: fastrand::Rng,
}

impl Default for Sampler {
    fn default() -> Self {
        let sketch = Sketch::new(HOT_KEYS);
        let earlier = Vec::new();
        Self {
            sketch,
            distance: 1,
            left: 1,
            seen: 0,
            counted: 0,
            first_ms: 0,
            is_growing: false,
            measured: 0,
            earlier,
            rng: fastrand::Rng::with_seed(0),
        }
    }
}

impl Sampler {
    /// Whether to count the next request.
    #[inline]
    pub fn is_due(&mut self) -> bool {
        self.left -= 1;
        if self.left == 0 {
            if self.is_growing {
                self.count_fewer();
            }
            self.draw_distance(self.distance);
            return true;
        }
        false
    }

    /// Counts a key of a request for which [`Self::is_due`] was true. Returns a value if the cost of the request should be
    /// measured.
    pub fn record(&mut self, key: &[u8], hit: Hit, now_ms: u64) -> Option<Measurement> {
        if self.counted == 0 {
            self.first_ms = now_ms;
        }
        self.counted += 1;
        if self.counted == CHECKED_SAMPLES {
            self.check_rate(now_ms);
        }
        self.seen = self.seen.saturating_add(self.distance);
        let ratio = if self.measured < MEASURED_PER_INTERVAL { 1 } else { MEASURED_RATIO };
        self.sketch.record(key, hit, ratio)
    }

    /// Adds the cost of a recorded request.
    pub fn measure(&mut self, request: Measurement, cost: Cost) {
        self.measured = self.measured.saturating_add(1);
        self.sketch.measure(request, cost);
    }

    /// The estimated number of keys in the requests of this interval.
    #[must_use]
    pub fn seen(&self) -> u32 {
        self.seen
    }

    /// Ends the interval, and returns its hot keys as if every request had been counted. A key can occur several
    /// times.
    pub fn take(&mut self) -> Vec<HotKey> {
        let mut hot_keys = self.take_counted();
        hot_keys.append(&mut self.earlier);
        self.distance = std::mem::take(&mut self.seen).div_ceil(SAMPLES_PER_INTERVAL).max(1);
        self.draw_distance(self.distance);
        self.measured = 0;
        hot_keys
    }

    #[cold]
    fn check_rate(&mut self, now_ms: u64) {
        self.counted = 0;
        if now_ms.saturating_sub(self.first_ms) < CHECKED_MS_MIN {
            self.is_growing = true;
            self.draw_distance(self.distance.saturating_mul(GROWTH));
        }
    }

    /// Increases the distance. The counts so far are multiplied by the old distance and set aside
    /// first, because a sketch can only be scaled by one factor.
    #[cold]
    fn count_fewer(&mut self) {
        let hot_keys = self.take_counted();
        self.earlier.extend(hot_keys);
        self.distance = self.distance.saturating_mul(GROWTH);
    }

    fn take_counted(&mut self) -> Vec<HotKey> {
        self.counted = 0;
        self.is_growing = false;
        let mut hot_keys = self.sketch.take();
        for hot in &mut hot_keys {
            hot.reads = hot.reads.saturating_mul(self.distance);
            hot.writes = hot.writes.saturating_mul(self.distance);
            hot.cost.bytes = hot.cost.bytes.saturating_mul(self.distance.into());
            hot.cost.server_us = hot.cost.server_us.saturating_mul(self.distance.into());
        }
        hot_keys
    }

    /// Chooses the next counted request. The distance is uniform in `1..2 * mean`, so its average
    /// is `mean`. A fixed distance could keep missing a key in a repeating pattern of requests.
    #[inline]
    fn draw_distance(&mut self, mean: u32) {
        self.left = if mean == 1 { 1 } else { self.rng.u32(1..mean.saturating_mul(2)) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyUse;

    const HIT: Hit = Hit { access: KeyUse::Read, slot: 1 };

    #[test]
    fn requests_with_many_keys_are_counted_less_often() {
        let mut sampler = Sampler::default();
        for (second, max) in (0..).zip([90_000, 55_000, 55_000]) {
            let mut counted = 0;
            for request in 0..100_000 {
                if sampler.is_due() {
                    for number in 0..10_u8 {
                        counted += 1;
                        sampler.record(&[number], HIT, second * 1000 + request / 100);
                    }
                }
            }
            assert!(counted < max, "{counted}");
            let hot_keys = sampler.take();
            let reads: u32 = hot_keys.iter().map(|hot| hot.reads).sum();
            assert!((850_000..1_150_000).contains(&reads), "{reads}");
        }
    }

    #[test]
    fn the_request_that_ends_a_burst_counts_once() {
        let mut sampler = Sampler::default();
        assert!(sampler.is_due());
        for _ in 0..2 * CHECKED_SAMPLES {
            sampler.record(b"a", HIT, 0);
        }
        assert_eq!(sampler.take()[0].reads, 2 * CHECKED_SAMPLES);
    }

    #[test]
    fn a_rare_large_request_has_its_share_of_the_bytes() {
        for (requests, large) in [(300, 0), (300, 299), (30_000, 0)] {
            let mut sampler = Sampler::default();
            for request in 0..requests {
                assert!(sampler.is_due());
                if let Some(measured) = sampler.record(b"a", HIT, request / 30) {
                    let bytes = if request == large { 100_000 } else { 1 };
                    sampler.measure(measured, Cost { bytes, server_us: 0 });
                }
            }
            let (bytes, exact) = (sampler.take()[0].cost.bytes, 100_000 + requests - 1);
            let error_max = if requests < MEASURED_PER_INTERVAL.into() { 0 } else { exact / 5 };
            assert!(bytes.abs_diff(exact) <= error_max, "{bytes} instead of {exact}");
        }
    }

    #[test]
    fn counts_are_those_of_all_requests() {
        let mut sampler = Sampler::default();
        let mut rounds = (0..4).map(|second| {
            let mut counted = 0;
            for number in 0..1_000_000_u32 {
                if sampler.is_due() {
                    counted += 1;
                    // Every other request is for the same key.
                    let key = if number % 2 == 0 { 0 } else { number };
                    let now_ms = second * 1000 + u64::from(number) / 1000;
                    if let Some(id) = sampler.record(&key.to_le_bytes(), HIT, now_ms) {
                        sampler.measure(id, Cost { bytes: 10, server_us: 5 });
                    }
                }
            }
            (counted, sampler.take())
        });
        // The sampler does not know yet how many requests there are.
        let (counted, hot_keys) = rounds.next().unwrap();
        assert!((60_000..90_000).contains(&counted), "{counted}");
        let hottest = hot_keys.first().unwrap().key;
        let reads: u32 =
            hot_keys.iter().filter(|hot| hot.key == hottest).map(|hot| hot.reads).sum();
        assert!((440_000..560_000).contains(&reads), "{reads}");
        for (counted, hot_keys) in rounds {
            assert!((45_000..55_000).contains(&counted), "{counted}");
            let hottest = hot_keys.first().unwrap();
            assert!((440_000..560_000).contains(&hottest.reads), "{hottest:?}");
            let cost = Cost {
                bytes: 10 * u64::from(hottest.reads),
                server_us: 5 * u64::from(hottest.reads),
            };
            assert_eq!(hottest.cost, cost);
        }
    }
}
