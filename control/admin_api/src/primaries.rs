//! `PUT /api/proxy/primaries/{xauth}`: the processes that a proxy may use as primaries, see docs/operating/failover.md.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};

/// The primaries that a dashboard has accepted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrimariesForm {
    /// The `run_id` of each primary, by address. Other servers are not checked.
    pub run_ids: BTreeMap<String, String>,
    /// The epoch of the leader, and a number that increases in this epoch. A proxy ignores older forms.
    #[serde(default)]
    pub number: (u64, u64),
    /// After this many milliseconds without a new form, the proxy stops checking `run_ids`, and
    /// uses whichever process answers at the address of a primary.
    pub valid_for_ms: u64,
    /// The last addresses of the primaries and replicas that have a name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub addrs: BTreeMap<String, SocketAddr>,
    /// The primaries that a replica would replace, and how long new requests wait when the proxy has lost one, in milliseconds.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub holds_ms: BTreeMap<String, u64>,
}
