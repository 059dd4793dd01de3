//! The service discovery of Samaritan: a management server decides which services a process has, with which
//! settings and servers.
//!
//! ```text
//! management server ── dependencies, configs, endpoints ──► client ──► view ──► Services ──► `program/src/samaritan_services`
//!         ▲                                                   │
//!         └────────────────── subscriptions ──────────────────┘
//! ```
//!
//! | file          | contents                                                                   |
//! |---------------|----------------------------------------------------------------------------|
//! | `client.rs`   | the connection and its three streams                                       |
//! | `view.rs`     | what the server has sent, as complete services                             |
//! | `messages.rs` | converts messages to the types of the crate `samaritan`, with the same rules |
//!
//! The server only sends changes. After a lost connection, its first responses contain everything, and what they
//! no longer contain is removed. Without a connection, and if the server sends nothing, all services stay as they
//! are.
//!
//! Bounds: [`SERVICES_MAX`], `ENDPOINTS_MAX` servers of each, messages of `MESSAGE_BYTES_MAX`. The receiver only
//! sees the latest state, so there is no queue.

#[cfg(feature = "samaritan-discovery")]
mod client;
#[cfg(feature = "samaritan-discovery")]
mod messages;
#[cfg(feature = "samaritan-discovery")]
mod view;

use std::collections::BTreeMap;

use samaritan::{Endpoint, Service};
use slog::Logger;
use tokio::sync::watch::Sender;

/// Whether this program was built with the service discovery.
pub const IS_SUPPORTED: bool = cfg!(feature = "samaritan-discovery");

/// The maximum number of services. Each has its own threads.
pub const SERVICES_MAX: usize = 256;

/// The services of the process by their names.
pub type Services = BTreeMap<String, Service>;

/// The servers that services had in the process that this one replaces. They are used until the server sends others.
pub type LastServers = BTreeMap<String, Vec<Endpoint>>;

/// The server, and how this process introduces itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagementServer {
    /// `host:port`.
    pub endpoint: String,
    /// The unique id of this process.
    pub id: String,
    /// The version of this program.
    pub version: String,
    /// The service whose dependencies this process serves.
    pub belong: String,
}

/// Keeps the services up to date, without end.
#[cfg(feature = "samaritan-discovery")]
pub async fn follow(
    server: ManagementServer,
    last: LastServers,
    services: Sender<Services>,
    log: Logger,
) {
    client::follow(server, view::View::new(last), services, log).await;
}

/// Does nothing: this program was built without the service discovery.
#[cfg(not(feature = "samaritan-discovery"))]
pub async fn follow(_: ManagementServer, _: LastServers, _: Sender<Services>, _: Logger) {}
