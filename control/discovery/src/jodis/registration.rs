//! The task that keeps the proxy's node in the coordinator.
//!
//! ```text
//!   connect ──► wait for the start ──► read ──► correct ──► watch ──┐
//!      ▲                                ▲ ▲                         │ changed
//!      │ session over                   │ └─────────────────────────┘
//!      └───────────────────             └── create, set, replace ◄── missing, overwritten, stale
//! ```
//!
//! A node that belongs to another session is one of three things (see [`judge`]): the node of a
//! predecessor or of our previous session, which is replaced immediately instead of when that session
//! expires; a node without an owner, which is replaced as well; or the node of a live proxy with the same
//! token. Two such proxies do not replace each other's node forever: the one that comes last takes the
//! node. The other one raises an alarm and registers again when the node is deleted.
//!
//! Bounds: repeated attempts have delays (`retry_delay`), so there is at most one connection and one change
//! every few seconds. Leaving takes at most [`LEAVE_TIMEOUT`].
//!
//! Invariants:
//!
//! * L-6: the proxy's Jodis node exists only between the start of the proxy and its shutdown, or until it is
//!   drained, as long as the coordinator is reachable.
//! * L-7: the proxy's Jodis node is created with all its data, because clients read it immediately.
//! * L-8: this process replaces the Jodis node of a live proxy at most once, so that two proxies with the
//!   same token do not replace each other's node forever.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use actors::worker::Lifecycle;
use coordinator::codis3::{Jodis, Stored as _};
use coordinator::{
    Change, Coordinator, CoordinatorError, Kind, Lifetime, Node, NodePath, Permissions,
    SessionState, Version, Watch,
};
use slog::{Logger, info, warn};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::Stay;
use super::status::{RegistrationStatus, Trouble};
use crate::coordination::{ALARM_DELAY, Connect};
use crate::retry_delay::RetryDelay;

/// How long the shutdown of the proxy waits for the coordinator.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// What the task needs from the proxy.
pub(super) struct Dependencies {
    pub(super) kind: Kind,
    pub(super) addrs: String,
    pub(super) connect: Connect,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) log: Logger,
}

/// The state of the node.
#[derive(Debug, PartialEq, Eq)]
enum Finding {
    /// Our node with the correct data.
    Correct,
    /// There is no node.
    Missing,
    /// Our node with other data.
    Overwritten(Version),
    /// A node whose owner has ended.
    Stale(Version),
    /// The node of another live proxy.
    Taken,
}

/// Classifies the node. Once we have claimed the path, there are no predecessors any more: a node that
/// another session creates after that belongs to a live proxy.
fn judge(node: Option<&Node>, data: &[u8], has_claimed: bool) -> Finding {
    let Some(node) = node else {
        return Finding::Missing;
    };
    let version = node.stat.version;
    let is_same = node.data == data;
    if node.stat.is_ours {
        return if is_same { Finding::Correct } else { Finding::Overwritten(version) };
    }
    // The data contains our start time, so a node with the same data is from our previous session.
    // A persistent node belongs to no session, so no live proxy owns it.
    if is_same || !has_claimed || node.stat.lifetime == Lifetime::Persistent {
        return Finding::Stale(version);
    }
    Finding::Taken
}

/// The task that keeps the proxy's node for Jodis clients in the coordinator.
pub(super) struct RegistrationTask {
    path: NodePath,
    data: Vec<u8>,
    deps: Dependencies,
    pub(super) status: Arc<RegistrationStatus>,
    stay: watch::Receiver<Stay>,
    /// We have created a node, or deleted a stale one.
    has_claimed: Cell<bool>,
    /// The process that replaces this one has replaced the node.
    is_replaced: Cell<bool>,
    /// The coordinator cannot delete and create the node in one transaction. etcd never can for the same
    /// key, ZooKeeper can since version 3.5.
    is_stepwise: Cell<bool>,
}

