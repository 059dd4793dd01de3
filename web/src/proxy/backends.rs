//! Backends by address and role.
//!
//! Each worker has its own connections to a backend. Their counters are summed; the state is the worst state
//! of all connections.

use std::collections::BTreeMap;

use actors::backend_conn::{BackendRole, BackendStatus, ConnState};
use actors::stats::latency::Snapshot;
use routing::SlotTable;

/// All connections to an address in one role.
#[derive(Clone, Debug, Default)]
pub(crate) struct Backend {
    pub(crate) addr: String,
    pub(crate) role: &'static str,
    /// The slots that the backend serves in this role.
    pub(crate) slots: usize,
    /// The state of each connection.
    pub(crate) states: Vec<ConnState>,
    pub(crate) requests_in_flight: usize,
    pub(crate) requests_waiting: usize,
    pub(crate) replies_total: u64,
    pub(crate) errors_total: u64,
    pub(crate) failures_total: u64,
    pub(crate) connects_total: u64,
    pub(crate) last_failure: Option<String>,
    pub(crate) latency: Snapshot,
}

impl Backend {
    /// The worst state of the connections; `unused` without any, as for replicas that serve no reads.
    pub(crate) fn state(&self) -> &'static str {
        let worst = self.states.iter().copied().max_by_key(|state| severity(*state));
        worst.map_or("unused", state_label)
    }

    /// Whether a connection is open and none is down; `None` without connections.
    pub(crate) fn is_up(&self) -> Option<bool> {
        let is_open = |state: &ConnState| matches!(state, ConnState::Ready | ConnState::Stale);
        let is_up = self.states.iter().any(is_open) && self.connections(ConnState::Down) == 0;
        (!self.states.is_empty()).then_some(is_up)
    }

    /// The number of connections in a state.
    pub(crate) fn connections(&self, state: ConnState) -> usize {
        self.states.iter().filter(|known| **known == state).count()
    }

    fn add(&mut self, conn: &BackendStatus) {
        self.states.push(conn.state);
        self.requests_in_flight += conn.requests_in_flight;
        self.requests_waiting += conn.requests_waiting;
        self.replies_total += conn.replies_total;
        self.errors_total += conn.errors_total;
        self.failures_total += conn.failures_total;
        self.connects_total += conn.connects_total;
        self.last_failure = self.last_failure.take().or_else(|| conn.last_failure.clone());
        self.latency.add(&conn.latency);
    }
}

/// All backends that are in the slot table or have a connection.
pub(crate) fn by_addr(conns: &[BackendStatus], table: &SlotTable) -> Vec<Backend> {
    let mut backends = BTreeMap::new();
    for (_, assignment) in table.assignments() {
        let primary = assignment.primary.iter().map(|addr| (addr, BackendRole::Primary));
        let replicas =
            assignment.replica_groups.iter().flatten().map(|addr| (addr, BackendRole::Replica));
        let source = assignment.source.iter().map(|source| (&source.addr, BackendRole::Source));
        for (addr, role) in primary.chain(replicas).chain(source) {
            entry(&mut backends, addr.as_str(), role).slots += 1;
        }
    }
    for conn in conns {
        entry(&mut backends, &conn.addr, conn.role).add(conn);
    }
    backends.into_values().collect()
}

type Backends = BTreeMap<(String, &'static str), Backend>;

fn entry<'a>(backends: &'a mut Backends, addr: &str, role: BackendRole) -> &'a mut Backend {
    let role = role_label(role);
    let new = || Backend { addr: addr.to_owned(), role, ..Backend::default() };
    backends.entry((addr.to_owned(), role)).or_insert_with(new)
}

fn role_label(role: BackendRole) -> &'static str {
    match role {
        BackendRole::Primary => "primary",
        BackendRole::Replica => "replica",
        BackendRole::Source => "source",
    }
}

/// The name of a state.
pub(crate) fn state_label(state: ConnState) -> &'static str {
    match state {
        ConnState::Ready => "ready",
        ConnState::Connecting => "connecting",
        ConnState::Stale => "stale",
        ConnState::Down => "down",
    }
}

/// All states, from best to worst.
pub(crate) const STATES: [ConnState; 4] =
    [ConnState::Ready, ConnState::Connecting, ConnState::Stale, ConnState::Down];

fn severity(state: ConnState) -> usize {
    STATES.iter().position(|known| *known == state).unwrap_or(0)
}

#[cfg(test)]
pub(crate) mod tests;
