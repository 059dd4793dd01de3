//! Cancelled moves whose keys cannot return to their source.

use integration::method::move_key_by_key;
use integration::moves::{
    KeptProxy, check_keys, check_slots_on, keys, order, report, run_slots, to, wait_moved,
    wait_state, write_keys,
};
use integration::{KeywayProxy, RedisServer};
use serde_json::json;

const KEYS: usize = 300;

#[test]
fn a_cancelled_move_to_a_newer_server_finishes_its_open_batch() {
    move_key_by_key();
    let options = RedisServer::options;
    for target in [options().redis8().start(), options().valkey().start()] {
        let source = options().redis7().start();
        write_keys(&mut source.client(), KEYS, 5);
        let proxy = KeptProxy::start(KeywayProxy::options(), &source);
        let order = format!(
            "move --slots 0-1023 --to {} --slots-at-once 512 --keys-per-second 50 --batch-keys 10",
            target.addr()
        );
        let started = run_slots(&[proxy.admin_addr()], &order.split(' ').collect::<Vec<_>>());
        let mut admin = proxy.admin("");
        wait_moved(&mut admin, 1, 10);
        admin.put("/api/proxy/slots/move/1/cancel/{x}").expect_ok();
        let report = wait_state(&mut admin, 1, "cancelled");
        check_keys(&mut proxy.running().client(), KEYS, 5);
        let warning = report["warning"].as_str().unwrap_or_default();
        assert!(warning.contains("slots 0-511 cannot roll back"), "{report}");
        let slots = admin.slots();
        assert_eq!(slots[0]["backend_addr"], target.addr().to_string());
        assert_eq!(slots[512]["backend_addr"], source.addr().to_string());
        let said = String::from_utf8_lossy(&started.stderr);
        assert!(said.contains("warning: keys cannot move back"), "{said}");
    }
}

#[test]
fn a_saved_rollback_that_can_never_end_is_finished_on_the_target() {
    move_key_by_key();
    let (source, target) = (RedisServer::start(), RedisServer::start());
    write_keys(&mut source.client(), KEYS, 5);
    let allowed = ["slot move stalled", "not moved"];
    let options =
        allowed.iter().fold(KeywayProxy::options(), |options, text| options.allow_log(text));
    let mut proxy = KeptProxy::start(options, &source);
    let mut admin = proxy.admin("");
    let how = json!({"slots_at_once": 1024, "keys_per_second": 100, "batch_keys_max": 10});
    let id = order(&mut admin, &to(&target, "0-1023", &[], how));
    wait_moved(&mut admin, id, 10);
    // Requests move all keys, so the rollback takes three seconds.
    admin.put(&format!("/api/proxy/slots/move/{id}/pause/{{x}}")).expect_ok();
    check_keys(&mut proxy.running().client(), KEYS, 5);
    let moved = report(&mut admin, id)["progress"]["keys_moved"].as_u64().unwrap();
    admin.put(&format!("/api/proxy/slots/move/{id}/cancel/{{x}}")).expect_ok();
    wait_moved(&mut admin, id, moved + 20);
    proxy.kill();
    assert!(keys(&source) > 0 && keys(&target) > 0);
    source.client().command(&["ACL", "SETUSER", "default", "-restore"]);
    proxy.restart();
    let mut admin = proxy.admin("");
    wait_state(&mut admin, id, "cancelled");
    check_slots_on(&mut admin, &target);
    check_keys(&mut proxy.running().client(), KEYS, 5);
    assert_eq!(keys(&source), 0);
}
