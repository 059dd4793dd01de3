//! A replica that refuses a command of its primary does not have the write.

use integration::redis_server::RedisOptions;
use integration::{KeywayProxy, RedisServer};
use serde_json::json;

use super::scene::{Scene, ask};

const PROBLEM: &str = "has refused commands of its primary";

/// Redis 8 replicates it as a command that Redis 7 does not know.
const NEWER_WRITE: &str = "HINCRBYFLOAT {x}sum f 1";

/// Groups in the middle of an upgrade: the replicas have Redis 8.
fn half_upgraded(mode: &str) -> Scene {
    let servers = [RedisServer::options().redis7(), RedisServer::options().redis8()];
    Scene::of_servers(mode, "5s", KeywayProxy::options(), servers)
}

fn promotion(scene: &Scene, server: usize) -> serde_json::Value {
    json!({"order": "promote", "group": 1, "addr": scene.servers[server].addr()})
}

#[test]
fn strict_acknowledges_no_write_that_the_older_replica_has_refused() {
    let scene = half_upgraded("strict");
    scene.dashboard.expect(&promotion(&scene, 1));
    assert_eq!(scene.served("SET {x}old 2"), "+OK");
    let reply = scene.ask(NEWER_WRITE);
    assert!(reply.contains("did not confirm"), "{reply}");
    scene.wait_problem(PROBLEM);
    assert!(scene.ask("SET {x}old 3").starts_with("-NOREPLICAS"));
    let synchronize = json!({"order": "synchronize", "addr": scene.servers[0].addr()});
    assert!(scene.dashboard.order(&synchronize).unwrap_err().contains("fail to load"));
}

/// The order of docs/operating/restart-server.md. The old primary restarts from a snapshot that lacks a write.
#[test]
fn an_upgrade_of_the_servers_keeps_all_writes() {
    let mut scene = half_upgraded("on");
    scene.dashboard.expect(&json!({"order": "maintain", "addr": scene.servers[0].addr()}));
    assert_eq!(scene.ask(NEWER_WRITE), "$1\r\n1");
    scene.servers[0].wait_for_writes_of(&scene.servers[1]);
    assert_eq!(
        ["EXISTS {x}sum", "SAVE"].map(|line| ask(scene.servers[0].client(), line)),
        [":0", "+OK"]
    );
    scene.servers[0].kill();
    let primary = format!("127.0.0.1 {}", scene.servers[1].addr().port());
    scene.servers[0]
        .restart_with(|options| RedisOptions::redis8(options).option("replicaof", &primary));
    scene.wait_in_sync(0);
    scene.dashboard.expect(&promotion(&scene, 0));
    assert_eq!(scene.ask("HGET {x}sum f"), "$1\r\n1");
}

#[test]
fn without_durability_such_a_replica_is_only_promoted_after_a_synchronization() {
    let servers =
        [RedisServer::options(), RedisServer::options().option("rename-command", "INCR other")];
    let scene = Scene::of_servers("off", "5s", KeywayProxy::options(), servers);
    assert_eq!(scene.ask("INCR {x}old"), ":2");
    let refusal = scene.dashboard.order(&promotion(&scene, 1)).unwrap_err();
    assert!(refusal.contains("has refused commands"), "{refusal}");
    scene.dashboard.expect(&json!({"order": "synchronize", "addr": scene.servers[1].addr()}));
    scene.wait_reply(1, "GET {x}old", "$1\r\n2");
    scene.dashboard.expect(&promotion(&scene, 1));
}

#[test]
fn an_error_that_a_module_repeats_on_the_replica_is_no_refusal() {
    let server = || RedisServer::options().redis7().with_search();
    let scene = Scene::of_servers("strict", "5s", KeywayProxy::options(), [server(), server()]);
    for line in ["FT.CREATE index SCHEMA title TEXT", "FT.ADD index doc 1 FIELDS title text"] {
        let replies = [(); 2].map(|()| ask(scene.servers[0].client(), line));
        assert!(replies[1].starts_with('-'), "{replies:?}");
    }
    scene.servers[1].wait_for_writes_of(&scene.servers[0]);
    assert_ne!(scene.servers[1].info("stats", "unexpected_error_replies").unwrap(), "0");
    scene.dashboard.expect(&promotion(&scene, 1));
    assert_eq!(scene.served("SET {x}old 2"), "+OK");
}

#[test]
fn a_primary_that_refuses_to_tell_its_position_is_a_problem() {
    let scene = Scene::start("on", "10m", "");
    integration::log::note_fault();
    assert_eq!(ask(scene.servers[0].client(), "ACL SETUSER default -info"), "+OK");
    let reply = scene.ask("SET {x}old 2");
    assert!(reply.starts_with('-'), "{reply}");
    assert_eq!(ask(scene.servers[0].client(), "ACL SETUSER default +info"), "+OK");
    scene.wait_problem("it does not confirm writes: NOPERM");
}
