//! The task of a member: it keeps a session with the coordinator, registers the proxy, and serves the
//! product while the proxy is online.
//!
//! ```text
//!            ┌──────────── session over: slots locked, the proxy registers again ────────────┐
//!            ▼                                                                                │
//! connect ─► register ─► wait for online ─► read and fill all slots ─► online: actions ───────┤
//!                 ▲             ▲                                        │ put offline        │
//!                 │             └──────────── slots locked ──────────────┘                    │
//!                 └── node deleted by another client: slots locked ───────────────────────────┘
//! the proxy leaves, at any time ─► fence deleted, node deleted, session closed
//! ```
//!
//! Each registration is an incarnation with its own start time, which actions use to name it. If the
//! session was lost while the proxy was online, the next incarnation registers as online: dashboards
//! list it as a receiver immediately, and it reads every slot before it forwards a request.
//!
//! With `on_coordinator_loss = "serve"` the proxy keeps using the routes when the session is over. The
//! next incarnation then follows only the slots that actions have changed in the meantime (`filling`).
//!
//! Invariants:
//!
//! * L-1: slots are used only while the proxy's node says `online` and, with `on_coordinator_loss =
//!   "lock"`, while the session exists by our own clock (`coordinator::SessionState`). The workers hold a
//!   lease on the slots that ends with both.
//! * L-2: the actions are listed before this process registers for the first time, so the listed actions
//!   are not for this process. They may be for its predecessor (`predecessor`).
//! * L-3: a route from before the proxy was last put online is never used. A slot whose nodes are invalid
//!   at that moment is locked until they are valid.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actors::topology::LockSlots;
use actors::worker::Lifecycle;
use config::{CoordinatorLoss, Topology};
use coordinator::codis1::{Family, Paths, Proxy, ProxyState, Stored as _};
use coordinator::{Coordinator, CoordinatorError, NodePath, SessionState};
use slog::{error, info, warn};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::KEY_SPACE;
use super::MemberDependencies;
use super::actions::Actions;
use super::comparing::Comparisons;
use super::incarnations::Incarnations;
use super::registration::{LEAVE_TIMEOUT, warn_about_fence};
use super::session::{Listing, RETRY_DELAY, Session, follow_connection};
use super::slots::MemberSlots;
use super::status::{AlarmSubject, MembershipStatus};
use crate::coordination::MembershipState;
use crate::retry_delay::RetryDelay;

/// How long slots wait for requests in flight when they are locked because the session is over. Longer
/// is not useful: no dashboard waits for an answer, and the route may be outdated.
const LOCK_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// How often the proxy's node is read in addition to its watch.
const POLL_PERIOD: Duration = Duration::from_secs(3);

/// The alarm while there is no session and clients are served.
const SERVING_WITHOUT_SESSION: &str = "the session with the coordinator is over: the proxy serves \
    clients with the last known routes until it has registered again; do not remove its fence, which \
    prevents dashboards from changing the routes";

/// The alarm while there is no session and requests wait.
const LOCKED_WITHOUT_SESSION: &str = "the session with the coordinator is over: the slots are \
    locked until the proxy has registered again";

/// How an incarnation ends.
pub(super) enum End {
    /// The proxy leaves the product.
    Leaving,
    /// The session has expired, or the coordinator has closed it.
    SessionOver,
    /// Another client has deleted the proxy's node.
    NodeDeleted,
    /// The proxy cannot be a member.
    Failed {
        /// The reason.
        text: String,
        /// Another proxy has the same address, so the fence belongs to that proxy.
        is_fence_theirs: bool,
    },
}

