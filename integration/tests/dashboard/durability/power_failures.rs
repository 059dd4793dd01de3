//! All servers of a group stop at once, and one file lacks the last writes.

use std::fs::{self, File};

use integration::redis_server::RedisOptions;
use integration::{DEADLINE, KeywayProxy, RedisServer, wait_until};
use serde_json::{Value, json};

use super::scene::{Scene, ask};

/// Cuts about twenty commands from the append-only file of a stopped server.
pub(super) fn shorten_file(server: &RedisServer) {
    let paths = fs::read_dir(server.dir().join("appendonlydir"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let last = paths.filter(|path| path.to_string_lossy().ends_with(".incr.aof")).max().unwrap();
    let file = File::options().write(true).open(last).unwrap();
    file.set_len(file.metadata().unwrap().len() - 500).unwrap();
}

fn server() -> RedisOptions {
    RedisServer::options().option("appendonly", "yes").option("appendfsync", "always")
}

fn start(mode: &str) -> Scene {
    Scene::of_servers(mode, "10m", KeywayProxy::options(), [server(), server()])
}

/// Both servers of the first group stop, and return with one shortened file. Waits until the group takes writes.
fn cut_power(scene: &mut Scene, shortened: usize) {
    scene.servers[..2].iter_mut().for_each(RedisServer::kill);
    shorten_file(&scene.servers[shortened]);
    // As without a configuration file, both start as primaries.
    scene.servers[..2].iter_mut().for_each(|stopped| stopped.restart_with(|_| server()));
    wait_until("the group takes writes", DEADLINE, || {
        scene.ask("SET {x}old 2").strip_prefix('+').map(drop).ok_or(())
    });
}

#[test]
fn the_member_with_the_latest_writes_serves_and_the_other_one_follows() {
    for shortened in [0, 1] {
        let mut scene = start("strict");
        let mut client = scene.send(&["INCR {x}count"; 100].join(";"));
        assert!(client.read_replies(100).ends_with(b":100\r\n"));
        cut_power(&mut scene, shortened);
        assert_eq!(scene.ask("INCR {x}count"), ":101");
        scene.wait_in_sync(shortened);
    }
}

#[test]
fn a_member_that_has_kept_running_is_advised_if_it_cannot_take_over_by_itself() {
    let mut scene = start("on");
    let mut client = scene.send(&["INCR {x}count"; 100].join(";"));
    assert!(client.read_replies(100).ends_with(b":100\r\n"));
    // A proxy without a lease prevents the failover.
    scene.proxy.freeze();
    scene.wait_problem("slots cannot change until it does");
    scene.servers[0].kill();
    shorten_file(&scene.servers[0]);
    scene.servers[0].restart_with(|it| it.option("repl-diskless-sync-delay", "600"));
    let is_lost = |it: &&Value| it["kind"] == "lost_primary";
    let lost = |it: &Value| it["details"].as_array()?.iter().find(is_lost).cloned();
    let problem = lost(&scene.wait("the primary is lost", |it| lost(it).is_some())).unwrap();
    assert!(
        problem.to_string().contains(&format!("promote {}", scene.servers[1].addr())),
        "{problem}"
    );
    assert!(!problem.to_string().contains("synchronize"), "{problem}");
    scene.proxy.thaw();
    scene.wait("the replica takes over", |it| it["failovers"][0].is_object());
    assert_eq!(scene.served("GET {x}count"), "$3\r\n100");
}

#[test]
fn with_uneven_files_the_primary_serves_and_the_other_file_is_kept() {
    let server = || server().option("appendfsync", "no");
    let mut scene = Scene::of_servers("on", "10m", KeywayProxy::options(), [server(), server()]);
    // Only the file of the primary gets MULTI and EXEC, so it grows twice as fast.
    let count = |scene: &Scene, times: usize| {
        let lines = vec!["MULTI;PUBLISH {x}news 1;INCR {x}count;EXEC"; times];
        scene.send(&lines.join(";")).read_replies(4 * times)
    };
    assert!(count(&scene, 1000).ends_with(b":1000\r\n"));
    wait_until("the leader has stored that the files are uneven", DEADLINE, || {
        let store = scene.dir.path().join("keyway/codis-demo.dashboard/keyway.tree");
        let mark = r#"\"has_uneven_files\":true"#;
        fs::read_to_string(store).unwrap().contains(mark).then_some(()).ok_or(mark)
    });
    scene.dashboard.freeze();
    assert!(count(&scene, 100).ends_with(b":1100\r\n"));
    scene.servers[..2].iter_mut().for_each(RedisServer::kill);
    scene.dashboard.thaw();
    // It is still the one that has grown more.
    shorten_file(&scene.servers[0]);
    scene.servers[..2].iter_mut().for_each(|stopped| stopped.restart_with(|_| server().parked()));
    scene.wait_problem("lacks. Save what you need");
    assert_eq!(ask(scene.servers[1].client(), "GET {x}count"), "$4\r\n1100");
    let product = scene.dashboard.product().unwrap().to_string();
    assert!(!product.contains("Remedy: `keyway admin group synchronize"), "{product}");
}

#[test]
fn files_without_an_order_get_no_remedy_that_may_lose_writes() {
    let server = || server().option("appendfsync", "no");
    let options = KeywayProxy::options();
    let mut scene = Scene::of_servers("strict", "10m", options, [server(), server()]);
    scene.dashboard.kill();
    // No dashboard sees these rewrites.
    for stopped in &mut scene.servers[..2] {
        rewrite_file(stopped);
    }
    scene.servers[..2].iter_mut().for_each(RedisServer::kill);
    scene.servers[..2].iter_mut().for_each(|stopped| stopped.restart_with(|_| server().parked()));
    scene.restart_dashboard();
    let product = scene.wait("the order is unknown", |product| {
        product["problems"].to_string().contains("Compare the ends of their append-only files")
    });
    let mut problems = product["details"].as_array().unwrap().iter();
    let problem = problems.find(|problem| problem["kind"] == "lost_primary").unwrap();
    assert!(problem["remedy"].is_null() && problem["choices"][1].is_object(), "{problem}");
    assert!(scene.ask("GET {x}old").starts_with('-'));
    let order = json!({"order": "synchronize", "addr": scene.servers[1].addr()});
    scene.dashboard.confirm(&order).unwrap();
    scene.wait_in_sync(1);
    assert_eq!(scene.served("GET {x}old"), "$1\r\n1");
}

fn rewrite_file(server: &RedisServer) {
    wait_until("the rewrite begins", DEADLINE, || {
        let reply = server.client().text(&["BGREWRITEAOF"]);
        reply.contains("rewriting started").then_some(()).ok_or(reply)
    });
    wait_until("the file is rewritten", DEADLINE, || {
        let info = server.client().text(&["INFO", "persistence"]);
        info.contains("aof_rewrite_in_progress:0").then_some(()).ok_or(info)
    });
}

#[test]
fn a_member_with_an_append_only_file_serves_before_one_with_an_old_snapshot() {
    for with_file in [0, 1] {
        let options = |at| if at == with_file { server() } else { RedisServer::options() };
        let mut scene = Scene::of_servers("on", "10m", KeywayProxy::options(), [0, 1].map(options));
        let others = Vec::from_iter((0..50).map(|number| format!("{{x}}{number}")));
        assert_eq!(scene.ask(&format!("MSET {} old {{x}}a old", others.join(" old "))), "+OK");
        scene.wait("the difference is a warning", |product| {
            product["warnings"].to_string().contains("has no append-only file")
        });
        scene.servers[1 - with_file].client().command(&["SAVE"]);
        assert_eq!(scene.ask("SET {x}a new"), "+OK");
        assert_eq!(scene.ask(&format!("DEL {}", others.join(" "))), ":50");
        scene.servers[..2].iter_mut().for_each(RedisServer::kill);
        (0..2).for_each(|at| scene.servers[at].restart_with(|_| options(at)));
        assert!(scene.served("GET {x}a").ends_with("new"));
        assert_eq!(scene.ask("EXISTS {x}0"), ":0");
    }
}