impl RegistrationTask {
    pub(super) fn new(
        path: NodePath,
        record: &Jodis,
        deps: Dependencies,
        stay: watch::Receiver<Stay>,
    ) -> Self {
        let kind = deps.kind;
        let addrs = deps.addrs.clone();
        let lifecycle = Arc::clone(&deps.lifecycle);
        let status = RegistrationStatus::new(kind, addrs, path.clone(), &record.addr, lifecycle);
        Self {
            path,
            data: record.encode(),
            deps,
            status: Arc::new(status),
            stay,
            has_claimed: Cell::new(false),
            is_replaced: Cell::new(false),
            is_stepwise: Cell::new(kind == Kind::Etcd),
        }
    }

    /// Keeps the node until the proxy leaves, and then deletes it.
    pub(super) async fn run(self) {
        if let Some(alarm) = self.status.addr_alarm() {
            warn!(self.deps.log, "clients cannot use the proxy's address"; "alarm" => alarm);
        }
        let mut stay = self.stay.clone();
        tokio::select! {
            biased;
            _ = stay.wait_for(|stay| *stay == Stay::Ended) => {}
            () = self.deps.lifecycle.wait_for_draining() => {}
            () = self.run_sessions() => {}
        }
        self.end().await;
    }

    async fn run_sessions(&self) {
        let mut delay = RetryDelay::new();
        loop {
            delay.wait().await;
            match (self.deps.connect)().await {
                Ok(session) => {
                    self.status.begin_session(Arc::clone(&session));
                    delay.succeeded();
                    let state = self.run_session(&*session).await;
                    if self.is_replaced.get() {
                        return;
                    }
                    self.status.end_session();
                    self.note_end(state);
                }
                Err(error) => self.note_error(&error),
            }
        }
    }

    /// Keeps the node until the session is over.
    async fn run_session(&self, session: &dyn Coordinator) -> SessionState {
        let mut events = session.session();
        tokio::select! {
            biased;
            state = events.over() => state,
            () = self.keep_node(session) => events.state(),
        }
    }

    async fn keep_node(&self, session: &dyn Coordinator) {
        self.deps.lifecycle.started().await;
        let mut delay = RetryDelay::new();
        let mut failing_since = None;
        loop {
            let done = match session.watch(&self.path).await {
                Ok((node, watch)) => self.repair(session, node.as_ref(), watch, &mut delay).await,
                Err(error) => {
                    delay.wait().await;
                    Err(error)
                }
            };
            match done {
                Ok(()) if self.is_replaced.get() => return,
                Ok(()) => failing_since = None,
                // The caller reports the end of the session.
                Err(CoordinatorError::SessionOver) => return,
                Err(error) => {
                    let since = *failing_since.get_or_insert_with(Instant::now);
                    if !error.is_passing() || since.elapsed() >= ALARM_DELAY {
                        self.note_error(&error);
                    }
                }
            }
        }
    }

    /// Waits until a correct node changes, or corrects the node. Afterwards the node must be read again.
    async fn repair(
        &self,
        session: &dyn Coordinator,
        node: Option<&Node>,
        watch: Watch,
        delay: &mut RetryDelay,
    ) -> Result<(), CoordinatorError> {
        let finding = judge(node, &self.data, self.has_claimed.get());
        match finding {
            Finding::Correct => {
                self.note_registered();
                delay.succeeded();
                watch.changed().await
            }
            Finding::Taken if *self.stay.borrow() == Stay::Replaced => {
                info!(self.deps.log, "the new process is registered with the coordinator";
                    "node" => %self.path);
                self.is_replaced.set(true);
                Ok(())
            }
            Finding::Taken => {
                self.note_taken(node);
                let mut stay = self.stay.clone();
                tokio::select! {
                    changed = watch.changed() => changed,
                    _ = stay.wait_for(|stay| *stay != Stay::Running) => Ok(()),
                }
            }
            Finding::Missing | Finding::Overwritten(_) | Finding::Stale(_) => {
                self.note_wrong(&finding, node);
                delay.wait().await;
                match finding {
                    Finding::Overwritten(version) => {
                        session.set(&self.path, self.data.clone(), Some(version)).await
                    }
                    Finding::Stale(version) => self.replace(session, version).await,
                    _ => self.create(session).await,
                }
            }
        }
    }

    fn creation(&self) -> Change {
        Change::Create {
            path: self.path.clone(),
            data: self.data.clone(),
            lifetime: Lifetime::Session,
            permissions: Permissions::File,
        }
    }