/// Keeps a session with the coordinator, registers the proxy, and serves the product while the
/// proxy is online.
pub(super) struct MembershipTask {
    pub(super) deps: Rc<MemberDependencies>,
    pub(super) paths: Paths,
    /// The node of this proxy.
    pub(super) node_path: NodePath,
    /// The fence of this proxy.
    pub(super) fence_path: NodePath,
    pub(super) status: Arc<MembershipStatus>,
    pub(super) incarnations: Incarnations,
    pub(super) actions: Actions,
    pub(super) slots: MemberSlots,
    /// This proxy may have a fence.
    pub(super) has_fence: bool,
    /// This process has registered at least once.
    pub(super) has_registered: bool,
    /// The actions for a predecessor have been taken over.
    has_taken_over: bool,
    /// Set before slots are filled, and cleared when `stop_serving` has locked them all.
    may_have_unlocked_slots: bool,
    /// All slots are filled, and clients are served.
    is_online: bool,
    /// The workers' lease on the slots lasts as long as the session.
    has_lease: Rc<Cell<bool>>,
    /// The session was lost while the proxy was online, and the proxy has not been online since.
    pub(super) resumes_online: bool,
    leave: watch::Receiver<bool>,
}

impl MembershipTask {
    /// A task that has not started.
    ///
    /// # Errors
    /// The product's name or the proxy's id cannot be part of a path.
    pub(super) fn new(
        deps: MemberDependencies,
        status: Arc<MembershipStatus>,
        leave: watch::Receiver<bool>,
    ) -> Result<Self, CoordinatorError> {
        let config = &deps.shared.settings.config;
        let family = match config.topology {
            Topology::Reborn => Family::Reborn,
            Topology::Codis1 | Topology::Codis2 | Topology::Codis3 => Family::Codis,
        };
        let paths = Paths::new(family, &config.product_name)?;
        let node_path = paths.proxy(&config.proxy_id)?;
        let fence_path = paths.fence(&deps.addr)?;
        // INVARIANT L-1: the workers must not use any slot before the proxy is online.
        deps.shared.lease.end();
        let deps = Rc::new(deps);
        let incarnations = Incarnations::new(Rc::clone(&deps));
        let slots = MemberSlots::new(Rc::clone(&deps), paths.clone(), Arc::clone(&status));
        Ok(Self {
            deps,
            paths,
            node_path,
            fence_path,
            status,
            incarnations,
            actions: Actions::default(),
            slots,
            has_fence: false,
            has_registered: false,
            has_taken_over: false,
            may_have_unlocked_slots: false,
            is_online: false,
            has_lease: Rc::new(Cell::new(false)),
            resumes_online: false,
            leave,
        })
    }

    /// Runs until the proxy has left the product.
    pub(super) async fn run(mut self) {
        let mut delay = RetryDelay::new();
        while let Some(coordinator) = self.connect(&mut delay).await {
            delay.succeeded();
            self.status.begin_session(coordinator.session().timeout());
            let session = Session::new(coordinator, Arc::clone(&self.status));
            let end = self.run_session(&session).await;
            if let End::Leaving = end {
                self.deregister(&session).await;
                return self.deregister_without_session().await;
            }
            let was_online = self.is_online;
            let keeps_serving =
                was_online && self.serves_without_session() && matches!(end, End::SessionOver);
            if !keeps_serving {
                self.stop_serving().await;
            }
            self.status.end_session(keeps_serving);
            match end {
                End::Leaving => return,
                End::SessionOver => {
                    let text = if keeps_serving {
                        SERVING_WITHOUT_SESSION
                    } else {
                        LOCKED_WITHOUT_SESSION
                    };
                    self.status.raise_alarm(AlarmSubject::Session, text.to_owned());
                    self.resumes_online |= was_online;
                }
                End::NodeDeleted => {
                    let text = "another client has deleted the node of this proxy, it registers \
                                again";
                    warn!(self.deps.log, "{text}");
                    self.resumes_online = false;
                    let _ = timeout(LEAVE_TIMEOUT, session.coordinator.close()).await;
                }
                End::Failed { text, is_fence_theirs } => {
                    self.has_fence &= !is_fence_theirs;
                    self.deregister(&session).await;
                    error!(self.deps.log, "the proxy cannot be a member"; "error" => &text);
                    return (self.deps.fail)(text);
                }
            }
        }
    }

