//! What the next failover depends on: the other dashboards, the members of the coordinator, and space in the store.
//!
//! Bounds: a session with each member; one check of each kind at a time, every [`PERIOD`]; [`DASHBOARDS_WANTED`] missing dashboards.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::problems::ProblemKind;
use admin_api::safety::MemberReport;
use config::FailoverMode;
use coordinator::CoordinatorError;
use coordinator::codis3::{Dashboard, Paths};
use net::tls::{Tls, Validity};
use routing::BackendAddr;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::servers::certificates::Presented;
use crate::clients::store::place::Place;
use crate::control::Control;
use crate::events::now;
use crate::problem::Problem;
use crate::product::fitness::expiring;

const PERIOD: Duration = Duration::from_secs(3);
/// A store that needs more than this time for a write is a problem.
const SLOW: Duration = Duration::from_secs(5);
/// While this many dashboards run, none is reported as missing, because an upgrade may start an additional
/// one for a while.
const DASHBOARDS_WANTED: usize = 3;

/// Watches what the next failover depends on: the other dashboards, the members of the
/// coordinator, and space in the store.
///
/// It lives as long as the process, so a new leader notices that the old leader is missing.
pub(crate) struct Health {
    place: Place,
    running: RefCell<BTreeMap<String, Dashboard>>,
    /// The dashboards that have stopped and were not replaced, the last one first.
    missing: RefCell<Vec<String>>,
    /// For each member that was asked in this term: why it does not answer, or `None` if it does.
    members: RefCell<BTreeMap<String, Option<String>>>,
    store_fault: RefCell<Option<String>>,
    /// The certificates of the members of the coordinator.
    certificates: RefCell<BTreeMap<BackendAddr, Presented>>,
    /// The beginning of the running check of the store.
    checking: Cell<Option<Instant>>,
}

impl Health {
    pub(crate) fn new(place: Place) -> Self {
        Self {
            place,
            running: RefCell::default(),
            missing: RefCell::default(),
            members: RefCell::default(),
            store_fault: RefCell::default(),
            certificates: RefCell::default(),
            checking: Cell::default(),
        }
    }

    /// The kind of the coordinator. `None`: the product is in a directory.
    pub(crate) fn coordinator(&self) -> Option<String> {
        let Place::Coordinator { kind, .. } = &self.place else { return None };
        Some(kind.to_string())
    }

    /// The members of the coordinator.
    pub(crate) fn members(&self) -> Vec<MemberReport> {
        let members = self.place.members();
        if members.is_empty() {
            // A single member is not asked. It must be answering, because nobody could lead without
            // it.
            return Vec::from_iter(
                self.place.member_addr().map(|addr| MemberReport { addr, answers: Some(true) }),
            );
        }
        let failures = self.members.borrow();
        let report = |member: &Place| MemberReport {
            addr: member.member_addr().unwrap_or_default(),
            answers: failures.get(&member.to_string()).map(Option::is_none),
        };
        members.iter().map(report).collect()
    }

    /// The certificates that the members of the coordinator have presented.
    pub(crate) fn certificates(&self) -> Vec<(BackendAddr, Validity)> {
        let presented = self.certificates.borrow();
        presented.iter().filter_map(|(addr, last)| Some((addr.clone(), last.validity?))).collect()
    }

    /// The versions of the running dashboards, by address. Empty: the product is in a directory.
    pub(crate) fn dashboards(&self) -> BTreeMap<String, String> {
        self.running
            .borrow()
            .iter()
            .map(|(addr, one)| (addr.clone(), one.version.clone()))
            .collect()
    }

    /// The models of the running dashboards, beginning with the model of this dashboard.
    pub(crate) fn models(&self, own: &Dashboard) -> Vec<Dashboard> {
        let running = self.running.borrow();
        let others = running.values().filter(|one| one.admin_addr != own.admin_addr);
        std::iter::once(own).chain(others).cloned().collect()
    }

    pub(crate) fn note_dashboards(&self, dashboards: &[Dashboard]) {
        let now =
            BTreeMap::from_iter(dashboards.iter().map(|one| (one.admin_addr.clone(), one.clone())));
        let known = Vec::from_iter(self.running.take().into_keys().chain(self.missing.take()));
        // Only as many count as missing as are needed to reach the earlier number, up to
        // `DASHBOARDS_WANTED`. So a new dashboard at another address replaces a missing one.
        let count = known.len().min(DASHBOARDS_WANTED).saturating_sub(now.len());
        self.missing.replace(
            known.into_iter().filter(|addr| !now.contains_key(addr)).take(count).collect(),
        );
        self.running.replace(now);
    }

