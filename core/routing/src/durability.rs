//! Which servers must have a write before a proxy acknowledges it, and whether clients may write at all. The dashboard decides that, and sends it with each slot update.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DurabilityMode {
    /// When the primary has it.
    #[default]
    Off,
    /// When all in-sync replicas have it, if there are any.
    On,
    /// When all in-sync replicas have it. Without an in-sync replica, the write is refused.
    Strict,
}

impl DurabilityMode {
    /// Whether no write waits for replicas.
    #[must_use]
    pub fn is_off(&self) -> bool {
        *self == Self::Off
    }
}

impl fmt::Display for DurabilityMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Off => "off",
            Self::On => "on",
            Self::Strict => "strict",
        })
    }
}

impl FromStr for DurabilityMode {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        [Self::Off, Self::On, Self::Strict]
            .into_iter()
            .find(|mode| mode.to_string() == text)
            .ok_or("expected off, on or strict")
    }
}

/// What clients may do. During an import, a product behaves like a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientAccess {
    /// Everything.
    #[default]
    Open,
    /// Clients may only read.
    ReadOnly,
    /// The keys are incomplete, so clients may not use any.
    Loading,
}

impl ClientAccess {
    /// Whether clients may write.
    #[must_use]
    pub fn is_open(&self) -> bool {
        *self == Self::Open
    }
}

/// The field of INFO that counts the commands of its primary that a replica has refused, since Redis 6.
pub const REFUSALS_FIELD: &str = "unexpected_error_replies";

/// Run ids by the address of their server.
pub type RunIds = BTreeMap<String, String>;

/// The dashboard's decision on which servers must have a write before a proxy acknowledges it,
/// and on whether clients may write at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurabilityForm {
    /// The mode of the product.
    pub mode: DurabilityMode,
    /// Empty with the mode `off`.
    pub groups: Vec<AwaitedGroup>,
    /// What clients may do.
    #[serde(default, skip_serializing_if = "ClientAccess::is_open")]
    pub access: ClientAccess,
    /// The admin addresses of some proxies. One that cannot confirm writes asks whether these can.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<String>,
}

impl DurabilityForm {
    /// Whether a proxy that does not know this form behaves correctly.
    #[must_use]
    pub fn is_optional(&self) -> bool {
        self.mode.is_off() && self.access.is_open()
    }
}

/// The servers that confirm the writes of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedGroup {
    /// The address of its primary.
    pub primary: String,
    /// Its in-sync set, which includes the primary, and the replicas that are joining it.
    pub awaited: RunIds,
    /// Whether the set has a replica.
    pub is_protected: bool,
    /// If their versions or modules differ: the [`REFUSALS_FIELD`] that each one has while it executes all commands.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refusals: BTreeMap<String, u64>,
    /// Its other servers. They only join if a proxy reaches them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,
}

/// The last answer that a proxy has from each server, by address. `None`: the server has not answered.
pub type Sightings = BTreeMap<String, Option<Sighting>>;

/// What a server has reported to a proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    /// Its process.
    pub run_id: String,
    /// Its replication id.
    pub history: String,
    /// Its replication offset.
    pub offset: u64,
    /// Whether it is a primary.
    pub is_primary: bool,
    /// Whether it is a connected replica that is not known to have refused a command.
    pub is_following: bool,
    /// The time since it was asked, in milliseconds.
    pub age_ms: u64,
}

impl Sighting {
    /// Whether it is a replica with the writes of a primary up to this position.
    #[must_use]
    pub fn has_reached(&self, history: &str, offset: u64) -> bool {
        self.is_following && self.history == history && self.offset >= offset
    }
}
