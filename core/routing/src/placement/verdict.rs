//! Whether the recorded requests work with several servers.
//!
//! Pure. Bounds: [`NAMED_MAX`] examples of each kind.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::needs::ScriptNeeds;
use super::script::ALL_DATABASES;
use super::{KeyLink, KeyUsage, Placement, ScriptUse, UseKind};

const NAMED_MAX: usize = 8;

/// Whether the recorded requests work with several servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UsageVerdict {
    /// All recorded requests work.
    Ready,
    /// No request is known to fail, but the records are incomplete.
    #[default]
    Unknown,
    /// Some requests fail.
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
    /// What the verdict takes for granted.
    pub assumed: Vec<String>,
}

impl KeyUsage {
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
        let needs = self.script_needs(placement);
        unknown.extend(self.gaps_of_scripts(&needs, placement));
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
        Judgement { verdict, failing, unknown, assumed: shortened(needs.assumed.into_iter()) }
    }

    /// The scripts that lack a rule or an observation.
    fn gaps_of_scripts(&self, needs: &ScriptNeeds, placement: &Placement) -> Vec<String> {
        let all = needs.links.iter().chain(&needs.doubtful);
        let unmet: BTreeSet<_> =
            all.filter(|link| link.is_apart(placement)).map(|link| &link.command).collect();
        let gap_of = |(name, script): (&String, &ScriptUse)| {
            let gap = if unmet.contains(name) {
                needs.reasons.get(name)?
            } else if script.is_observed {
                return None;
            } else {
                "has not run while the proxy watched its server with MONITOR"
            };
            Some(format!("{} {gap}", script.named(name)))
        };
        let mut gaps = shortened(self.doubted_scripts().filter_map(gap_of));
        if let Some(link) = needs.doubtful.iter().find(|link| link.is_apart(placement)) {
            gaps.push(ways_to_a_text(link.database()));
        }
        gaps
    }
}

/// The advice for a script whose text is unknown. The proxy cannot get the text by itself: only
/// clients have it, and asking for it with NOSCRIPT would break those that never send it.
fn ways_to_a_text(database: u32) -> String {
    let rule = if database == ALL_DATABASES { "*".to_owned() } else { format!("*@{database}") };
    format!(
        "no rule is suggested for a script without its text. Send that through a proxy with SCRIPT \
         LOAD. If the application survives a restart of Redis, SCRIPT FLUSH makes it send all \
         texts. Otherwise `keyway admin placement add '@join:{rule}'` keeps the whole database in \
         one slot"
    )
}

impl ScriptUse {
    fn named(&self, name: &str) -> String {
        if self.key.is_empty() {
            format!("the script {name}")
        } else {
            format!("the script {name} with the key `{}`", self.key)
        }
    }
}

fn shortened(mut all: impl Iterator<Item = String>) -> Vec<String> {
    let mut texts = Vec::from_iter(all.by_ref().take(NAMED_MAX));
    texts.extend(Some(all.count()).filter(|more| *more > 0).map(|more| format!("and {more} more")));
    texts
}

impl KeyLink {
    /// What happens to the requests of this link if a placement separates their keys.
    #[must_use]
    pub fn failure(&self, placement: &Placement) -> String {
        let keys = self.separated(placement).unwrap_or_else(|| self.example.clone());
        let [first, second] = keys.each_ref().map(|key| key.escape_ascii());
        let command = &self.command;
        let upper = self.command.to_uppercase();
        match self.kind {
            _ if self.is_search() => format!(
                "{upper} would get an error, because an index needs all keys of database 0 in one \
                 slot"
            ),
            UseKind::Undeclared => {
                let declared =
                    if keys[0].is_empty() { "no key".to_owned() } else { format!("`{first}`") };
                format!(
                    "the script {command} declares {declared} and also uses `{second}`: it \
                     would read and write that key on the wrong server, without an error"
                )
            }
            UseKind::Splittable => format!(
                "a transaction with `{first}` and `{second}` would get CROSSSLOT unless it is split"
            ),
            _ if command == "exec" => format!(
                "a transaction with `{first}` and `{second}` would get CROSSSLOT, and is not \
                 safe to split"
            ),
            UseKind::Declared | UseKind::Atomic => format!(
                "{upper} with `{first}` and `{second}` would get an error, such as CROSSSLOT"
            ),
        }
    }
}
