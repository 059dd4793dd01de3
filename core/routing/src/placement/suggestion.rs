//! Finds joins that keep together all recorded pairs of keys, and all that scripts may use.
//!
//! The search only appends joins. So it separates no keys, however incomplete the records are (INVARIANT J-1).
//!
//! | step                               | example                                    | file           |
//! |------------------------------------|--------------------------------------------|----------------|
//! | presets of known frameworks        | `@join:bull:{*}:*=bull:`                   |                |
//! | the namespaces of scripts          | `@join:limit:*`                            | `widening.rs`  |
//! | one slot for each id               | `@join:total:{*}=cart:`                    | `by_id.rs`     |
//! | namespaces, or else a database     | `@join:app:*`, `@join:*@0`                 | `widening.rs`  |
//! | what the operator leaves spread    | `@join:*@0!cache:`                         | `spreading.rs` |
//! | joins that no record needs         |                                            | `needless.rs`  |
//!
//! A transaction that can be split needs no rule: such keys are mostly those of a cache.
//!
//! Pure. Bounds: [`TRIES_MAX`] candidates for ids and for prefixes, and [`NEEDS_MAX`] reasons for a rule.

mod by_id;
mod needless;
mod spreading;
#[cfg(test)]
mod tests;
mod widening;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::needless::{NeedlessRule, needless_rules};
use super::link::{KeyLink, NEW_WORDS, UseKind};
use super::rule_set::check_size;
use super::{KeyUsage, Placement, PlacementRule, RuleError};
use crate::KeySpace;

const TRIES_MAX: usize = 48;
const NEEDS_MAX: usize = 5;

/// A key of a sample.
#[derive(Clone, Debug)]
pub struct StoredKey {
    /// The database of the key.
    pub database: u32,
    /// The name of the key.
    pub name: Vec<u8>,
    /// How much data the key represents, in any unit.
    pub weight: u64,
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Suggestion {
    /// All rules after the suggestion is applied.
    pub rules: Vec<PlacementRule>,
    /// The rules that the suggestion adds or changes.
    pub new: Vec<SuggestedRule>,
    /// The prefixes that these rules gather although no record needs that, with their weights. The largest comes first.
    pub spreadable: Vec<(Vec<u8>, u64)>,
    /// Further prefixes that could be spread if the proxies split transactions.
    pub spreadable_after_split: Vec<Vec<u8>>,
}

/// What a suggestion is based on, besides the current rules.
#[derive(Clone, Copy, Debug)]
pub struct Evidence<'e> {
    /// The records of the proxies.
    pub usage: &'e KeyUsage,
    /// A sample of the existing keys.
    pub stored: &'e [StoredKey],
    /// All proxies split transactions.
    pub splits: bool,
}

/// A new rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SuggestedRule {
    /// The rule.
    pub rule: PlacementRule,
    /// The framework whose preset has the rule.
    pub framework: Option<&'static str>,
    /// The requests that need the rule, the most frequent first.
    pub needs: Vec<RuleNeed>,
}

/// Requests that need a rule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleNeed {
    /// The command, or the name of the script, as a [`Dismissal`](super::Dismissal) takes it.
    pub command: String,
    /// A description of one such request.
    pub example: String,
    /// How often such requests were recorded.
    pub calls: u64,
}

/// A search in progress.
#[derive(Clone)]
struct Search<'s> {
    usage: &'s KeyUsage,
    stored: &'s [StoredKey],
    splits: bool,
    /// The links that the rules must keep together.
    links: Vec<KeyLink>,
    /// Why scripts need their links.
    reasons: BTreeMap<String, String>,
    rules: Vec<PlacementRule>,
    /// The number of current rules, which come first in `rules`.
    kept: usize,
}

