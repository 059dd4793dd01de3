//! Watches the primaries while another dashboard leads.
//!
//! If a leader dies together with a primary, the next one knows since when the primary is silent. So it does not have to
//! wait for the whole `failover_after` again. It also knows the last offsets of the primary, to report the loss.
//!
//! Bounds: those of `failover.rs`; an entry for each primary.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use config::FailoverMode;
use coordinator::codis3::{Dashboard, Group, Paths, Proxy, Stored};
use coordinator::{Coordinator, CoordinatorError, NodePath};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::losses::Losses;
use crate::observers::{ALARMED_PAUSE, CALM_PAUSE, Observers, SUSPICION_TIMEOUT, ask_observers};
use crate::product::Silence;
use crate::proxies::Proxies;
use crate::servers::Servers;
use crate::settings::DashboardSettings;
use crate::store::read_dashboards;

/// How often the groups, proxies and dashboards are read.
const MEMBERS_PERIOD: Duration = Duration::from_secs(3);

/// How often the offset of a primary is read.
const OFFSETS_PERIOD: Duration = Duration::from_secs(1);

/// Silent primaries, by address.
pub(crate) type Silences = BTreeMap<String, Silence>;

/// See the module.
pub(crate) struct Standby {
    watch: Rc<Watch>,
    tasks: JoinSet<()>,
}

struct Watch {
    coordinator: Arc<dyn Coordinator>,
    paths: Paths,
    settings: Rc<DashboardSettings>,
    proxies: Rc<Proxies>,
    members: RefCell<Members>,
    silences: RefCell<Silences>,
    losses: Losses,
}

/// What the coordinator has of the product.
#[derive(Clone, Default)]
struct Members {
    primaries: BTreeSet<String>,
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
        let watch = Rc::new(Watch {
            coordinator: Arc::clone(coordinator),
            paths: paths.clone(),
            settings: Rc::clone(settings),
            proxies: Rc::clone(proxies),
            members: RefCell::default(),
            silences: RefCell::default(),
            losses: Losses::default(),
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
    pub(crate) fn end(mut self, losses: &Losses) -> Silences {
        self.tasks.abort_all();
        losses.inherit(&self.watch.losses);
        self.watch.silences.take()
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
        let servers = Rc::new(Servers::new(self.settings.credentials.clone(), false));
        let (mut requests, asked) = (JoinSet::new(), Rc::new(RefCell::new(BTreeSet::new())));
        loop {
            let primaries: Vec<String> = self.members.borrow().primaries.iter().cloned().collect();
            self.losses.retain(&primaries);
            // A primary that hangs does not delay the others.
            for addr in primaries.into_iter().filter(|addr| asked.borrow_mut().insert(addr.clone()))
            {
                let (watch, servers, asked) =
                    (Rc::clone(&self), Rc::clone(&servers), Rc::clone(&asked));
                requests.spawn_local(async move {
                    let seen = Instant::now();
                    if let Ok(info) = servers.info(&addr).await {
                        watch.losses.observe(&addr, seen, &info);
                    }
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
            if let Some(node) = self.coordinator.read(&path).await? {
                all.push(T::decode(&path, &node.data)?);
            }
        }
        Ok(all)
    }

    async fn run(self: Rc<Self>) {
        let servers = Rc::new(Servers::new(self.settings.credentials.clone(), false));
        loop {
            let members = self.members.borrow().clone();
            self.silences.borrow_mut().retain(|addr, _| members.primaries.contains(addr));
            let suspects: Vec<String> = self.silences.borrow().keys().cloned().collect();
            let others = members.primaries.iter().filter(|addr| !suspects.contains(addr));
            let others: Vec<String> = others.cloned().collect();
            let (new, ()) = tokio::join!(
                servers.silent(&others, SUSPICION_TIMEOUT),
                self.ask(&servers, members, &suspects)
            );
            let new = new.into_keys().map(|addr| (addr, Silence::default()));
            self.silences.borrow_mut().extend(new);
            let is_calm = self.silences.borrow().is_empty();
            sleep(if is_calm { CALM_PAUSE } else { ALARMED_PAUSE }).await;
        }
    }

    /// Asks all observers about silent primaries.
    async fn ask(&self, servers: &Rc<Servers>, members: Members, suspects: &[String]) {
        if suspects.is_empty() {
            return;
        }
        let own = &self.settings.model;
        let others = members.dashboards.into_iter().filter(|one| one.token != own.token);
        let observers = Observers {
            own: own.admin_addr.clone(),
            dashboards: others.map(|one| one.admin_addr).collect(),
            proxies: members.proxies,
        };
        let sent = Instant::now();
        let answers = ask_observers(servers, &self.proxies, observers, suspects).await;
        self.silences.borrow_mut().retain(|addr, silence| {
            if suspects.contains(addr) {
                let silent = answers.silent.get(addr).into_iter().flatten();
                silence.note(sent, silent.map(String::as_str), answers.known);
            }
            !suspects.contains(addr) || !silence.is_over()
        });
    }
}
