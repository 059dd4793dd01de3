//! Fixed sequences of faults, for the rules of failovers that random faults rarely reach.
//!
//! Each scenario uses one key of the first group. The seed only determines the delays of messages.

use std::rc::Rc;

use dashboard::stored::ActionState;
use dashboard::{Order, ProductOverview};

use super::partition::Partition;
use super::process::Lost;
use super::{Site, operator};
use crate::client::Client;
use crate::history::{Action, KeyIndex};
use crate::server::Server;
use crate::world::pause;

/// The servers of the first group, the primary of the second one, and the server without a group.
const PRIMARY: usize = 0;
const REPLICA: usize = 2;
const TARGET: usize = 1;
const SPARE: usize = 4;

/// A string in the first slot.
const KEY: KeyIndex = 0;

/// Longer than a failover takes.
const FAILOVER_MS: u64 = 8000;

/// Longer than replicas need for a write or for their first synchronization.
const SYNC_MS: u64 = 1000;

/// Longer than a replica may have had no connection when its primary dies.
const DISCONNECTED_MS: u64 = 13_000;

/// Longer than an isolated leader needs to resign.
const RESIGN_MS: u64 = 10_000;

const POLL_MS: u64 = 50;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// Only its replica reaches the primary (F-2).
    HiddenPrimary,
    /// The primary dies long after its replica has lost the connection (F-3).
    OutdatedReplica,
    /// The primary dies while the first of its two replicas lacks a write.
    UnequalReplicas,
    /// The new primary dies soon after the old one (F-5).
    TwoDeaths,
    /// A proxy reaches the isolated primary and the coordinator, but no dashboard (F-7).
    LeasedProxy,
    /// A failover loses a write, and then all dashboards restart (F-8).
    ForgottenLoss,
    /// A target dies while its source hangs in a `MIGRATE`, and both continue (D-6).
    LateMigrateToOldTarget,
    /// A source hangs in a `MIGRATE` and is replaced. It continues after the key was deleted (D-7).
    LateMigrateOfOldSource,
    /// The leader has locked slots, and then only reaches the coordinator (F-10).
    IsolatedLeader,
    /// A primary dies while the leader reaches the servers, but no proxy (F-10).
    LeaderWithoutProxies,
    /// A primary dies while the leader reaches the proxies, but no server (F-10).
    LeaderWithoutServers,
    /// All proxies stop, so another leader would not help (F-10).
    StoppedProxies,
    /// A source hangs in a `MIGRATE` of the dashboard, and is replaced.
    HangingSource,
}

impl Site {
    /// Causes the faults of a scenario.
    pub(super) async fn play(self: &Rc<Self>, scenario: Scenario) {
        self.request(0, "SET", Action::Write("first".to_owned())).await;
        pause(SYNC_MS).await;
        match scenario {
            Scenario::HiddenPrimary => self.hide_primary().await,
            Scenario::OutdatedReplica => self.outdate_replica().await,
            Scenario::UnequalReplicas => self.delay_one_replica().await,
            Scenario::TwoDeaths => self.lose_two_primaries().await,
            Scenario::LeasedProxy => self.isolate_leased_proxy().await,
            Scenario::ForgottenLoss => self.restart_after_loss().await,
            Scenario::LateMigrateToOldTarget => self.delay_migrate_to_target().await,
            Scenario::LateMigrateOfOldSource => self.delay_migrate_of_source().await,
            Scenario::IsolatedLeader => self.isolate_leader().await,
            Scenario::LeaderWithoutProxies => self.lose_primary_and(Lost::Proxies).await,
            Scenario::LeaderWithoutServers => self.lose_primary_and(Lost::Servers).await,
            Scenario::StoppedProxies => self.stop_proxies().await,
            Scenario::HangingSource => self.replace_hanging_source().await,
        }
    }

    async fn hide_primary(&self) {
        self.begin_partition(Partition { server: PRIMARY, proxy: None });
        self.server(PRIMARY).is_isolated.set(false);
        self.forbid_takeover("the primary still has contact with its replica").await;
    }

    async fn outdate_replica(&self) {
        self.server(REPLICA).is_isolated.set(true);
        pause(DISCONNECTED_MS).await;
        self.server(PRIMARY).become_frozen(true);
        self.forbid_takeover("the replica has had no connection for too long").await;
        self.server(REPLICA).is_isolated.set(false);
    }

    async fn delay_one_replica(self: &Rc<Self>) {
        let (addr, datacenter) = (self.server(SPARE).addr.to_string(), String::new());
        operator::insist(self, Order::AddReplica { group: 1, addr, datacenter }).await;
        pause(SYNC_MS).await;
        self.lose_primary_before_replication().await;
        if self.server(SPARE).is_replica() {
            self.stage.world.violate("choice", format_args!("the best replica was not promoted"));
        }
    }

    async fn lose_two_primaries(&self) {
        self.server(PRIMARY).become_frozen(true);
        self.wait_for_primary_other_than(PRIMARY).await;
        self.server(PRIMARY).become_frozen(false);
        self.wait_for_product("the old primary follows", |one| operator::unrest(one).is_none())
            .await;
        pause(SYNC_MS).await;
        self.server(REPLICA).become_frozen(true);
        self.forbid_takeover("the last failover is too recent").await;
    }

    async fn isolate_leased_proxy(&self) {
        self.begin_partition(Partition { server: PRIMARY, proxy: Some(0) });
        let session = self.leases[0].borrow().upgrade().expect("the proxy has a lease");
        self.store.reconnect(&session);
        pause(FAILOVER_MS).await;
        for proxy in [1, 0] {
            self.request(proxy, "GET", Action::Read).await;
            pause(SYNC_MS).await;
        }
    }

