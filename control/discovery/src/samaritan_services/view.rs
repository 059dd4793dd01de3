//! What the management server has sent, as complete services.
//!
//! ```text
//!             depend            configure, move_to           removed, or not named after a reconnect
//! (unknown) ─────────► named ─────────────────────► complete ────────────────────────────────────► (unknown)
//! ```
//!
//! A service is complete when it has valid settings and at least one server. Later, it keeps its last
//! settings and servers while the server sends invalid settings or no servers. Only a TCP service loses its
//! last server, if that is removed by name.
//!
//! Pure. Bounds: see `samaritan_services.rs`; each name has at most [`NAME_BYTES_MAX`].

use std::collections::BTreeMap;

use samaritan::{Endpoint, Protocol, Service, ServiceConfig};

use super::messages::{Invalid, config_of, endpoint_of, wire};
use super::{LastServers, SERVICES_MAX, Services};

/// The maximum length of the name of a service.
const NAME_BYTES_MAX: usize = 255;

/// The maximum number of servers of a service. A Redis Cluster has at most a thousand nodes.
const ENDPOINTS_MAX: usize = 4096;

/// The names whose settings and servers have to be subscribed or unsubscribed.
pub(super) type Subscriptions = wire::Subscription;

/// What the management server has sent so far, from which complete services are built.
#[derive(Debug, Default)]
pub(super) struct View {
    entries: BTreeMap<String, Entry>,
    /// The last known servers of the services that the server has not named yet.
    last_servers: LastServers,
}

#[derive(Debug, Default)]
struct Entry {
    config: Option<ServiceConfig>,
    /// The current list of servers according to the management server, even if it is empty.
    endpoints: Vec<Endpoint>,
    /// The last list of servers that was not empty.
    used: Vec<Endpoint>,
    /// Whether the management server has explicitly removed all servers in `used`. A management server that
    /// has just restarted may send an empty list, which removes nothing.
    are_all_removed: bool,
    /// Whether the server has named the service since the last connection.
    is_named: bool,
    /// Whether the server has sent the endpoints of the service since the last connection.
    has_endpoints: bool,
}

impl View {
    pub(super) fn new(last_servers: LastServers) -> Self {
        Self { last_servers, ..Self::default() }
    }

    /// Begins a new connection. Its first responses contain everything.
    pub(super) fn begin(&mut self) {
        for entry in self.entries.values_mut() {
            (entry.is_named, entry.has_endpoints) = (false, false);
        }
    }

    /// Adds and removes services. Returns the names that are ignored, too.
    pub(super) fn depend(
        &mut self,
        response: wire::DependencyResponse,
    ) -> (Subscriptions, Vec<String>) {
        let mut subscriptions = Subscriptions::default();
        let mut ignored = Vec::new();
        for wire::Service { name } in response.removed {
            if self.entries.remove(&name).is_some_and(|entry| entry.is_named) {
                subscriptions.svc_names_unsubscribe.push(name);
            }
        }
        for wire::Service { name } in response.added {
            let is_full = self.entries.len() >= SERVICES_MAX && !self.entries.contains_key(&name);
            if is_full || name.is_empty() || name.len() > NAME_BYTES_MAX {
                ignored.push(name);
                continue;
            }
            let entry = self.entries.entry(name.clone()).or_default();
            if let Some(servers) = self.last_servers.remove(&name) {
                entry.used = servers;
            }
            if !std::mem::replace(&mut entry.is_named, true) {
                subscriptions.svc_names_subscribe.push(name);
            }
        }
        (subscriptions, ignored)
    }

    /// Removes the services that the server has not named since the last connection.
    pub(super) fn retire(&mut self) {
        self.entries.retain(|_, entry| entry.is_named);
        self.last_servers.clear();
    }

    /// Sets the settings of a service. Invalid ones have no effect.
    pub(super) fn configure(&mut self, name: &str, config: &wire::Config) -> Result<(), Invalid> {
        let Some(entry) = self.entries.get_mut(name) else { return Ok(()) };
        let config = config_of(config)?;
        let has_other_protocol =
            entry.config.as_ref().is_some_and(|old| old.protocol != config.protocol);
        if has_other_protocol && entry.are_all_removed {
            // A Redis service keeps its last servers even if all are removed. These were removed
            // under the old protocol, so they must not come back with the new one.
            entry.used.clear();
        }
        entry.config = Some(config);
        Ok(())
    }

    /// Updates the servers of a service. Returns the reason why some of them are ignored.
    pub(super) fn move_to(&mut self, response: &wire::EndpointResponse) -> Result<(), Invalid> {
        let Some(entry) = self.entries.get_mut(&response.svc_name) else { return Ok(()) };
        // The first response of a connection has the whole list. Later ones have only changes.
        if !std::mem::replace(&mut entry.has_endpoints, true) {
            entry.endpoints.clear();
        }
        let mut result = Ok(());
        for added in &response.added {
            match endpoint_of(added) {
                Ok(new) => {
                    entry.endpoints.retain(|endpoint| endpoint.address != new.address);
                    if entry.endpoints.len() < ENDPOINTS_MAX {
                        entry.endpoints.push(new);
                    }
                }
                Err(error) => result = Err(error),
            }
        }
        for removed in response.removed.iter().filter_map(|sent| endpoint_of(sent).ok()) {
            entry.endpoints.retain(|endpoint| endpoint.address != removed.address);
        }
        if !entry.endpoints.is_empty() {
            entry.used.clone_from(&entry.endpoints);
            entry.are_all_removed = false;
        } else if !response.removed.is_empty() {
            entry.are_all_removed = true;
        }
        result
    }

    /// All complete services.
    pub(super) fn services(&self) -> Services {
        let complete = self.entries.iter().filter_map(|(name, entry)| {
            if entry.used.is_empty() {
                return None;
            }
            let config = entry.config.clone()?;
            let has_none = entry.are_all_removed && config.protocol == Protocol::Tcp;
            let endpoints = if has_none { Vec::new() } else { entry.used.clone() };
            Some((name.clone(), Service { name: name.clone(), config, endpoints }))
        });
        complete.collect()
    }
}

#[cfg(test)]
mod tests;
