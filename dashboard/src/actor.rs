//! The dashboard: leads the product, or follows the dashboard that does.
//!
//! | message         | from        | what happens                                             |
//! |-----------------|-------------|----------------------------------------------------------|
//! | `Execute`       | HTTP server | the leader executes an order; others refuse it           |
//! | `QueryOverview` | HTTP server | returns the product and its state, or the leader's address |
//! | `QueryLoad`     | HTTP server | asks all proxies for the requests of each slot           |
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

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use config::FailoverMode;
use coordinator::CoordinatorError;
use coordinator::codis3::{Dashboard, Paths};
use net::Backoff;
use slog::{Logger, info, warn};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::control::Control;
use crate::election::{Elected, elect, register};
use crate::error::DashboardError;
use crate::events::Events;
use crate::failover::Failover;
use crate::leases::{LeaseSource, Leases};
use crate::migrations::Migrations;
use crate::observer::Observer;
use crate::orders::{self, Order, OrderResult};
use crate::overview::{DashboardRole, LastTerm, ProductOverview};
use crate::place::Place;
use crate::product::{Product, Refusal};
use crate::proxies::{Proxies, SlotRequests};
use crate::settings::DashboardSettings;
use crate::standby::Standby;
use crate::store::{Document, Found, Store};
use crate::{isolation, maintenance, min_replicas, replication, sentinels};

/// How long a request waits for the result of an election: an order, and a question.
const ORDER_PATIENCE: Duration = Duration::from_secs(10);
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
}

/// Asks for the state of the product.
#[derive(Message)]
#[rtype(result = "DashboardRole")]
pub struct QueryOverview;

/// Asks for the sum of the requests of each slot, over all proxies. `None`: this dashboard is not the leader.
#[derive(Message)]
#[rtype(result = "Option<SlotRequests>")]
pub struct QueryLoad;

/// Ends the session of this dashboard before the process stops. So another one can lead at once, and none waits for its
/// answers.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Resign;

/// Makes the leader read the product again, because another program has changed it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Reload;

/// What a leader runs.
struct Leader {
    control: Rc<Control>,
    migrations: Rc<Migrations>,
    observer: Rc<Observer>,
    failover: Rc<Failover>,
}

impl Leader {
    fn overview(&self) -> ProductOverview {
        ProductOverview {
            product: self.control.read(Product::clone),
            observations: self.observer.observations(&self.control.servers),
            migrations: self.migrations.progress(),
            is_paused: self.migrations.is_paused(),
            keys_per_second: self.migrations.keys_per_second(),
            events: self.control.events(),
            requests: self.control.event_counts(),
            missing_leases: self.control.leases.missing(),
            epoch: self.control.epoch(),
            sentinel_problem: sentinels::problem(&self.control),
            silent_primaries: self.failover.silent_primaries(&self.control),
            maintained: self.control.maintained.borrow().keys().cloned().collect(),
            failovers: self.control.losses.records(),
        }
    }
}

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
    current: RefCell<Current>,
    last_term: RefCell<Option<LastTerm>>,
    /// Notified when the role changes.
    changed: Notify,
    is_stopping: Cell<bool>,
    /// Notified when the process stops, and when its session has ended.
    stopping: Notify,
    stopped: Notify,
    orders: Cell<usize>,
    log: Logger,
}

/// See the module.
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
            log,
        })))
    }
}

impl Actor for DashboardActor {
    type Context = Context<Self>;

