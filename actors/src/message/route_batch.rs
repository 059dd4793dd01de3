//! The requests that a session sends to the router: those of one read.

use bytes::Bytes;
use command::{Access, FanOutRequest};
use routing::SlotId;
use smallvec::SmallVec;

use crate::message::conn_mode::ConnMode;
use crate::message::expected_reply::ExpectedReply;
use crate::message::reply::{ReplyTo, Ticket};

/// Requests that a session has read together, all for one database and protocol version.
pub(crate) struct RouteBatch {
    /// The address for the replies.
    pub(crate) reply_to: ReplyTo,
    /// What the session has selected.
    pub(crate) mode: ConnMode,
    /// The bytes of the requests.
    pub(crate) data: Bytes,
    /// In the order in which the client has sent them.
    pub(crate) requests: SmallVec<RouteRequest, 1>,
}

/// One request of a [`RouteBatch`].
#[derive(Debug)]
pub(crate) struct RouteRequest {
    /// Identifies the request in its session.
    pub(crate) ticket: Ticket,
    /// The offset of the first byte of the request in the data of the batch.
    pub(crate) start: u32,
    /// The length in bytes.
    pub(crate) len: u32,
    /// The slot of the keys, or of the first key if they are in several slots.
    pub(crate) slot: SlotId,
    /// Whether a replica may serve the request.
    pub(crate) access: Access,
    /// Whether the request runs a script or a function.
    pub(crate) is_script: bool,
    /// Whether the bytes of the request are a whole transaction.
    pub(crate) is_unit: bool,
    /// The number of requests of this transaction before EXEC.
    pub(crate) more_replies: u16,
    /// The expected size of the reply.
    pub(crate) reply: ExpectedReply,
    /// The keys, if they are in several slots.
    pub(crate) fan_out: Option<Box<FanOutRequest>>,
}
