//! Requests that must succeed in a test that has shortened a time limit of the proxy.
//!
//! On a busy machine, a healthy server can exceed such a limit, too. [`ProxyOptions::reply_timeout`] allows the warning
//! for this, and [`RawClient::served`] repeats the request, for at most [`DEADLINE`].

use std::time::Duration;

use crate::proxy::ProxyOptions;
use crate::raw_client::RawClient;
use crate::wait::{DEADLINE, wait_until};

/// The errors after a time limit: for a reply, a new connection, a confirmation, and the move of a key.
const TIMEOUTS: [&str; 4] = [
    "-ERR backend did not reply in time",
    "-ERR backend is down",
    "-ERR the replicas did not confirm the write",
    "-TRYAGAIN key could not be moved",
];

impl ProxyOptions {
    /// Shortens `backend_recv_timeout`, and allows the warning that a server has exceeded it.
    #[must_use]
    pub fn reply_timeout(self, limit: Duration) -> Self {
        self.config(&format!("backend_recv_timeout = '{}ms'", limit.as_millis()))
            .allow_log("a reply or a write timed out")
    }
}

impl RawClient {
    /// Repeats an idempotent command while it exceeds a time limit. Returns the first other reply, which may be an error.
    ///
    /// # Panics
    /// When there is none at the deadline.
    pub fn served(&mut self, command: &[&str]) -> String {
        wait_until(&format!("{command:?} is served in time"), DEADLINE, || {
            let reply = self.text(command);
            if TIMEOUTS.iter().any(|it| reply.starts_with(it)) { Err(reply) } else { Ok(reply) }
        })
    }
}