    fn started(&mut self, _ctx: &mut Self::Context) {
        let state = Rc::clone(&self.0);
        actix_rt::spawn(async move {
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

    fn handle(&mut self, Execute { order, user }: Execute, _: &mut Self::Context) -> Self::Result {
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
            let text = leader.control.read(|product| orders::describe(&order, product));
            let is_change = !matches!(
                order,
                Order::Rebalance { is_confirmed: false, .. }
                    | Order::Drill { .. }
                    | Order::CheckMigrations { .. }
            );
            let done = match order {
                Order::Drill { group } => {
                    leader.failover.drill(&leader.control, &leader.observer, group).await
                }
                order => orders::execute(&leader.control, &leader.migrations, order).await,
            };
            state.orders.set(state.orders.get() - 1);
            if is_change {
                let error = done.as_ref().err().map(ToString::to_string);
                let result = error.as_deref().unwrap_or("done");
                info!(state.log, "request"; "action" => &text, "user" => &user, "result" => result);
                leader.control.note(&user, text, error).await;
            }
            done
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

impl Handler<QueryLoad> for DashboardActor {
    type Result = ResponseFuture<Option<SlotRequests>>;

    fn handle(&mut self, _: QueryLoad, _: &mut Self::Context) -> Self::Result {
        let leader = match &*self.0.current.borrow() {
            Current::Leading(leader) => Some(Rc::clone(leader)),
            Current::Searching(_) | Current::Following(_) => None,
        };
        Box::pin(async move { Some(leader?.control.slot_requests().await) })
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
        // The next leader reads it: this dashboard, or another one.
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
        let is_open = || match &*self.current.borrow() {
            Current::Searching(_) => true,
            Current::Leading(leader) => leader.control.has_resigned(),
            Current::Following(_) => false,
        };
        let elected = async {
            while is_open() {
                let changed = self.changed.notified();
                if is_open() {
                    changed.await;
                }
            }
        };
        let _ = timeout(patience, elected).await;
    }

    fn role(&self) -> DashboardRole {
        match &*self.current.borrow() {
            Current::Searching(error) => {
                DashboardRole::Searching(error.clone(), self.last_term.borrow().clone())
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
        let standby = Standby::start(&coordinator, &self.paths, &self.settings, &proxies);
        let mut session = coordinator.session();
        if matches!(self.place, Place::Coordinator { .. }) {
            register(&coordinator, &self.paths, &self.settings.model).await?;
        }
        loop {
            let own = &self.settings.model;
            match elect(&coordinator, &self.paths, own, proxies.http(), &self.log).await? {
                Elected::Follower(leader, watch) => {
                    if leader.admin_addr == own.admin_addr {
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
                Elected::Leader(epoch) => {
                    let store = Store::new(
                        Arc::clone(&coordinator),
                        self.paths.clone(),
                        epoch,
                        self.place.changes_max(),
                    );
                    let led = self.lead(store, proxies, standby, coordinator.session()).await;
                    // So that another dashboard can lead at once.
                    let _ = coordinator.close().await;
                    return led;
                }
            }
        }
    }

    /// Where proxies get their leases; `None`: they need none.
    fn lease_source(&self) -> Option<LeaseSource> {
        let Place::Coordinator { kind, addrs, .. } = &self.place else { return None };
        (self.settings.failover.mode == FailoverMode::On).then(|| LeaseSource {
            kind: kind.to_string(),
            addrs: addrs.clone(),
            session: self.settings.timeouts.session,
        })
    }

    /// Leads the product until the session ends, or the leader resigns.
    async fn lead(
        &self,
        store: Store,
        proxies: Rc<Proxies>,
        standby: Standby,
        mut session: coordinator::SessionEvents,
    ) -> Result<(), CoordinatorError> {
        match store.complete_plan().await? {
            Found::Nothing => {}
            Found::Completed => info!(self.log, "a change of the previous leader was completed"),
            Found::Outdated => {
                warn!(
                    self.log,
                    "a change of a previous leader stays incomplete, because another program has changed \
                    the product since"
                );
            }
        }
        let product = store.load().await?;
        let events = Events::load(&store.load_document(Document::Events).await?);
        let migrations = Migrations::restore(&store.load_document(Document::Migrations).await?);
        let failovers = store.load_document(Document::Failovers).await?;
        let settings = Rc::clone(&self.settings);
        let maintained = store.load_document(Document::Maintenance).await?;
        let leased = store.load_document(Document::Leases).await?;
        let store = Rc::new(store);
        let leases =
            Leases::new(Rc::clone(&store), Rc::clone(&proxies), self.lease_source(), &leased);
        let log = self.log.clone();
        let control = Control::new(settings, proxies, store, leases, product, events, log);
        control.maintained.replace(serde_json::from_slice(&maintained).unwrap_or_default());
        control.losses.restore(&failovers);
        let control = Rc::new(control);
        let leader = Rc::new(Leader {
            migrations: Rc::new(migrations),
            observer: Rc::default(),
            failover: Rc::default(),
            control: Rc::clone(&control),
        });
        leader.failover.inherit(standby.end(&control.losses));
        control.spawn(Rc::clone(&leader.observer).run(Rc::clone(&control)));
        control.spawn(Rc::clone(&leader.migrations).run(Rc::clone(&control)));
        control.spawn(replication::run(Rc::clone(&control)));
        let observer = || Rc::clone(&leader.observer);
        control.spawn(Rc::clone(&leader.failover).run(Rc::clone(&control), observer()));
        control.spawn(isolation::run(Rc::clone(&control), observer()));
        control.spawn(maintenance::run(Rc::clone(&control), observer()));
        control.spawn(sentinels::run(Rc::clone(&control), observer()));
        control.spawn(min_replicas::run(Rc::clone(&control), observer()));
        self.change_to(Current::Leading(leader));
        tokio::select! {
            biased;
            () = control.resigned() => {}
            state = session.over() => {
                warn!(self.log, "the session with the coordinator has ended"; "state" => ?state);
            }
        }
        // INVARIANT D-5: nothing of this leader runs any more when the next one begins.
        control.end();
        Ok(())
    }
}
