//! When this dashboard last extended the lease of each proxy. An extension needs no coordinator, and nothing
//! is stored.
//!
//! Invariants:
//! F-20 a dashboard never reports too long a time since it last extended a lease. It assumes that its
//! previous process has extended every lease until the current process started.
//!
//! Bounds: [`PROXIES_MAX`] entries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

const PROXIES_MAX: usize = 4096;

/// When this dashboard last extended the lease of each proxy.
#[derive(Debug)]
pub(crate) struct Grants {
    /// The time of the last grant to each proxy, by token.
    last: RefCell<BTreeMap<String, Instant>>,
    /// Grants before this time are not known.
    known_since: Cell<Instant>,
}

impl Grants {
    pub(crate) fn new() -> Self {
        Self { last: RefCell::default(), known_since: Cell::new(Instant::now()) }
    }

    /// Extends the lease of a proxy.
    pub(crate) fn grant(&self, token: String) {
        let mut last = self.last.borrow_mut();
        if last.len() >= PROXIES_MAX {
            // Forgetting is safe, because each proxy then counts as extended just now (F-20).
            last.clear();
            self.known_since.set(Instant::now());
        }
        last.insert(token, Instant::now());
    }

    /// For how long the lease of a proxy was not extended, at least (INVARIANT F-20).
    pub(crate) fn unused_for(&self, token: &str) -> Duration {
        let last = self.last.borrow().get(token).copied();
        #[cfg(feature = "sim")]
        if last.is_none() && crate::sim::has_defect(crate::sim::Defect::ForgottenGrants) {
            return Duration::from_secs(3600);
        }
        last.unwrap_or(self.known_since.get()).elapsed()
    }
}
