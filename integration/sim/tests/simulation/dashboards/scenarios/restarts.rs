//! Scenarios with one server that comes back changed.

use std::rc::Rc;

use admin_api::problems::ProblemKind;
use config::FailoverMode;

use super::{POLL_MS, PRIMARY, REPLICA, SPARE, SYNC_MS, TARGET};
use crate::dashboards::{Course, Scenario};
use crate::dashboards::{Site, operator};
use crate::history::Action;
use crate::server::{Disk, Sender, Start};
use crate::world::pause;

/// The time after which a wrong role is a problem.
const SHOWN_MS: u64 = 2000;

/// About the time from the check of a batch until its copy has connected.
const PREPARATION_MS: u64 = 150;

impl Site {
    pub(super) async fn restart_empty_primary(self: &Rc<Self>) {
        self.watch_copies().await;
        self.server(PRIMARY).stop(Disk::Empty);
        pause(POLL_MS).await;
        self.network.servers[PRIMARY].start_again(Start::Primary).await;
        if self.course == Course::Fixed(Scenario::EmptyPrimary(FailoverMode::On)) {
            // No remedy is needed. It would bring the key back, and its reported loss would excuse wrong replies.
            pause(4 * SYNC_MS).await;
            self.request(0, "GET", Action::Read).await;
            self.wait_for_product("the old primary follows", |one| {
                crate::dashboards::operator::unrest(one).is_none()
            })
            .await;
        } else {
            self.repair_groups().await;
        }
        self.check_copies();
    }

    pub(super) async fn restart_empty_source(self: &Rc<Self>) {
        self.watch_copies().await;
        let slot = self.slots[0];
        operator::insist(self, operator::migration(vec![(slot.number(), 2)])).await;
        let overview = async || operator::leader(self).await.expect("a dashboard leads").1;
        for _ in 0..SYNC_MS {
            if overview().await.migrations.iter().any(|batch| batch.copy.is_some()) {
                break;
            }
            pause(1).await;
        }
        pause(self.stage.world.random.below(PREPARATION_MS)).await;
        self.server(PRIMARY).stop(Disk::Empty);
        self.network.servers[PRIMARY].start_again(Start::Primary).await;
        pause(2 * SYNC_MS).await;
        // Otherwise, the source answers without the key until the remedy.
        if overview().await.product.slots()[slot.index()].group_id == 2 {
            self.request(0, "GET", Action::Read).await;
        }
        self.repair_groups().await;
        self.check_copies();
    }

    pub(super) async fn return_replica_with_last_copy(self: &Rc<Self>) {
        self.add_replica(SPARE, "").await;
        self.watch_copies().await;
        self.server(REPLICA).is_lagging.set(true);
        self.request(0, "SET", Action::Write("second".to_owned())).await;
        pause(SYNC_MS).await;
        self.server(SPARE).become_frozen(true);
        self.server(PRIMARY).stop(Disk::Empty);
        self.wait_for_primary_other_than(PRIMARY).await;
        self.server(REPLICA).is_lagging.set(false);
        self.server(SPARE).become_frozen(false);
        self.network.servers[PRIMARY].start_again(Start::Primary).await;
        self.repair_groups().await;
        self.check_copies();
    }

    pub(super) async fn show_wrong_roles(self: &Rc<Self>) {
        let servers = &self.network.servers;
        let (world, primary, replica) = (&self.stage.world, &servers[PRIMARY], &servers[REPLICA]);
        for fault in ["detached", "follows another group", "swapped"].into_iter().cycle().take(9) {
            pause(SYNC_MS + world.random.below(1000)).await;
            self.expect_wrong_role(false, "no fault").await;
            match fault {
                "follows another group" => replica.follow(self.server(TARGET), Sender::Fault),
                _ => replica.lead(Sender::Fault),
            }
            if fault == "swapped" {
                primary.follow(replica, Sender::Fault);
            }
            pause(SHOWN_MS).await;
            self.expect_wrong_role(true, fault).await;
            primary.lead(Sender::Fault);
            replica.follow(primary, Sender::Fault);
        }
        self.repair_groups().await;
    }

    async fn expect_wrong_role(&self, is_expected: bool, fault: &str) {
        let (_, overview) = operator::leader(self).await.expect("a dashboard leads");
        if overview.problems.iter().any(|problem| problem.kind == ProblemKind::WrongRole)
            != is_expected
        {
            self.stage.world.violate("shown", format_args!("{fault}: {:?}", overview.problems));
        }
    }

    pub(super) async fn follow_other_group(self: &Rc<Self>) {
        self.network.servers[REPLICA].follow(self.server(TARGET), Sender::Fault);
        self.repair_groups().await;
        // Otherwise, the run would wait for minutes at its end.
        self.network.defect.set(None);
    }
}
