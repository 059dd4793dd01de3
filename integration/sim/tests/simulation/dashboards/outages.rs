//! Outages of the coordinator, in which dashboards extend the leases of proxies.
//!
//! ```text
//!   coordinator ── leader ── followers ◄── grants ── isolated proxy ── isolated primary
//! ```
//!
//! Proxies must serve their clients while they reach most dashboards, and no replica may take over meanwhile.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

use dashboard::QueryGrant;

use super::admin::token;
use super::partition::Partition;
use super::process::Dashboard;
use super::{CLIENTS, DASHBOARDS, PROXIES, Site, operator};
use crate::client::Client;
use crate::driver::wait_for;
use crate::history::Action;
use crate::world::pause;

/// The primary of the first key, and the proxy that is isolated with it.
const PRIMARY: usize = 0;
const ISOLATED: usize = 0;

/// After this time, the proxies have the current dashboards.
const PANEL_MS: u64 = 9000;

/// Three session timeouts, and longer than a failover.
const OUTAGE_MS: u64 = 12_000;

/// A request that takes longer has waited for a lease.
const REQUEST_MS_MAX: u64 = 500;

const RANDOM_STEPS: u64 = 30;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    /// No process reaches the coordinator. One dashboard has crashed, and another one restarts.
    Total,
    /// The isolated proxy reaches the followers.
    Bridged,
    /// The same, and the followers reach neither the leader nor the coordinator, so their registrations end.
    LeaderInMinority,
    /// The followers restart after their last grant for the isolated proxy.
    RestartedFollowers,
    /// A proxy dies, and all dashboards except one stop later.
    ShrinkingPanel,
    /// A mix of all this, with lost and late messages.
    Random,
}

/// The connections that an outage changes.
#[derive(Default)]
pub(super) struct Cuts {
    /// Proxies that do not reach the coordinator.
    proxies: RefCell<BTreeSet<usize>>,
    /// Proxies and dashboards between which requests for grants arrive, whatever else is cut.
    bridges: RefCell<BTreeSet<(usize, usize)>>,
    /// A dashboard that reaches no other one.
    separated: Cell<Option<usize>>,
}

impl Cuts {
    pub(super) fn has_lost_coordinator(&self, proxy: usize) -> bool {
        self.proxies.borrow().contains(&proxy)
    }

    pub(super) fn is_bridge(&self, proxy: usize, dashboard: usize) -> bool {
        self.bridges.borrow().contains(&(proxy, dashboard))
    }

    pub(super) fn is_separated(&self, dashboard: usize) -> bool {
        self.separated.get() == Some(dashboard)
    }
}

impl Site {
    /// Causes the faults of an outage.
    pub(super) async fn play_outage(self: &Rc<Self>, outage: Outage) {
        pause(PANEL_MS).await;
        let (actor, _) = operator::leader(self).await.expect("a dashboard leads");
        // Otherwise, the failover would wait for a grant after the death of a proxy.
        let unused_for = actor.send(QueryGrant(token(ISOLATED))).await.unwrap();
        assert!(unused_for.as_millis() >= PANEL_MS.into(), "a proxy with a session has a grant");
        let (leader, followers): (Vec<_>, Vec<_>) =
            self.dashboards.iter().cloned().partition(|one| one.actor().as_ref() == Some(&actor));
        match outage {
            Outage::Total => self.lose_coordinator_everywhere(&followers).await,
            Outage::Bridged => {
                self.isolate_with_bridges(&followers);
                self.expect_served(&[ISOLATED], 2 * OUTAGE_MS).await;
                self.outage.bridges.take();
                self.expect_failover().await;
            }
            Outage::LeaderInMinority => {
                self.outage.separated.set(Some(leader[0].index));
                followers.iter().for_each(|follower| follower.join_coordinator(false));
                self.isolate_with_bridges(&followers);
                self.read_on_each_side(2 * OUTAGE_MS).await;
            }
            Outage::RestartedFollowers => {
                self.isolate_with_bridges(&followers);
                pause(OUTAGE_MS + self.stage.world.random.below(OUTAGE_MS)).await;
                self.outage.bridges.take();
                followers.iter().for_each(|follower| follower.crash());
                followers.iter().for_each(|follower| follower.start());
                self.read_on_each_side(OUTAGE_MS).await;
            }
            Outage::ShrinkingPanel => {
                self.stage.proxies[ISOLATED].crash();
                for follower in &followers {
                    follower.crash();
                    pause(OUTAGE_MS).await;
                }
                self.network.servers[PRIMARY].become_frozen(true);
                self.expect_failover().await;
            }
            Outage::Random => self.cause_outages().await,
        }
        self.outage.bridges.take();
        self.outage.separated.take();
        self.join_all(true);
    }

