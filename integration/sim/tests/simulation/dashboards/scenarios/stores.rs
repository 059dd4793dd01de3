//! The scenario in which all dashboards restart from an older store.

use std::rc::Rc;

use admin_api::problems::ProblemKind;
use dashboard::Order;
use routing::SlotAssignment;

use super::{FAILOVER_MS, REPLICA, SYNC_MS};
use crate::dashboards::{Site, operator};
use crate::history::Action;
use crate::world::pause;

/// Longer than the sessions of dashboards last, and than their clocks differ.
const RESTORE_MS: u64 = 25_000;

impl Site {
    /// The older store lacks a promotion and a migration.
    pub(super) async fn restart_from_older_store(self: &Rc<Self>) {
        let (backup, slot) = (self.back_up().await, self.slots[0]);
        let addr = self.server(REPLICA).addr.to_string();
        operator::insist(self, Order::Promote { group: 1, addr }).await;
        operator::insist(self, operator::migration(vec![(slot.number(), 2)])).await;
        self.wait_for_product("the slot has migrated", |overview| {
            overview.product.slots()[slot.index()].group_id == 2
                && operator::unrest(overview).is_none()
        })
        .await;
        pause(SYNC_MS).await;
        self.dashboards.iter().for_each(|dashboard| dashboard.crash());
        pause(RESTORE_MS).await;
        self.restore(backup).await;

        let before = self.roles_and_slots().await;
        self.start_all();
        pause(FAILOVER_MS).await;
        let (leader, overview) = operator::leader(self).await.expect("a dashboard leads");
        operator::ask(self, &leader, Order::Resend { group: None }).await;
        self.request(0, "SET", Action::Write("second".to_owned())).await;
        let after = self.roles_and_slots().await;
        if after != before {
            return self
                .stage
                .world
                .violate("store", format_args!("{before:?} has become {after:?}"));
        }
        let problem =
            overview.problems.iter().find(|problem| problem.kind == ProblemKind::OutdatedDashboard);
        let Some(remedy) = problem.and_then(|problem| problem.remedy.clone()) else {
            return self
                .stage
                .world
                .violate("end", format_args!("no remedy: {:?}", overview.problems));
        };
        operator::insist(self, remedy.order).await;
    }

    /// Whether each server is a replica, and what each proxy has for the slots with keys.
    async fn roles_and_slots(&self) -> (Vec<bool>, Vec<SlotAssignment>) {
        let mut assignments = Vec::new();
        for proxy in &self.stage.proxies {
            let table = proxy.slots().await.expect("the proxy is running");
            assignments.extend(self.slots.iter().map(|slot| table.assignment(*slot).clone()));
        }
        (self.network.servers.iter().map(|server| server.is_replica()).collect(), assignments)
    }
}
