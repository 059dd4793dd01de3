//! Oversized orders are refused by their size, before anything examines their items.

#![cfg(test)]

use integration::KeywayDashboard;
use serde_json::{Value, json};

#[test]
fn the_limit_is_the_first_reason_for_a_refusal() {
    let dir = tempfile::tempdir().unwrap();
    let dashboard = KeywayDashboard::in_directory(dir.path());
    let backup = dashboard.expect(&json!({"order": "backup"}));
    let restore = |field: &str, value: Value| {
        let mut backup: Value = serde_json::from_str(backup.as_str().unwrap()).unwrap();
        backup[field] = value;
        json!({"order": "restore", "backup": backup})
    };
    // Each list also has another fault, which only its examination finds.
    let rules = Vec::from_iter((0..1000).map(|number| format!("r{number}:*")));
    let servers = vec![json!({"server": "127.0.0.1:1"}); 5000];
    for (order, reason) in [
        (json!({"order": "change_placement", "add": rules, "remove": ["a*"]}), "64 rules"),
        (json!({"order": "change_placement", "replace": {"old": rules, "new": []}}), "64 rules"),
        (json!({"order": "plan_placement", "edit": {"remove": rules}}), "64 rules"),
        (json!({"order": "assign", "slots": vec![[0, 9]; 5000]}), "4096 slots"),
        (json!({"order": "add_servers", "addrs": vec!["127.0.0.1:0"; 5000]}), "4096 addresses"),
        (restore("groups", json!([{"id": 1, "servers": servers}])), "4096 addresses"),
        (restore("placement", json!({"rules": rules})), "64 rules"),
        (restore("slots", json!(vec![0; 200_000])), "131072 values"),
    ] {
        let refusal = dashboard.order(&order).unwrap_err();
        assert!(refusal.contains(reason), "{}: {refusal}", order["order"]);
    }
}
