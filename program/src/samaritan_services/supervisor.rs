//! Starts, replaces and stops the services.
//!
//! ```text
//!             start              Started
//! (wanted) ──────────► starting ─────────► running ── other settings ──► running, and its successor is starting
//!     ▲                   │                  │                              │ Started: takes over the clients
//!     └── Ended, delay ◄──┘                  └─ removed ─► stopping         ▼
//! ```
//!
//! If a service gets other settings, a new proxy with these settings takes over its sockets and its clients. If it
//! cannot start, the old one continues. New nodes of the same cluster need no new proxy. A TCP service starts at once, and
//! takes all changes while it runs: see [`relayed`].
//!
//! The process ends when the last thread has ended after a signal, a request of the admin API, or the end of a
//! service. It also ends when a new process has replaced it: see [`handover`].
//!
//! Bounds: one starting proxy per service, and one thread per service that has not ended yet.

mod change;
mod entry;
mod handover;
mod relayed;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use config::Config;
use discovery::samaritan_services::{SERVICES_MAX, Services};
use relay::Relay;
use samaritan::{Bootstrap, Protocol, config_page};
use slog::{Logger, info, warn};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};
use web::{RunningServices, ServicesAdmin, ServicesServer, serve_services};

use self::entry::{Entry, PortUnavailable, Running};
use self::relayed::Relayed;
use super::settings::Common;
use super::thread::{Event, From, Reporter};
use crate::hot_restart::Progress;
use crate::hot_restart::samaritan_services::new::OldServices;
use crate::hot_restart::samaritan_services::old::ProcessSockets;
use crate::process::limits;
use crate::process::logging::LevelHandle;
use crate::process::notify::{READY, STOPPING, notify};
use crate::process::pidfile::PidFile;
use crate::proxy::Signals;

/// How long TCP connections are served when the process stops. A pool never closes its connections, and nobody serves new
/// clients until the process has ended and was started again.
const RELAY_SHUTDOWN_MAX: Duration = Duration::from_secs(1);

/// Events that wait for the main thread: more than all threads send while it starts one.
const EVENTS_WAITING_MAX: usize = 16 * SERVICES_MAX;

/// What all services have in common.
pub(super) struct Process {
    pub(super) common: Common,
    pub(super) config: Config,
    pub(super) level: LevelHandle,
    pub(super) open_files: u64,
    pub(super) pidfile: Option<PathBuf>,
    pub(super) progress: Progress,
    pub(super) log: Logger,
}

/// Starts, replaces and stops the services of the process.
pub(super) struct Supervisor {
    process: Process,
    bootstrap: Bootstrap,
    /// `None` when the process stops.
    sockets: Option<ProcessSockets>,
    admin_server: Option<ServicesServer>,
    pidfile: Option<PidFile>,
    /// The process that this one replaces, until this one serves clients.
    old: Option<OldServices>,
    /// Whether this is the main process for the service manager: it is ready, and has not been replaced.
    is_main: bool,
    entries: BTreeMap<String, Entry>,
    /// Names of the management server that the file uses for other services.
    shadowed: BTreeSet<String>,
    running: watch::Sender<RunningServices>,
    stop: Arc<Notify>,
    sender: Sender<(From, Event)>,
    events: Receiver<(From, Event)>,
    /// The relays that accept no clients any more, but still have connections.
    ending_relays: Vec<Relay>,
    /// The threads of proxies that have not ended.
    threads: usize,
    /// The threads whose proxy has not started yet. Their entries may be gone.
    attempts: BTreeSet<u64>,
    last_thread_number: u64,
    is_stopping: bool,
    result: anyhow::Result<()>,
}

impl Supervisor {
    pub(super) fn new(
        process: Process,
        bootstrap: Bootstrap,
        sockets: ProcessSockets,
        old: Option<OldServices>,
    ) -> anyhow::Result<Self> {
        let pidfile = if old.is_none() { process.pidfile.as_deref() } else { None };
        let pidfile = pidfile.map(PidFile::create).transpose()?;
        let (sender, events) = channel(EVENTS_WAITING_MAX);
        Ok(Self {
            process,
            bootstrap,
            sockets: Some(sockets),
            admin_server: None,
            pidfile,
            old,
            is_main: false,
            entries: BTreeMap::new(),
            shadowed: BTreeSet::new(),
            running: watch::Sender::default(),
            stop: Arc::default(),
            sender,
            events,
            ending_relays: Vec::new(),
            threads: 0,
            attempts: BTreeSet::new(),
            last_thread_number: 0,
            is_stopping: false,
            result: Ok(()),
        })
    }