    async fn create(&self, session: &dyn Coordinator) -> Result<(), CoordinatorError> {
        let creation = [self.creation()];
        let created = session.multi(&creation).await;
        let (Err(CoordinatorError::NoNode { .. }), Some(parent)) = (&created, self.path.parent())
        else {
            return created.map(|_| ());
        };
        session.create_directory(&parent).await?;
        session.multi(&creation).await.map(|_| ())
    }

    /// Replaces another node with ours, in one transaction if possible.
    async fn replace(
        &self,
        session: &dyn Coordinator,
        version: Version,
    ) -> Result<(), CoordinatorError> {
        let deletion = Change::Delete { path: self.path.clone(), version: Some(version) };
        if self.is_stepwise.get() {
            session.multi(&[deletion]).await?;
            self.has_claimed.set(true);
            return self.create(session).await;
        }
        let replaced = session.multi(&[deletion, self.creation()]).await;
        // An old server closes the connection when it receives an unknown request, which looks like
        // a temporary error. So after such an error, the next attempt uses two steps.
        self.is_stepwise.set(matches!(&replaced, Err(error) if error.is_passing()));
        replaced.map(|_| ())
    }

    /// Deletes the node by ending the session that it belongs to.
    async fn end(&self) {
        let Some(session) = self.status.leave() else { return };
        let log = &self.deps.log;
        let error = match timeout(LEAVE_TIMEOUT, session.close()).await {
            Ok(Ok(())) => {
                info!(log, "no longer registered with the coordinator"; "node" => %self.path);
                return;
            }
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {LEAVE_TIMEOUT:?}"),
        };
        warn!(log, "the session could not be closed: the node remains until the session expires";
            "node" => %self.path, "error" => error);
    }

    fn note_error(&self, error: &CoordinatorError) {
        // Another client has changed the node in the meantime; it is read again.
        if matches!(
            error,
            CoordinatorError::NodeExists { .. }
                | CoordinatorError::NoNode { .. }
                | CoordinatorError::StaleVersion { .. }
        ) {
            return;
        }
        self.note_trouble(Trouble::of(error), &error.to_string());
    }

    fn note_end(&self, state: SessionState) {
        if state == SessionState::Refused {
            let error = CoordinatorError::Refused { at: self.deps.addrs.clone() };
            return self.note_error(&error);
        }
        warn!(self.deps.log, "the session with the coordinator is over, the proxy opens a new one";
            "coordinator" => &self.deps.addrs);
    }

    fn note_registered(&self) {
        self.has_claimed.set(true);
        if self.status.register() {
            info!(self.deps.log, "registered with the coordinator"; "node" => %self.path,
                "coordinator" => &self.deps.addrs);
        }
    }

    fn note_wrong(&self, finding: &Finding, node: Option<&Node>) {
        self.status.unregister();
        let log = &self.deps.log;
        let addr = node.and_then(|node| self.addr_in(node));
        match finding {
            Finding::Stale(_) => {
                info!(log, "replacing a stale node"; "node" => %self.path, "addr" => addr);
            }
            Finding::Overwritten(_) => {
                warn!(log, "another client has overwritten the node of the proxy, it is written \
                            again";
                    "node" => %self.path, "addr" => addr);
            }
            _ if self.has_claimed.get() => {
                info!(log, "the node of the proxy is missing, it is created again";
                    "node" => %self.path);
            }
            _ => {}
        }
    }

    fn note_taken(&self, node: Option<&Node>) {
        self.status.unregister();
        let addr = node.and_then(|node| self.addr_in(node)).unwrap_or_default();
        let what = format!("another proxy, at `{addr}`, is registered with the token of this one");
        self.note_trouble(Trouble::TokenTaken, &what);
    }

    /// The address in a node.
    fn addr_in(&self, node: &Node) -> Option<String> {
        Jodis::decode(&self.path, &node.data).ok().map(|record| record.addr)
    }

    fn note_trouble(&self, trouble: Trouble, what: &str) {
        if let Some(alarm) = self.status.set_trouble(trouble, what) {
            warn!(self.deps.log, "the proxy is not registered with the coordinator, retrying";
                "alarm" => alarm);
        }
    }
}
