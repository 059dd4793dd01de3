//! The time limits of a connection, and the requests that check an idle one.

use std::time::Duration;

use super::{BackendConnActor, ConnState, PING};

/// How often a stale replica is checked.
const STALE_CHECK_MS: u64 = 1000;

/// A read that no server refuses except while it is loading or has lost its primary.
const EXISTS: &[u8] = b"*2\r\n$6\r\nEXISTS\r\n$6\r\nkeyway\r\n";

/// The time limit for a reply of a replica whose lease has ended.
const UNLEASED_REPLY_TIMEOUT: Duration = Duration::from_secs(1);

impl BackendConnActor {
    pub(super) fn is_overdue(&self, now_ms: u64) -> bool {
        let config = &self.worker.settings.config;
        let is_late = |since_ms: u64, limit: Duration| {
            !limit.is_zero() && u128::from(now_ms.saturating_sub(since_ms)) > limit.as_millis()
        };
        let is_reply_late =
            self.in_flight.oldest_ms().is_some_and(|ms| is_late(ms, config.backend_recv_timeout));
        let is_write_late =
            !self.out.is_empty() && is_late(self.last_io_ms, config.backend_send_timeout);
        // A replica without a lease gets a shorter time limit. Giving up early costs little,
        // because its reads are then repeated on the primary.
        let is_hanging_replica = self.status.is_lease_over(self.worker.clock.now_us())
            && self.in_flight.oldest_ms().is_some_and(|ms| is_late(ms, UNLEASED_REPLY_TIMEOUT));
        is_reply_late || is_write_late || is_hanging_replica
    }

    /// Sends a request if the connection has been idle for a while: a keepalive, or for a stale replica
    /// a read, which it refuses as long as it cannot serve reads.
    pub(super) fn check_idle(&mut self, now_ms: u64) {
        let ping_ms = self.worker.settings.config.backend_ping_period.as_millis();
        let (request, period_ms): (&[u8], u128) = match self.status.state() {
            ConnState::Stale => (EXISTS, STALE_CHECK_MS.into()),
            _ => (PING, ping_ms),
        };
        let idle_ms = u128::from(now_ms.saturating_sub(self.last_io_ms));
        if period_ms > 0 && self.in_flight.is_empty() && idle_ms >= period_ms {
            self.send_own(request, now_ms);
        }
    }
}
