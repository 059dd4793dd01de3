//! What clients select on their connection, as far as it concerns the servers.
//!
//! Clients with equal modes share their backend connections.

use std::num::NonZeroU32;

use command::Protocol;

/// Identifies a client that has enabled tracking, within its worker.
pub(crate) type TrackingId = NonZeroU32;

/// The state that all requests of a connection share. Clients share a connection if they have
/// selected the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnMode {
    /// The selected database.
    pub database: u16,
    /// The protocol version of the replies.
    pub protocol: Protocol,
    /// The client for which the server tracks the keys that this connection reads; `None` for shared
    /// connections.
    pub tracking: Option<TrackingId>,
    /// Whether CLIENT CACHING concerns the requests of the batch. It does not select another connection.
    pub is_marked: bool,
}

impl ConnMode {
    /// The mode of requests that the proxy itself sends.
    #[must_use]
    pub const fn own(database: u16) -> Self {
        Self { database, protocol: Protocol::Resp2, tracking: None, is_marked: false }
    }

    /// Whether requests in both modes use the same connection.
    pub(crate) fn is_same_conn(self, other: Self) -> bool {
        Self { is_marked: other.is_marked, ..self } == other
    }

    /// The same mode without tracking.
    pub(crate) fn untracked(self) -> Self {
        Self { tracking: None, is_marked: false, ..self }
    }
}
