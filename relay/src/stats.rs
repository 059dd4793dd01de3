//! The counters of a service and of its endpoints. Its thread writes them, and all threads can read them.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use actors::stats::latency::Histogram;
use tokio::time::Instant;

/// The counters of a service, since its start.
#[derive(Debug, Default)]
pub struct RelayStats {
    /// The connections of clients.
    pub clients: SideStats,
    /// The connections to endpoints.
    pub servers: SideStats,
    /// Clients that were closed at once, because of a limit.
    pub restricted: AtomicU64,
    /// Clients that were closed because no endpoint was healthy, or accepted a connection.
    pub unserved: AtomicU64,
    /// Attempts to connect that have failed for any reason.
    pub connect_failures: AtomicU64,
    /// Those among them that have reached `connect_timeout`.
    pub connect_timeouts: AtomicU64,
    endpoints: Mutex<Vec<Arc<EndpointStats>>>,
}

impl RelayStats {
    /// The current endpoints.
    #[must_use]
    pub fn endpoints(&self) -> Vec<Arc<EndpointStats>> {
        self.endpoints.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_endpoints(&self, endpoints: Vec<Arc<EndpointStats>>) {
        *self.endpoints.lock().unwrap_or_else(PoisonError::into_inner) = endpoints;
    }
}

/// The connections on one side of a service.
#[derive(Debug, Default)]
pub struct SideStats {
    /// All that were opened.
    pub total: AtomicU64,
    /// Those that are open.
    pub active: AtomicU64,
    /// The bytes that were read from them.
    pub received_bytes: AtomicU64,
    /// The bytes that were written to them.
    pub sent_bytes: AtomicU64,
    /// For how long the closed ones were open, in milliseconds.
    pub lengths_ms: Histogram,
}

impl SideStats {
    /// Counts a connection until the result is dropped.
    pub(crate) fn open(&self) -> OpenConnection<'_> {
        count(&self.total, 1);
        count(&self.active, 1);
        OpenConnection { side: self, since: Instant::now() }
    }
}

/// A connection that counts as open.
pub(crate) struct OpenConnection<'s> {
    side: &'s SideStats,
    since: Instant,
}

impl Drop for OpenConnection<'_> {
    fn drop(&mut self) {
        self.side.active.fetch_sub(1, Ordering::Relaxed);
        let length_ms = u64::try_from(self.since.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.side.lengths_ms.record(length_ms, 1);
    }
}

/// The state of an endpoint.
#[derive(Debug)]
pub struct EndpointStats {
    /// Its address.
    pub addr: SocketAddr,
    /// Its open connections, and the attempts to open one.
    pub active: AtomicU64,
    /// The attempts that have failed.
    pub connect_failures: AtomicU64,
    has_verdict: AtomicBool,
    is_unhealthy: AtomicBool,
}

impl EndpointStats {
    pub(crate) fn new(addr: SocketAddr) -> Self {
        Self {
            addr,
            active: AtomicU64::new(0),
            connect_failures: AtomicU64::new(0),
            has_verdict: AtomicBool::new(false),
            is_unhealthy: AtomicBool::new(false),
        }
    }

    /// The verdict of its health check. `None`: there is none so far, and the endpoint is used.
    #[must_use]
    pub fn is_healthy(&self) -> Option<bool> {
        self.has_verdict.load(Ordering::Acquire).then(|| !self.is_unhealthy.load(Ordering::Relaxed))
    }

    pub(crate) fn set_healthy(&self, verdict: Option<bool>) {
        self.is_unhealthy.store(verdict == Some(false), Ordering::Relaxed);
        self.has_verdict.store(verdict.is_some(), Ordering::Release);
    }
}

/// Adds to a counter.
pub(crate) fn count(counter: &AtomicU64, amount: usize) {
    counter.fetch_add(amount as u64, Ordering::Relaxed);
}
