//! The locks in the slot table, which several proxies share, from the view of one participant.
//!
//! The table has a record of each lock beside the assignments, so that both are saved as one. A
//! [`LockChange`] becomes a [`LockPlan`]: which slots change, and which records are kept.
//!
//! A record whose state is final remains until its slots are locked or filled again: another
//! participant may still ask for the outcome.
//!
//! The newest record by which slots migrated remains longer, without slots: its sequence number and its
//! participants show a restarted proxy whether it missed slot migrations.
//!
//! Bounds: at most two records have no slots; a slot is in one open record and in one final record at most.
//!
//! The protocol, with its invariants, is in [`slot_lock`](crate::slot_lock).

use std::collections::BTreeSet;

use crate::slot_lock::{LockOrder, LockState};
use crate::{BackendAddr, SlotAssignment, SlotId, SlotTable};

/// Slots with their assignments.
pub type Assignments = Vec<(SlotId, SlotAssignment)>;

/// The record of a lock at this participant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotLock {
    /// The unique id of the lock.
    pub id: String,
    /// Admin addresses of all participants; the first one runs the move.
    pub participants: Vec<String>,
    /// The index of this proxy in `participants`.
    pub own_index: usize,
    /// The sequence number, which is higher than that of every earlier lock that the owner has seen.
    pub sequence: u64,
    /// The state of the lock at this participant.
    pub state: LockState,
    /// The slots with their previous assignments, in the order of the slots.
    pub before: Assignments,
}

/// A request to change a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockChange {
    /// The request.
    pub order: LockOrder,
    /// The unique id of the lock.
    pub id: String,
    /// Admin addresses of all participants; the first one runs the move.
    pub participants: Vec<String>,
    /// The index of this proxy in `participants`.
    pub own_index: usize,
    /// The sequence number of the lock: see [`SlotLock::sequence`].
    pub sequence: u64,
    /// The slots with their assignments during the migration.
    pub migrating: Assignments,
    /// The source of slots that were copied. Their new assignments do not name it.
    pub copied_from: Option<BackendAddr>,
}

/// The changes that a request causes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockPlan {
    /// The new state of the lock.
    pub state: LockState,
    /// The slots whose assignments change.
    pub changes: Assignments,
    /// The new list of records. `None` if it does not change.
    pub locks: Option<Vec<SlotLock>>,
}

/// Why a request is refused. Nothing changes in this case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// Another lock holds this slot.
    Held(SlotId),
    /// This slot is neither on the source nor on the target, so the request is outdated.
    Moved(SlotId),
}

/// The current location of the slots of a request.
enum Place {
    /// On the source, or some of them on the target.
    Source,
    /// All on the target.
    Target,
    /// This slot is neither on the source nor on the target.
    Elsewhere(SlotId),
}

impl SlotLock {
    fn has(&self, slot: SlotId) -> bool {
        self.assignment_before(slot).is_some()
    }

    fn assignment_before(&self, slot: SlotId) -> Option<&SlotAssignment> {
        let place = self.before.binary_search_by_key(&slot, |(other, _)| *other).ok()?;
        self.before.get(place).map(|(_, before)| before)
    }

    /// Whether the outcome is still open.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        self.state.holds_requests()
    }
}

impl LockChange {
    fn slots(&self) -> impl Iterator<Item = SlotId> {
        self.migrating.iter().map(|(slot, _)| *slot)
    }

    /// Determines how this request changes the slots and the lock records.
    ///
    /// # Errors
    /// When another lock has one of the slots, or one was moved elsewhere.
    pub fn plan(&self, table: &SlotTable) -> Result<LockPlan, Refused> {
        let known = table.locks().iter().find(|lock| lock.id == self.id);
        let was = known.map_or(LockState::Unknown, |lock| lock.state);
        if was == LockState::Unknown
            && !(self.order == LockOrder::Expire && self.has_never_had_lock(table))
        {
            match self.place(table) {
                Place::Source => {}
                // The record was removed after the slots had migrated, so the outcome is known.
                Place::Target if matches!(self.order, LockOrder::Expire | LockOrder::Advance) => {
                    let state = LockState::Migrating;
                    let changes = Vec::new();
                    return Ok(LockPlan { state, changes, locks: None });
                }
                Place::Target => {}
                Place::Elsewhere(_) if self.order == LockOrder::Revert => {}
                Place::Elsewhere(slot) => return Err(Refused::Moved(slot)),
            }
        }
        let state = was.after(self.order);
        if state == was {
            return Ok(LockPlan { state, changes: Vec::new(), locks: None });
        }
        if was == LockState::Unknown && state != LockState::Reverted {
            table.check_unlocked(self.slots())?;
        }
        let before = known.map_or_else(|| self.assignments_now(table), |lock| lock.before.clone());
        let changes = match (was, state) {
            (_, LockState::Locked) => {
                let lock = |(slot, to): &(SlotId, SlotAssignment)| {
                    (*slot, SlotAssignment { is_locked: true, has_lease: true, ..to.clone() })
                };
                self.migrating.iter().map(lock).collect()
            }
            (LockState::Unknown, LockState::Migrating) => self.migrating.clone(),
            // Use the assignment in the table, because Sentinels may have replaced the primary.
            (_, LockState::Migrating) => {
                let unlock = |(slot, _): &(SlotId, SlotAssignment)| {
                    let locked = table.assignment(*slot).clone();
                    (*slot, SlotAssignment { is_locked: false, has_lease: false, ..locked })
                };
                before.iter().map(unlock).collect()
            }
            (LockState::Locked | LockState::Expired, LockState::Reverted) => before.clone(),
            _ => Vec::new(),
        };
        let lock = SlotLock {
            id: self.id.clone(),
            participants: self.participants.clone(),
            own_index: self.own_index,
            sequence: known.map_or(self.sequence, |lock| lock.sequence),
            state,
            before,
        };
        Ok(LockPlan { state, changes, locks: Some(table.locks_with(lock)) })
    }

