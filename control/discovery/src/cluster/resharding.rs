//! Detects primaries that take part in a resharding, so that reads avoid their replicas.
//!
//! A replica does not know that a slot migrates, and misses the keys that have moved. Most slots migrate between
//! two checks, so their marks are never seen. But a resharding moves many slots, one after the other.
//!
//! Pure. Bounds: one entry per primary.

use std::time::Duration;

use routing::SlotId;
use tokio::time::Instant;

/// A resharding has ended when the slots of a primary have not changed for this time.
const QUIET_TIME: Duration = Duration::from_secs(10);

/// The slots of one primary at the last check.
#[derive(Debug)]
pub(super) struct Resharding {
    ranges: Vec<(SlotId, SlotId)>,
    migrating: Vec<SlotId>,
    changed_at: Option<Instant>,
}

impl Resharding {
    /// The state of a primary that is seen for the first time.
    pub(super) fn new(ranges: &[(SlotId, SlotId)]) -> Self {
        Self { ranges: ranges.to_vec(), migrating: Vec::new(), changed_at: None }
    }

    /// Notes the result of a check. Returns whether a resharding is in progress.
    pub(super) fn update(
        &mut self,
        ranges: &[(SlotId, SlotId)],
        migrating: &[SlotId],
        now: Instant,
    ) -> bool {
        if self.ranges != ranges || self.migrating != migrating {
            *self =
                Self { migrating: migrating.to_vec(), changed_at: Some(now), ..Self::new(ranges) };
        }
        self.changed_at.is_some_and(|changed_at| now.duration_since(changed_at) < QUIET_TIME)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resharding_lasts_until_the_slots_have_not_changed_for_some_time() {
        let slot = |number| routing::KeySpace::Cluster.slot(number).unwrap();
        let (start, mut resharding) = (Instant::now(), Resharding::new(&[(slot(0), slot(9))]));
        let mut check = |seconds, first, migrating: &[SlotId]| {
            let now = start + Duration::from_secs(seconds);
            resharding.update(&[(slot(first), slot(9))], migrating, now)
        };
        assert!(!check(0, 0, &[]));
        assert!(check(1, 2, &[]), "slots have left between two checks");
        assert!(check(10, 2, &[]));
        assert!(!check(11, 2, &[]));
        assert!(check(12, 2, &[slot(2)]));
        assert!(!check(22, 2, &[slot(2)]), "an abandoned migration only concerns its slot");
    }
}
