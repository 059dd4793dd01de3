//! Plans for an even distribution of keys, memory or load: few slots migrate, and none without need.
//!
//! ```text
//! weight of each group:   |#########|###|######|      |######|######|######|
//!                          mean ──^                    the heaviest slots that fit have migrated
//! ```
//!
//! The heaviest group gives its heaviest slot that fits to the lightest group, until all groups are within
//! [`TOLERANCE_PERCENT`] of the mean or no slot improves the distribution. The weights are estimates, so a more
//! exact plan would only migrate slots back and forth.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coordinator::codis3::ActionState;
use serde::{Deserialize, Serialize};

use super::{Product, RebalancePlan, Refusal};

/// The accepted difference between a group and the mean.
const TOLERANCE_PERCENT: u64 = 4;

/// What all groups have an equal share of after a rebalance.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Share {
    /// Slots.
    #[default]
    Slots,
    /// Keys.
    Keys,
    /// Used memory.
    Memory,
    /// Requests.
    Load,
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Slots => "number of slots",
            Self::Keys => "number of keys",
            Self::Memory => "memory",
            Self::Load => "load",
        })
    }
}

/// A group while a plan is made.
#[derive(Default)]
struct Load {
    weight: u64,
    /// Slots that can migrate, by weight.
    movable: BTreeSet<(u64, u16)>,
}

/// Plans migrations after which all groups with servers have about the same weight. Slots that migrate count for
/// their target. Offline slots stay offline.
///
/// # Errors
/// No group has a server.
pub fn plan_by_weight(product: &Product, weights: &[u64]) -> Result<RebalancePlan, Refusal> {
    let with_servers = product.groups().filter(|group| !group.servers.is_empty());
    let mut groups: BTreeMap<u16, Load> =
        with_servers.map(|group| (group.id, Load::default())).collect();
    if groups.is_empty() {
        return Err(Refusal::new("no group has a server: add one first"));
    }
    for (slot, weight) in product.slots().iter().zip(weights) {
        let migrates = slot.action.state != ActionState::Nothing;
        let owner = if migrates { slot.action.target_id } else { slot.group_id };
        let Some(group) = groups.get_mut(&owner) else { continue };
        group.weight += weight;
        if !migrates {
            group.movable.insert((*weight, slot.id));
        }
    }
    let mean = groups.values().map(|group| group.weight).sum::<u64>() / groups.len() as u64;
    let mut plan = RebalancePlan::new();
    while let Some((source, target, slot)) = next_step(&groups, mean) {
        if let Some(group) = groups.get_mut(&source) {
            group.weight -= slot.0;
            group.movable.remove(&slot);
        }
        // The slot is not movable in its target, so it does not migrate a second time.
        if let Some(group) = groups.get_mut(&target) {
            group.weight += slot.0;
        }
        plan.insert(slot.1, target);
    }
    Ok(plan)
}

/// The next migration: source, target, and the slot with its weight.
fn next_step(groups: &BTreeMap<u16, Load>, mean: u64) -> Option<(u16, u16, (u64, u16))> {
    let tolerance = mean / 100 * TOLERANCE_PERCENT;
    let (target, lightest) = groups.iter().min_by_key(|(_, group)| group.weight)?;
    let mut sources: Vec<_> = groups.iter().filter(|(_, group)| group.weight > mean).collect();
    sources.sort_by_key(|(_, group)| std::cmp::Reverse(group.weight));
    let heaviest = sources.first()?.1.weight;
    if heaviest <= mean + tolerance && lightest.weight + tolerance >= mean {
        return None;
    }
    sources.into_iter().find_map(|(source, group)| {
        let room = (group.weight - mean).min(mean - lightest.weight.min(mean));
        let fitting = group.movable.range(..=(room, u16::MAX)).next_back();
        // Without a slot that fits, the lightest one may still be better than no migration. The
        // range begins at the weight 1, because moving a slot without weight changes nothing.
        let lightest_slot = || group.movable.range((1, 0)..).next();
        let slot = fitting.filter(|slot| slot.0 > 0).or_else(lightest_slot);
        let improves = |slot: &&(u64, u16)| lightest.weight + slot.0 < group.weight;
        Some((*source, *target, *slot.filter(improves)?))
    })
}

/// The weight of each slot if the weight of a group is the same for all of its slots.
#[must_use]
pub fn spread_weights(product: &Product, totals: &BTreeMap<u16, u64>) -> Vec<u64> {
    let mut counts: BTreeMap<u16, u64> = BTreeMap::new();
    for slot in product.slots() {
        *counts.entry(slot.group_id).or_default() += 1;
    }
    // A group can have fewer keys than slots, and the division would then give 0. So all weights
    // are scaled up by the same factor.
    let factor = product.slots().len() as u64;
    let weight = |group: &u16| {
        let total = totals.get(group).copied().unwrap_or_default();
        total.saturating_mul(factor) / counts.get(group).copied().unwrap_or(1)
    };
    product.slots().iter().map(|slot| weight(&slot.group_id)).collect()
}