    /// Opens a session, however long it takes. Returns `None` if the proxy leaves in the meantime.
    async fn connect(&mut self, delay: &mut RetryDelay) -> Option<Arc<dyn Coordinator>> {
        let mut leave = self.leave.clone();
        let connect = Rc::clone(&self.deps.connect);
        let effect =
            if self.is_online { format!("; {SERVING_WITHOUT_SESSION}") } else { String::new() };
        let connected = async {
            loop {
                delay.wait().await;
                match connect().await {
                    Ok(coordinator) => return coordinator,
                    Err(error) => {
                        let text = format!("no session: {error}{effect}");
                        self.status.raise_alarm(AlarmSubject::Session, text);
                    }
                }
            }
        };
        let coordinator = tokio::select! {
            biased;
            _ = leave.wait_for(|must_leave| *must_leave) => None,
            coordinator = connected => Some(coordinator),
        };
        if coordinator.is_none() {
            self.deregister_without_session().await;
        }
        coordinator
    }

    /// Opens a session to remove the fence, if it still exists. Tries once.
    async fn deregister_without_session(&mut self) {
        if !self.has_fence {
            return;
        }
        match timeout(LEAVE_TIMEOUT, (self.deps.connect)()).await {
            Ok(Ok(coordinator)) => {
                let session = Session::new(coordinator, Arc::clone(&self.status));
                self.deregister(&session).await;
            }
            Ok(Err(_)) | Err(_) => warn_about_fence(&self.deps.log, &self.fence_path),
        }
    }

    async fn run_session(&mut self, session: &Session) -> End {
        let mut events = session.coordinator.session();
        let mut leave = self.leave.clone();
        let shared = Arc::clone(&self.deps.shared);
        let status = Arc::clone(&self.status);
        let has_lease = Rc::clone(&self.has_lease);
        let connection =
            follow_connection(session.coordinator.session(), status, &shared.lease, has_lease);
        let state = tokio::select! {
            biased;
            _ = leave.wait_for(|must_leave| *must_leave) => return End::Leaving,
            state = events.over() => state,
            end = self.run_incarnation(session) => return end,
            () = connection => events.state(),
        };
        if state == SessionState::Refused {
            let text = "the coordinator refuses `coordinator_auth`";
            self.status.raise_alarm(AlarmSubject::Session, text.to_owned());
        }
        End::SessionOver
    }

    async fn run_incarnation(&mut self, session: &Session) -> End {
        self.delete_previous_node(session).await;
        if !self.resumes_online {
            self.stop_serving().await;
        }
        let state = if self.resumes_online { ProxyState::Online } else { ProxyState::Offline };
        let me = self.incarnations.begin(state);
        let mut listed = Vec::new();
        if !self.has_taken_over {
            // INVARIANT L-2. Later incarnations continue with the actions of the previous one, because
            // dashboards may still have named that one.
            let names = session
                .retry_until_ok(async |coordinator| coordinator.list(&self.paths.actions()).await)
                .await;
            listed = names.unwrap_or_default();
            self.actions.begin_after(&listed);
        }
        if let Err(end) = self.register(session, &me).await {
            return end;
        }
        self.status.clear_alarm(AlarmSubject::Session);
        if !self.is_online {
            self.status.set_membership(MembershipState::Waiting);
        }
        let (state, state_changes) = watch::channel(me.state);
        let lifecycle = &Arc::clone(&self.deps.shared).lifecycle;
        let node_path = self.node_path.clone();
        let log = self.deps.log.clone();
        tokio::select! {
            biased;
            end = follow_own_node(session, &node_path, state, lifecycle, &log) => end,
            end = async {
                if !self.has_taken_over {
                    self.take_over_actions(session, &listed).await;
                    self.has_taken_over = true;
                }
                self.serve(session, &me, state_changes).await
            } => end,
        }
    }

    async fn serve(
        &mut self,
        session: &Session,
        me: &Proxy,
        mut state: watch::Receiver<ProxyState>,
    ) -> End {
        let mut listing = session.list(&self.paths.actions()).await;
        loop {
            self.wait_for_online(session, me, &mut state, &mut listing).await;
            // A dashboard may have deleted the fence while the proxy was offline.
            self.create_fence(session, me).await;
            self.may_have_unlocked_slots = true;
            if self.is_online {
                self.slots.catch_up(session, &self.actions, &listing.names).await;
            } else {
                self.slots.fill_all(session).await;
            }
            self.resumes_online = false;
            self.is_online = true;
            if self.serves_without_session() {
                self.deps.shared.lease.set_endless();
            } else {
                self.has_lease.set(true);
                self.deps.shared.lease.set_end(session.coordinator.session().expiry());
            }
            self.deps.shared.lifecycle.go_online();
            self.status.set_membership(MembershipState::Online);
            let online = Proxy { state: ProxyState::Online, ..me.clone() };
            self.slots.comparisons = Comparisons::begin();
            self.execute_actions(session, &online, &mut state, &mut listing).await;
            info!(self.deps.log, "put offline by the dashboard");
            self.stop_serving().await;
            self.status.set_differences(KEY_SPACE.slots().map(|slot| (slot, None)));
            self.status.set_membership(MembershipState::Waiting);
        }
    }

