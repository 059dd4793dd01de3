//! Fixed sequences of faults, for the rules of failovers that random faults rarely reach.
//!
//! Each scenario uses one key of the first group. The seed only determines the delays of messages.

mod observers;
mod promotions;
mod restarts;
mod stores;

use std::rc::Rc;

use config::{Config, FailoverMode};
use dashboard::stored::ActionState;
use dashboard::{Order, ProductOverview};

use super::partition::Partition;
use super::process::{Dashboard, Lost};
use super::{Site, operator};
use crate::client::Client;
use crate::history::{Action, KeyIndex};
use crate::proxy::Proxy;
use crate::server::Server;
use crate::world::pause;

/// The servers of the first group, those of the second one, and the server without a group.
pub(super) const PRIMARY: usize = 0;
pub(super) const REPLICA: usize = 2;
const TARGET: usize = 1;
const TARGET_REPLICA: usize = 3;
pub(super) const SPARE: usize = 4;

/// A string in the first slot.
pub(super) const KEY: KeyIndex = 0;

/// Longer than a failover takes.
const FAILOVER_MS: u64 = 8000;

/// Longer than replicas need for a write or for their first synchronization.
const SYNC_MS: u64 = 1000;

/// Longer than a replica may have been behind when its primary dies.
const DISCONNECTED_MS: u64 = 13_000;

const POLL_MS: u64 = 50;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// Only its replica reaches the primary (F-2).
    HiddenPrimary,
    /// The primary dies long after a write that its replica has not received (F-3).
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
    /// A primary hangs with a request in flight, and a slot update waits for this request.
    BlockedUpdate,
    /// The only replica has never had the data (F-3).
    EmptyReplica,
    /// Two replicas have all data, and the second one has the better priority.
    PreferredReplica,
    /// Two replicas have all data, and the second one is in the data center of the primary.
    NearReplica,
    /// An operator promotes two replicas at once. The second one lacks a write (F-5).
    TwoPromotions,
    /// The leader crashes while a promotion waits for the replica. The next one does not reach the primary (F-8).
    InterruptedPromotion,
    /// A replaced primary that serves reads returns, and only the proxies reach it (F-11).
    ReturnedPrimary,
    /// A source continues during its failover, and has not deleted a copied key yet (D-6).
    ReturnedSource,
    /// An operator resumes a migration while its source is being replaced (D-6).
    ResumedMigration,
    /// A source dies just after its last key has moved. Then the slot migrates back (D-8).
    DeadSourceAfterMigration,
    /// A target dies after it has received a key that its replica lacks.
    DeadTargetAfterMigration,
    /// No proxy responds, and no dashboard reaches the primary (F-1).
    HalfOfObservers,
    /// The primary answers while the leader is suspended, and hangs before and afterwards (F-1).
    SuspendedLeader,
    /// A proxy that supports no lease is isolated together with the primary (F-6).
    UnleasedProxy,
    /// A client without a proxy writes to an isolated primary that was replaced.
    DirectClient,
    /// A primary dies in a product with a Sentinel.
    Sentinel,
    /// The coordinator executes a revocation long after the leader has given it up.
    LateRevocation,
    /// All dashboards restart from a backup of the coordinator (G-1, G-2).
    OlderStore,
    /// With this setting, a primary restarts at once without its data (F-13).
    EmptyPrimary(FailoverMode),
    /// A source restarts without its data while a copy begins (M-10).
    EmptySource,
    /// A replica misses a failover, and returns with a write that the new primary lacks (D-9).
    LastCopy,
    /// An operator lets a replica follow the primary of another group.
    StrayReplica,
    /// With `failover = "off"`, an operator changes roles by hand, and the dashboard has to show it in time.
    WrongRoles,
    /// Proxies lose the coordinator, and dashboards extend their leases (F-20 to F-22).
    Outage(super::Outage),
}