    /// Runs the services until all of them are stopped. Returns the first error. `found`: the services of the
    /// management server.
    pub(super) async fn run(
        mut self,
        mut found: watch::Receiver<Services>,
        mut signals: Signals,
    ) -> anyhow::Result<()> {
        for service in self.bootstrap.services.clone() {
            let name = service.name.clone();
            self.entries.insert(name.clone(), Entry::new(service, true));
            self.advance(&name).await;
        }
        while !self.is_stopping || self.threads > 0 || !self.ending_relays.is_empty() {
            if let Err(error) = self.finish_start().await {
                self.stop_all(Err(error));
                continue;
            }
            if self.is_stopping && self.threads == 0 {
                // The next process needs the port, and may start before the relays have ended.
                self.stop_admin_server().await;
            }
            let retry = self.entries.values().filter_map(|entry| entry.retry_at);
            let retry = retry.chain(self.old.as_ref().map(|old| old.deadline)).min();
            let retry = async {
                match retry {
                    Some(at) => sleep_until(at).await,
                    None => std::future::pending().await,
                }
            };
            let sockets = if self.is_replaceable() { self.sockets.as_ref() } else { None };
            tokio::select! {
                Some(link) = async { sockets?.accept().await } => {
                    self.offer(link, &mut signals).await;
                }
                Some((from, event)) = self.events.recv() => self.handle(from, event).await,
                Ok(()) = found.changed(), if !self.is_stopping => {
                    let services = found.borrow_and_update().clone();
                    self.update(services).await;
                }
                () = oldest_ended(&self.ending_relays) => drop(self.ending_relays.remove(0)),
                () = retry => self.retry().await,
                () = self.stop.notified() => self.stop_all(Ok(())),
                _ = signals.next() => {
                    // The proxies receive the signal, too, and stop by themselves. The entries have
                    // copies of their sockets, and are dropped so that the ports close.
                    self.begin_stop();
                    self.stop_relays(self.relay_shutdown_time());
                    self.entries.clear();
                }
            }
        }
        self.stop_admin_server().await;
        self.result
    }

    async fn stop_admin_server(&mut self) {
        if let Some(server) = self.admin_server.take() {
            server.stop().await;
        }
    }

    /// Makes the process ready, once, when all required services have started.
    async fn finish_start(&mut self) -> anyhow::Result<()> {
        self.check_deadline()?;
        let Some(sockets) = &self.sockets else { return Ok(()) };
        // `is_main` means that this has already run.
        if self.is_main || self.awaited().next().is_some() {
            return Ok(());
        }
        let addr = sockets.admin.local_addr()?;
        self.admin_server = Some(self.start_admin_server(sockets)?);
        self.take_over().await?;
        self.is_main = true;
        let log = &self.process.log;
        let waiting =
            self.entries.values().filter(|entry| entry.is_static && entry.waits_for_port).count();
        if waiting == 0 {
            info!(log, "all services are running";
                "services" => self.entries.len(), "admin" => %addr);
        } else {
            warn!(log, "some services wait for their ports, and the others are running";
                "waiting" => waiting, "admin" => %addr);
        }
        notify(READY, log);
        Ok(())
    }

