//! The process that runs a proxy: it runs only this one, or several.
//!
//! In both cases another proxy can replace it without disconnecting its clients: one in a new process, or one in
//! the same process with other settings.

use std::net::TcpListener;
use std::sync::Arc;

use actix::Addr;
use actors::listener::ListenerActor;
use actors::queries::Workers;
use actors::topology::TopologyActor;
use actors::users::ChangedPassword;
use actors::worker::Shared;
use routing::SlotTable;
use tokio::sync::{oneshot, watch};

use crate::hot_restart::Progress;
use crate::hot_restart::new::{CLIENT_ID_GAP, OldProcess};
use crate::hot_restart::old::{Replaceable, Successor};
use crate::proxy::auto_online::Source;
use crate::proxy::wiring::Proxy;

/// The kind of process in which a proxy runs: alone, or together with other proxies.
pub(crate) enum Host {
    /// The process runs no other proxy, and a new process can replace it.
    Single {
        /// Puts the proxy online.
        dashboard: Option<Source>,
        /// The process that this one replaces.
        old: Option<OldProcess>,
        progress: Progress,
        /// Replaces the lines of the banner below the address for clients.
        banner: Option<String>,
    },
    /// The process runs several proxies, and opens their sockets.
    Shared(Sockets, SharedHost),
}

impl Host {
    /// Receives the steps of the proxy. With several proxies, the supervisor reports for the process instead.
    pub(super) fn progress(&self) -> Progress {
        match self {
            Self::Single { progress, .. } => progress.clone(),
            Self::Shared(..) => Progress::default(),
        }
    }

    pub(super) fn banner(&self) -> Option<String> {
        match self {
            Self::Single { banner, .. } => banner.clone(),
            Self::Shared(..) => None,
        }
    }

    /// The dashboard and the old process of a single proxy, or the sockets and the host of a shared one.
    pub(super) fn parts(
        self,
    ) -> (Option<Source>, Option<OldProcess>, Option<Sockets>, Option<SharedHost>) {
        match self {
            Self::Single { dashboard, old, .. } => (dashboard, old, None, None),
            Self::Shared(sockets, host) => (None, None, Some(sockets), Some(host)),
        }
    }
}

/// Listening sockets.
pub(crate) struct Sockets {
    pub(crate) clients: TcpListener,
    pub(crate) admin: TcpListener,
}

/// The connection of a proxy with a process that runs several.
pub(crate) struct SharedHost {
    /// Receives the proxy when it accepts clients.
    pub(crate) on_start: Box<dyn FnOnce(StartedProxy) + Send>,
    /// Receives the proxy that replaces this one.
    pub(crate) successor: oneshot::Receiver<Successor>,
    /// The id of the next client of the proxy that this one replaces.
    pub(crate) next_client_id: Option<u64>,
    /// The slots of the proxy that this one replaces, if it has the same cluster.
    pub(crate) last_slots: Option<SlotTable>,
    /// Set while the process replaces another one. The proxy accepts no clients before it becomes true.
    pub(crate) is_serving: Option<watch::Receiver<bool>>,
    /// The password for clients of the proxy that this one replaces, if a client has changed it.
    pub(crate) password: Option<ChangedPassword>,
}

/// A proxy that accepts clients.
pub(crate) struct StartedProxy {
    pub(crate) shared: Arc<Shared>,
    pub(crate) workers: Workers,
    pub(crate) topology: Addr<TopologyActor>,
    /// Starts sessions for the clients of the proxy that this one replaces.
    pub(crate) listener: Addr<ListenerActor>,
}

impl SharedHost {
    /// Whether the proxy gets the clients of one in an old process.
    pub(super) fn takes_over_from_process(&self) -> bool {
        self.is_serving.is_some() && self.next_client_id.is_some()
    }

    /// Continues with the password of the replaced proxy. New clients must not get the ids of those that are handed over.
    pub(super) fn inherit(&self, shared: &Shared) {
        shared.users.inherit(self.password.as_ref());
        if let Some(id) = self.next_client_id {
            shared.set_next_client_id(id + CLIENT_ID_GAP);
        }
    }

    /// Reports that the proxy accepts clients.
    pub(super) fn started(self, shared: &Arc<Shared>, proxy: &Proxy) -> Replacement {
        (self.on_start)(StartedProxy {
            shared: Arc::clone(shared),
            workers: proxy.workers(),
            topology: proxy.topology(),
            listener: proxy.client_listener(),
        });
        Replacement::Host(self.successor)
    }
}

/// How a proxy can be replaced.
pub(super) enum Replacement {
    /// By a new process.
    Process(Replaceable),
    /// By the successor that its host chooses: in the same process, or in a new one.
    Host(oneshot::Receiver<Successor>),
}

impl Replacement {
    /// How the proxy can be replaced. If it has a host of several proxies, this also reports to
    /// that host that it accepts clients.
    pub(super) fn of(
        host: Option<SharedHost>,
        replaceable: Option<Replaceable>,
        shared: &Arc<Shared>,
        proxy: &Proxy,
    ) -> Option<Self> {
        match host {
            Some(host) => Some(host.started(shared, proxy)),
            None => replaceable.map(Self::Process),
        }
    }

    /// Waits for the successor.
    pub(super) async fn successor(self) -> Successor {
        match self {
            Self::Process(replaceable) => replaceable.replaced().await,
            Self::Host(successor) => match successor.await {
                Ok(successor) => successor,
                // The host will not replace this proxy any more.
                Err(_) => std::future::pending().await,
            },
        }
    }
}
