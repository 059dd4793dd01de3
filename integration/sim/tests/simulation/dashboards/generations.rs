//! The generations that proxies keep, and dashboards that restart from an older store.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use admin_api::generation::{Announcement, GENERATION_HEADER, Joined, RegistrationStats};
use admin_api::sim::AdminRequest;
use coordinator::{Change, Coordinator, Lifetime, NodePath, Permissions};

use super::{Defect, Site};

/// What a proxy has kept of the last slot update. It ends with the process.
#[derive(Default)]
pub(super) struct Registration {
    joined: RefCell<Joined>,
    lives: Cell<u64>,
}

/// The data of the persistent nodes, by path.
pub(super) type Backup = BTreeMap<String, Vec<u8>>;

impl Site {
    /// With generations, a dashboard would also notice steps that were not stored.
    fn has_generations(&self) -> bool {
        // They would also refuse the late update of an earlier leader.
        !matches!(
            self.defect,
            Some(Defect::UnreportedGeneration | Defect::UnstoredSteps | Defect::UnnumberedUpdates)
        )
    }

    fn joined(&self, proxy: usize) -> &RefCell<Joined> {
        let (registration, lives) = (&self.registrations[proxy], self.stage.proxies[proxy].lives());
        if registration.lives.replace(lives) != lives {
            registration.joined.take();
        }
        &registration.joined
    }

    /// The part of a proxy's statistics for its dashboard.
    pub(super) fn registration(&self, proxy: usize) -> Option<RegistrationStats> {
        let joined = self.joined(proxy).borrow().clone();
        let stats = RegistrationStats {
            durability: Some(routing::durability::DurabilityMode::Off),
            joined,
            sightings: self.stage.proxies[proxy].sightings(),
            ..RegistrationStats::default()
        };
        self.has_generations().then_some(stats)
    }

    /// Executes a slot update unless its store is outdated, like the real admin server.
    pub(super) async fn fill_if_current(
        &self,
        proxy: usize,
        request: &AdminRequest,
        fill: impl Future<Output = Result<(), String>>,
    ) -> Result<(), String> {
        let header = request.headers.iter().find(|(name, _)| name == GENERATION_HEADER);
        let (_, header) = header.expect("dashboards announce their generation");
        let announcement: Announcement = serde_json::from_str(header).unwrap();
        let is_current =
            || announcement.generations.includes(self.joined(proxy).borrow().generation);
        if !is_current() && self.has_generations() {
            return Err("the slots of this proxy are newer than those of the dashboard".to_owned());
        }
        if request.body != b"[]" {
            fill.await?;
        }
        // A later update may have ended first.
        if is_current() {
            self.joined(proxy).replace(announcement.joined());
        }
        Ok(())
    }

    /// Copies the content of the coordinator.
    pub(super) async fn back_up(&self) -> Backup {
        let (mut backup, mut open) = (Backup::new(), vec![NodePath::root()]);
        while let Some(parent) = open.pop() {
            for name in self.server.list(&parent).await.unwrap().unwrap_or_default() {
                let path = parent.child(&name).unwrap();
                let node = self.server.read(&path).await.unwrap();
                if let Some(node) = node.filter(|node| node.stat.lifetime == Lifetime::Persistent) {
                    backup.insert(path.to_string(), node.data);
                    open.push(path);
                }
            }
        }
        backup
    }

    /// Replaces the content of the coordinator while no dashboard runs.
    pub(super) async fn restore(&self, backup: Backup) {
        self.stage.world.event(format_args!("the coordinator has an older store"));
        let current = self.back_up().await;
        let node = |path: &String| NodePath::new(path).unwrap();
        // ORDER: children first.
        let added = current.keys().rev().filter(|path| !backup.contains_key(*path));
        let mut changes: Vec<_> =
            added.map(|path| Change::Delete { path: node(path), version: None }).collect();
        changes.extend(backup.into_iter().map(|(path, data)| match current.contains_key(&path) {
            true => Change::Set { path: node(&path), data, version: None },
            false => {
                let (lifetime, permissions) = (Lifetime::Persistent, Permissions::Directory);
                Change::Create { path: node(&path), data, lifetime, permissions }
            }
        }));
        for change in changes {
            self.server.multi(&[change]).await.expect("no session uses the node");
        }
    }
}
