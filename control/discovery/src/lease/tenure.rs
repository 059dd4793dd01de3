//! The end of a lease: the later one of its session and of the last grant of the dashboards.
//!
//! The task of the lease and the admin server both change this state, on different threads.
//!
//! Invariants:
//! E-3 a grant only extends a lease that has not ended. After its end, only the coordinator gives a new one.
//! E-4 the proxy only changes its dashboards while it has a session, and then drops the grant of the previous ones.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use actors::worker::Shared;
use admin_api::lease::Grantors;
use coordinator::SessionEvents;
use slog::{Logger, info, warn};
use tokio::sync::watch;
use tokio::time::Instant;

use super::LeaseState;

/// An order that names older dashboards than those that the proxy already uses.
#[derive(Debug, thiserror::Error)]
#[error("a newer order has arrived")]
pub(super) struct OutdatedOrder;

/// Tracks when a lease ends: with its session or with the last grant of the dashboards, whichever
/// is later.
pub(super) struct Tenure {
    shared: Arc<Shared>,
    parts: Mutex<Parts>,
    pub(super) states: watch::Sender<LeaseState>,
    log: Logger,
}

#[derive(Default)]
struct Parts {
    /// The expiry and the timeout of the session that has the node.
    session: Option<(Instant, Duration)>,
    granted_until: Option<Instant>,
    grantors: Option<Grantors>,
    /// The number of the newest order.
    number: (u64, u64),
    /// Why there is no session.
    reason: String,
}

impl Parts {
    fn end(&self) -> Option<Instant> {
        self.session.map(|(expiry, _)| expiry).max(self.granted_until)
    }

    fn is_running(&self) -> bool {
        self.end().is_some_and(|end| Instant::now() < end)
    }

    fn has_grantors(&self, grantors: Option<&Grantors>) -> bool {
        let own = self.grantors.as_ref().map(|own| (own.grant_ms, &own.dashboards));
        own == grantors.map(|other| (other.grant_ms, &other.dashboards))
    }
}

impl Tenure {
    /// Starts without a lease, but does not stop the workers yet.
    pub(super) fn new(shared: Arc<Shared>, log: Logger) -> Self {
        Self { shared, parts: Mutex::default(), states: watch::Sender::new(LeaseState::Free), log }
    }

    /// Continues with the grant of the process that this one replaces. The workers stop when it ends.
    pub(super) fn inherit(&self, grantors: Option<Grantors>, granted_until: Option<Instant>) {
        let mut parts = self.parts();
        let number = grantors.as_ref().map(|grantors| grantors.number).unwrap_or_default();
        *parts = Parts { grantors, granted_until, number, ..Parts::default() };
        self.apply(&parts);
    }

    /// The dashboards, and the end of their last grant.
    pub(super) fn grant(&self) -> (Option<Grantors>, Option<Instant>) {
        let parts = self.parts();
        (parts.grantors.clone(), parts.granted_until)
    }

    /// Uses these dashboards from now on. False if the proxy has no lease, or needs a session for the change.
    pub(super) fn adopt(&self, grantors: Option<&Grantors>) -> Result<bool, OutdatedOrder> {
        let mut parts = self.parts();
        let number = grantors.map_or(parts.number, |grantors| grantors.number);
        if number < parts.number {
            return Err(OutdatedOrder);
        }
        let is_same = parts.has_grantors(grantors);
        // INVARIANT E-4.
        if !parts.is_running() || (!is_same && parts.session.is_none()) {
            return Ok(false);
        }
        (parts.number, parts.grantors) = (number, grantors.cloned());
        if !is_same {
            parts.granted_until = None;
            self.apply(&parts);
            let count = grantors.map_or(0, |grantors| grantors.dashboards.len());
            info!(self.log, "dashboards can extend the lease"; "dashboards" => count);
        }
        Ok(true)
    }

    /// Records that the session holds the lease's node, and extends the lease to the session's expiry
    /// (INVARIANT E-1).
    pub(super) fn note_session(&self, session: &SessionEvents) {
        let mut parts = self.parts();
        parts.session = Some((session.expiry(), session.timeout()));
        self.apply(&parts);
        self.publish(&parts);
    }

    /// Stops relying on the session, which is about to be given up (INVARIANT E-2).
    pub(super) fn end_session(&self) {
        let mut parts = self.parts();
        parts.session = None;
        self.apply(&parts);
    }

    /// Drops the grant, because the order has changed or the lease is given up.
    pub(super) fn end_grant(&self) {
        let mut parts = self.parts();
        if parts.granted_until.take().is_some() {
            self.apply(&parts);
        }
    }

    /// Reports why there is no session.
    pub(super) fn note_missing(&self, reason: String) {
        let mut parts = self.parts();
        parts.reason = reason;
        self.publish(&parts);
    }

    /// Reports the end of a grant. A grant ends by time alone, so this has to be called regularly.
    pub(super) fn check_grant(&self) {
        let parts = self.parts();
        let is_granted = *self.states.borrow() == LeaseState::Granted;
        if is_granted {
            self.publish(&parts);
        }
    }

    /// The dashboards, if the lease needs them. It does not need them while the coordinator answers
    /// heartbeats, so the lease of a proxy that dies ends with its session.
    pub(super) fn needed_grantors(&self) -> Option<Grantors> {
        let parts = self.parts();
        // Each answer moves the expiry ahead. If only half of the timeout is left, answers are
        // missing.
        let is_late = |(expiry, timeout)| Instant::now() + timeout / 2 >= expiry;
        let is_needed = parts.is_running() && parts.session.is_none_or(is_late);
        if is_needed { parts.grantors.clone() } else { None }
    }

    /// Extends the lease, because a majority of these dashboards has confirmed requests that were sent at
    /// `sent`.
    pub(super) fn note_grant(&self, grantors: &Grantors, sent: Instant) {
        let mut parts = self.parts();
        // INVARIANT E-3, E-4.
        if parts.is_running() && parts.has_grantors(Some(grantors)) {
            // Counted from the sending, so the grant never ends later here than for a dashboard.
            parts.granted_until = Some(sent + Duration::from_millis(grantors.grant_ms));
            self.apply(&parts);
        }
    }

    fn apply(&self, parts: &Parts) {
        match parts.end() {
            Some(end) => self.shared.lease.set_end(end),
            None => self.shared.lease.end(),
        }
    }

    fn publish(&self, parts: &Parts) {
        let state = match parts.session {
            Some(_) => LeaseState::Held,
            None if parts.is_running() => LeaseState::Granted,
            None => LeaseState::Missing(parts.reason.clone()),
        };
        if self.states.send_replace(state.clone()) == state {
            return;
        }
        match state {
            LeaseState::Granted => {
                warn!(
                    self.log,
                    "the coordinator gives no lease: the dashboards extend the last one";
                    "reason" => &parts.reason
                );
            }
            LeaseState::Missing(reason) => {
                warn!(self.log, "the proxy has no lease: if it has had one, requests wait";
                    "reason" => reason);
            }
            _ => info!(self.log, "the proxy has a lease"),
        }
    }

    fn parts(&self) -> MutexGuard<'_, Parts> {
        // The parts are always valid, even after a panic.
        self.parts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
