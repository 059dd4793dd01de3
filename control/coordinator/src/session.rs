//! The state of a session with a coordinator.
//!
//! ```text
//!   Connected <──────> Disconnected ──── our clock, or the coordinator ────> Expired
//!       └───────────────────┴── close() ──> Closed,   credentials ──> Refused
//! ```
//!
//! A coordinator ends a session after the session's timeout without contact, and deletes its nodes.
//! The coordinator can only report the end after the contact is restored, which is too late for users who
//! rely on their nodes. So the session has its own clock: it sends a heartbeat at least every third of the
//! timeout, and ends after a timeout without an answer, even if the client library still tries to reconnect.
//! The clock counts from the time when the last answered heartbeat was *sent*, and the coordinator from the
//! time when it arrived, so our clock never ends the session later. Only heartbeats count: another answer may
//! come from a server that is disconnected from the others and does not know the state of the session.
//!
//! Invariants: C-1 a coordinator session that is over never continues, because its nodes may have been
//! deleted. C-2 a call to a coordinator ends at the latest with its time limit or with its session.

use std::future::Future;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio::time::sleep_until;
use tokio::time::timeout_at;

use crate::CoordinatorError;
use crate::NodePath;

/// The time limits of a coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// The limit for connecting.
    pub connect: Duration,
    /// The limit for one call.
    pub call: Duration,
    /// A session ends after this time without contact.
    pub session: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            connect: Duration::from_secs(10),
            call: Duration::from_secs(5),
            session: Duration::from_secs(20),
        }
    }
}

/// The state of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionState {
    /// The coordinator is reachable.
    Connected,
    /// The coordinator is not reachable. The session and its nodes still exist.
    Disconnected,
    /// The session is over: there was no contact for too long, or the coordinator has ended it.
    Expired,
    /// The session is over: the coordinator refuses the user or the password.
    Refused,
    /// The session is over: this process has closed it.
    Closed,
}

impl SessionState {
    /// Whether the session is over. If so, the user has to connect again.
    #[must_use]
    pub fn is_over(self) -> bool {
        match self {
            Self::Connected | Self::Disconnected => false,
            Self::Expired | Self::Refused | Self::Closed => true,
        }
    }
}

/// The events of a session.
#[derive(Clone, Debug)]
pub struct SessionEvents {
    state: watch::Receiver<SessionState>,
    ended: Arc<Notify>,
    last_contact: Arc<Mutex<Instant>>,
    timeout: Duration,
}

impl SessionEvents {
    /// The current state.
    #[must_use]
    pub fn state(&self) -> SessionState {
        *self.state.borrow()
    }

    /// The session's timeout, which the coordinator has confirmed.
    #[must_use]
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// When the session ends if no heartbeat is answered from now on.
    #[must_use]
    pub fn expiry(&self) -> Instant {
        read(&self.last_contact) + self.timeout
    }

    /// Waits for the next change and returns the new state; immediately if the session is over. May
    /// skip intermediate states, but never the last one.
    pub async fn changed(&mut self) -> SessionState {
        if !self.state().is_over() && self.state.changed().await.is_err() {
            return SessionState::Closed;
        }
        *self.state.borrow_and_update()
    }

    /// Waits for the end of the session.
    pub async fn over(&mut self) -> SessionState {
        let ended = self.ended.notified();
        if !self.state().is_over() {
            ended.await;
        }
        self.state()
    }
}

/// The state of a session inside an implementation of `Coordinator`.
#[derive(Debug)]
pub(crate) struct Session {
    state: watch::Sender<SessionState>,
    /// Notified when the session ends. Unlike `state`, it wakes its tasks in a fixed order, on which a
    /// simulation depends.
    ended: Arc<Notify>,
    /// When the last answered heartbeat was sent.
    last_contact: Arc<Mutex<Instant>>,
    /// This process is closing the session, so the final state is `Closed`.
    is_closing: AtomicBool,
    timeouts: Timeouts,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.change(SessionState::Closed);
    }
}

impl Session {
    /// A new session, with the timeout that the coordinator has confirmed.
    pub(crate) fn new(timeouts: Timeouts, began: Instant) -> Self {
        let (state, _) = watch::channel(SessionState::Connected);
        Self {
            state,
            ended: Arc::default(),
            last_contact: Arc::new(Mutex::new(began)),
            is_closing: AtomicBool::new(false),
            timeouts,
        }
    }

    pub(crate) fn events(&self) -> SessionEvents {
        let last_contact = Arc::clone(&self.last_contact);
        SessionEvents {
            state: self.state.subscribe(),
            ended: Arc::clone(&self.ended),
            last_contact,
            timeout: self.timeouts.session,
        }
    }

    /// Notes the answer to a heartbeat that was sent at this time.
    pub(crate) fn contact(&self, sent: Instant) {
        {
            let mut last = self.last();
            *last = sent.max(*last);
        }
        self.change(SessionState::Connected);
    }

