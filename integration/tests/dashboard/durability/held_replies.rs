//! A job that a server has taken reaches its client, while the reply waits for a replica.

use integration::{DEADLINE, KeywayProxy, RawClient, wait_until};

use super::scene::{Scene, ask, tagged};

const LARGE_JOB_BYTES: usize = 1 << 20;

/// Starts workers that wait for one job each. Then the replica stalls, and the primary gives them their jobs.
fn take_jobs(scene: &mut Scene, count: usize, bytes: usize) -> Vec<RawClient> {
    let workers = (0..count).map(|_| scene.send("BLPOP {x}jobs 0")).collect();
    wait_until("the workers wait", DEADLINE, || {
        let blocked = scene.servers[0].info("clients", "blocked_clients");
        (blocked == Some(count.to_string())).then_some(()).ok_or(blocked)
    });
    scene.servers[1].freeze();
    let script = format!(
        "local job = string.rep('j', {bytes}) for _ = 1, {count} do redis.call('rpush', KEYS[1], job) end"
    );
    scene.servers[0].client().command(&["EVAL", &script, "1", &tagged("{x}jobs")]);
    workers
}

fn delivered(workers: &mut [RawClient]) -> usize {
    workers.iter_mut().map(RawClient::read_reply).filter(|reply| reply.ends_with(b"j\r\n")).count()
}

#[test]
fn a_full_gate_delays_new_writes_to_its_group_and_discards_no_job() {
    let mut scene = Scene::with("on", "10m", KeywayProxy::options().workers(1));
    let mut workers = take_jobs(&mut scene, 70, LARGE_JOB_BYTES);
    wait_until("the proxy holds the jobs", DEADLINE, || {
        let info = scene.ask("INFO");
        let held = info
            .lines()
            .find_map(|line| line.strip_prefix("clients_buffered_bytes:")?.parse().ok());
        (held >= Some(70 * LARGE_JOB_BYTES)).then_some(()).ok_or(held)
    });
    let mut later =
        ["PING;INCR {x}old;GET {x}old", "MULTI;INCR {x}new;EXEC"].map(|lines| scene.send(lines));
    later.iter_mut().for_each(|client| drop(client.read_reply()));
    assert_eq!(["INCR {y}other", "GET {x}old"].map(|line| scene.ask(line)), [":1", "$1\r\n1"]);
    assert_eq!(ask(scene.servers[0].client(), "EXISTS {x}new"), ":0");
    scene.servers[1].thaw();
    assert_eq!(delivered(&mut workers), 70);
    assert_eq!(later[0].read_replies(2), b":2\r\n$1\r\n2\r\n");
    assert_eq!(later[1].read_replies(2), b"+QUEUED\r\n*1\r\n:1\r\n");
}

#[test]
fn a_reply_above_the_memory_limit_of_the_proxy_is_logged() {
    let message = "the reply to an executed write was discarded: it exceeds a limit";
    let options = KeywayProxy::options()
        .config("proxy_max_offheap_size = '4mb'")
        .config("session_request_bytes_max = '4mb'")
        .allow_log(message);
    let mut scene = Scene::with("on", "10m", options);
    let _workers = take_jobs(&mut scene, 10, LARGE_JOB_BYTES);
    scene.proxy.wait_logged(message);
    // The proxy would wait for the other replies when it stops.
    scene.servers[1].thaw();
}

#[test]
fn a_write_that_has_died_with_its_primary_fails_without_a_failover() {
    let options =
        KeywayProxy::options().config("backend_recv_timeout = '10m'\nfill_timeout = '11m'");
    let mut scene = Scene::with("on", "10m", options);
    ask(scene.servers[1].client(), "CONFIG SET masterauth wrong");
    ask(scene.servers[0].client(), "CLIENT KILL TYPE replica");
    let mut writer = scene.send("INCR {x}new");
    wait_until("the primary has the write", DEADLINE, || {
        (scene.ask("EXISTS {x}new") == ":1").then_some(()).ok_or(())
    });
    scene.servers[0].kill();
    assert!(writer.read_reply().ends_with(b"may have been executed\r\n"));
}

#[test]
fn a_held_job_outlasts_the_recovery_of_a_lost_store() {
    let dir = tempfile::TempDir::new().unwrap();
    let options =
        KeywayProxy::options().config("backend_recv_timeout = '10m'\nfill_timeout = '11m'");
    let mut scene = Scene::with("on", "10m", options);
    let mut workers = take_jobs(&mut scene, 1, 10);
    recover_lost_store(&mut scene, dir.path());
    assert_eq!(delivered(&mut workers), 1);
}