    async fn wait_for_online(
        &mut self,
        session: &Session,
        me: &Proxy,
        state: &mut watch::Receiver<ProxyState>,
        listing: &mut Listing,
    ) {
        let actions = self.paths.actions();
        loop {
            // INVARIANT L-2: the node is read after the actions were listed.
            let node = session
                .retry_until_ok(async |coordinator| coordinator.read(&self.node_path).await)
                .await;
            let proxy = node.and_then(|node| Proxy::decode(&self.node_path, &node.data).ok());
            match proxy.map(|proxy| proxy.state) {
                Some(ProxyState::Online) => return,
                Some(ProxyState::Offline) => {
                    self.resumes_online = false;
                    self.stop_serving().await;
                    self.answer_while_offline(session, me, &listing.names).await;
                }
                Some(ProxyState::MarkOffline) | None => {}
            }
            let is_urgent = self.actions.waiting_count() > 0;
            let delay = if is_urgent { RETRY_DELAY } else { POLL_PERIOD };
            tokio::select! {
                biased;
                () = &mut listing.changed => *listing = session.list(&actions).await,
                _ = state.changed() => {}
                () = sleep(delay) => {}
            }
        }
    }

    /// Whether the proxy keeps serving clients when the session is over.
    fn serves_without_session(&self) -> bool {
        let config = &self.deps.shared.settings.config;
        config.on_coordinator_loss == CoordinatorLoss::Serve
    }

    /// Locks all slots, so that their requests wait (L-1).
    pub(super) async fn stop_serving(&mut self) {
        self.is_online = false;
        self.has_lease.set(false);
        self.deps.shared.lease.end();
        while self.may_have_unlocked_slots {
            let lock = LockSlots { cut_off_after: Some(LOCK_DRAIN_TIMEOUT) };
            match self.deps.topology.send(lock).await {
                // Without an answer the proxy is stopping.
                Ok(Ok(_)) | Err(_) => self.may_have_unlocked_slots = false,
                Ok(Err(error)) => {
                    error!(self.deps.log, "slots could not be locked"; "error" => %error);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Follows the state that the dashboard writes into the proxy's node. Returns when the node is deleted.
async fn follow_own_node(
    session: &Session,
    path: &NodePath,
    state: watch::Sender<ProxyState>,
    lifecycle: &Lifecycle,
    log: &slog::Logger,
) -> End {
    loop {
        let (node, changed) =
            session.retry_until_ok(async |coordinator| coordinator.watch(path).await).await;
        let Some(node) = node.filter(|node| node.stat.is_ours) else {
            return End::NodeDeleted;
        };
        match Proxy::decode(path, &node.data) {
            // A record without an id cannot be ours, so its state is ignored.
            Ok(proxy) if proxy.id.is_empty() => {
                let text = format!("`{path}` does not contain this proxy");
                session.status.raise_alarm(AlarmSubject::OwnNode, text);
            }
            Ok(proxy) => {
                session.status.clear_alarm(AlarmSubject::OwnNode);
                if proxy.state == ProxyState::MarkOffline && !lifecycle.is_closed() {
                    info!(log, "marked offline by the dashboard: the proxy ends");
                    lifecycle.stop();
                }
                state.send_replace(proxy.state);
            }
            Err(error) => session.status.raise_alarm(AlarmSubject::OwnNode, error.to_string()),
        }
        if changed.changed().await.is_err() {
            // The session is over: the caller cancels this task.
            std::future::pending::<()>().await;
        }
    }
}
