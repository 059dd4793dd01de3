//! A session with the coordinator, with calls that are retried until they succeed.

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actors::worker::Lease;
use coordinator::{Coordinator, CoordinatorError, NodePath, SessionEvents, SessionState};
use tokio::time::{Instant, sleep, timeout};

use super::status::{AlarmSubject, MembershipStatus};
use crate::coordination::{ALARM_DELAY, Contact};

/// The delay after a call that failed.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);

/// How often the lease is renewed. Every answer of the coordinator extends the session.
const LEASE_PERIOD: Duration = Duration::from_millis(200);

/// A session with the coordinator, whose calls are retried until they succeed.
pub(super) struct Session {
    pub(super) coordinator: Arc<dyn Coordinator>,
    pub(super) status: Arc<MembershipStatus>,
    failing_since: Cell<Option<Instant>>,
}

impl Session {
    pub(super) fn new(coordinator: Arc<dyn Coordinator>, status: Arc<MembershipStatus>) -> Self {
        Self { coordinator, status, failing_since: Cell::new(None) }
    }

    /// Repeats a call until it succeeds. No call succeeds after the end of the session, so the caller
    /// must cancel this when the session ends.
    pub(super) async fn retry_until_ok<T>(
        &self,
        mut call: impl AsyncFnMut(&Arc<dyn Coordinator>) -> Result<T, CoordinatorError>,
    ) -> T {
        loop {
            match call(&self.coordinator).await {
                Ok(value) => {
                    self.failing_since.set(None);
                    self.status.clear_alarm(AlarmSubject::Call);
                    return value;
                }
                Err(error) => self.pause_after(&error).await,
            }
        }
    }

    /// Lists the children of a node and watches them.
    pub(super) async fn list(&self, path: &NodePath) -> Listing {
        let (names, watch) =
            self.retry_until_ok(async |coordinator| coordinator.watch_children(path).await).await;
        let changed = Box::pin(async move {
            let _ = watch.changed().await;
        });
        Listing { names: names.unwrap_or_default(), changed }
    }

    /// Waits before a failed call is repeated. Raises an alarm if the error needs an operator or
    /// persists.
    pub(super) async fn pause_after(&self, error: &CoordinatorError) {
        let since = self.failing_since.get().unwrap_or_else(Instant::now);
        self.failing_since.set(Some(since));
        let may_pass = error.is_passing() && since.elapsed() < ALARM_DELAY;
        if *error != CoordinatorError::SessionOver && !may_pass {
            self.status.raise_alarm(AlarmSubject::Call, format!("the coordinator: {error}"));
        }
        sleep(RETRY_DELAY).await;
    }
}

/// The children of a node at some time.
pub(super) struct Listing {
    /// The names of the children; none if the node does not exist.
    pub(super) names: Vec<String>,
    /// Completes when the children have changed, or the watch is lost. Keep it until then, because old
    /// servers do not support removing a watch.
    pub(super) changed: Pin<Box<dyn Future<Output = ()>>>,
}

/// Updates the status of the connection until the session ends. While `has_lease` is set, extends the
/// workers' lease on the slots to the end of the session.
pub(super) async fn follow_connection(
    mut session: SessionEvents,
    status: Arc<MembershipStatus>,
    lease: &Lease,
    has_lease: Rc<Cell<bool>>,
) {
    loop {
        if has_lease.get() {
            lease.set_end(session.expiry());
        }
        match session.state() {
            SessionState::Connected => status.set_contact(Contact::Connected),
            SessionState::Disconnected => status.set_contact(Contact::Disconnected),
            SessionState::Expired | SessionState::Refused | SessionState::Closed => return,
        }
        let _ = timeout(LEASE_PERIOD, session.changed()).await;
    }
}
