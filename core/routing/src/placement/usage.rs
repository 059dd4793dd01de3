//! What proxies have recorded about the keys of their clients, and whether these clients work with several servers.
//!
//! Pure. Bounds: those of `links.rs`; [`SCRIPTS_MAX`]; [`NAMED_MAX`] examples of each kind in a judgement.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{KeyLink, KeyLinks, Placement, UseKind};

const SCRIPTS_MAX: usize = 4096;
const NAMED_MAX: usize = 8;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyUsage {
    /// For how long it was recorded.
    pub seconds: u64,
    /// The keys that are used together.
    pub links: Vec<KeyLink>,
    /// The scripts that may use undeclared keys, by their digests, and the functions by their names.
    pub scripts: BTreeMap<String, ScriptUse>,
    /// Requests that need a single server whatever the rules are.
    pub unsolvable: BTreeSet<String>,
    /// The uses for which there was no room.
    pub dropped: u64,
}

/// A script that clients have sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ScriptUse {
    /// A server has shown the keys of a call.
    pub is_observed: bool,
    /// The first key of a call, by which people recognize the script.
    pub key: String,
}

/// Whether the recorded requests work with several servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UsageVerdict {
    /// All of them do.
    Ready,
    /// None is known to fail, but the records are incomplete.
    #[default]
    Unknown,
    /// Some fail.
    NotReady,
}

/// A verdict with its reasons.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Judgement {
    /// The verdict.
    pub verdict: UsageVerdict,
    /// The requests that would fail, each with what would happen.
    pub failing: Vec<String>,
    /// What is missing in the records.
    pub unknown: Vec<String>,
}

impl KeyUsage {
    /// The records of several workers or processes. They have the time of the shortest one.
    pub fn joined(all: impl IntoIterator<Item = Self>) -> Self {
        let (mut sum, mut links, mut seconds) = (Self::default(), KeyLinks::default(), None::<u64>);
        for one in all {
            seconds = Some(seconds.map_or(one.seconds, |least| least.min(one.seconds)));
            one.links.into_iter().for_each(|link| links.add(link));
            sum.unsolvable.extend(one.unsolvable);
            sum.dropped = sum.dropped.saturating_add(one.dropped);
            for (name, script) in one.scripts {
                if let Some(known) = sum.scripts.get_mut(&name) {
                    known.is_observed |= script.is_observed;
                } else if sum.scripts.len() < SCRIPTS_MAX {
                    sum.scripts.insert(name, script);
                } else {
                    sum.dropped = sum.dropped.saturating_add(1);
                }
            }
        }
        let dropped = sum.dropped.saturating_add(links.dropped);
        Self {
            seconds: seconds.unwrap_or(0),
            links: links.iter().cloned().collect(),
            dropped,
            ..sum
        }
    }

    /// Replays all records. `splits`: all proxies split transactions. `unknown` has the gaps that the caller knows.
    #[must_use]
    pub fn judge(
        &self,
        placement: &Placement,
        splits: bool,
        mut unknown: Vec<String>,
    ) -> Judgement {
        let counts = |link: &&KeyLink| {
            !(splits && link.kind == UseKind::Splittable) && link.is_apart(placement)
        };
        let mut apart = Vec::from_iter(self.links.iter().filter(counts));
        apart.sort_by_key(|link| (link.kind, Reverse(link.calls)));
        let mut named = BTreeSet::new();
        apart.retain(|link| named.insert((link.kind, &link.command)));
        let mut failing = shortened(apart.iter().map(|link| link.failure(placement)));
        failing.extend(shortened(self.unsolvable.iter().cloned()));
        let unobserved = self.scripts.iter().filter(|(_, script)| !script.is_observed);
        unknown.extend(shortened(unobserved.map(|(name, ScriptUse { key, .. })| {
            let key = if key.is_empty() { String::new() } else { format!(" with the key `{key}`") };
            format!(
                "the script {name}{key} has not run while the proxy watched its server with MONITOR"
            )
        })));
        unknown.extend((self.dropped > 0).then(|| {
            format!(
                "{} samples were dropped, because there are too many kinds of keys or scripts",
                self.dropped
            )
        }));
        let verdict = match (failing.is_empty(), unknown.is_empty()) {
            (false, _) => UsageVerdict::NotReady,
            (true, false) => UsageVerdict::Unknown,
            (true, true) => UsageVerdict::Ready,
        };
        Judgement { verdict, failing, unknown }
    }
}

fn shortened(mut all: impl Iterator<Item = String>) -> Vec<String> {
    let mut texts = Vec::from_iter(all.by_ref().take(NAMED_MAX));
    texts.extend(Some(all.count()).filter(|more| *more > 0).map(|more| format!("and {more} more")));
    texts
}

impl KeyLink {
    /// What happens to its requests if a placement separates their keys.
    #[must_use]
    pub fn failure(&self, placement: &Placement) -> String {
        let keys = self.separated(placement).unwrap_or_else(|| self.example.clone());
        let [first, second] = keys.each_ref().map(|key| key.escape_ascii());
        let (command, upper) = (&self.command, self.command.to_uppercase());
        match self.kind {
            UseKind::Undeclared => {
                let declared =
                    if keys[0].is_empty() { "no key".to_owned() } else { format!("`{first}`") };
                format!(
                    "the script {command} declares {declared} and also uses `{second}`: it would read and write that key on the wrong server, without an error"
                )
            }
            UseKind::Splittable => format!(
                "a transaction with `{first}` and `{second}` would get CROSSSLOT unless it is split"
            ),
            _ if command == "exec" => format!(
                "a transaction with `{first}` and `{second}` would get CROSSSLOT, and is not safe to split"
            ),
            UseKind::Declared | UseKind::Atomic => format!(
                "{upper} with `{first}` and `{second}` would get an error, such as CROSSSLOT"
            ),
        }
    }
}
