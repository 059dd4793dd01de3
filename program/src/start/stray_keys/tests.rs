use routing::slot_of;

use super::*;

const ADMIN_ELSEWHERE: &str = "10.0.0.9:11080";

/// Examines 2000 keys that are distributed over `actual`, and explains why the slots cannot be distributed over
/// `given`.
fn explained(actual: &[&str], given: &[&str], config: &Config) -> String {
    let addrs = |texts: &[&str]| -> Vec<BackendAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    };
    let (actual, given) = (addrs(actual), addrs(given));
    let (has, gets) = (SlotTable::spread(&actual).unwrap(), SlotTable::spread(&given).unwrap());
    let mut servers: Vec<Examined> =
        given.iter().map(|addr| Examined::new(addr.clone(), 0)).collect();
    for number in 0..2000 {
        let key = format!("key:{number}");
        let owner = has.assignment(slot_of(key.as_bytes())).primary.clone();
        let server =
            servers.iter_mut().find(|server| Some(&server.addr) == owner.as_ref()).unwrap();
        server.keys += 1;
        server.add(key.as_bytes(), slot_of(key.as_bytes()), &gets);
    }
    explain(&servers, &given, config)
}

fn check(actual: &[&str], given: &[&str], expected: &str) {
    let text = explained(actual, given, &Config::default());
    assert!(text.contains(expected), "{text}");
}

#[test]
fn the_error_has_the_commands_that_add_a_server() {
    check(&["h:1"], &["h:1", "h:2"], "h:1 (keys: 2000): 9");
    check(&["h:1"], &["h:1", "h:2"], "of 2000 examined keys, such as `key:");
    check(
        &["h:1"],
        &["h:1", "h:2"],
        "\n  keyway proxy h:1\n  keyway admin slots move --slots 512-1023 --to h:2 --wait\n",
    );
    check(
        &["h:1", "h:2"],
        &["h:3", "h:1", "h:2"],
        "\n  keyway proxy h:1 h:2\n  keyway admin slots move --slots 341-511,853-1023 --to h:3 --wait\n",
    );
    let config = Config { admin_addr: ADMIN_ELSEWHERE.to_owned(), ..Config::default() };
    let text = explained(&["h:1"], &["h:1", "h:2"], &config);
    assert!(text.contains("admin --proxy 10.0.0.9:11080 slots move"), "{text}");
}

#[test]
fn the_error_has_the_order_of_the_servers_if_it_fits() {
    check(&["h:2", "h:1"], &["h:1", "h:2"], "in another order:\n  keyway proxy h:2 h:1\n");
}

#[test]
fn the_error_names_the_slot_file_for_other_distributions() {
    let table = SlotTable::spread(&["h:1".parse().unwrap(), "h:2".parse().unwrap()]).unwrap();
    let mut servers = ["h:1", "h:2"].map(|addr| Examined::new(addr.parse().unwrap(), 2));
    for server in &mut servers {
        server.add(b"a", slot_of(b"a"), &table);
        server.add(b"b", slot_of(b"b"), &table);
    }
    let text = explain(&servers, &primaries(&table), &Config::default());
    assert!(text.contains("\n  keyway proxy --fillslots slots.json\n"), "{text}");
}

#[test]
fn every_present_server_gives_the_same_number_of_slots() {
    for (present, added) in [(1, 1), (1, 3), (2, 1), (3, 2), (7, 4), (1024, 1)] {
        let shares: Vec<SlotSet> = (0..added).map(|index| share(present, added, index)).collect();
        let all: Vec<SlotId> = shares.iter().flat_map(SlotSet::iter).collect();
        assert_eq!(SlotSet::of(all.clone()).len(), all.len(), "a slot has two targets");
        let fair = 1024 / (present + added);
        for share in &shares {
            assert!(share.len().abs_diff(fair) <= present, "{present} + {added}: {share}");
        }
    }
}

#[test]
fn control_characters_in_keys_are_escaped() {
    let mut server = Examined::new("h:1".parse().unwrap(), 1);
    server.add(b"a\n\x1b[1m", slot_of(b"a\n\x1b[1m"), &SlotTable::offline());
    assert_eq!((server.strays, server.example.as_str()), (1, "a\\n\\u{1b}[1m"));
}
