//! Servers with two ports, and with a password that changes.

use integration::ports::free_port;
use integration::{Authority, DEADLINE, RedisServer};
use serde_json::json;

use crate::scene::{Scene, cases};

#[test]
fn replication_over_other_ports_is_named() {
    let (scene, authority, ports) =
        (Scene::start(0, 0, 0), Authority::make(), [free_port(), free_port()]);
    let mut servers = ports.map(|port| {
        RedisServer::options()
            .tls_port(port, &authority.issue(&port.to_string()))
            .option("tls-replication", "yes")
            .start()
    });
    let [primary, replica] = servers.each_ref().map(|one| one.addr().to_string());
    cases::follow(&servers[1], ([127, 0, 0, 1], ports[0]).into());
    cases::wait_connected(&servers[1]);
    let check_refused = |order| {
        let refusal = scene.dashboard.order(&order).expect_err("the ports differ");
        assert!(refusal.contains("tls-replication to no"), "{refusal}");
    };
    check_refused(json!({"order": "add_servers", "addrs": [primary]}));
    scene.dashboard.expect(&json!({"order": "create_group", "group": 1}));
    for addr in [&primary, &replica] {
        scene.dashboard.expect(&json!({"order": "add_server", "group": 1, "addr": addr}));
    }
    scene.dashboard.wait_product("there is a warning", DEADLINE, |product| {
        product.to_string().contains("replication_port")
    });
    let promotion = json!({"order": "promote", "group": 1, "addr": replica});
    check_refused(promotion.clone());
    servers[0].configure("tls-replication", "no");
    scene.dashboard.expect(&promotion);
    cases::wait_connected(&servers[0]);
}