    /// Adds, changes and removes the services of the management server.
    async fn update(&mut self, services: Services) {
        // A service with another protocol has nothing in common with the old one. So it counts as
        // removed, and is added again below.
        let is_removed = |(name, entry): (&String, &Entry)| {
            let protocol = services.get(name).map(|service| service.config.protocol);
            (!entry.is_static && protocol != Some(entry.wanted.config.protocol))
                .then(|| name.clone())
        };
        let removed: Vec<String> = self.entries.iter().filter_map(is_removed).collect();
        for name in removed {
            info!(
                self.process.log,
                "service removed by the management server: its clients are disconnected";
                "service" => &name
            );
            if let Some(entry) = self.entries.remove(&name) {
                self.ending_relays.extend(entry.stop(self.process.config.shutdown_timeout));
            }
        }
        for (name, service) in services {
            match self.entries.get_mut(&name) {
                Some(entry) if entry.is_static => {
                    if entry.wanted != service && self.shadowed.insert(name.clone()) {
                        warn!(
                            self.process.log,
                            "service of the management server ignored: `static_services` has one \
                             with the same name";
                            "service" => name
                        );
                    }
                    continue;
                }
                Some(entry) if entry.wanted == service => continue,
                Some(entry) => entry.want(service),
                None => {
                    info!(
                        self.process.log,
                        "service added by the management server";
                        "service" => &name
                    );
                    self.entries.insert(name.clone(), Entry::new(service, false));
                }
            }
            self.advance(&name).await;
        }
        self.publish();
    }

    async fn handle(&mut self, from: From, event: Event) {
        let From { service: name, thread } = from;
        let entry = self.entries.get_mut(&name);
        match event {
            Event::Started(proxy) => {
                self.attempts.remove(&thread);
                let starting = entry.and_then(|entry| {
                    let starting = entry.starting.take_if(|starting| starting.thread == thread)?;
                    Some((entry, starting))
                });
                match starting {
                    Some((entry, starting)) => {
                        if entry.running.is_some() {
                            info!(
                                self.process.log,
                                "service changed: a new proxy takes over its clients";
                                "service" => &name
                            );
                        }
                        entry.replace(Running::new(starting, proxy));
                    }
                    // The service was removed while it was starting.
                    _ => proxy.shared.lifecycle.stop(),
                }
            }
            Event::Outdated => {
                let running = entry.and_then(|entry| entry.running.as_mut());
                if let Some(running) = running.filter(|running| running.thread == thread) {
                    running.is_outdated = true;
                }
            }
            Event::Ended(ended) => {
                self.threads -= 1;
                self.ended(&name, thread, ended);
            }
        }
        self.advance(&name).await;
        self.publish();
    }

    /// Called when a thread has ended.
    fn ended(&mut self, name: &str, thread: u64, ended: anyhow::Result<()>) {
        let entry = self.entries.get_mut(name);
        let was_running = entry.as_ref().is_some_and(|entry| {
            entry.running.as_ref().is_some_and(|running| running.thread == thread)
        });
        // An attempt that fails during the shutdown is no failure of the shutdown.
        let was_attempt = self.attempts.remove(&thread);
        let starting =
            entry.and_then(|entry| entry.starting.take_if(|starting| starting.thread == thread));
        if starting.is_some() {
            self.not_started(
                name,
                ended.err().unwrap_or_else(|| anyhow::anyhow!("it was stopped")),
            );
        } else if was_running || (self.is_stopping && !was_attempt) {
            // The proxy was stopped by a signal, or by a request to its own admin API.
            let ended = ended.with_context(|| format!("service `{name}`"));
            self.stop_all(ended);
        }
    }

