//! Moves to a target that has too little memory, or cannot accept a key.

use integration::admin::AdminClient;
use integration::method::move_key_by_key;
use integration::moves::{
    KeptProxy, check_keys, evicted, keys, large_members, limit_memory, order, report, run_slots,
    to, wait_moved, wait_state, write_keys,
};
use integration::{DEADLINE, KeywayProxy, RedisServer, wait_until};
use serde_json::{Value, json};

use crate::slot_moves_checks::{check_unfit, move_all};

/// The keys of a source: 4 MB.
const KEYS: usize = 400;
const BYTES: usize = 10_000;

/// A move that is paused after its first keys.
struct Paused {
    // Dropped before the servers that it uses.
    proxy: KeptProxy,
    admin: AdminClient,
    id: u64,
    source: RedisServer,
    target: RedisServer,
}

impl Paused {
    fn start() -> Self {
        let (source, target) = (filled(), RedisServer::start());
        let options =
            KeywayProxy::options().allow_log("slot move stalled").allow_log("has evicted");
        let proxy = KeptProxy::start(options, &source);
        let mut admin = proxy.admin("");
        let how = json!({"slots_at_once": 1024, "keys_per_second": 100, "batch_keys_max": 10});
        let id = order(&mut admin, &to(&target, "0-1023", &[], how));
        wait_moved(&mut admin, id, 20);
        let mut paused = Self { proxy, admin, id, source, target };
        paused.control("pause");
        paused
    }

    fn control(&mut self, action: &str) {
        self.admin.put(&format!("/api/proxy/slots/move/{}/{action}/{{x}}", self.id)).expect_ok();
    }

    /// Resumes the move, and waits until it has this error.
    fn stall(&mut self, error: &str) -> Value {
        self.control("resume");
        wait_until("the move is stalled", DEADLINE, || {
            let report = report(&mut self.admin, self.id);
            let has_error = report
                .get("error")
                .and_then(Value::as_str)
                .is_some_and(|text| text.contains(error));
            if has_error { Ok(report) } else { Err(report.to_string()) }
        })
    }
}

fn filled() -> RedisServer {
    let source = RedisServer::start();
    write_keys(&mut source.client(), KEYS, BYTES);
    source
}

#[test]
fn keys_that_do_not_fit_only_move_to_a_cache() {
    let (source, target) = (filled(), RedisServer::start());
    limit_memory(&target, "noeviction", 2 << 20);
    check_unfit(&source, &target, &["the keys do not fit", "would refuse keys"]);
    limit_memory(&target, "allkeys-lru", 2 << 20);
    check_unfit(&source, &target, &["the keys do not fit", "would evict keys", "--allow-eviction"]);
    let proxy = KeptProxy::start(KeywayProxy::options(), &source);
    let to = target.addr().to_string();
    let few = run_slots(&[proxy.admin_addr()], &["move", "--slots", "0-63", "--to", &to, "--wait"]);
    assert!(few.status.success(), "{}", String::from_utf8_lossy(&few.stderr));
    let said = move_all(&proxy, &target, &["--allow-eviction"]);
    assert!(said.contains("keys, by the target during the move"), "{said}");
    assert_eq!(keys(&source), 0);
}

#[test]
fn a_move_stops_before_its_target_evicts_keys() {
    move_key_by_key();
    let mut paused = Paused::start();
    limit_memory(&paused.target, "allkeys-lru", 1 << 20);
    paused.stall("would evict keys");
    assert_eq!(evicted(&paused.target), 0);
    paused.target.client().command(&["CONFIG", "SET", "maxmemory", "0"]);
    wait_state(&mut paused.admin, paused.id, "done");
    check_keys(&mut paused.proxy.running().client(), KEYS, BYTES);
}

#[test]
fn evicted_keys_are_reported_and_a_cache_can_continue() {
    move_key_by_key();
    let mut paused = Paused::start();
    limit_memory(&paused.target, "allkeys-lru", 1 << 20);
    let mut direct = paused.target.client();
    for number in 0..200 {
        direct.command(&["SET", &format!("other:{number}"), &"x".repeat(BYTES)]);
    }
    let report = paused.stall("so no more keys move");
    assert!(report["comparison"]["evicted"].as_u64() > Some(0), "{report}");
    assert!(keys(&paused.source) > 0);
    let resumed = run_slots(&[paused.proxy.admin_addr()], &["resume", "--allow-eviction"]);
    assert!(resumed.status.success(), "{}", String::from_utf8_lossy(&resumed.stderr));
    wait_state(&mut paused.admin, paused.id, "done");
}

#[test]
fn a_key_that_the_target_can_never_accept_is_named() {
    move_key_by_key();
    let target = RedisServer::options().option("proto-max-bulk-len", "1mb").start();
    let source = RedisServer::start();
    let mut client = source.client();
    // It is compressed on its way.
    client.command(&["SET", "repeated", &"x".repeat(3 << 20)]);
    for member in large_members() {
        client.command(&["RPUSH", "large", &member]);
    }
    check_unfit(&source, &target, &["can never accept the key `large`", "`proto-max-bulk-len`"]);
    client.command(&["DEL", "large"]);
    drop(client);
    move_all(&KeptProxy::start(KeywayProxy::options(), &source), &target, &[]);
}

/// `MEMORY USAGE` only examines the first members of a list.
#[test]
fn such_a_key_is_also_named_during_a_move_and_if_it_seems_small() {
    move_key_by_key();
    let mut paused = Paused::start();
    paused.target.client().command(&["CONFIG", "SET", "proto-max-bulk-len", "1mb"]);
    let mut client = paused.source.client();
    client.command(&["CONFIG", "SET", "list-max-listpack-size", "1"]);
    let members = std::iter::repeat_n("small".to_owned(), 10).chain(large_members());
    for member in members {
        client.command(&["RPUSH", "large", &member]);
    }
    paused.stall("can never accept the key `large`");
    wait_until("all other keys move", DEADLINE, || match keys(&paused.source) {
        1 => Ok(()),
        left => Err(left),
    });
    paused.target.client().command(&["CONFIG", "SET", "proto-max-bulk-len", "8mb"]);
    wait_state(&mut paused.admin, paused.id, "done");
}

#[test]
fn no_more_keys_are_reported_as_moved_than_there_are() {
    move_key_by_key();
    let mut paused = Paused::start();
    let mut source = paused.source.client();
    for number in 0..5 {
        source.command(&["SET", &format!("later:{number}"), "1"]);
    }
    paused.control("resume");
    let progress = &wait_state(&mut paused.admin, paused.id, "done")["progress"];
    assert_eq!((&progress["keys_moved"], &progress["keys_total"]), (&json!(405), &json!(405)));
}
