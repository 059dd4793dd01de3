//! What the tasks of a leader note for each other.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use coordinator::codis3::Proxy;
use serde::{Deserialize, Serialize};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The proxies that are added again when they answer, the oldest first.
#[derive(Default)]
pub(crate) struct DepartedProxies {
    pub(crate) proxies: RefCell<Vec<Proxy>>,
    /// Held while they are stored.
    pub(crate) saving: Mutex<()>,
    /// By token.
    memberships: RefCell<BTreeMap<String, Weak<Mutex<()>>>>,
}

impl DepartedProxies {
    /// Held while a proxy is started or removed. One that stops may return at once. If it were started before its removal is
    /// stored, it would serve clients without ever getting another update.
    pub(crate) fn membership(&self, token: &str) -> Arc<Mutex<()>> {
        let mut locks = self.memberships.borrow_mut();
        locks.retain(|_, lock| lock.strong_count() > 0);
        let lock = locks.get(token).and_then(Weak::upgrade).unwrap_or_default();
        locks.insert(token.to_owned(), Arc::downgrade(&lock));
        lock
    }
}

/// The proxies that wait for a confirmation, by address, with the risk.
#[derive(Default)]
pub(crate) struct RefusedProxies(pub(crate) RefCell<BTreeMap<String, (String, Instant)>>);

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
    /// The Sentinels of the product at that time.
    pub(crate) servers: Vec<String>,
    /// The addresses of Sentinels and the tokens of proxies that need nothing more.
    pub(crate) finished: BTreeSet<String>,
}

/// A server in maintenance.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Maintained {
    pub(crate) run_id: String,
    /// Whether it has served reads.
    pub(crate) serves_reads: bool,
}

/// By address.
pub(crate) type MaintainedServers = BTreeMap<String, Maintained>;
