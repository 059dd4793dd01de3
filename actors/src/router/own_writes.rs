//! The slots that each session has written recently, so that replicas may lack the write.
//!
//! Used with `replica_reads = "own-writes"` if a slot has replicas: after a write, reads of the session
//! from this slot go to the primary for `replica_lag_max`.
//!
//! Pure. Bounds: at most [`WRITES_MAX`] entries. When there is no room, and when slots get their first
//! replicas, all reads go to primaries for `replica_lag_max`.

use std::collections::HashMap;
use std::time::Duration;

use command::Access;
use routing::SlotId;

use super::{RouteRequest, RouterActor};

/// The most entries per worker, of about 40 bytes each.
const WRITES_MAX: usize = 65_536;

#[derive(Debug)]
pub(super) struct OwnWrites {
    lag_ms_max: u64,
    /// When a session, by `ReplyTo::id`, last wrote to a slot.
    written_ms: HashMap<(usize, SlotId), u64>,
    /// Until this time, every read goes to a primary.
    all_until_ms: u64,
}

impl OwnWrites {
    pub(super) fn new(lag_max: Duration, now_ms: u64) -> Self {
        let lag_ms_max = u64::try_from(lag_max.as_millis()).unwrap_or(u64::MAX / 2);
        let mut writes = Self { lag_ms_max, written_ms: HashMap::new(), all_until_ms: 0 };
        // Earlier writes were not recorded, so the replicas may lack any of them.
        writes.assume_all_written(now_ms);
        writes
    }

    /// Records a write.
    pub(super) fn record(
        &mut self,
        session: usize,
        slots: impl Iterator<Item = SlotId>,
        now_ms: u64,
    ) {
        if self.written_ms.len() >= WRITES_MAX {
            self.assume_all_written(now_ms);
        }
        self.written_ms.extend(slots.map(|slot| ((session, slot), now_ms)));
    }

    /// Whether a replica may lack a write of this session to any of the slots.
    pub(super) fn is_any_recent(
        &self,
        session: usize,
        mut slots: impl Iterator<Item = SlotId>,
        now_ms: u64,
    ) -> bool {
        let is_recent = |written_ms: &u64| now_ms < written_ms.saturating_add(self.lag_ms_max);
        now_ms < self.all_until_ms
            || slots.any(|slot| self.written_ms.get(&(session, slot)).is_some_and(is_recent))
    }

    /// Replaces the single entries by a time that covers them all.
    fn assume_all_written(&mut self, now_ms: u64) {
        self.written_ms.clear();
        self.all_until_ms = now_ms.saturating_add(self.lag_ms_max);
    }

    /// Removes entries older than the maximum lag.
    pub(super) fn remove_expired(&mut self, now_ms: u64) {
        let lag_ms_max = self.lag_ms_max;
        self.written_ms.retain(|_, written_ms| now_ms < written_ms.saturating_add(lag_ms_max));
    }
}

impl RouterActor {
    /// Records a write. Returns `Write` for a read that needs the primary.
    pub(super) fn access_after_writes(&mut self, session: usize, request: &RouteRequest) -> Access {
        let now_ms = self.worker.clock.now_ms();
        let Some(writes) = &mut self.own_writes else {
            return request.access;
        };
        let others = request.fan_out.iter().flat_map(|keys| keys.slots());
        let slots = std::iter::once(request.slot).chain(others);
        match request.access {
            Access::Write => writes.record(session, slots, now_ms),
            Access::Read if !writes.is_any_recent(session, slots, now_ms) => return Access::Read,
            Access::Read => {}
            Access::Publish => return Access::Publish,
        }
        Access::Write
    }

    /// Starts or stops recording writes, depending on the settings and the replicas of the slots.
    pub(super) fn update_own_writes(&mut self) {
        let config = &self.worker.settings.config;
        let is_wanted = config.replica_reads == config::ReplicaReads::OwnWrites
            && self.routes.has_any_replicas();
        if !is_wanted {
            self.own_writes = None;
        } else if self.own_writes.is_none() {
            let now_ms = self.worker.clock.now_ms();
            self.own_writes = Some(OwnWrites::new(config.replica_lag_max, now_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slots(numbers: &[u16]) -> impl Iterator<Item = SlotId> {
        numbers.iter().filter_map(|number| SlotId::new(*number))
    }

    #[test]
    fn only_the_writer_reads_from_the_primary_for_a_limited_time() {
        let mut writes = OwnWrites::new(Duration::from_secs(1), 0);
        writes.record(7, slots(&[1, 2]), 5000);
        assert!(writes.is_any_recent(7, slots(&[9, 2]), 5999));
        assert!(!writes.is_any_recent(7, slots(&[9]), 5000));
        assert!(!writes.is_any_recent(8, slots(&[1, 2]), 5000));
        assert!(!writes.is_any_recent(7, slots(&[1, 2]), 6000));
        writes.remove_expired(6000);
        assert!(writes.written_ms.is_empty());
    }

    #[test]
    fn all_reads_go_to_primaries_at_the_start_and_when_there_is_no_room() {
        let mut writes = OwnWrites::new(Duration::from_secs(1), 100);
        assert!(writes.is_any_recent(1, slots(&[1]), 1099));
        assert!(!writes.is_any_recent(1, slots(&[1]), 1100));
        for session in 0..=WRITES_MAX {
            writes.record(session, slots(&[1]), 2000);
        }
        assert!(writes.written_ms.len() <= WRITES_MAX);
        assert!(writes.is_any_recent(1, slots(&[3]), 2999));
    }
}
