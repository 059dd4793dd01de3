//! Finds few rules that put the keys of requests into one slot each.
//!
//! The presets of known frameworks come first. For any other request, the first of these that works is chosen:
//!
//! | its keys                        | example                      | rules                              |
//! |---------------------------------|------------------------------|------------------------------------|
//! | have the same id                | `cart:7:items`, `user:7`     | `cart:{*}:*`, `user:{*}`           |
//! | begin alike                     | `jobs:todo`, `jobs:done`     | `jobs:*`                           |
//! | begin with names                | `todo`, `lock:3`             | `todo`, `lock:*=todo`              |
//! | are anything else               | `1f3a9c00e2`, `todo`         | `*@2`, but nothing in database 0   |
//!
//! A transaction that can be split needs no rule: such keys are mostly those of a cache, and should stay spread.
//!
//! Pure. Bounds: [`SUGGESTED_MAX`] rules besides presets.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::{PRESETS, Placement, PlacementRule, RuleEdit, escaped};
use crate::KeySpace;

const SUGGESTED_MAX: usize = 16;

/// The bytes between the segments of a key.
const SEPARATORS: &[u8] = b":./|#";

/// The shortest segment with letters and digits that counts as an id.
const ID_BYTES_MIN: usize = 8;

/// Keys that were used together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsedKeys {
    /// The command; `exec` for a transaction.
    pub command: String,
    /// The database of the keys.
    pub database: u32,
    /// Those of one request, which stands for all with the same [shape](shape_of).
    pub keys: Vec<Vec<u8>>,
    /// The number of these requests.
    pub calls: u64,
    /// It is a transaction that `cross_slot_transactions = "split"` allows.
    pub can_split: bool,
}

impl UsedKeys {
    /// Whether its keys are in several slots.
    #[must_use]
    pub fn is_apart(&self, placement: &Placement) -> bool {
        let mut slots = self.keys.iter().map(|key| placement.of(self.database).slot_of(key));
        slots.next().is_some_and(|first| slots.any(|slot| slot != first))
    }
}

/// A new rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuggestedRule {
    /// The rule.
    pub rule: PlacementRule,
    /// The framework whose preset has it.
    pub framework: Option<&'static str>,
}

/// The result of [`suggest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Suggestion {
    /// The rules to add, in order.
    pub rules: Vec<SuggestedRule>,
    /// Requests whose keys stay in several slots with them, the most frequent first.
    pub apart: Vec<UsedKeys>,
}

/// A number that is equal for keys which differ only in their ids.
#[must_use]
pub fn shape_of(key: &[u8]) -> u64 {
    let names = segments(key).filter(|segment| !is_id(segment)).flatten();
    names.fold(0, |hash: u64, byte| hash.wrapping_mul(131).wrapping_add(u64::from(*byte)))
}

fn segments(key: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    key.split(|byte| SEPARATORS.contains(byte))
}

fn is_id(segment: &[u8]) -> bool {
    let digits = segment.iter().filter(|byte| byte.is_ascii_digit()).count();
    digits > 0 && (digits == segment.len() || segment.len() >= ID_BYTES_MIN)
}

/// See the module.
#[must_use]
pub fn suggest(current: &[PlacementRule], uses: &[UsedKeys]) -> Suggestion {
    let placed = |rules: &[SuggestedRule]| {
        let add = rules.iter().map(|one| one.rule.clone()).collect();
        let all = RuleEdit { add, ..RuleEdit::default() }.applied_to(current).ok()?;
        Some(Placement::new(KeySpace::Codis, &all))
    };
    let (mut rules, mut placement) = (Vec::new(), Placement::new(KeySpace::Codis, current));
    let mut uses: Vec<&UsedKeys> = uses.iter().collect();
    uses.sort_by_key(|one| Reverse(one.calls));
    for preset in &PRESETS {
        let signs = preset.signs();
        let keys = uses.iter().filter(|one| one.is_apart(&placement)).flat_map(|one| &one.keys);
        if keys.into_iter().any(|key| signs.iter().any(|sign| sign.matches(0, key))) {
            let new =
                preset.rules().map(|rule| SuggestedRule { rule, framework: Some(preset.title) });
            let all = joined(&rules, new.filter(|one| !current.contains(&one.rule)));
            if let Some(with_preset) = placed(&all) {
                (rules, placement) = (all, with_preset);
            }
        }
    }
    for one in uses.iter().filter(|one| !one.can_split) {
        let own = rules.iter().filter(|rule| rule.framework.is_none()).count();
        if own >= SUGGESTED_MAX || !one.is_apart(&placement) {
            continue;
        }
        let spoils =
            |new: &Placement| uses.iter().any(|it| !it.is_apart(&placement) && it.is_apart(new));
        let mut tried = candidates(one, &rules, &placement)
            .into_iter()
            .filter_map(|all| Some((placed(&all)?, all)));
        if let Some(found) = tried.find(|(new, _)| !one.is_apart(new) && !spoils(new)) {
            (placement, rules) = found;
        }
    }
    Suggestion {
        rules,
        apart: uses.into_iter().filter(|one| one.is_apart(&placement)).cloned().collect(),
    }
}

