//! Tells the router when a primary is lost or silent, so that new requests wait for its successor (`router/outages.rs`).
//!
//! ```text
//! lost:    the connection ends, or cannot be opened ─────────────► until it is open, or the server answers with an error
//! silent:  a request has waited for a second, and nothing came ──► until the server sends something
//! ```

use command::Dialect;

use super::{BackendConnActor, BackendRole};

/// A primary is silent if it has sent nothing for this long, although it has a request.
pub(crate) const SILENCE_MS: u64 = 1000;

/// What a connection knows about the successor of its server.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Successor {
    /// A dashboard names a successor at the moment.
    exists: bool,
    /// A dashboard has named a successor at least once. Since then, the connection keeps the bytes
    /// of its requests until their replies arrive.
    pub(super) keeps_requests: bool,
}

impl BackendConnActor {
    /// Looks up whether the server has a successor. Returns how long requests wait for it, in milliseconds.
    pub(super) fn update_successor(&mut self) -> u64 {
        let target = &self.status.target;
        if target.role != BackendRole::Primary {
            return 0;
        }
        let hold_ms = self.worker.shared.expected_primaries.hold_ms_of(&target.addr);
        let is_redis_dialect = self.worker.commands.dialect() == Dialect::Redis;
        self.successor.exists = hold_ms > 0 && is_redis_dialect;
        // The server tracks the cached keys of a client on this connection, so the requests of a
        // tracking client cannot move to another one.
        self.successor.keeps_requests |= self.successor.exists && target.mode.tracking.is_none();
        hold_ms
    }

    /// Notes whether the process of a primary may have ended. An outage keeps its first deadline.
    pub(super) fn note_outage(&mut self, is_out: bool) {
        let old = self.status.hold_end_ms.get();
        if self.status.target.role != BackendRole::Primary || (old.is_none() && !is_out) {
            return;
        }
        let end_ms = self.worker.clock.now_ms() + self.update_successor();
        self.status.hold_end_ms.set(is_out.then(|| old.unwrap_or(end_ms)));
        self.notify_router();
    }

    /// Whether the primary is lost, and its requests still wait for the successor.
    pub(super) fn awaits_successor(&self) -> bool {
        self.successor.exists
            && self.successor.keeps_requests
            && self.status.is_within_hold(self.worker.clock.now_ms())
    }

    /// Notes whether a primary is silent. `late_ms` is the age of the oldest request in flight.
    pub(super) fn check_silence(&mut self, late_ms: u64) {
        self.update_successor();
        let quiet_ms = self.worker.clock.now_ms().saturating_sub(self.status.read_ms.get());
        let is_silent = self.successor.exists && late_ms.min(quiet_ms) >= SILENCE_MS;
        // The router's decision also depends on the other connections to this server, which may
        // change. So it is notified at each tick of the silence, and once at its end.
        if self.status.is_silent.replace(is_silent) || is_silent {
            self.notify_router();
        }
    }

    /// Ends the silence of a primary, because it has sent something.
    pub(super) fn end_silence(&self) {
        if self.status.is_silent.replace(false) {
            self.notify_router();
        }
    }

    pub(super) fn notify_router(&self) {
        self.worker.servers.has_outage_news.set(true);
        self.worker.io.batches.wake();
    }
}
