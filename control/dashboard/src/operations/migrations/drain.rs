//! Drains a group: its slots migrate to the other groups, and then it is removed with its servers.
//!
//! Only the request to drain is stored. Each round derives the next step from the product, so every leader
//! can continue:
//!
//! | the group                   | step                                                |
//! |-----------------------------|-----------------------------------------------------|
//! | has slots without an action | their migrations are requested                      |
//! | has slots that migrate      | none                                                |
//! | has leftovers of a copy     | none while its primary has keys                     |
//! | has keys, but no slots      | none without a confirmation: a problem shows this   |
//! | has neither                 | it is removed                                       |
//!
//! Bounds: one entry per group; a drain with an obstacle is repeated after [`RECHECK_DELAY`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator::codis3::{ActionState, GroupId, Slot};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{Migrations, requests};
use crate::control::guard::{self, Consent, copies};
use crate::error::{DashboardError, Result};
use crate::order::Allowed;
use crate::product::copies::groups_with_leftovers;
use crate::product::{Product, ProductChange, Refusal, is_promoting, slots_text};

/// The delay after an obstacle. The check may search a whole server.
const RECHECK_DELAY: Duration = Duration::from_secs(10);

/// A group that is being drained.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Drain {
    pub(super) allow: Allowed,
    /// The group is removed even if it still has keys.
    pub(super) is_confirmed: bool,
    /// Why the drain makes no progress, and since when.
    #[serde(skip)]
    pub(super) obstacle: Option<(DashboardError, Instant)>,
}

impl Migrations {
    /// The groups that are being drained.
    pub(crate) fn draining(&self) -> BTreeSet<u16> {
        self.drains.borrow().keys().copied().collect()
    }

    /// Refuses slots for a group that is being drained.
    pub(crate) fn check_targets(&self, slots: &[(u16, u16)]) -> Result<(), Refusal> {
        match slots.iter().find(|(_, group)| self.drains.borrow().contains_key(group)) {
            Some((_, group)) => Err(Refusal::new(format!(
                "group {group} is being drained, and receives no slots: cancel the drain first"
            ))),
            None => Ok(()),
        }
    }

    /// Begins to drain a group. A repeated request replaces the accepted risks.
    pub(crate) async fn drain(&self, group: u16, allow: Allowed, consent: Consent) -> Result<()> {
        let control = &self.control;
        let planned = |product: &Product| {
            check_no_arrivals(product, group)?;
            plan(product, group, &self.draining())
        };
        let allow =
            requests::check(control, &control.read(planned)?, allow, &Default::default(), consent)
                .await?;
        let risk = copies::risk_of_drain(control, group).await;
        // The drain only counts as confirmed if there is a risk now. Otherwise the consent would
        // extend to keys that appear later, which the operator has not seen.
        let is_confirmed = risk.is_some();
        guard::check(consent, risk)?;
        // Another drain may have begun during the checks.
        control.read(planned)?;
        let drain = Drain { allow, is_confirmed, obstacle: None };
        self.drains.borrow_mut().insert(group, drain);
        self.store().await?;
        self.request_remaining(group).await
    }

    /// Ends the drain of a group, and cancels its migrations. Slots that have migrated stay where they are.
    pub(crate) async fn cancel_drain(&self, group: u16) -> Result<()> {
        if !self.drains.borrow().contains_key(&group) {
            return Err(Refusal::new(format!("group {group} is not being drained")).into());
        }
        self.end_drain(group).await?;
        let own = |product: &Product| product.slots_where(|slot| slot.group_id == group);
        self.control.change(|product| product.withdraw_migrations(&own(product))).await?;
        self.cancel(&self.control.read(own));
        Ok(())
    }

    /// The drains that end if the migrations of these slots are cancelled.
    pub(crate) fn drains_of(&self, product: &Product, slots: &[u16]) -> BTreeSet<u16> {
        let slots = slots.iter().filter_map(|slot| product.slot(*slot).ok());
        let open = slots.filter(|slot| slot.action.state != ActionState::Finished);
        open.map(|slot| slot.group_id).filter(|id| self.drains.borrow().contains_key(id)).collect()
    }

    /// Forgets that a group is being drained.
    pub(crate) async fn end_drain(&self, group: u16) -> Result<()> {
        self.drains.borrow_mut().remove(&group);
        self.store().await
    }

    /// Forgets all drains, because the product was replaced: their numbers may now be those of other groups.
    pub(crate) async fn forget_drains(&self) {
        if !self.drains.take().is_empty() {
            self.save().await;
        }
    }

