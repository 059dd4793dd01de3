//! The steps of the supervisor when this process replaces another one, or is replaced.
//!
//! The messages and their time limits are in [`crate::hot_restart::samaritan_services`].

use anyhow::{anyhow, bail};
use slog::{info, warn};
use tokio::time::Instant;

use super::Supervisor;
use super::entry::Entry;
use crate::cli::samaritan;
use crate::hot_restart::Link;
use crate::hot_restart::samaritan_services::new::OldService;
use crate::proxy::{Signals, replace_pidfile};

impl Supervisor {
    /// The services that must start before the process is ready: those of the file, and those that continue a
    /// service of the old process. Without those that wait for their ports.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &str> {
        let of_file = self.bootstrap.services.iter().map(|service| service.name.as_str());
        let old = self.old.iter().flat_map(|old| &old.services);
        let continued = old.filter_map(|OldService { offered, successor, .. }| {
            // The management server may not have sent this service yet, so it has no successor. It
            // is awaited under its old name.
            let is_expected = !offered.state.is_static && self.bootstrap.discovery.is_some();
            successor.as_deref().or(is_expected.then_some(offered.state.name.as_str()))
        });
        let is_missing = |name: &&str| {
            self.entries
                .get(*name)
                .is_none_or(|entry| entry.served().is_none() && !entry.waits_for_port)
        };
        of_file.chain(continued).filter(is_missing)
    }

    /// Fails if it is too late to replace the old process.
    pub(super) fn check_deadline(&self) -> anyhow::Result<()> {
        if self.old.as_ref().is_none_or(|old| Instant::now() < old.deadline) {
            return Ok(());
        }
        Err(match self.awaited().next() {
            Some(name) if self.entries.contains_key(name) => {
                anyhow!("service `{name}` has not started in time")
            }
            Some(name) => anyhow!(
                "the management server has not sent service `{name}`, which the running process has"
            ),
            None => anyhow!("the services have not started in time"),
        })
    }

    /// Takes over the pidfile and the clients, if this process replaces another one.
    pub(super) async fn take_over(&mut self) -> anyhow::Result<()> {
        let progress = self.process.progress.clone();
        let Some(old) = self.old.take() else {
            progress.set_alone();
            return Ok(());
        };
        let log = self.process.log.clone();
        // ORDER: the pidfile is replaced before the old process ends, which would remove the file.
        self.pidfile = self.process.pidfile.as_deref().and_then(|path| replace_pidfile(path, &log));
        old.take_over(|name| self.entries.get(name)?.listener(), progress, log).await
    }

    /// Whether all clients belong to the running proxies. A new process waits while others start or stop.
    pub(super) fn is_replaceable(&self) -> bool {
        let running = self.entries.values().filter(|entry| entry.running.is_some()).count();
        // Any further thread belongs to a proxy that is starting or stopping.
        self.is_main && !self.is_stopping && self.threads == running
    }

    /// Offers the services to a new process. All changes of services wait until it serves clients or fails.
    pub(super) async fn offer(&mut self, link: Link, signals: &mut Signals) {
        let log = self.process.log.clone();
        let offered = async {
            let Some(sockets) = &self.sockets else { bail!("it is shutting down") };
            let mut services = Vec::new();
            for entry in self.entries.values() {
                services.extend(entry.offered().await?);
            }
            let waiting = self.entries.values().filter(|entry| entry.waits_for_port);
            let waiting =
                waiting.map(|entry| entry.wanted.config.listener.address.into()).collect();
            sockets.offer(link, services, waiting, &self.process.progress, &log).await
        };
        let offered = tokio::select! {
            offered = offered => offered,
            () = self.stop.notified() => return self.stop_all(Ok(())),
            _ = signals.next() => return self.stop_all(Ok(())),
        };
        let mut successors = match offered {
            Ok(successors) => successors,
            Err(error) => {
                warn!(
                    log,
                    "the proxy was not replaced and continues";
                    "error" => format!("{error:#}")
                );
                return self.entries.values().for_each(Entry::thaw);
            }
        };
        self.is_main = false;
        self.begin_stop();
        self.stop_relays(samaritan::drain_time());
        for (name, entry) in std::mem::take(&mut self.entries) {
            match (successors.remove(&name), entry.running) {
                (Some(successor), Some(running)) => running.hand_over(successor),
                (None, Some(running)) => {
                    info!(log, "service removed by the new process: its clients are disconnected";
                        "service" => name);
                    running.stop();
                }
                (_, None) => {}
            }
        }
        if let Some(server) = self.admin_server.take() {
            server.hand_over().await;
        }
    }
}
