//! A service with its running proxy, and with the one that is starting. A TCP service has a relay instead: see `relayed.rs`.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actors::listener::ListenerActor;
use actors::topology::QuerySlots;
use anyhow::{Context as _, ensure};
use net::Backoff;
use relay::Relay;
use samaritan::{Address, Service};
use slog::o;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout};

use super::Process;
use super::change::{Change, change};
use super::relayed::Relayed;
use crate::hot_restart::old::Successor;
use crate::hot_restart::samaritan_services::new::OldServices;
use crate::hot_restart::samaritan_services::{OfferedService, ServiceState, SlotRanges};
use crate::process::limits;
use crate::proxy::sockets::bind;
use crate::proxy::{self, SharedHost, Sockets, StartedProxy};
use crate::samaritan_services::settings;
use crate::samaritan_services::thread::{Before, Event, Reporter, Start, spawn};

/// The delays before the next attempt to start a proxy.
const DELAYS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));

/// The delay before the next attempt to open a port that is taken, as in Samaritan.
const PORT_DELAY: Duration = Duration::from_millis(500);

/// How long a running proxy may take to report its slots.
const SLOTS_TIMEOUT: Duration = Duration::from_secs(5);

/// A service, with its running proxy and the one that is starting, or with its relay.
pub(super) struct Entry {
    pub(super) wanted: Service,
    /// Whether it is a service of the file.
    pub(super) is_static: bool,
    pub(super) running: Option<Running>,
    pub(super) starting: Option<Starting>,
    pub(super) relayed: Option<Relayed>,
    /// Whether the last attempt has failed because the address for clients was not available.
    pub(super) waits_for_port: bool,
    /// The time of the next attempt after a failure.
    pub(super) retry_at: Option<Instant>,
    /// The listener of the running proxy. It can change while clients of an old process still arrive.
    listener: Option<watch::Sender<Addr<ListenerActor>>>,
    backoff: Backoff,
    /// The last failure that was logged.
    failure: String,
    failures: u32,
}

/// A proxy that does not accept clients yet.
pub(super) struct Starting {
    pub(super) thread: u64,
    service: Service,
    sockets: Sockets,
    successor: oneshot::Sender<Successor>,
}

/// A proxy that accepts clients.
pub(super) struct Running {
    pub(super) thread: u64,
    /// Its settings and servers.
    pub(super) service: Service,
    /// Whether it has to be replaced, even without other settings.
    pub(super) is_outdated: bool,
    proxy: StartedProxy,
    /// For the proxy that replaces this one.
    sockets: Sockets,
    successor: oneshot::Sender<Successor>,
}

impl Entry {
    pub(super) fn new(wanted: Service, is_static: bool) -> Self {
        Self {
            wanted,
            is_static,
            running: None,
            starting: None,
            relayed: None,
            waits_for_port: false,
            retry_at: None,
            listener: None,
            backoff: Backoff::new(DELAYS.0, DELAYS.1),
            failure: String::new(),
            failures: 0,
        }
    }

    /// Sets other settings or servers.
    pub(super) fn want(&mut self, service: Service) {
        self.wanted = service;
        self.succeeded();
    }

    /// The settings with which the service accepts clients, or `None` if it accepts none.
    pub(super) fn served(&self) -> Option<&Service> {
        let of_proxy = self.running.as_ref().map(|running| &running.service);
        of_proxy.or(self.relayed.as_ref().map(|relayed| &relayed.service))
    }

    /// Forgets the earlier failures, so that the next failure counts as the first.
    pub(super) fn succeeded(&mut self) {
        self.waits_for_port = false;
        self.backoff.reset();
        self.retry_at = None;
        self.failures = 0;
        self.failure.clear();
    }

    /// Notes a failure and sets the time of the next attempt. Returns the text for the log. The first failure is
    /// not logged: a removed service may need a moment to close its port.
    pub(super) fn failed(&mut self, error: &anyhow::Error) -> Option<String> {
        self.thaw();
        self.waits_for_port = error.is::<PortUnavailable>();
        let delay = if self.waits_for_port { PORT_DELAY } else { self.backoff.next_delay() };
        self.retry_at = Some(Instant::now() + delay);
        self.failures += 1;
        let text = format!("{error:#}");
        let is_new = self.failures > 1 && self.failure != text;
        if !is_new {
            return None;
        }
        self.failure.clone_from(&text);
        Some(text)
    }

