//! Watches the servers while this dashboard does not lead, also without a session.
//!
//! If a leader dies together with servers, the next leader knows since when these servers are silent. It also
//! knows the last offsets of a primary, to report the loss. `standby/parking.rs` protects the replicas
//! meanwhile.
//!
//! Invariants: F-23 a new leader keeps counting the time for which a server has been silent, and does not
//! start at zero.
//!
//! Bounds: those of `detector.rs`; one task for each server.

mod parking;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::FailoverMode;
use coordinator::codis3::{Dashboard, Group, Paths, Proxy, Stored};
use coordinator::{Coordinator, CoordinatorError, NodePath};
use slog::Logger;
use tokio::task::{JoinSet, spawn_local};
use tokio::time::sleep;

use crate::clients::detector::Detector;
use crate::clients::observers::Observers;
use crate::clients::proxies::Proxies;
use crate::clients::servers::Servers;
use crate::clients::store::place::Place;
use crate::clients::store::{Document, read_dashboards};
use crate::control::Control;
use crate::leader::health::Health;
use crate::product::Lineage;
use crate::settings::DashboardSettings;

/// How often the groups, proxies and dashboards are read.
const MEMBERS_PERIOD: Duration = Duration::from_secs(3);

/// How often a server is asked for its state.
const STATE_PERIOD: Duration = Duration::from_secs(1);

/// Watches the servers while this dashboard does not lead. It lives as long as the process.
pub(crate) struct Standby {
    watch: Rc<Watch>,
    tasks: RefCell<JoinSet<()>>,
}

struct Watch {
    /// The last session. It ends when the election drops it.
    coordinator: RefCell<Option<Weak<dyn Coordinator>>>,
    paths: Paths,
    settings: Rc<DashboardSettings>,
    servers: Rc<Servers>,
    detector: Detector,
    health: Rc<Health>,
    last_known: RefCell<KnownProduct>,
    /// The last parking of each replica: its run id, and that of its primary.
    parked: RefCell<BTreeMap<String, [String; 2]>>,
    log: Logger,
}

/// What was last known of the product.
#[derive(Default)]
struct KnownProduct {
    groups: BTreeMap<u16, (Group, Lineage)>,
    proxies: Vec<Proxy>,
    dashboards: Vec<Dashboard>,
}

impl Standby {
    pub(crate) fn new(
        paths: &Paths,
        settings: &Rc<DashboardSettings>,
        place: Place,
        log: &Logger,
    ) -> Self {
        let servers = Rc::new(Servers::new(settings.logins.clone(), false));
        let proxies = Proxies::new(&settings.model.product_name, settings.proxy_password.clone());
        let watch = Rc::new(Watch {
            coordinator: RefCell::default(),
            paths: paths.clone(),
            settings: Rc::clone(settings),
            detector: Detector::new(Rc::clone(&servers), Rc::new(proxies)),
            servers,
            last_known: RefCell::default(),
            health: Rc::new(Health::new(place)),
            parked: RefCell::default(),
            log: log.clone(),
        });
        Self { watch, tasks: RefCell::default() }
    }

    pub(crate) fn health(&self) -> Rc<Health> {
        Rc::clone(&self.watch.health)
    }

    /// Reads the product with a new session.
    pub(crate) fn follow(&self, coordinator: &Arc<dyn Coordinator>) {
        self.watch.coordinator.replace(Some(Arc::downgrade(coordinator)));
        self.spawn_tasks();
    }

    /// Stops the watch, because this dashboard leads. Returns the detector and the known dashboards. Without
    /// the dashboards, the detector would drop the times of silence that they have reported.
    pub(crate) fn pause(&self, control: &Control) -> (Detector, Vec<Dashboard>) {
        // Dropping the set aborts its tasks.
        self.tasks.take();
        control.servers.inherit(&self.watch.servers);
        self.watch.servers.retain(&[]);
        let servers = Rc::clone(&control.servers);
        let proxies = Rc::clone(&control.proxies);
        let dashboards = self.watch.last_known.borrow().dashboards.clone();
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::ForgottenSilence) {
            return (Detector::new(servers, proxies), dashboards);
        }
        (self.watch.detector.continue_with(servers, proxies), dashboards)
    }

    /// Continues with what this dashboard has known as the leader. The store may not work any more.
    pub(crate) fn resume(&self, control: &Control) {
        self.watch.servers.inherit(&control.servers);
        let known = |group: &Group| (group.id, (group.clone(), control.histories.of(group.id)));
        let mut last_known = self.watch.last_known.borrow_mut();
        control.read(|product| {
            last_known.groups = product.groups().map(known).collect();
            last_known.proxies = product.proxies().into_iter().cloned().collect();
        });
        self.spawn_tasks();
    }

    fn spawn_tasks(&self) {
        let mut tasks = self.tasks.borrow_mut();
        let mode = self.watch.settings.failover.mode;
        if mode == FailoverMode::Off || !tasks.is_empty() {
            return;
        }
        tasks.spawn_local(net::boxed(Rc::clone(&self.watch).follow_members()));
        tasks.spawn_local(net::boxed(Rc::clone(&self.watch).follow_groups()));
        if mode == FailoverMode::On {
            tasks.spawn_local(net::boxed(Rc::clone(&self.watch).detect()));
        }
    }
}

