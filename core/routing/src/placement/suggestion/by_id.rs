//! Gives each id its own slot, if keys are only used with others of the same id.
//!
//! An id is a word that both keys of a link have, and that differs between links or between stored keys.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::widening::SINGLE_USE_RULES_MAX;
use super::{Search, TRIES_MAX, placed};
use crate::placement::PlacementRule;
use crate::placement::link::{KeyLink, UseKind};
use crate::placement::rule_set::check_size;
use crate::placement::shape::{
    common_len, first_word, halves, has_digit, has_id, is_separator, starts,
};

/// How many different words at one position show an id: in links, or else in stored keys.
const USED_IDS_MIN: usize = 3;
const STORED_IDS_MIN: usize = 16;

/// What precedes the id in both keys.
type Heads = [Vec<u8>; 2];

/// The keys that may have the same ids.
#[derive(Default)]
struct Family {
    /// What precedes and what follows the id.
    ends: BTreeSet<(Vec<u8>, Vec<u8>)>,
    /// The separators that may end the id.
    separators: BTreeSet<u8>,
    /// The ids that were seen. An empty id stands for many.
    ids: BTreeSet<Vec<u8>>,
    /// The indexes of the family's links.
    links: BTreeSet<usize>,
}

impl Family {
    fn heads(&self) -> BTreeSet<&[u8]> {
        self.ends.iter().map(|(head, _)| &head[..]).collect()
    }

    /// The number of different ids. An empty id stands for many, so it gives the highest number.
    fn variety(&self) -> usize {
        if self.ids.contains(&Vec::new()) { usize::MAX } else { self.ids.len() }
    }

    /// The lists of rules to try: the id is the rest of the key, ends at a separator, or ends before a known tail.
    fn forms(&self) -> Vec<Vec<PlacementRule>> {
        // All keys hash the first head and their id, so that a later join can name their namespace.
        let first = self.heads().first().copied().unwrap_or_default();
        let by_id = |literals: &[&[u8]]| PlacementRule::by_id(literals).into_join(first);
        let rules = |separator: Option<u8>| {
            let of_head = |head| {
                separator
                    .map(|separator| by_id(&[head, &[separator], b""]))
                    .into_iter()
                    .chain((head != first).then(|| by_id(&[head, b""])))
            };
            Vec::from_iter(self.heads().into_iter().rev().flat_map(of_head))
        };
        let mut ends = Vec::from_iter(&self.ends);
        ends.sort_by_key(|(head, tail)| Reverse((head.len(), tail.len())));
        let by_tails = ends.iter().all(|(_, tail)| !has_digit(tail) && self.variety() > ends.len());
        let by_tails = by_tails.then(|| {
            let changing = ends.iter().filter(|(head, tail)| head != first || !tail.is_empty());
            Vec::from_iter(changing.map(|(head, tail)| by_id(&[head, tail])))
        });
        if self.heads().contains(&[][..]) {
            return Vec::from_iter(
                by_tails.filter(|rules| rules.iter().all(|rule| rule.width() == 0)),
            );
        }
        let only_separator =
            if self.separators.len() == 1 { self.separators.iter().next().copied() } else { None };
        let usual = self.ends.iter().find_map(|(head, _)| {
            head.last().copied().filter(|byte| self.separators.contains(byte))
        });
        [None]
            .into_iter()
            .chain(usual.into_iter().chain(only_separator).take(1).map(Some))
            .map(rules)
            .chain(by_tails)
            .collect()
    }
}

/// Adds each place at which both keys of a link have the same word.
fn note_ids(families: &mut BTreeMap<Heads, Family>, place: usize, link: &KeyLink) {
    let [one, other] = &link.shapes;
    let mut note = |heads: [&[u8]; 2], tails: [&[u8]; 2], id: &[u8], separator: Option<u8>| {
        let family = families.entry(heads.map(Vec::from)).or_default();
        family.ends.extend(
            heads.into_iter().zip(tails).map(|(head, tail)| (head.to_vec(), tail.to_vec())),
        );
        family
            .separators
            .extend(tails.into_iter().filter_map(|tail| tail.first().copied()).chain(separator));
        family.ids.insert(id.to_vec());
        family.links.insert(place);
    };
    if link.bond.is_same || link.end_of_id().is_some() {
        note(
            [&one.head, &other.head],
            [&one.tail, &other.tail],
            b"",
            if link.bond.is_same { None } else { link.end_of_id() },
        );
    }
    for (head, rest) in starts(&one.head).skip(1).map(|at| halves(&one.head, at)) {
        for (other_head, other_rest) in
            starts(&other.head).skip(1).map(|at| halves(&other.head, at))
        {
            if !first_word(rest).is_empty() && first_word(rest) == first_word(other_rest) {
                let is_end = |at: &usize| {
                    [rest, other_rest]
                        .iter()
                        .all(|rest| rest.get(*at).is_none_or(|byte| is_separator(*byte)))
                };
                let len = (0..=common_len(rest, other_rest)).rfind(is_end).unwrap_or(0);
                note(
                    [head, other_head],
                    [rest, other_rest].map(|rest| halves(rest, len).1),
                    first_word(rest),
                    None,
                );
            }
        }
    }
}

