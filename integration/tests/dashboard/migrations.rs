//! Slots migrate between groups while clients read and write.

use integration::workload::{ProxyEndpoint, Workload};
use serde_json::json;

use crate::scene::{PATIENCE, Scene, is_idle, sizes};

const CLIENTS: usize = 4;

#[test]
fn a_rebalance_loses_no_write() {
    let scene = Scene::start(3, 2, 2);
    scene.dashboard.add_servers(&[scene.servers[2].addr()]);
    let endpoints = scene.proxies.iter().map(|proxy| ProxyEndpoint::new(proxy.addr())).collect();
    let workload = Workload::new(endpoints, &["a", "b", "c", "d"], 7);
    let (mut report, ()) = workload.run_while(CLIENTS, || {
        workload.wait_requests(500);
        scene.dashboard.expect(&json!({"order": "rebalance", "is_confirmed": true}));
        scene.dashboard.wait_product("the slots have migrated", PATIENCE, |product| {
            is_idle(product) && sizes(product) == [342, 341, 341]
        });
        workload.wait_requests(500);
    });
    report.history.merge(workload.read_all());
    assert_eq!(report.history.check(), Ok(()));
}

#[test]
fn the_keys_of_a_cancelled_migration_return() {
    let scene = Scene::start(2, 1, 1);
    let mut client = scene.proxies[0].client();
    for key in 0..2000 {
        assert_eq!(client.text(&["SET", &format!("key:{key}"), "value"]), "+OK\r\n");
    }
    scene.dashboard.add_servers(&[scene.servers[1].addr()]);
    scene.dashboard.expect(
        &json!({"order": "limit_migrations", "keys_per_second": 100, "bytes_per_second": 0}),
    );
    let some = json!({"order": "migrate_some", "source": 1, "target": 2, "count": 1024});
    scene.dashboard.expect(&some);
    scene.dashboard.wait_product("some keys have moved", PATIENCE, |product| {
        product["migrations"][0]["keys"].as_u64() > Some(0)
    });
    let all: Vec<u16> = (0..1024).collect();
    scene.dashboard.expect(&json!({"order": "cancel_migrations", "slots": all}));
    scene
        .dashboard
        .expect(&json!({"order": "limit_migrations", "keys_per_second": 0, "bytes_per_second": 0}));
    scene.dashboard.wait_product("all slots are at home", PATIENCE, |product| {
        is_idle(product) && sizes(product) == [1024, 0]
    });
    assert_eq!(scene.servers[0].client().text(&["DBSIZE"]), ":2000\r\n");
    assert_eq!(scene.servers[1].client().text(&["DBSIZE"]), ":0\r\n");
}

/// With the first limit, the migration would take minutes.
#[test]
fn a_new_limit_applies_to_running_migrations() {
    let scene = Scene::start(2, 1, 1);
    let mut client = scene.proxies[0].client();
    for key in 0..2000 {
        assert_eq!(client.text(&["SET", &format!("key:{key}"), "value"]), "+OK\r\n");
    }
    scene.dashboard.add_servers(&[scene.servers[1].addr()]);
    let limit = |keys: u64| json!({"order": "limit_migrations", "keys_per_second": keys, "bytes_per_second": 0});
    scene.dashboard.expect(&limit(10));
    let some = json!({"order": "migrate_some", "source": 1, "target": 2, "count": 1024});
    scene.dashboard.expect(&some);
    scene.dashboard.wait_product("some keys have moved", PATIENCE, |product| {
        product["migrations"][0]["keys"].as_u64() > Some(0)
    });
    scene.dashboard.expect(&limit(0));
    scene.dashboard.wait_product("all slots have migrated", PATIENCE, |product| {
        is_idle(product) && sizes(product) == [0, 1024]
    });
    assert_eq!(scene.servers[1].client().text(&["DBSIZE"]), ":2000\r\n");
}
