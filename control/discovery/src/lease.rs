//! The lease of a proxy whose dashboards replace dead primaries.
//!
//! Before a replica takes over, no proxy may send requests to the old primary any more. A proxy that the dashboard
//! cannot reach must notice that by itself. So it has a lease: a node in the coordinator that belongs to its session.
//!
//! ```text
//! /codis3/PRODUCT/leases/TOKEN           exists while the proxy may have a lease; the dashboard creates it when the
//!                                        slots of the proxy are current
//! /codis3/PRODUCT/leases/TOKEN/NUMBER    a lease; belongs to a session of the proxy
//! ```
//!
//! To revoke the lease, the dashboard deletes the first node. A coordinator refuses that while the second one exists.
//! Afterwards, the proxy gets no new lease. So no clocks are compared, and all dashboards may be lost in between.
//!
//! A proxy gives its lease up while the first node has the data [`DISMISSAL`]: nobody reaches it, and it blocks a failover.
//!
//! While the coordinator does not answer, a majority of the dashboards extends the lease (`lease/grants.rs`).
//! Before it counts as revoked, the leader checks that they no longer extend it
//! (docs/internals/decisions/0016).
//!
//! Without an order of a dashboard, the proxy has no lease and needs no coordinator.
//!
//! Invariants:
//! E-1 without a grant, the workers send no requests after the session has ended by the clock of this process, which is
//!     never later than in the coordinator (C-1 in `control/coordinator/src/session.rs`, R-4 in `worker/lease.rs`).
//! E-2 a session is only given up after the lease has stopped relying on it. Otherwise a dashboard could
//!     promote a replica while the workers still write to the old primary.
//!
//! Supervision: one task, which runs as long as the proxy.
//!
//! Bounds: one session, one watch and one call at a time.

mod grants;
mod tenure;

use std::sync::Arc;
use std::time::Duration;

use actors::worker::Shared;
use admin_api::lease::{DISMISSAL, Grantors, LeaseForm};
use coordinator::{
    Coordinator, CoordinatorError, Kind, Lifetime, Node, NodePath, Permissions, Timeouts,
};
use slog::{Logger, info};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::coordination::connect_by;
use tenure::Tenure;

/// The delay after a failed attempt to get a lease.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// How often the lease is extended. Every answer of the coordinator extends the session.
const EXTENSION_PERIOD: Duration = Duration::from_millis(200);

/// The timeout for the end of the session when the proxy stops.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A shorter session would end during normal delays.
const SESSION_TIMEOUT_MIN: Duration = Duration::from_secs(1);

const DISMISSED: &str =
    "the lease was given up for a failover, because the dashboards cannot connect to this proxy";

/// The maximum number of dashboards that a proxy asks.
const DASHBOARDS_MAX: usize = 64;

/// Where a proxy gets its lease.
#[derive(Clone, Debug)]
pub struct LeaseTerms {
    /// The coordinator.
    pub source: LeaseSource,
    /// The dashboards that extend the lease.
    pub grantors: Option<Grantors>,
    /// The end of the dashboards' last grant, for the process that replaces this one.
    pub granted_until: Option<Instant>,
}

/// The coordinator that gives a lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseSource {
    /// The kind of the coordinator.
    pub kind: Kind,
    /// The coordinator's addresses.
    pub addrs: String,
    /// The node below which the lease is created.
    pub directory: NodePath,
    /// The lease ends after this time without contact.
    pub session_timeout: Duration,
}

impl LeaseTerms {
    /// The terms in a request.
    ///
    /// # Errors
    /// The coordinator, the path or the dashboards are invalid.
    pub fn of_form(form: &LeaseForm) -> Result<Self, String> {
        let kinds = [Kind::ZooKeeper, Kind::Etcd];
        let kind = kinds.into_iter().find(|known| known.to_string() == form.kind);
        let source = LeaseSource {
            kind: kind.ok_or("the coordinator is neither `zookeeper` nor `etcd`")?,
            addrs: form.addrs.clone(),
            directory: NodePath::new(&form.directory).map_err(|error| error.to_string())?,
            session_timeout: Duration::from_millis(form.session_timeout_ms)
                .max(SESSION_TIMEOUT_MIN),
        };
        if form.grantors.as_ref().is_some_and(|grantors| grantors.dashboards.len() > DASHBOARDS_MAX)
        {
            return Err(format!("more than {DASHBOARDS_MAX} dashboards"));
        }
        Ok(Self { source, grantors: form.grantors.clone(), granted_until: None })
    }

