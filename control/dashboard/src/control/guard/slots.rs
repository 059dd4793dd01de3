//! Whether slots that get another group without a migration hide keys.
//!
//! The keys of a slot are at risk on its old group, and on every group that has more of them than the new one.

use std::collections::BTreeMap;

use transfer::{KeyCensus, KeyCount};

use super::censuses;
use crate::control::Control;
use crate::product::{Product, slots_text};

/// A slot that gets another group; 0: offline.
struct Assignment {
    slot: u16,
    old: u16,
    new: u16,
}

/// The keys that clients would not find if these slots had these groups. `product` has all of the groups.
pub(crate) async fn risk(
    control: &Control,
    product: &Product,
    slots: &[(u16, u16)],
) -> Option<String> {
    let assignment = |&(slot, new): &(u16, u16)| {
        let old = product.slot(slot).ok()?.group_id;
        (old != new).then_some(Assignment { slot, old, new })
    };
    let assignments: Vec<Assignment> = slots.iter().filter_map(assignment).collect();
    if assignments.is_empty() {
        return None;
    }
    let found = censuses(control, product).await;
    let hidden = found.keys().filter_map(|group| hidden_on(*group, &assignments, &found));
    let hidden: Vec<String> = hidden.collect();
    let advice = "Slots keep their keys if they migrate, or if they are assigned to the group \
                  that has the keys";
    (!hidden.is_empty())
        .then(|| format!("{}, which clients would not find. {advice}", hidden.join("; ")))
}

/// The keys at risk on one group.
fn hidden_on(
    group: u16,
    assignments: &[Assignment],
    found: &BTreeMap<u16, Option<KeyCensus>>,
) -> Option<String> {
    let keys = |group: u16, slot: u16| Some(found.get(&group)?.as_ref()?.count([slot]).keys);
    let has_more = |assignment: &Assignment| {
        // A group that does not answer may have keys. So the worse case is assumed: this group has
        // one key, and the new group has none.
        let Assignment { slot, new, .. } = *assignment;
        new != 0 && keys(group, slot).unwrap_or(1) > keys(new, slot).unwrap_or(0)
    };
    let others = assignments.iter().filter(|assignment| assignment.new != group);
    let at_risk: Vec<u16> = others
        .filter(|assignment| assignment.old == group || has_more(assignment))
        .map(|assignment| assignment.slot)
        .collect();
    if at_risk.is_empty() {
        return None;
    }
    let slots = slots_text(&at_risk);
    match found.get(&group)?.as_ref().map(|census| census.count(at_risk)) {
        None => Some(format!("group {group} does not answer, and may have keys of slots {slots}")),
        Some(KeyCount { keys: 0, is_complete: true }) => None,
        Some(KeyCount { keys: 0, is_complete: false }) => Some(format!(
            "group {group} is too large to search, and may have keys of slots {slots}"
        )),
        Some(keys) => Some(format!("group {group} has {keys} of slots {slots}")),
    }
}
