//! A copy ends although clients change keys that are too large to read them again, and needs little memory for them.

#![cfg(test)]

use integration::RedisServer;
use integration::moves::{wait_state, write_keys};
use integration::wait::let_pass;
use serde_json::{Value, json};

use crate::slot_copies::{Copying, is_done, run};
use crate::slot_copies_proof::snapshots;

/// Executes a command 200 times, with another value of 100 KB as `v`.
fn fill(server: &RedisServer, arguments: &str) {
    let script = format!(
        "for i = 1, 200 do local v = string.rep('x', 100000) .. i redis.call({arguments}) end"
    );
    assert_eq!(server.client().text(&["EVAL", &script, "0"]), "$-1\r\n");
}

/// A move of 20 MB whose snapshot takes two seconds.
fn order_slowly(scene: &Copying, target: &RedisServer) -> u64 {
    scene.order(target, "0-1023", json!({"bytes_per_second": 10 << 20}))
}

/// Sends requests while an attempt writes its snapshot, and lets them age.
fn send_during_attempt(
    scene: &Copying,
    source: &RedisServer,
    id: u64,
    attempt: &str,
    requests: &[&str],
) {
    let is_copying = |report: &Value| {
        report["batches"][0]["copy"]["phase"] == "copying" && snapshots(source) == attempt
    };
    scene.work_until(id, is_copying, || ());
    scene.control(id, "pause");
    run(&mut scene.client(), requests);
    let_pass(std::time::Duration::from_millis(200));
    scene.control(id, "resume");
}

#[test]
fn a_queue_and_a_hash_of_20_mb_need_one_snapshot() {
    let (source, target) =
        (RedisServer::options().redis8().start(), RedisServer::options().redis7().start());
    fill(&source, "'RPUSH', '{q}jobs', v");
    fill(&source, "'HSET', 'hash', i, v");
    let scene = Copying::start(&source);
    let (mut client, mut rounds) = (scene.client(), 0);
    let id = scene.order(&target, "0-1023", json!({}));
    scene.work_until(id, is_done, || {
        rounds += 1;
        run(
            &mut client,
            [
                "RPUSH {q}jobs 1 2",
                "RPOPLPUSH {q}jobs {q}work",
                "EXPIRE {q}work 3600",
                "LPOP {q}work",
            ],
        );
        run(
            &mut client,
            ["RPOPLPUSH {q}jobs {q}work", "RPOPLPUSH {q}work {q}jobs", "HINCRBYFLOAT hash sum 1"],
        );
    });
    assert_eq!(
        run(&mut client, ["LLEN {q}jobs", "HINCRBY hash sum 200"]),
        format!(":{}\r\n", 200 + rounds).repeat(2)
    );
    assert_eq!((snapshots(&source).as_str(), source.calls("dump")), ("1", 0));
}

#[test]
fn the_second_attempt_keeps_a_key_from_expiring_that_feeds_a_large_one() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    fill(&source, "'RPUSH', '{q}jobs', v");
    let scene = Copying::start(&source);
    let id = order_slowly(&scene, &target);
    for attempt in ["1", "2"] {
        let requests =
            "MULTI;RPUSH {q}work:# job;PEXPIRE {q}work:# 100;RPOPLPUSH {q}work:# {q}jobs;EXEC"
                .replace('#', attempt);
        send_during_attempt(&scene, &source, id, attempt, &Vec::from_iter(requests.split(';')));
    }
    wait_state(&mut scene.admin(), id, "done");
    assert_eq!(
        [run(&mut target.client(), ["LLEN {q}jobs"]), snapshots(&source)],
        [":202\r\n", "2"]
    );
}

#[test]
fn a_copy_that_fails_twice_in_the_same_way_waits_for_an_operator() {
    let (source, target) =
        (RedisServer::options().redis8().start(), RedisServer::options().redis7().start());
    fill(&source, "'XADD', 'events', i, 'field', v");
    let scene = Copying::start(&source);
    let id = order_slowly(&scene, &target);
    for attempt in ["1", "2"] {
        send_during_attempt(
            &scene,
            &source,
            id,
            attempt,
            &[&format!("XDELEX events IDS 1 {attempt}")],
        );
    }
    let is_stopped =
        |_: &Value| scene.proxy.running().log().text().matches("has failed twice").count() > 2;
    let error = scene.work_until(id, is_stopped, || ())["error"].to_string();
    assert!(
        error.contains("`XDELEX` on the key `events`") && error.contains("slots resume"),
        "{error}"
    );
    assert_eq!(snapshots(&source), "2");

    scene.control(id, "resume");
    wait_state(&mut scene.admin(), id, "done");
    assert_eq!(run(&mut target.client(), ["XLEN events"]), ":198\r\n");
}

#[test]
fn large_strings_need_no_spare_memory() {
    let (source, target) = (RedisServer::start(), RedisServer::start());
    write_keys(&mut source.client(), 10, 300_000);
    run(&mut source.client(), ["SETBIT seen 2147483647 1", "SETRANGE seen 99999999 text"]);
    let read = |server: &RedisServer| {
        run(
            &mut server.client(),
            ["MEMORY USAGE key:0", "MEMORY USAGE seen", "BITCOUNT seen", "BITPOS seen 1"],
        )
    };
    let (expected, scene) = (read(&source), Copying::start(&source));
    wait_state(
        &mut scene.admin(),
        scene.order(&target, "0-1023", json!({"verify": "all"})),
        "done",
    );

    assert_eq!(read(&target), expected);
    assert!(scene.proxy.running().memory_bytes("VmHWM") < 200 << 20);
}
