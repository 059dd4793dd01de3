//! Limits the keys and bytes per second of transfers.
//!
//! After each batch, the next one waits as long as the limits require. Unused time gives no credit,
//! so a limit holds from the first second. Pure: the caller passes the time.

use std::cell::RefCell;
use std::time::Duration;

use admin_api::moves::MoveOptions;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

/// The longest delay after a batch. A huge key must not stop a move for hours.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Limits that several transfers share: keys and bytes per second, and one big key at a time.
#[derive(Debug)]
pub struct TransferLimits {
    rate: RefCell<RateLimiter>,
    /// Held while a big key is moved.
    big_key: Mutex<()>,
}

impl TransferLimits {
    /// The limits in these options.
    #[must_use]
    pub fn new(options: &MoveOptions) -> Self {
        let rate = RateLimiter::new(options.keys_per_second, options.bytes_per_second);
        Self { rate: RefCell::new(rate), big_key: Mutex::new(()) }
    }

    /// Changes the limits; 0: none.
    pub fn set_rates(&self, keys_per_second: u64, bytes_per_second: u64) {
        self.rate.replace(RateLimiter::new(keys_per_second, bytes_per_second));
    }

    /// Whether this many keys or bytes use up the limit of a tenth of a second.
    pub(crate) fn fills_batch(&self, keys: u64, bytes: u64) -> bool {
        let RateLimiter { keys_per_second, bytes_per_second, .. } = *self.rate.borrow();
        // The ranges begin at 1, because a limit of 0 means none.
        (1..=10 * keys).contains(&keys_per_second) || (1..=10 * bytes).contains(&bytes_per_second)
    }

    /// How long to wait before the next batch.
    pub(crate) fn delay(&self, now: Instant) -> Duration {
        self.rate.borrow().delay(now)
    }

    /// Counts a batch.
    pub(crate) fn moved(&self, keys: u64, bytes: u64, now: Instant) {
        self.rate.borrow_mut().moved(keys, bytes, now);
    }

    /// Waits until no other big key is being moved.
    pub(crate) async fn big_key(&self) -> MutexGuard<'_, ()> {
        self.big_key.lock().await
    }
}

/// Limits the keys and the bytes that transfers move per second.
#[derive(Debug)]
pub(crate) struct RateLimiter {
    keys_per_second: u64,
    bytes_per_second: u64,
    free_at: Option<Instant>,
}

impl RateLimiter {
    /// A limiter with these limits. 0: no limit.
    pub(crate) fn new(keys_per_second: u64, bytes_per_second: u64) -> Self {
        Self { keys_per_second, bytes_per_second, free_at: None }
    }

    pub(crate) fn delay(&self, now: Instant) -> Duration {
        self.free_at.map_or(Duration::ZERO, |at| at.saturating_duration_since(now))
    }

    pub(crate) fn moved(&mut self, keys: u64, bytes: u64, now: Instant) {
        let share = |amount: u64, per_second: u64| match per_second {
            0 => Duration::ZERO,
            #[expect(clippy::cast_precision_loss, reason = "a fraction of a second is enough")]
            per_second => {
                let seconds = amount as f64 / per_second as f64;
                Duration::try_from_secs_f64(seconds).unwrap_or(DELAY_MAX)
            }
        };
        let keys = share(keys, self.keys_per_second);
        let taken = keys.max(share(bytes, self.bytes_per_second)).min(DELAY_MAX);
        let begin = self.free_at.map_or(now, |at| at.max(now));
        self.free_at = Some(begin + taken);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_hold_from_the_first_second() {
        let start = Instant::now();
        let mut limiter = RateLimiter::new(100, 1000);
        assert_eq!(limiter.delay(start), Duration::ZERO);
        limiter.moved(50, 10, start);
        assert_eq!(limiter.delay(start), Duration::from_millis(500));
        limiter.moved(1, 2000, start);
        assert_eq!(limiter.delay(start), Duration::from_millis(2500));
        let later = start + Duration::from_secs(10);
        assert_eq!(limiter.delay(later), Duration::ZERO);
        limiter.moved(100, 0, later);
        assert_eq!(limiter.delay(later), Duration::from_secs(1));
    }

    #[test]
    fn there_is_no_delay_without_limits() {
        let now = Instant::now();
        let mut limiter = RateLimiter::new(0, 0);
        limiter.moved(u64::MAX, u64::MAX, now);
        assert_eq!(limiter.delay(now), Duration::ZERO);
    }

    #[test]
    fn the_delay_after_a_huge_key_is_bounded() {
        let now = Instant::now();
        let mut limiter = RateLimiter::new(0, 1);
        limiter.moved(1, u64::MAX, now);
        assert_eq!(limiter.delay(now), DELAY_MAX);
    }
}
