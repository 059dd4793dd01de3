//! The delay before something is repeated that should have lasted: a session or a node.
//!
//! The first repetition happens immediately, the next ones after increasing delays. The delays start
//! over when the session or the node has lasted for a while.

use std::time::Duration;

use net::Backoff;
use tokio::time::{Instant, sleep};

/// The shortest delay.
const DELAY_MIN: Duration = Duration::from_millis(200);

/// The longest delay. It limits the attempts to connect to a coordinator that is not reachable, and
/// the repairs of a node that another client keeps changing.
const DELAY_MAX: Duration = Duration::from_secs(5);

/// After this long, the delays start over.
const STABLE_AFTER: Duration = Duration::from_secs(10);

pub(crate) struct RetryDelay {
    backoff: Backoff,
    succeeded_at: Option<Instant>,
}

impl RetryDelay {
    pub(crate) fn new() -> Self {
        Self { backoff: Backoff::new(DELAY_MIN, DELAY_MAX), succeeded_at: None }
    }

    /// Notes a success, which should last from now on.
    pub(crate) fn succeeded(&mut self) {
        self.succeeded_at = Some(Instant::now());
    }

    /// Waits until the next attempt may begin.
    pub(crate) async fn wait(&mut self) {
        if self.succeeded_at.take().is_some_and(|at| at.elapsed() >= STABLE_AFTER) {
            self.backoff.reset();
        }
        if let Some(delay) = self.backoff.next_delay_after_first() {
            sleep(delay).await;
        }
    }
}
