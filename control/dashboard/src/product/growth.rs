//! How fast the memory of a primary grows. This module does no I/O.
//!
//! Bounds: [`POINTS_MAX`] points.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(10);

/// The growth is that of the last quarter of an hour, and needs a minute of points.
const POINTS_MAX: usize = 90;
const POINTS_MIN: usize = 6;

/// The used memory of a server in the last minutes.
#[derive(Default)]
pub(crate) struct Growth(VecDeque<(Instant, u64)>);

impl Growth {
    /// Whether the next point is due.
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        self.0.back().is_none_or(|(last, _)| now.saturating_duration_since(*last) >= PERIOD)
    }

    pub(crate) fn note(&mut self, now: Instant, used: u64) {
        if self.0.len() == POINTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back((now, used));
    }

    /// Forgets the earlier points, which say nothing about the future.
    pub(crate) fn restart(&mut self, now: Instant, used: u64) {
        self.0 = [(now, used)].into();
    }

    /// The median slope between nearby points, so that a single step does not count. 0 if the memory shrinks.
    pub(crate) fn bytes_per_second(&self) -> Option<u64> {
        let pairs = self.0.iter().zip(self.0.iter().skip(POINTS_MIN / 2));
        let mut slopes = Vec::from_iter(pairs.map(|((start, before), (end, after))| {
            after.saturating_sub(*before) / end.saturating_duration_since(*start).as_secs().max(1)
        }));
        slopes.sort_unstable();
        if self.0.len() < POINTS_MIN {
            return None;
        }
        slopes.get(slopes.len() / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_growth_counts_and_a_step_does_not() {
        let of = |points: &[u64]| {
            let (mut growth, mut now) = (Growth::default(), Instant::now());
            for used in points {
                assert!(growth.is_due(now));
                growth.note(now, *used * 10);
                assert!(!growth.is_due(now + PERIOD / 2));
                now += PERIOD;
            }
            growth.bytes_per_second()
        };
        assert_eq!(of(&[1, 2]), None);
        assert_eq!(of(&[1, 2, 3, 4, 5, 6]), Some(1));
        assert_eq!(of(&[1, 1, 1, 1, 1, 9, 9, 9, 9, 9]), Some(0));
        assert_eq!(of(&[9, 8, 7, 6, 5, 4]), Some(0));
        let stopped = Vec::from_iter((0..200).map(|it| it.min(150)));
        assert_eq!(of(&stopped), Some(0));
    }
}
