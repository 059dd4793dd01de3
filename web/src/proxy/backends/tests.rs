use routing::{SlotAssignment, SlotId};

use super::*;

/// A connection with ten replies.
pub(crate) fn conn(addr: &str, state: ConnState) -> BackendStatus {
    BackendStatus {
        addr: addr.to_owned(),
        role: BackendRole::Primary,
        database: 0,
        protocol: 2,
        is_converting: false,
        state,
        requests_in_flight: 3,
        requests_waiting: 1,
        replies_total: 10,
        errors_total: 2,
        failures_total: 1,
        connects_total: 1,
        last_failure: None,
        is_password_refused: false,
        latency_p50_us: 0,
        latency_p99_us: 0,
        latency: Snapshot::default(),
    }
}

/// A table whose first two slots have these primaries.
pub(crate) fn table(first: &str, second: &str) -> SlotTable {
    let mut table = SlotTable::offline();
    let changes = [first, second].into_iter().enumerate().map(|(number, addr)| {
        let primary = Some(addr.parse().unwrap());
        let slot = SlotId::new(u16::try_from(number).unwrap()).unwrap();
        (slot, SlotAssignment { group: 1, primary, ..SlotAssignment::default() })
    });
    table.fill(1, changes).unwrap();
    table
}

#[test]
fn connections_are_summed_and_the_worst_state_counts() {
    let conns = [conn("a:1", ConnState::Ready), conn("a:1", ConnState::Down)];
    let backends = by_addr(&conns, &table("a:1", "a:1"));
    assert_eq!(backends.len(), 1);
    assert_eq!((backends[0].state(), backends[0].slots), ("down", 2));
    assert_eq!((backends[0].requests_in_flight, backends[0].replies_total), (6, 20));
    assert_eq!(backends[0].connections(ConnState::Ready), 1);
}

#[test]
fn a_backend_without_connections_is_unused() {
    let backends = by_addr(&[conn("a:1", ConnState::Ready)], &table("a:1", "b:1"));
    let states: Vec<_> =
        backends.iter().map(|backend| (backend.addr.as_str(), backend.state())).collect();
    assert_eq!(states, [("a:1", "ready"), ("b:1", "unused")]);
}
