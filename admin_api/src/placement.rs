//! Placement rules in the admin APIs of proxies and dashboards.

use routing::placement::{PlacementRule, RuleEdit, RuleSet, UsedKeys};
use serde::{Deserialize, Serialize};

use crate::readiness::{OtherClient, UnreadyCommand};

/// The path of a proxy's [`PlacementReport`], and of the request that sets its rules.
pub const PLACEMENT_PATH: &str = "placement/{xauth}";

/// Each request of this version has this header. A proxy with rules takes no slots from programs without it.
pub const KNOWS_RULES_HEADER: &str = "x-keyway-knows-placement";

/// Why a proxy refuses requests about rules.
pub const NO_RULES: &str =
    "it is a codis-proxy or an earlier version of Keyway, which know no placement rules";

/// The rules of a proxy, and what its clients need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementReport {
    /// Its rules.
    pub placement: RuleSet,
    /// Requests whose keys are in several slots.
    pub uses: Vec<UsedKeys>,
    /// Whether it splits transactions.
    pub splits_transactions: bool,
}

/// A request to a proxy that changes the rules of several ones, or suggests rules for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementRequest {
    /// The change.
    #[serde(flatten)]
    pub edit: RuleEdit,
    /// The admin addresses of the other proxies.
    pub proxies: Vec<String>,
}

/// What the clients of some proxies need in order to work with several servers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementAdvice {
    /// The commands that would fail, and scripts.
    pub commands: Vec<UnreadyCommand>,
    /// The rules to add.
    pub rules: Vec<AdvisedRule>,
    /// Whether transactions remain that need `cross_slot_transactions = "split"`.
    pub needs_split: bool,
    /// Examples of requests for which no rule was found.
    pub unsolved: Vec<String>,
    /// The programs that use the servers without these proxies.
    pub other_clients: Vec<OtherClient>,
    /// What could not be examined.
    pub warnings: Vec<String>,
}

/// A rule with its effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AdvisedRule {
    /// The rule.
    pub rule: PlacementRule,
    /// The framework that needs it.
    pub framework: Option<String>,
    /// The estimated number of keys that it puts into its fullest slot.
    pub keys: u64,
    /// The part of all requests with keys that it puts into its busiest slot, from 0 to 1. `None`: none was seen.
    pub requests: Option<f64>,
}

/// The commands of several proxies, each once, the most frequent first.
pub fn joined_commands(all: impl IntoIterator<Item = UnreadyCommand>) -> Vec<UnreadyCommand> {
    let mut joined: Vec<UnreadyCommand> = Vec::new();
    for one in all {
        match joined.iter_mut().find(|it| it.command == one.command && it.reason == one.reason) {
            Some(known) => known.calls = known.calls.saturating_add(one.calls),
            None => joined.push(one),
        }
    }
    joined.sort_by_key(|one| std::cmp::Reverse(one.calls));
    joined
}
