//! A copy is compared with the primary of its source, and its clean-up needs a living target.

#![cfg(test)]

use integration::moves::{check_keys, keys, wait_state, write_keys};
use integration::{DEADLINE, RedisServer, wait_until};
use serde_json::{Value, json};

use crate::slot_copies::{Copying, has_copied, is_done, run};

pub(crate) fn snapshots(server: &RedisServer) -> String {
    server.info("stats", "sync_full").unwrap()
}

pub(crate) fn with_debug() -> RedisServer {
    RedisServer::options().option("enable-debug-command", "local").start()
}

#[test]
fn a_replica_with_other_keys_is_replaced_by_its_primary() {
    for change in ["DEL key:7", "SELECT 3;FLUSHDB", "SELECT 5;SET surplus 1"] {
        let (source, target) = (RedisServer::start(), RedisServer::start());
        let mut replica = RedisServer::options().replica_of(&source).start();
        let scene = Copying::start(&source);
        write_keys(&mut scene.client(), 20, 1);
        run(&mut scene.client(), ["SELECT 3", "SET other 1"]);
        replica.wait_for_writes_of(&source);
        replica.configure("replica-read-only", "no");
        run(&mut replica.client(), change.split(';'));
        replica.configure("replica-read-only", "yes");

        let id = scene.order(&target, "0-1023", json!({"verify": "none"}));
        wait_state(&mut scene.admin(), id, "done");

        check_keys(&mut scene.client(), 20, 1);
        assert_eq!(keys(&target), 21, "{change}");
        assert_eq!([&replica, &source].map(snapshots), ["1", "2"], "{change}");
    }
}

#[test]
fn libraries_that_change_before_the_fork_arrive() {
    let source = RedisServer::options().option("repl-diskless-sync-delay", "100").start();
    let (target, scene) = (RedisServer::start(), Copying::start(&source));
    let load = |name: &str, result: u8| {
        let code = format!(
            "#!lua name={name}\nredis.register_function('{name}', function() return {result} end)"
        );
        assert!(scene.client().text(&["FUNCTION", "LOAD", "REPLACE", &code]).starts_with('$'));
    };
    load("replaced", 1);
    load("deleted", 1);
    let id = scene.order(&target, "0-1023", json!({}));
    scene.work_until(id, |_| snapshots(&source) == "1", || ());
    load("replaced", 2);
    load("added", 3);
    run(&mut scene.client(), ["FUNCTION DELETE deleted"]);
    run(&mut source.client(), ["CONFIG SET repl-diskless-sync-delay 0"]);
    wait_state(&mut scene.admin(), id, "done");

    let results = ["replaced", "added", "deleted"]
        .map(|name| scene.client().text(&["FCALL", name, "1", "key"]));
    assert_eq!(results, [":2\r\n", ":3\r\n", "-ERR Function not found\r\n"]);
}

#[test]
fn subscribers_learn_of_keys_that_expire_during_a_copy() {
    let (source, target) = (with_debug(), RedisServer::start());
    run(
        &mut source.client(),
        ["CONFIG SET notify-keyspace-events Ex", "DEBUG SET-ACTIVE-EXPIRE 0"],
    );
    let scene = Copying::start(&source);
    let mut subscriber = scene.client();
    run(&mut subscriber, ["SUBSCRIBE __keyevent@0__:expired"]);
    write_keys(&mut scene.client(), 20, 1);
    let id = scene.order(&target, "0-1023", json!({"keys_per_second": 10, "verify": "none"}));
    scene.work_until(id, has_copied, || ());
    scene.control(id, "pause");
    run(&mut scene.client(), (0..100).map(|number| format!("SET timer:{number} 1 PX 20")));
    scene.control(id, "resume");
    wait_state(&mut scene.admin(), id, "done");

    assert_eq!(
        String::from_utf8_lossy(&subscriber.read_replies(100)).matches("timer:").count(),
        100
    );
}

