//! A copy of slots meets failures, a cancel and servers that cannot take part. Clients notice nothing.

use std::process::Command;

use integration::moves::{
    check_keys, check_slots_on, evicted, keys, limit_memory, report, run_slots, wait_state,
    write_keys,
};
use integration::proxy::ProxyOptions;
use integration::wait::{DEADLINE, wait_until};
use integration::{KeywayProxy, RawClient, RedisServer};
use serde_json::{Value, json};

use crate::slot_copies::{Copying, has_copied, is_done, run};

const KEYS: usize = 300;
const BYTES: usize = 10_000;

/// A copy of all slots that is paused after its first keys, and a client that counts.
struct Paused {
    scene: Copying,
    source: RedisServer,
    target: RedisServer,
    id: u64,
    counter: Counter,
}

struct Counter(RawClient, u64);

impl Counter {
    fn count(&mut self) {
        self.1 += 1;
        assert_eq!(run(&mut self.0, ["INCR counter"]), format!(":{}\r\n", self.1));
    }
}

impl Paused {
    fn start() -> Self {
        Self::start_with(KeywayProxy::options())
    }

    fn start_with(options: ProxyOptions) -> Self {
        let (source, target) = (RedisServer::start(), RedisServer::start());
        let scene = Copying::start_with(options, &source);
        write_keys(&mut scene.client(), KEYS, BYTES);
        let mut counter = Counter(scene.client(), 0);
        let id = scene.order(&target, "0-1023", json!({"keys_per_second": 200}));
        scene.work_until(id, has_copied, || counter.count());
        scene.control(id, "pause");
        Self { scene, source, target, id, counter }
    }

    fn resume_until_error(&mut self, text: &str) {
        self.scene.control(self.id, "resume");
        self.scene.wait_error(self.id, text, || self.counter.count());
    }

    /// Waits until the target has everything.
    fn finish(&mut self) -> Value {
        let report = self.scene.work_until(self.id, is_done, || self.counter.count());
        self.counter.count();
        check_slots_on(&mut self.scene.admin(), &self.target);
        check_keys(&mut self.scene.client(), KEYS, BYTES);
        assert_eq!((keys(&self.source), keys(&self.target)), (0, KEYS as u64 + 1));
        report
    }
}

#[test]
fn a_cancel_deletes_the_copy() {
    let Paused { source, target, scene, id, mut counter } = Paused::start();
    assert!(keys(&target) > 0);
    scene.control(id, "cancel");
    scene.work_until(id, |report| report["state"] == "cancelled", || counter.count());
    check_slots_on(&mut scene.admin(), &source);
    assert_eq!((keys(&source), keys(&target)), (KEYS as u64 + 1, 0));
    assert_eq!(source.calls("unlink"), 0);
}

#[test]
fn a_cancel_deletes_the_copy_although_its_first_attempt_fails() {
    let Paused { target, scene, id, source: _source, .. } = Paused::start();
    integration::log::note_fault();
    let mut client = target.client();
    client.command(&["ACL", "SETUSER", "default", "-scan"]);
    scene.control(id, "cancel");
    integration::wait_until("a deletion has failed", integration::DEADLINE, || {
        target.info("errorstats", "errorstat_NOPERM").ok_or(())
    });
    client.command(&["ACL", "SETUSER", "default", "+scan"]);
    wait_state(&mut scene.admin(), id, "cancelled");
    assert_eq!(keys(&target), 0);
}

#[test]
fn a_cancel_does_not_wait_for_a_dead_target() {
    let mut paused = Paused::start();
    paused.target.kill();
    paused.scene.control(paused.id, "cancel");
    let report = wait_state(&mut paused.scene.admin(), paused.id, "cancelled");
    assert!(report["warning"].to_string().contains("keeps stray keys of slots 0-1023"), "{report}");
    let list = run_slots(&[paused.scene.proxy.admin_addr()], &["status"]).stdout;
    assert!(String::from_utf8_lossy(&list).contains("keeps stray keys"), "{}", list.escape_ascii());
    paused.counter.count();
}

#[test]
fn a_copy_starts_again_after_its_target_has_restarted() {
    let mut paused = Paused::start();
    run(&mut paused.target.client(), ["SET outdated 1", "SAVE"]);
    paused.target.kill();
    paused.resume_until_error("cannot be reached");
    paused.target.restart();
    let report = paused.finish();
    assert_eq!(report["progress"]["keys_moved"], KEYS + 1, "{report}");
}