    /// Whether this proxy has certainly never had the lock. The record of its newest migration is
    /// always kept, so it has not migrated by a lock with a higher sequence number. Its slot table
    /// may be out of date then, so the location of the slots does not show the outcome.
    fn has_never_had_lock(&self, table: &SlotTable) -> bool {
        let seen = table.sequence();
        seen > 0 && self.sequence > seen
    }

    /// Returns the location of the slots. A slot in an open lock already has the target in the
    /// table, but may still be reverted, so its assignment from before the lock counts.
    fn place(&self, table: &SlotTable) -> Place {
        let now = |slot: SlotId| {
            let mut open = table.locks().iter().filter(|lock| lock.is_open());
            let before = open.find_map(|lock| lock.assignment_before(slot));
            before.unwrap_or_else(|| table.assignment(slot)).primary.as_ref()
        };
        if self.migrating.iter().all(|(slot, to)| now(*slot) == to.primary.as_ref()) {
            return Place::Target;
        }
        let source = |to: &'_ SlotAssignment| {
            to.source
                .as_ref()
                .map(|source| source.addr.clone())
                .or_else(|| self.copied_from.clone())
        };
        let is_elsewhere = |(slot, to): &&(SlotId, SlotAssignment)| {
            let now = now(*slot);
            now != source(to).as_ref() && now != to.primary.as_ref()
        };
        let elsewhere = self.migrating.iter().find(is_elsewhere);
        elsewhere.map_or(Place::Source, |(slot, _)| Place::Elsewhere(*slot))
    }

    fn assignments_now(&self, table: &SlotTable) -> Assignments {
        let mut slots: Vec<SlotId> = self.slots().collect();
        // `SlotLock::assignment_before` uses a binary search.
        slots.sort_unstable();
        slots.dedup();
        slots.into_iter().map(|slot| (slot, table.assignment(slot).clone())).collect()
    }
}

impl SlotTable {
    /// Checks that no open lock has one of these slots.
    ///
    /// # Errors
    /// The first slot that is locked.
    pub fn check_unlocked(&self, mut slots: impl Iterator<Item = SlotId>) -> Result<(), Refused> {
        let open: Vec<&SlotLock> = self.locks().iter().filter(|lock| lock.is_open()).collect();
        let is_held = |slot: &SlotId| open.iter().any(|lock| lock.has(*slot));
        slots.find(is_held).map_or(Ok(()), |slot| Err(Refused::Held(slot)))
    }

    /// Returns the lock records, with these slots removed from every record whose state is final.
    #[must_use]
    pub fn locks_without(&self, slots: &[SlotId]) -> Vec<SlotLock> {
        let slots: BTreeSet<SlotId> = slots.iter().copied().collect();
        let mut locks = self.locks().to_vec();
        for lock in locks.iter_mut().filter(|lock| !lock.is_open()) {
            lock.before.retain(|(slot, _)| !slots.contains(slot));
        }
        let newest = self.newest_migration().map(|lock| lock.id.clone());
        locks.retain(|lock| !lock.before.is_empty() || Some(&lock.id) == newest.as_ref());
        locks
    }

    /// Returns the newest lock by which slots migrated.
    #[must_use]
    pub fn newest_migration(&self) -> Option<&SlotLock> {
        let migrated = self.locks().iter().filter(|lock| lock.state == LockState::Migrating);
        migrated.max_by_key(|lock| lock.sequence)
    }

    /// Returns the sequence number of the newest slot migration in which this proxy took part. 0 if
    /// there was none.
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.newest_migration().map_or(0, |lock| lock.sequence)
    }

    /// Returns the records with `lock` added or replaced. Its slots leave the final records.
    fn locks_with(&self, lock: SlotLock) -> Vec<SlotLock> {
        let slots: Vec<SlotId> = lock.before.iter().map(|(slot, _)| *slot).collect();
        let mut locks = self.locks_without(&slots);
        locks.retain(|other| other.id != lock.id);
        locks.push(lock);
        locks
    }

    /// Returns the records after primaries were replaced, so that slots cannot return to an old
    /// primary.
    #[must_use]
    pub fn locks_after(
        &self,
        change: impl Fn(&SlotAssignment) -> Option<SlotAssignment>,
    ) -> Vec<SlotLock> {
        let mut locks = self.locks().to_vec();
        for (_, assignment) in locks.iter_mut().flat_map(|lock| &mut lock.before) {
            if let Some(changed) = change(assignment) {
                *assignment = changed;
            }
        }
        locks
    }

    /// Returns the slots of this lock that are still migrating, with their targets.
    pub fn migrating_since<'t>(
        &'t self,
        lock: &'t SlotLock,
    ) -> impl Iterator<Item = (SlotId, &'t BackendAddr)> {
        let slots = if lock.state == LockState::Migrating { &lock.before[..] } else { &[] };
        slots.iter().filter_map(|(slot, _)| {
            let now = self.assignment(*slot);
            let primary = now.primary.as_ref()?;
            if now.is_migrating() { Some((*slot, primary)) } else { None }
        })
    }
}

#[cfg(test)]
mod tests;
