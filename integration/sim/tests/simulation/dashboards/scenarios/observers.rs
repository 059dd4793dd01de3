//! Scenarios in which the leader or the proxies cannot do their part.

use std::rc::Rc;

use coordinator::{Change, Coordinator, NodePath};
use dashboard::Order;

use super::{FAILOVER_MS, PRIMARY, REPLICA, SPARE, SYNC_MS};
use crate::dashboards::partition::Partition;
use crate::dashboards::process::Lost;
use crate::dashboards::{Site, operator};
use crate::history::Action;
use crate::world::pause;

/// Longer than an isolated leader needs to resign.
const RESIGN_MS: u64 = 10_000;

impl Site {
    pub(super) async fn isolate_leader(self: &Rc<Self>) {
        let leader = self.leading_dashboard().await;
        self.begin_promotion(REPLICA).await;
        for _ in 0..SYNC_MS {
            let table = self.stage.proxies[0].slots().await.expect("the proxy is running");
            if table.assignment(self.slots[0]).is_locked {
                leader.lose(Lost::All);
                // The request must not reach its time limit.
                self.stage.has_faults.set(false);
                return self.request(0, "GET", Action::Read).await;
            }
            pause(1).await;
        }
        panic!("the slot was not locked");
    }

    pub(super) async fn lose_primary_and(&self, lost: Lost) {
        self.leading_dashboard().await.lose(lost);
        self.server(PRIMARY).become_frozen(true);
        pause(RESIGN_MS).await;
        self.wait_for_primary_other_than(PRIMARY).await;
    }

    pub(super) async fn stop_proxies(&self) {
        let leader = self.leader.get();
        self.stage.proxies.iter().for_each(|proxy| proxy.crash());
        pause(RESIGN_MS).await;
        if self.leader.get() != leader {
            self.stage.world.violate("choice", format_args!("the leader has resigned"));
        }
    }

    pub(super) async fn leave_half_of_the_observers(&self) {
        self.stage.proxies.iter().for_each(|proxy| proxy.crash());
        self.begin_partition(Partition { server: PRIMARY, proxy: None });
        self.forbid_takeover("only half of the observers report the primary").await;
    }

    pub(super) async fn revoke_late(self: &Rc<Self>) {
        let partition = Partition { server: SPARE, proxy: Some(0) };
        // The leader tries to revoke the lease, but the proxy returns before its session ends.
        self.begin_partition(partition);
        let returns = async {
            pause(SYNC_MS).await;
            self.end_partition();
        };
        tokio::join!(operator::insist(self, Order::Resend { group: None }), returns);
        pause(FAILOVER_MS).await;
        self.begin_partition(partition);
        pause(FAILOVER_MS).await;
        let lease = NodePath::new("/codis3/sim/leases/p0").unwrap();
        self.server
            .multi(&[Change::Delete { path: lease, version: None }])
            .await
            .expect("the session has ended");
    }

    /// The primary hangs twice for 2.8 seconds. The leader is suspended while it answers in between.
    pub(super) async fn suspend_leader(&self) {
        let (leader, primary) = (self.leading_dashboard().await, self.server(PRIMARY));
        // Otherwise, its contact with the primary prevents the failover.
        self.server(REPLICA).is_isolated.set(true);
        primary.become_frozen(true);
        pause(1700).await;
        leader.suspend(true);
        pause(1100).await;
        primary.become_frozen(false);
        pause(1400).await;
        primary.become_frozen(true);
        leader.suspend(false);
        pause(2800).await;
        if let Some(takeover) = self.network.takeovers.borrow().first() {
            let what = format_args!("the primary was not dead: {takeover:?}");
            self.stage.world.violate("majority", what);
        }
        self.server(REPLICA).is_isolated.set(false);
    }
}
