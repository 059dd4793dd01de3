//! The connection of a dashboard to the coordinator.
//!
//! Writes can be lost, executed without a response, or arrive late, even after the session has ended: etcd
//! executes such writes. Checks that only the current leader changes the product.

use std::rc::Rc;
use std::sync::Arc;

use coordinator::{
    Change, Coordinator, CoordinatorError, Memory, Node, NodePath, PendingAnswer, Permissions,
    SessionEvents, Watch,
};

use super::process::{CALL_MS, TIMEOUTS};
use super::{Defect, LATE_MS_MAX, Site, site};
use crate::world::pause;

/// How long a write waits with the defect [`Defect::UnstoredSteps`].
const UNSTORED_MS: u64 = 3000;

/// See the module.
#[derive(Debug)]
pub(super) struct Link {
    pub(super) memory: Arc<Memory>,
    pub(super) dashboard: usize,
    /// The number of the session.
    pub(super) id: u64,
}

/// What happens to a write.
enum Fate {
    Done,
    /// There is no response.
    Unheard,
    /// It arrives after the timeout, or never.
    Late,
    /// The response arrives before the write is made.
    Promised,
}

impl Link {
    /// The time of a request to the coordinator. It differs between dashboards, because the channels of tokio notify
    /// them in a random order.
    async fn travel(&self) {
        pause(1 + self.dashboard as u64).await;
    }

    fn fate(&self, changes: &[Change]) -> Fate {
        let Some(site) = site() else { return Fate::Done };
        if is_election(changes) || is_directory(changes) {
            return Fate::Done;
        }
        site.note_step(self.dashboard);
        let random = &site.stage.world.random;
        if site.defect == Some(Defect::UnstoredSteps) {
            // The defect only matters if the dashboard fails before the write.
            if site.has_faults.get()
                && changes.iter().any(|it| it.path().name().starts_with("slot"))
            {
                site.break_dashboard(&site.dashboards[self.dashboard], random.below(UNSTORED_MS));
            }
            let (id, changes) = (self.id, changes.to_vec());
            let dashboard = Rc::clone(&site.dashboards[self.dashboard]);
            let lives = dashboard.lives.get();
            let world = Rc::clone(&site.stage.world);
            world.spawn(async move {
                pause(UNSTORED_MS).await;
                if dashboard.lives.get() == lives {
                    site.write_late(id, changes).await;
                }
            });
            return Fate::Promised;
        }
        if !site.has_faults.get() {
            return Fate::Done;
        }
        if random.percent(site.course.late_messages()) {
            let (id, changes, ms) = (self.id, changes.to_vec(), random.below(LATE_MS_MAX));
            let world = Rc::clone(&site.stage.world);
            world.spawn(async move {
                pause(ms).await;
                site.write_late(id, changes).await;
            });
            return Fate::Late;
        }
        if random.percent(2) { Fate::Unheard } else { Fate::Done }
    }
}

impl Site {
    /// Executes a write without its session.
    async fn write_late(&self, id: u64, changes: Vec<Change>) {
        let changes = self.checked(&changes);
        let written = self.server.multi(&changes).await;
        self.note_write(id, &changes, &written);
    }

    /// The transaction that the coordinator receives.
    fn checked(&self, changes: &[Change]) -> Vec<Change> {
        let is_removed = |change: &&Change| match (self.defect, change) {
            (Some(Defect::UncheckedEpoch), Change::Check { .. }) => true,
            (Some(Defect::UnrevokedLease), Change::Delete { path, .. }) => {
                path.parent().is_some_and(|parent| parent.name() == "leases")
            }
            (Some(Defect::UnstoredLoss), _) => change.path().name() == "failovers",
            _ => false,
        };
        changes.iter().filter(|change| !is_removed(change)).cloned().collect()
    }

    /// Checks that only the leader writes.
    fn note_write(
        &self,
        id: u64,
        changes: &[Change],
        written: &Result<Vec<NodePath>, CoordinatorError>,
    ) {
        let world = &self.stage.world;
        let paths: Vec<_> = changes.iter().map(|change| change.path().to_string()).collect();
        let first = paths.last().cloned().unwrap_or_default();
        world.event(format_args!(
            "session {id} writes {} nodes, {first}: {:?}",
            paths.len(),
            written.as_ref().err()
        ));
        for change in changes.iter().filter(|one| one.path().name().starts_with("history")) {
            if let Change::Create { data, .. } | Change::Set { data, .. } = change {
                world.explain(format_args!("{}", String::from_utf8_lossy(data)));
            }
        }
        if written.is_err() || is_directory(changes) {
            return;
        }
        if is_election(changes) {
            self.leader.set(id);
        } else if self.leader.get() != id {
            let leader = self.leader.get();
            let what = format_args!("session {id} has changed {first}, but {leader} leads");
            world.violate("leader", what);
        }
    }
}

/// Whether a new leader begins an epoch.
fn is_election(changes: &[Change]) -> bool {
    let is_epoch = |change: &Change| {
        !matches!(change, Change::Check { .. }) && change.path().name() == "keyway"
    };
    changes.iter().any(is_epoch)
}

/// Whether a dashboard that does not lead may make these changes: new directories, and its own registration.
fn is_directory(changes: &[Change]) -> bool {
    let is_directory = |change: &Change| {
        matches!(change, Change::Create { permissions: Permissions::Directory, .. })
            || change.path().name() == "dashboards"
    };
    changes.iter().all(is_directory)
}

impl Coordinator for Link {
    fn read<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Node>> {
        Box::pin(async move {
            self.travel().await;
            self.memory.read(path).await
        })
    }

    fn list<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Vec<String>>> {
        let is_hidden = |site: Rc<Site>| site.defect == Some(Defect::UnknownDashboards);
        if path.name() == "dashboards" && site().is_some_and(is_hidden) {
            return Box::pin(async { Ok(None) });
        }
        self.memory.list(path)
    }

    fn watch<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, (Option<Node>, Watch)> {
        self.memory.watch(path)
    }

    fn watch_children<'a>(
        &'a self,
        path: &'a NodePath,
    ) -> PendingAnswer<'a, (Option<Vec<String>>, Watch)> {
        self.memory.watch_children(path)
    }

    fn multi<'a>(&'a self, changes: &'a [Change]) -> PendingAnswer<'a, Vec<NodePath>> {
        Box::pin(async move {
            let path = changes.first().map_or_else(NodePath::root, |change| change.path().clone());
            let late = CoordinatorError::Deadline { action: "change", path, after: TIMEOUTS.call };
            let fate = self.fate(changes);
            match fate {
                Fate::Promised => {
                    return Ok(changes.iter().map(|change| change.path().clone()).collect());
                }
                Fate::Late => {
                    pause(CALL_MS).await;
                    return Err(late);
                }
                Fate::Done | Fate::Unheard => {}
            }
            let sent = site().map_or_else(|| changes.to_vec(), |site| site.checked(changes));
            let written = self.memory.multi(&sent).await;
            if let Some(site) = site() {
                site.note_write(self.id, &sent, &written);
            }
            if matches!(fate, Fate::Unheard) {
                pause(CALL_MS).await;
                return Err(late);
            }
            written
        })
    }

    fn session(&self) -> SessionEvents {
        self.memory.session()
    }

    fn close(&self) -> PendingAnswer<'_, ()> {
        self.memory.close()
    }
}

/// A session with the coordinator that cannot be opened.
pub(super) async fn unreachable() -> CoordinatorError {
    pause(CALL_MS).await;
    CoordinatorError::Unreachable { at: "memory".to_owned(), cause: "no route".to_owned() }
}
