//! What a dashboard and `keyway admin keys` exchange while keys are saved or loaded, and the state of an import.

use std::collections::BTreeSet;

use routing::durability::DurabilityMode;
use routing::placement::PlacementRule;
use serde::{Deserialize, Serialize};

use crate::slot_set::SlotSet;

/// Where the keys of a product are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLayout {
    /// The name of the product.
    pub product_name: String,
    /// The groups that have slots.
    pub groups: Vec<KeyGroup>,
    /// The placement rules.
    pub rules: Vec<PlacementRule>,
}

impl KeyLayout {
    /// The groups that have some of these slots, with only these.
    #[must_use]
    pub fn narrowed_to(&self, wanted: &SlotSet) -> Self {
        let mut narrowed = self.clone();
        for group in &mut narrowed.groups {
            group.slots =
                SlotSet::of(group.slots.iter().filter(|slot| wanted.contains(*slot)).collect());
        }
        narrowed.groups.retain(|group| !group.slots.is_empty());
        narrowed
    }
}

/// What a backup has to know of a product beyond its layout.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyFacts {
    /// The slots of which a copy has left keys in other groups.
    pub leftovers: BTreeSet<u16>,
    /// Whether the proxies expand compressed values. `None` stands for proxies that do not report this.
    pub expand_values: BTreeSet<Option<bool>>,
    /// When groups have last lost keys by a restart, in seconds since 1970.
    pub loss_times: BTreeSet<u64>,
    /// When writes are acknowledged.
    pub durability: DurabilityMode,
    /// The lowest number of databases that a proxy lets its clients select. `None`: no proxy tells.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub databases: Option<u32>,
}

impl KeyFacts {
    /// The warning for keys in a database that clients cannot select.
    #[must_use]
    pub fn unselectable(&self, database: u32) -> Option<String> {
        (database >= self.databases?).then(|| {
            format!(
                "clients cannot select database {database}, which gets keys: set \
                 `backend_number_databases = {}` on all proxies",
                u64::from(database) + 1
            )
        })
    }
}

/// The part of a product that can be saved at the moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReachableKeys {
    /// Only the groups whose primaries answer, and have their data.
    pub layout: KeyLayout,
    /// Why each other group is left out.
    pub omissions: Vec<String>,
}

/// A group with slots.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyGroup {
    /// Its number.
    pub id: u16,
    /// The address of its primary.
    pub primary: String,
    /// Its slots.
    pub slots: SlotSet,
}

/// A position in the replication stream of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamPosition {
    /// The replication id.
    pub history: String,
    /// The number of bytes before this position.
    pub offset: u64,
}

/// A moment at which no request of a client was in flight.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyMoment {
    /// Milliseconds since 1970.
    pub time_ms: u64,
    /// How long clients have waited for this moment.
    pub held_ms: u64,
    /// The position of each group of the layout.
    pub positions: Vec<StreamPosition>,
}

/// The answer to a backup that wants all primaries to fork at one moment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KeyHold {
    /// All slots are held for a moment, at these positions of the groups.
    Held(Vec<StreamPosition>),
    /// The slots cannot be held now, but a later attempt may succeed.
    Later(String),
    /// The primaries cannot fork at one moment, for this reason. A backup is still possible, but it
    /// has to record the changes that follow each snapshot.
    Impossible(String),
    /// The slots cannot be held, so no backup is possible.
    Refused(String),
}

/// What an import is doing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportPhase {
    /// The import examines the sources, or waits for its next attempt.
    #[default]
    Connecting,
    /// The import copies all keys.
    Copying,
    /// The import applies the changes of the sources.
    Following,
    /// The import compares all keys, and applies the changes of the sources meanwhile.
    Verifying,
    /// The import takes the last changes.
    Finishing,
}

/// How the changes of a source are followed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ImportFeed {
    /// By PSYNC.
    #[default]
    Replication,
    /// By client tracking.
    Tracking,
    /// Not at all.
    None,
}

/// What an import does with a key that several servers of a pool have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DuplicateRule {
    /// The import takes the key of the source that is given first.
    First,
    /// The import takes the key from none of the sources.
    Drop,
}

/// A running import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportReport {
    /// The addresses that the operator has given.
    pub given: Vec<String>,
    /// The primaries that the import reads, with their feeds.
    pub sources: Vec<(String, ImportFeed)>,
    /// What the import is doing.
    pub phase: ImportPhase,
    /// Whether clients can read.
    pub serves_reads: bool,
    /// The keys that the import has copied or compared in this phase.
    pub keys: u64,
    /// The keys of the sources.
    pub keys_total: u64,
    /// The estimated remaining seconds of this phase.
    pub seconds_left: Option<u64>,
    /// The age of the oldest change that is not applied. `None`: it is unknown.
    pub lag_ms: Option<u64>,
    /// The full copies that this leader has begun.
    pub copies: u64,
    /// Why the last full copy was necessary, unless it is the first.
    pub restart_reason: Option<String>,
    /// Why the import makes no progress.
    pub error: Option<String>,
    /// The `error` is an outage of a source, after which the import continues.
    pub is_cut: bool,
    /// The `error` needs an operator.
    pub is_stuck: bool,
    /// What is left out, and what may harm a source.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The last `verify` or `finish` that has ended without opening the product.
    pub last_check: Option<ImportCheck>,
}

/// The result of `import verify`, or of an `import finish` that was refused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportCheck {
    /// The id that the order has returned.
    pub id: String,
    /// The comparison, if one was made.
    pub comparison: Option<KeyComparison>,
    /// Why the product was not opened, or the keys were not compared.
    pub refusal: Option<String>,
}

/// The comparison of all keys of the sources and of the product.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyComparison {
    /// Keys that are equal.
    pub equal: u64,
    /// Keys of modules and of newer types, of which only the type and the deadline are known to be equal.
    pub equal_in_type: u64,
    /// Keys that have changed or expired during each attempt to compare them.
    pub changing: u64,
    /// Keys that a cache lacks, after it has evicted some.
    #[serde(default)]
    pub evicted: u64,
    /// Keys and function libraries that differ, are missing on one side, or are on two sources.
    pub differing: u64,
    /// The first keys and function libraries that count as `differing`.
    pub examples: Vec<String>,
}
