use std::time::Duration;

use routing::slot_lock::LockState;
use routing::{SlotLock, SlotSource};

use super::*;

/// The slots of these servers, separated by spaces.
fn spread(addrs: &str) -> SlotTable {
    let addrs: Vec<BackendAddr> = addrs.split(' ').map(|addr| addr.parse().unwrap()).collect();
    SlotTable::spread(&addrs).unwrap()
}

/// The slots of `a:1`, while the second half migrates to `b:1`.
fn migrating() -> SlotTable {
    let mut table = spread("a:1");
    let addr = "a:1".parse().unwrap();
    let source = Some(SlotSource {
        addr,
        group: 1,
        keeps_target: false,
        has_user: false,
        allows_eviction: false,
    });
    let target =
        SlotAssignment { source, ..SlotAssignment::primary_only("b:1".parse().unwrap(), 0) };
    table.fill(2, (512..1024).filter_map(SlotId::new).map(|slot| (slot, target.clone()))).unwrap();
    table
}

fn at(second: u64) -> Option<SystemTime> {
    SystemTime::UNIX_EPOCH.checked_add(Duration::from_secs(second))
}

fn stored(first: &str, current: SlotTable, second: u64) -> Stored {
    Stored { dir: PathBuf::new(), current, first: spread(first), saved_at: at(second) }
}

fn slot(found: Option<(&Stored, SlotId)>) -> Option<u16> {
    found.map(|(_, slot)| slot.number())
}

#[test]
fn a_first_start_needs_the_latest_slots_of_its_servers() {
    let check = |given: &str, others: &[Stored]| slot(at_first_start(&spread(given), others));
    let moved = || stored("a:1", spread("a:1 b:1"), 1);
    assert_eq!(check("a:1", &[moved()]), Some(512));
    assert_eq!(check("a:1 b:1", &[moved()]), None);
    assert_eq!(check("c:1", &[moved()]), None);
    assert_eq!(check("a:1", &[stored("a:1", spread("b:1"), 1)]), Some(0));
    assert_eq!(check("a:1 b:1", &[stored("a:1", migrating(), 1)]), Some(512));
    assert_eq!(check("localhost:1", &[stored("127.0.0.1:1", spread("b:1"), 1)]), Some(0));
    // A later first start is no slot update, but a migration back is one.
    assert_eq!(check("a:1", &[moved(), stored("a:1", spread("a:1"), 2)]), Some(512));
    assert_eq!(check("a:1", &[moved(), stored("a:1 b:1", spread("a:1"), 2)]), None);
}

#[test]
fn a_restart_is_refused_only_if_slots_have_migrated_without_the_proxy() {
    let check = |table: SlotTable, others: &[Stored]| {
        slot(at_restart(&table, &spread("a:1"), at(5), others))
    };
    let moved = |second| stored("a:1", spread("a:1 b:1"), second);
    assert_eq!(check(spread("a:1"), &[moved(9)]), Some(512));
    assert_eq!(check(spread("a:1"), &[moved(1)]), Some(512));
    assert_eq!(check(spread("a:1 c:1"), &[moved(9)]), Some(512));
    // Proxies of one move save its steps at different times.
    assert_eq!(check(migrating(), &[moved(9)]), None);
    assert_eq!(check(spread("a:1"), &[stored("a:1", migrating(), 9)]), None);
    let mut with_others = spread("a:1 c:1");
    let (id, participants) = ("a-1".to_owned(), vec!["p:1".to_owned(), "p:2".to_owned()]);
    let (state, before) = (LockState::Migrating, Vec::new());
    with_others.set_locks(vec![SlotLock {
        id,
        participants,
        own_index: 0,
        sequence: 1,
        state,
        before,
    }]);
    assert_eq!(check(with_others, &[moved(9)]), None);
    // A retired proxy, and one with other data.
    assert_eq!(check(spread("a:1 c:1"), &[moved(1)]), None);
    assert_eq!(check(spread("a:1"), &[moved(1), stored("a:1 b:1", spread("a:1"), 2)]), None);
    assert_eq!(check(spread("a:1"), &[stored("c:1 a:1", spread("c:1 d:1"), 9)]), None);
}
