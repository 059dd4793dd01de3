//! The prefixes that an operator takes out of joins. No sample can prove that no script uses them, so the
//! search never spreads a prefix by itself.
//!
//! Bounds: the first words of each key, and [`OFFERS_MAX`] prefixes.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::{Search, TRIES_MAX, placed};
use crate::SlotId;
use crate::placement::rule_set::check_size;
use crate::placement::shape::prefixes_of;
use crate::placement::{PlacementRule, RuleError, UseKind, escaped};

/// A prefix is not offered if it has fewer keys in the sample than this, or than a hundredth of the
/// sample: spreading it would gain too little.
const KEYS_MIN: usize = 20;

/// With fewer keys per slot, a prefix counts as spread already.
const KEYS_PER_SLOT_MIN: usize = 16;

const OFFERS_MAX: usize = 12;

/// The keys of the sample with one prefix.
#[derive(Default)]
struct Crowd {
    /// The bytes that the keys would hash without the join.
    names: BTreeSet<Vec<u8>>,
    slots: BTreeSet<SlotId>,
    weight: u64,
}

fn with_spread(rules: &[PlacementRule], prefix: &[u8]) -> Vec<PlacementRule> {
    let mut rules = rules.to_vec();
    rules.iter_mut().for_each(|rule| rule.leave_spread(prefix));
    rules
}

impl Search<'_> {
    pub(super) fn spread(&mut self, prefix: &[u8]) -> Result<(), RuleError> {
        self.rules = self.check_spread(&self.rules, prefix)?;
        Ok(())
    }

    /// Returns `rules` with one more prefix left spread, unless that separates a link. This decides both what
    /// is offered and what is accepted.
    fn check_spread(
        &self,
        rules: &[PlacementRule],
        prefix: &[u8],
    ) -> Result<Vec<PlacementRule>, RuleError> {
        let rules = with_spread(rules, prefix);
        check_size(&rules)?;
        let Some(link) = self.broken_by(&rules) else { return Ok(rules) };
        let reason = match self.usage.scripts.get(&link.command) {
            Some(_) => format!("the script {} uses such keys", link.command),
            None => link.failure(&placed(&rules)),
        };
        Err(RuleError::new(format!("`{}` cannot be spread: {reason}", escaped(prefix))))
    }

    /// The prefixes that would be offered beyond `offered` if the proxies split transactions.
    pub(super) fn spreadable_after_split(mut self, offered: &[(Vec<u8>, u64)]) -> Vec<Vec<u8>> {
        let count = self.links.len();
        self.links.retain(|link| link.kind != UseKind::Splittable);
        if self.links.len() == count {
            return Vec::new();
        }
        let is_new = |prefix: &Vec<u8>| offered.iter().all(|(known, _)| known != prefix);
        self.spreadable().into_iter().map(|(prefix, _)| prefix).filter(is_new).collect()
    }

    /// The widest prefixes that can be spread together.
    pub(super) fn spreadable(&self) -> Vec<(Vec<u8>, u64)> {
        let placement = placed(&self.rules);
        let mut all = BTreeMap::<Vec<u8>, Crowd>::new();
        let spreadable_joins = Vec::from_iter(
            self.rules.iter().filter(|rule| rule.is_join() && self.framework_of(rule).is_none()),
        );
        for key in self.stored {
            let slot = placement.of(key.database).slot_of(&key.name);
            placement.of(key.database).trace(&key.name, |rule, bytes| {
                if !spreadable_joins.contains(&rule) {
                    return;
                }
                for prefix in prefixes_of(bytes, rule.beginning().len()) {
                    let Crowd { names, slots, weight } = all.entry(prefix.to_vec()).or_default();
                    names.insert(bytes.to_vec());
                    slots.insert(slot);
                    *weight = weight.saturating_add(key.weight);
                }
            });
        }
        all.retain(|_, crowd| {
            crowd.names.len()
                >= KEYS_MIN.max(self.stored.len() / 100).max(KEYS_PER_SLOT_MIN * crowd.slots.len())
        });
        let mut candidates =
            Vec::from_iter(all.into_iter().map(|(prefix, crowd)| (prefix, crowd.weight)));
        candidates.sort_by_key(|(prefix, weight)| (Reverse(*weight), prefix.len()));
        let mut rules = self.rules.clone();
        let mut offers = Vec::new();
        for (prefix, weight) in candidates.into_iter().take(TRIES_MAX) {
            if offers.len() < OFFERS_MAX
                && let Ok(spread) = self.check_spread(&rules, &prefix)
                && spread != rules
            {
                rules = spread;
                offers.push((prefix, weight));
            }
        }
        offers
    }
}