    /// Called when a service cannot start, or cannot be replaced.
    fn not_started(&mut self, name: &str, error: anyhow::Error) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        if self.is_stopping {
            return;
        }
        // After a mistake in the port of a service, a hot restart must fail, or the clients of the old port
        // would lose their service. But Samaritan's script would react to that failure by ending the old
        // process, too.
        let address = entry.wanted.config.listener.address.into();
        let was_waiting = self.old.as_ref().is_none_or(|old| old.waiting.contains(&address));
        let may_wait =
            error.is::<PortUnavailable>() && (was_waiting || crate::cli::samaritan::has_parent());
        if entry.is_static && !self.is_main && entry.served().is_none() && !may_wait {
            return self.stop_all(Err(error.context(format!("service `{name}`"))));
        }
        if let Some(error) = entry.failed(&error) {
            let text = match entry.served() {
                Some(_) => "the service keeps its old settings and servers, retrying",
                None => "the service cannot start, retrying",
            };
            warn!(self.process.log, "{}", text; "service" => name, "error" => error);
        }
    }

    /// Starts all proxies whose delay is over.
    async fn retry(&mut self) {
        let now = Instant::now();
        let is_due = |entry: &&mut Entry| entry.retry_at.is_some_and(|at| at <= now);
        let mut names = Vec::new();
        for entry in self.entries.values_mut().filter(is_due) {
            entry.retry_at = None;
            names.push(entry.wanted.name.clone());
        }
        for name in names {
            self.advance(&name).await;
        }
        self.publish();
    }

    /// Starts a proxy if a service needs a new one, or starts or updates its relay.
    async fn advance(&mut self, name: &str) {
        if self.is_stopping {
            return;
        }
        let Some(entry) = self.entries.get_mut(name) else { return };
        if entry.retry_at.is_some() || entry.starting.is_some() || entry.update_in_place() {
            return;
        }
        if entry.wanted.config.protocol == Protocol::Tcp {
            if let Err(error) = entry.update_relay(&self.process, self.old.as_mut()).await {
                self.not_started(name, error);
            }
            return;
        }
        self.last_thread_number += 1;
        let thread = self.last_thread_number;
        let events = self.sender.clone();
        let reporter = Reporter { service: name.to_owned(), thread, events };
        let services = self
            .entries
            .values()
            .filter(|entry| entry.wanted.config.protocol == Protocol::Redis)
            .count();
        let others = self.entries.values().filter_map(|entry| entry.running.as_ref());
        let workers = others.map(Running::workers).sum();
        let Some(entry) = self.entries.get_mut(name) else { return };
        match entry.start(&self.process, self.old.as_mut(), reporter, services, workers).await {
            Ok(()) => {
                self.threads += 1;
                self.attempts.insert(thread);
            }
            Err(error) => self.not_started(name, error),
        }
    }

    /// Stops all services. The process exits with the first error.
    fn stop_all(&mut self, cause: anyhow::Result<()>) {
        if self.result.is_ok() {
            self.result = cause;
        }
        self.begin_stop();
        let limit = self.relay_shutdown_time();
        // Dropping the entries also closes their sockets. A service that is still starting is stopped after
        // its start.
        for entry in std::mem::take(&mut self.entries).into_values() {
            self.ending_relays.extend(entry.stop(limit));
        }
    }

    fn relay_shutdown_time(&self) -> Duration {
        self.process.config.shutdown_timeout.min(RELAY_SHUTDOWN_MAX)
    }

    /// Closes the ports of all TCP services. No relay serves its open connections for longer than `limit`.
    fn stop_relays(&mut self, limit: Duration) {
        for relay in &self.ending_relays {
            relay.stop(limit);
        }
        let running = self.entries.values_mut().filter_map(|entry| entry.relayed.take());
        self.ending_relays.extend(running.map(|relayed| relayed.stop(limit)));
    }

    fn begin_stop(&mut self) {
        self.sockets = None;
        self.old = None;
        self.process.progress.set_stopped();
        if !std::mem::replace(&mut self.is_stopping, true) && self.is_main {
            notify(STOPPING, &self.process.log);
        }
    }

    /// Updates the admin server.
    fn publish(&self) {
        let entries = || self.entries.values();
        let waiting = entries().filter(|entry| entry.served().is_none());
        self.running.send_replace(RunningServices {
            config_page: config_page(self.bootstrap.admin, entries().filter_map(Entry::served)),
            services: entries()
                .filter_map(|entry| entry.running.as_ref())
                .map(Running::for_admin)
                .collect(),
            relays: entries()
                .filter_map(|entry| entry.relayed.as_ref())
                .map(Relayed::for_admin)
                .collect(),
            waiting: waiting.map(|entry| entry.wanted.name.clone()).collect(),
        });
    }

    fn start_admin_server(&self, sockets: &ProcessSockets) -> anyhow::Result<ServicesServer> {
        self.publish();
        let admin = ServicesAdmin {
            running: self.running.subscribe(),
            config: self.process.config.clone(),
            stop: Arc::clone(&self.stop),
            statsd: self.bootstrap.statsd.clone(),
            log: self.process.log.clone(),
        };
        serve_services(sockets.admin.try_clone()?, admin, limits::admin_connections_max()?)
            .context("start the admin server")
    }
}

/// Waits until the oldest of some relays has ended. Without one, it waits without end.
async fn oldest_ended(relays: &[Relay]) {
    match relays.first() {
        Some(relay) => relay.ended().await,
        None => std::future::pending().await,
    }
}
