//! Slots that are copied, and the keys that a copy leaves behind.
//!
//! | moment            | group  | action  | leftovers | the slots on all proxies |
//! |-------------------|--------|---------|-----------|--------------------------|
//! | copy              | source | pending | target    | source                   |
//! | hold (not stored) | source | pending | target    | source, *locked*         |
//! | switched          | target |         | source    | target                   |
//! | cancelled         | source |         | target    | source                   |
//!
//! So a copy needs no state of its own. Every leader deletes leftovers, and then starts pending migrations again.
//!
//! Invariants: D-11 a slot is never assigned or migrated to a group that still has leftover keys of that
//! slot. So the deletion of leftovers cannot remove live keys (M-3).

use std::collections::{BTreeMap, BTreeSet};

use coordinator::codis3::{ActionState, Slot, SlotAction};

use super::{Batch, Product, ProductChange, Refusal, is_promoting};

/// Holds slots for a switch, or releases them. Proxies lock slots that are held.
pub(crate) fn set_held(product: &mut Product, slots: &[u16], is_held: bool) {
    if is_held {
        product.held.extend(slots);
    } else {
        product.held.retain(|slot| !slots.contains(slot));
    }
}

/// All slots of a group that wait for their migration with the same options as a batch, by target.
pub(crate) fn pending_batches(product: &Product, like: &Batch) -> Vec<Batch> {
    let source = like.source;
    let first = like.slots.first().and_then(|id| product.slot(*id).ok());
    let mut targets: BTreeMap<u16, Vec<u16>> = BTreeMap::new();
    for slot in product.slots.iter().filter(|slot| slot.group_id == source) {
        if slot.action.state == ActionState::Pending
            && first.is_none_or(|first| first.action.options == slot.action.options)
        {
            targets.entry(slot.action.target_id).or_default().push(slot.id);
        }
    }
    let batch = |(target, slots)| Batch { source, target, state: ActionState::Pending, slots };
    targets.into_iter().map(batch).collect()
}

/// Whether all slots of a batch still wait for it, and none of its groups promotes a replica.
pub(crate) fn can_begin(product: &Product, batch: &Batch) -> bool {
    let is_pending = |id: &u16| {
        product.slot(*id).is_ok_and(|Slot { group_id, action, .. }| {
            (*group_id, action.target_id, action.state)
                == (batch.source, batch.target, ActionState::Pending)
        })
    };
    batch.slots.iter().all(is_pending)
        && !is_promoting(product, batch.source)
        && !is_promoting(product, batch.target)
}

/// The slots of a batch before its target gets their keys.
pub(crate) fn with_copy(product: &Product, batch: &Batch) -> Vec<ProductChange> {
    batch.changed_slots(product, |slot| Slot {
        leftovers: &slot.leftovers | &[batch.target].into(),
        ..slot.clone()
    })
}

/// The slots of a batch after its switch.
pub(crate) fn switched(product: &Product, batch: &Batch) -> Vec<ProductChange> {
    batch.changed_slots(product, |slot| {
        let mut leftovers = slot.leftovers.clone();
        leftovers.remove(&batch.target);
        leftovers.insert(batch.source);
        Slot { id: slot.id, group_id: batch.target, action: SlotAction::default(), leftovers }
    })
}

/// The groups that have leftovers.
pub(crate) fn groups_with_leftovers(product: &Product) -> BTreeSet<u16> {
    product.slots.iter().flat_map(|slot| slot.leftovers.iter().copied()).collect()
}

/// The slots with leftovers in a group, by the group that serves them.
pub(crate) fn leftovers_in(product: &Product, group: u16) -> BTreeMap<u16, Vec<u16>> {
    let mut owners: BTreeMap<u16, Vec<u16>> = BTreeMap::new();
    for slot in product.slots.iter().filter(|slot| slot.leftovers.contains(&group)) {
        owners.entry(slot.group_id).or_default().push(slot.id);
    }
    owners
}

/// Some slots without their leftovers in a group.
pub(crate) fn cleaned(product: &Product, group: u16, slots: &[u16]) -> Vec<ProductChange> {
    let slots = slots.iter().filter_map(|id| product.slot(*id).ok());
    let cleaned =
        |slot: &Slot| Slot { leftovers: &slot.leftovers - &[group].into(), ..slot.clone() };
    slots.map(cleaned).map(ProductChange::Slot).collect()
}

/// Adds the changes that forget the leftovers in each group which loses its last server. The number of that
/// group may get other servers later.
pub(crate) fn without_lost_leftovers(
    product: &Product,
    mut changes: Vec<ProductChange>,
) -> Vec<ProductChange> {
    let emptied = |change: &ProductChange| match change {
        ProductChange::RemoveGroup(id) => Some(id.number()),
        ProductChange::Group(group) if group.servers.is_empty() => Some(group.id),
        _ => None,
    };
    for group in changes.iter().filter_map(emptied).collect::<Vec<_>>() {
        let mut after = product.clone();
        after.apply(&changes);
        let slots: Vec<u16> = leftovers_in(&after, group).into_values().flatten().collect();
        changes.extend(cleaned(&after, group, &slots));
    }
    changes
}

/// Refuses to give a slot to a group that has leftovers of it, because their deletion would remove live keys.
///
/// INVARIANT D-11.
pub(super) fn check_no_leftovers(slot: &Slot, group: u16) -> Result<(), Refusal> {
    if !slot.leftovers.contains(&group) {
        return Ok(());
    }
    Err(Refusal::new(format!(
        "group {group} has outdated keys of slot {}, which are being deleted: try again later. \
         To keep the rest of them, take the slot offline first",
        slot.id
    )))
}
