//! Widens and joins rules until they keep all links together. This always succeeds, because one rule can take all keys.

use std::collections::{BTreeMap, BTreeSet};

use super::{Search, SuggestedRule, fit, look_of, placed, without_unreachable};
use crate::placement::links::widen;
use crate::placement::shape::{
    KeyShape, common_len, first_word, halves, has_digit, is_separator, starts,
};
use crate::placement::{KeyLink, PlacementRule};

/// With more namespaces than this, they are probably ids.
const NAMESPACES_MAX: usize = 24;

/// If more rules than this were needed only once each, the next request probably needs another one.
pub(super) const SINGLE_USE_RULES_MAX: usize = 7;

/// Each step adds, widens or joins a rule, so far fewer are needed.
const STEPS_MAX: usize = 512;

/// A word that was used less often may be an id that has not varied yet.
pub(super) const NAME_CALLS_MIN: u64 = 4;

/// Where the first word of a key begins.
fn root_of(key: &[u8]) -> usize {
    key.iter().take_while(|byte| is_separator(**byte)).count()
}

/// The beginning of a key up to its second word.
pub(super) fn namespace_of(key: &[u8]) -> Option<&[u8]> {
    starts(key).find(|at| *at > root_of(key)).map(|at| halves(key, at).0)
}

/// The first word of a key, without the number in `user17`.
fn name_of(key: &[u8]) -> &[u8] {
    first_word(halves(namespace_of(key).unwrap_or(key), root_of(key)).1)
}

/// The rule for the namespace of some keys.
fn zone_of(shape: &KeyShape) -> PlacementRule {
    match namespace_of(&shape.head) {
        Some(namespace) => PlacementRule::together(&[namespace, b""]),
        None if shape.head.is_empty() && shape.tail.is_empty() => {
            PlacementRule::of_database(shape.database)
        }
        None if shape.middle.is_none() => PlacementRule::together(&[&shape.head]),
        None => PlacementRule::together(&[&shape.head, &shape.tail]),
    }
}