/// Removes the places that probably have another id before them, such as the last one in `{tag:7}tag:7`. Their rules would only
/// cover the recorded ids.
fn drop_heads_with_ids(parts: &mut BTreeMap<Heads, Family>, varying: &BTreeSet<Vec<u8>>) {
    let rare_head = |heads: &Heads| match heads.each_ref().map(|head| varying.contains(head)) {
        [true, false] => Some(heads[1].clone()),
        [false, true] => Some(heads[0].clone()),
        _ => None,
    };
    let are_many =
        BTreeSet::from_iter(parts.keys().filter_map(rare_head)).len() > SINGLE_USE_RULES_MAX;
    let follows_id =
        |head: Vec<u8>| are_many || varying.iter().any(|other| head.starts_with(other));
    parts.retain(|heads, _| {
        !rare_head(heads).is_some_and(follows_id) && !heads.iter().any(|head| has_id(head))
    });
}

impl Search<'_> {
    pub(super) fn spread_by_id(&mut self) {
        for family in self.families().into_iter().take(TRIES_MAX) {
            let links = || family.links.iter().filter_map(|at| self.links.get(*at));
            let works = |rules: &[PlacementRule]| {
                let placement = placed(rules);
                check_size(rules).is_ok() && !links().any(|link| link.is_apart(&placement))
            };
            let forms = family.forms().into_iter();
            if !works(&self.rules)
                && let Some(rules) =
                    forms.map(|new| [self.rules.clone(), new].concat()).find(|rules| works(rules))
            {
                self.rules = rules;
            }
        }
    }

    /// The families of keys, those with the most ids first.
    fn families(&self) -> Vec<Family> {
        let mut parts = BTreeMap::new();
        let placement = placed(&self.rules);
        let is_open =
            |link: &KeyLink| link.kind != UseKind::Undeclared && link.is_apart(&placement);
        for (place, link) in self.links.iter().enumerate().filter(|(_, link)| is_open(link)) {
            note_ids(&mut parts, place, &link.hashed(&placement));
        }
        let mut stored: BTreeMap<&[u8], BTreeSet<&[u8]>> = BTreeMap::new();
        for (head, rest) in
            self.stored.iter().flat_map(|key| starts(&key.name).map(|at| halves(&key.name, at)))
        {
            stored.entry(head).or_default().insert(first_word(rest));
        }
        let varying = BTreeSet::from_iter(
            parts
                .iter()
                .filter(|(_, part)| part.variety() >= USED_IDS_MIN)
                .flat_map(|(heads, _)| heads.clone()),
        );
        drop_heads_with_ids(&mut parts, &varying);
        let mut families: Vec<Family> = Vec::new();
        for (heads, mut part) in parts {
            // A word that the same beginning always has, such as `jobs` in `app:jobs:a` and `app:jobs:b`, is a name.
            let is_stored = |head: &Vec<u8>| {
                heads[0] != heads[1]
                    && stored.get(&head[..]).is_some_and(|words| words.len() >= STORED_IDS_MIN)
            };
            let is_rare =
                part.links.iter().filter_map(|at| self.links.get(*at)).all(|link| link.is_exact());
            if !(heads.iter().any(|head| varying.contains(head))
                || (is_rare && heads.iter().all(is_stored)))
            {
                continue;
            }
            for other in families
                .extract_if(.., |other| other.ends.iter().any(|(head, _)| heads.contains(head)))
            {
                part.ends.extend(other.ends);
                part.separators.extend(other.separators);
                part.ids.extend(other.ids);
                part.links.extend(other.links);
            }
            families.push(part);
        }
        families.sort_by_key(|family| Reverse((family.variety(), family.links.len())));
        families
    }
}
