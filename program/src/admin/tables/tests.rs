use admin_api::slots::parse_request;
use serde_json::{Value, json};

use super::*;
use crate::start::slots::KEY_SPACE;

fn check_slots(body: &str, expected: &str) {
    let forms = parse_request("response", body.as_bytes(), KEY_SPACE).unwrap();
    assert_eq!(slots(&forms, &[], false), expected, "{body}");
}

#[test]
fn consecutive_slots_with_the_same_servers_share_a_line() {
    let slot = |id: u16| {
        let group = if id < 512 { 1 } else { 2 };
        json!({"id": id, "backend_addr": format!("127.0.0.1:{}", 6378 + group),
            "backend_addr_group_id": group})
    };
    let all: Value = (0..1024).map(slot).collect();
    check_slots(
        &all.to_string(),
        "SLOTS     GROUP    PRIMARY         REPLICAS  STATE\n\
         0-511     group 1  127.0.0.1:6379  -         ok\n\
         512-1023  group 2  127.0.0.1:6380  -         ok\n",
    );
}

#[test]
fn other_slots_have_their_own_line() {
    check_slots(
        r#"[{"id":0,"backend_addr":"a:1","replica_groups":[["b:1","c:1"],["d:1"]]},
            {"id":1,"backend_addr":"a:1","locked":true},{"id":2},{"id":3},
            {"id":5,"backend_addr":"a:1","migrate_from":"z:1","locked":true}]"#,
        "SLOTS  GROUP    PRIMARY  REPLICAS       STATE\n\
         0      group 0  a:1      b:1 c:1 | d:1  ok\n\
         1      group 0  a:1      -              locked\n\
         2-3    -        -        -              offline\n\
         5      group 0  a:1      -              migrating from z:1, locked\n",
    );
}

#[test]
fn missing_values_are_shown_as_a_dash() {
    let response = json!({"product_name": "lab", "pid": 7, "pwd": "a\u{1b}b"});
    let text = model(&serde_json::from_value(response).unwrap(), false);
    assert!(text.starts_with("product     lab\nclients     -\n"), "{text}");
    assert!(text.contains("\nprocess     7\nfolder      a b\nstarted     -\n"), "{text}");
}

#[test]
fn stats_show_the_most_called_command_first() {
    let response = json!({
        "online": true, "closed": false,
        "ops": {"total": 12, "fails": 0, "redis": {"errors": 1}, "qps": 3, "cmd": [
            {"opstr": "GET", "calls": 2, "usecs": 20, "usecs_percall": 10, "fails": 0,
                "redis_errtype": 0},
            {"opstr": "", "calls": 10, "usecs": 0, "usecs_percall": 0, "fails": 10,
                "redis_errtype": 10},
        ]},
        "sessions": {"total": 9, "alive": 4},
        "rusage": {"cpu": 0.0349, "mem": 7_340_032},
    });
    let expected = "\
state           online
requests        12
per second      3
failed          0
error replies   1
clients now     4
clients, total  9
threads         -
cpu             3.5% of a core
memory          7 MB

COMMAND    CALLS  µs/CALL  FAILS  ERRORS
(unknown)     10        0     10      10
GET            2       10      0       0
";
    assert_eq!(stats(&serde_json::from_value(response).unwrap(), false), expected);
}

#[test]
fn the_state_does_not_depend_on_other_fields() {
    let check = |response: Value, expected: &str| {
        let text = stats(&serde_json::from_value(response).unwrap(), false);
        assert!(text.lines().next().unwrap().ends_with(expected), "{text}");
    };
    check(json!({"online": true, "closed": true}), "stopping");
    check(json!({"online": false}), "waiting for `start`");
    check(json!({"ops": {"cmd": null}}), "waiting for `start`");
}

#[test]
fn states_have_colours() {
    let forms =
        parse_request("response", br#"[{"id":0,"backend_addr":"a:1"},{"id":1}]"#, KEY_SPACE)
            .unwrap();
    let text = slots(&forms, &[], true);
    assert!(text.contains("\u{1b}[32mok"), "{text:?}");
    assert!(text.contains("\u{1b}[31moffline"), "{text:?}");
}

#[test]
fn backends_that_are_down_are_listed_first() {
    let response = json!([
        {"addr": "a:1", "role": "primary", "state": "ready", "slots": 512, "latency": [[8, 1]]},
        {"addr": "b:1", "role": "primary", "state": "down", "slots": 512, "failures_total": 3,
            "last_failure": "connection refused", "a_later_field": 1},
    ]);
    let expected = "\
STATE  ADDRESS  ROLE     SLOTS  IN FLIGHT  ERRORS  FAILURES  LAST FAILURE
down   b:1      primary    512          0       0         3  connection refused
ready  a:1      primary    512          0       0         0  -
";
    let response: Vec<_> = serde_json::from_value(response).unwrap();
    assert_eq!(backends(&response, false), expected);
}

#[test]
fn the_location_of_a_key_has_no_empty_lines() {
    let response = json!({"key": "a", "slot": 7, "state": "offline", "replicas": []});
    let text = location(&serde_json::from_value(response).unwrap(), false);
    assert_eq!(text, "key    a\nslot   7\nstate  offline\n");
}