/// Some rules, and then those of the new ones that are not among them.
fn joined(rules: &[SuggestedRule], new: impl Iterator<Item = SuggestedRule>) -> Vec<SuggestedRule> {
    let mut all = rules.to_vec();
    for one in new {
        if all.iter().all(|known| known.rule != one.rule) {
            all.push(one);
        }
    }
    all
}

/// The lists of rules that may solve a request, in the order of the table of the module.
fn candidates(
    one: &UsedKeys,
    rules: &[SuggestedRule],
    placement: &Placement,
) -> Vec<Vec<SuggestedRule>> {
    let with = |texts: Vec<String>| {
        let new = texts.into_iter().filter_map(|text| text.parse().ok());
        joined(rules, new.map(|rule| SuggestedRule { rule, framework: None }))
    };
    let by_text = [by_id(&one.keys), by_beginning(&one.keys)].into_iter().flatten().map(with);
    let last = (one.database != 0).then(|| with(vec![format!("*@{}", one.database)]));
    by_text.chain(by_names(one, rules, placement)).chain(last).collect()
}

/// The last id that all of these keys have.
pub fn common_id<K: AsRef<[u8]>>(keys: &[K]) -> Option<&[u8]> {
    let is_common =
        |id: &&[u8]| is_id(id) && keys.iter().all(|key| segments(key.as_ref()).any(|it| it == *id));
    segments(keys.first()?.as_ref()).rfind(is_common)
}

fn by_id(keys: &[Vec<u8>]) -> Option<Vec<String>> {
    let id = common_id(keys)?;
    let pattern = |key: &Vec<u8>| {
        let mut text = String::new();
        for piece in key.split_inclusive(|byte| SEPARATORS.contains(byte)) {
            let segment = segments(piece).next()?;
            let separator = escaped(piece.get(segment.len()..)?);
            match segment {
                // Such a rule would match nearly all keys.
                _ if is_id(segment) && text.is_empty() => return None,
                _ if segment == id && separator.is_empty() => return Some(text + "{*}"),
                _ if segment == id => return Some(format!("{text}{{*}}{separator}*")),
                _ if is_id(segment) => text += &format!("*{separator}"),
                _ => text += &escaped(piece),
            }
        }
        None
    };
    let mut patterns: Vec<String> = keys.iter().map(pattern).collect::<Option<_>>()?;
    // `user:{*}` also matches the keys of `user:{*}:*`.
    patterns.sort_by_key(|pattern| Reverse(pattern.len()));
    Some(patterns)
}

fn by_beginning(keys: &[Vec<u8>]) -> Option<Vec<String>> {
    let name = name_of(keys.first()?);
    let mut ends = (1..=name.len()).rev().filter_map(|end| name.get(..end));
    let is_common = |beginning: &&[u8]| {
        beginning.last().is_some_and(|last| SEPARATORS.contains(last))
            && keys.iter().all(|key| key.starts_with(beginning))
    };
    Some(vec![escaped(ends.find(is_common)?) + "*"])
}

/// The beginning of a key before its first id, or all of it. A name can be joined to an id by `-` or `_`.
fn name_of(key: &[u8]) -> &[u8] {
    let mut start = 0;
    for segment in segments(key) {
        if is_id(segment) {
            let letters = segment.split(u8::is_ascii_digit).next().unwrap_or_default();
            let name = letters.iter().rposition(|byte| b"-_".contains(byte)).map_or(0, |at| at + 1);
            return key.get(..start + name).unwrap_or_default();
        }
        start += segment.len() + 1;
    }
    key
}

/// All keys get the tag of the first one that has a rule. Suggested rules with the tag of another one get it, too.
fn by_names(
    one: &UsedKeys,
    rules: &[SuggestedRule],
    placement: &Placement,
) -> Option<Vec<SuggestedRule>> {
    let (mut tags, mut new) = (Vec::new(), Vec::<PlacementRule>::new());
    for key in &one.keys {
        match placement.of(one.database).rule_of(key) {
            Some(rule) => tags.push(rule.fixed_tag()?),
            None => {
                let name = Some(name_of(key)).filter(|name| !name.is_empty())?;
                new.push((escaped(name) + if name == key { "" } else { "*" }).parse().ok()?);
            }
        }
    }
    let tag = tags.first().copied().or_else(|| new.first()?.fixed_tag())?.to_vec();
    let with_tag = |one: &SuggestedRule| match one.rule.fixed_tag() {
        Some(own) if tags.contains(&own) => {
            SuggestedRule { rule: one.rule.clone().with_tag(&tag), ..*one }
        }
        _ => one.clone(),
    };
    let new =
        new.into_iter().map(|rule| SuggestedRule { rule: rule.with_tag(&tag), framework: None });
    Some(joined(&rules.iter().map(with_tag).collect::<Vec<_>>(), new))
}
