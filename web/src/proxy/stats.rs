//! The response of `/proxy`, and the requested parts of the statistics.

use admin_api::stats::{SentinelStats, Stats};
use admin_api::{Model, SlotForm};
use discovery::sentinel::WatchedSentinels;
use serde::Serialize;
use serde_json::{Map, Value};

/// The requested parts of the statistics, as a bit set: 1 for the commands, 4 for memory and
/// threads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Flags(pub(crate) i64);

impl Flags {
    /// All parts.
    pub(crate) const FULL: Self = Self(0xFFFF_FFFF);

    /// Memory and threads.
    pub(crate) const RUNTIME: Self = Self(4);

    /// Whether the statistics of commands are requested.
    pub(crate) fn has_commands(self) -> bool {
        self.0 & 1 != 0
    }

    /// Whether memory and threads are requested.
    pub(crate) fn has_runtime(self) -> bool {
        self.0 & 4 != 0
    }
}

/// The JSON form of a report.
pub(crate) fn sentinels(report: &WatchedSentinels) -> SentinelStats {
    let primaries = report.primaries.iter();
    SentinelStats {
        servers: report.servers.iter().map(ToString::to_string).collect(),
        primaries: primaries.map(|(group, addr)| (group.to_string(), addr.to_string())).collect(),
        switched: report.is_switched,
    }
}

/// The response of `/proxy`.
#[derive(Debug, Serialize)]
pub(crate) struct Overview<'a> {
    pub(crate) version: &'static str,
    pub(crate) compile: &'static str,
    /// All settings except for secrets.
    pub(crate) config: Map<String, Value>,
    pub(crate) model: &'a Model,
    pub(crate) stats: Stats,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) slots: Option<Vec<SlotForm>>,
}

#[cfg(test)]
mod tests;
