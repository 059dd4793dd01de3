//! Notes that the worker of a job queue may have ended, because `server_failures` is `"error"`. A dashboard shows that as a warning.
//!
//! Bounds: one log line in ten seconds. The warning lasts for [`KEPT`].

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use slog::{Logger, warn};
use tokio::time::Instant;

use crate::message::client_error::RequestFailure;
use crate::stats::log_limit::LogLimit;

const KEPT: Duration = Duration::from_secs(3600);

const WARNING: &str = "a client that uses blocking commands got an error because a server has \
    failed, which ends the workers of Celery and RQ: set `server_failures = \"disconnect\"`";

/// The errors of clients that use blocking commands.
#[derive(Debug, Default)]
pub struct QueueErrors(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    last: Option<Instant>,
    log_limit: LogLimit,
}

impl QueueErrors {
    pub(crate) fn note(&self, log: &Logger, failure: RequestFailure) {
        let now = Instant::now();
        let mut state = self.state();
        state.last = Some(now);
        if let Some(count) = state.log_limit.occurred(now) {
            warn!(log, "{WARNING}"; "reason" => failure.label(), "errors" => count);
        }
    }

    /// The warning, if a client that uses blocking commands has recently got an error from a failed server.
    pub fn warning(&self) -> Option<&'static str> {
        self.state().last.is_some_and(|last| last.elapsed() < KEPT).then_some(WARNING)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
