//! What the tasks of a leader note for each other.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;

/// A server in maintenance.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Maintained {
    pub(crate) run_id: String,
    /// Whether the server has served reads before its maintenance.
    pub(crate) serves_reads: bool,
}

/// The servers in maintenance, by address.
pub(crate) type MaintainedServers = BTreeMap<String, Maintained>;

/// What the leader has configured in the Sentinels.
#[derive(Default)]
pub(crate) struct Configuration {
    /// Held while Sentinels are configured.
    pub(crate) turn: Mutex<Configured>,
    /// Why the last attempt has failed.
    pub(crate) error: RefCell<Option<String>>,
}

#[derive(Default)]
pub(crate) struct Configured {
    /// The Sentinels that the product had at the last configuration.
    pub(crate) servers: Vec<String>,
    /// The addresses of Sentinels and the tokens of proxies that need nothing more.
    pub(crate) finished: BTreeSet<String>,
}
