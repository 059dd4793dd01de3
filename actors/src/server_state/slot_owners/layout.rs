//! The servers that have the keys of each slot: its primary and, while it migrates, its source.
//!
//! A server can have other keys: those of an old snapshot, copies for a migration, or keys that a script has written
//! without declaring them. Requests never reach them.
//!
//! Invariant: a server counts only for its own slots. SCAN, KEYS, RANDOMKEY and keyspace notifications leave out its
//! other keys.
//!
//! Pure. Bounds: one entry per range of slots with the same servers. Clones share the entries.

use std::collections::BTreeSet;
use std::sync::Arc;

use routing::{BackendAddr, KeySpace, SlotId, SlotTable};

/// The servers of one slot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SlotServers {
    /// Set while keys move from this server to the primary.
    pub(crate) source: Option<BackendAddr>,
    pub(crate) primary: Option<BackendAddr>,
    pub(crate) is_locked: bool,
}

static NO_SERVERS: SlotServers = SlotServers { source: None, primary: None, is_locked: false };

impl SlotServers {
    pub(crate) fn contains(&self, server: &BackendAddr) -> bool {
        self.iter().any(|own| own == server)
    }

    /// The servers in the direction in which keys move.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &BackendAddr> {
        self.source.iter().chain(&self.primary)
    }
}

/// The servers that have the keys of each range of slots: the primary, and the source of a migration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Layout {
    key_space: KeySpace,
    /// The first slot of each range, in order.
    ranges: Arc<[(SlotId, SlotServers)]>,
}

impl Layout {
    /// Builds a layout. `slots` has an item for each slot. `servers_of` is only called for an item that
    /// differs from the one before.
    pub(crate) fn new<T: PartialEq>(
        key_space: KeySpace,
        slots: impl Iterator<Item = T>,
        servers_of: impl Fn(&T) -> SlotServers,
    ) -> Self {
        let mut ranges = Vec::new();
        let mut last = None;
        for (slot, item) in key_space.slots().zip(slots) {
            if last.as_ref() != Some(&item) {
                ranges.push((slot, servers_of(&item)));
                last = Some(item);
            }
        }
        Self { key_space, ranges: ranges.into() }
    }

    pub(crate) fn of_table(table: &SlotTable) -> Self {
        let slots = table.assignments().map(|(_, slot)| {
            (slot.source.as_ref().map(|source| &source.addr), &slot.primary, slot.is_locked)
        });
        Self::new(table.key_space(), slots, |(source, primary, is_locked)| SlotServers {
            source: source.cloned(),
            primary: Option::clone(primary),
            is_locked: *is_locked,
        })
    }

    pub(crate) fn key_space(&self) -> KeySpace {
        self.key_space
    }

    /// The first slot and the servers of each range.
    pub(crate) fn ranges(&self) -> &[(SlotId, SlotServers)] {
        &self.ranges
    }

    pub(crate) fn of(&self, slot: SlotId) -> &SlotServers {
        let begun = self.ranges.partition_point(|(first, _)| *first <= slot);
        let range = begun.checked_sub(1).and_then(|index| self.ranges.get(index));
        range.map_or(&NO_SERVERS, |(_, servers)| servers)
    }

    pub(crate) fn has_slots(&self, server: &BackendAddr) -> bool {
        self.ranges.iter().any(|(_, servers)| servers.contains(server))
    }

    /// Whether all keys on this server belong to its slots.
    pub(crate) fn has_all_slots(&self, server: &BackendAddr) -> bool {
        self.ranges.iter().all(|(_, servers)| servers.contains(server))
    }

    /// The slots that have other servers in a later layout.
    pub(crate) fn changed_slots(&self, later: &Self) -> BTreeSet<SlotId> {
        if self == later {
            return BTreeSet::new();
        }
        self.key_space.slots().filter(|slot| self.of(*slot) != later.of(*slot)).collect()
    }
}
