//! Runs with durable writes in which a machine, a link or a replica fails in part.
//!
//! The history must be linearizable, and the group must take writes again while the fault lasts.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use actors::sim::{SMALL_GATES, SmallGates};
use dashboard::Order;
use dashboard::sim::{Defect, set_defect};
use routing::durability::DurabilityMode;

use super::process::FIRST;
use super::scenarios::{KEY, PRIMARY, REPLICA, use_default_timeouts};
use super::{Course, DASHBOARDS, PROXIES, Site, operator, run_site};
use crate::client::Client;
use crate::driver::{Report, judge};
use crate::history::Action;
use crate::server::{Disk, Start};
use crate::world::pause;

/// Longer than an election, a failover and a join together.
const RECOVERY_MS: u64 = 30_000;

/// Dashboards and proxies ask each server several times within this time.
pub(super) const SETTLE_MS: u64 = 3000;

/// What fails in the first group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartialFault {
    /// The replica lacks a module, and refuses a write. Then the primary hangs for a while (I-5).
    RefusedWrite,
    /// The machine of the leader, the primary and a proxy accepts no connections, and is then switched off (I-6).
    ClosedMachine,
    /// The leader and the replica do not reach the primary (I-6).
    LinkToPrimary,
    /// No proxy reaches the replica (I-6).
    LinksToReplica,
    /// Writes arrive together while the replica is slow (I-7).
    Burst(SmallGates),
    /// Both servers restart, and the file of one lacks the last write (I-8).
    PowerFailure,
}

/// Something that accepts connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Port {
    Server(usize),
    /// The HTTP server of a proxy or a dashboard.
    Process(usize),
}

/// The connections that are dropped, by the process that opens them.
#[derive(Default)]
pub(super) struct Firewall {
    rules: RefCell<BTreeSet<(usize, Port)>>,
    /// It refuses them instead.
    pub(super) rejects: Cell<bool>,
}

impl Firewall {
    pub(super) fn drops(&self, process: usize, port: Port) -> bool {
        self.rules.borrow().contains(&(process, port))
    }
}

/// Runs a seed.
pub(crate) fn run_partial(seed: u64, fault: PartialFault, defect: Option<Defect>) -> Report {
    set_defect(defect);
    run_site(seed, async |world| {
        let site = Site::start(Course::Failovers, None, Rc::clone(&world));
        site.stage.has_restarts.set(true);
        site.network
            .servers
            .iter()
            .for_each(|server| server.is_append_only.set(seed.is_multiple_of(2)));
        if matches!(fault, PartialFault::RefusedWrite | PartialFault::Burst(_)) {
            site.stage.proxies.iter().for_each(|proxy| use_default_timeouts(proxy));
            site.server(PRIMARY).load_module();
        }
        site.start_all();
        site.create_product().await;
        site.watch_copies().await;
        operator::insist(&site, Order::SetDurability { mode: DurabilityMode::On }).await;
        site.expect_writes(1).await;
        pause(SETTLE_MS + world.random.below(SETTLE_MS)).await;
        site.cause(fault).await;
        site.expect_service(1, "GET", || Action::Read).await;
        site.expect_writes(1).await;
        judge(&site.stage);
        format!("{fault:?}; {}", site.stage.counts)
    })
}

impl Site {
    async fn cause(&self, fault: PartialFault) {
        let leader = self.leading_dashboard().await;
        match fault {
            PartialFault::RefusedWrite => {
                self.server(REPLICA).refuse_replicated_writes(true);
                self.expect_writes(0).await;
                self.server(PRIMARY).become_frozen(true);
                pause(RECOVERY_MS).await;
                self.server(PRIMARY).become_frozen(false);
            }
            PartialFault::ClosedMachine => {
                let own = [0, FIRST + leader.index];
                let others = (0..PROXIES)
                    .chain(FIRST..FIRST + DASHBOARDS)
                    .filter(|process| !own.contains(process));
                self.drop_connections(
                    others,
                    &[Port::Server(PRIMARY), Port::Process(own[0]), Port::Process(own[1])],
                );
                self.server(PRIMARY).is_isolated.set(true);
                tokio::join!(self.send(0, "SET", self.new_write()), self.expect_writes(1));
                self.send(0, "SET", self.new_write()).await;
                leader.crash();
                self.stage.proxies[0].crash();
                self.server(PRIMARY).become_unreachable(true);
            }
            PartialFault::LinkToPrimary => {
                self.drop_connections([0, FIRST + leader.index], &[Port::Server(PRIMARY)]);
                self.server(REPLICA).is_isolated.set(true);
            }
            PartialFault::LinksToReplica => {
                self.drop_connections(0..PROXIES, &[Port::Server(REPLICA)]);
            }
            PartialFault::Burst(gates) => self.write_in_burst(gates).await,
            PartialFault::PowerFailure => self.cut_power().await,
        }
    }

    async fn write_in_burst(&self, gates: SmallGates) {
        SMALL_GATES.set(Some(gates));
        self.server(REPLICA).is_lagging.set(true);
        let write = async |delay_ms| {
            pause(delay_ms).await;
            if !self.send(0, "SET", self.new_write()).await {
                self.stage
                    .world
                    .violate("service", format_args!("a write has failed at a full gate"));
            }
        };
        let recovery = async {
            pause(500).await;
            self.server(REPLICA).is_lagging.set(false);
        };
        tokio::join!(write(0), write(0), write(0), write(200), recovery);
    }

    async fn cut_power(&self) {
        let servers = *self.stage.world.random.choose(&[[PRIMARY, REPLICA], [REPLICA, PRIMARY]]);
        let [short, whole] = servers.map(|index| &self.network.servers[index]);
        short.save();
        self.expect_writes(0).await;
        for (server, disk) in [(short, Disk::Old), (whole, Disk::Current)] {
            server.stop(disk);
            server.load_slowly();
        }
        tokio::join!(short.start_again(Start::Rewritten), whole.start_again(Start::Rewritten));
    }

    pub(super) fn drop_connections(
        &self,
        processes: impl IntoIterator<Item = usize>,
        ports: &[Port],
    ) {
        for process in processes {
            self.firewall.rules.borrow_mut().extend(ports.iter().map(|port| (process, *port)));
        }
        for server in &self.network.servers {
            server.cut_unreachable(|process| self.reaches(process, server.index));
        }
    }

    pub(super) async fn expect_writes(&self, proxy: usize) {
        self.expect_service(proxy, "SET", || self.new_write()).await;
    }

    /// Repeats a request until it succeeds.
    async fn expect_service(&self, proxy: usize, name: &str, action: impl Fn() -> Action) {
        let world = &self.stage.world;
        let deadline_ms = world.elapsed_ms() + RECOVERY_MS;
        while !self.send(proxy, name, action()).await {
            if world.elapsed_ms() > deadline_ms {
                return world
                    .violate("service", format_args!("{name} keeps failing on proxy {proxy}"));
            }
            pause(SETTLE_MS).await;
        }
    }

    pub(super) fn new_write(&self) -> Action {
        Action::Write(self.stage.world.event(format_args!("a new value")).to_string())
    }

    /// Each request has its own client, because some run at the same time.
    pub(super) async fn send(&self, proxy: usize, name: &str, action: Action) -> bool {
        let number = self.stage.history.operations()[KEY].len() as u64;
        let client = Client::new(number, Rc::clone(&self.stage));
        client.send_one(&self.stage.proxies[proxy], name, KEY, action).await
    }
}
