//! The dashboard: leads the product, or follows the dashboard that does.
//!
//! | message         | from        | what happens                                             |
//! |-----------------|-------------|----------------------------------------------------------|
//! | `Execute`       | HTTP server | the leader executes an order; others refuse it           |
//! | `QueryOverview` | HTTP server | returns the product and its state, or the leader's address |
//! | `actor/questions.rs` | HTTP server | the leader answers questions about keys, load and safety |
//! | `GrantLease`    | HTTP server | extends the lease of a proxy, in every role              |
//! | `QueryGrant`    | HTTP server | returns the time since a lease was extended            |
//! | `Reload`        | HTTP server | the leader begins a new term, and reads the product again |
//! | `Resign`        | wiring      | the process stops: its session ends, so another dashboard can lead at once |
//!
//! ```text
//! connect ──► elect ──┬──► follow ── the leader's node changes ──► elect
//!    ▲                └──► lead ──┐
//!    └──── the session ends, or the leader resigns
//! ```
//!
//! Supervision: started by wiring, lives as long as the process. A new leader continues migrations and promotions
//! from their stored states.
//!
//! Bounds: [`ORDERS_MAX`] orders at a time.

pub(crate) mod questions;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use config::FailoverMode;
use coordinator::codis3::{Dashboard, Paths};
use coordinator::{Change, CoordinatorError, NodePath, Version};
use net::Backoff;
use slog::{Logger, info, warn};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::clients::proxies::Proxies;
use crate::clients::proxies::leases::{Grants, LeaseSource};
use crate::clients::store::Store;
use crate::clients::store::election::{Elected, elect, register};
use crate::clients::store::place::Place;
use crate::control::guard::Consent;
use crate::error::DashboardError;
use crate::leader::overview::{DashboardRole, LastTerm};
use crate::leader::standby::Standby;
use crate::leader::term::Leader;
use crate::order::{Order, OrderResult};
use crate::product::Refusal;
use crate::settings::DashboardSettings;

/// How long an order waits for the result of an election.
const ORDER_PATIENCE: Duration = Duration::from_secs(10);
/// How long a question waits for the result of an election.
const QUESTION_PATIENCE: Duration = Duration::from_secs(1);

/// How long a process that stops waits for the end of its session.
const STOP_PATIENCE: Duration = Duration::from_secs(2);

/// Orders that are executed at the same time. Most wait for proxies.
const ORDERS_MAX: usize = 64;

/// The delays between attempts to reach the coordinator.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(200);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// Executes an order and returns its result.
#[derive(Message)]
#[rtype(result = "Result<OrderResult, DashboardError>")]
pub struct Execute {
    /// The order.
    pub order: Order,
    /// Who requested it, for the event log.
    pub user: String,
    /// Whether the user has confirmed a step that could destroy or hide the only copy of keys.
    pub is_confirmed: bool,
}

/// Asks for the state of the product.
#[derive(Message)]
#[rtype(result = "DashboardRole")]
pub struct QueryOverview;

/// Ends the session of this dashboard before the process stops. Another dashboard can then lead at once, and
/// nobody waits for answers from this one.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Resign;

/// Makes the leader read the product again, because another program has changed it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reload;

/// Extends the lease of the proxy with this token. Returns false if this process is stopping.
#[derive(Message)]
#[rtype(result = "bool")]
pub struct GrantLease(pub String);

/// Asks for how long the lease of the proxy with this token was not extended.
#[derive(Message)]
#[rtype(result = "Duration")]
pub struct QueryGrant(pub String);

/// The current role.
enum Current {
    Searching(Option<String>),
    Following(Box<Dashboard>),
    Leading(Rc<Leader>),
}

struct State {
    settings: Rc<DashboardSettings>,
    place: Place,
    paths: Paths,
    standby: Standby,
    current: RefCell<Current>,
    last_term: RefCell<Option<LastTerm>>,
    /// Notified when the role changes.
    changed: Notify,
    is_stopping: Cell<bool>,
    /// Notified when the process begins to stop.
    stopping: Notify,
    /// Notified when the session of the stopping process has ended.
    stopped: Notify,
    /// The number of orders that are being executed.
    orders: Cell<usize>,
    grants: Rc<Grants>,
    log: Logger,
}

/// One dashboard process: it leads the product, or follows the dashboard that does.
pub struct DashboardActor(Rc<State>);

impl DashboardActor {
    /// A dashboard for the product in `settings.model`.
    ///
    /// # Errors
    /// The name of the product cannot be part of a path.
    pub fn new(
        settings: DashboardSettings,
        place: Place,
        log: Logger,
    ) -> Result<Self, CoordinatorError> {
        let paths = Paths::new(&settings.model.product_name)?;
        let current = RefCell::new(Current::Searching(None));
        let settings = Rc::new(settings);
        Ok(Self(Rc::new(State {
            standby: Standby::new(&paths, &settings, place.clone(), &log),
            settings,
            place,
            paths,
            current,
            last_term: RefCell::default(),
            changed: Notify::new(),
            is_stopping: Cell::new(false),
            stopping: Notify::new(),
            stopped: Notify::new(),
            orders: Cell::new(0),
            grants: Rc::new(Grants::new()),
            log,
        })))
    }
}

