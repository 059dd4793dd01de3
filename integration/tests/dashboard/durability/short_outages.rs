//! A process that has ended is replaced without the timer, and new requests wait for that.
//!
//! The timer takes ten minutes here, so each failover is an early one. A suspended dashboard makes an outage last.

use std::time::Duration;

use integration::log::note_fault;
use integration::redis_server::RedisOptions;
use integration::wait::let_pass;
use integration::{AdminClient, DEADLINE, KeywayProxy, RawClient, RedisServer, wait_until};
use serde_json::json;

use super::scene::{Scene, ask, tagged};

pub(super) const NO_TIMER: (&str, &str) = ("KEYWAY_DASHBOARD_FAILOVER_AFTER", "10m");
pub(super) const EARLY: (&str, &str) = ("KEYWAY_DASHBOARD_FAILOVER_EARLY", "on");
pub(super) const LONG_HOLD: (&str, &str) = ("KEYWAY_DASHBOARD_FAILOVER_HOLD", "10s");

/// Longer than an early failover takes.
const EARLY_TIME: Duration = Duration::from_secs(2);

/// A client that waits so long before it closes its connection has given up.
const PATIENCE: Duration = Duration::from_millis(300);

pub(super) const NOT_SENT: &str = "-ERR backend is down, the request was not sent";

pub(super) fn start_with(mode: &str, variables: &[(&str, &str)], server: RedisOptions) -> Scene {
    note_fault();
    let options = KeywayProxy::options().workers(2);
    let scene = Scene::with_variables(mode, variables, options, [server.clone(), server]);
    wait_holds(&scene, &scene.proxy);
    scene
}

pub(super) fn start(mode: &str) -> Scene {
    start_with(mode, &[NO_TIMER, EARLY, LONG_HOLD], RedisServer::options())
}

/// Waits until a proxy would hold the requests for the first primary.
pub(super) fn wait_holds(scene: &Scene, proxy: &KeywayProxy) {
    wait_until("the primary has a successor", DEADLINE, || {
        let log = proxy.log().text();
        let last = log.lines().rfind(|line| line.contains("will wait for its failover"));
        last.filter(|line| line.contains(&scene.servers[0].addr().to_string())).map(drop).ok_or(())
    });
    // Two clients in a row use both workers.
    [proxy.client(), proxy.client()]
        .into_iter()
        .for_each(|client| drop(ask(client, "SET {x}old 1")));
}

/// Kills the first primary, and waits until the proxy has noticed that.
pub(super) fn kill(scene: &mut Scene) {
    scene.servers[0].kill();
    let addr = scene.servers[0].addr().to_string();
    wait_until("both workers have lost the primary", DEADLINE, || {
        let log = scene.proxy.log().text();
        let lines = log.lines().filter(|it| it.contains("backend is down") && it.contains(&addr));
        (lines.count() >= 2).then_some(()).ok_or(())
    });
}

pub(super) fn wait_parked(scene: &Scene, count: u64) {
    let mut admin = AdminClient::connect(scene.proxy.admin_addr(), "");
    wait_until("the requests are held", DEADLINE, || {
        let parked = admin.get("/keyway/stats").json()["requests_parked"].clone();
        (parked.as_u64() >= Some(count)).then_some(()).ok_or(parked)
    });
}

pub(super) fn replies(client: &mut RawClient, count: usize) -> String {
    String::from_utf8(client.read_replies(count)).unwrap().replace("\r\n", " ")
}

pub(super) fn wait_primary(scene: &Scene, server: usize) {
    let addr = json!(scene.servers[server].addr());
    scene.wait("it is the primary", |it| it["groups"][0]["servers"][0]["addr"] == addr);
}

#[test]
fn a_replica_serves_reads_meanwhile_unless_they_would_overtake_a_held_write() {
    let mut scene = start("on");
    scene.dashboard.expect(&json!({"order": "set_replica_reads", "is_enabled": true}));
    let mut client = scene.proxy.client();
    wait_until("the replica serves reads", DEADLINE, || {
        client.text(&["STRLEN", &tagged("{x}old")]);
        (scene.servers[1].calls("strlen") > 0).then_some(()).ok_or(())
    });
    scene.dashboard.freeze();
    kill(&mut scene);
    client.send(tagged("GET {x}old\r\nINCR {x}old\r\nGET {x}old\r\n"));
    assert_eq!(replies(&mut client, 1), "$1 1 ");
    wait_parked(&scene, 2);
    scene.dashboard.thaw();
    assert_eq!(replies(&mut client, 2), ":2 $1 2 ");
}

