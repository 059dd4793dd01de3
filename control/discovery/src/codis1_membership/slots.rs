//! The slots of the product as this proxy serves them: the state that is not part of their assignments.
//!
//! The task of the member decides when slots are read. [`MemberSlots`] reads their nodes and fills them
//! (`filling`), checks whether migrations were announced (`announced`), and compares nodes with routes
//! (`comparing`).
//!
//! Bounds: at most one entry per slot.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actors::topology::QuerySlots;
use config::Topology;
use coordinator::codis1::Paths;
use routing::{SlotId, SlotTable};
use tokio::time::Instant;

use super::MemberDependencies;
use super::actions::WaitingAction;
use super::comparing::Comparisons;
use super::routes::Groups;
use super::status::MembershipStatus;

/// How long requests wait after a migration was announced without a change of the slot's node.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of a slot besides its assignment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SlotNotes {
    pub(super) groups: Groups,
    /// The slot's requests wait because of the status in its node, or because its route is unknown.
    pub(super) is_blocked: bool,
    /// The slot's requests wait, for any reason.
    pub(super) is_locked: bool,
}

/// Reads the nodes of the product's slots and fills the slots. It keeps the state that is not part
/// of their assignments.
pub(super) struct MemberSlots {
    pub(super) deps: Rc<MemberDependencies>,
    pub(super) paths: Paths,
    pub(super) status: Arc<MembershipStatus>,
    pub(super) notes: BTreeMap<SlotId, SlotNotes>,
    /// Slots whose requests wait because a migration was announced, and until when.
    pub(super) held_until: BTreeMap<SlotId, Instant>,
    pub(super) comparisons: Comparisons,
}

impl MemberSlots {
    /// No slot has been read.
    pub(super) fn new(
        deps: Rc<MemberDependencies>,
        paths: Paths,
        status: Arc<MembershipStatus>,
    ) -> Self {
        let notes = BTreeMap::new();
        let held_until = BTreeMap::new();
        Self { deps, paths, status, notes, held_until, comparisons: Comparisons::begin() }
    }

    /// The current assignments; `None` if the proxy is stopping.
    pub(super) async fn table(&self) -> Option<SlotTable> {
        self.deps.topology.send(QuerySlots).await.ok()
    }

    /// The groups in the last valid node of a slot.
    pub(super) fn groups_of(&self, slot: SlotId) -> Groups {
        self.notes.get(&slot).map(|notes| notes.groups).unwrap_or_default()
    }

    /// Whether the requests of any slot wait.
    pub(super) fn is_any_locked(&self) -> bool {
        !self.held_until.is_empty() || self.notes.values().any(|notes| notes.is_locked)
    }

    /// Slots that may change without an action: those with invalid nodes, and those whose requests wait.
    pub(super) fn unsettled(&self) -> BTreeSet<SlotId> {
        let locked = self.notes.iter().filter(|(_, notes)| notes.is_locked).map(|(slot, _)| *slot);
        locked.chain(self.status.faulty()).chain(self.held_until.keys().copied()).collect()
    }

    /// Codis before 1.9.6 and RebornDB announce a migration without changing the slot's node. Requests
    /// for the slot wait nevertheless, until the next action about the slot or a deadline.
    pub(super) fn hold_announced(&mut self, action: &WaitingAction) {
        // With empty groups, an action about a group names no slot, so it neither begins nor ends a
        // wait.
        let slots = action.scope.slots(|_| Groups::default());
        let is_announcement = action.kind == "slot_premigrate";
        match self.deps.shared.settings.config.topology {
            Topology::Codis1 | Topology::Reborn if is_announcement => {
                let until = Instant::now() + ANNOUNCEMENT_TIMEOUT;
                self.held_until.extend(slots.into_iter().map(|slot| (slot, until)));
            }
            Topology::Codis1 | Topology::Codis2 | Topology::Codis3 | Topology::Reborn => {
                self.held_until.retain(|slot, _| !slots.contains(slot));
            }
        }
    }
}
