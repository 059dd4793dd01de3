//! The state and the statistics of a backend connection.
//!
//! The connection writes them. The router of the same worker reads them without a message, to choose
//! replicas and to answer queries.
//!
//! ```text
//!            ┌──────────── next attempt ────────────────┐
//!            ▼                                          │
//!   Connecting ── handshake ok ──► Ready ── LOADING ──► │ Stale ── healthy again ──► Ready
//!        │  ▲                        │    MASTERDOWN    │   │
//!        │  └──── lost, first time ──┴──────────────────┼───┘
//!        └── failed ──► Down ───────────────────────────┘        (lost again soon: Down)
//! ```

use std::cell::{Cell, RefCell};
use std::sync::Arc;

use routing::BackendAddr;
use serde::Serialize;

use crate::message::conn_mode::ConnMode;
use crate::stats::latency::{Histogram, Snapshot};
use crate::worker::lease::Lease;

/// The reason why a backend with an open connection is reported as down.
pub(super) const UNRESPONSIVE: &str = "connected, but does not answer";

/// The reason why a primary is reported as stale.
const DEMOTED: &str = "the server is a replica and refuses writes (READONLY)";

/// The role of a backend for its slots.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum BackendRole {
    /// Serves everything.
    Primary,
    /// Serves reads.
    Replica,
    /// The server from which migrating slots get their keys.
    Source,
}

/// What a connection connects to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The backend.
    pub addr: BackendAddr,
    /// The role of the backend for its slots.
    pub role: BackendRole,
    /// The database and the protocol version.
    pub mode: ConnMode,
}

/// The state of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ConnState {
    /// Connecting; requests wait.
    Connecting,
    /// Requests are sent.
    Ready,
    /// A replica that is loading, busy or has lost its primary. It gets no reads. Also reported for a
    /// primary that has become a replica.
    Stale,
    /// The last attempt to connect failed; requests are refused until an attempt succeeds. Also
    /// reported for an open connection whose backend has not replied for some seconds.
    Down,
}

impl ConnState {
    /// Whether the state may change to `next`: see the diagram of the module.
    #[must_use]
    pub fn may_become(self, next: Self) -> bool {
        matches!(
            (self, next),
            (Self::Connecting, Self::Ready | Self::Down)
                | (Self::Ready, Self::Stale | Self::Connecting | Self::Down)
                | (Self::Stale, Self::Ready | Self::Connecting | Self::Down)
                | (Self::Down, Self::Ready | Self::Down)
        )
    }
}

/// A copy of the state and the statistics of a connection.
#[derive(Clone, Debug, Serialize)]
pub struct BackendStatus {
    /// `host:port`.
    pub addr: String,
    /// Primary or replica.
    pub role: BackendRole,
    /// The selected database.
    pub database: u16,
    /// The protocol version of the replies: 2 or 3.
    pub protocol: u8,
    /// The server does not support this version, and the proxy converts its replies.
    pub is_converting: bool,
    /// The state.
    pub state: ConnState,
    /// Requests in flight.
    pub requests_in_flight: usize,
    /// Requests that wait because of the limits of requests in flight.
    pub requests_waiting: usize,
    /// Replies since the start.
    pub replies_total: u64,
    /// Error replies of the backend since the start.
    pub errors_total: u64,
    /// Requests without a reply (refused, timed out, connection lost) since the start.
    pub failures_total: u64,
    /// Connections established since the start.
    pub connects_total: u64,
    /// The reason of the last failure.
    pub last_failure: Option<String>,
    /// The last attempt to connect failed because of the password.
    #[serde(skip)]
    pub is_password_refused: bool,
    /// The median latency from accepting a request to its reply, in microseconds.
    pub latency_p50_us: u64,
    /// The 99th percentile.
    pub latency_p99_us: u64,
    /// The histogram, for metrics.
    #[serde(skip)]
    pub latency: Snapshot,
}