/// The rules that some records need. `spread` has the prefixes that the operator takes out of all joins, also of the current ones.
///
/// # Errors
/// A record needs the keys of a prefix in `spread` to stay together.
pub fn suggest(
    current: &[PlacementRule],
    evidence: Evidence<'_>,
    spread: &[Vec<u8>],
) -> Result<Suggestion, RuleError> {
    let mut search = Search::new(current, evidence);
    search.add_joins();
    // The result offers prefixes to spread. The operator accepts one by passing it in `spread` to a
    // later search, which begins with the rules of this one. So the offers are checked against the
    // links that such a search will have.
    let mut spreading = search.clone();
    spreading.add_needs();
    for prefix in spread {
        spreading.spread(prefix)?;
    }
    search.rules.clone_from(&spreading.rules);
    let new =
        search.rules.iter().enumerate().filter(|(place, rule)| current.get(*place) != Some(rule));
    let new = new
        .map(|(place, rule)| SuggestedRule {
            rule: rule.clone(),
            framework: search.framework_of(rule),
            needs: search.needs_of(place),
        })
        .collect();
    let spreadable = spreading.spreadable();
    let spreadable_after_split = spreading.spreadable_after_split(&spreadable);
    Ok(Suggestion { new, spreadable, spreadable_after_split, rules: search.rules })
}

fn placed(rules: &[PlacementRule]) -> Placement {
    Placement::new(KeySpace::Codis, rules)
}

fn without(rules: &[PlacementRule], place: usize) -> Vec<PlacementRule> {
    rules.iter().enumerate().filter(|(at, _)| *at != place).map(|(_, rule)| rule.clone()).collect()
}

impl<'s> Search<'s> {
    fn new(current: &[PlacementRule], evidence: Evidence<'s>) -> Self {
        let Evidence { usage, stored, splits } = evidence;
        let mut search = Self {
            usage,
            stored,
            splits,
            links: Vec::new(),
            reasons: BTreeMap::new(),
            rules: current.to_vec(),
            kept: current.len(),
        };
        search.add_needs();
        search.links.sort_by_key(|link| (Reverse(link.calls), link.example.clone()));
        search
    }

    /// Adds the links that must be together with the rules so far.
    ///
    /// Transactions that can be split, and scripts without a known text, get no rule of their own. But what the rules give them
    /// already is not taken away, except from transactions that the proxies do split.
    fn add_needs(&mut self) {
        let placement = placed(&self.rules);
        let is_needed = |link: &&KeyLink| {
            link.kind != UseKind::Splittable || (!self.splits && !link.is_apart(&placement))
        };
        self.links.extend(self.usage.links.iter().filter(is_needed).cloned());
        let needs = self.usage.script_needs(&placement);
        self.links.extend(needs.links);
        self.links.extend(needs.doubtful.into_iter().filter(|link| !link.is_apart(&placement)));
        self.reasons = needs.reasons;
    }

    fn add_joins(&mut self) {
        self.add_presets();
        self.doubt_first_words();
        // First the links of scripts, except those that stand for a whole database: their second
        // key is just an invented word.
        self.widen(|link| {
            link.kind == UseKind::Undeclared && !NEW_WORDS.contains(&&link.example[1][..])
        });
        self.spread_by_id();
        self.widen(|_| true);
        self.remove_needless();
    }

    fn add_presets(&mut self) {
        for preset in self.usage.frameworks() {
            let placement = placed(&self.rules);
            let rules = Vec::from_iter(preset.rules());
            let is_own = |link: &&KeyLink| {
                link.example.iter().any(|key| rules.iter().any(|rule| rule.matches(0, key)))
            };
            if self
                .usage
                .links
                .iter()
                .chain(&self.links)
                .filter(is_own)
                .any(|link| link.is_apart(&placement))
            {
                let new =
                    preset.joins().filter(|join| !self.rules.iter().any(|rule| rule.covers(join)));
                let all = Vec::from_iter(self.rules.iter().cloned().chain(new));
                if check_size(&all).is_ok() {
                    self.rules = all;
                }
            }
        }
    }

