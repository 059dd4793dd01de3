//! Promotions when servers are dead or hang, and servers with several names.

use std::time::Duration;

use integration::workload::{ProxyEndpoint, Workload};
use integration::{DEADLINE, KeywayDashboard, RedisServer};
use serde_json::{Value, json};

use crate::scene::Scene;

/// A group with a synchronized replica: servers 0 and 1.
#[expect(clippy::indexing_slicing, reason = "a missing server fails the test")]
fn group(proxies: usize) -> Scene {
    let mut scene = Scene::start(1, 0, proxies);
    let replica = RedisServer::options().replica_of(&scene.servers[0]).start();
    scene.servers.push(replica);
    scene.dashboard.add_servers(&[scene.servers[0].addr()]);
    scene.dashboard.wait_product("the replica follows", DEADLINE, |product| {
        product["groups"][0]["servers"][1]["lag"].is_u64()
    });
    scene
}

#[expect(clippy::indexing_slicing, reason = "a missing server fails the test")]
fn promote(scene: &Scene, server: usize) -> Result<Value, String> {
    let addr = scene.servers[server].addr().to_string();
    scene.dashboard.order(&json!({"order": "promote", "group": 1, "addr": addr}))
}

fn has_problem(product: &Value, text: &str) -> bool {
    let problems = product.get("problems").and_then(Value::as_array).cloned().unwrap_or_default();
    problems.iter().any(|problem| problem.as_str().is_some_and(|one| one.contains(text)))
}

#[test]
fn a_failed_promotion_gives_the_group_back_to_its_primary() {
    let mut scene = group(1);
    scene.servers[0].kill();
    scene.servers[1].freeze();
    promote(&scene, 1).expect_err("the replica does not answer");
    scene.servers[1].thaw();
    scene.servers[0].restart();
    scene.dashboard.wait_product("no promotion is open", DEADLINE, |product| {
        product["groups"][0]["is_promoting"] == false
            && product["groups"][0]["servers"][1]["lag"].is_u64()
    });
    integration::wait_until("the group serves again", DEADLINE, || {
        match scene.proxies[0].client().text(&["SET", "key", "value"]) {
            reply if reply == "+OK\r\n" => Ok(()),
            reply => Err(reply),
        }
    });
    scene.proxies[0].kill();
}

#[test]
fn a_primary_that_hangs_is_replaced_while_clients_use_it() {
    let mut scene = group(2);
    let endpoints = scene.proxies.iter().map(|proxy| ProxyEndpoint::new(proxy.addr())).collect();
    let workload = Workload::new(endpoints, &["a", "b"], 3);
    let (_, ()) = workload.run_while(4, || {
        workload.wait_requests(300);
        scene.servers[0].freeze();
        workload.wait_requests_or(u64::MAX / 2, Duration::from_secs(1));
        promote(&scene, 1).expect("the replica is promoted");
        workload.wait_requests(300);
        scene.servers[0].thaw();
    });
    scene.dashboard.wait_product("the old primary follows", DEADLINE, |product| {
        product["groups"][0]["servers"][1]["lag"].is_u64()
    });
    scene.proxies.iter_mut().for_each(integration::KeywayProxy::kill);
}

#[test]
fn a_replica_without_data_is_not_promoted() {
    let mut scene = Scene::start(2, 1, 1);
    let (primary, new) = (&scene.servers[0], scene.servers[1].addr().to_string());
    assert_eq!(
        primary.client().text(&["CONFIG", "SET", "repl-diskless-sync-delay", "60"]),
        "+OK\r\n"
    );
    scene.dashboard.expect(&json!({"order": "add_replica", "group": 1, "addr": new}));
    scene.dashboard.wait_product("the server waits for the data", DEADLINE, |product| {
        product["groups"][0]["servers"][1]["role"] == "slave"
    });
    scene.servers[0].kill();
    let refused = promote(&scene, 1).expect_err("it has no data");
    assert!(refused.contains("never received the data"), "{refused}");
    scene.proxies[0].kill();
}