#[test]
fn strict_refuses_no_write_after_the_recovery_of_a_lost_store() {
    let dir = tempfile::TempDir::new().unwrap();
    let mut scene = Scene::start("strict", "10m", "");
    recover_lost_store(&mut scene, dir.path());
    assert_eq!(scene.ask("INCR {x}count"), ":1");
    scene.wait_in_sync(1);
}

/// Replaces the dashboard by one with this empty directory, which takes the state of the proxy.
fn recover_lost_store(scene: &mut Scene, dir: &std::path::Path) {
    scene.dashboard.kill();
    scene.dashboard = integration::KeywayDashboard::with_failover(dir, None, &[]);
    let order = serde_json::json!({"order": "add_proxy", "addr": scene.proxy.admin_addr(), "is_new": false});
    scene.dashboard.order(&order).unwrap_err();
    wait_until("the product is recovered", DEADLINE, || {
        scene.dashboard.order(&serde_json::json!({"order": "recover"}))
    });
}

/// The limit is far above the time in which the replica leaves.
fn scene_for_a_stop() -> Scene {
    Scene::start("on", "5s", "shutdown_timeout = '1m'")
}

#[test]
fn a_stopping_proxy_delivers_its_jobs_when_the_replica_has_left() {
    let mut scene = scene_for_a_stop();
    let mut workers = take_jobs(&mut scene, 6, 1);
    scene.proxy.request_stop();
    assert_eq!(delivered(&mut workers), 6);
    drop(workers);
    assert!(scene.proxy.wait_exit(DEADLINE).success());
}

#[test]
fn a_replaced_proxy_delivers_its_jobs_and_hands_their_workers_over() {
    let mut scene = scene_for_a_stop();
    let mut workers = take_jobs(&mut scene, 6, 1);
    let _new = scene.options.clone().argument("--replace").start();
    assert_eq!(delivered(&mut workers), 6);
    assert!(scene.proxy.wait_exit(DEADLINE).success());
    workers.iter_mut().for_each(|worker| assert_eq!(worker.text(&["PING"]), "+PONG\r\n"));
}

#[test]
fn a_slot_update_waits_for_the_jobs_of_a_replaced_proxy() {
    let mut scene = scene_for_a_stop();
    let mut workers = take_jobs(&mut scene, 6, 1);
    let _new = scene.options.clone().argument("--replace").start();
    scene.dashboard.expect(&serde_json::json!({"order": "resend", "group": 2}));
    assert_eq!(delivered(&mut workers), 6);
    assert!(scene.proxy.wait_exit(DEADLINE).success());
}

#[test]
fn release_e8050745_only_takes_over_while_no_replica_stalls() {
    let options = KeywayProxy::options().allow_log("the proxy was not replaced");
    let mut scene = Scene::with("on", "10m", options);
    let mut workers = take_jobs(&mut scene, 2, 1);
    let addr = scene.proxy.addr();
    let begin = || {
        let mut link = integration::hand_over::Link::connect(addr);
        link.send(r#"{"Begin":{"version":"0.3.0","format":1,"format_max":4}}"#);
        link.receive().unwrap().0
    };
    assert!(begin()["Refused"].to_string().contains("replies wait for the replica"));
    scene.servers[1].thaw();
    assert_eq!(delivered(&mut workers), 2);
    wait_until("the sockets are offered", DEADLINE, || begin().get("Offer").map(drop).ok_or(()));
}

#[test]
fn a_job_is_delivered_when_the_replica_has_it_under_a_new_replication_id() {
    let mut scene = Scene::start("on", "10m", "");
    // So the replica stays in its set.
    scene.dashboard.freeze();
    ask(scene.servers[1].client(), "REPLICAOF NO ONE");
    let questions = scene.servers[1].calls("info");
    let mut worker = scene.send("LPOP {x}list");
    wait_until("the reply waits for the replica", DEADLINE, || {
        let exists = ask(scene.servers[0].client(), "EXISTS {x}list");
        (exists == ":0" && scene.servers[1].calls("info") > questions + 50).then_some(()).ok_or(())
    });
    let mut primary = scene.servers[0].client();
    primary.send("REPLICAOF 127.0.0.1 0\r\nREPLICAOF NO ONE\r\n");
    assert_eq!(primary.read_replies(2), b"+OK\r\n+OK\r\n");
    ask(
        scene.servers[1].client(),
        &format!("REPLICAOF 127.0.0.1 {}", scene.servers[0].addr().port()),
    );
    assert_eq!(worker.read_reply(), b"$3\r\njob\r\n");
    scene.dashboard.thaw();
}