    /// Gives the running proxy the wanted nodes of its cluster, if only these have changed. Returns
    /// whether it has the wanted settings and servers now. If not, a new proxy is needed.
    pub(super) fn update_in_place(&mut self) -> bool {
        let Some(running) = self.running.as_mut().filter(|running| !running.is_outdated) else {
            return false;
        };
        let shared = &running.proxy.shared;
        let is_cluster = !shared.settings.config.cluster.is_empty();
        match change(&running.service, &self.wanted, is_cluster) {
            Change::None => true,
            Change::Nodes(nodes) => {
                shared.redirects.configure(nodes);
                running.service.endpoints.clone_from(&self.wanted.endpoints);
                true
            }
            Change::Replace => false,
        }
    }

    /// Starts a proxy. `services`: the number of all services, `workers`: that of their threads for clients.
    /// `old`: the process that this one replaces.
    pub(super) async fn start(
        &mut self,
        process: &Process,
        old: Option<&mut OldServices>,
        reporter: Reporter,
        services: usize,
        workers: usize,
    ) -> anyhow::Result<()> {
        let mut service = self.wanted.clone();
        let thread = reporter.thread;
        let is_serving = old.as_deref().map(OldServices::is_serving);
        let offered = old.and_then(|old| old.claim(&service, self.is_static));
        let before = match offered {
            Some(offered) => continue_servers(&mut service, &offered.state),
            None if self.running.is_some() => Before::Other,
            None => Before::None,
        };
        let same_cluster = if before == Before::SameNodes { offered } else { None };
        let log = process.log.new(o!("service" => service.name.clone()));
        let mut config = process.common.config_of(&service, services)?;
        let workers = workers + proxy::worker_count(&config);
        limits::fit_clients(&mut config, process.open_files, workers, &log);
        let clients = offered.map_or(0, |offered| offered.state.clients);
        ensure!(
            clients <= config.proxy_max_clients,
            "it has {clients} clients, but this process can only have {}: raise \
             `connection_limit` and the limit of open files",
            config.proxy_max_clients
        );
        let sockets = self.open_sockets(&config.admin_addr, offered).await?;
        let next_client_id =
            self.running.as_ref().map(|running| running.proxy.shared.next_client_id());
        let password =
            self.running.as_ref().and_then(|running| running.proxy.shared.users.freeze_password());
        let (successor, receiver) = oneshot::channel();
        let started = reporter.clone();
        let host = SharedHost {
            on_start: Box::new(move |proxy| started.send(Event::Started(proxy))),
            successor: receiver,
            next_client_id: next_client_id.or(offered.map(|offered| offered.state.next_client_id)),
            last_slots: same_cluster.and_then(|offered| offered.state.slots.table()),
            is_serving,
            password: password.or_else(|| offered?.state.password.clone()),
        };
        let own =
            Sockets { clients: sockets.clients.try_clone()?, admin: sockets.admin.try_clone()? };
        spawn(
            Start { config, before, sockets: own, host, level: process.level.clone(), log },
            reporter,
        )?;
        self.starting = Some(Starting { thread, service, sockets, successor });
        Ok(())
    }

    /// The sockets of the running proxy or of the old process, or new ones. The address for clients may have changed.
    async fn open_sockets(
        &self,
        admin_addr: &str,
        offered: Option<&OfferedService>,
    ) -> anyhow::Result<Sockets> {
        let address = self.wanted.config.listener.address;
        let running = self.running.as_ref();
        let same = running.filter(|running| running.service.config.listener.address == address);
        let own_socket = same.map(|running| &running.sockets.clients);
        let clients = match own_socket.or(offered.map(|offered| &offered.socket)) {
            Some(socket) => socket.try_clone()?,
            None => listen(address).await?,
        };
        let admin = match running {
            Some(running) => running.sockets.admin.try_clone()?,
            None => bind("the admin API", admin_addr).await?.into_std()?,
        };
        Ok(Sockets { clients, admin })
    }

    /// Sets the running proxy. It takes over the clients of the one before.
    pub(super) fn replace(&mut self, new: Running) {
        self.succeeded();
        let listener = new.proxy.listener.clone();
        let current = self.listener.get_or_insert_with(|| watch::Sender::new(listener.clone()));
        current.send_replace(listener.clone());
        if let Some(old) = self.running.replace(new) {
            old.hand_over(Successor::Proxy(listener));
        }
    }

