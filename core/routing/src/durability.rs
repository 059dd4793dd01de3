//! Which servers must have a write before a proxy acknowledges it, and whether clients may write at all. The
//! dashboard decides both, and sends its decision with each slot update.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DurabilityMode {
    /// When the primary has the write.
    #[default]
    Off,
    /// When all in-sync replicas have the write, if there are any.
    On,
    /// When all in-sync replicas have the write. Without an in-sync replica, the write is refused.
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
    /// Clients may read and write.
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

/// The field of INFO in which a replica counts the commands from its primary that it has refused. It exists
/// since Redis 6.
pub const REFUSALS_FIELD: &str = "unexpected_error_replies";

/// Run ids by the address of their server.
pub type RunIds = BTreeMap<String, String>;

/// The dashboard's decision on which servers must have a write before a proxy acknowledges it,
/// and on whether clients may write at all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurabilityForm {
    /// The mode of the product.
    pub mode: DurabilityMode,
    /// The servers that confirm the writes of each group. Empty with the mode `off`.
    pub groups: Vec<AwaitedGroup>,
    /// What clients may do.
    #[serde(default, skip_serializing_if = "ClientAccess::is_open")]
    pub access: ClientAccess,
    /// The admin addresses of some proxies. A proxy that cannot confirm writes asks these peers whether they
    /// can.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub peers: Vec<String>,
}

impl DurabilityForm {
    /// Whether this form may be left out of a slot update. A proxy without the form lets clients
    /// write and waits for no replica, which is correct exactly if the mode is `off` and access is
    /// open.
    #[must_use]
    pub fn is_optional(&self) -> bool {
        self.mode.is_off() && self.access.is_open()
    }
}

/// The servers that confirm the writes of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedGroup {
    /// The address of the group's primary.
    pub primary: String,
    /// The group's in-sync set, which includes the primary, and the replicas that are joining the set.
    pub awaited: RunIds,
    /// Whether the in-sync set has a replica.
    pub is_protected: bool,
    /// The expected value of [`REFUSALS_FIELD`] for each server, by address. A replica that refuses
    /// a command lacks that write although its offset advances, and only this count shows it. So a
    /// replica with another count confirms no write. Only set if the servers differ in their
    /// versions or modules.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refusals: BTreeMap<String, u64>,
    /// The group's servers that are not awaited. They only join the in-sync set if a proxy reaches
    /// them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<String>,
}

/// The last answer that a proxy has from each server, by address. `None`: the server has not answered.
pub type Sightings = BTreeMap<String, Option<Sighting>>;

/// What a server has reported to a proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sighting {
    /// The run id of the server's process.
    pub run_id: String,
    /// The server's replication id.
    pub history: String,
    /// The server's replication offset.
    pub offset: u64,
    /// Whether the server is a primary.
    pub is_primary: bool,
    /// Whether the server is a connected replica that is not known to have refused a command.
    pub is_following: bool,
    /// The time since the server was asked, in milliseconds.
    pub age_ms: u64,
}

impl Sighting {
    /// Whether the server is a replica with the writes of a primary up to this position.
    #[must_use]
    pub fn has_reached(&self, history: &str, offset: u64) -> bool {
        self.is_following && self.history == history && self.offset >= offset
    }
}