/// Some clients give up while requests are held, and one never meant to wait.
fn check_abandoned_writes(scene: &mut Scene, release: impl FnOnce(&mut Scene)) {
    let waiting =
        ["SET {x}1 late", "MULTI;SET {x}2 late;EXEC", "SELECT 0;MULTI;PING;SET {x}3 late;EXEC"];
    let mut waiting = waiting.map(|lines| scene.send(lines));
    let pipelines = [
        "GET {x}old;MULTI;SET {x}5 late;EXEC",
        "MULTI;SET {x}5 late;EXEC;MULTI;SET {x}5 late;EXEC;SET {x}5 late",
        "SET {x}6 late;WAIT 1 0",
        "SET {x}7 late;BLPOP {x}none 0",
    ];
    let mut pipelines = pipelines.map(|lines| scene.send(lines));
    let (mut hasty, mut slow) = (scene.send("SET {x}4 meant"), scene.send("SET {x}8 meant"));
    hasty.close_write();
    let muted = ["CLIENT REPLY OFF;INCR {x}off", "CLIENT REPLY SKIP;INCR {x}skip"];
    let muted = muted.map(|lines| scene.send(lines));
    let_pass(PATIENCE);
    drop(muted);
    waiting.iter_mut().chain(&mut pipelines).for_each(RawClient::close_write);
    slow.send(tagged("SET {y}8 meant\r\n"));
    slow.close_write();
    let_pass(PATIENCE);
    release(scene);
    assert_eq!(hasty.read_to_close(), b"+OK\r\n");
    for mut client in waiting {
        let text = String::from_utf8(client.read_to_close()).unwrap();
        assert!(text.contains("was not executed"), "{text}");
    }
    assert_eq!(slow.read_to_close(), b"+OK\r\n+OK\r\n");
    pipelines.iter_mut().for_each(|client| drop(client.read_to_close()));
    for key in [1, 2, 3, 5, 6, 7] {
        assert_eq!(scene.ask(&format!("EXISTS {{x}}{key}")), ":0", "{key}");
    }
    for key in ["{x}off", "{x}skip"] {
        wait_until("a muted write is executed once", DEADLINE, || {
            let reply = scene.ask(&format!("GET {key}"));
            if reply == "$1\r\n1" { Ok(()) } else { Err(reply) }
        });
    }
    let stats = AdminClient::connect(scene.proxy.admin_addr(), "").get("/keyway/stats").json();
    assert!(stats["abandoned_requests_total"].as_u64() >= Some(3), "{stats}");
}

#[test]
fn a_write_whose_client_has_given_up_is_not_sent_after_a_failover() {
    let mut scene = start("on");
    scene.dashboard.freeze();
    kill(&mut scene);
    check_abandoned_writes(&mut scene, |scene| scene.dashboard.thaw());
}

/// The transaction is on its way when the primary hangs, and begins again with the successor.
#[test]
fn a_transaction_whose_client_has_given_up_is_not_sent_in_its_second_attempt() {
    let timer = ("KEYWAY_DASHBOARD_FAILOVER_AFTER", "3s");
    let mut scene = start_with("on", &[timer, LONG_HOLD], RedisServer::options());
    scene.servers[0].freeze();
    let mut client = scene.send("MULTI;PING;SET {x}late 1;EXEC");
    let_pass(PATIENCE);
    client.close_write();
    wait_primary(&scene, 1);
    client.read_to_close();
    assert_eq!(scene.ask("EXISTS {x}late"), ":0");
}

#[test]
fn nor_is_it_after_a_planned_promotion() {
    let timeout = ("KEYWAY_DASHBOARD_PROMOTION_TIMEOUT", "20s");
    let mut scene = start_with("off", &[NO_TIMER, timeout], RedisServer::options());
    // The replica answers, but executes nothing.
    assert_eq!(ask(scene.servers[1].client(), "CLIENT PAUSE 60000 WRITE"), "+OK");
    assert_eq!(scene.ask("SET {x}old 2"), "+OK");
    let mut command = integration::proxy::command(scene.dir.path());
    let dashboard = format!("--dashboard={}", scene.dashboard.addr());
    command.args(["admin", &dashboard, "promote", &scene.servers[1].addr().to_string()]);
    let promotion = std::thread::spawn(move || command.output().unwrap());
    let mut admin = AdminClient::connect(scene.proxy.admin_addr(), "");
    wait_until("the slots are locked", DEADLINE, || {
        (admin.slots()[0]["locked"] == true).then_some(()).ok_or(())
    });
    check_abandoned_writes(&mut scene, |scene| {
        drop(ask(scene.servers[1].client(), "CLIENT UNPAUSE"));
    });
    assert!(promotion.join().unwrap().status.success());
}

