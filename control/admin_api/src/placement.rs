//! Placement rules in the admin APIs of proxies and dashboards.

use routing::placement::{
    Judgement, KeyUsage, NeedlessRule, PlacementRule, RuleEdit, RuleNeed, RuleReplacement, RuleSet,
};
use serde::{Deserialize, Serialize};

use crate::readiness::{OtherClient, UnreadyCommand};

/// The path of a proxy's [`PlacementReport`], and of the request that sets its rules.
pub const PLACEMENT_PATH: &str = "placement/{xauth}";

/// The path of the request that dismisses records of a proxy.
pub const DISMISS_PATH: &str = "placement/dismiss/{xauth}";

/// The path of the request that gives a proxy the scripts for which operators vouch.
pub const VOUCHES_PATH: &str = "placement/vouches/{xauth}";

/// The header by which a program says that it knows placement rules. Its value is 2 if the program
/// also knows joins.
///
/// A program that does not know the rules would compute other slots for keys. So a proxy with rules
/// accepts no slots from a request without this header.
pub const KNOWS_RULES_HEADER: &str = "x-keyway-knows-placement";

/// Why a proxy refuses requests about rules.
pub const NO_RULES: &str =
    "it is a codis-proxy or an earlier version of Keyway, which know no placement rules";

/// Why a process cannot take part in a product with joins.
pub const NO_JOINS: &str =
    "has a version before 0.4, which knows no rules with `@join:`: upgrade it first";

/// The rules of a proxy, and what its clients need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementReport {
    /// Its rules.
    pub placement: RuleSet,
    /// Requests whose keys are in several slots.
    pub uses: Vec<UsedKeys>,
    /// Whether the proxy splits transactions.
    pub splits_transactions: bool,
    /// All that the proxy has recorded. `None` from earlier versions, which cannot take part if keys move for
    /// new rules.
    pub usage: Option<KeyUsage>,
    /// Whether the proxy knows rules with `@join:`. False from versions before 0.4.
    pub knows_joins: bool,
}

/// An example of keys that were used together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct UsedKeys {
    /// The command; `exec` for a transaction.
    pub command: String,
    /// The database of the keys.
    pub database: u32,
    /// The keys.
    pub keys: Vec<Vec<u8>>,
    /// The number of such requests.
    pub calls: u64,
    /// The request is a transaction that can be split.
    pub can_split: bool,
}

/// What a change of the rules would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleChangePlan {
    /// The rules afterwards.
    pub rules: Vec<PlacementRule>,
    /// The keys that move to another server.
    pub keys: u64,
    /// Only a part of all keys was searched.
    pub is_estimate: bool,
    /// How long requests for keys with another server will probably wait.
    pub wait_ms: u64,
    /// What the operator has to confirm.
    pub risk: Option<String>,
    /// What the operator should know.
    pub warnings: Vec<String>,
}

/// A request to a proxy that changes the rules of several proxies, or suggests rules for them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementRequest {
    /// The change.
    #[serde(flatten)]
    pub edit: RuleEdit,
    /// The admin addresses of the other proxies.
    pub proxies: Vec<String>,
    /// The operator accepts the [risk](RuleChangePlan::risk).
    pub is_confirmed: bool,
    /// For a suggestion: the prefixes that stay spread, written as in rules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub spread: Vec<String>,
}

/// What the clients of some proxies need in order to work with several servers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlacementAdvice {
    /// Whether the clients work with the suggested rules.
    #[serde(flatten)]
    pub judgement: Judgement,
    /// Whether the clients work with the current rules.
    pub current: Judgement,
    /// For how long all proxies have recorded their requests.
    pub recorded_seconds: u64,
    /// The change to the suggested rules. `None` if there is nothing to change, and from earlier versions, which only add.
    pub replace: Option<RuleReplacement>,
    /// The commands that would fail, and scripts.
    pub commands: Vec<UnreadyCommand>,
    /// The rules to add.
    pub rules: Vec<AdvisedRule>,
    /// The prefixes that the suggested rules leave spread as requested. Versions before 0.4 ignore such a
    /// request.
    pub spread: Vec<String>,
    /// Further prefixes that the suggested rules gather although no record needs it, the largest first.
    pub spreadable: Vec<SpreadablePrefix>,
    /// The prefixes that could be spread, too, with `cross_slot_transactions = "split"`.
    pub spreadable_after_split: Vec<String>,
    /// The current joins that no record needs. Empty unless the verdict is `ready` without a change.
    pub needless: Vec<NeedlessRule>,
    /// Whether transactions remain that need `cross_slot_transactions = "split"`.
    pub needs_split: bool,
    /// The requests for which there is no rule.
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
    /// The framework that needs the rule.
    pub framework: Option<String>,
    /// The estimated number of keys that the rule puts into its fullest slot.
    pub keys: u64,
    /// The part of all requests with keys that the rule puts into its busiest slot, from 0 to 1. `None`: none
    /// was seen.
    pub requests: Option<f64>,
    /// The part of all keys that the rule puts into its fullest slot, from 0 to 1. `None`: no key
    /// was counted.
    #[serde(default)]
    pub share: Option<f64>,
    /// The requests that need the rule.
    #[serde(default)]
    pub needs: Vec<RuleNeed>,
}

/// A prefix that an operator can leave spread.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SpreadablePrefix {
    /// Written as in rules.
    pub prefix: String,
    /// The estimated number of its keys.
    pub keys: u64,
    /// The prefix's share of all keys, from 0 to 1.
    pub share: f64,
}

/// The commands of several proxies, each once, the most frequent first.
pub fn joined_commands(all: impl IntoIterator<Item = UnreadyCommand>) -> Vec<UnreadyCommand> {
    let mut joined: Vec<UnreadyCommand> = Vec::new();
    for command in all {
        let is_same = |known: &UnreadyCommand| {
            known.command == command.command && known.reason == command.reason
        };
        match joined.iter_mut().find(|known| is_same(known)) {
            Some(known) => known.calls = known.calls.saturating_add(command.calls),
            None => joined.push(command),
        }
    }
    joined.sort_by_key(|command| std::cmp::Reverse(command.calls));
    joined
}