    /// The JSON form of these terms.
    #[must_use]
    pub fn form(&self) -> LeaseForm {
        let LeaseSource { kind, addrs, directory, session_timeout } = &self.source;
        LeaseForm {
            kind: kind.to_string(),
            addrs: addrs.clone(),
            directory: directory.to_string(),
            session_timeout_ms: u64::try_from(session_timeout.as_millis()).unwrap_or(u64::MAX),
            grantors: self.grantors.clone(),
        }
    }
}

/// What a dashboard has ordered.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Order {
    /// The proxy needs no lease.
    Free,
    /// The proxy needs a lease from this coordinator.
    Hold(LeaseSource),
    /// The proxy stops.
    Leave,
}

/// The state of the lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseState {
    /// The proxy needs no lease.
    Free,
    /// The proxy needs a lease and has none, for this reason. If it has had a lease before, it sends no
    /// requests.
    Missing(String),
    /// The proxy has a lease.
    Held,
    /// The proxy has no session, and the dashboards extend its lease.
    Granted,
    /// The proxy has stopped.
    Ended,
}

/// The handle to the task that keeps the lease.
#[derive(Clone)]
pub struct ProxyLease {
    order: Arc<watch::Sender<Order>>,
    tenure: Arc<Tenure>,
}

impl ProxyLease {
    /// Starts the task. `terms` are inherited from the process that this one replaces. With such terms, the
    /// proxy sends no requests without a lease.
    #[must_use]
    pub fn start(shared: &Arc<Shared>, terms: Option<LeaseTerms>, log: Logger) -> Self {
        let tenure = Arc::new(Tenure::new(Arc::clone(shared), log.clone()));
        let (order, orders) = watch::channel(terms.map_or(Order::Free, |terms| {
            tenure.inherit(terms.grantors, terms.granted_until);
            Order::Hold(terms.source)
        }));
        let task =
            LeaseTask { shared: Arc::clone(shared), orders, tenure: Arc::clone(&tenure), log };
        net::spawn(task.run());
        Self { order: Arc::new(order), tenure }
    }

    /// The state of the lease.
    #[must_use]
    pub fn state(&self) -> LeaseState {
        self.tenure.states.borrow().clone()
    }

    /// Where the proxy gets its lease; `None` if it needs none.
    #[must_use]
    pub fn terms(&self) -> Option<LeaseTerms> {
        match &*self.order.borrow() {
            Order::Hold(source) => {
                let (grantors, granted_until) = self.tenure.grant();
                Some(LeaseTerms { source: source.clone(), grantors, granted_until })
            }
            Order::Free | Order::Leave => None,
        }
    }

    /// From now on, the proxy needs a lease. Returns when it has one, and asks no other dashboards than these.
    ///
    /// # Errors
    /// The reason why the proxy has no lease yet. The proxy still tries to get one.
    pub async fn hold(&self, terms: LeaseTerms, limit: Duration) -> Result<(), String> {
        let order = Order::Hold(terms.source);
        self.order.send_if_modified(|old| {
            let is_new = *old != order && *old != Order::Leave;
            if is_new {
                old.clone_from(&order);
            }
            is_new
        });
        let mut state = self.tenure.states.subscribe();
        let adopted = async {
            let grantors = terms.grantors.as_ref();
            while !self.tenure.adopt(grantors).map_err(|error| error.to_string())? {
                // The sender lives as long as this handle.
                let _ = state.changed().await;
            }
            Ok(())
        };
        timeout(limit, adopted).await.unwrap_or_else(|_| match self.state() {
            LeaseState::Missing(reason) => Err(reason),
            _ => Err("the coordinator does not answer".to_owned()),
        })
    }

    /// From now on, the proxy needs no lease.
    pub fn free(&self) {
        self.order.send_if_modified(|old| {
            let is_new = matches!(old, Order::Hold(_));
            if is_new {
                *old = Order::Free;
            }
            is_new
        });
    }

    /// Gives the lease up, after the last request. The proxy sends no further requests.
    pub async fn leave(&self) {
        self.order.send_replace(Order::Leave);
        let mut state = self.tenure.states.subscribe();
        let _ = timeout(CLOSE_TIMEOUT, state.wait_for(|state| *state == LeaseState::Ended)).await;
    }
}

struct LeaseTask {
    shared: Arc<Shared>,
    orders: watch::Receiver<Order>,
    tenure: Arc<Tenure>,
    log: Logger,
}

/// Ends the lease before its session is given up (INVARIANT E-2).
struct Holding<'l>(&'l Tenure);

impl Drop for Holding<'_> {
    fn drop(&mut self) {
        self.0.end_session();
    }
}

