//! A client that continues in another process: its socket, and what it has set on its connection.
//!
//! When a new process replaces the proxy, the sessions of the old one pass on their clients
//! (`session/handover.rs`), and the listener of the new one starts sessions for them.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use actix::prelude::*;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedSender;

use crate::users::rules::PasswordHash;

/// Receives the clients. BOUND: `proxy_max_clients`.
pub type ClientReceiver = UnboundedSender<HandedClient>;

/// See the module.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct HandedClient {
    /// The connection.
    pub socket: OwnedFd,
    /// What the client has set.
    pub state: HandedState,
    /// What the client has sent and the proxy has not processed: complete requests, and the beginning of one.
    pub unread: Bytes,
}

/// What a client has set on its connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandedState {
    pub(crate) id: u64,
    pub(crate) peer: SocketAddr,
    pub(crate) age_ms: u64,
    pub(crate) name: String,
    pub(crate) lib_name: String,
    pub(crate) lib_version: String,
    pub(crate) user: String,
    pub(crate) database: u16,
    pub(crate) is_resp3: bool,
    /// As the user of the proxy. False for ACL users, so that an older version does not give them all permissions.
    pub(crate) is_authenticated: bool,
    /// Set if `user` is an ACL user of the servers.
    #[serde(default)]
    pub(crate) acl_password: Option<PasswordHash>,
    pub(crate) replies: HandedReplies,
}

/// Which replies the client receives, as set by CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HandedReplies {
    All,
    None,
    /// Not that to its next request.
    SkipNext,
}