impl Actor for DashboardActor {
    type Context = Context<Self>;

    fn started(&mut self, _ctx: &mut Self::Context) {
        let state = Rc::clone(&self.0);
        net::spawn(async move {
            let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
            loop {
                match state.take_part(&mut backoff).await {
                    Ok(()) => state.change_to(Current::Searching(None)),
                    Err(error) => {
                        warn!(state.log, "no contact with the coordinator, trying again";
                            "error" => %error);
                        state.change_to(Current::Searching(Some(error.to_string())));
                    }
                }
                if state.is_stopping.get() {
                    return state.stopped.notify_waiters();
                }
                sleep(backoff.next_delay()).await;
            }
        });
    }
}

impl Handler<Execute> for DashboardActor {
    type Result = ResponseFuture<Result<OrderResult, DashboardError>>;

    fn handle(&mut self, execute: Execute, _: &mut Self::Context) -> Self::Result {
        let state = Rc::clone(&self.0);
        Box::pin(async move {
            state.wait_for_leader(ORDER_PATIENCE).await;
            let leader = match &*state.current.borrow() {
                Current::Leading(leader) => Rc::clone(leader),
                Current::Searching(Some(error)) => {
                    return Err(DashboardError::CoordinatorLost(error.clone()));
                }
                Current::Searching(None) | Current::Following(_) => {
                    return Err(DashboardError::NoLeader);
                }
            };
            if state.orders.get() >= ORDERS_MAX {
                return Err(
                    Refusal::new("too many requests wait for proxies: try again later").into()
                );
            }
            state.orders.set(state.orders.get() + 1);
            let done = leader
                .execute(execute.order, &execute.user, Consent::of(execute.is_confirmed))
                .await;
            state.orders.set(state.orders.get() - 1);
            match done {
                // The steps that the order has already made are not undone. So the error must not
                // suggest that nothing was changed.
                Err(DashboardError::NoLeader) => Err(DashboardError::Unfinished(
                    "this dashboard has stopped leading during the request".to_owned(),
                )),
                done => done,
            }
        })
    }
}

impl Handler<QueryOverview> for DashboardActor {
    type Result = ResponseFuture<DashboardRole>;

    fn handle(&mut self, _: QueryOverview, _: &mut Self::Context) -> Self::Result {
        let state = Rc::clone(&self.0);
        Box::pin(async move {
            state.wait_for_leader(QUESTION_PATIENCE).await;
            state.role()
        })
    }
}

impl Handler<GrantLease> for DashboardActor {
    type Result = bool;

    fn handle(&mut self, GrantLease(token): GrantLease, _: &mut Self::Context) -> bool {
        // INVARIANT F-20: the next process assumes that this one has granted nothing since its own
        // start. It may start while this one still has connections, so a stopping process refuses.
        if self.0.is_stopping.get() {
            return false;
        }
        self.0.grants.grant(token);
        true
    }
}

impl Handler<QueryGrant> for DashboardActor {
    type Result = MessageResult<QueryGrant>;

    fn handle(&mut self, QueryGrant(token): QueryGrant, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.0.grants.unused_for(&token))
    }
}

impl Handler<Resign> for DashboardActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: Resign, _: &mut Self::Context) -> Self::Result {
        let state = Rc::clone(&self.0);
        state.is_stopping.set(true);
        Box::pin(async move {
            let stopped = state.stopped.notified();
            match &*state.current.borrow() {
                Current::Leading(leader) => leader.control.resign(),
                Current::Following(_) => state.stopping.notify_waiters(),
                Current::Searching(_) => return,
            }
            let _ = timeout(STOP_PATIENCE, stopped).await;
        })
    }
}

impl Handler<Reload> for DashboardActor {
    type Result = ();

    fn handle(&mut self, _: Reload, _: &mut Self::Context) {
        // The next leader reads the product: this dashboard, or another one.
        if let Current::Leading(leader) = &*self.0.current.borrow() {
            leader.control.resign();
        }
    }
}

impl State {
    fn change_to(&self, role: Current) {
        let last_term = match self.current.replace(role) {
            Current::Searching(_) => None,
            Current::Following(leader) => Some(LastTerm::Other(leader)),
            Current::Leading(leader) => {
                Some(LastTerm::Own(Box::new(leader.overview()), Instant::now()))
            }
        };
        if last_term.is_some() {
            self.last_term.replace(last_term);
        }
        self.changed.notify_waiters();
    }

