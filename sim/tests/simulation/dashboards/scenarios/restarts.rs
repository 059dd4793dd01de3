//! Scenarios with one server that comes back changed.

use std::rc::Rc;

use super::{POLL_MS, PRIMARY, REPLICA, SPARE, SYNC_MS, TARGET};
use crate::dashboards::Site;
use crate::history::Action;
use crate::server::{Disk, Sender, Start};
use crate::world::pause;

impl Site {
    pub(super) async fn restart_empty_primary(self: &Rc<Self>) {
        self.watch_copies().await;
        self.server(PRIMARY).stop(Disk::Empty);
        pause(POLL_MS).await;
        self.network.servers[PRIMARY].start_again(Start::Primary).await;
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

    pub(super) async fn follow_other_group(self: &Rc<Self>) {
        self.network.servers[REPLICA].follow(self.server(TARGET), Sender::Fault);
        self.repair_groups().await;
        // Otherwise, the run would wait for minutes at its end.
        self.network.defect.set(None);
    }
}
