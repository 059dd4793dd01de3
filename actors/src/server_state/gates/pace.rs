//! Decides from the last confirmations of a gate how the next ones overlap. That only affects their speed. Pure.
//!
//! * A replica is asked *early*, together with its primary, which saves a round trip. Under load, the offset
//!   of the primary may then include writes that the replica has not received yet, and the question has to be
//!   repeated. So early questions pause after such a miss.
//! * Several confirmations run at a time if a replica is far. With a near replica, the confirmations would
//!   only be smaller, and each costs the servers an INFO.

use std::cell::Cell;
use std::time::Duration;

/// The number of confirmations after a miss that do not ask early.
const LATE_AFTER_MISS: u32 = 32;

/// One more confirmation may run for each multiple of this time in the round trip, up to [`OVERLAP_MAX`].
const TIME_PER_CONFIRMATION: Duration = Duration::from_micros(300);
const OVERLAP_MAX: u32 = 4;

/// The number of round trips in a window. Only the shortest one counts, because the others include delays
/// from load.
const WINDOW: u32 = 32;

/// Decides how the next confirmations of a gate overlap, from the results of the last ones.
#[derive(Default)]
pub(crate) struct Pace {
    late_confirmations_left: Cell<u32>,
    /// How many further confirmations may run beside the first one.
    further: Cell<u32>,
    /// The number of round trips in this window, and the shortest.
    window: Cell<(u32, Option<Duration>)>,
}

impl Pace {
    /// How many confirmations may run at a time.
    pub(crate) fn overlap(&self) -> usize {
        #[cfg(feature = "sim")]
        if crate::sim::HAS_FAR_REPLICAS.get() {
            return OVERLAP_MAX as usize;
        }
        1 + self.further.get() as usize
    }

    pub(crate) fn asks_early(&self) -> bool {
        self.late_confirmations_left.get() == 0
    }

    /// Counts a confirmation, with the round trip of its slowest replica, and whether it has asked too early.
    pub(crate) fn note(&self, round_trip: Option<Duration>, has_missed: bool) {
        self.late_confirmations_left
            .update(|left| if has_missed { LATE_AFTER_MISS } else { left.saturating_sub(1) });
        let Some(time) = round_trip else { return };
        let (count, shortest) = self.window.take();
        let shortest = shortest.map_or(time, |shortest| shortest.min(time));
        if count + 1 < WINDOW {
            return self.window.set((count + 1, Some(shortest)));
        }
        let further = (1..OVERLAP_MAX).rfind(|count| shortest >= TIME_PER_CONFIRMATION * *count);
        self.further.set(further.unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_replica_that_is_always_slow_gets_overlapping_questions() {
        let pace = Pace::default();
        for (fastest_us, overlap) in [(50, 1), (700, 3), (20_000, 4), (299, 1)] {
            pace.note(Some(Duration::from_micros(fastest_us)), false);
            (1..WINDOW).for_each(|_| pace.note(Some(Duration::from_millis(30)), false));
            assert_eq!(pace.overlap(), overlap, "{fastest_us}");
        }
    }

    #[test]
    fn early_questions_pause_after_a_miss() {
        let pace = Pace::default();
        assert!(pace.asks_early());
        pace.note(None, true);
        for _ in 0..LATE_AFTER_MISS {
            assert!(!pace.asks_early());
            pace.note(None, false);
        }
        assert!(pace.asks_early());
    }
}