#[test]
fn the_switch_waits_for_every_replica_that_is_behind() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let replicas = [(); 2].map(|()| RedisServer::options().replica_of(&target).start());
    let scene = Copying::start(&source);
    write_keys(&mut scene.client(), 20, 1);
    run(&mut replicas[1].client(), ["CLIENT PAUSE 100000 WRITE"]);
    let id = scene.order(&target, "0-1023", json!({}));
    let waits = |report: &Value| {
        report["waits_for"].to_string().contains(&format!("{} has the copy", replicas[1].addr()))
    };
    scene.work_until(id, waits, || ());
    run(&mut replicas[1].client(), ["CLIENT UNPAUSE"]);
    scene.work_until(id, is_done, || ());
    assert_eq!(keys(&replicas[1]), 20);
}

#[test]
fn a_clean_up_stops_with_its_target_and_distrusts_an_older_snapshot() {
    let (source, mut target) = (with_debug(), RedisServer::start());
    run(&mut source.client(), ["DEBUG POPULATE 5000", "ACL SETUSER default -unlink -del"]);
    let mut scene = Copying::start(&source);
    let id = scene.order(&target, "0-1023", json!({}));
    scene.wait_error(id, "NOPERM", || ());
    // This snapshot has all keys, but not their last values.
    run(
        &mut target.client(),
        (0..100).map(|number| format!("SET key:{number} old")).chain(["SAVE".to_owned()]),
    );
    run(&mut source.client(), ["CLIENT PAUSE 100000 WRITE", "ACL SETUSER default +@all"]);
    wait_until("the first batch waits", DEADLINE, || {
        source.info("clients", "blocked_clients").filter(|it| it == "1").ok_or(())
    });
    target.kill();
    run(&mut source.client(), ["CLIENT UNPAUSE"]);
    scene.wait_error(id, "cannot be reached", || ());
    let left = keys(&source);
    assert!(left > 3500, "{left}");

    target.restart();
    wait_state(&mut scene.admin(), id, "incomplete");
    scene.proxy.stop();
    scene.proxy.restart();
    let report = wait_state(&mut scene.admin(), id, "incomplete");
    assert!(report["warning"].to_string().contains("has no equal copy of the key"), "{report}");
    assert_eq!(keys(&source), left);
}

/// A server that loads its data accepts messages, but does not replicate them.
#[test]
fn a_marker_that_never_arrives_ends_the_attempt() {
    let (source, target) = (with_debug(), RedisServer::start());
    let mut replica = RedisServer::options().replica_of(&target).start();
    run(
        &mut source.client(),
        [
            "DEBUG POPULATE 2000",
            "CONFIG SET key-load-delay 1000 loading-process-events-interval-bytes 1024",
        ],
    );
    replica.wait_for_writes_of(&target);
    replica.freeze();
    let scene = Copying::start(&source);
    let id = scene.order(&target, "0-1023", json!({}));
    scene.work_until(id, |report| report["waits_for"].is_string(), || ());
    run(&mut source.client(), ["DEBUG RELOAD"]);
    replica.thaw();
    wait_state(&mut scene.admin(), id, "done");
    assert_eq!(keys(&target), 2000);
}

#[test]
fn a_change_of_a_vector_set_that_is_not_replicated_arrives() {
    let [source, target] = [(); 2].map(|()| RedisServer::options().redis8().start());
    let scene = Copying::start(&source);
    write_keys(&mut scene.client(), 20, 1);
    run(&mut scene.client(), ["VADD vectors VALUES 2 1 1 element SETATTR 1"]);
    let id = scene.order(&target, "0-1023", json!({"keys_per_second": 10}));
    scene.work_until(id, has_copied, || ());
    run(&mut scene.client(), ["VADD vectors VALUES 2 1 2 element SETATTR 2"]);
    wait_state(&mut scene.admin(), id, "done");
    assert_eq!(run(&mut scene.client(), ["VGETATTR vectors element"]), "$1\r\n2\r\n");
}

#[test]
fn slots_do_not_leave_libraries_behind_that_cannot_be_read() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    let load = [
        "FUNCTION",
        "LOAD",
        "#!lua name=one\nredis.register_function('one', function() return 1 end)",
    ];
    source.client().command(&load);
    run(&mut source.client(), ["ACL SETUSER default -function"]);
    let scene = Copying::start_with(
        integration::KeywayProxy::options().allow_log("cannot list functions"),
        &source,
    );
    let id = scene.order(&target, "0-1023", json!({}));
    scene.wait_error(id, "permit FUNCTION, or copy them yourself", || ());
    target.client().command(&load);
    wait_state(&mut scene.admin(), id, "done");
}
