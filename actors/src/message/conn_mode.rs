//! What clients select on their connection, as far as it concerns the servers.
//!
//! Clients with equal modes share their backend connections.

use std::num::NonZeroU32;

use command::Protocol;

use super::expected_reply::ReplyClass;

/// Identifies a client that has enabled tracking, within its worker.
pub(crate) type TrackingId = NonZeroU32;

/// The state that all requests of a connection share. Clients share a connection if they have selected the
/// same mode.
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

    /// The number of the connection for a class of requests, among those that clients share to one backend.
    #[inline]
    pub(crate) fn conn_index(self, class: ReplyClass) -> usize {
        let mode_index =
            2 * usize::from(self.database) + usize::from(self.protocol == Protocol::Resp3);
        let class_index = match class {
            ReplyClass::Small | ReplyClass::Medium => 0,
            ReplyClass::Large => 1,
            ReplyClass::Bulk => 2,
        };
        // Each database has two protocol versions, and each of those has three connections.
        3 * mode_index + class_index
    }

    /// This mode without tracking.
    pub(crate) fn untracked(self) -> Self {
        Self { tracking: None, is_marked: false, ..self }
    }
}