    async fn restart_after_loss(&self) {
        self.lose_primary_before_replication().await;
        self.request(0, "GET", Action::Read).await;
        self.dashboards.iter().for_each(|dashboard| dashboard.crash());
    }

    async fn delay_migrate_to_target(self: &Rc<Self>) {
        self.begin_paused_migration().await;
        self.server(TARGET).become_frozen(true);
        // The source hangs only shortly before the failover of the target, so that it is not replaced itself.
        pause(2500).await;
        self.hang_in_migrate().await;
        pause(2500).await;
    }

    async fn delay_migrate_of_source(self: &Rc<Self>) {
        self.begin_paused_migration().await;
        self.hang_in_migrate().await;
        self.wait_for_primary_other_than(PRIMARY).await;
        self.request(0, "DEL", Action::Delete).await;
    }

    async fn isolate_leader(self: &Rc<Self>) {
        let (actor, _) = operator::leader(self).await.expect("a dashboard leads");
        let mut dashboards = self.dashboards.iter();
        let leader = dashboards.find(|one| one.actor().as_ref() == Some(&actor)).unwrap();
        let order = Order::Promote { group: 1, addr: self.server(REPLICA).addr.to_string() };
        self.stage.world.spawn(operator::send(Rc::clone(self), actor, order));
        for _ in 0..SYNC_MS {
            let table = self.stage.proxies[0].slots().await.expect("the proxy is running");
            if table.assignment(self.slots[0]).is_locked {
                leader.lose(Lost::All);
                return self.request(0, "GET", Action::Read).await;
            }
            pause(1).await;
        }
        panic!("the slot was not locked");
    }

    async fn lose_primary_and(&self, lost: Lost) {
        let (actor, _) = operator::leader(self).await.expect("a dashboard leads");
        let mut dashboards = self.dashboards.iter();
        dashboards.find(|one| one.actor().as_ref() == Some(&actor)).unwrap().lose(lost);
        self.server(PRIMARY).become_frozen(true);
        pause(RESIGN_MS).await;
        self.wait_for_primary_other_than(PRIMARY).await;
    }

    async fn stop_proxies(&self) {
        let leader = self.leader.get();
        self.stage.proxies.iter().for_each(|proxy| proxy.crash());
        pause(RESIGN_MS).await;
        if self.leader.get() != leader {
            self.stage.world.violate("choice", format_args!("the leader has resigned"));
        }
    }

    async fn replace_hanging_source(self: &Rc<Self>) {
        let slot = self.slots[0];
        self.server(PRIMARY).hangs_in_migrate.set(true);
        operator::insist(self, Order::Migrate { slots: vec![(slot.number(), 2)] }).await;
        self.wait_for_primary_other_than(PRIMARY).await;
        pause(2 * SYNC_MS).await;
        let (_, overview) = operator::leader(self).await.expect("a dashboard leads");
        if overview.product.slots()[slot.index()].group_id != 2 {
            self.stage.world.violate("end", format_args!("the migration waits for the old source"));
        }
    }

    /// Lets the primary die after a write that its first replica has not received, and waits for the failover.
    async fn lose_primary_before_replication(&self) {
        self.server(REPLICA).become_frozen(true);
        self.request(0, "SET", Action::Write("second".to_owned())).await;
        pause(SYNC_MS).await;
        self.server(PRIMARY).become_frozen(true);
        self.server(REPLICA).become_frozen(false);
        self.wait_for_primary_other_than(PRIMARY).await;
    }

    /// Lets the slot of the key migrate to the second group. Only a request moves the key.
    async fn begin_paused_migration(self: &Rc<Self>) {
        let slot = self.slots[0];
        operator::insist(self, Order::Migrate { slots: vec![(slot.number(), 2)] }).await;
        operator::insist(self, Order::PauseMigrations { is_paused: true }).await;
        self.wait_for_product("the slot migrates", |overview| {
            overview.product.slots()[slot.index()].action.state == ActionState::Migrating
        })
        .await;
        pause(SYNC_MS).await;
    }

    /// Requests the key. Its source hangs before it executes the `MIGRATE`.
    async fn hang_in_migrate(&self) {
        self.server(PRIMARY).hangs_in_migrate.set(true);
        self.request(0, "GET", Action::Read).await;
        assert!(!self.server(PRIMARY).answers(), "the key has moved before");
    }

    async fn forbid_takeover(&self, reason: &str) {
        let before = self.network.takeovers.borrow().len();
        pause(FAILOVER_MS).await;
        if let Some(takeover) = self.network.takeovers.borrow().get(before) {
            self.stage.world.violate("choice", format_args!("{reason}: {takeover:?}"));
        }
    }

    async fn wait_for_primary_other_than(&self, old: usize) {
        let old = self.server(old).addr.as_str();
        let is_replaced = |overview: &ProductOverview| {
            !overview.failovers.is_empty() && overview.product.primary(1) != Some(old)
        };
        self.wait_for_product("the primary is replaced", is_replaced).await;
    }

    async fn wait_for_product(&self, what: &str, is_reached: impl Fn(&ProductOverview) -> bool) {
        for _ in 0..FAILOVER_MS / POLL_MS {
            if operator::leader(self).await.is_some_and(|(_, overview)| is_reached(&overview)) {
                return;
            }
            pause(POLL_MS).await;
        }
        self.stage.world.violate("end", format_args!("not in time: {what}"));
    }

    async fn request(&self, proxy: usize, name: &str, action: Action) {
        let client = Client::new(0, Rc::clone(&self.stage));
        client.send_one(&self.stage.proxies[proxy], name, KEY, action).await;
    }

    fn server(&self, index: usize) -> &Server {
        &self.network.servers[index]
    }
}
