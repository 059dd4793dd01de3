//! Chooses the requests of one worker that are counted, so that the cost has a limit.
//!
//! With few requests, every one is counted. With many, only some are, at random distances, so that at most about
//! [`SAMPLES_PER_INTERVAL`] keys are counted per interval of a second. The counts are then multiplied by the mean distance. It
//! depends on the keys of the last interval, and grows earlier if they arrive much faster. A request that is not
//! counted costs a decrement.

use crate::key::KeyId;
use crate::sketch::{Cost, HOT_KEYS, Hit, HotKey, Sketch};

/// About this number of keys is counted per interval. With fewer, the 50 hottest of a million keys are not found reliably within
/// ten intervals.
const SAMPLES_PER_INTERVAL: u32 = 50_000;

/// The rate is checked whenever this many keys have been counted.
const CHECKED_SAMPLES: u32 = 7_500;

/// If they were counted in less time, their rate is more than one and a half times the intended one.
const CHECKED_MS_MIN: u64 = 100;

/// The distance is multiplied by this if the rate is too high.
const GROWTH: u32 = 4;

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
    /// When the first and the last of them were counted.
    first_ms: u64,
    last_ms: u64,
    /// The hot keys of this interval that were counted with smaller distances.
    earlier: Vec<HotKey>,
}

impl Default for Sampler {
    fn default() -> Self {
        let (sketch, earlier) = (Sketch::new(HOT_KEYS), Vec::new());
        Self { sketch, distance: 1, left: 1, seen: 0, counted: 0, first_ms: 0, last_ms: 0, earlier }
    }
}

impl Sampler {
    /// Whether to count the next request.
    #[inline]
    pub fn is_due(&mut self) -> bool {
        self.left -= 1;
        if self.left == 0 {
            if self.counted >= CHECKED_SAMPLES {
                self.check_rate();
            }
            self.choose_next();
            return true;
        }
        false
    }

    /// Counts a key of a request for which [`Self::is_due`] was true. Returns its id if the cost of the request should be
    /// measured.
    pub fn record(&mut self, key: &[u8], hit: Hit, now_ms: u64) -> Option<KeyId> {
        if self.counted == 0 {
            self.first_ms = now_ms;
        }
        self.last_ms = now_ms;
        self.counted += 1;
        self.seen = self.seen.saturating_add(self.distance);
        self.sketch.record(key, hit)
    }

    /// Adds the cost of a recorded request.
    pub fn measure(&mut self, key: KeyId, cost: Cost) {
        self.sketch.measure(key, cost);
    }

    /// Ends the interval, and returns its hot keys as if every request had been counted. A key can occur several
    /// times.
    pub fn take(&mut self) -> Vec<HotKey> {
        let mut hot_keys = self.take_counted();
        hot_keys.append(&mut self.earlier);
        self.distance = std::mem::take(&mut self.seen).div_ceil(SAMPLES_PER_INTERVAL).max(1);
        self.choose_next();
        hot_keys
    }

    #[cold]
    fn check_rate(&mut self) {
        self.counted = 0;
        if self.last_ms.saturating_sub(self.first_ms) < CHECKED_MS_MIN {
            let hot_keys = self.take_counted();
            self.earlier.extend(hot_keys);
            self.distance = self.distance.saturating_mul(GROWTH);
        }
    }

    fn take_counted(&mut self) -> Vec<HotKey> {
        self.counted = 0;
        let mut hot_keys = self.sketch.take();
        for hot in &mut hot_keys {
            hot.reads = hot.reads.saturating_mul(self.distance);
            hot.writes = hot.writes.saturating_mul(self.distance);
            hot.cost.bytes = hot.cost.bytes.saturating_mul(self.distance.into());
            hot.cost.server_us = hot.cost.server_us.saturating_mul(self.distance.into());
        }
        hot_keys
    }

    fn choose_next(&mut self) {
        self.left = if self.distance == 1 { 1 } else { fastrand::u32(1..2 * self.distance) };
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
