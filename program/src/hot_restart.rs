//! Replaces the running proxy with a new process, without disconnecting clients: `keyway proxy --replace`.
//!
//! ```text
//! new process                                old process
//!   Begin ────────────────────────────────►    checks that no slots are being updated or migrated
//!   prepares everything that can fail  ◄─── Offer: listening sockets, lock of the `state_dir`
//!   Take ─────────────────────────────────►    updates no slots from now on
//!   starts its actors                  ◄─── Slots
//!   Serving ──────────────────────────────►    accepts no more clients
//!   continues the sessions             ◄─── Client: socket and state, one after the other
//!   subscribes                         ◄─── Subscriber: the same with its subscriptions
//!   continues its session              ◄─── Released: the old process has written its last message
//!   End ──────────────────────────────────►    disconnects the rest and ends
//! ```
//!
//! If the new process fails before `Serving`, the old one continues as if nothing had happened. The new one
//! sends `End` before it updates slots for the first time, so that two processes never use different
//! assignments. Without updates, clients that cannot be handed over stay until `shutdown_timeout`.
//! With a Redis Cluster there is no `End`: its nodes refuse requests for slots that they do not have.
//!
//! The processes find each other through a socket in the abstract namespace of Linux, whose name contains the
//! address for clients. The new process takes over this socket, too.
//!
//! * [`old`]: the side of the process that is replaced;
//! * [`new`]: the side of the process that replaces it;
//! * [`link`]: the messages, and [`mod@format`]: their version;
//! * [`progress`]: whether this process can be replaced now;
//! * [`sets`]: changes of the in-sync sets, which are passed on and do not end the old process;
//! * [`samaritan_services`]: the hot restart of a process with several services;
//! * [`spawn`]: starts a new process on SIGUSR2, with [`detach`].

pub(crate) mod detach;
mod format;
mod link;
pub(crate) mod new;
pub(crate) mod old;
mod progress;
pub(crate) mod samaritan_services;
mod sets;
pub(crate) mod spawn;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr as UnixAddr;
use std::path::PathBuf;

use actors::client::handed_client::{HandedState, HandedSubscriptions};
use actors::users::ChangedPassword;
use admin_api::lease::LeaseForm;
use admin_api::primaries::PrimariesForm;
use serde::{Deserialize, Serialize};

use self::format::Format;
pub(crate) use self::link::Link;
pub(crate) use self::progress::Progress;
use crate::state::SavedState;

/// What the new process sends.
#[derive(Debug, Serialize, Deserialize)]
enum Request {
    Begin(Begin),
    Take,
    Serving,
    End,
}

/// The first message.
#[derive(Debug, Serialize, Deserialize)]
struct Begin {
    version: String,
    #[serde(default)]
    format: Format,
    /// The newest format that the new process reads.
    #[serde(default)]
    format_max: Format,
    /// Whether the new process also takes the sockets of `tls_listen` and `unix_socket`.
    #[serde(default)]
    takes_other_sockets: bool,
    /// Whether the new process sends new in-sync sets.
    #[serde(default)]
    shares_sets: bool,
}

impl Begin {
    fn new() -> Self {
        let version = env!("CARGO_PKG_VERSION").to_owned();
        Self {
            version,
            format: Format::default(),
            format_max: Format::NEWEST,
            takes_other_sockets: true,
            shares_sets: true,
        }
    }
}

/// What the old process sends.
#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    /// The answer to `Begin`. It carries the sockets for clients, for the admin API and for new processes,
    /// and the lock if there is a `state_dir`.
    Offer(Offer),
    /// The proxy cannot be replaced now.
    Refused(String),
    /// The answer to `Take`. Its data has the scripts of clients.
    Slots(Box<TakenSlots>),
    /// A client that is handed over, with its socket and its unprocessed bytes.
    Client(HandedState),
    /// Like [`Self::Client`], for a client to which the old process still writes.
    Subscriber { state: HandedState, subscriptions: HandedSubscriptions },
    /// The old process writes no more to a subscriber, or keeps it.
    Released { id: u64, is_released: bool },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Offer {
    version: String,
    /// The format of this and the following messages.
    #[serde(default)]
    format: Format,
    pid: u32,
    state_dir: Option<PathBuf>,
    is_online: bool,
    /// The number of clients.
    clients: usize,
    /// The number of further sockets for clients, which follow all other descriptors.
    #[serde(default)]
    other_sockets: usize,
    /// Whether the old process accepts new in-sync sets.
    #[serde(default)]
    shares_sets: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct TakenSlots {
    is_cluster: bool,
    epoch: u64,
    slots: SavedState,
    next_client_id: u64,
    /// The Sentinels that a dashboard has set.
    sentinels: Vec<String>,
    /// Where the proxy gets its lease, if a dashboard demands one.
    #[serde(default)]
    lease: Option<LeaseForm>,
    /// For how long the dashboards have extended this lease, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    granted_ms: Option<u64>,
    /// The processes that the proxy may use as primaries.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    primaries: Option<PrimariesForm>,
    #[serde(default)]
    password: Option<ChangedPassword>,
    /// The counted calls of scripts. A migration needs a confirmation if clients run scripts.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    script_calls: BTreeMap<String, u64>,
    /// The records for the advice about placement rules.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    key_usage: Option<routing::placement::KeyUsage>,
    /// The servers that must confirm writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    durability: Option<routing::durability::DurabilityForm>,
    /// The dashboard that the proxy has joined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    joined: Option<admin_api::generation::Joined>,
}

/// The address of the socket for a proxy with this address for clients.
fn socket_addr(listen: SocketAddr) -> io::Result<UnixAddr> {
    UnixAddr::from_abstract_name(format!("keyway-replace:{listen}"))
}
