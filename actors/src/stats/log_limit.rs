//! Limits how often a recurring event is logged.
//!
//! An event that a peer or a full system causes can occur thousands of times per second. The first
//! one is logged; further ones are counted, and the next line, after [`PERIOD`], reports how many
//! there were.

use std::time::Duration;

use tokio::time::Instant;

/// The shortest time between two log lines about the same event.
const PERIOD: Duration = Duration::from_secs(10);

/// Decides which occurrences of one event are logged.
#[derive(Debug, Default)]
pub(crate) struct LogLimit {
    logged_at: Option<Instant>,
    unlogged: u64,
}

impl LogLimit {
    /// Records an occurrence. Returns `Some` if it is to be logged, with the number of occurrences
    /// since the last log line, this one included.
    pub(crate) fn occurred(&mut self, now: Instant) -> Option<u64> {
        self.unlogged += 1;
        if self.logged_at.is_some_and(|at| now.saturating_duration_since(at) < PERIOD) {
            return None;
        }
        self.logged_at = Some(now);
        Some(std::mem::take(&mut self.unlogged))
    }
}

/// Admits some lines per second, for events whose details differ.
#[derive(Debug, Default)]
pub(crate) struct LinesPerSecond {
    since: Option<Instant>,
    admitted: u32,
    omitted: u64,
}

impl LinesPerSecond {
    /// Counts a line. If it may be written, returns the number of lines that were omitted before it.
    pub(crate) fn admit(&mut self, max: u32) -> Option<u64> {
        let now = Instant::now();
        if self.since.is_none_or(|since| now - since >= Duration::from_secs(1)) {
            self.since = Some(now);
            self.admitted = 0;
        }
        if self.admitted == max {
            self.omitted += 1;
            return None;
        }
        self.admitted += 1;
        Some(std::mem::take(&mut self.omitted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_event_is_logged_and_later_ones_once_per_period() {
        let start = Instant::now();
        let mut limit = LogLimit::default();
        assert_eq!(limit.occurred(start), Some(1));
        for _ in 0..5 {
            assert_eq!(limit.occurred(start + PERIOD / 2), None);
        }
        assert_eq!(limit.occurred(start + PERIOD), Some(6));
        assert_eq!(limit.occurred(start + PERIOD), None);
    }
}