impl Search<'_> {
    /// Lets the first word of keys vary if many others look like it. A rule for its namespace would only cover one id.
    pub(super) fn doubt_first_words(&mut self) {
        let placement = placed(&self.rules);
        let mut calls: BTreeMap<Vec<u8>, u64> = BTreeMap::new();
        let mut shared: BTreeMap<_, BTreeSet<Vec<u8>>> = BTreeMap::new();
        let rests = |[one, other]: &[KeyShape; 2]| {
            let len = common_len(&one.head, &other.head);
            (name_of(&one.head) == name_of(&other.head))
                .then(|| [one, other].map(|it| halves(&it.head, len).1.to_vec()))
        };
        for link in self.links.iter().filter(|link| link.is_apart(&placement)) {
            for shape in &link.shapes {
                let sum = calls.entry(name_of(&shape.head).to_vec()).or_default();
                *sum = sum.saturating_add(link.calls);
            }
            rests(&link.shapes).map(|rests| {
                shared.entry(rests).or_default().insert(name_of(&link.shapes[0].head).to_vec())
            });
        }
        let stored = BTreeSet::from_iter(self.stored.iter().map(|(_, key)| name_of(key)));
        let is_id = |(word, count): &(&Vec<u8>, &u64)| {
            let is_alike = |other: &[u8]| look_of(other) == look_of(word);
            let used = calls
                .iter()
                .filter(|(other, count)| {
                    if has_digit(word) {
                        has_digit(other)
                    } else {
                        is_alike(other) && **count < NAME_CALLS_MIN
                    }
                })
                .count();
            let stored = stored.iter().filter(|other| is_alike(other)).count();
            let has_peers = if has_digit(word) {
                used >= 3 || stored >= 8
            } else {
                **count < NAME_CALLS_MIN && (used >= 12 || stored >= 64)
            };
            !word.is_empty()
                && (has_peers
                    || shared.values().any(|words| words.len() >= 4 && words.contains(*word)))
        };
        let ids = BTreeSet::from_iter(calls.iter().filter(is_id).map(|(word, _)| &word[..]));
        for link in self.links.iter_mut().filter(|link| link.is_apart(&placement)) {
            let ([one, other], is_exact) = (&link.shapes, link.is_exact());
            // What follows the part that both have is a name, unless it has a number.
            let common = halves(&one.head, common_len(&one.head, &other.head))
                .0
                .iter()
                .rposition(|byte| is_separator(*byte));
            let ends = link.shapes.each_ref().map(|shape| {
                let tail = common
                    .filter(|at| is_exact && *at >= root_of(&shape.head))
                    .map(|at| halves(&shape.head, at).1);
                let tail = tail.filter(|_| {
                    rests(&link.shapes)
                        .and_then(|it| shared.get(&it))
                        .is_some_and(|words| words.len() > 1)
                });
                ids.contains(name_of(&shape.head)).then(|| {
                    (root_of(&shape.head), tail.filter(|it| !has_digit(it)).map_or(0, <[u8]>::len))
                })
            });
            widen(link, ends);
        }
    }

    /// Uses namespaces, or else databases, or else one slot for all keys.
    pub(super) fn widen(&mut self) {
        let first = self.rules.clone();
        let zones: [fn(&KeyShape) -> PlacementRule; 2] =
            [zone_of, |shape| PlacementRule::of_database(shape.database)];
        for zone in zones {
            if self.widen_with(zone).is_some() && self.single_use_rules() <= SINGLE_USE_RULES_MAX {
                return;
            }
            self.rules.clone_from(&first);
        }
        self.rules = vec![SuggestedRule {
            is_free: false,
            ..SuggestedRule::free(PlacementRule::together(&[b"", b""]))
        }];
    }

    fn single_use_rules(&self) -> usize {
        let has_single_use = |one: &&SuggestedRule| {
            let needs_it = |link: &&KeyLink| {
                link.shapes
                    .iter()
                    .zip(&link.example)
                    .any(|(shape, key)| one.rule.matches(shape.database, key))
            };
            one.is_free
                && !one.rule.beginning().is_empty()
                && self.links.iter().filter(needs_it).all(|link| link.calls <= 1)
                && self.links.iter().filter(needs_it).count() <= 2
        };
        self.rules.iter().filter(has_single_use).count()
    }

    fn widen_with(&mut self, zone: fn(&KeyShape) -> PlacementRule) -> Option<()> {
        for _ in 0..STEPS_MAX {
            if !fit(&self.rules)
                || self.rules.iter().filter(|one| one.is_free).count() > NAMESPACES_MAX
            {
                break;
            }
            let placement = placed(&self.rules);
            let found = self
                .links
                .iter()
                .find_map(|link| Some((link.separated(&placement)?, link.shapes.clone())));
            let Some(([first, second], [one, other])) = found else { return Some(()) };
            let (mut kept, mut replaced) =
                (self.fix_tag(&one, &first, zone)?, self.fix_tag(&other, &second, zone)?);
            // The keys of existing rules stay where they are.
            if self.rules.iter().any(|one| !one.is_free && one.rule.fixed_tag() == Some(&replaced))
            {
                std::mem::swap(&mut kept, &mut replaced);
            }
            for one in self.rules.iter_mut().filter(|one| one.rule.fixed_tag() == Some(&replaced)) {
                one.rule = one.rule.clone().with_tag(&kept);
            }
            self.rules = without_unreachable(std::mem::take(&mut self.rules));
        }
        None
    }

    /// Gives a key a rule whose keys all lie together, and returns its tag.
    fn fix_tag(
        &mut self,
        shape: &KeyShape,
        key: &[u8],
        zone: fn(&KeyShape) -> PlacementRule,
    ) -> Option<Vec<u8>> {
        let (place, new) = match self.rule_of(shape.database, key) {
            Some((_, old)) if old.rule.fixed_tag().is_some() => {
                return old.rule.fixed_tag().map(Vec::from);
            }
            Some((place, old)) => {
                let beginning = old.rule.beginning();
                let has_neighbors = self
                    .rules
                    .iter()
                    .skip(place + 1)
                    .any(|later| later.rule.beginning().starts_with(beginning));
                let rule = match () {
                    () if old.rule.is_exception() && old.rule.covers(&zone(shape)) => zone(shape),
                    () if old.rule.is_exception() || has_neighbors || beginning.is_empty() => {
                        old.rule.clone().with_tag(beginning)
                    }
                    () => PlacementRule::together(&[beginning, b""]),
                };
                (place, SuggestedRule { rule, is_free: old.rule.is_exception(), ..*old })
            }
            None => (self.end_for(&zone(shape)), SuggestedRule::free(zone(shape))),
        };
        let tag = new.rule.fixed_tag().map(Vec::from);
        self.rules.insert(place, new);
        tag
    }
}
