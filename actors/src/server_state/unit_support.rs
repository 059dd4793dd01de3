//! Which servers may get a [unit](crate::message::unit) on a shared connection.
//!
//! The requests of a unit are sent without waiting for the reply to MULTI. So the server must accept MULTI in
//! every state, and must end the transaction if it refuses EXEC. Servers do that since Redis 6.2, which is
//! also the first version that accepts HELLO without arguments. The user of the proxy needs the permission,
//! too.
//!
//! A server is checked on its first use, and again after a shared connection to it was lost or late.
//!
//! Bounds: one entry for each server that has ever had slots, and one check per [`CHECK_PERIOD_MS`] for those that fail.

use std::cell::RefCell;
use std::collections::HashMap;

use crate::stats::slow_log::BackendId;

const CHECK_PERIOD_MS: u64 = 10_000;

/// The pause before a server is checked again after a loss or a late reply. It is longer than a tick, because
/// a connection that is still late repeats its report with each tick.
const RECOVERY_MS: u64 = 200;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Support {
    Proven,
    /// The next check is due at this time.
    Unknown(u64),
}

/// Whether each server may get a unit on a shared connection, as far as it was checked.
#[derive(Debug, Default)]
pub(crate) struct UnitSupport(RefCell<HashMap<BackendId, Support>>);

impl UnitSupport {
    /// Requires a new check of the server, after a pause that shows whether it has recovered.
    pub(crate) fn forget(&self, server: BackendId, now_ms: u64) {
        if let Some(support) = self.0.borrow_mut().get_mut(&server) {
            *support = Support::Unknown(now_ms + RECOVERY_MS);
        }
    }

    /// Notes that the server has passed its check.
    pub(crate) fn confirm(&self, server: BackendId) {
        self.0.borrow_mut().insert(server, Support::Proven);
    }

    /// Whether the server has passed its check. Calls `begin_check` if a check is due.
    pub(crate) fn is_proven(
        &self,
        server: BackendId,
        now_ms: u64,
        begin_check: impl FnOnce(),
    ) -> bool {
        let mut all = self.0.borrow_mut();
        let support = all.entry(server).or_insert(Support::Unknown(0));
        if matches!(*support, Support::Unknown(due_ms) if now_ms >= due_ms) {
            *support = Support::Unknown(now_ms + CHECK_PERIOD_MS);
            begin_check();
        }
        *support == Support::Proven
    }
}
