//! Replaces a process with several services: see [`crate::samaritan_services`].
//!
//! ```text
//! new process                                old process
//!   Begin ────────────────────────────────►    changes no services from now on
//!                                      ◄─── Service, for each: its listening socket, and a link for its clients
//!   starts all services, but           ◄─── Offer: the sockets of the process
//!   accepts no clients yet
//!   Serving: the services that continue ──►    accepts no more clients, and stops the other services
//!   accepts clients                    ◄─── Client, on the link of each service, as for a single proxy
//! ```
//!
//! If the new process fails before `Serving`, it has not accepted any client, and the old one continues. Slots are
//! not frozen: a service has a single server, or gets its slots from its cluster. The new process uses those of the
//! old one if the configured nodes do not respond.
//!
//! A TCP service only passes on its listening socket. The old process serves the open connections itself.
//!
//! The name of the socket through which the processes find each other contains the address of `admin.bind`.
//!
//! Bounds: one new process at a time, and one link per service.

pub(crate) mod new;
pub(crate) mod old;
mod slots;

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr as UnixAddr;

use actors::users::ChangedPassword;
use serde::{Deserialize, Serialize};

pub(crate) use self::slots::SlotRanges;
use super::{Begin, Format};

/// What the new process sends.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    Begin(Begin),
    /// The new process serves clients. `continued` has the names that the continued services have in the old
    /// process.
    Serving {
        continued: Vec<String>,
    },
}

/// What the old process sends.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Answer {
    /// A running service, with its socket for clients and one end of the link for its clients.
    Service {
        #[serde(flatten)]
        state: ServiceState,
        #[serde(default)]
        format: Format,
    },
    /// Follows the last service, with the sockets for the admin API and for new processes.
    Offer {
        version: String,
        pid: u32,
        #[serde(default)]
        format: Format,
        /// The addresses of the services that wait for their ports. The new process may wait for them, too.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        waiting: Vec<SocketAddr>,
    },
    /// The process cannot be replaced now.
    Refused(String),
}

/// A running service of the old process.
pub(crate) struct OfferedService {
    pub(crate) state: ServiceState,
    /// The socket for clients.
    pub(crate) socket: TcpListener,
}

/// What the new process needs to continue a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ServiceState {
    pub(crate) name: String,
    /// The address for clients in its settings. The port can be 0.
    pub(crate) listen: SocketAddr,
    /// Whether it is a service of the file.
    pub(crate) is_static: bool,
    /// Its server, unless it uses a cluster.
    pub(crate) single_server: Option<String>,
    /// The servers in its settings.
    #[serde(default)]
    pub(crate) servers: Vec<String>,
    /// The slots of its cluster.
    #[serde(default)]
    pub(crate) slots: SlotRanges,
    /// The number of clients.
    pub(crate) clients: usize,
    pub(crate) next_client_id: u64,
    /// Its password for clients, if a client has changed it.
    pub(crate) password: Option<ChangedPassword>,
    /// For a TCP service: the endpoints that its checks have found unhealthy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) unhealthy: Vec<SocketAddr>,
}

/// The address of the socket for a process with this address for its admin API.
fn socket_addr(admin: SocketAddr) -> io::Result<UnixAddr> {
    UnixAddr::from_abstract_name(format!("keyway-replace-services:{admin}"))
}