#[test]
fn a_long_timer_is_kept_and_the_hold_has_one_deadline() {
    let mut scene = start_with("on", &[NO_TIMER], RedisServer::options());
    kill(&mut scene);
    let mut clients = [scene.proxy.client(), scene.proxy.client()];
    let_pass(EARLY_TIME);
    // Each would take another second.
    for _ in 0..100 {
        clients.iter_mut().for_each(|client| {
            assert_eq!(client.text(&["SET", &tagged("{x}a"), "1"]).trim_end(), NOT_SENT);
        });
    }
    wait_primary(&scene, 0);
}

#[test]
fn without_a_successor_nothing_is_held_and_the_last_replica_leaves_at_once() {
    let mut scene = start("strict");
    scene.servers[1].kill();
    scene.wait_problem("group 1 has no in-sync replica");
    wait_until("writes are refused", DEADLINE, || {
        Some(scene.ask("SET {x}a 1")).filter(|reply| reply.starts_with("-NOREPLICAS")).ok_or(())
    });
    let addr = scene.servers[0].addr().to_string();
    wait_until("the primary has no successor", DEADLINE, || {
        let log = scene.proxy.log().text();
        log.lines()
            .rfind(|line| line.contains("will wait for its failover"))
            .filter(|line| !line.contains(&addr))
            .map(drop)
            .ok_or(())
    });
    kill(&mut scene);
    assert_eq!(
        ask(scene.proxy.client().with_deadline(Duration::from_secs(8)), "GET {x}a"),
        NOT_SENT
    );
}

#[test]
fn without_durability_a_primary_with_a_file_gets_the_time_to_restart() {
    let server = RedisServer::options().option("appendonly", "yes");
    let mut scene = start_with("off", &[NO_TIMER, EARLY, LONG_HOLD], server);
    scene.cut_replica();
    assert_eq!(scene.ask("INCR {x}old"), ":2");
    kill(&mut scene);
    let mut client = scene.send("INCR {x}old");
    let_pass(EARLY_TIME);
    scene.servers[0].restart();
    assert_eq!(replies(&mut client, 1), ":3 ");
    wait_primary(&scene, 0);
}

#[test]
fn so_does_one_that_saves_a_snapshot_when_it_stops() {
    let server = RedisServer::options().option("save", "3600 1");
    let mut scene = start_with("off", &[NO_TIMER, EARLY, LONG_HOLD], server);
    scene.servers[0].request_stop();
    let_pass(EARLY_TIME);
    wait_primary(&scene, 0);
}

#[test]
fn a_hot_restart_waits_for_held_requests() {
    let mut scene = start("on");
    scene.dashboard.freeze();
    kill(&mut scene);
    let mut client = scene.send("INCR {x}old");
    wait_parked(&scene, 1);
    let options = scene.options.clone().argument("--replace");
    let _new = std::thread::scope(|scope| {
        let new = scope.spawn(|| options.start());
        scene.proxy.log().wait_for("a new process prepares");
        let_pass(PATIENCE);
        scene.dashboard.thaw();
        new.join().unwrap()
    });
    assert_eq!(replies(&mut client, 1), ":2 ");
    assert!(scene.proxy.wait_exit(DEADLINE).success());
}

#[test]
fn without_a_file_it_is_replaced_when_it_has_stopped_in_order() {
    let mut scene = start("off");
    assert!(
        scene
            .dashboard
            .expect(&json!({"order": "drill", "group": 1}))
            .to_string()
            .contains("up to 1s after a crash, 604s after a hang")
    );
    assert_eq!(scene.ask("INCR {x}old"), ":2");
    scene.servers[0].request_stop();
    wait_primary(&scene, 1);
    assert_eq!(scene.served("INCR {x}old"), ":3");
}

