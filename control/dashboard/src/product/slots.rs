//! The assignment of slots to groups, and requests for migrations.
//!
//! A migration is an [`SlotAction`] of its slot. `batches.rs` has its states.

use std::collections::BTreeSet;

use coordinator::codis3::{ActionState, Slot, SlotAction};

use super::copies::check_no_leftovers;
use super::{KEY_SPACE, Operation, Product, ProductChange, Refusal, slot_set};

/// The most ranges of slots in a text.
const RANGES_MAX: usize = 8;

impl Product {
    /// The slot with this number.
    ///
    /// # Errors
    /// The number is too high.
    pub fn slot(&self, id: u16) -> Result<&Slot, Refusal> {
        let last = KEY_SPACE.last_slot();
        let refusal = || Refusal::new(format!("`{id}` is not a slot, slots are 0 to {last}"));
        self.slots.get(usize::from(id)).ok_or_else(refusal)
    }

    /// Assigns slots without moving their keys; group 0 takes them offline.
    ///
    /// # Errors
    /// A slot migrates, or a group has no server.
    pub fn assign(&self, slots: &[(u16, u16)]) -> Result<Vec<ProductChange>, Refusal> {
        self.admit(Operation::Move)?;
        let mut changes = Vec::with_capacity(slots.len());
        for (id, group) in slots {
            let slot = self.idle_slot(*id)?;
            check_no_leftovers(slot, *group)?;
            if *group != 0 {
                check_has_server(self, *group)?;
            }
            changes.push(ProductChange::Slot(Slot { group_id: *group, ..slot.clone() }));
        }
        Ok(changes)
    }

    /// Requests migrations. They start in this order.
    ///
    /// # Errors
    /// A slot migrates already or belongs to the group, or the group has no server.
    pub fn request_migrations(&self, slots: &[(u16, u16)]) -> Result<Vec<ProductChange>, Refusal> {
        self.admit(Operation::Move)?;
        let last = self.slots.iter().map(|slot| slot.action.index).max().unwrap_or(0);
        let mut changes = Vec::with_capacity(slots.len());
        let mut seen = BTreeSet::new();
        for (index, (id, target)) in (last + 1..).zip(slots) {
            if !seen.insert(id) {
                return Err(Refusal::new(format!("slot {id} is given twice")));
            }
            let slot = self.idle_slot(*id)?;
            check_has_server(self, *target)?;
            if slot.group_id == *target {
                return Err(Refusal::new(format!("slot {id} already belongs to group {target}")));
            }
            let action = SlotAction {
                index,
                state: ActionState::Pending,
                target_id: *target,
                ..SlotAction::default()
            };
            changes.push(ProductChange::Slot(Slot { action, ..slot.clone() }));
        }
        Ok(changes)
    }

    /// The first slots of a group that can migrate to another one.
    ///
    /// # Errors
    /// The group has fewer slots.
    pub fn some_slots(&self, source: u16, count: usize) -> Result<Vec<u16>, Refusal> {
        let slots: Vec<u16> = self.idle_slots(source).collect();
        match slots.get(..count) {
            Some(slots) => Ok(slots.to_vec()),
            None => {
                let place =
                    if source == 0 { "offline".to_owned() } else { format!("in group {source}") };
                let text = format!("only {} slots {place} can migrate, not {count}", slots.len());
                Err(Refusal::new(text))
            }
        }
    }

    /// The number of slots that can migrate from one group to another.
    ///
    /// # Errors
    /// The target has no server.
    pub fn movable_slots(&self, source: u16, target: u16) -> Result<usize, Refusal> {
        check_has_server(self, target)?;
        Ok(if source == target { 0 } else { self.idle_slots(source).count() })
    }

    /// The slots of a group that do not migrate.
    fn idle_slots(&self, group: u16) -> impl Iterator<Item = u16> {
        let is_idle =
            move |slot: &&Slot| slot.group_id == group && slot.action.state == ActionState::Nothing;
        self.slots.iter().filter(is_idle).map(|slot| slot.id)
    }

    /// Removes the requests for migrations that have not started. Other slots do not change.
    ///
    /// # Errors
    /// A number is too high.
    pub fn withdraw_migrations(&self, slots: &[u16]) -> Result<Vec<ProductChange>, Refusal> {
        let mut changes = Vec::new();
        for id in slots {
            let slot = self.slot(*id)?;
            if slot.action.state == ActionState::Pending {
                changes.push(ProductChange::Slot(Slot {
                    action: SlotAction::default(),
                    ..slot.clone()
                }));
            }
        }
        Ok(changes)
    }

    /// The slot with this number, unless it migrates. Only the steps of its migration may change a migrating
    /// slot.
    ///
    /// INVARIANT D-1.
    fn idle_slot(&self, id: u16) -> Result<&Slot, Refusal> {
        let slot = self.slot(id)?;

        if slot.action.state == ActionState::Nothing {
            return Ok(slot);
        }
        let target = slot.action.target_id;
        Err(Refusal::new(format!("slot {id} is migrating to group {target} already")))
    }
}

/// Lets the migrations of these slots continue if their targets evict keys. Other slots do not change.
pub fn allow_eviction(product: &Product, slots: impl Iterator<Item = u16>) -> Vec<ProductChange> {
    let slots = slots.filter_map(|id| product.slots.get(usize::from(id)));
    let open = slots.filter(|slot| slot.action.state != ActionState::Nothing);
    let allowed = |slot: &Slot| Slot {
        action: SlotAction { allows_eviction: true, ..slot.action.clone() },
        ..slot.clone()
    };
    open.map(allowed).map(ProductChange::Slot).collect()
}

fn check_has_server(product: &Product, group: u16) -> Result<(), Refusal> {
    if product.existing_group(group)?.servers.is_empty() {
        return Err(Refusal::new(format!("group {group} has no server: add one first")));
    }
    Ok(())
}

/// Slots as ranges. A long list ends with the number of all slots.
pub(crate) fn slots_text(slots: &[u16]) -> String {
    let text = slot_set(slots).to_string();
    match text.match_indices(',').nth(RANGES_MAX - 1).and_then(|(end, _)| text.get(..end)) {
        Some(start) => format!("{start},… ({} in all)", slots.len()),
        None => text,
    }
}

/// The old and the new group of slots; 0: offline.
pub(crate) fn route_text(old: u16, new: u16) -> String {
    let name = |group| if group == 0 { "offline".to_owned() } else { format!("group {group}") };
    format!("from {} to {}", name(old), name(new))
}
