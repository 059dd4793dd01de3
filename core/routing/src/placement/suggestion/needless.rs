//! Finds the joins that no record needs any more, such as that of a database after the text of its script is known.
//!
//! Only an operator removes them, because the records may have gaps (INVARIANT J-1). Rules that are not joins
//! are never reported.
//!
//! Pure. Bounds: one search for each join of a whole database.

use serde::{Deserialize, Serialize};

use super::{Evidence, Search, placed, without};
use crate::placement::rule_set::check_size;
use crate::placement::{KeyLink, PlacementRule, UseKind};

/// A join that can be removed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NeedlessRule {
    /// The join.
    pub rule: PlacementRule,
    /// The narrower joins that must be added first. They move no key of its database while it exists.
    pub replacements: Vec<PlacementRule>,
}

/// The needless joins among rules that keep all records together. They can be removed in this order.
#[must_use]
pub fn needless_rules(current: &[PlacementRule], evidence: Evidence<'_>) -> Vec<NeedlessRule> {
    let mut search = Search::new(current, evidence);
    let mut needless = Vec::new();
    for rule in current.iter().filter(|rule| rule.is_join() && rule.width() > 0) {
        if let Some(replacements) = search.replace_by_narrower(rule) {
            needless.push(NeedlessRule { rule: rule.clone(), replacements });
        }
    }
    // An operator may have added a narrow join to keep transactions atomic.
    let splittable = evidence.usage.links.iter().filter(|link| link.kind == UseKind::Splittable);
    search.links.extend(splittable.cloned());
    for rule in current.iter().filter(|rule| rule.is_join() && rule.width() == 0) {
        // The joins of a preset stay: they also cover rare tasks of the framework, which may not
        // have been recorded.
        if search.framework_of(rule).is_none() && search.remove_if_unused(rule) {
            needless.push(NeedlessRule { rule: rule.clone(), replacements: Vec::new() });
        }
    }
    needless
}

impl Search<'_> {
    fn place_of(&self, rule: &PlacementRule) -> Option<usize> {
        self.rules.iter().position(|known| known == rule)
    }

    /// Replaces the join of a database by the narrower ones that the links need, and returns them. `None` if
    /// the wide join is needed.
    fn replace_by_narrower(&mut self, wide: &PlacementRule) -> Option<Vec<PlacementRule>> {
        let others = without(&self.rules, self.place_of(wide)?);
        let mut narrower = Search { rules: others.clone(), kept: others.len(), ..self.clone() };
        narrower.add_joins();
        let replacements = narrower.rules.strip_prefix(&others[..])?.to_vec();
        let has_room = check_size(&[&self.rules[..], &replacements].concat()).is_ok();
        if !has_room || replacements.iter().any(|rule| rule.width() > 0) {
            return None;
        }
        self.rules = narrower.rules;
        Some(replacements)
    }

    /// Removes a narrow join if no link uses it. A join that is only hidden by the join of a database stays,
    /// so that its keys can be spread.
    fn remove_if_unused(&mut self, narrow: &PlacementRule) -> bool {
        let Some(place) = self.place_of(narrow) else { return false };
        let others = without(&self.rules, place);
        let narrow_ones = |rules: &[PlacementRule]| -> Vec<PlacementRule> {
            rules.iter().filter(|rule| rule.width() == 0).cloned().collect()
        };
        let is_used = separates(&self.links, &self.rules, &others)
            || separates(&self.links, &narrow_ones(&self.rules), &narrow_ones(&others));
        if !is_used {
            self.rules = others;
        }
        !is_used
    }
}

/// Whether a change of the rules separates a link.
fn separates(links: &[KeyLink], before: &[PlacementRule], after: &[PlacementRule]) -> bool {
    let before = placed(before);
    let after = placed(after);
    links.iter().any(|link| link.is_apart(&after) && !link.is_apart(&before))
}
