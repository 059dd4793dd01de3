//! The delay before the next attempt after a failure.
//!
//! The delay doubles from a minimum to a maximum. Random jitter shortens each delay by up to half,
//! so that many proxies do not reconnect at the same moment.
//!
//! The jitter comes from the random number generator of the thread, which a simulation seeds.

use std::time::Duration;

/// The delays between attempts: they double from a minimum to a maximum, with random jitter.
#[derive(Debug)]
pub struct Backoff {
    delay_min: Duration,
    delay_max: Duration,
    /// The number of delays since the last success.
    delays: u32,
    /// The attempt without a delay has been used since the last success.
    has_retried: bool,
}

impl Backoff {
    /// Delays between a minimum and a maximum.
    #[must_use]
    pub fn new(delay_min: Duration, delay_max: Duration) -> Self {
        Self { delay_min, delay_max, delays: 0, has_retried: false }
    }

    /// Starts again with the shortest delay, after a success.
    pub fn reset(&mut self) {
        self.delays = 0;
        self.has_retried = false;
    }

    /// The delay before the next attempt.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.delay_min.saturating_mul(2_u32.saturating_pow(self.delays));
        self.delays = self.delays.saturating_add(1);
        delay.min(self.delay_max).mul_f64(1.0 - fastrand::f64() / 2.0)
    }

    /// Like [`next_delay`](Self::next_delay), but returns `None` for the first attempt after a
    /// success, which needs no delay.
    pub fn next_delay_after_first(&mut self) -> Option<Duration> {
        let has_retried = std::mem::replace(&mut self.has_retried, true);
        has_retried.then(|| self.next_delay())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backoff() -> Backoff {
        Backoff::new(Duration::from_millis(100), Duration::from_secs(5))
    }

    #[test]
    fn delays_double_up_to_the_maximum_less_jitter() {
        for _ in 0..200 {
            let mut backoff = backoff();
            for full in [100, 200, 400, 800, 1600, 3200, 5000, 5000] {
                let delay = backoff.next_delay().as_millis();
                assert!(delay <= full && delay >= full / 2, "{delay} of {full}");
            }
        }
    }

    #[test]
    fn a_success_resets_the_delays() {
        let mut backoff = backoff();
        assert_eq!(backoff.next_delay_after_first(), None);
        assert!(backoff.next_delay_after_first().is_some());
        backoff.reset();
        assert_eq!(backoff.next_delay_after_first(), None);
        assert!(backoff.next_delay() <= Duration::from_millis(100));
    }

    #[test]
    fn many_failures_do_not_overflow() {
        let mut backoff = backoff();
        let last = (0..10_000).map(|_| backoff.next_delay()).last();
        assert!(last.is_some_and(|delay| delay <= Duration::from_secs(5)));
    }
}
