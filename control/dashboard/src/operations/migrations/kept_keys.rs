//! Keys that a source has kept after a switch, because the new server of their slots may have lost them (INVARIANT M-7).
//!
//! Kept keys count as stray keys, so the guards protect them. They are shown as a problem until an operator
//! gives the slots back to their group, or deletes them.
//!
//! Bounds: a slot is listed once for each group.

use admin_api::problems::ProblemKind;
use coordinator::codis3::{ActionState, Slot};
use serde::{Deserialize, Serialize};

use super::Migrations;
use crate::control::guard::{self, Consent};
use crate::error::Result;
use crate::problem::Problem;
use crate::product::copies::leftovers_in;
use crate::product::{Product, ProductChange, Refusal, slots_text};

/// Keys that a source has kept after a switch, because the new server of their slots may have
/// lost them (INVARIANT M-7).
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct KeptKeys {
    pub(super) group: u16,
    pub(super) slots: Vec<u16>,
    pub(super) reason: String,
}

impl KeptKeys {
    fn text(&self) -> String {
        let slots = slots_text(&self.slots);
        let reason = self.reason.replace('`', "\"");
        format!(
            "group {} keeps old keys of slots {slots}, which clients do not find: {reason}",
            self.group
        )
    }

    pub(super) fn problem(&self) -> Problem {
        let advice = "Recover what is missing, then delete them as stray keys \
             (docs/operating/stray-keys.md)";
        Problem::new(ProblemKind::KeptKeys, format!("{}. {advice}", self.text()))
            .of_group(self.group)
    }

    /// The changes that make the kept keys leftovers again.
    fn as_leftovers(&self, product: &Product) -> Result<Vec<ProductChange>, Refusal> {
        let change = |id: &u16| {
            let slot = product.slot(*id)?;
            // INVARIANT D-11. Leftovers are deleted, so the group must not serve the slot, nor be
            // about to get it. For an offline slot, these may be the only keys.
            if [0, self.group].contains(&slot.group_id) || slot.action.state != ActionState::Nothing
            {
                return Err(Refusal::new(format!(
                    "slot {id} is offline or changes its group: try again afterwards"
                )));
            }
            Ok(ProductChange::Slot(Slot {
                leftovers: &slot.leftovers | &[self.group].into(),
                ..slot.clone()
            }))
        };
        self.slots.iter().map(change).collect()
    }
}

impl Migrations {
    /// Forgets the keys whose group serves their slots again, or has no server any more.
    pub(super) async fn update_kept_keys(&self) {
        let mut all = self.kept_keys.borrow().clone();
        self.control.read(|product| {
            all.retain_mut(|KeptKeys { group, slots, .. }| {
                slots.retain(|id| product.slot(*id).is_ok_and(|slot| slot.group_id != *group));
                !slots.is_empty() && product.primary(*group).is_some()
            });
        });
        if self.kept_keys.replace(all.clone()) != all {
            self.save().await;
        }
    }

    /// Forgets the earlier processes of the groups that serve the slots, so that the next clean-up accepts the current ones.
    fn trust_owners(&self, product: &Product, kept: &KeptKeys) {
        let others = leftovers_in(product, kept.group);
        let owners = kept.slots.iter().filter_map(|id| Some(product.slot(*id).ok()?.group_id));
        for owner in owners.filter(|owner| !others.contains_key(owner)) {
            self.switches.borrow_mut().remove(&(kept.group, owner));
            self.run_ids.borrow_mut().remove(product.primary(owner).unwrap_or_default());
        }
    }

    /// Requests the deletion of the kept keys whose slots are all among `slots`. False if there are none.
    pub(super) async fn delete_kept_keys(&self, slots: &[u16], consent: Consent) -> Result<bool> {
        let control = &self.control;
        let mut found = self.kept_keys.borrow().clone();
        found.retain(|kept| kept.slots.iter().all(|slot| slots.contains(slot)));
        for kept in &found {
            guard::require(consent, kept.text())?;
            control.read(|product| self.trust_owners(product, kept));
            control.change(|product| kept.as_leftovers(product)).await?;
            self.kept_keys.borrow_mut().retain(|other| other != kept);
            self.store().await?;
        }
        Ok(!found.is_empty())
    }
}
