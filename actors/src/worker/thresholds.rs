//! The limits of SLOWLOG and LATENCY. They come from the settings, and operators can change them with
//! CONFIG SET while the proxy runs.
//!
//! The workers have copies, which `Worker::update_thresholds` renews.

use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use command::glob_matches;
use config::Config;

use crate::stats::slow_log::threshold_us;

/// The most entries of the slow log. CONFIG SET accepts larger numbers, as Redis does.
const SLOW_LOG_LEN_MAX: usize = 10_000;

const SLOWER_THAN: &str = "slowlog-log-slower-than";
const LEN_MAX: &str = "slowlog-max-len";
const LATENCY: &str = "latency-monitor-threshold";

/// The limits of SLOWLOG and LATENCY, which CONFIG SET can change while the proxy runs.
#[derive(Debug)]
pub struct Thresholds {
    slower_than_us: AtomicI64,
    slow_log_len: AtomicUsize,
    latency_ms: AtomicUsize,
}

impl Thresholds {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            slower_than_us: AtomicI64::new(config.slowlog_log_slower_than),
            slow_log_len: AtomicUsize::new(config.slowlog_max_len),
            latency_ms: AtomicUsize::new(config.latency_monitor_threshold),
        }
    }

    /// Requests that take at least this number of microseconds are slow; `u32::MAX`: none is.
    #[must_use]
    pub fn slow_us(&self) -> u32 {
        threshold_us(self.slower_than_us.load(Ordering::Relaxed))
    }

    /// The number of entries of the slow log.
    #[must_use]
    pub fn slow_log_len(&self) -> usize {
        self.slow_log_len.load(Ordering::Relaxed).min(SLOW_LOG_LEN_MAX)
    }

    /// Requests that take at least this number of milliseconds are latency events; 0: none is.
    #[must_use]
    pub fn latency_ms(&self) -> usize {
        self.latency_ms.load(Ordering::Relaxed)
    }

    /// The parameters of Redis for these limits, with their values.
    pub(crate) fn parameters(&self) -> [(&'static str, String); 3] {
        [
            (LATENCY, self.latency_ms().to_string()),
            (SLOWER_THAN, self.slower_than_us.load(Ordering::Relaxed).to_string()),
            (LEN_MAX, self.slow_log_len.load(Ordering::Relaxed).to_string()),
        ]
    }

    /// Whether a name or a pattern matches one of the parameters.
    pub(crate) fn matches(pattern: &[u8]) -> bool {
        let pattern = pattern.to_ascii_lowercase();
        [LATENCY, SLOWER_THAN, LEN_MAX].iter().any(|name| glob_matches(&pattern, name.as_bytes()))
    }

    /// Changes a parameter that a server has accepted. Returns false for parameters of servers only.
    pub(crate) fn set(&self, name: &[u8], value: &[u8]) -> bool {
        let Some(value) = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok()) else {
            return false;
        };
        let count = || usize::try_from(value).unwrap_or_default();
        if name.eq_ignore_ascii_case(SLOWER_THAN.as_bytes()) {
            self.slower_than_us.store(value, Ordering::Relaxed);
        } else if name.eq_ignore_ascii_case(LEN_MAX.as_bytes()) {
            self.slow_log_len.store(count(), Ordering::Relaxed);
        } else if name.eq_ignore_ascii_case(LATENCY.as_bytes()) {
            self.latency_ms.store(count(), Ordering::Relaxed);
        } else {
            return false;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_parameters_of_the_proxy_are_changed() {
        let thresholds = Thresholds::new(&Config::default());
        assert!(thresholds.set(b"SlowLog-Log-Slower-Than", b"-1"));
        assert!(thresholds.set(b"slowlog-max-len", b"20000"));
        assert!(thresholds.set(b"latency-monitor-threshold", b"7"));
        assert!(!thresholds.set(b"maxmemory", b"7"));
        assert!(!thresholds.set(b"slowlog-max-len", b"many"));
        assert_eq!(thresholds.slow_us(), u32::MAX);
        assert_eq!((thresholds.slow_log_len(), thresholds.latency_ms()), (10_000, 7));
        let values = thresholds.parameters().map(|(_, value)| value);
        assert_eq!(values, ["7", "-1", "20000"]);
    }
}