impl Watch {
    async fn follow_members(self: Rc<Self>) {
        loop {
            // After an error, the last known product stays in use.
            if let Ok(last_known) = self.read_product().await {
                self.health.note_dashboards(&last_known.dashboards);
                self.last_known.replace(last_known);
            }
            sleep(MEMBERS_PERIOD).await;
        }
    }

    async fn follow_groups(self: Rc<Self>) {
        let mut requests = JoinSet::new();
        let asked = Rc::new(RefCell::new(BTreeSet::new()));
        loop {
            let groups = self.last_known.borrow().groups.clone();
            let servers = groups.values().flat_map(|(group, _)| &group.servers);
            let addrs = Vec::from_iter(servers.map(|server| server.addr.clone()));
            self.servers.retain(&addrs);
            self.parked.borrow_mut().retain(|addr, _| addrs.contains(addr));
            for (group, lineage) in groups.into_values() {
                // Only automatic failovers need the replicas. Otherwise just the primary is asked.
                let count =
                    if self.settings.failover.mode == FailoverMode::On { usize::MAX } else { 1 };
                for (place, server) in group.servers.iter().enumerate().take(count) {
                    // A server whose last question is still open is skipped, so that it does not
                    // delay the others.
                    if !asked.borrow_mut().insert(server.addr.clone()) {
                        continue;
                    }
                    let watch = Rc::clone(&self);
                    let asked = Rc::clone(&asked);
                    let of_primary = (place == 0).then(|| (group.clone(), lineage.clone()));
                    let addr = server.addr.clone();
                    requests.spawn_local(async move {
                        match of_primary {
                            Some((group, lineage)) => watch.protect(group, lineage).await,
                            None => drop(watch.servers.info(&addr).await),
                        }
                        asked.borrow_mut().remove(&addr);
                    });
                }
            }
            sleep(STATE_PERIOD).await;
            // Removes the tasks that have ended, so that the set does not grow.
            while requests.try_join_next().is_some() {}
        }
    }

    fn session(&self) -> Result<Arc<dyn Coordinator>, CoordinatorError> {
        self.coordinator
            .borrow()
            .as_ref()
            .and_then(Weak::upgrade)
            .ok_or(CoordinatorError::SessionOver)
    }

    async fn read_product(&self) -> Result<KnownProduct, CoordinatorError> {
        let session = self.session()?;
        let mut groups = BTreeMap::new();
        for group in read_all::<Group>(&*session, &self.paths.groups()).await? {
            let lineage = self.read_lineage(group.id).await?;
            groups.insert(group.id, (group, lineage));
        }
        Ok(KnownProduct {
            groups,
            proxies: read_all(&*session, &self.paths.proxies()).await?,
            dashboards: read_dashboards(&*session, &self.paths).await?,
        })
    }

    async fn read_lineage(&self, group: u16) -> Result<Lineage, CoordinatorError> {
        let node = self.session()?.read(&Document::History(group).path(&self.paths)?).await?;
        Ok(node
            .and_then(|node| serde_json::from_slice(&node.data).ok())
            .unwrap_or_else(|| Lineage::unknown(group)))
    }

    async fn detect(self: Rc<Self>) {
        loop {
            let (primaries, observers) = {
                let KnownProduct { groups, proxies, dashboards } = &*self.last_known.borrow();
                let primaries = groups.values().filter_map(|(group, _)| group.servers.first());
                (
                    Vec::from_iter(primaries.map(|server| server.addr.clone())),
                    Observers::of(&self.settings.model, dashboards, proxies.clone()),
                )
            };
            // INVARIANT F-23: a round of the detector is a task of its own, so it continues when
            // the standby task is aborted. A gap between rounds would look like a suspension of
            // this process, and the silence would begin again.
            let watch = Rc::clone(&self);
            let round =
                spawn_local(async move { watch.detector.round(&primaries, observers).await });
            sleep(round.await.unwrap_or(STATE_PERIOD)).await;
        }
    }
}

async fn read_all<T: Stored>(
    session: &dyn Coordinator,
    directory: &NodePath,
) -> Result<Vec<T>, CoordinatorError> {
    let mut all = Vec::new();
    for name in session.list(directory).await?.unwrap_or_default() {
        let path = directory.child(&name)?;
        if !crate::clients::store::is_notice(&path)
            && let Some(node) = session.read(&path).await?
        {
            all.push(T::decode(&path, &node.data)?);
        }
    }
    Ok(all)
}
