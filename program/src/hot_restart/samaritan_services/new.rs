//! The process that replaces one with several services: takes over their sockets and their clients.
//!
//! Bounds: all services must start within [`START_TIMEOUT`].

use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use actix::Addr;
use actors::listener::ListenerActor;
use anyhow::{Context as _, bail, ensure};
use discovery::samaritan_services::LastServers;
use samaritan::{Address, Endpoint, EndpointType, Service};
use slog::{Logger, info, warn};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::old::ProcessSockets;
use super::{Answer, OfferedService, Request, socket_addr};
use crate::hot_restart::link::{Link, Received};
use crate::hot_restart::new::{next, receive_clients};
use crate::hot_restart::old::PREPARE_TIMEOUT;
use crate::hot_restart::{Begin, Progress};

/// How long the services may take to start, including those of a management server.
const START_TIMEOUT: Duration = Duration::from_secs(20);

// The old process gives up after `PREPARE_TIMEOUT`, and must still be waiting for `Serving` when
// the services have started.
const _: () = assert!(START_TIMEOUT.as_secs() < PREPARE_TIMEOUT.as_secs());

/// The running process that this one replaces.
pub(crate) struct OldServices {
    link: Link,
    pub(crate) services: Vec<OldService>,
    /// The addresses of its services that wait for their ports.
    pub(crate) waiting: Vec<SocketAddr>,
    /// This process fails if it does not serve clients by then.
    pub(crate) deadline: Instant,
    is_serving: watch::Sender<bool>,
}

/// A service of the old process.
pub(crate) struct OldService {
    pub(crate) offered: OfferedService,
    /// The name of the service that continues this one in the new process.
    pub(crate) successor: Option<String>,
    /// Receives the clients of the service.
    link: Link,
}

impl OldServices {
    /// Finds the process with this address for its admin API, and asks for its sockets. `None` if there is none.
    pub(crate) async fn find(
        admin: Address,
        log: &Logger,
    ) -> anyhow::Result<Option<(Self, ProcessSockets)>> {
        ensure!(admin.port != 0, "`admin.bind` needs a port, which identifies the running process");
        let admin = SocketAddr::new(admin.ip, admin.port);
        let Ok(stream) = UnixStream::connect_addr(&socket_addr(admin)?) else {
            info!(log, "there is no running proxy to replace"; "admin" => %admin);
            return Ok(None);
        };
        let mut link = Link::from_std(stream)?;
        link.check_peer()?;
        link.send(&Request::Begin(Begin::new()), b"", &[]).await?;
        let mut services = Vec::new();
        let (sockets, waiting) = loop {
            let Received { message, descriptors, .. } = next(&mut link).await?;
            match (message, <[OwnedFd; 2]>::try_from(descriptors)) {
                (Answer::Refused(reason), _) => {
                    bail!("the running proxy cannot be replaced: {reason}");
                }
                (Answer::Service { state, .. }, Ok([socket, clients])) => {
                    services.push(OldService {
                        offered: OfferedService { state, socket: socket.into() },
                        successor: None,
                        link: Link::from_std(clients.into())?,
                    });
                }
                (Answer::Offer { version, pid, waiting, .. }, Ok([admin, requests])) => {
                    info!(log, "replacing the running proxy"; "pid" => pid, "version" => version);
                    break (ProcessSockets::new(admin.into(), Some(requests.into()))?, waiting);
                }
                (_, Err(_)) => bail!("the running proxy has sent no sockets"),
            }
        };
        let deadline = Instant::now() + START_TIMEOUT;
        let is_serving = watch::Sender::new(false);
        Ok(Some((Self { link, services, waiting, deadline, is_serving }, sockets)))
    }

    /// The servers of the services that a management server has sent to the old process.
    pub(crate) fn last_servers(&self) -> LastServers {
        let endpoint = |server: &String| {
            let addr: SocketAddr = server.parse().ok()?;
            let address = Address { ip: addr.ip(), port: addr.port() };
            Some(Endpoint { address, kind: EndpointType::Main })
        };
        let states = self.services.iter().map(|service| &service.offered.state);
        states
            .filter(|state| !state.is_static)
            .map(|state| (state.name.clone(), state.servers.iter().filter_map(endpoint).collect()))
            .collect()
    }

    /// Becomes true when this process may accept clients.
    pub(crate) fn is_serving(&self) -> watch::Receiver<bool> {
        self.is_serving.subscribe()
    }

    /// Assigns the old service with the same address to a new one, and returns it. The names must also be the
    /// same where addresses are not unique: with port 0, and in the services of a management server.
    pub(crate) fn claim(&mut self, new: &Service, is_static: bool) -> Option<&OfferedService> {
        let Address { ip, port } = new.config.listener.address;
        let old = self.services.iter_mut().find(|old| {
            let state = &old.offered.state;
            state.listen == SocketAddr::new(ip, port)
                && (state.name == new.name || (is_static && port != 0))
                && old.successor.as_ref().is_none_or(|name| *name == new.name)
        })?;
        old.successor = Some(new.name.clone());
        Some(&old.offered)
    }

    /// Accepts clients from now on, and continues the sessions of the old process. `listener_of` returns the
    /// current listener of a service. Reports to `progress` when all clients have arrived.
    pub(crate) async fn take_over(
        mut self,
        listener_of: impl Fn(&str) -> Option<watch::Receiver<Addr<ListenerActor>>>,
        progress: Progress,
        log: Logger,
    ) -> anyhow::Result<()> {
        let mut continued = Vec::new();
        let mut tasks = Vec::new();
        for OldService { offered, successor, mut link } in self.services {
            let Some(listener) = successor.as_deref().and_then(&listener_of) else { continue };
            continued.push(offered.state.name);
            tasks.push(net::spawn(async move {
                receive_clients(&mut link, || listener.borrow().clone()).await
            }));
        }
        let serving = Request::Serving { continued };
        let sent = timeout_at(self.deadline, self.link.send(&serving, b"", &[])).await;
        let sent = sent.context("the running proxy does not answer")?;
        sent.context("the running proxy has closed the connection: see its log")?;
        self.is_serving.send_replace(true);
        net::spawn(async move {
            let mut clients = 0;
            for task in tasks {
                match task.await.unwrap_or_else(|error| Err(error.into())) {
                    Ok(received) => clients += received,
                    Err(error) => {
                        warn!(log, "some clients of the old process have to connect again";
                            "error" => format!("{error:#}"));
                    }
                }
            }
            info!(log, "the old process has handed over its clients"; "clients" => clients);
            progress.set_alone();
        });
        Ok(())
    }
}
