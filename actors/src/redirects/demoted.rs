//! What all workers know about primaries that have refused writes. `backend_conn/demotions.rs` checks these
//! primaries.
//!
//! Bounds: one entry per server that has ever refused a write, or whose connections were outdated.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

use routing::BackendAddr;
use tokio::time::Instant;

/// The primaries that have refused writes or whose connections are outdated, for all workers.
#[derive(Debug, Default)]
pub(crate) struct Demotions {
    /// Lets readers skip the lock as long as no server has an entry.
    has_entries: AtomicBool,
    servers: Mutex<HashMap<BackendAddr, Demotion>>,
}

/// What is known about an address.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Demotion {
    /// New connections reach a replica, too.
    pub(crate) is_replica: bool,
    /// Connections that were opened before this time are outdated. It is set, for example, when a
    /// new connection reaches a primary after a refusal.
    pub(crate) replaced: Option<Instant>,
    pub(crate) is_checking: bool,
}

impl Demotion {
    /// Whether a connection whose opening began at this time may lead to the old primary.
    pub(crate) fn is_outdated(&self, opened: Instant) -> bool {
        self.replaced.is_some_and(|replaced| opened < replaced)
    }
}

impl Demotions {
    pub(crate) fn of(&self, addr: &BackendAddr) -> Demotion {
        if !self.has_entries.load(Ordering::Relaxed) {
            return Demotion::default();
        }
        let servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        servers.get(addr).copied().unwrap_or_default()
    }

    /// Lets all workers replace their current connections to a primary.
    pub(crate) fn outdate(&self, addr: &BackendAddr) {
        self.change(addr, |demotion| demotion.replaced = Some(Instant::now()));
    }

    pub(crate) fn change<T>(
        &self,
        addr: &BackendAddr,
        change: impl FnOnce(&mut Demotion) -> T,
    ) -> T {
        self.has_entries.store(true, Ordering::Relaxed);
        let mut servers = self.servers.lock().unwrap_or_else(PoisonError::into_inner);
        change(servers.entry(addr.clone()).or_default())
    }
}