/// Lets a proxy wait for servers for much longer than a failover takes, as in production.
pub(super) fn use_default_timeouts(proxy: &Proxy) {
    let (mut config, default) = (proxy.config.borrow_mut(), Config::default());
    config.fill_timeout = default.fill_timeout;
    config.backend_recv_timeout = default.backend_recv_timeout;
    config.backend_connect_timeout = default.backend_connect_timeout;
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
            Scenario::BlockedUpdate => self.block_update().await,
            Scenario::DeadSourceAfterMigration => self.migrate_back_after_failover().await,
            Scenario::DeadTargetAfterMigration => self.lose_target_before_replication().await,
            Scenario::EmptyReplica => self.leave_empty_replica().await,
            Scenario::PreferredReplica => self.prefer_by_priority().await,
            Scenario::NearReplica => self.prefer_by_datacenter().await,
            Scenario::TwoPromotions => self.promote_two_replicas().await,
            Scenario::InterruptedPromotion => self.interrupt_promotion().await,
            Scenario::ReturnedPrimary => self.return_old_primary().await,
            Scenario::ReturnedSource => self.return_source_in_transfer().await,
            Scenario::ResumedMigration => self.resume_in_promotion().await,
            Scenario::HalfOfObservers => self.leave_half_of_the_observers().await,
            Scenario::SuspendedLeader => self.suspend_leader().await,
            Scenario::UnleasedProxy => self.isolate_unleased_proxy().await,
            Scenario::DirectClient => self.write_without_proxy().await,
            Scenario::Sentinel => self.leave_primary_to_sentinel().await,
            Scenario::LateRevocation => self.revoke_late().await,
            Scenario::EmptyPrimary(_) => self.restart_empty_primary().await,
            Scenario::EmptySource => self.restart_empty_source().await,
            Scenario::LastCopy => self.return_replica_with_last_copy().await,
            Scenario::StrayReplica => self.follow_other_group().await,
            Scenario::WrongRoles => self.show_wrong_roles().await,
            Scenario::OlderStore => self.restart_from_older_store().await,
            Scenario::Outage(outage) => self.play_outage(outage).await,
        }
    }

    async fn hide_primary(&self) {
        // Otherwise, it sends no data for ten seconds.
        self.server(PRIMARY).ping_period.set(1);
        self.begin_partition(Partition { server: PRIMARY, proxy: None });
        self.server(PRIMARY).is_isolated.set(false);
        self.forbid_takeover("the primary still has contact with its replica").await;
    }

    async fn outdate_replica(&self) {
        self.server(REPLICA).is_isolated.set(true);
        pause(POLL_MS).await;
        self.request(0, "SET", Action::Write("second".to_owned())).await;
        pause(DISCONNECTED_MS).await;
        self.server(PRIMARY).become_frozen(true);
        self.forbid_takeover("the replica has been behind for too long").await;
        self.server(REPLICA).is_isolated.set(false);
    }

    async fn delay_one_replica(self: &Rc<Self>) {
        self.add_replica(SPARE, "").await;
        self.lose_primary_before_replication().await;
        self.expect_spare_promoted();
    }

    fn expect_spare_promoted(&self) {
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
        self.read_on_both_sides().await;
    }

    async fn isolate_unleased_proxy(&self) {
        self.begin_partition(Partition { server: PRIMARY, proxy: Some(0) });
        self.read_on_both_sides().await;
    }

    /// After the time of a failover, reads through a connected proxy and through the isolated one.
    async fn read_on_both_sides(&self) {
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
        // The source hangs only shortly before the failover of the target, so that it is not replaced itself.
        self.server(PRIMARY).delay_next_migrate(2700);
        self.server(PRIMARY).hangs_in_migrate.set(true);
        let lose_target = async {
            // A proxy only sends `MIGRATE` after the target has answered.
            pause(200).await;
            self.server(TARGET).become_frozen(true);
            pause(3000).await;
        };
        tokio::join!(self.request(0, "GET", Action::Read), lose_target);
        assert!(!self.server(PRIMARY).answers(), "the key has moved before");
        pause(3200).await;
    }

    async fn delay_migrate_of_source(self: &Rc<Self>) {
        self.begin_paused_migration().await;
        self.hang_in_migrate().await;
        self.wait_for_primary_other_than(PRIMARY).await;
        self.request(0, "DEL", Action::Delete).await;
    }

    async fn replace_hanging_source(self: &Rc<Self>) {
        let slot = self.slots[0];
        self.server(PRIMARY).hangs_in_migrate.set(true);
        operator::insist(self, operator::migration(vec![(slot.number(), 2)])).await;
        self.wait_for_primary_other_than(PRIMARY).await;
        pause(2 * SYNC_MS).await;
        let (_, overview) = operator::leader(self).await.expect("a dashboard leads");
        if overview.product.slots()[slot.index()].group_id != 2 {
            self.stage.world.violate("end", format_args!("the migration waits for the old source"));
        }
    }

    async fn block_update(self: &Rc<Self>) {
        let (actor, _) = operator::leader(self).await.expect("a dashboard leads");
        self.server(PRIMARY).become_frozen(true);
        let update = async {
            pause(SYNC_MS).await;
            operator::send(Rc::clone(self), actor, Order::Resend { group: None }).await;
        };
        let read = async |proxy| self.request(proxy, "GET", Action::Read).await;
        tokio::join!(read(0), read(0), update, self.wait_for_primary_other_than(PRIMARY));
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
        operator::insist(self, operator::migration(vec![(slot.number(), 2)])).await;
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

    pub(super) async fn add_replica(self: &Rc<Self>, server: usize, datacenter: &str) {
        let (addr, datacenter) = (self.server(server).addr.to_string(), datacenter.to_owned());
        operator::insist(self, Order::AddReplica { group: 1, addr, datacenter }).await;
        pause(SYNC_MS).await;
    }

    /// Requests a promotion, without waiting for its result.
    async fn begin_promotion(self: &Rc<Self>, replica: usize) {
        let (actor, _) = operator::leader(self).await.expect("a dashboard leads");
        let order = Order::Promote { group: 1, addr: self.server(replica).addr.to_string() };
        self.stage.world.spawn(operator::send(Rc::clone(self), actor, order));
    }

    pub(super) async fn leading_dashboard(&self) -> &Dashboard {
        let (actor, _) = operator::leader(self).await.expect("a dashboard leads");
        self.dashboards.iter().find(|one| one.actor().as_ref() == Some(&actor)).unwrap()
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

    pub(super) fn server(&self, index: usize) -> &Server {
        &self.network.servers[index]
    }
}