    /// Checks the members, their certificates, the store and the dashboards, until the task is aborted.
    pub(crate) async fn run(self: Rc<Self>, control: Rc<Control>) {
        self.members.take();
        self.store_fault.take();
        for member in self.place.members() {
            let health = Rc::clone(&self);
            let term = Rc::clone(&control);
            control.spawn(async move {
                loop {
                    let Err(error) = health.watch_member(&term, &member).await;
                    health.members.borrow_mut().insert(member.to_string(), Some(error.to_string()));
                    sleep(PERIOD).await;
                }
            });
        }
        for addr in self.place.tls_addrs() {
            control.spawn(Rc::clone(&self).watch_certificate(addr));
        }
        loop {
            self.checking.set(Some(Instant::now()));
            self.check_store(&control).await;
            if let Ok(dashboards) = control.store.dashboards().await {
                self.note_dashboards(&dashboards);
            }
            self.checking.set(None);
            sleep(PERIOD).await;
        }
    }

    async fn watch_certificate(self: Rc<Self>, addr: BackendAddr) {
        let mut presented = Presented::default();
        loop {
            presented = presented.updated(&Tls::installed().coordinator, &addr).await;
            self.certificates.borrow_mut().insert(addr.clone(), presented);
            sleep(PERIOD).await;
        }
    }

    /// Checks the store now, unless that takes long.
    pub(crate) async fn refresh(&self, control: &Control) {
        let _ = timeout(SLOW, self.check_store(control)).await;
    }

    async fn check_store(&self, control: &Control) {
        let begun = Instant::now();
        let error = control
            .store
            .check_space()
            .await
            .err()
            .map(|error| format!("takes no writes, so no dead primary is replaced: {error}"));
        self.store_fault.replace(error.or_else(|| slowness(begun)));
    }

    async fn watch_member(&self, control: &Control, member: &Place) -> Result<!, CoordinatorError> {
        let node = Paths::new(&control.settings.model.product_name)?.dashboard();
        let session = member.connect(control.settings.timeouts).await?;
        loop {
            session.read(&node).await?;
            self.members.borrow_mut().insert(member.to_string(), None);
            sleep(PERIOD).await;
        }
    }

    /// Warns of a product without a coordinator, whose failovers need every process. That only matters if the
    /// processes run on several machines.
    fn single_store(&self, control: &Control) -> Option<Problem> {
        let host = |addr: &str| addr.rsplit_once(':').map(|(host, _)| host.to_owned());
        let own = host(&control.settings.model.admin_addr);
        let is_at_risk = control.settings.failover.mode == FailoverMode::On
            && !matches!(self.place, Place::Coordinator { .. })
            && control.read(|product| {
                product.proxies().iter().any(|proxy| host(&proxy.admin_addr) != own)
            });
        let text = "no replica takes over if a primary is lost together with the dashboard or a \
             proxy, as when their machine fails: run three dashboards with etcd or ZooKeeper. In \
             the Helm chart, set `highAvailability`";
        is_at_risk.then(|| Problem::new(ProblemKind::NoCoordinator, text).warning())
    }

    pub(crate) fn problems(&self, control: &Control) -> Vec<Problem> {
        let fault = self.store_fault.borrow().clone().or_else(|| slowness(self.checking.get()?));
        let mut all = Vec::from_iter(fault.map(|text| {
            Problem::new(ProblemKind::Store, format!("the store ({}) {text}", self.place))
        }));
        for (member, failure) in self.members.borrow().iter() {
            let Some(cause) = failure else { continue };
            let text = format!(
                "{member} does not answer ({cause}): start it again. Failovers need a majority \
                 of the members"
            );
            all.push(Problem::new(ProblemKind::SilentMember, text).warning());
        }
        for addr in self.missing.borrow().iter() {
            let text = format!(
                "the dashboard {addr} has stopped: start it or another one. If it is not needed \
                 any more, restart the others"
            );
            all.push(Problem::new(ProblemKind::MissingDashboard, text).warning());
        }
        all.extend(self.certificates().into_iter().filter_map(|(addr, validity)| {
            let remedy = "restart that member unless it reads its files again";
            expiring(&format!("the coordinator {addr}"), validity, now(), remedy).map(Problem::from)
        }));
        all.extend(self.single_store(control));
        all
    }
}

/// The end of a problem's text, if the write that started at `begun` has taken longer than [`SLOW`].
fn slowness(begun: Instant) -> Option<String> {
    let time = begun.elapsed();
    (time > SLOW).then(|| {
        format!("needs {} s for a write, which delays failovers: check its disk", time.as_secs())
    })
}
