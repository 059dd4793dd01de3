//! A product that `codis-dashboard` has stored, built from captured samples.

use integration::http_receiver::HttpReceiver;
use integration::ports::free_port;
use integration::{KeywayDashboard, RedisServer, ZooKeeper};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::codis_api::xauth;
use crate::scene::PATIENCE;

const ROOT: &str = "/codis3/codis-demo";

const GROUP: &str = r#"{
    "id": 1,
    "servers": [
        {
            "server": "127.0.0.1:1",
            "datacenter": "",
            "action": {},
            "replica_group": false
        },
        {
            "server": "127.0.0.1:2",
            "datacenter": "dc1",
            "action": {
                "state": "synced_failed"
            },
            "replica_group": true
        }
    ],
    "promoting": {},
    "out_of_sync": false
}"#;

const EMPTY_GROUP: &str = r#"{
    "id": 2,
    "servers": [],
    "promoting": {},
    "out_of_sync": false
}"#;

const SLOT: &str = r#"{
    "id": 0,
    "group_id": 1,
    "action": {}
}"#;

const SENTINELS: &str = r#"{
    "out_of_sync": false
}"#;

/// The lock of a dashboard that has crashed.
const LOCK: &str = r#"{"token":"59382daed86ab2c1571b6d928cc629cb","start_time":"","admin_addr":"127.0.0.1:3",
    "product_name":"codis-demo","pid":28954,"pwd":"/srv/lab","sys":"Linux"}"#;

fn keys(object: &Value) -> String {
    let mut keys: Vec<_> = object.as_object().expect("an object").keys().cloned().collect();
    keys.sort_unstable();
    keys.join(" ")
}

#[test]
fn a_change_leaves_the_rest_of_the_product_as_codis_has_stored_it() {
    let zookeeper = ZooKeeper::start();
    let nodes = zookeeper.client();
    let path = |name: &str| format!("{ROOT}/{name}");
    nodes.create_directory(&path("group"));
    nodes.create_directory(&path("slots"));
    let unchanged =
        [("group/group-0002", EMPTY_GROUP), ("slots/slot-0000", SLOT), ("sentinel", SENTINELS)];
    for (name, data) in unchanged.iter().chain(&[("group/group-0001", GROUP), ("topom", LOCK)]) {
        nodes.put(&path(name), data);
    }
    let dashboard = KeywayDashboard::on_zookeeper(&zookeeper.addr().to_string(), "4s");
    dashboard.wait_product("it leads", PATIENCE, |product| product["groups"][1]["id"] == 2);
    let (mut client, x) = (dashboard.client(), xauth());
    let stats = client.get(&format!("/api/topom/stats/{x}")).json();
    assert_eq!(keys(&stats), "closed group proxy sentinels slot_action slots");
    assert_eq!(keys(&stats["slot_action"]), "disabled executor interval progress");
    assert_eq!(keys(&stats["sentinels"]), "masters model stats");
    assert_eq!(stats["proxy"], json!({"models": [], "stats": {}}));
    assert_eq!(stats["group"]["models"][0], GROUP.parse::<Value>().expect("JSON"));

    client.put(&format!("/api/topom/group/replica-groups/{x}/1/127.0.0.1:2/0")).expect_ok();
    let slot = SLOT.replace('0', "7");
    client
        .put_body(&format!("/api/topom/slots/assign/{x}"), format!("[{slot}]").as_bytes())
        .expect_ok();
    drop(dashboard);
    assert_eq!(nodes.data(&path("group/group-0001")), GROUP.replace("true", "false"));
    assert_eq!(nodes.data(&path("slots/slot-0007")), slot);
    assert_eq!(nodes.children(&path("slots")).len(), 2);
    for (name, data) in unchanged {
        assert_eq!(nodes.data(&path(name)), data);
    }
    nodes.wait_gone(&path("topom"), PATIENCE);
}

/// Answers like a `codis-proxy`, which has none of the routes that Keyway has added.
fn codis_proxy() -> HttpReceiver {
    let port = free_port();
    let model = json!({
        "token": format!("{port:032}"), "start_time": "", "admin_addr": format!("127.0.0.1:{port}"),
        "proto_type": "tcp4", "proxy_addr": "127.0.0.1:1", "product_name": "codis-demo", "pid": 1,
        "pwd": "/srv/lab", "sys": "Linux", "hostname": "vm", "datacenter": ""
    });
    HttpReceiver::start(port, move |request| match request.path.split('/').nth(3) {
        Some("model") => (200, model.to_string()),
        Some("stats") => (200, json!({"online": true}).to_string()),
        Some("slots") => (200, "[]".to_owned()),
        Some("xping" | "fillslots" | "start" | "sentinels") => (200, "\"OK\"".to_owned()),
        _ => (404, "404 page not found\n".to_owned()),
    })
}

#[test]
fn proxies_of_codis_do_not_count_as_observers() {
    let dir = TempDir::new().expect("make a folder");
    let mut primary = RedisServer::start();
    let _replica = RedisServer::options().replica_of(&primary).start();
    let proxy = codis_proxy();
    let after = [("KEYWAY_DASHBOARD_FAILOVER_AFTER", "2s")];
    let dashboard = KeywayDashboard::with_failover(dir.path(), None, &after);
    dashboard.add_servers(&[primary.addr()]);
    dashboard
        .client()
        .put(&format!("/api/topom/proxy/create/{}/{}", xauth(), proxy.addr()))
        .expect_ok();
    primary.kill();
    dashboard.wait_product("the only observer gives advice", PATIENCE, |product| {
        let problems = product["problems"].to_string();
        problems.contains("is dead for 1 of 1") && problems.contains("can confirm it")
    });
}