    fn framework_of(&self, rule: &PlacementRule) -> Option<&'static str> {
        // A rule with a width above 0 matches a whole database, and so covers every preset.
        let has_it = |preset: &&super::Preset| {
            preset.joins().any(|join| join == *rule || (rule.width() == 0 && rule.covers(&join)))
        };
        self.usage.frameworks().into_iter().find(has_it).map(|preset| preset.title)
    }

    /// A link that these rules separate.
    fn broken_by(&self, rules: &[PlacementRule]) -> Option<&KeyLink> {
        let placement = placed(rules);
        self.links.iter().find(|link| link.is_apart(&placement))
    }

    /// Removes new rules whose keys a later one takes. The rules for presets and ids stay beside a join of a
    /// whole database, so that the operator can spread their keys.
    fn remove_needless(&mut self) {
        for place in (self.kept..self.rules.len()).rev() {
            let (Some(rule), others) = (self.rules.get(place), without(&self.rules, place)) else {
                continue;
            };
            let example = rule.example(NEW_WORDS[0]);
            // What is hashed for an example key of the rule, ignoring the rules for whole
            // databases. If that is the same without the rule, another narrow rule takes its keys.
            let hashed = |rules: &[PlacementRule]| {
                let narrow = Vec::from_iter(rules.iter().filter(|rule| rule.width() == 0).cloned());
                placed(&narrow).of(0_u32).hashed(&example).into_owned()
            };
            let is_plain_namespace =
                rule.fixed_tag().is_some() && self.framework_of(rule).is_none();
            if (is_plain_namespace || hashed(&others) == hashed(&self.rules))
                && self.broken_by(&others).is_none()
            {
                self.rules = others;
            }
        }
    }

    /// The links that come apart without a rule, or else the links to whose keys the rule applies.
    fn needs_of(&self, place: usize) -> Vec<RuleNeed> {
        let with = placed(&self.rules);
        let without = placed(&without(&self.rules, place));
        let mut links = Vec::from_iter(self.links.iter().filter(|link| link.is_apart(&without)));
        if links.is_empty()
            && let Some(rule) = self.rules.get(place)
        {
            links.extend(self.usage.links.iter().chain(&self.links).filter(|link| {
                link.example.iter().any(|key| with.of(link.database()).applies(rule, key))
            }));
        }
        // A request with three keys is in two links, which begin with the same key. To count it
        // once, only the highest count for each first key is kept.
        let mut by_command = BTreeMap::<_, (&KeyLink, BTreeMap<_, u64>)>::new();
        for link in links {
            let calls = by_command
                .entry(&link.command)
                .or_insert_with(|| (link, BTreeMap::new()))
                .1
                .entry(&link.shapes[0])
                .or_default();
            *calls = link.calls.max(*calls);
        }
        let mut needs = Vec::from_iter(by_command.into_iter().map(|(command, (link, calls))| {
            let calls = match self.usage.scripts.get(command) {
                Some(script) => script.calls,
                None => calls.into_values().fold(0, u64::saturating_add),
            };
            RuleNeed { command: command.clone(), example: self.in_words(link), calls }
        }));
        needs.sort_by_key(|need| Reverse(need.calls));
        needs.truncate(NEEDS_MAX);
        needs
    }

    /// What the requests of a link do.
    fn in_words(&self, link: &KeyLink) -> String {
        let command = &link.command;
        let [first, second] = link.example.each_ref().map(|key| key.escape_ascii());
        if let Some(reason) = self.reasons.get(command) {
            format!("the script {command} with `{first}` {reason}")
        } else if link.kind == UseKind::Undeclared {
            format!("the script {command} with `{first}` was seen to use `{second}`")
        } else if link.is_search() {
            format!("{} uses an index, which may have any key", command.to_uppercase())
        } else {
            format!("{} with `{first}` and `{second}`", command.to_uppercase())
        }
    }
}
