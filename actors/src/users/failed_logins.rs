//! Wrong passwords of clients: counted, logged at a limited rate, and answered with growing delays.
//!
//! All clients of a worker share one count, so that a new connection does not start with a short
//! delay. A correct password is never delayed: an attacker cannot lock out other clients.
//!
//! Bounds: an error is delayed by at most [`DELAY_MS_MAX`].

use std::cell::Cell;
use std::time::Duration;

/// The delay of the error for the first wrong password. Each further one doubles it.
const DELAY_MS_MIN: u64 = 5;

/// The longest delay. Client libraries have longer time-outs, and so receive the error.
const DELAY_MS_MAX: u64 = 1000;

/// After this time without a wrong password, the next delay is the shortest again.
const RESET_AFTER_MS: u64 = 60_000;

/// The shortest time between two log lines of a worker.
const LOG_PERIOD_MS: u64 = 10_000;

/// The wrong passwords that the clients of one worker have sent.
#[derive(Debug, Default)]
pub(crate) struct FailedLogins {
    /// The number of wrong passwords since the delay was last reset.
    recent: Cell<u32>,
    last_ms: Cell<u64>,
    /// When the last log line was written.
    logged_ms: Cell<Option<u64>>,
    /// The number of wrong passwords since the last log line.
    unlogged: Cell<u64>,
}

impl FailedLogins {
    /// Counts a wrong password and returns the delay of its error.
    pub(crate) fn add(&self, now_ms: u64) -> Duration {
        if now_ms.saturating_sub(self.last_ms.replace(now_ms)) > RESET_AFTER_MS {
            self.recent.set(0);
        }
        let doublings = self.recent.get();
        self.recent.set(doublings.saturating_add(1));
        self.unlogged.set(self.unlogged.get() + 1);
        // The limit of 20 only keeps the shift from overflowing; the longest delay is reached
        // earlier.
        let delay_ms = DELAY_MS_MIN.saturating_mul(1 << doublings.min(20));
        Duration::from_millis(delay_ms.min(DELAY_MS_MAX))
    }

    /// The number of wrong passwords to log now; `None` if the last log line is too recent.
    pub(crate) fn take_unlogged(&self, now_ms: u64) -> Option<u64> {
        let is_early = |logged_ms| now_ms.saturating_sub(logged_ms) < LOG_PERIOD_MS;
        if self.logged_ms.get().is_some_and(is_early) {
            return None;
        }
        self.logged_ms.set(Some(now_ms));
        Some(self.unlogged.take())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_a_second_and_resets_after_a_minute() {
        let failed = FailedLogins::default();
        let delays: Vec<u128> = (0..10).map(|_| failed.add(1000).as_millis()).collect();
        assert_eq!(delays, [5, 10, 20, 40, 80, 160, 320, 640, 1000, 1000]);
        assert_eq!(failed.add(61_000).as_millis(), 1000);
        assert_eq!(failed.add(121_001).as_millis(), 5);
    }

    #[test]
    fn many_wrong_passwords_are_logged_once_per_period() {
        let failed = FailedLogins::default();
        let mut lines = Vec::new();
        for now_ms in 0..=20_000 {
            let _ = failed.add(now_ms);
            lines.extend(failed.take_unlogged(now_ms));
        }
        assert_eq!(lines, [1, 10_000, 10_000]);
    }
}
