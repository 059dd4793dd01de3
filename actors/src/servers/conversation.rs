//! The requests for a new connection to a server (`apart.rs`).

use std::time::Duration;

use bytes::Bytes;
use command::Protocol;

/// Requests that are sent together.
#[derive(Clone, Debug)]
pub(crate) struct Conversation {
    /// The encoded requests.
    pub(crate) requests: Bytes,
    /// The number of requests.
    pub(crate) requests_len: usize,
    /// The time limit for the last reply; `None` if it may never arrive.
    pub(crate) limit: Option<Duration>,
    /// The protocol version of the replies.
    pub(crate) protocol: Protocol,
}
