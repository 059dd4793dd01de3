//! Watches the primaries while another dashboard leads.
//!
//! If a leader dies together with a primary, the next one knows since when the primary is silent. So it does not have to
//! wait for the whole `failover_after` again. It also knows the last offsets of the primary, to report the loss.
//!
//! Bounds: those of `detector.rs`; an entry for each primary.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::FailoverMode;
use coordinator::codis3::{Dashboard, Group, Paths, Proxy, Stored};
use coordinator::{Coordinator, CoordinatorError, NodePath};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::failover::detector::Detector;
use crate::failover::observers::Observers;
use crate::proxies::Proxies;
use crate::servers::Servers;
use crate::settings::DashboardSettings;
use crate::store::read_dashboards;

/// How often the groups, proxies and dashboards are read.
const MEMBERS_PERIOD: Duration = Duration::from_secs(3);

/// How often the offset of a primary is read.
const OFFSETS_PERIOD: Duration = Duration::from_secs(1);

/// See the module.
pub(crate) struct Standby {
    watch: Rc<Watch>,
    tasks: JoinSet<()>,
}

struct Watch {
    coordinator: Arc<dyn Coordinator>,
    paths: Paths,
    settings: Rc<DashboardSettings>,
    servers: Rc<Servers>,
    detector: Detector,
    members: RefCell<Members>,
}

/// What the coordinator has of the product.
#[derive(Clone, Default)]
struct Members {
    primaries: Vec<String>,
    proxies: Vec<Proxy>,
    dashboards: Vec<Dashboard>,
}

impl Standby {
    /// Starts to watch, if dead primaries are replaced.
    pub(crate) fn start(
        coordinator: &Arc<dyn Coordinator>,
        paths: &Paths,
        settings: &Rc<DashboardSettings>,
        proxies: &Rc<Proxies>,
    ) -> Self {
        let servers = Rc::new(Servers::new(settings.credentials.clone(), false));
        let watch = Rc::new(Watch {
            coordinator: Arc::clone(coordinator),
            paths: paths.clone(),
            settings: Rc::clone(settings),
            detector: Detector::new(Rc::clone(&servers), Rc::clone(proxies)),
            servers,
            members: RefCell::default(),
        });
        let mut tasks = JoinSet::new();
        if settings.failover.mode == FailoverMode::On {
            tasks.spawn_local(Rc::clone(&watch).follow_members());
            tasks.spawn_local(Rc::clone(&watch).run());
            tasks.spawn_local(Rc::clone(&watch).follow_offsets());
        }
        Self { watch, tasks }
    }

    /// Ends the watch, because this dashboard leads.
    pub(crate) fn end(mut self, servers: &Rc<Servers>) -> Detector {
        self.tasks.abort_all();
        servers.inherit(&self.watch.servers);
        self.watch.detector.continue_with(Rc::clone(servers))
    }
}

impl Watch {
    async fn follow_members(self: Rc<Self>) {
        loop {
            // After an error, the last ones remain.
            if let Ok(members) = self.read_members().await {
                self.members.replace(members);
            }
            sleep(MEMBERS_PERIOD).await;
        }
    }

    async fn follow_offsets(self: Rc<Self>) {
        let (mut requests, asked) = (JoinSet::new(), Rc::new(RefCell::new(BTreeSet::new())));
        loop {
            let mut primaries = self.members.borrow().primaries.clone();
            self.servers.retain(&primaries);
            // A primary that hangs does not delay the others.
            primaries.retain(|addr| asked.borrow_mut().insert(addr.clone()));
            for addr in primaries {
                let (servers, asked) = (Rc::clone(&self.servers), Rc::clone(&asked));
                requests.spawn_local(async move {
                    let _ = servers.info(&addr).await;
                    asked.borrow_mut().remove(&addr);
                });
            }
            sleep(OFFSETS_PERIOD).await;
            while requests.try_join_next().is_some() {}
        }
    }

    async fn read_members(&self) -> Result<Members, CoordinatorError> {
        let groups: Vec<Group> = self.read_all(&self.paths.groups()).await?;
        let primaries = groups.into_iter().filter_map(|group| group.servers.into_iter().next());
        Ok(Members {
            primaries: primaries.map(|server| server.addr).collect(),
            proxies: self.read_all(&self.paths.proxies()).await?,
            dashboards: read_dashboards(&*self.coordinator, &self.paths).await?,
        })
    }

    async fn read_all<T: Stored>(&self, directory: &NodePath) -> Result<Vec<T>, CoordinatorError> {
        let mut all = Vec::new();
        for name in self.coordinator.list(directory).await?.unwrap_or_default() {
            let path = directory.child(&name)?;
            if !crate::store::is_notice(&path)
                && let Some(node) = self.coordinator.read(&path).await?
            {
                all.push(T::decode(&path, &node.data)?);
            }
        }
        Ok(all)
    }

    async fn run(self: Rc<Self>) {
        loop {
            let Members { primaries, proxies, dashboards } = self.members.borrow().clone();
            let observers = Observers::of(&self.settings.model, &dashboards, proxies);
            sleep(self.detector.round(&primaries, observers).await).await;
        }
    }
}