#[test]
fn the_source_is_only_cleaned_if_a_restarted_target_has_the_keys() {
    for is_saved in [false, true] {
        let mut paused = Paused::start_with(KeywayProxy::options());
        run(&mut paused.source.client(), ["ACL SETUSER default -unlink -del"]);
        paused.scene.control(paused.id, "resume");
        paused.scene.wait_error(paused.id, "NOPERM", || ());
        if is_saved {
            run(&mut paused.target.client(), ["SAVE"]);
        }
        paused.target.kill();
        paused.scene.wait_error(paused.id, "cannot be reached", || ());
        run(&mut paused.source.client(), ["ACL SETUSER default +@all"]);
        paused.target.restart();
        let report = wait_state(
            &mut paused.scene.admin(),
            paused.id,
            if is_saved { "done" } else { "incomplete" },
        );
        assert_eq!(keys(&paused.source), if is_saved { 0 } else { KEYS as u64 + 1 });
        assert_eq!(report["warning"].to_string().contains("the last copy"), !is_saved, "{report}");
    }
}

#[test]
fn a_target_that_hangs_delays_only_the_copy() {
    let mut paused = Paused::start();
    paused.target.freeze();
    paused.scene.control(paused.id, "resume");
    (0..200).for_each(|_| paused.counter.count());
    paused.target.thaw();
    paused.finish();
}

#[test]
fn a_copy_ends_before_its_target_is_full() {
    for policy in ["noeviction", "allkeys-lru"] {
        let mut paused = Paused::start();
        limit_memory(&paused.target, policy, 1 << 20);
        paused.resume_until_error("`maxmemory`");
        paused.scene.wait_error(paused.id, "do not fit", || paused.counter.count());
        assert_eq!((keys(&paused.target), evicted(&paused.target)), (0, 0));
        assert_eq!(paused.target.info("errorstats", "errorstat_OOM"), None);
    }
}

#[test]
fn short_changes_that_need_much_memory_do_not_fill_the_target() {
    for (policy, change) in
        [("allkeys-lru", "SETBIT {b}# 4000000 1"), ("noeviction", "COPY {b} {b}#")]
    {
        let mut paused = Paused::start();
        run(&mut paused.counter.0, ["SETBIT {b} 4000000 1"]);
        run(&mut paused.counter.0, (0..60).map(|n| change.replace('#', &n.to_string())));
        limit_memory(&paused.target, policy, 16 << 20);
        paused.resume_until_error("`maxmemory`");
        assert_eq!(evicted(&paused.target), 0);
        assert_eq!(paused.target.info("errorstats", "errorstat_OOM"), None);
    }
}

#[test]
fn a_spool_that_cannot_grow_ends_only_the_copy() {
    let mut paused = Paused::start();
    let proxy = paused.scene.proxy.running().process_id().to_string();
    let limited = Command::new("prlimit").args(["--pid", &proxy, "--fsize=1000000"]).status();
    assert!(limited.expect("run prlimit").success());
    let (mut client, large) = (paused.scene.client(), "x".repeat(1 << 20));
    paused.scene.wait_error(paused.id, "File too large", || {
        run(&mut client, [format!("SET large {large}"), "DEL large".to_owned()]);
    });
    paused.scene.control(paused.id, "resume");
    paused.finish();
}

#[test]
fn a_copy_starts_again_after_its_proxy_was_killed() {
    let mut paused = Paused::start();
    paused.scene.proxy.kill();
    // The first copy may have this key.
    run(&mut paused.source.client(), ["DEL key:0"]);
    run(&mut paused.target.client(), ["SET key:0 old", "SET deleted old"]);
    paused.scene.proxy.restart();
    paused.counter.0 = paused.scene.client();
    write_keys(&mut paused.scene.client(), 1, BYTES);
    paused.scene.control(paused.id, "resume");
    paused.finish();
}

