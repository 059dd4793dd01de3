//! Slots that migrate together, and the states of their migration.
//!
//! ```text
//! pending ──► preparing ──► prepared ──► migrating ──► finished ──► (the target's slots)
//!    │            ▲ locked by │              │ ▲
//!    ▼            └── refused ┘              ▼ │ refused
//! cancelled                               prepared, in the other direction
//! ```
//!
//! | state     | the slots on all proxies                         | stored                              |
//! |-----------|--------------------------------------------------|-------------------------------------|
//! | preparing | source                                           | before the proxies lock the slots   |
//! | prepared  | target, migrating from the source, *locked*      | when all proxies have locked them   |
//! | migrating | target, migrating from the source                | when all proxies have unlocked them |
//! | finished  | target                                           | before the proxies forget the source |
//!
//! These are the states of Codis 3, so its dashboard can continue a migration, and the reverse.
//!
//! Invariants:
//! D-3 no proxy serves a slot from the target before all proxies have locked it. So `prepared` is only stored
//!     after the confirmation of all proxies.
//! D-4 a group takes part in one batch at a time. So servers that migrate keys never wait for each other.
//! D-6 while a group promotes a replica, no key moves from or to it. Before the new primary of a target serves requests,
//!     the source has executed all commands that it has received. Otherwise it could send keys to the old primary and
//!     delete them.
//! D-7 a target refuses the keys of a source that has been replaced, if the batch has a source user.
//! D-8 with automatic failovers, `finished` is only stored when a replica of the source has deleted the keys, too.

use std::collections::BTreeSet;

use coordinator::codis3::{ActionState, PromotingState, Slot, SlotAction, SyncState};

use super::copies::can_begin;
use super::{Product, ProductChange};

/// Slots with the same source, target and state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The group that has the keys; 0: the slots are offline, so there are none.
    pub source: u16,
    /// The group that receives the keys.
    pub target: u16,
    /// The state of the migration.
    pub state: ActionState,
    /// The slots, in order.
    pub slots: Vec<u16>,
}

/// How the keys of a batch move. It is stored with each slot: see [`SlotAction`].
#[derive(Clone, Copy, Debug, Default)]
pub struct BatchMethod {
    /// See [`SlotAction::forward_method`].
    pub forward_method: u8,
    /// See [`SlotAction::keeps_target`].
    pub keeps_target: bool,
    /// See [`SlotAction::has_source_user`].
    pub has_source_user: bool,
}

impl Product {
    /// The next slots to migrate whose groups are not in `busy`. Migrations that have started come first.
    /// `slots_max` limits new batches; 0: none starts.
    #[must_use]
    pub fn next_batch(&self, busy: &BTreeSet<u16>, slots_max: usize) -> Option<Batch> {
        // INVARIANT D-4. Two servers that migrate keys to each other would wait for each other.
        let is_free = |group: u16| !busy.contains(&group) && !is_promoting(self, group);
        let is_pending = |slot: &Slot| slot.action.state == ActionState::Pending;
        let open = self.slots.iter().filter(|slot| slot.action.state != ActionState::Nothing);
        let mut open: Vec<&Slot> = open
            .filter(|slot| slot.group_id == 0 || is_free(slot.group_id))
            .filter(|slot| is_free(slot.action.target_id) && (slots_max > 0 || !is_pending(slot)))
            .collect();
        open.sort_by_key(|slot| (is_pending(slot), slot.action.index));
        let first = *open.first()?;
        let route = |slot: &Slot| (slot.group_id, slot.action.target_id, slot.action.state);
        let requested = first
            .action
            .options
            .get("slots_at_once")
            .and_then(|count| usize::try_from(count.as_u64()?).ok());
        // Only a new batch is limited. Slots whose migration has begun continue together.
        let limit = if is_pending(first) { requested.unwrap_or(slots_max) } else { usize::MAX };
        let is_same = |slot: &Slot| {
            route(slot) == route(first)
                && (!is_pending(first) || slot.action.options == first.action.options)
                && slot.action.allows_eviction == first.action.allows_eviction
        };
        let same = open.iter().filter(|slot| is_same(slot)).take(limit);
        let mut slots: Vec<u16> = same.map(|slot| slot.id).collect();
        slots.sort_unstable();
        let (source, target, state) = route(first);
        Some(Batch { source, target, state, slots })
    }
}

/// Whether a group promotes a replica.
#[must_use]
pub fn is_promoting(product: &Product, group: u16) -> bool {
    product.group(group).is_some_and(|group| group.promoting.state != PromotingState::Nothing)
}

