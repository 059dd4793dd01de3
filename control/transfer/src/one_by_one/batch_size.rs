//! The number of keys per MIGRATE: as many as the source can send in the configured time.
//!
//! The size doubles after a MIGRATE that took less than half of the time, and halves after one that
//! took longer. It has a lower bound, because the measured time includes the network and the wait for busy
//! servers. If these alone exceed the configured time, every batch would otherwise shrink to one key. Pure.

use std::time::Duration;

/// The number of keys in the first batch. A slow MIGRATE does not lower the number below this: only the
/// limit of bytes makes a batch smaller.
const KEYS_MIN: usize = 16;

/// A batch of this size blocks its source hardly longer than a single small key does.
const BYTES_MIN: u64 = 16 * 1024;

/// The number of keys for the next MIGRATE: as many as the source can send in the configured time.
#[derive(Debug)]
pub(crate) struct BatchSize {
    keys: usize,
    keys_max: usize,
    bytes: u64,
    bytes_max: u64,
    time: Duration,
}

impl BatchSize {
    pub(crate) fn new(keys_max: usize, bytes_max: u64, time: Duration) -> Self {
        let keys = KEYS_MIN.min(keys_max);
        Self { keys, keys_max, bytes: bytes_max, bytes_max, time }
    }

    /// How many of the first keys, by their sizes, form the next batch. At least one.
    pub(crate) fn take(&self, sizes: impl Iterator<Item = u64>) -> usize {
        let mut bytes = 0_u64;
        let fits = |size: &u64| {
            bytes = bytes.saturating_add(*size);
            bytes <= self.bytes
        };
        sizes.take(self.keys).take_while(fits).count().max(1)
    }

    /// Whether this many keys and bytes are a full batch.
    pub(crate) fn is_full(&self, keys: usize, bytes: u64) -> bool {
        keys >= self.keys || bytes >= self.bytes
    }

    /// Adjusts the size to the measured time.
    pub(crate) fn adjust(&mut self, keys: usize, bytes: u64, taken: Duration) {
        if taken > self.time {
            self.keys = (keys / 2).max(KEYS_MIN).min(self.keys_max);
            // A batch that has few keys, or has used most of the byte limit, may have been slow
            // because of its size, so that limit is halved, too.
            if keys <= KEYS_MIN || bytes > self.bytes / 2 {
                self.bytes = (bytes.min(self.bytes) / 2).max(BYTES_MIN).min(self.bytes_max);
            }
        } else if taken < self.time / 2 {
            if keys >= self.keys {
                self.keys = self.keys.saturating_mul(2).min(self.keys_max);
            }
            if bytes > self.bytes / 2 {
                self.bytes = self.bytes.saturating_mul(2).min(self.bytes_max);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIME: Duration = Duration::from_millis(5);

    #[test]
    fn the_size_follows_the_measured_time() {
        let mut size = BatchSize::new(100, 1 << 20, TIME);
        let take = |size: &BatchSize| size.take(std::iter::repeat(10));
        assert_eq!(take(&size), 16);
        for expected in [32, 64, 100, 100] {
            size.adjust(take(&size), 100, Duration::from_millis(1));
            assert_eq!(take(&size), expected);
        }
        size.adjust(100, 100, Duration::from_millis(4));
        assert_eq!(take(&size), 100, "neither fast nor slow");
        for expected in [50, 25, 16, 16] {
            size.adjust(take(&size), 100, Duration::from_millis(6));
            assert_eq!(take(&size), expected);
        }
    }

    /// The number of keys of this size in a batch, after many batches that were all too slow.
    fn keys_when_always_slow(key_bytes: u64) -> usize {
        let mut size = BatchSize::new(100, 1 << 20, TIME);
        let take = |size: &BatchSize| size.take(std::iter::repeat(key_bytes));
        for _ in 0..30 {
            let keys = take(&size);
            size.adjust(keys, keys as u64 * key_bytes, 4 * TIME);
        }
        take(&size)
    }

    #[test]
    fn distant_or_busy_servers_only_get_single_keys_if_these_are_large() {
        assert_eq!([100, 1000, 4000, 20_000].map(keys_when_always_slow), [16, 16, 4, 1]);
    }

    #[test]
    fn batches_of_large_keys_have_few_keys() {
        let size = BatchSize::new(100, 1000, TIME);
        assert_eq!(size.take([400, 400, 400].into_iter()), 2);
        assert_eq!(size.take([5000, 1].into_iter()), 1);
        assert!(size.is_full(1, 1000) && size.is_full(16, 1) && !size.is_full(15, 999));
    }

    #[test]
    fn a_partial_batch_does_not_increase_the_size() {
        let mut size = BatchSize::new(100, 1 << 20, TIME);
        size.adjust(3, 100, Duration::from_millis(1));
        assert_eq!(size.take(std::iter::repeat(1)), 16);
    }
}