    /// Follows the listener of the running proxy, if there is one.
    pub(super) fn listener(&self) -> Option<watch::Receiver<Addr<ListenerActor>>> {
        self.listener.as_ref().map(watch::Sender::subscribe)
    }

    /// What a new process needs to continue the service, if it is running.
    pub(super) async fn offered(&self) -> anyhow::Result<Option<OfferedService>> {
        if let Some(relayed) = &self.relayed {
            return Ok(Some(relayed.offered(self.is_static)?));
        }
        let Some(Running { service, proxy, sockets, .. }) = &self.running else { return Ok(None) };
        let table = timeout(SLOTS_TIMEOUT, proxy.topology.send(QuerySlots)).await;
        let table = table.with_context(|| format!("query the slots of `{}`", service.name))??;
        let Address { ip, port } = service.config.listener.address;
        let is_single = proxy.shared.settings.config.cluster.is_empty();
        let state = ServiceState {
            name: service.name.clone(),
            listen: (ip, port).into(),
            is_static: self.is_static,
            single_server: if is_single { settings::servers(service).next() } else { None },
            servers: settings::servers(service).collect(),
            slots: if is_single { SlotRanges::default() } else { SlotRanges::of(&table) },
            clients: proxy.shared.clients(),
            next_client_id: proxy.shared.next_client_id(),
            password: proxy.shared.users.freeze_password(),
            unhealthy: Vec::new(),
        };
        Ok(Some(OfferedService { state, socket: sockets.clients.try_clone()? }))
    }

    /// Lets clients of the running proxy change its password again, because the proxy that should replace it
    /// has failed.
    pub(super) fn thaw(&self) {
        if let Some(running) = &self.running {
            running.proxy.shared.users.thaw_password();
        }
    }

    /// Finishes the requests in flight, and disconnects the clients. A relay continues with its open connections for at most
    /// `relay_limit`, and is returned.
    #[must_use]
    pub(super) fn stop(self, relay_limit: Duration) -> Option<Relay> {
        if let Some(running) = self.running {
            running.stop();
        }
        self.relayed.map(|relayed| relayed.stop(relay_limit))
    }
}

/// Compares the servers of a service with those in the old process. As in [`change`], a common node means the same
/// cluster, and a single server is used as long as it is in the list.
fn continue_servers(service: &mut Service, old: &ServiceState) -> Before {
    let wanted: Vec<String> = settings::servers(service).collect();
    match &old.single_server {
        Some(server) if wanted.contains(server) => {
            service.endpoints.retain(|endpoint| settings::text(endpoint.address) == *server);
            Before::SameServer
        }
        None if wanted.iter().any(|server| old.servers.contains(server)) => Before::SameNodes,
        Some(_) | None => Before::Other,
    }
}

/// Another process has the address for clients, or this machine does not have it yet. Both can change.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
pub(super) struct PortUnavailable(anyhow::Error);

pub(super) async fn listen(address: Address) -> anyhow::Result<TcpListener> {
    match bind("clients", &settings::text(address)).await {
        Ok(listener) => Ok(listener.into_std()?),
        Err(error) => match error.downcast_ref().map(std::io::Error::kind) {
            Some(ErrorKind::AddrInUse | ErrorKind::AddrNotAvailable) => {
                Err(PortUnavailable(error).into())
            }
            _ => Err(error),
        },
    }
}

impl Running {
    pub(super) fn new(starting: Starting, proxy: StartedProxy) -> Self {
        let Starting { thread, service, sockets, successor } = starting;
        Self { thread, service, is_outdated: false, proxy, sockets, successor }
    }

    /// Passes the clients on, and stops the proxy.
    pub(super) fn hand_over(self, successor: Successor) {
        // An error means that the proxy and its sessions have ended.
        let _ = self.successor.send(successor);
    }

    /// Stops the proxy without a successor.
    pub(super) fn stop(self) {
        self.proxy.shared.lifecycle.stop();
    }

    /// The number of its threads for clients.
    pub(super) fn workers(&self) -> usize {
        self.proxy.shared.counters.len()
    }

    /// The service for the admin server.
    pub(super) fn for_admin(&self) -> web::RunningService {
        let StartedProxy { shared, workers, .. } = &self.proxy;
        let name = self.service.name.clone();
        web::RunningService { name, shared: Arc::clone(shared), workers: workers.clone() }
    }
}
