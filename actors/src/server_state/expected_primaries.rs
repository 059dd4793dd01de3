//! The processes that a dashboard has accepted as primaries.
//!
//! A primary that has restarted may have lost its data, and a replica then takes over. Until the dashboard has decided,
//! the server would answer reads without the data, and confirm writes that the failover destroys. So every new connection
//! for requests compares the `run_id` of such a server, and the server counts as down if it has another one.
//!
//! The dashboard renews the expectation. Without renewal it ends, so that a proxy without dashboards uses every server.
//!
//! Bounds: one entry per primary. No request takes the lock, except in migrations.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use net::client::info_field;
use net::{ClientError, RedisClient};
use routing::BackendAddr;
use tokio::time::Instant;

/// What a dashboard expects.
#[derive(Clone, Debug)]
pub struct Expectation {
    /// The `run_id` of each primary that is checked.
    pub run_ids: BTreeMap<BackendAddr, String>,
    /// How long new requests wait for each primary that has a successor, see `router/outages.rs`.
    pub holds_ms: BTreeMap<BackendAddr, u64>,
    /// The epoch of the leader, and a number that increases in this epoch.
    pub number: (u64, u64),
    /// When the expectation ends.
    pub until: Instant,
}

/// The processes that a dashboard has accepted as primaries. A server with another `run_id` has
/// restarted and may have lost its data, so it counts as down.
#[derive(Debug, Default)]
pub struct ExpectedPrimaries(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    expectation: Option<Expectation>,
    changes: u64,
    /// A hot restart has replaced this process, so the slot updates go to the new one.
    is_replaced: bool,
}

impl State {
    fn current(&self) -> Option<&Expectation> {
        self.expectation.as_ref().filter(|expectation| Instant::now() < expectation.until)
    }
}

impl ExpectedPrimaries {
    /// Replaces the expectation, unless the current one is newer than `new`. Returns whether the run ids have
    /// changed.
    pub fn set(&self, new: Expectation) -> bool {
        let mut state = self.state();
        let is_changed = match state.current() {
            Some(old) if old.number > new.number => return false,
            Some(old) => old.run_ids != new.run_ids,
            None => !new.run_ids.is_empty(),
        };
        state.changes += u64::from(is_changed);
        state.expectation = Some(new);
        is_changed
    }

    /// The expectation, unless it has ended.
    #[must_use]
    pub fn current(&self) -> Option<Expectation> {
        self.state().current().cloned()
    }

    /// How often the run ids have changed. After a change, a server that was refused is tried again at once.
    pub(crate) fn changes(&self) -> u64 {
        self.state().changes
    }

    /// The `run_id` that a server must have.
    pub(crate) fn run_id_of(&self, addr: &BackendAddr) -> Option<String> {
        self.state().current()?.run_ids.get(addr).cloned()
    }

    /// How long new requests wait after the loss of a primary. 0: it has no successor.
    pub(crate) fn hold_ms_of(&self, addr: &BackendAddr) -> u64 {
        let state = self.state();
        if state.is_replaced {
            return 0;
        }
        state.current().and_then(|expectation| expectation.holds_ms.get(addr).copied()).unwrap_or(0)
    }

    /// Stops holding requests for successors. After a hot restart, no fill could release a request,
    /// and the failover would wait for this process.
    pub fn end_holds(&self) {
        self.state().is_replaced = true;
    }

    /// The longest time for which new requests wait after the loss of any primary.
    pub(crate) fn longest_hold_ms(&self) -> u64 {
        let state = self.state();
        state.current().and_then(|current| current.holds_ms.values().max().copied()).unwrap_or(0)
    }

    /// Whether new requests wait for a successor after the loss of at least one of the primaries.
    pub(crate) fn has_holds(&self) -> bool {
        self.state().current().is_some_and(|expectation| !expectation.holds_ms.is_empty())
    }

    /// Checks the server of a new connection. The caller sets the time limit.
    pub(crate) async fn check(
        &self,
        addr: &BackendAddr,
        client: &mut RedisClient,
    ) -> Result<(), ClientError> {
        let Some(expected) = self.run_id_of(addr) else { return Ok(()) };
        let info = match client.info("server").await {
            // Not every user may execute INFO. The server is then used unchecked.
            Err(ClientError::Refused { .. }) => return Ok(()),
            info => info?,
        };
        match info_field(&info, "run_id") {
            Some(run_id) if run_id != expected => Err(ClientError::Restarted),
            _ => Ok(()),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The state is always valid, even after a panic.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
