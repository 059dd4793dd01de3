//! Lost servers: a primary hangs, disappears, or is isolated together with a proxy.
//!
//! ```text
//!   dashboards, coordinator, other proxies, other servers  │ cut │  one server, perhaps one proxy
//! ```
//!
//! A proxy on the side of the server would continue to use it without its lease.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use coordinator::{Coordinator, Timeouts};
use discovery::coordination::Connecting;

use super::partial::Port;
use super::process::{FIRST, Lost};
use super::{Site, link};
use crate::world::pause;

/// The longest loss of a server: longer than a failover.
const LOST_MS_MAX: u64 = 25_000;

/// A part of the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) server: usize,
    pub(super) proxy: Option<usize>,
}

impl Site {
    /// Whether a process can connect to a server.
    pub(super) fn reaches(&self, process: usize, server: usize) -> bool {
        if self.firewall.drops(process, Port::Server(server)) {
            return false;
        }
        let dashboard = process.checked_sub(FIRST).and_then(|index| self.dashboards.get(index));
        let is_hidden = self.hidden.get() == Some(server);
        if dashboard.is_some_and(|dashboard| is_hidden || dashboard.has_lost(Lost::Servers)) {
            return false;
        }
        let is_isolated =
            self.partition.get().map(|cut| (cut.server == server, cut.proxy == Some(process)));
        is_isolated.is_none_or(|(server, process)| server == process)
    }

    /// Whether a proxy reaches the dashboards and the coordinator.
    pub(super) fn is_isolated(&self, proxy: usize) -> bool {
        self.partition.get().is_some_and(|cut| cut.proxy == Some(proxy))
    }

    /// Opens the session for the lease of a proxy.
    pub(super) fn open_lease(&self, proxy: usize, timeouts: Timeouts) -> Connecting {
        if self.is_isolated(proxy) || self.outage.has_lost_coordinator(proxy) {
            return Box::pin(async { Err(link::unreachable().await) });
        }
        let memory = Arc::new(self.store.connect(timeouts));
        self.leases[proxy].replace(Arc::downgrade(&memory));
        Box::pin(async move { Ok(memory as Arc<dyn Coordinator>) })
    }

    /// A server is lost for a while.
    pub(super) fn lose_a_server(self: &Rc<Self>) {
        let random = &self.stage.world.random;
        let primaries: Vec<_> =
            self.network.servers.iter().filter(|server| !server.is_replica()).cloned().collect();
        let server = Rc::clone(random.choose(&primaries));
        let duration = Duration::from_millis(random.below(LOST_MS_MAX));
        if self.partition.get().is_none() && random.percent(60) {
            let proxy = random.percent(70).then(|| random.index(self.stage.proxies.len()));
            self.begin_partition(Partition { server: server.index, proxy });
            let site = Rc::clone(self);
            self.stage.world.spawn(async move {
                pause(u64::try_from(duration.as_millis()).unwrap()).await;
                site.end_partition();
            });
            return;
        }
        server.become_frozen(true);
        self.stage.world.spawn(async move {
            pause(u64::try_from(duration.as_millis()).unwrap()).await;
            server.become_frozen(false);
        });
    }

    pub(super) fn begin_partition(&self, partition: Partition) {
        self.stage.world.event(format_args!("isolated: {partition:?}"));
        self.partition.set(Some(partition));
        self.network.servers[partition.server].is_isolated.set(true);
        for server in &self.network.servers {
            server.cut_unreachable(|process| self.reaches(process, server.index));
        }
        if let Some(proxy) = partition.proxy
            && let Some(session) = self.leases[proxy].borrow().upgrade()
        {
            self.store.disconnect(&session);
        }
    }

    pub(super) fn end_partition(&self) {
        let Some(partition) = self.partition.take() else { return };
        self.stage.world.event(format_args!("no longer isolated: {partition:?}"));
        self.network.servers[partition.server].is_isolated.set(false);
        if let Some(proxy) = partition.proxy
            && let Some(session) = self.leases[proxy].borrow().upgrade()
        {
            self.store.reconnect(&session);
        }
    }
}
