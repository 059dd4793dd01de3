//! The process with several services that is replaced: offers its sockets to one new process at a time.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsFd as _;
use std::os::unix::net::{UnixListener as StdUnixListener, UnixStream as StdUnixStream};
use std::time::Duration;

use anyhow::{Context as _, bail};
use slog::{Logger, info};
use tokio::net::UnixListener;
use tokio::time::{sleep, timeout};

use super::{Answer, OfferedService, Request, socket_addr};
use crate::hot_restart::link::Link;
use crate::hot_restart::old::{
    PREPARE_TIMEOUT, Successor, announce_successor, bind_requests, check_process, first, next,
};
use crate::hot_restart::{Begin, Format, Progress};

/// The pause after a failure to accept, for example without free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The sockets that belong to the process, and not to a service.
pub(crate) struct ProcessSockets {
    pub(crate) admin: TcpListener,
    /// Accepts connections of new processes. `None` if its address is taken.
    requests: Option<UnixListener>,
}

impl ProcessSockets {
    /// The sockets of a process that replaces no other one.
    pub(crate) fn bind(admin: TcpListener, log: &Logger) -> io::Result<Self> {
        let requests = bind_requests(&socket_addr(admin.local_addr()?)?, log);
        Self::new(admin, requests)
    }

    pub(super) fn new(admin: TcpListener, requests: Option<StdUnixListener>) -> io::Result<Self> {
        let register = |requests: StdUnixListener| {
            requests.set_nonblocking(true)?;
            UnixListener::from_std(requests)
        };
        Ok(Self { admin, requests: requests.map(register).transpose()? })
    }

    /// Waits until a new process connects. `None` if that is not possible.
    pub(crate) async fn accept(&self) -> Option<Link> {
        loop {
            match self.requests.as_ref()?.accept().await {
                Ok((stream, _)) => return Some(Link(stream)),
                Err(_) => sleep(ACCEPT_PAUSE).await,
            }
        }
    }

    /// Offers the services to a new process, and waits until it serves clients. Returns the successor of each
    /// service that continues. `waiting`: the addresses of the services that wait for their ports.
    pub(crate) async fn offer(
        &self,
        mut link: Link,
        services: Vec<OfferedService>,
        waiting: Vec<SocketAddr>,
        progress: &Progress,
        log: &Logger,
    ) -> anyhow::Result<BTreeMap<String, Successor>> {
        let _offering = progress.offering();
        link.check_peer()?;
        let pid = link.peer_pid()?;
        let Request::Begin(Begin { version, format_max, .. }) = first(&mut link).await? else {
            bail!("unexpected message");
        };
        info!(
            log,
            "a new process prepares to replace this one";
            "pid" => pid,
            "version" => version
        );
        if let Err(refusal) = check_process(progress).await {
            let reason = refusal.to_string();
            link.send(&Answer::Refused(reason.clone()), b"", &[]).await?;
            bail!(reason);
        }
        let sent =
            timeout(PREPARE_TIMEOUT, self.send(&mut link, services, waiting, format_max.common()))
                .await;
        let mut successors = sent.context("the new process does not continue")??;
        let Request::Serving { continued } = next(&mut link).await?.message else {
            bail!("unexpected message");
        };
        announce_successor(pid, progress, log);
        successors.retain(|name, _| continued.contains(name));
        Ok(successors)
    }

    /// Sends all sockets. Returns the links for the clients.
    async fn send(
        &self,
        link: &mut Link,
        services: Vec<OfferedService>,
        waiting: Vec<SocketAddr>,
        format: Format,
    ) -> anyhow::Result<BTreeMap<String, Successor>> {
        let mut successors = BTreeMap::new();
        for OfferedService { state, socket } in services {
            let (own, other) = StdUnixStream::pair()?;
            successors.insert(state.name.clone(), Successor::Process(Link::from_std(own)?, format));
            link.send(&Answer::Service { state, format }, b"", &[socket.as_fd(), other.as_fd()])
                .await?;
        }
        let version = env!("CARGO_PKG_VERSION").to_owned();
        let mut descriptors = vec![self.admin.as_fd()];
        descriptors.extend(self.requests.as_ref().map(UnixListener::as_fd));
        link.send(
            &Answer::Offer { version, pid: std::process::id(), format, waiting },
            b"",
            &descriptors,
        )
        .await?;
        Ok(successors)
    }
}