    /// Waits until an election has ended, or the time is over.
    async fn wait_for_leader(&self, patience: Duration) {
        let is_undecided = || match &*self.current.borrow() {
            Current::Searching(_) => true,
            Current::Leading(leader) => leader.control.has_resigned(),
            Current::Following(leader) => self.is_own(leader),
        };
        let elected = async {
            while is_undecided() {
                let changed = self.changed.notified();
                if is_undecided() {
                    changed.await;
                }
            }
        };
        let _ = timeout(patience, elected).await;
    }

    /// Whether a leader is an earlier process or session of this dashboard. Such a leader answers no
    /// requests.
    fn is_own(&self, leader: &Dashboard) -> bool {
        leader.admin_addr == self.settings.model.admin_addr
    }

    fn role(&self) -> DashboardRole {
        match &*self.current.borrow() {
            Current::Searching(error) => {
                DashboardRole::Searching(error.clone(), self.last_term.borrow().clone())
            }
            Current::Following(leader) if self.is_own(leader) => {
                DashboardRole::Searching(None, None)
            }
            Current::Following(leader) => DashboardRole::Following(leader.clone()),
            Current::Leading(leader) => DashboardRole::Leading(Box::new(leader.overview())),
        }
    }

    /// Takes part in elections until the session ends, or this leader resigns.
    async fn take_part(&self, backoff: &mut Backoff) -> Result<(), CoordinatorError> {
        let coordinator = self.place.connect(self.settings.timeouts).await?;
        let proxies =
            Proxies::new(&self.settings.model.product_name, self.settings.proxy_password.clone());
        let proxies = Rc::new(proxies);
        self.standby.follow(&coordinator);
        let mut session = coordinator.session();
        if matches!(self.place, Place::Coordinator { .. }) {
            register(&coordinator, &self.paths, &self.settings.model).await?;
        }
        loop {
            let own = &self.settings.model;
            match elect(&coordinator, &self.paths, own, proxies.http(), &self.log).await? {
                Elected::Follower(leader, watch) => {
                    if self.is_own(&leader) {
                        if matches!(self.place, Place::Directory(_)) {
                            // On a full disk, the old session cannot be deleted, and this dashboard
                            // would wait without a reason. This write changes nothing, but fails
                            // with the error of the disk.
                            let check =
                                Change::Check { path: NodePath::root(), version: Version(0) };
                            coordinator.multi(&[check]).await?;
                        }
                        info!(
                            self.log,
                            "waiting until the previous session of this dashboard ends"
                        );
                    } else {
                        info!(self.log, "following another dashboard";
                            "leader" => &leader.admin_addr);
                    }
                    self.change_to(Current::Following(leader));
                    backoff.reset();
                    tokio::select! {
                        biased;
                        _ = session.over() => return Ok(()),
                        () = self.stopping.notified() => {
                            let _ = coordinator.close().await;
                            return Ok(());
                        }
                        _ = watch.changed() => {}
                    }
                }
                Elected::Leader(term_node) => {
                    let mut store = Store::new(
                        Arc::clone(&coordinator),
                        self.paths.clone(),
                        term_node,
                        self.place.changes_max(),
                    );
                    store.is_exclusive = matches!(self.place, Place::Directory(_));
                    let led = self.lead(store, proxies, coordinator.session()).await;
                    // The session is closed, so that another dashboard can lead at once.
                    let _ = coordinator.close().await;
                    return led.inspect(|()| backoff.reset());
                }
            }
        }
    }

    /// Where proxies get their leases; `None`: they need none.
    fn lease_source(&self, session: Duration) -> Option<LeaseSource> {
        let Place::Coordinator { kind, addrs, .. } = &self.place else { return None };
        (self.settings.failover.mode == FailoverMode::On).then(|| LeaseSource {
            kind: kind.to_string(),
            addrs: addrs.clone(),
            session,
            settings: Rc::clone(&self.settings),
            grants: Rc::clone(&self.grants),
        })
    }

    /// Leads the product until the session ends, or the leader resigns.
    async fn lead(
        &self,
        store: Store,
        proxies: Rc<Proxies>,
        mut session: coordinator::SessionEvents,
    ) -> Result<(), CoordinatorError> {
        let settings = Rc::clone(&self.settings);
        let source = self.lease_source(session.timeout());
        let leader =
            Leader::begin(settings, store, proxies, source, &self.standby, &self.log).await?;
        let control = Rc::clone(&leader.control);
        self.change_to(Current::Leading(leader));
        // The order to stop may have come while the leader read the product.
        if self.is_stopping.get() {
            control.resign();
        }
        tokio::select! {
            biased;
            () = control.resigned() => {}
            state = session.over() => {
                warn!(self.log, "the session with the coordinator has ended"; "state" => ?state);
            }
        }
        // INVARIANT D-5: nothing of this leader runs any more when the next one begins.
        control.end();
        self.standby.resume(&control);
        Ok(())
    }
}
