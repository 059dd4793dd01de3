//! A coordinator in memory, for tests and simulations.
//!
//! It behaves like the real ones, including sessions: a [`MemoryStore`] is the server, and
//! [`MemoryStore::connect`] opens a session. Tests can [freeze](MemoryStore::freeze) the server,
//! [disconnect](MemoryStore::disconnect) and [expire](MemoryStore::expire) sessions. It uses tokio's
//! clock, so tests can pause the time.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::Change;
use crate::CoordinatorError;
use crate::NodePath;
use crate::PendingAnswer;
use crate::Timeouts;
use crate::local::HasLocal;
use crate::local::Local;
use crate::local::Store;
use crate::tree::SessionId;
use crate::tree::Tree;

/// The server: a tree and sessions. Clones share the same server.
#[derive(Clone)]
pub struct MemoryStore(Arc<Server>);

struct Server {
    state: Mutex<State>,
    /// One channel for each receiver: a shared channel wakes its receivers in random order, and a simulation
    /// needs the same order in each run.
    revisions: Mutex<Vec<watch::Sender<i64>>>,
    silence: watch::Sender<Silence>,
}

/// The sessions whose calls wait without an answer.
#[derive(Debug, Default)]
struct Silence {
    is_frozen: bool,
    disconnected: BTreeSet<SessionId>,
}

impl Silence {
    fn includes(&self, session: SessionId) -> bool {
        self.is_frozen || self.disconnected.contains(&session)
    }
}

#[derive(Default)]
struct State {
    tree: Arc<Tree>,
    /// The sessions, and when each ends without contact.
    sessions: BTreeMap<SessionId, Instant>,
    sessions_ever: SessionId,
}

impl Default for MemoryStore {
    fn default() -> Self {
        Self(Arc::new(Server {
            state: Mutex::default(),
            revisions: Mutex::default(),
            silence: watch::Sender::default(),
        }))
    }
}

impl fmt::Debug for MemoryStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryStore").finish_non_exhaustive()
    }
}

impl MemoryStore {
    /// An empty server.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Opens a session. Requires a tokio runtime.
    #[must_use]
    pub fn connect(&self, timeouts: Timeouts) -> Memory {
        let timeout = timeouts.session;
        let id = {
            let mut state = self.0.lock();
            state.sessions_ever += 1;
            let id = state.sessions_ever;
            state.sessions.insert(id, Instant::now() + timeout);
            id
        };
        let store = MemorySession { server: Arc::clone(&self.0), id, timeout };
        Memory(Local::new(store, timeouts))
    }

    /// Stops answering calls until [`thaw`](Self::thaw).
    pub fn freeze(&self) {
        self.0.silence.send_modify(|silence| silence.is_frozen = true);
    }

    /// Answers calls again. Sessions without contact for too long are over.
    pub fn thaw(&self) {
        self.0.silence.send_modify(|silence| silence.is_frozen = false);
    }

    /// Cuts the connection of a session: its calls wait until [`reconnect`](Self::reconnect), and the
    /// server does not notice if it is closed.
    pub fn disconnect(&self, memory: &Memory) {
        let id = memory.0.store().id;
        self.0.silence.send_modify(|silence| {
            silence.disconnected.insert(id);
        });
    }

    /// Restores the connection. The session is over if it had no contact for too long.
    pub fn reconnect(&self, memory: &Memory) {
        let id = memory.0.store().id;
        self.0.silence.send_modify(|silence| {
            silence.disconnected.remove(&id);
        });
    }

    /// Ends a session on the server. Its user notices with the next call or heartbeat.
    pub fn expire(&self, memory: &Memory) {
        self.0.end(memory.0.store().id);
    }
}

impl Server {
    fn announce(&self, revision: i64) {
        for sender in self.revisions.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            sender.send_replace(revision);
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // The tree is always valid, even after a panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends a session and deletes its nodes.
    fn end(&self, id: SessionId) {
        let mut state = self.lock();
        state.sessions.remove(&id);
        if Arc::make_mut(&mut state.tree).end_session(id) {
            self.announce(state.tree.revision());
        }
    }

    /// Ends the sessions that have expired.
    fn expire_silent(&self) {
        let now = Instant::now();
        let silent: Vec<_> = {
            let state = self.lock();
            state.sessions.iter().filter(|(_, end)| **end <= now).map(|(id, _)| *id).collect()
        };
        for id in silent {
            self.end(id);
        }
    }
}

/// The store as seen by one session.
pub(crate) struct MemorySession {
    server: Arc<Server>,
    id: SessionId,
    timeout: Duration,
}

impl fmt::Debug for MemorySession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemorySession").field("id", &self.id).finish_non_exhaustive()
    }
}

impl MemorySession {
    /// Handles an incoming call: waits while the server is not reachable, and extends the session.
    async fn arrive(&self) -> Result<(), CoordinatorError> {
        // The sender cannot be dropped, because `self` holds the server.
        let _ = self.server.silence.subscribe().wait_for(|all| !all.includes(self.id)).await;
        self.server.expire_silent();
        let mut state = self.server.lock();
        let end = state.sessions.get_mut(&self.id).ok_or(CoordinatorError::SessionOver)?;
        *end = Instant::now() + self.timeout;
        Ok(())
    }
}

impl Store for MemorySession {
    fn session_id(&self) -> SessionId {
        self.id
    }

    fn view(&self) -> PendingAnswer<'_, Arc<Tree>> {
        Box::pin(async move {
            self.arrive().await?;
            Ok(self.seen())
        })
    }

    fn seen(&self) -> Arc<Tree> {
        Arc::clone(&self.server.lock().tree)
    }

    fn revisions(&self) -> watch::Receiver<i64> {
        let (sender, receiver) = watch::channel(0);
        let mut senders = self.server.revisions.lock().unwrap_or_else(PoisonError::into_inner);
        senders.retain(|sender| !sender.is_closed());
        senders.push(sender);
        receiver
    }

    fn apply<'a>(&'a self, changes: &'a [Change]) -> PendingAnswer<'a, Vec<NodePath>> {
        Box::pin(async move {
            self.arrive().await?;
            let mut state = self.server.lock();
            let paths = Arc::make_mut(&mut state.tree).apply(changes, self.id)?;
            self.server.announce(state.tree.revision());
            Ok(paths)
        })
    }

    fn heartbeat(&self) -> PendingAnswer<'_, ()> {
        Box::pin(self.arrive())
    }

    fn end(&self) -> PendingAnswer<'_, ()> {
        Box::pin(async move {
            self.arrive().await?;
            self.server.end(self.id);
            Ok(())
        })
    }

    fn abandon(&self) {
        // A server without a connection does not notice; the session expires later.
        if !self.server.silence.borrow().includes(self.id) {
            self.server.end(self.id);
        }
    }
}

/// A session with a [`MemoryStore`].
#[derive(Debug)]
pub struct Memory(Local<MemorySession>);

impl HasLocal for Memory {
    type Store = MemorySession;

    fn local(&self) -> &Local<MemorySession> {
        &self.0
    }
}

#[cfg(test)]
mod tests;
