//! Whether the slots of a backup fit the keys on its servers. Slots may have migrated since the backup was
//! saved.

use std::collections::BTreeMap;

use coordinator::codis3::{ActionState, Slot};

use super::censuses;
use crate::control::Control;
use crate::product::{Product, slots_text};

/// A run of consecutive empty slots is suspect if its probability is below this value.
const CHANCE_MIN: f64 = 1e-9;

/// What the keys say about a table.
#[derive(Debug, Default)]
pub(crate) struct KeyEvidence {
    /// The slots whose keys are in another group, by that group. Under 0 are the slots whose keys seem to be
    /// in no group of the table.
    pub(crate) moved: BTreeMap<u16, Vec<u16>>,
    /// The slots that have keys both in their own group and in another group.
    pub(crate) disputed: Vec<u16>,
    /// What cannot be checked.
    pub(crate) doubts: Vec<String>,
}

impl KeyEvidence {
    pub(crate) async fn of(control: &Control, product: &Product) -> Self {
        let found = censuses(control, product).await;
        let mut evidence = Self::default();
        for (group, _) in found.iter().filter(|(_, census)| census.is_none()) {
            evidence
                .doubts
                .push(format!("group {group} does not answer, so its keys cannot be checked"));
        }
        let keys = |group: u16, slot: u16| Some(found.get(&group)?.as_ref()?.count([slot]).keys);
        let mut checked = Vec::new();
        for Slot { id, group_id, .. } in product.slots().iter().filter(|slot| {
            slot.action.state == ActionState::Nothing || slot.action.state == ActionState::Pending
        }) {
            let Some(own) = keys(*group_id, *id) else { continue };
            let others = found.keys().filter(|group| *group != group_id);
            let (most, group) = others
                .filter_map(|group| Some((keys(*group, *id)?, *group)))
                .max()
                .unwrap_or_default();
            match (own, most) {
                (_, 0) => {}
                (0, _) => evidence.moved.entry(group).or_default().push(*id),
                _ => evidence.disputed.push(*id),
            }
            checked.push((*id, own == 0 && most == 0));
        }

        evidence
            .moved
            .extend(Some((0, unlikely_gaps(&checked))).filter(|(_, slots)| !slots.is_empty()));
        evidence
    }

    /// Where the keys of the moved slots are. Empty: no slot has moved.
    pub(crate) fn text(&self) -> String {
        let text = |(group, slots): (&u16, &Vec<u16>)| match group {
            0 => format!(
                "slots {} have no keys, so they may belong to a group that the backup lacks",
                slots_text(slots)
            ),
            _ => format!("the keys of slots {} are in group {group}", slots_text(slots)),
        };
        let disputed = (!self.disputed.is_empty()).then(|| {
            format!(
                "two groups have keys of slots {}, because of a migration, or of a placement \
                 rule that the backup lacks",
                slots_text(&self.disputed)
            )
        });
        Vec::from_iter(self.moved.iter().map(text).chain(disputed)).join("; ")
    }
}

/// The runs of consecutive empty slots that the hash function does not explain. `slots` says of each slot
/// whether it is empty.
fn unlikely_gaps(slots: &[(u16, bool)]) -> Vec<u16> {
    let number = |count: usize| f64::from(u16::try_from(count).unwrap_or(u16::MAX));
    // If keys are spread evenly, each slot is empty with this chance, and a run of n slots with its
    // nth power.
    let chance =
        number(slots.iter().filter(|(_, is_empty)| *is_empty).count()) / number(slots.len());
    let runs = slots.split(|(_, is_empty)| !is_empty);
    runs.filter(|run| chance.powf(number(run.len())) < CHANCE_MIN)
        .flatten()
        .map(|(slot, _)| *slot)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gap_between_many_keys_is_suspect() {
        let gaps = |is_empty: fn(u16) -> bool| {
            unlikely_gaps(&Vec::from_iter((0..1024).map(|slot| (slot, is_empty(slot)))))
        };
        assert_eq!(gaps(|slot| slot < 64 || slot % 7 == 3), Vec::from_iter(0..64));
        assert!(
            gaps(|_| true).is_empty()
                && gaps(|_| false).is_empty()
                && gaps(|slot| slot % 200 > 0).is_empty()
        );
    }
}