impl LeaseTask {
    async fn run(self) {
        let mut orders = self.orders.clone();
        loop {
            let order = orders.borrow_and_update().clone();
            match order {
                Order::Free => {
                    self.shared.lease.set_endless();
                    self.tenure.states.send_replace(LeaseState::Free);
                    if orders.changed().await.is_err() {
                        return;
                    }
                }
                Order::Hold(source) => {
                    tokio::select! {
                        biased;
                        () = self.hold(&source, &mut orders) => {}
                        () = grants::extend(&self.tenure) => {}
                    }
                    self.tenure.end_grant();
                }
                Order::Leave => {
                    self.tenure.states.send_replace(LeaseState::Ended);
                    return;
                }
            }
        }
    }

    /// Keeps a lease until the order changes.
    async fn hold(&self, source: &LeaseSource, orders: &mut watch::Receiver<Order>) {
        info!(self.log, "the proxy needs a lease: its dashboards replace dead primaries";
            "coordinator" => &source.addrs);
        loop {
            let session = tokio::select! {
                biased;
                session = self.connect(source) => session,
                _ = orders.changed() => return,
            };
            let is_changed = tokio::select! {
                biased;
                () = self.follow(&*session, source) => false,
                _ = orders.changed() => true,
            };
            // Closing the session deletes the lease's node at once. Otherwise it would remain until
            // the session times out.
            let _ = timeout(CLOSE_TIMEOUT, session.close()).await;
            if is_changed {
                return;
            }
            // A new session may end at once, too. Without the delay, this would be a busy loop.
            sleep(RETRY_DELAY).await;
        }
    }

    async fn connect(&self, source: &LeaseSource) -> Arc<dyn Coordinator> {
        let config = &self.shared.settings.config;
        let auth = if config.jodis_auth.is_empty() {
            config.coordinator_auth.clone()
        } else {
            config.jodis_auth.clone()
        };
        let session = source.session_timeout;
        let timeouts = Timeouts { connect: session, call: session / 2, session };
        let connect = connect_by(source.kind, source.addrs.clone(), auth, timeouts);
        loop {
            match connect().await {
                Ok(session) => return session,
                Err(error) => self.tenure.note_missing(error.to_string()),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Creates the lease and extends it until the session ends.
    async fn follow(&self, session: &dyn Coordinator, source: &LeaseSource) {
        let mut events = session.session();
        loop {
            if session.read(&source.directory).await.is_ok_and(|node| is_dismissal(node.as_ref())) {
                self.give_up();
                sleep(RETRY_DELAY).await;
                continue;
            }
            let lifetime = Lifetime::Session;
            let permissions = Permissions::File;
            let created =
                session.create_sequential(&source.directory, "", "", lifetime, permissions).await;
            match created {
                Ok(_) => break,
                Err(CoordinatorError::SessionOver) => return,
                Err(CoordinatorError::NoNode { .. }) => {
                    let reason = "the lease was revoked: a dashboard has to update the slots first";
                    self.tenure.note_missing(reason.to_owned());
                }
                Err(error) => self.tenure.note_missing(error.to_string()),
            }
            sleep(RETRY_DELAY).await;
        }
        // The caller drops this future when the order changes, and then closes the session. The
        // guard ends the lease before that.
        let _holding = Holding(&self.tenure);
        let extended = async {
            while !events.state().is_over() {
                self.tenure.note_session(&events);
                let _ = timeout(EXTENSION_PERIOD, events.changed()).await;
            }
        };
        tokio::select! {
            biased;
            () = extended => {}
            () = dismissed(session, &source.directory) => return self.give_up(),
        }
        self.tenure.end_session();
        self.tenure.note_missing("the session with the coordinator has ended".to_owned());
    }

    /// Stops the workers, before the session ends (INVARIANT E-2). No dashboard extends such a lease (E-3).
    fn give_up(&self) {
        self.tenure.end_session();
        self.tenure.end_grant();
        self.tenure.note_missing(DISMISSED.to_owned());
    }
}

fn is_dismissal(directory: Option<&Node>) -> bool {
    directory.is_some_and(|node| node.data == DISMISSAL)
}

/// Returns when the leader asks the proxy to give up its lease.
async fn dismissed(session: &dyn Coordinator, directory: &NodePath) {
    loop {
        match session.watch(directory).await {
            Ok((node, _)) if is_dismissal(node.as_ref()) => return,
            Ok((_, watch)) => _ = watch.changed().await,
            Err(_) => sleep(RETRY_DELAY).await,
        }
    }
}