    async fn lose_coordinator_everywhere(&self, followers: &[Rc<Dashboard>]) {
        let all: Vec<usize> = (0..PROXIES).collect();
        self.join_all(false);
        followers[0].crash();
        self.expect_served(&all, OUTAGE_MS).await;
        followers[1].crash();
        self.expect_served(&all, 1000).await;
        followers[1].start();
        self.expect_served(&all, OUTAGE_MS).await;
        self.join_all(true);
        self.expect_served(&all, OUTAGE_MS).await;
        self.network.servers[PRIMARY].become_frozen(true);
        self.expect_failover().await;
    }

    fn isolate_with_bridges(&self, dashboards: &[Rc<Dashboard>]) {
        self.outage.bridges.replace(dashboards.iter().map(|one| (ISOLATED, one.index)).collect());
        self.begin_partition(Partition { server: PRIMARY, proxy: Some(ISOLATED) });
    }

    /// Clients use all proxies while random connections change.
    async fn cause_outages(self: &Rc<Self>) {
        let (world, random) = (&self.stage.world, &self.stage.world.random);
        let client = |number| world.spawn(Client::new(number, Rc::clone(&self.stage)).run());
        let clients: Vec<_> = (0..CLIENTS).map(client).collect();
        self.has_faults.set(true);
        for _ in 0..RANDOM_STEPS {
            let pairs = (0..PROXIES).flat_map(|proxy| (0..DASHBOARDS).map(move |to| (proxy, to)));
            self.outage.bridges.replace(pairs.filter(|_| random.percent(75)).collect());
            match random.below(100) {
                0..10 => self.join_all(false),
                10..35 => self.join_all(true),
                35..45 => self.join_proxy(random.index(PROXIES), false),
                45..55 => {
                    let separated = random.percent(50).then(|| random.index(DASHBOARDS));
                    self.outage.separated.set(separated);
                }
                55..70 => self.break_dashboard(random.choose(&self.dashboards), 0),
                _ => self.lose_a_server(),
            }
            pause(random.below(OUTAGE_MS / 3)).await;
        }
        self.outage.bridges.take();
        self.outage.separated.take();
        self.join_all(true);
        self.heal();
        self.stage.is_over.set(true);
        wait_for(world, "the clients", clients).await;
    }

    /// Cuts or restores the connections of all processes to the coordinator.
    fn join_all(&self, is_connected: bool) {
        self.dashboards.iter().for_each(|dashboard| dashboard.join_coordinator(is_connected));
        (0..PROXIES).for_each(|proxy| self.join_proxy(proxy, is_connected));
    }

    fn join_proxy(&self, proxy: usize, is_connected: bool) {
        let world = &self.stage.world;
        world.event(format_args!("proxy {proxy} is connected to the coordinator: {is_connected}"));
        let mut proxies = self.outage.proxies.borrow_mut();
        match is_connected {
            true => proxies.remove(&proxy),
            false => proxies.insert(proxy),
        };
        if let Some(session) = self.leases[proxy].borrow().upgrade() {
            match is_connected && !self.is_isolated(proxy) {
                true => self.store.reconnect(&session),
                false => self.store.disconnect(&session),
            }
        }
    }

    /// Checks that these proxies answer at once, for so long.
    async fn expect_served(&self, proxies: &[usize], ms: u64) {
        let world = &self.stage.world;
        let end = world.elapsed_ms() + ms;
        for proxy in proxies.iter().cycle() {
            let (sent, failures) = (world.elapsed_ms(), self.stage.proxies[*proxy].failures());
            if sent >= end {
                return;
            }
            self.read_through(*proxy).await;
            if world.elapsed_ms() - sent > REQUEST_MS_MAX
                || self.stage.proxies[*proxy].failures() > failures
            {
                return world.violate("errors", format_args!("proxy {proxy} does not serve"));
            }
            pause(200).await;
        }
    }

    /// Reads through the isolated proxy and through another one, for so long.
    async fn read_on_each_side(&self, ms: u64) {
        let world = &self.stage.world;
        let end = world.elapsed_ms() + ms;
        let read = async |proxy| {
            while world.elapsed_ms() < end {
                self.read_through(proxy).await;
                pause(300).await;
            }
        };
        tokio::join!(read(ISOLATED), read(ISOLATED + 1));
    }

    async fn read_through(&self, proxy: usize) {
        let client = Client::new(proxy as u64, Rc::clone(&self.stage));
        client.send_one(&self.stage.proxies[proxy], "GET", 0, Action::Read).await;
    }

    async fn expect_failover(&self) {
        let before = self.network.takeovers.borrow().len();
        pause(OUTAGE_MS).await;
        if self.network.takeovers.borrow().len() == before {
            self.stage.world.violate("end", format_args!("the primary was not replaced"));
        }
    }
}
