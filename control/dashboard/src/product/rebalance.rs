//! Plans for an even number of slots.
//!
//! The algorithm is that of Codis 3, so a plan is the same for both dashboards:
//!
//! 1. Slots that migrate count for their target. The others stay until their group has its share.
//! 2. Offline slots go to the groups with the fewest slots.
//! 3. The largest groups give slots to the smallest ones, the highest numbers first.
//! 4. All these slots are dealt in order, so that each group receives few ranges.

use std::collections::BTreeMap;

use coordinator::codis3::ActionState;

use super::{Product, Refusal};

/// The new group of each slot that migrates.
pub type RebalancePlan = BTreeMap<u16, u16>;

/// The slots of a group while a plan is made.
#[derive(Default)]
struct Share {
    /// Slots that stay, or arrive by a migration.
    fixed: usize,
    /// Slots that can migrate, in order.
    movable: Vec<u16>,
    /// Slots that the group gives.
    given: usize,
    /// Slots that the group receives.
    received: usize,
}

impl Share {
    fn size(&self) -> usize {
        self.fixed + self.movable.len() + self.received - self.given
    }

    fn can_give(&self) -> bool {
        self.given < self.movable.len()
    }
}

/// Plans migrations after which all groups with servers have the same number of slots.
///
/// # Errors
/// No group has a server.
pub fn plan_rebalance(product: &Product) -> Result<RebalancePlan, Refusal> {
    let with_servers = product.groups().filter(|group| !group.servers.is_empty());
    let mut shares: BTreeMap<u16, Share> =
        with_servers.map(|group| (group.id, Share::default())).collect();
    if shares.is_empty() {
        return Err(Refusal::new("no group has a server: add one first"));
    }
    let share_min = product.slots.len() / shares.len();
    let migrates = |state: ActionState| state != ActionState::Nothing;
    for slot in product.slots.iter().filter(|slot| migrates(slot.action.state)) {
        if let Some(share) = shares.get_mut(&slot.action.target_id) {
            share.fixed += 1;
        }
    }
    let mut offline = Vec::new();
    for slot in product.slots.iter().filter(|slot| !migrates(slot.action.state)) {
        match shares.get_mut(&slot.group_id) {
            Some(share) if share.fixed < share_min => share.fixed += 1,
            Some(share) => share.movable.push(slot.id),
            None => offline.push(slot.id),
        }
    }
    for _ in &offline {
        // Of several smallest groups, `min_by_key` returns the first, which has the lowest id.
        if let Some(share) = shares.values_mut().min_by_key(|share| share.size()) {
            share.received += 1;
        }
    }
    balance(&mut shares);
    Ok(deal(&shares, offline))
}

/// Decides how many slots each group gives and receives.
fn balance(shares: &mut BTreeMap<u16, Share>) {
    loop {
        let sizes = shares.iter().map(|(group, share)| (share.size(), *group));
        let Some((smallest, to)) = sizes.clone().min() else { return };
        let can_give = |(_, group): &(usize, u16)| shares.get(group).is_some_and(Share::can_give);
        let Some((largest, from)) = sizes.filter(can_give).max_by_key(|(size, _)| *size) else {
            return;
        };
        if largest <= smallest + 1 {
            return;
        }
        if let Some(share) = shares.get_mut(&from) {
            share.given += 1;
        }
        if let Some(share) = shares.get_mut(&to) {
            share.received += 1;
        }
    }
}

/// Chooses the slots that each group receives.
fn deal(shares: &BTreeMap<u16, Share>, offline: Vec<u16>) -> RebalancePlan {
    let given = shares.values().flat_map(|share| share.movable.iter().rev().take(share.given));
    let mut given: Vec<u16> = given.copied().chain(offline).collect();
    given.sort_unstable();
    let mut given = given.into_iter();
    let mut dealt = RebalancePlan::new();
    for (group, share) in shares {
        dealt.extend(given.by_ref().take(share.received).map(|slot| (slot, *group)));
    }
    dealt
}
