//! The slot table: the backends of each slot.
//!
//! An entry is a [`SlotAssignment`]: a primary, and groups of replicas in order of preference. A
//! slot without a primary is offline. A locked slot has an assignment, but its requests wait until
//! it is unlocked. Each update has an epoch, and outdated updates are refused, so that updates
//! cannot overtake each other.
//!
//! Invariants:
//! T-1 the slot table has an entry for each slot.
//! T-2 the epoch of the slot table never decreases, so a late update cannot restore old assignments.

use crate::locked_slots::SlotLock;
use crate::placement::{Placement, RuleSet};
use crate::{BackendAddr, KeySpace, RoutingError, SlotId};

/// The source of a migrating slot.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SlotSource {
    /// The primary that may still have some of the slot's keys.
    pub addr: BackendAddr,
    /// The id of its group. 0 if unknown.
    pub group: u32,
    /// If both servers have a key, use the value of the target, because it had no keys of the slot
    /// before the migration. Otherwise use the value of the source until the key is released.
    pub keeps_target: bool,
    /// The source logs in to the target as its own ACL user when it sends keys.
    pub has_user: bool,
    /// Keys move even if the target evicts others for them.
    pub allows_eviction: bool,
}

/// The backends of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotAssignment {
    /// Serves writes, and reads if no replica is available. `None` if the slot is offline.
    pub primary: Option<BackendAddr>,
    /// The id of the group of the primary. 0 if unknown.
    pub group: u32,
    /// Set while the slot migrates: the server that has the keys that were not moved yet. The primary is
    /// the target.
    pub source: Option<SlotSource>,
    /// The replicas for reads. The first group with a connected replica is used; if there is none, the
    /// primary.
    pub replica_groups: Vec<Vec<BackendAddr>>,
    /// Requests wait, without an error, until a fill unlocks the slot.
    pub is_locked: bool,
    /// The lock has an owner that renews it (`locked_slots`), so requests only wait for a limited
    /// time.
    pub has_lease: bool,
    /// The dashboard's number for the method of moving keys. Returned to the dashboard.
    pub forward_method: u8,
    /// Sentinels have replaced the primary since the last fill. The next fill resets this.
    pub is_switched: bool,
}

impl SlotAssignment {
    /// Creates an assignment with only a primary.
    #[must_use]
    pub fn primary_only(primary: BackendAddr, group: u32) -> Self {
        Self { primary: Some(primary), group, ..Self::default() }
    }

    /// Whether the slot is migrating, so that its keys can be on two servers.
    #[must_use]
    pub fn is_migrating(&self) -> bool {
        self.source.is_some()
    }

    /// Whether the slot is offline.
    #[must_use]
    pub fn is_offline(&self) -> bool {
        self.primary.is_none()
    }
}

/// The offline assignment for a slot that the table does not have: one of a larger key space, or
/// [`SlotId::UNPLACED`].
static NO_ASSIGNMENT: SlotAssignment = SlotAssignment {
    primary: None,
    group: 0,
    source: None,
    replica_groups: Vec::new(),
    is_locked: false,
    has_lease: false,
    forward_method: 0,
    is_switched: false,
};

/// The assignments of all slots at one epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotTable {
    key_space: KeySpace,
    epoch: u64,
    entries: Vec<SlotAssignment>,
    locks: Vec<SlotLock>,
    rules: RuleSet,
}

impl SlotTable {
    /// Creates a table at epoch 0 in which all slots are offline.
    #[must_use]
    pub fn offline() -> Self {
        Self::offline_in(KeySpace::Codis)
    }

    /// Creates a table of this key space at epoch 0 in which all slots are offline.
    #[must_use]
    pub fn offline_in(key_space: KeySpace) -> Self {
        let entries = vec![SlotAssignment::default(); usize::from(key_space.slot_count())];
        Self { key_space, epoch: 0, entries, locks: Vec::new(), rules: RuleSet::default() }
    }

    /// Creates a table with the slots distributed evenly over primaries, in contiguous ranges.
    /// Groups are numbered from 1 in the given order.
    ///
    /// # Errors
    /// [`RoutingError::NoBackend`] if there is no primary.
    pub fn spread(primaries: &[BackendAddr]) -> Result<Self, RoutingError> {
        if primaries.is_empty() {
            return Err(RoutingError::NoBackend);
        }
        let mut table = Self { epoch: 1, ..Self::offline() };
        let slots = table.entries.len();
        for (slot, entry) in table.entries.iter_mut().enumerate() {
            let index = slot * primaries.len() / slots;
            entry.primary = primaries.get(index).cloned();
            entry.group = u32::try_from(index + 1).unwrap_or(u32::MAX);
        }
        Ok(table)
    }

    /// The number of slots and the hash function.
    #[must_use]
    pub fn key_space(&self) -> KeySpace {
        self.key_space
    }

    /// The version of the table, which only increases (T-2).
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The assignment of a slot.
    #[must_use]
    pub fn assignment(&self, slot: SlotId) -> &SlotAssignment {
        self.entries.get(slot.index()).unwrap_or(&NO_ASSIGNMENT)
    }

    /// The locks that this proxy shares with others, including ended locks.
    #[must_use]
    pub fn locks(&self) -> &[SlotLock] {
        &self.locks
    }

    /// Replaces the lock records.
    pub fn set_locks(&mut self, locks: Vec<SlotLock>) {
        self.locks = locks;
    }

    /// The placement rules.
    #[must_use]
    pub fn rules(&self) -> &RuleSet {
        &self.rules
    }

    /// Replaces the placement rules.
    pub fn set_rules(&mut self, rules: RuleSet) {
        self.rules = rules;
    }

    /// The placement that gives each key its slot, according to the rules of this table.
    #[must_use]
    pub fn placement(&self) -> Placement {
        Placement::pending(self.key_space, &self.rules, || {
            // Each server gets the index of its first slot as its number.
            let first_with = |slot: &SlotAssignment| {
                self.entries.iter().position(|other| other.primary == slot.primary)
            };
            self.entries.iter().map(|slot| first_with(slot).unwrap_or_default()).collect()
        })
    }

    /// Iterates over all slots with their assignments, in order.
    pub fn assignments(&self) -> impl Iterator<Item = (SlotId, &SlotAssignment)> {
        self.key_space.slots().zip(&self.entries)
    }

    /// The server that has all slots. `None` if there are several, or if a slot is offline or migrates.
    #[must_use]
    pub fn only_server(&self) -> Option<&BackendAddr> {
        let only = self.entries.first()?.primary.as_ref()?;
        let is_there =
            |slot: &SlotAssignment| !slot.is_migrating() && slot.primary.as_ref() == Some(only);
        self.entries.iter().all(is_there).then_some(only)
    }

    /// Changes the assignments of some slots and sets a newer epoch.
    ///
    /// # Errors
    /// [`RoutingError::StaleEpoch`] if the epoch is not higher than that of the table. Nothing
    /// changes in this case.
    pub fn fill(
        &mut self,
        epoch: u64,
        changes: impl IntoIterator<Item = (SlotId, SlotAssignment)>,
    ) -> Result<(), RoutingError> {
        if epoch <= self.epoch {
            return Err(RoutingError::StaleEpoch { given: epoch, current: self.epoch });
        }
        for (slot, assignment) in changes {
            if let Some(entry) = self.entries.get_mut(slot.index()) {
                *entry = assignment;
            }
        }
        self.epoch = epoch;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
