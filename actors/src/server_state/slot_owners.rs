//! The servers of each slot, from the view of one worker, for questions outside the router.
//!
//! Bounds: one entry per slot.

mod layout;
mod server_list;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use routing::{BackendAddr, SlotId};

use crate::stats::slow_log::{BackendId, BackendNames};
pub(crate) use layout::{Layout, SlotServers};
pub(crate) use server_list::ServerList;

/// The servers of each slot, for code outside the router. The router updates it with the slot table.
#[derive(Debug, Default)]
pub(crate) struct SlotOwners {
    primaries: RefCell<Box<[Option<BackendId>]>>,
    layout: RefCell<Layout>,
    /// The slots of the fill in progress.
    held: RefCell<Arc<[SlotId]>>,
    /// The servers without slots to which locked slots will switch.
    expected: RefCell<BTreeSet<BackendAddr>>,
}

impl SlotOwners {
    /// Sets the primaries of all slots.
    pub(crate) fn set<'a>(
        &self,
        primaries: impl Iterator<Item = Option<&'a BackendAddr>>,
        names: &BackendNames,
    ) {
        // Neighbouring slots mostly have the same primary, so its id is looked up once per range.
        let mut last: (Option<&BackendAddr>, Option<BackendId>) = (None, None);
        let owners = primaries.map(|primary| {
            if last.0 != primary {
                last = (primary, primary.map(|addr| names.id_of(addr)));
            }
            last.1
        });
        *self.primaries.borrow_mut() = owners.collect();
    }

    /// The primary of a slot, if it has one.
    pub(crate) fn of(&self, slot: SlotId) -> Option<BackendId> {
        *self.primaries.borrow().get(slot.index())?
    }

    /// Sets the servers that have the keys of each slot. No slot is held afterwards.
    pub(crate) fn set_layout(&self, layout: Layout) {
        let is_switching = layout.ranges().iter().any(|(_, servers)| servers.is_locked);
        self.expected.borrow_mut().retain(|server| is_switching && !layout.has_slots(server));
        self.layout.replace(layout);
        self.held.take();
    }

    /// Notes the targets of slots that are about to be locked. They count until they have slots, or no slot is locked.
    pub(crate) fn expect(&self, targets: &[BackendAddr]) {
        let layout = self.layout.borrow();
        let new = targets.iter().filter(|server| !layout.has_slots(server));
        self.expected.borrow_mut().extend(new.cloned());
    }

    pub(crate) fn expected(&self) -> BTreeSet<BackendAddr> {
        self.expected.borrow().clone()
    }

    pub(crate) fn layout(&self) -> Layout {
        self.layout.borrow().clone()
    }

    /// Records the slots of a fill that has begun.
    pub(crate) fn hold(&self, slots: &Arc<[SlotId]>) {
        self.held.replace(Arc::clone(slots));
    }

    /// Whether clients may be using a server for a slot. While the slot is held or locked, other workers or proxies may
    /// have its next server already, so this is true for every server.
    pub(crate) fn may_serve(&self, server: &BackendAddr, slot: SlotId) -> bool {
        let layout = self.layout.borrow();
        let servers = layout.of(slot);
        servers.contains(server) || servers.is_locked || self.held.borrow().contains(&slot)
    }
}