/// The replicas of a group that are marked as synchronized, or need no synchronization. So an old
/// primary that does not follow the new one yet is left out.
pub fn followers(product: &Product, group: u16) -> impl Iterator<Item = &str> {
    let replicas = product.group(group).into_iter().flat_map(|group| group.servers.iter().skip(1));
    let following = replicas
        .filter(|server| matches!(server.action.state, SyncState::Nothing | SyncState::Synced));
    following.map(|replica| replica.addr.as_str())
}

/// The groups whose servers may send keys to this one.
#[must_use]
pub fn sources_of(product: &Product, group: u16) -> BTreeSet<u16> {
    let is_arriving = |slot: &&Slot| {
        slot.action.target_id == group && slot.action.state == ActionState::Migrating
    };
    let arriving = product.slots.iter().filter(is_arriving);
    arriving.map(|slot| slot.group_id).filter(|source| *source != 0).collect()
}

/// The source and the target of the batch in which a group takes part, if it has a source user.
#[must_use]
pub fn batch_with_source_user(product: &Product, group: u16) -> Option<(u16, u16)> {
    let slots = product.slots.iter().filter(|slot| slot.action.has_source_user);
    let mut ends = slots.map(|slot| (slot.group_id, slot.action.target_id));
    ends.find(|(source, target)| *source == group || *target == group)
}

impl Batch {
    /// The slots of the batch in another state.
    #[must_use]
    pub fn with_state(&self, product: &Product, state: ActionState) -> Vec<ProductChange> {
        self.changed_slots(product, |slot| Slot {
            action: SlotAction { state, ..slot.action.clone() },
            ..slot.clone()
        })
    }

    /// The slots of a pending batch when their migration begins, with its method. The result is empty if a
    /// request was withdrawn, or a group began to promote a replica, while the servers were checked.
    #[must_use]
    pub fn begun(&self, product: &Product, method: BatchMethod) -> Vec<ProductChange> {
        let BatchMethod { forward_method, keeps_target, has_source_user } = method;
        if !can_begin(product, self) {
            return Vec::new();
        }
        let state = ActionState::Preparing;
        self.changed_slots(product, |slot| Slot {
            action: SlotAction {
                state,
                forward_method,
                keeps_target,
                has_source_user,
                ..slot.action.clone()
            },
            ..slot.clone()
        })
    }

    /// Whether the target's copy of a key is never older than the source's.
    #[must_use]
    pub fn keeps_target(&self, product: &Product) -> bool {
        let mut slots = self.slots.iter().filter_map(|id| product.slots.get(usize::from(*id)));
        slots.all(|slot| slot.action.keeps_target)
    }

    /// Whether keys move even if the target evicts others for them.
    #[must_use]
    pub fn allows_eviction(&self, product: &Product) -> bool {
        let mut slots = self.slots.iter().filter_map(|id| product.slots.get(usize::from(*id)));
        slots.all(|slot| slot.action.allows_eviction)
    }

    /// The slots of the batch without their migration, which has not started.
    #[must_use]
    pub fn cancelled(&self, product: &Product) -> Vec<ProductChange> {
        self.changed_slots(product, |slot| Slot { action: SlotAction::default(), ..slot.clone() })
    }

    /// The slots of the batch after their migration: they belong to the target.
    #[must_use]
    pub fn arrived(&self, product: &Product) -> Vec<ProductChange> {
        let arrived = |slot: &Slot| Slot {
            group_id: self.target,
            action: SlotAction::default(),
            ..slot.clone()
        };
        self.changed_slots(product, arrived)
    }

    /// The slots of a migrating batch on their way back: `Prepared`, from the target to the source.
    #[must_use]
    pub fn reversed(&self, product: &Product) -> Vec<ProductChange> {
        self.changed_slots(product, |slot| Slot {
            group_id: self.target,
            action: SlotAction {
                state: ActionState::Prepared,
                target_id: self.source,
                keeps_target: false,
                has_source_user: false,
                // All keys have to return to the source, so the limit on their size is dropped.
                options: slot
                    .action
                    .options
                    .clone()
                    .into_iter()
                    .filter(|(name, _)| name != "max_key_bytes")
                    .collect(),
                ..slot.action.clone()
            },
            ..slot.clone()
        })
    }

    pub(super) fn changed_slots(
        &self,
        product: &Product,
        change: impl Fn(&Slot) -> Slot,
    ) -> Vec<ProductChange> {
        let slots = self.slots.iter().filter_map(|id| product.slots.get(usize::from(*id)));
        slots.map(|slot| ProductChange::Slot(change(slot))).collect()
    }
}
