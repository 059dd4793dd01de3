//! A product that `codis-dashboard` has stored, built from captured samples.

mod proxies;

use integration::log::note_fault;
use integration::{DEADLINE, KeywayDashboard, ZooKeeper};
use serde_json::{Value, json};

use crate::codis_api::xauth;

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

const PROMOTING: &str = r#""promoting": {"index": 1, "state": "preparing"}"#;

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
    note_fault();
    let zookeeper = ZooKeeper::start();
    let nodes = zookeeper.client();
    let path = |name: &str| format!("{ROOT}/{name}");
    nodes.create_directory(&path("group"));
    nodes.create_directory(&path("slots"));
    let unchanged =
        [("group/group-0002", EMPTY_GROUP), ("slots/slot-0000", SLOT), ("sentinel", SENTINELS)];
    let promoting = GROUP.replace(r#""promoting": {}"#, PROMOTING);
    for (name, data) in
        unchanged.iter().chain(&[("group/group-0001", &*promoting), ("topom", LOCK)])
    {
        nodes.put(&path(name), data);
    }
    let dashboard = KeywayDashboard::on_zookeeper(&zookeeper.addr().to_string(), "30s");
    dashboard.wait_product("it leads", DEADLINE, |product| product["groups"][1]["id"] == 2);
    dashboard.wait_product("the promotion is dropped", DEADLINE, |product| {
        product["events"].to_string().contains("had only begun to promote 127.0.0.1:2")
            && product["groups"][0]["is_promoting"] == false
    });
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
    nodes.wait_gone(&path("topom"), DEADLINE);
}