#[test]
fn a_flush_of_either_server_starts_the_copy_again() {
    let mut paused = Paused::start();
    run(&mut paused.target.client(), ["FLUSHALL"]);
    paused.resume_until_error("has flushed a database");
    paused.scene.work_until(paused.id, has_copied, || ());
    paused.scene.control(paused.id, "pause");
    run(&mut paused.scene.client(), ["FLUSHALL", "SET new 1"]);
    paused.scene.control(paused.id, "resume");
    paused.scene.work_until(paused.id, is_done, || ());
    assert_eq!(keys(&paused.target), 1);
}

#[test]
fn a_key_that_differs_stops_the_switch() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let scene = Copying::start(&source);
    write_keys(&mut scene.client(), 20, 1);
    let id = scene.order(&target, "0-1023", json!({"keys_per_second": 20, "verify": "all"}));
    scene.work_until(id, has_copied, || ());
    scene.control(id, "pause");
    let copied = run(&mut target.client(), ["RANDOMKEY"]).lines().nth(1).unwrap().to_owned();
    run(&mut target.client(), [format!("APPEND {copied} x")]);
    scene.control(id, "resume");
    let report = wait_state(&mut scene.admin(), id, "done");
    assert_eq!(report["comparison"]["differences"][0]["key"], copied, "{report}");
    check_keys(&mut scene.client(), 20, 1);
}

#[test]
fn a_replica_gives_the_snapshot_and_one_of_the_target_confirms_it() {
    let [source, target] = [(); 2].map(|()| RedisServer::start());
    let [spare, mut confirming] =
        [&source, &target].map(|primary| RedisServer::options().replica_of(primary).start());
    let scene = Copying::start(&source);
    write_keys(&mut scene.client(), 20, 1);
    spare.wait_for_writes_of(&source);
    confirming.wait_for_writes_of(&target);
    confirming.freeze();
    let id = scene.order(&target, "0-1023", json!({}));
    let waits = |report: &Value| report["waits_for"].to_string().contains("until a replica");
    scene.work_until(id, waits, || ());
    check_slots_on(&mut scene.admin(), &source);
    confirming.thaw();
    wait_state(&mut scene.admin(), id, "done");
    assert_eq!(keys(&confirming), 20);
    let snapshots = [&source, &spare].map(|server| server.info("stats", "sync_full"));
    assert_eq!(snapshots, [Some("1".to_owned()), Some("1".to_owned())]);
}

#[test]
fn keys_move_one_by_one_from_a_source_that_refuses_sync() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    run(&mut source.client(), ["ACL SETUSER default -sync"]);
    let scene = Copying::start(&source);
    write_keys(&mut scene.client(), 20, 1);
    let (addr, proxies) = (target.addr().to_string(), [scene.proxy.admin_addr()]);
    let slots_move = |slots: &str, method: &str| {
        let output = run_slots(
            &proxies,
            &["move", "--slots", slots, "--to", &addr, "--method", method, "--wait"],
        );
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    };
    let (status, text) = slots_move("0-499", "copy");
    assert!(status == Some(1) && text.contains("`SYNC` is answered by `NOPERM"), "{text}");
    let (status, text) = slots_move("0-499", "auto");
    assert!(
        status == Some(0)
            && text.contains("keys move one by one, because the slots cannot be copied"),
        "{text}"
    );
    assert!(source.calls("migrate") > 0);
    run(&mut scene.client(), ["EVAL return(1) 1 key"]);
    let (status, text) = slots_move("500-1023", "auto");
    assert!(
        status == Some(1) && text.contains("`SYNC`") && text.contains("clients use scripts"),
        "{text}"
    );
    check_keys(&mut scene.client(), 20, 1);
}

#[test]
fn keys_move_one_by_one_if_the_source_cannot_make_a_snapshot() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let scene = Copying::start(&source);
    write_keys(&mut scene.client(), 20, 1);
    let id = scene.order(&target, "0-1023", json!({"keys_per_second": 20}));
    scene.work_until(id, has_copied, || ());
    run(&mut source.client(), ["ACL SETUSER default -sync", "CLIENT KILL TYPE replica"]);
    wait_until("the move has ended", DEADLINE, || {
        let report = report(&mut scene.admin(), id);
        if is_done(&report) && report["warning"].is_string() {
            Ok(())
        } else {
            Err(report.to_string())
        }
    });
    check_keys(&mut scene.client(), 20, 1);
    assert_eq!((keys(&source), keys(&target)), (0, 20));
}
