//! A client that continues in another process: its socket, and what it has set on its connection.
//!
//! When a new process replaces the proxy, the sessions of the old one pass on their clients
//! (`session/handover.rs`), and the listener of the new one starts sessions for them.
//!
//! The serialized types are a released format: see `program/src/hot_restart/format.rs`.

use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use acl::PasswordHash;
use actix::prelude::*;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use crate::server_state::primary_losses::HandedWrites;

/// The proxy that receives the clients.
#[derive(Clone, Debug)]
pub struct ClientReceiver {
    /// The channel for the clients. It is closed when the remaining clients stay in this process. BOUND:
    /// `proxy_max_clients`.
    pub clients: UnboundedSender<HandedClient>,
    /// Whether the receiver takes clients with subscriptions. False for an older version.
    pub accepts_subscribers: bool,
}

/// A client that one process hands over to another, with its socket and its state.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct HandedClient {
    /// The connection.
    pub socket: OwnedFd,
    /// What the client has set.
    pub state: HandedState,
    /// What the client has sent and the proxy has not processed: complete requests, and the beginning of one.
    /// A blocking command that has taken nothing is the first of them.
    pub unread: Bytes,
    /// Set if the client has subscriptions.
    pub subscriber: Option<HandedSubscriber>,
}

/// A client with subscriptions. The old process still writes to its socket: see `subscribers/client_topics/switch.rs`.
#[derive(Debug)]
pub struct HandedSubscriber {
    /// What the client has subscribed to.
    pub subscriptions: HandedSubscriptions,
    /// Ready when the old process has written its last message. Closed if the old process keeps or
    /// disconnects the client.
    pub released: oneshot::Receiver<()>,
}

/// The subscriptions of a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HandedSubscriptions {
    pub(crate) channels: Vec<Vec<u8>>,
    pub(crate) patterns: Vec<Vec<u8>>,
    pub(crate) slot_channels: Vec<Vec<u8>>,
    pub(crate) markers: Vec<Marker>,
    /// Whether the channels of the markers are shard channels.
    pub(crate) has_slot_markers: bool,
    /// The node of a Redis Cluster from which the client receives the messages of all nodes.
    pub(crate) source: Option<String>,
    /// The index of the worker in the old process. The clients of one worker have the same source.
    pub(crate) worker: usize,
}

/// The channel on which the new process publishes a marker. After the marker, the new process delivers the
/// messages of this server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) server: String,
    pub(crate) channel: String,
}

/// A [`HandedClient`] on its way to a worker, without its socket.
pub(crate) struct Arrival {
    pub(crate) state: HandedState,
    pub(crate) unread: Bytes,
    pub(crate) subscriber: Option<HandedSubscriber>,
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
    /// Whether the client is authenticated as the user of the proxy. False for ACL users, so that an older
    /// version does not give them all permissions.
    pub(crate) is_authenticated: bool,
    /// Set if `user` is an ACL user.
    #[serde(default)]
    pub(crate) acl_password: Option<PasswordHash>,
    pub(crate) replies: HandedReplies,
    #[serde(default)]
    pub(crate) writes: HandedWrites,
    /// Whether the last pipeline of the client may have written. The unread requests belong to this pipeline.
    #[serde(default)]
    pub(crate) has_pipeline_written: bool,
}

impl HandedState {
    /// The id of the client.
    #[must_use]
    pub fn id(&self) -> u64 {
        self.id
    }
}

/// Which replies the client receives, as set by CLIENT REPLY.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HandedReplies {
    All,
    None,
    /// All replies except the one to the next request.
    SkipNext,
}