    /// Notes that the coordinator is not reachable.
    pub(crate) fn lose_contact(&self) {
        self.change(SessionState::Disconnected);
    }

    /// Ends the session.
    pub(crate) fn end(&self, state: SessionState) {
        let is_closing = self.is_closing.load(Ordering::Relaxed);
        self.change(if is_closing { SessionState::Closed } else { state });
    }

    /// The store has answered that the session is over. During a close, this answer must not interrupt the
    /// close call.
    fn note_end(&self) {
        if !self.is_closing.load(Ordering::Relaxed) {
            self.change(SessionState::Expired);
        }
    }

    /// Notes that this process closes the session. A heartbeat may report the end before the close
    /// call returns.
    pub(crate) fn begin_close(&self) {
        self.is_closing.store(true, Ordering::Relaxed);
    }

    /// Changes the state, unless the session is over (C-1).
    fn change(&self, to: SessionState) {
        self.state.send_if_modified(|state| {
            let is_change = !state.is_over() && *state != to;
            if is_change {
                *state = to;
            }
            is_change
        });
        if to.is_over() {
            self.ended.notify_waiters();
        }
    }

    /// When the session ends if no heartbeat is answered from now on.
    fn expiry(&self) -> Instant {
        read(&self.last_contact) + self.timeouts.session
    }

    fn last(&self) -> MutexGuard<'_, Instant> {
        // The value is always valid, even after a panic.
        self.last_contact.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a call within its time limit, unless the session is over (C-2).
    pub(crate) async fn call<T>(
        &self,
        action: &'static str,
        path: &NodePath,
        call: impl Future<Output = Result<T, CoordinatorError>>,
    ) -> Result<T, CoordinatorError> {
        let mut events = self.events();
        if events.state().is_over() {
            return Err(CoordinatorError::SessionOver);
        }
        let sent = Instant::now();
        let after = self.timeouts.call;
        let answer = tokio::select! {
            biased;
            answer = timeout_at(sent + after, call) => answer,
            _ = events.over() => return Err(CoordinatorError::SessionOver),
        };
        let answer = answer.unwrap_or_else(|_| {
            Err(CoordinatorError::Deadline { action, path: path.clone(), after })
        });
        match &answer {
            Ok(_) => self.change(SessionState::Connected),
            Err(CoordinatorError::SessionOver) => self.note_end(),
            Err(CoordinatorError::Refused { .. }) => self.end(SessionState::Refused),
            Err(error) if error.is_answer() => self.change(SessionState::Connected),
            Err(_) => {}
        }
        answer
    }

    /// Sends heartbeats until the session is over.
    ///
    /// A heartbeat that fails with [`CoordinatorError::SessionOver`] ends the session immediately.
    pub(crate) async fn keep<F>(&self, heartbeat: impl Fn() -> F)
    where
        F: Future<Output = Result<(), CoordinatorError>>,
    {
        self.keep_every(self.timeouts.session / 3, heartbeat).await;
    }

    /// Like [`keep`](Self::keep), but with this interval between heartbeats. A shorter interval leaves
    /// more time to reconnect.
    pub(crate) async fn keep_every<F>(&self, interval: Duration, heartbeat: impl Fn() -> F)
    where
        F: Future<Output = Result<(), CoordinatorError>>,
    {
        let period = self.timeouts.session / 3;
        let mut events = self.events();
        while !events.state().is_over() {
            let sent = Instant::now();
            // A heartbeat that hangs must not delay the end of the session beyond its expiry.
            let limit = (sent + period).min(self.expiry());
            match timeout_at(limit, heartbeat()).await {
                Ok(Ok(())) => self.contact(sent),
                Ok(Err(CoordinatorError::SessionOver)) => self.note_end(),
                Ok(Err(CoordinatorError::Refused { .. })) => self.end(SessionState::Refused),
                Ok(Err(_)) | Err(_) => self.lose_contact(),
            }
            let pause = match events.state() {
                SessionState::Connected => interval,
                // Heartbeats are more frequent now, so that a restored connection is noticed soon.
                SessionState::Disconnected => period / 4,
                SessionState::Expired | SessionState::Refused | SessionState::Closed => return,
            };
            let wake = (sent + pause).min(self.expiry());
            tokio::select! {
                biased;
                _ = events.over() => return,
                () = sleep_until(wake) => {}
            }
            if Instant::now() >= self.expiry() {
                self.end(SessionState::Expired);
            }
        }
    }
}

fn read(instant: &Mutex<Instant>) -> Instant {
    // The value is always valid, even after a panic.
    *instant.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A task that is cancelled when its owner is dropped.
#[derive(Debug)]
pub(crate) struct OwnedTask(JoinHandle<()>);

impl OwnedTask {
    pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(tokio::spawn(task))
    }
}

impl Drop for OwnedTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[cfg(test)]
mod tests;
