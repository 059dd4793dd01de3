//! Scenarios for the choice of a replica, and for the steps of its promotion.

use std::rc::Rc;

use dashboard::stored::PromotingState;
use dashboard::{Order, ProductOverview};

use super::{FAILOVER_MS, PRIMARY, REPLICA, SPARE, SYNC_MS, TARGET, TARGET_REPLICA};
use crate::dashboards::partition::Partition;
use crate::dashboards::{Defect, Site, operator};
use crate::history::Action;
use crate::server::Talk;
use crate::wire::Reply;
use crate::world::pause;

/// Shorter than the time for which a dashboard waits for a server.
const HANG_MS: u64 = 1500;

impl Site {
    pub(super) async fn leave_empty_replica(self: &Rc<Self>) {
        self.server(SPARE).is_isolated.set(true);
        self.add_replica(SPARE, "").await;
        self.remove_first_replica().await;
        self.server(PRIMARY).become_frozen(true);
        self.forbid_takeover("the replica has never had the data").await;
        self.server(SPARE).is_isolated.set(false);
    }

    pub(super) async fn prefer_by_priority(self: &Rc<Self>) {
        self.server(SPARE).is_preferred.set(self.defect != Some(Defect::UnreportedPriority));
        self.add_replica(SPARE, "").await;
        self.server(PRIMARY).become_frozen(true);
        self.wait_for_primary_other_than(PRIMARY).await;
        self.expect_spare_promoted();
    }

    pub(super) async fn prefer_by_datacenter(self: &Rc<Self>) {
        let is_known = self.defect != Some(Defect::UnknownDatacenter);
        self.remove_first_replica().await;
        self.add_replica(REPLICA, if is_known { "far" } else { "" }).await;
        self.add_replica(SPARE, "").await;
        self.server(PRIMARY).become_frozen(true);
        self.wait_for_primary_other_than(PRIMARY).await;
        self.expect_spare_promoted();
    }

    pub(super) async fn leave_primary_to_sentinel(self: &Rc<Self>) {
        let addrs = vec![self.server(SPARE).addr.to_string()];
        operator::insist(self, Order::AddSentinels { addrs }).await;
        self.server(PRIMARY).become_frozen(true);
        self.forbid_takeover("the Sentinels are responsible").await;
    }

    pub(super) async fn write_without_proxy(self: &Rc<Self>) {
        self.add_replica(SPARE, "").await;
        // The leader notices the replica, and then sets the limit.
        pause(3 * SYNC_MS).await;
        self.begin_partition(Partition { server: PRIMARY, proxy: None });
        self.wait_for_primary_other_than(PRIMARY).await;
        let mut client = Talk::with(&self.network.servers[PRIMARY]).await.expect("it is running");
        if client.ask(&["SET", "direct", "1"]).await == Some(Reply::ok()) {
            self.stage.world.violate("primaries", format_args!("the old primary accepts writes"));
        }
    }

    pub(super) async fn promote_two_replicas(self: &Rc<Self>) {
        self.add_replica(SPARE, "").await;
        self.write_without(SPARE).await;
        self.begin_promotion(REPLICA).await;
        self.begin_promotion(SPARE).await;
        pause(FAILOVER_MS).await;
        self.server(SPARE).is_lagging.set(false);
    }

    pub(super) async fn interrupt_promotion(self: &Rc<Self>) {
        self.write_without(REPLICA).await;
        let leader = self.leading_dashboard().await;
        self.begin_promotion(REPLICA).await;
        pause(SYNC_MS).await;
        leader.crash();
        self.hidden.set(Some(PRIMARY));
        pause(FAILOVER_MS).await;
        self.hidden.set(None);
        self.server(REPLICA).is_lagging.set(false);
    }

