//! A TCP service with its relay. The relay takes all changes while it runs, so it is never replaced within a
//! process.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use relay::{Inherited, Limits, Relay, RelayStats};
use samaritan::Service;
use slog::{info, o};

use super::Process;
use super::entry::{Entry, listen};
use crate::hot_restart::samaritan_services::new::OldServices;
use crate::hot_restart::samaritan_services::{OfferedService, ServiceState, SlotRanges};
use crate::process::limits;
use crate::samaritan_services::settings;

/// A relay that accepts clients.
pub(super) struct Relayed {
    /// Its settings and endpoints.
    pub(super) service: Service,
    relay: Relay,
    socket: Arc<TcpListener>,
}

impl Entry {
    /// Starts the relay of a TCP service, or gives it the wanted settings. `old`: the process that this one replaces.
    pub(super) async fn update_relay(
        &mut self,
        process: &Process,
        old: Option<&mut OldServices>,
    ) -> anyhow::Result<()> {
        match &mut self.relayed {
            Some(relayed) => relayed.update(&self.wanted).await?,
            None => {
                let started = Relayed::start(&self.wanted, self.is_static, process, old).await?;
                self.relayed = Some(started);
            }
        }
        self.succeeded();
        Ok(())
    }
}

impl Relayed {
    async fn start(
        service: &Service,
        is_static: bool,
        process: &Process,
        old: Option<&mut OldServices>,
    ) -> anyhow::Result<Self> {
        let mut inherited = Inherited {
            is_serving: old.as_deref().map(OldServices::is_serving),
            ..Inherited::default()
        };
        let socket = match old.and_then(|old| old.claim(service, is_static)) {
            Some(offered) => {
                inherited.unhealthy.clone_from(&offered.state.unhealthy);
                offered.socket.try_clone()?
            }
            None => listen(service.config.listener.address).await?,
        };
        let limits = Limits {
            connections_max: limits::relayed_connections_max(process.open_files),
            descriptor_end: limits::client_descriptor_end()?,
            client_keepalive: process.config.session_keepalive_period,
            server_keepalive: process.config.backend_keepalive_period,
        };
        let log = process.log.new(o!("service" => service.name.clone()));
        info!(log, "relaying TCP connections"; "listen" => %socket.local_addr()?);
        let socket = Arc::new(socket);
        let relay = Relay::start(service.clone(), Arc::clone(&socket), limits, inherited, log);
        Ok(Self { service: service.clone(), relay: relay.context("start a thread")?, socket })
    }

    async fn update(&mut self, wanted: &Service) -> anyhow::Result<()> {
        let address = wanted.config.listener.address;
        if address != self.service.config.listener.address {
            self.socket = Arc::new(listen(address).await?);
        }
        self.service.clone_from(wanted);
        self.relay.update(wanted.clone(), Arc::clone(&self.socket));
        Ok(())
    }

    /// What a new process needs to continue the service.
    pub(super) fn offered(&self, is_static: bool) -> io::Result<OfferedService> {
        let mut unhealthy = self.relay.stats().endpoints();
        unhealthy.retain(|endpoint| endpoint.is_healthy() == Some(false));
        let state = ServiceState {
            name: self.service.name.clone(),
            listen: self.service.config.listener.address.into(),
            is_static,
            single_server: None,
            servers: settings::servers(&self.service).collect(),
            slots: SlotRanges::default(),
            // Its connections stay in this process.
            clients: 0,
            next_client_id: 1,
            password: None,
            unhealthy: unhealthy.iter().map(|endpoint| endpoint.addr).collect(),
        };
        Ok(OfferedService { state, socket: self.socket.try_clone()? })
    }

    /// Closes the port. The relay serves its open connections for at most this long, unless it is dropped.
    pub(super) fn stop(self, limit: Duration) -> Relay {
        self.relay.stop(limit);
        self.relay
    }

    /// The service for the admin server.
    pub(super) fn for_admin(&self) -> (String, Arc<RelayStats>) {
        (self.service.name.clone(), Arc::clone(self.relay.stats()))
    }
}
