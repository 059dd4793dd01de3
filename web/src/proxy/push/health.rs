//! The state of a target.
//!
//! A target is logged when it starts to fail and when it works again. Consecutive failures increase the pause
//! before the next report, because attempts may be expensive, such as name lookups.

use std::time::Duration;

/// The pauses after the first, second, ... consecutive failure. The last one is repeated.
const PAUSES: [Duration; 5] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
    Duration::from_secs(15),
];

/// A change of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    /// The first failure.
    Fails,
    /// The first success after a failure.
    Works,
}

/// Counts the consecutive failures of a target, which decide on log lines and on the next pause.
#[derive(Debug, Default)]
pub(crate) struct Health {
    failures: usize,
}

impl Health {
    /// Records the result of a report.
    pub(crate) fn note(&mut self, is_sent: bool) -> Option<Change> {
        let had_failed = self.failures > 0;
        self.failures = if is_sent { 0 } else { self.failures.saturating_add(1) };
        match (had_failed, is_sent) {
            (false, false) => Some(Change::Fails),
            (true, true) => Some(Change::Works),
            (false, true) | (true, false) => None,
        }
    }

    /// The pause in addition to the period.
    pub(super) fn pause(&self) -> Duration {
        let Some(index) = self.failures.checked_sub(1) else {
            return Duration::ZERO;
        };
        PAUSES.get(index).or(PAUSES.last()).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_are_reported() {
        let mut health = Health::default();
        let changes = [true, false, false, false, true, true, false].map(|sent| health.note(sent));
        let (fails, works) = (Some(Change::Fails), Some(Change::Works));
        assert_eq!(changes, [None, fails, None, None, works, None, fails]);
    }

    #[test]
    fn pauses_grow_until_the_first_success() {
        let mut health = Health::default();
        let mut seconds = Vec::new();
        for _ in 0..7 {
            seconds.push(health.pause().as_secs());
            health.note(false);
        }
        assert_eq!(seconds, [0, 1, 2, 4, 8, 15, 15]);
        health.note(true);
        assert_eq!(health.pause(), Duration::ZERO);
    }
}
