use super::*;
use crate::SlotSource;

fn addr(text: &str) -> BackendAddr {
    text.parse().unwrap()
}

fn slot(number: u16) -> SlotId {
    SlotId::new(number).unwrap()
}

fn on(primary: &str) -> SlotAssignment {
    SlotAssignment::primary_only(addr(primary), 1)
}

fn migrating() -> SlotAssignment {
    let source = SlotSource {
        addr: addr("s:1"),
        group: 1,
        keeps_target: true,
        has_user: false,
        allows_eviction: false,
    };
    SlotAssignment { source: Some(source), ..on("t:1") }
}

/// Creates a table with the slots 1 and 2 on `s:1`.
fn table() -> SlotTable {
    let mut table = SlotTable::offline();
    table.fill(1, [(slot(1), on("s:1")), (slot(2), on("s:1"))]).unwrap();
    table
}

fn change(order: LockOrder, id: &str) -> LockChange {
    let migrating = vec![(slot(1), migrating()), (slot(2), migrating())];
    let participants = vec!["p:1".to_owned(), "p:2".to_owned()];
    let sequence = u64::from(id.as_bytes()[0]);
    LockChange {
        order,
        id: id.to_owned(),
        participants,
        own_index: 1,
        sequence,
        migrating,
        copied_from: None,
    }
}

/// Applies a request and returns the state of the lock.
fn apply(table: &mut SlotTable, order: LockOrder, id: &str) -> LockState {
    let plan = change(order, id).plan(table).unwrap();
    table.fill(table.epoch() + 1, plan.changes).unwrap();
    if let Some(locks) = plan.locks {
        table.set_locks(locks);
    }
    plan.state
}

#[test]
fn locked_slots_migrate_or_return_to_their_previous_assignment() {
    for (orders, expected) in [
        (&[LockOrder::Lock, LockOrder::Unlock][..], migrating()),
        (&[LockOrder::Lock, LockOrder::Expire, LockOrder::Unlock, LockOrder::Revert], on("s:1")),
        (&[LockOrder::Lock, LockOrder::Expire, LockOrder::Advance], migrating()),
        (&[LockOrder::Expire, LockOrder::Lock], on("s:1")),
        (&[LockOrder::Advance], migrating()),
    ] {
        let mut table = table();
        for order in orders {
            apply(&mut table, *order, "a");
        }
        assert_eq!(table.assignment(slot(2)), &expected, "{orders:?}");
    }
}

#[test]
fn locked_slots_cannot_be_locked_again() {
    let mut table = table();
    assert_eq!(apply(&mut table, LockOrder::Lock, "a"), LockState::Locked);
    let locked = SlotAssignment { is_locked: true, has_lease: true, ..migrating() };
    assert_eq!(table.assignment(slot(1)), &locked);
    assert_eq!(change(LockOrder::Lock, "b").plan(&table), Err(Refused::Held(slot(1))));
    assert_eq!(table.check_unlocked([slot(3), slot(2)].into_iter()), Err(Refused::Held(slot(2))));
    // `Expire` for an unknown lock does not lock the slots.
    assert_eq!(apply(&mut table, LockOrder::Expire, "b"), LockState::Reverted);
    assert_eq!(table.assignment(slot(1)), &locked);
}

#[test]
fn a_final_record_remains_until_its_slots_are_locked_or_filled_again() {
    let mut table = table();
    apply(&mut table, LockOrder::Lock, "a");
    apply(&mut table, LockOrder::Revert, "a");
    table.set_locks(table.locks_without(&[slot(1)]));
    assert_eq!(table.locks().len(), 1);
    apply(&mut table, LockOrder::Lock, "b");
    apply(&mut table, LockOrder::Unlock, "b");
    let ids: Vec<&str> = table.locks().iter().map(|lock| lock.id.as_str()).collect();
    assert_eq!(ids, ["b"]);
    let lock = table.locks()[0].clone();
    let found: Vec<_> = table.migrating_since(&lock).collect();
    assert_eq!(found, [(slot(1), &addr("t:1")), (slot(2), &addr("t:1"))]);
    // The outcome remains the same after the record was removed.
    table.fill(9, [(slot(1), on("t:1")), (slot(2), on("t:1"))]).unwrap();
    table.set_locks(table.locks_without(&[slot(1), slot(2)]));
    assert!(table.locks()[0].before.is_empty());
    assert_eq!(table.sequence(), u64::from(b'b'));
    assert_eq!(apply(&mut table, LockOrder::Expire, "a"), LockState::Migrating);
}

#[test]
fn a_proxy_with_outdated_slots_never_had_a_newer_lock() {
    let mut table = table();
    apply(&mut table, LockOrder::Lock, "a");
    apply(&mut table, LockOrder::Unlock, "a");
    // Others have moved the slots back and lock them again. Here they seem to be on the target.
    assert_eq!(apply(&mut table, LockOrder::Expire, "b"), LockState::Reverted);
    assert_eq!(apply(&mut table, LockOrder::Lock, "b"), LockState::Reverted);
    assert_eq!(table.assignment(slot(1)), &migrating());
}

#[test]
fn outdated_requests_do_not_change_slots() {
    let mut table = table();
    table.fill(2, [(slot(2), on("u:1"))]).unwrap();
    for order in [LockOrder::Lock, LockOrder::Expire, LockOrder::Advance] {
        assert_eq!(change(order, "a").plan(&table), Err(Refused::Moved(slot(2))), "{order:?}");
    }
    assert_eq!(apply(&mut table, LockOrder::Revert, "a"), LockState::Reverted);
    assert_eq!(table.assignment(slot(2)), &on("u:1"));
}