    pub(super) async fn return_old_primary(self: &Rc<Self>) {
        // Otherwise, a proxy notices the role of the server itself when it connects.
        self.server(PRIMARY).hides_info.set(true);
        let addr = Some(self.server(PRIMARY).addr.to_string());
        let reads = Order::SetReplicaReads { group: Some(1), addr, is_enabled: true };
        operator::insist(self, reads).await;
        self.server(PRIMARY).become_frozen(true);
        self.wait_for_primary_other_than(PRIMARY).await;
        self.request(0, "SET", Action::Write("second".to_owned())).await;
        // No dashboard can change its role.
        self.hidden.set(Some(PRIMARY));
        self.server(PRIMARY).cut_unreachable(|process| self.reaches(process, PRIMARY));
        self.server(PRIMARY).become_frozen(false);
        for _ in 0..3 {
            pause(SYNC_MS).await;
            self.request(0, "GET", Action::Read).await;
        }
        self.hidden.set(None);
    }

    pub(super) async fn return_source_in_transfer(self: &Rc<Self>) {
        // The source deletes the key when this replica has it.
        self.server(TARGET_REPLICA).is_lagging.set(true);
        self.server(PRIMARY).hangs_in_migrate.set(true);
        operator::insist(self, operator::migration(vec![(self.slots[0].number(), 2)])).await;
        self.return_primary_and_delay_takeover().await;
        self.server(TARGET_REPLICA).is_lagging.set(false);
        pause(HANG_MS).await;
        self.server(REPLICA).become_frozen(false);
    }

    pub(super) async fn resume_in_promotion(self: &Rc<Self>) {
        self.begin_paused_migration().await;
        self.server(PRIMARY).become_frozen(true);
        self.return_primary_and_delay_takeover().await;
        operator::insist(self, Order::PauseMigrations { is_paused: false }).await;
        pause(HANG_MS).await;
        self.server(REPLICA).become_frozen(false);
    }

    pub(super) async fn migrate_back_after_failover(self: &Rc<Self>) {
        let slot = self.slots[0];
        self.server(REPLICA).is_lagging.set(true);
        operator::insist(self, operator::migration(vec![(slot.number(), 2)])).await;
        pause(SYNC_MS).await;
        self.server(PRIMARY).become_frozen(true);
        self.wait_for_primary_other_than(PRIMARY).await;
        self.server(REPLICA).is_lagging.set(false);
        // Its old primary becomes the replica that confirms the deletion.
        self.server(PRIMARY).become_frozen(false);
        self.wait_for_product("the slot has migrated", |overview| {
            overview.product.slots()[slot.index()].group_id == 2
        })
        .await;
        operator::insist(self, operator::migration(vec![(slot.number(), 1)])).await;
    }

    pub(super) async fn lose_target_before_replication(self: &Rc<Self>) {
        self.server(TARGET_REPLICA).is_lagging.set(true);
        operator::insist(self, operator::migration(vec![(self.slots[0].number(), 2)])).await;
        pause(SYNC_MS).await;
        self.server(TARGET).become_frozen(true);
        let new = self.server(TARGET_REPLICA).addr.as_str();
        self.wait_for_product("the target is replaced", |one| one.product.primary(2) == Some(new))
            .await;
        self.server(TARGET_REPLICA).is_lagging.set(false);
    }

    /// Lets the primary continue when its failover has begun. Returns when the offsets are equal, and the replica hangs
    /// just before it takes over.
    async fn return_primary_and_delay_takeover(&self) {
        let has_begun = |overview: &ProductOverview| {
            let group = overview.product.group(1).expect("the group exists");
            group.promoting.state != PromotingState::Nothing
        };
        self.server(REPLICA).hangs_before_role.set(true);
        self.wait_for_product("the failover begins", has_begun).await;
        self.server(PRIMARY).become_frozen(false);
        for _ in 0..FAILOVER_MS {
            if !self.server(REPLICA).answers() {
                return;
            }
            pause(1).await;
        }
        panic!("the replica was not promoted");
    }

    /// Writes the key. This replica stays connected, but does not receive it.
    async fn write_without(&self, replica: usize) {
        self.server(replica).is_lagging.set(true);
        self.request(0, "SET", Action::Write("second".to_owned())).await;
        pause(SYNC_MS).await;
    }

    async fn remove_first_replica(self: &Rc<Self>) {
        let addr = self.server(REPLICA).addr.to_string();
        operator::insist(self, Order::RemoveServer { group: 1, addr }).await;
    }
}
