//! The thread of a service: its proxy, with its own actix system.
//!
//! The servers of a service can be a Redis Cluster or a single server. The thread finds out which before it
//! starts the proxy. If a single server does not respond, it may be either, and the thread continues to ask.

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, bail};
use config::Config;
use net::probe::probe;
use net::{Backoff, Credentials};
use slog::Logger;
use tokio::sync::mpsc::Sender;
use tokio::time::sleep;

use crate::process::logging::LevelHandle;
use crate::proxy::{self, Host, SharedHost, Sockets, StartedProxy};
use crate::start::slots::Slots;

/// The timeout for the question whether a server belongs to a cluster.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The delays before the question is repeated.
const PROBE_DELAYS: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(5));

/// What a thread reports.
pub(super) enum Event {
    /// The proxy accepts clients.
    Started(StartedProxy),
    /// The proxy has to be replaced, because its server does not belong to a cluster.
    Outdated,
    /// The thread has ended.
    Ended(anyhow::Result<()>),
}

/// The service and the number of the thread that has sent an event.
pub(super) struct From {
    pub(super) service: String,
    pub(super) thread: u64,
}

/// What a thread needs.
pub(super) struct Start {
    pub(super) config: Config,
    pub(super) before: Before,
    pub(super) sockets: Sockets,
    pub(super) host: SharedHost,
    pub(super) level: LevelHandle,
    pub(super) log: Logger,
}

/// The servers that a service had before this proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Before {
    /// It is a new service.
    None,
    /// The service keeps its single server, which belongs to no cluster.
    SameServer,
    /// Some of the same nodes of a cluster, or the same server of an unknown kind.
    SameNodes,
    /// The service may have had other servers, which its clients can still use. So one of the new servers
    /// must respond.
    Other,
}

/// The kind of the servers of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Servers {
    Cluster,
    /// A single server that belongs to no cluster.
    Single,
    /// No server responds.
    Silent,
}

/// Sends the events of a thread.
#[derive(Clone)]
pub(super) struct Reporter {
    pub(super) service: String,
    pub(super) thread: u64,
    pub(super) events: Sender<(From, Event)>,
}

impl Reporter {
    pub(super) fn send(&self, event: Event) {
        let from = From { service: self.service.clone(), thread: self.thread };
        // BOUND: three events per thread, one of each kind. The channel has room for those of all
        // services.
        let _ = self.events.try_send((from, event));
    }
}

/// Starts the thread.
pub(super) fn spawn(start: Start, reporter: Reporter) -> anyhow::Result<()> {
    let run = move || {
        let ended = crate::process::runtime::block_on(serve(start, reporter.clone()));
        reporter.send(Event::Ended(ended));
    };
    thread::Builder::new().name("service".to_owned()).spawn(run).context("start a thread")?;
    Ok(())
}

async fn serve(start: Start, reporter: Reporter) -> anyhow::Result<()> {
    let Start { mut config, before, sockets, host, level, log } = start;
    let nodes = config.cluster.clone();
    let slots = match (identify(&config, before == Before::Other).await, before) {
        (Servers::Single, _) | (Servers::Silent, Before::SameServer) => {
            Slots::Spread { servers: std::mem::take(&mut config.cluster), database: 0 }
        }
        (Servers::Silent, Before::Other) => bail!("none of its new servers responds"),
        (Servers::Silent, Before::None | Before::SameNodes) => {
            net::spawn(ask_again(config.clone(), reporter));
            Slots::Cluster(nodes)
        }
        (Servers::Cluster, _) => Slots::Cluster(nodes),
    };
    Box::pin(proxy::serve(
        config,
        (slots, crate::process::security::Security::default()),
        Host::Shared(sockets, host),
        log,
        level,
    ))
    .await
}

/// Finds out what the servers are. Several ones always belong to a cluster. `must_respond`: also find out whether
/// one of them responds.
async fn identify(config: &Config, must_respond: bool) -> Servers {
    let is_single = config.cluster.len() == 1;
    if !is_single && !must_respond {
        return Servers::Cluster;
    }
    let credentials =
        Credentials { user: config.product_user.clone(), password: config.product_auth.clone() };
    for server in &config.cluster {
        let Ok(addr) = server.addr.parse() else { continue };
        if let Ok(report) = probe(&addr, &credentials, PROBE_TIMEOUT).await {
            let is_cluster = report.is_cluster || !is_single;
            return if is_cluster { Servers::Cluster } else { Servers::Single };
        }
    }
    Servers::Silent
}

/// Asks until the server responds, and reports if it belongs to no cluster.
async fn ask_again(config: Config, reporter: Reporter) {
    let mut backoff = Backoff::new(PROBE_DELAYS.0, PROBE_DELAYS.1);
    loop {
        sleep(backoff.next_delay()).await;
        match identify(&config, true).await {
            Servers::Silent => {}
            Servers::Single => return reporter.send(Event::Outdated),
            Servers::Cluster => return,
        }
    }
}