/// The shared state of a connection and its router, on one thread.
#[derive(Debug)]
pub(crate) struct ConnStatus {
    pub(crate) target: Target,
    /// The time until which a replica of a Redis Cluster may serve reads. `None` for other servers.
    lease: Option<Arc<Lease>>,
    state: Cell<ConnState>,
    /// The backend has not replied for some seconds. It still gets requests.
    pub(super) is_unresponsive: Cell<bool>,
    /// The backend should be a primary, but is a replica. It still gets requests.
    pub(super) is_demoted: Cell<bool>,
    /// The oldest request in flight has waited so long that a script may be blocking the server.
    pub(super) is_late: Cell<bool>,
    /// Set while the connection has lost its primary: the time until which new requests may wait for a
    /// successor (`router/outages.rs`).
    pub(crate) hold_end_ms: Cell<Option<u64>>,
    /// A primary with a successor has left a request unanswered for a second.
    pub(crate) is_silent: Cell<bool>,
    /// When the server has last sent something on this connection.
    pub(crate) read_ms: Cell<u64>,
    pub(super) requests_in_flight: Cell<usize>,
    pub(super) requests_waiting: Cell<usize>,
    pub(super) replies_total: Cell<u64>,
    pub(super) errors_total: Cell<u64>,
    pub(super) failures_total: Cell<u64>,
    pub(super) connects_total: Cell<u64>,
    /// The earliest time at which another refusal is reported.
    pub(super) next_refusal_ms: Cell<u64>,
    pub(super) last_failure: RefCell<Option<String>>,
    pub(super) is_password_refused: Cell<bool>,
    /// The server does not support RESP3; the connection converts its replies.
    pub(super) is_converting: Cell<bool>,
    pub(super) latency: Histogram,
}

impl ConnStatus {
    pub(crate) fn new(target: Target) -> Self {
        Self {
            target,
            lease: None,
            state: Cell::new(ConnState::Connecting),
            is_unresponsive: Cell::default(),
            is_demoted: Cell::default(),
            is_late: Cell::default(),
            hold_end_ms: Cell::default(),
            is_silent: Cell::default(),
            read_ms: Cell::default(),
            requests_in_flight: Cell::default(),
            requests_waiting: Cell::default(),
            replies_total: Cell::default(),
            errors_total: Cell::default(),
            failures_total: Cell::default(),
            connects_total: Cell::default(),
            next_refusal_ms: Cell::default(),
            last_failure: RefCell::default(),
            is_password_refused: Cell::default(),
            is_converting: Cell::default(),
            latency: Histogram::default(),
        }
    }

    /// Sets the time until which a replica may serve reads.
    pub(crate) fn with_lease(self, lease: Option<Arc<Lease>>) -> Self {
        Self { lease, ..self }
    }

    /// Whether the server is a replica that may be too far behind, or does not answer its checks.
    #[inline]
    pub(crate) fn is_lease_over(&self, now_us: u64) -> bool {
        self.lease.as_ref().is_some_and(|lease| lease.is_over(now_us))
    }

    /// Whether the connection has lost its primary so recently that requests may wait for a successor.
    pub(crate) fn is_within_hold(&self, now_ms: u64) -> bool {
        self.hold_end_ms.get().is_some_and(|end_ms| now_ms < end_ms)
    }

    pub(crate) fn state(&self) -> ConnState {
        self.state.get()
    }

    pub(crate) fn is_ready(&self) -> bool {
        self.state.get() == ConnState::Ready
    }

    pub(super) fn become_state(&self, next: ConnState) {
        debug_assert!(self.state().may_become(next), "{:?} to {next:?}", self.state());
        self.state.set(next);
    }

    pub(super) fn count(cell: &Cell<u64>, count: usize) {
        cell.set(cell.get().wrapping_add(count as u64));
    }

    pub(crate) fn to_status(&self) -> BackendStatus {
        let latency = self.latency.snapshot();
        let (state, last_failure) = if self.is_unresponsive.get() {
            (ConnState::Down, Some(UNRESPONSIVE.to_owned()))
        } else if self.is_demoted.get() && self.is_ready() {
            (ConnState::Stale, Some(DEMOTED.to_owned()))
        } else {
            (self.state(), self.last_failure.borrow().clone())
        };
        BackendStatus {
            addr: self.target.addr.to_string(),
            role: self.target.role,
            database: self.target.mode.database,
            protocol: self.target.mode.protocol.version(),
            is_converting: self.is_converting.get(),
            state,
            requests_in_flight: self.requests_in_flight.get(),
            requests_waiting: self.requests_waiting.get(),
            replies_total: self.replies_total.get(),
            errors_total: self.errors_total.get(),
            failures_total: self.failures_total.get(),
            connects_total: self.connects_total.get(),
            last_failure,
            is_password_refused: self.is_password_refused.get(),
            latency_p50_us: latency.quantile_us(500),
            latency_p99_us: latency.quantile_us(990),
            latency,
        }
    }
}
