//! A process of a dashboard: its real actor in a separate task set, which a crash drops at any await point.

use std::cell::{Cell, RefCell};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Weak;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use actix::{Actor, Addr};
use config::Secret;
use coordinator::{Kind, Memory, MemoryStore, Timeouts};
use dashboard::stored::Dashboard as Model;
use dashboard::{DashboardActor, DashboardSettings, FailoverSettings, Place, SentinelSettings};
use tokio::task::{JoinHandle, LocalSet};

use super::admin::dashboard_addr;
use super::{PASSWORD, PRODUCT};
use crate::log::log;
use crate::proxy::Process;
use crate::world::World;

/// Dashboards have numbers above those of proxies.
pub(super) const FIRST: usize = 100;

/// The timeout of a call to the coordinator.
pub(super) const CALL_MS: u64 = 1000;

/// Shorter than in production, so that runs are short.
pub(super) const TIMEOUTS: Timeouts = Timeouts {
    connect: Duration::from_secs(2),
    call: Duration::from_millis(CALL_MS),
    session: Duration::from_secs(4),
};

/// See the module.
pub(super) struct Dashboard {
    pub(super) index: usize,
    world: Rc<World>,
    store: MemoryStore,
    failover: FailoverSettings,
    /// The setting, for the next start.
    pub(super) min_replicas_to_write: Cell<usize>,
    /// Otherwise keys move one by one.
    pub(super) copies_slots: Cell<bool>,
    life: RefCell<Option<Life>>,
    pub(super) lives: Cell<u64>,
    /// The latest session.
    pub(super) session: RefCell<Weak<Memory>>,
    /// Its number; 0 after a crash.
    pub(super) session_id: Cell<u64>,
    /// The coordinator is not reachable.
    pub(super) has_lost_coordinator: Cell<bool>,
    /// What else is not reachable.
    pub(super) lost: Cell<Lost>,
}

/// The processes that a dashboard does not reach.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Lost {
    #[default]
    Nothing,
    Proxies,
    Servers,
    /// Proxies, servers and other dashboards.
    All,
}

struct Life {
    actor: Rc<RefCell<Option<Addr<DashboardActor>>>>,
    tasks: JoinHandle<()>,
    pulse: Rc<Pulse>,
}

/// Whether the process gets time.
#[derive(Default)]
struct Pulse {
    is_suspended: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

/// Polls the process unless it is suspended.
struct Suspendable(Process, Rc<Pulse>);

impl Future for Suspendable {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.1.is_suspended.get() {
            self.1.waker.replace(Some(cx.waker().clone()));
            return Poll::Pending;
        }
        Pin::new(&mut self.0).poll(cx)
    }
}

impl Dashboard {
    pub(super) fn new(
        index: usize,
        world: &Rc<World>,
        store: &MemoryStore,
        failover: FailoverSettings,
    ) -> Rc<Self> {
        Rc::new(Self {
            index,
            world: Rc::clone(world),
            store: store.clone(),
            failover,
            min_replicas_to_write: Cell::default(),
            copies_slots: Cell::default(),
            life: RefCell::default(),
            lives: Cell::default(),
            session: RefCell::default(),
            session_id: Cell::default(),
            has_lost_coordinator: Cell::default(),
            lost: Cell::default(),
        })
    }

    /// Starts the process, unless it runs.
    pub(super) fn start(&self) {
        if self.life.borrow().is_some() {
            return;
        }
        self.world.event(format_args!("dashboard {} starts", self.index));
        let addr = dashboard_addr(self.index);
        let model = Model {
            token: format!("d{}", self.index),
            admin_addr: addr,
            product_name: PRODUCT.to_owned(),
            ..Model::default()
        };
        let settings = DashboardSettings {
            model,
            placement: routing::placement::RuleSet::default(),
            files: net::watched::WatchedFiles::default(),
            proxy_password: Secret::new(PASSWORD),
            logins: dashboard::Logins::default(),
            copies_slots: self.copies_slots.get(),
            slots_at_once: 3,
            batches_max: 2,
            promotion_timeout: Duration::from_secs(2),
            min_replicas_to_write: self.min_replicas_to_write.get(),
            expects_backups: false,
            failover: self.failover,
            sentinels: SentinelSettings {
                client_timeout: TIMEOUTS.call,
                ..SentinelSettings::default()
            },
            timeouts: TIMEOUTS,
        };
        let actor = Rc::new(RefCell::new(None));
        let (opened, tasks) = (Rc::clone(&actor), LocalSet::new());
        tasks.spawn_local(async move {
            // The environment replaces the place.
            let (addrs, credentials) = ("memory".to_owned(), None);
            let place = Place::Coordinator { kind: Kind::ZooKeeper, addrs, credentials };
            let dashboard = DashboardActor::new(settings, place, log()).unwrap();
            opened.replace(Some(dashboard.start()));
            std::future::pending::<()>().await;
        });
        let pulse = Rc::<Pulse>::default();
        let process = Process::new(FIRST + self.index, tasks);
        let tasks = self.world.spawn(Suspendable(process, Rc::clone(&pulse)));
        self.life.replace(Some(Life { actor, tasks, pulse }));
    }

    /// Kills the process. Its session remains until it expires.
    pub(super) fn crash(&self) {
        if let Some(life) = self.life.take() {
            self.world.event(format_args!("dashboard {} crashes", self.index));
            self.lives.set(self.lives.get() + 1);
            if let Some(session) = self.session.borrow().upgrade() {
                self.store.disconnect(&session);
            }
            self.session_id.set(0);
            life.tasks.abort();
        }
    }

    /// Suspends the process, or lets it continue with its old state.
    pub(super) fn suspend(&self, is_suspended: bool) {
        if let Some(life) = &*self.life.borrow() {
            self.world.event(format_args!("dashboard {} is suspended: {is_suspended}", self.index));
            life.pulse.is_suspended.set(is_suspended);
            if !is_suspended && let Some(waker) = life.pulse.waker.take() {
                waker.wake();
            }
        }
        self.join_coordinator(!is_suspended);
    }

    /// Cuts or restores the connection to the coordinator.
    pub(super) fn join_coordinator(&self, is_connected: bool) {
        self.world.event(format_args!(
            "dashboard {} is connected to the coordinator: {is_connected}",
            self.index
        ));
        self.has_lost_coordinator.set(!is_connected);
        if let Some(session) = self.session.borrow().upgrade() {
            match is_connected {
                true => self.store.reconnect(&session),
                false => self.store.disconnect(&session),
            }
        }
    }

    /// Cuts these connections, and restores all others.
    pub(super) fn lose(&self, lost: Lost) {
        self.world.event(format_args!("dashboard {} does not reach: {lost:?}", self.index));
        self.lost.set(lost);
    }

    pub(super) fn has_lost(&self, part: Lost) -> bool {
        [part, Lost::All].contains(&self.lost.get())
    }

    /// Whether the process runs and is not suspended.
    pub(super) fn responds(&self) -> bool {
        self.life.borrow().as_ref().is_some_and(|life| !life.pulse.is_suspended.get())
    }

    /// The actor; `None` if the process does not run.
    pub(super) fn actor(&self) -> Option<Addr<DashboardActor>> {
        self.life.borrow().as_ref()?.actor.borrow().clone()
    }
}
