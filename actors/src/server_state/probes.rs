//! The last answers of the servers of a product with durable writes, which `backend_conn/gate/probes.rs` collects.
//!
//! Bounds: two answers per server.

use std::sync::{Mutex, MutexGuard, PoisonError};

use routing::durability::{AwaitedGroup, Sighting, Sightings};
use tokio::time::Instant;

/// The last two rounds of questions.
#[derive(Debug, Default)]
pub struct Probes(Mutex<Rounds>);

#[derive(Debug, Default)]
struct Rounds {
    asked: Option<Instant>,
    last: Sightings,
    earlier: Sightings,
}

impl Probes {
    pub(crate) fn note(&self, asked: Instant, sightings: Sightings) {
        let mut rounds = self.rounds();
        rounds.asked = Some(asked);
        rounds.earlier = std::mem::replace(&mut rounds.last, sightings);
    }

    /// The last answers, with their age.
    #[must_use]
    pub fn sightings(&self) -> Sightings {
        let rounds = self.rounds();
        let age_ms = rounds.asked.and_then(|asked| asked.elapsed().as_millis().try_into().ok());
        let mut sightings = rounds.last.clone();
        sightings
            .values_mut()
            .flatten()
            .for_each(|sighting| sighting.age_ms = age_ms.unwrap_or(u64::MAX));
        sightings
    }

    /// Whether all awaited processes of a group have answered, with the writes that its primary had one round earlier.
    pub(crate) fn confirms(&self, group: &AwaitedGroup) -> bool {
        let rounds = self.rounds();
        let last = |addr: &String| rounds.last.get(addr)?.as_ref();
        let Some(primary) = last(&group.primary).filter(|seen| seen.is_primary) else {
            return false;
        };
        // Under load, a healthy replica is always a little behind, so it is compared with the
        // primary's offset of the round before.
        let goal = rounds.earlier.get(&group.primary).and_then(Option::as_ref).unwrap_or(primary);
        let has_goal = |seen: &Sighting| seen.has_reached(&primary.history, goal.offset);
        group.awaited.iter().all(|(addr, run_id)| {
            last(addr).is_some_and(|seen| {
                seen.run_id == *run_id && (*addr == group.primary || has_goal(seen))
            })
        })
    }

    fn rounds(&self) -> MutexGuard<'_, Rounds> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