    /// Takes the next step of each drain.
    pub(super) async fn continue_drains(&self) {
        if !self.control.may_act() {
            return;
        }
        for group in self.draining() {
            let Some(drain) = self.drains.borrow().get(&group).cloned() else { continue };
            if drain.obstacle.is_some_and(|(_, since)| since.elapsed() < RECHECK_DELAY) {
                continue;
            }
            let error = self.continue_drain(group, drain.is_confirmed).await.err();
            if let Some(current) = self.drains.borrow_mut().get_mut(&group)
                && current.is_confirmed == drain.is_confirmed
            {
                current.obstacle = error.map(|error| (error, Instant::now()));
            }
        }
    }

    async fn continue_drain(&self, group: u16, is_confirmed: bool) -> Result<()> {
        let control = &self.control;
        let Some(drained) = control.read(|product| product.group(group).cloned()) else {
            return self.end_drain(group).await;
        };
        let is_waiting =
            |slot: &Slot| slot.group_id == group && slot.action.state == ActionState::Nothing;
        if control.read(|product| product.slots().iter().any(is_waiting)) {
            return self.request_remaining(group).await;
        }
        if !control.read(|product| self.is_drained(product, group)) {
            return Ok(());
        }
        // Only the deletion of leftovers checks that the new owners have the keys. So the group is
        // not removed while it still has such keys, even with a confirmation.
        if control.read(|product| groups_with_leftovers(product).contains(&group))
            && copies::risk_of_group(control, group).await.is_some()
        {
            let error = self.leftover_errors.borrow().get(&group).cloned();
            let stalled =
                |error| DashboardError::Server(format!("its old keys cannot be deleted: {error}"));
            return error.map(stalled).map_or(Ok(()), Err);
        }
        if !is_confirmed {
            guard::check(Consent::Missing, copies::risk_of_group(control, group).await)?;
        }
        let removal = |product: &Product| {
            let id = GroupId::new(group)?;
            self.is_drained(product, group).then_some(ProductChange::RemoveGroup(id))
        };
        if !control.change_if(removal).await? {
            return Ok(());
        }
        self.end_drain(group).await?;
        let addrs: Vec<&str> = drained.servers.iter().map(|server| server.addr.as_str()).collect();
        let text =
            format!("remove the drained group {group} with its servers {}", addrs.join(", "));
        control.report(text.trim_end().to_owned()).await;
        Ok(())
    }

    /// Requests the migrations of the slots that have none yet.
    async fn request_remaining(&self, group: u16) -> Result<()> {
        let requested = |product: &Product| {
            // The drain may have been cancelled while this change waited for its turn.
            let Some(allow) = self.drains.borrow().get(&group).map(|drain| drain.allow) else {
                return Ok(Vec::new());
            };
            requests::changes(product, &plan(product, group, &self.draining())?, allow)
        };
        self.control.change(requested).await.map(drop)
    }

    /// Whether a group that is being drained is no longer in use (INVARIANT D-2).
    fn is_drained(&self, product: &Product, group: u16) -> bool {
        let is_used = |slot: &Slot| slot.group_id == group || slot.action.target_id == group;
        self.drains.borrow().contains_key(&group)
            && !product.slots().iter().any(is_used)
            && !is_promoting(product, group)
            && !self.progress().iter().any(|batch| batch.source == group || batch.target == group)
    }
}

fn check_no_arrivals(product: &Product, group: u16) -> Result<(), Refusal> {
    product.existing_group(group)?;
    let arriving = product.slots_where(|slot| slot.action.target_id == group);
    if arriving.is_empty() {
        return Ok(());
    }
    let slots = slots_text(&arriving);
    Err(Refusal::new(format!(
        "slots {slots} migrate to group {group}: wait for this migration, or cancel it"
    )))
}

/// The new groups of the slots that do not migrate yet. The smallest groups get the most, each one a range.
fn plan(
    product: &Product,
    group: u16,
    draining: &BTreeSet<u16>,
) -> Result<Vec<(u16, u16)>, Refusal> {
    let leaving = product
        .slots_where(|slot| slot.group_id == group && slot.action.state == ActionState::Nothing);
    let others = product.groups().filter(|one| one.id != group && !draining.contains(&one.id));
    let mut sizes: BTreeMap<u16, usize> =
        others.filter(|one| !one.servers.is_empty()).map(|one| (one.id, 0)).collect();
    for slot in product.slots() {
        let migrates = slot.action.state != ActionState::Nothing;
        let owner = if migrates { slot.action.target_id } else { slot.group_id };
        sizes.entry(owner).and_modify(|size| *size += 1);
    }
    let mut targets = Vec::with_capacity(leaving.len());
    for _ in &leaving {
        let Some((target, size)) = sizes.iter_mut().min_by_key(|(_, size)| **size) else {
            let text = format!("no other group can take the slots of group {group}: add one first");
            return Err(Refusal::new(text));
        };
        *size += 1;
        targets.push(*target);
    }
    targets.sort_unstable();
    Ok(leaving.into_iter().zip(targets).collect())
}
