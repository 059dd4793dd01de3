//! The time until which slots from a coordinator, or a replica (`replica_leases`), may be used.
//!
//! The session with the coordinator expires by the proxy's own clock. A task that watches the clock
//! can be too late: a suspended process continues with the requests that clients have sent in the
//! meantime. So every worker checks the lease before it sends requests, which costs one load.

use std::sync::atomic::{AtomicU64, Ordering};

use tokio::time::Instant;

/// The time until which slots or a replica may be used. A lease has no end until one is set.
#[derive(Debug)]
pub struct Lease {
    /// The start of the proxy, where the clocks of the workers begin, too.
    began: Instant,
    /// The end of the lease, in microseconds since `began`.
    end_us: AtomicU64,
}

impl Lease {
    /// A lease without an end. `began` is the start of the proxy.
    #[must_use]
    pub(crate) fn endless(began: Instant) -> Self {
        Self { began, end_us: AtomicU64::new(u64::MAX) }
    }

    /// Sets the time until which the slots may be used.
    pub fn set_end(&self, end: Instant) {
        let end_us = end.saturating_duration_since(self.began).as_micros();
        self.end_us.store(u64::try_from(end_us).unwrap_or(u64::MAX), Ordering::Relaxed);
    }

    /// Removes the end of the lease.
    pub fn set_endless(&self) {
        self.end_us.store(u64::MAX, Ordering::Relaxed);
    }

    /// Ends the lease now.
    pub fn end(&self) {
        self.end_us.store(0, Ordering::Relaxed);
    }

    /// Whether an end was set.
    pub(crate) fn has_end(&self) -> bool {
        self.end_us.load(Ordering::Relaxed) != u64::MAX
    }

    /// Whether the lease has expired at this time of a worker's clock.
    #[must_use]
    pub fn is_over(&self, now_us: u64) -> bool {
        now_us >= self.end_us.load(Ordering::Relaxed)
    }
}