#[test]
fn one_server_has_one_place() {
    let scene = Scene::start(2, 1, 0);
    let other_name = |server: usize| format!("localhost:{}", scene.servers[server].addr().port());
    let add = json!({"order": "add_replica", "group": 1, "addr": other_name(0)});
    let refused = scene.dashboard.order(&add).expect_err("it is the primary");
    assert!(refused.contains("is the same server as 127.0.0.1"), "{refused}");
    let twice = [other_name(1), scene.servers[1].addr().to_string()];
    let refused = scene.dashboard.order(&json!({"order": "add_servers", "addrs": twice}));
    assert!(refused.is_err_and(|cause| cause.contains("given twice")));
}

#[test]
fn an_empty_server_of_another_running_product_is_refused() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [mut other, own] = dirs.each_ref().map(|dir| KeywayDashboard::in_directory(dir.path()));
    let server = RedisServer::start();
    other.add_servers(&[server.addr()]);

    let add = json!({"order": "add_servers", "addrs": [server.addr().to_string()]});
    let refused = own.order(&add).expect_err("it has the slots of the other product");
    assert!(refused.contains("another dashboard manages"), "{refused}");
    other.kill();
    own.expect(&add);
}

#[test]
fn a_returned_server_gets_its_role_and_pauses_survive_a_restart() {
    let mut scene = group(1);
    scene.servers[0].kill();
    promote(&scene, 1).expect("the replica is promoted");
    scene.servers[0].restart();
    scene.dashboard.wait_product("the old primary follows", DEADLINE, |product| {
        product["groups"][0]["servers"][1]["lag"].is_u64()
            && !has_problem(product, "should be a replica")
    });
    scene.dashboard.expect(&json!({"order": "pause_migrations", "is_paused": true}));
    scene.dashboard.kill();
    scene.dashboard = KeywayDashboard::in_directory(scene.dir.path());
    scene.dashboard.wait_product("migrations are still paused", DEADLINE, |product| {
        product["is_paused"] == true
    });
    scene.proxies[0].kill();
}

#[test]
fn a_new_leader_undoes_a_planned_promotion_if_it_cannot_compare_the_offsets() {
    let mut scene = group(1);
    // The replica stays connected, but applies no more writes.
    let mut replica = scene.servers[1].client();
    assert_eq!(replica.text(&["CLIENT", "PAUSE", "600000", "WRITE"]), "+OK\r\n");
    assert_eq!(scene.proxies[0].client().text(&["SET", "key", "last"]), "+OK\r\n");
    let (addr, xauth) = (scene.servers[1].addr(), crate::codis_api::xauth());
    let mut operator = integration::RawClient::connect(scene.dashboard.addr());
    operator.send(format!(
        "PUT /api/topom/group/promote/{xauth}/1/{addr} HTTP/1.1\r\nHost: localhost\r\n\r\n"
    ));
    integration::wait_until("the promotion waits for the replica", DEADLINE, || {
        let overview = scene.dashboard.client().get("/topom").json();
        let state = &overview["stats"]["group"]["models"][0]["promoting"]["state"];
        if state == "prepared" { Ok(()) } else { Err(state.clone()) }
    });
    scene.dashboard.kill();
    scene.servers[0].freeze();
    scene.dashboard = KeywayDashboard::in_directory(scene.dir.path());
    let primary = scene.servers[0].addr().to_string();
    scene.dashboard.wait_product("the old primary stays", DEADLINE, |product| {
        let group = &product["groups"][0];
        group["is_promoting"] == false && group["servers"][0]["addr"] == primary
    });
    scene.servers[0].thaw();
    integration::wait_until("the last write is readable", DEADLINE, || {
        let reply = scene.proxies[0].client().text(&["GET", "key"]);
        if reply == "$4\r\nlast\r\n" { Ok(()) } else { Err(reply) }
    });
    scene.proxies[0].kill();
}