/// The child of BGSAVE has the connection of the replica until it ends.
#[test]
fn a_primary_that_is_killed_while_it_saves_is_replaced_when_its_child_has_ended() {
    let mut scene = start("on");
    for line in ["CONFIG SET rdb-key-save-delay 500000", "BGSAVE"] {
        assert!(ask(scene.servers[0].client(), line).starts_with('+'));
    }
    scene.servers[0].kill();
    wait_primary(&scene, 1);
    assert_eq!(scene.served("INCR {x}old"), ":2");
}

#[test]
fn a_subscriber_of_any_proxy_gets_each_message_that_the_new_primary_has_acknowledged() {
    let mut scene = start("on");
    let other = crate::scene::proxy_of(&scene.dashboard);
    scene.wait("both proxies are online", |it| it["proxies"][1]["is_online"] == true);
    let channel = tagged("{x}news");
    let mut subscribers = [scene.proxy.client(), other.client()];
    subscribers.iter_mut().for_each(|client| drop(client.command(&["SUBSCRIBE", &channel])));
    let mut publishers = [scene.proxy.client(), other.client()];
    scene.servers[0].kill();
    let (mut number, mut sent) = (0, Vec::new());
    wait_until("messages are acknowledged", DEADLINE, || {
        for _ in 0..100 {
            number += 1;
            if publishers[number % 2]
                .text(&["PUBLISH", &channel, &format!("m{number}")])
                .starts_with(':')
            {
                sent.push(format!("m{number} "));
            }
        }
        (sent.len() > 100).then_some(()).ok_or(())
    });
    for subscriber in &mut subscribers {
        sent.iter()
            .for_each(|message| assert!(replies(subscriber, 1).ends_with(message), "{message}"));
    }
}

#[test]
fn the_pause_only_stops_a_group_that_flaps() {
    let variables = [NO_TIMER, EARLY, ("KEYWAY_DASHBOARD_FAILOVER_PAUSE", "10m")];
    let server = RedisServer::options().option("repl-diskless-sync-delay", "0");
    let mut scene = start_with("on", &variables, server);
    for old in [0, 1, 0] {
        scene.servers[old].kill();
        wait_primary(&scene, 1 - old);
        scene.wait_problem("group 1 has no in-sync replica");
        scene.servers[old].restart();
        scene.wait_in_sync(old);
    }
    let text = scene.dashboard.expect(&json!({"order": "drill", "group": 1})).to_string();
    assert!(text.contains("the last failover of the group is too recent"), "{text}");
}

mod smoke {
    use super::*;

    #[test]
    fn requests_of_all_kinds_wait_for_the_new_primary_in_their_order() {
        let mut scene = start("on");
        let (mut blocked, mut watching) = (scene.send("BLPOP {x}none 0"), scene.send("WATCH {x}w"));
        assert_eq!(replies(&mut watching, 1), "+OK ");
        wait_until("the pop is blocked", DEADLINE, || {
            scene.servers[0].info("clients", "blocked_clients").filter(|it| it == "1").ok_or(())
        });
        scene.dashboard.freeze();
        kill(&mut scene);
        blocked.expect_closed();
        let mut blocked = scene.send("BLPOP {x}list 0");
        let (mut publisher, mut counter) =
            (scene.send("PUBLISH {x}news 1"), scene.send("KEYS *old"));
        watching.send(tagged("MULTI\r\nSET {x}w 1\r\nEXEC\r\n"));
        let mut pipeline =
            scene.send("INCR {x}old;INCR {x}old;MSET {x}old 5 {y}a 1;GET {y}a;INCR {x}old");
        let mut transaction = scene.send("MULTI;INCR {x}t;EXEC");
        wait_parked(&scene, 1);
        assert_eq!(scene.ask("SET {y}b 1"), "+OK");

        scene.dashboard.thaw();
        assert_eq!(replies(&mut pipeline, 5), ":2 :3 +OK $1 1 :6 ");
        assert_eq!(replies(&mut transaction, 3), "+OK +QUEUED *1 :1 ");
        assert!(replies(&mut blocked, 1).ends_with("job "));
        assert_eq!(replies(&mut publisher, 1), ":0 ");
        assert!(replies(&mut counter, 1).ends_with("old "));
        assert_eq!(replies(&mut watching, 3), "+OK +QUEUED *-1 ");
        wait_primary(&scene, 1);
    }
}
