//! The backends of a proxy and the location of keys: parts of `/keyway/live` and `/keyway/find`, which only
//! Keyway has, and [`FIND_PATH`] of a dashboard.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};

/// All connections to a backend in one role. Totals count from the start of the proxy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackendReport {
    /// The address.
    pub addr: String,
    /// `primary`, `replica` or `source`.
    pub role: Cow<'static, str>,
    /// The worst state of the connections: `ready`, `connecting`, `stale` or `down`; `unused` without any.
    pub state: Cow<'static, str>,
    /// The slots that it serves in this role.
    pub slots: usize,
    /// The number of connections.
    pub connections: usize,
    /// Requests without a reply.
    pub requests_in_flight: usize,
    /// Requests that wait for a connection.
    pub requests_waiting: usize,
    /// Replies.
    pub replies_total: u64,
    /// Error replies.
    pub errors_total: u64,
    /// Requests without a reply: refused, timed out, or the connection was lost.
    pub failures_total: u64,
    /// The cause of the latest failure.
    pub last_failure: Option<String>,
    /// The latency.
    pub latency: Bins,
}

impl BackendReport {
    /// Whether a connection is down.
    #[must_use]
    pub fn is_down(&self) -> bool {
        self.state == "down"
    }
}

/// The non-empty bins of a histogram: upper bound in microseconds, number of requests.
pub type Bins = Vec<(u64, u64)>;

/// The slot and the servers of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyLocation {
    /// The key.
    pub key: String,
    /// Its slot.
    pub slot: u16,
    /// The placement rule that decides the slot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// The state of the slot: `normal`, `held`, `locked`, `migrating` or `offline`.
    pub state: Cow<'static, str>,
    /// The group of the primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
    /// The primary.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub primary: Option<String>,
    /// The source of a migrating slot.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub migrating_from: Option<String>,
    /// The replicas.
    pub replicas: Vec<String>,
}

/// The route of a dashboard for a [`KeyReport`].
pub const FIND_PATH: &str = "/api/keyway/find";

/// The location of a key, and what its server says about it. It never contains the value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyReport {
    /// Where the key belongs.
    #[serde(flatten)]
    pub location: KeyLocation,
    /// What the server has stored. `None`: the key does not exist, or `unknown_because` is set.
    pub stored: Option<StoredKey>,
    /// Why it is unknown whether the key exists.
    pub unknown_because: Option<String>,
}

/// A key that exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredKey {
    /// The server that has the key. During a migration, that may be the source.
    pub server: String,
    /// The reply to TYPE.
    #[serde(rename = "type")]
    pub kind: String,
    /// The estimate of MEMORY USAGE. `None`: the server refuses that command.
    pub bytes: Option<u64>,
    /// The time until it expires. `None`: it has no deadline.
    pub ttl_ms: Option<u64>,
}
