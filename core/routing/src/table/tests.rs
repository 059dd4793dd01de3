use super::*;
use crate::SLOTS;

fn addr(text: &str) -> BackendAddr {
    text.parse().unwrap()
}

#[test]
fn slots_are_distributed_evenly_over_primaries() {
    for count in 1..=7_usize {
        let primaries: Vec<_> = (1..=count).map(|n| addr(&format!("127.0.0.1:{n}"))).collect();
        let table = SlotTable::spread(&primaries).unwrap();
        for primary in &primaries {
            let slots = table
                .assignments()
                .filter(|(_, assignment)| assignment.primary.as_ref() == Some(primary))
                .count();
            assert!(slots >= SLOTS / count && slots <= SLOTS.div_ceil(count), "{count}: {slots}");
        }
    }
}

#[test]
fn slots_without_a_primary_are_an_error() {
    assert_eq!(SlotTable::spread(&[]), Err(RoutingError::NoBackend));
}

#[test]
fn fill_changes_the_given_slots_and_the_epoch() {
    let mut table = SlotTable::offline();
    let five = SlotId::new(5).unwrap();
    let assignment = SlotAssignment::primary_only(addr("h:1"), 1);
    table.fill(3, [(five, assignment.clone())]).unwrap();
    assert_eq!(table.epoch(), 3);
    assert_eq!(table.assignment(five), &assignment);
    assert!(table.assignment(SlotId::new(6).unwrap()).is_offline());
}

#[test]
fn an_outdated_fill_is_refused() {
    let mut table = SlotTable::spread(&[addr("h:1")]).unwrap();
    let before = table.clone();
    let five = SlotId::new(5).unwrap();
    let late = table.fill(1, [(five, SlotAssignment::default())]);
    assert_eq!(late, Err(RoutingError::StaleEpoch { given: 1, current: 1 }));
    assert_eq!(table, before);
}

#[test]
fn a_table_of_redis_cluster_has_all_its_slots() {
    let mut table = SlotTable::offline_in(KeySpace::Cluster);
    let last = KeySpace::Cluster.slot(16383).unwrap();
    table.fill(1, [(last, SlotAssignment::primary_only(addr("h:1"), 1))]).unwrap();
    assert_eq!(table.assignments().count(), 16384);
    assert!(!table.assignment(last).is_offline());
    assert!(SlotTable::offline().assignment(last).is_offline(), "a slot of another key space");
}
