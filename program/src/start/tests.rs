use routing::{SlotAssignment, SlotId};

use super::*;

/// The slots of these servers, separated by spaces.
fn spread(addrs: &str) -> SlotTable {
    let addrs: Vec<BackendAddr> = addrs.split(' ').map(|addr| addr.parse().unwrap()).collect();
    SlotTable::spread(&addrs).unwrap()
}

/// The slots of `h:1` and `h:2`, after those of `h:2` have migrated to `h:3`.
fn migrated() -> SlotTable {
    let mut table = spread("h:1 h:2");
    let changes = (512..1024).filter_map(SlotId::new);
    let target = SlotAssignment::primary_only("h:3".parse().unwrap(), 3);
    table.fill(2, changes.map(|slot| (slot, target.clone()))).unwrap();
    table
}

fn check(source: Source, given: &SlotTable, current: SlotTable, expected: Result<bool, &str>) {
    let saved = SavedSlots { current: Some(current.clone()), first: Some(spread("h:1 h:2")) };
    match (choose(source, given, saved, Path::new("/state")), expected) {
        (Ok(chosen), Ok(is_saved)) => assert_eq!(chosen, is_saved.then_some(current)),
        (Err(error), Err(text)) => assert!(error.to_string().starts_with(text), "{error}"),
        (chosen, expected) => panic!("{chosen:?}, expected {expected:?}"),
    }
}

#[test]
fn saved_slots_are_used_if_all_their_servers_are_given() {
    let check =
        |given: &str, expected| check(Source::Servers, &spread(given), migrated(), expected);
    check("h:1 h:2", Ok(true));
    check("h:1 h:3", Ok(true));
    check("h:4 h:3 h:1", Ok(true));
    check(
        "h:2 h:1",
        Err("servers with slots are missing on the command line or in the settings: h:3\n\
             to use the saved slots, start with all servers:\n  keyway proxy h:2 h:1 h:3\n\
             to use only the given servers, delete the saved slots:\n  rm \"/state\"/*.json"),
    );
    check(
        "h:5",
        Err("servers with slots are missing on the command line or in the settings: h:1, h:3"),
    );
}

#[test]
fn the_source_of_a_migrating_slot_has_to_be_given() {
    let mut table = spread("h:1 h:2");
    let slot = SlotId::new(1000).unwrap();
    let source = routing::SlotSource {
        addr: "h:4".parse().unwrap(),
        group: 0,
        keeps_target: false,
        has_user: false,
        allows_eviction: false,
    };
    let migrating = SlotAssignment { source: Some(source), ..table.assignment(slot).clone() };
    table.fill(2, [(slot, migrating)]).unwrap();
    check(
        Source::Servers,
        &spread("h:1 h:2 h:3"),
        table,
        Err("servers with slots are missing on the command line or in the settings: h:4"),
    );
}

#[test]
fn a_changed_slot_file_is_used_unless_slots_have_changed_as_well() {
    let check =
        |given: &str, current, expected| check(Source::File, &spread(given), current, expected);
    check("h:1 h:2", migrated(), Ok(true));
    check("h:2 h:1", spread("h:1 h:2"), Ok(false));
    check("h:2 h:1", spread("h:2 h:1"), Ok(true));
    check("h:2 h:1", migrated(), Err("the slot file has changed since the first start, but"));
}

#[test]
fn saved_slots_are_used_until_a_dashboard_assigns_others() {
    check(Source::Dashboard, &SlotTable::offline(), migrated(), Ok(true));
}

#[test]
fn slots_of_an_older_version_are_used_with_any_servers() {
    let saved = SavedSlots { current: Some(migrated()), first: None };
    let chosen = choose(Source::Servers, &spread("h:9"), saved, Path::new("/state"));
    assert_eq!(chosen, Ok(Some(migrated())));
}
