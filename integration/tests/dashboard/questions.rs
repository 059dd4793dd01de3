//! The answers of a dashboard about keys and load, over all its proxies.

#![cfg(test)]

use integration::{DEADLINE, KeywayProxy, RedisServer, wait_until};
use serde_json::{Value, json};

use crate::command_line::printed;
use crate::scene::{Scene, proxy_with};
use crate::serve::{Machine, stop};

fn admin(scene: &Scene, line: &str) -> Value {
    let line = format!("--dashboard {} --json {line}", scene.dashboard.addr());
    serde_json::from_str(&printed(scene, &line)).unwrap()
}

fn wait_for_reports(scene: &Scene) {
    scene.dashboard.wait_product("all proxies have reported", DEADLINE, |product| {
        product["proxies"].as_array().unwrap().iter().all(|proxy| proxy["client_port"].is_object())
    });
}

#[test]
fn find_shows_all_about_a_key_but_its_value() {
    let mut scene = Scene::start(2, 2, 1);
    let mut client = scene.proxies[0].client();
    client.command(&["SELECT", "3"]);
    client.command(&["SET", "a&b=+%", &"secret".repeat(1000), "EX", "1000"]);
    wait_for_reports(&scene);

    let found = admin(&scene, "find a&b=+% --database 3");
    let stored = &found["stored"];
    assert_eq!((&found["key"], &stored["type"]), (&json!("a&b=+%"), &json!("string")));
    assert!(stored["bytes"].as_u64() > Some(6000) && stored["ttl_ms"].as_u64() > Some(900_000));
    assert!(!found.to_string().contains("secret"));
    let of_proxy =
        printed(&scene, &format!("--proxy {} --json find a&b=+%", scene.proxies[0].admin_addr()));
    let of_proxy: Value = serde_json::from_str(&of_proxy).unwrap();
    for field in ["slot", "state", "group", "primary"] {
        assert_eq!(found[field], of_proxy[field], "{field}");
    }
    let missing = admin(&scene, "find a&b=+%");
    assert!(missing["stored"].is_null() && missing["unknown_because"].is_null(), "{missing}");

    // A key of a dead server is not reported as missing.
    scene.servers.iter_mut().for_each(RedisServer::kill);
    let line = format!("--dashboard {} find a&b=+% --database 3", scene.dashboard.addr());
    assert!(printed(&scene, &line).contains("unknown: 127.0.0.1:"));
}

#[test]
fn with_hidden_names_only_operators_learn_whether_a_key_exists() {
    let server = RedisServer::start();
    server.client().command(&["SET", "token", "1"]);
    let machine = Machine::new("key_names = 'hide'\nusers = ['guest:viewer:pass']");
    let running = machine.serve(&server.addr().to_string());
    machine
        .wait("the proxy has reported", |product| product["proxies"][0]["client_port"].is_object());
    let find = |login: &str| {
        machine
            .admin(&format!("--dashboard {} --login {login} find token", machine.addrs[2]))
            .unwrap()
    };
    assert!(find("admin:a:b").contains("string"));
    let for_viewer = find("guest:pass");
    assert!(
        for_viewer.contains("`key_names` hides keys") && !for_viewer.contains("string"),
        "{for_viewer}"
    );
    stop(running);
}

#[test]
fn the_load_is_added_up_over_all_proxies() {
    let mut scene = Scene::start(1, 1, 1);
    scene.proxies.push(proxy_with(&scene.dashboard, KeywayProxy::options()));
    let mut clients: Vec<_> = scene.proxies.iter().map(KeywayProxy::client).collect();
    for client in &mut clients {
        client.command(&["CLIENT", "SETNAME", "shop"]);
    }
    let mut idle = scene.proxies[0].client();
    idle.command(&["SET", "cold", "1"]);

    let mut dashboard = scene.dashboard.client();
    let report = std::thread::scope(|scope| {
        let measured = scope.spawn(move || dashboard.get("/api/keyway/clients").json());
        while !measured.is_finished() {
            clients[0].command(&["SET", "hot", &"x".repeat(1000)]);
            clients[1].command(&["INCR", "hot"]);
        }
        measured.join().unwrap()
    });
    let figure = |name: &str| report["names"][0][name].as_f64().unwrap();
    assert_eq!(
        (&report["names"][0]["name"], &report["names"][0]["connections"]),
        (&json!("shop"), &json!(2.0))
    );
    let error_share = figure("errors_per_second") / figure("requests_per_second");
    assert!((0.25..0.75).contains(&error_share), "{report}");
    assert!(figure("bytes_in_per_second") > 250.0 * figure("requests_per_second"), "{report}");
    assert_eq!(report["names"][1]["name"], "(no name, from 127.0.0.1)");
    assert_eq!(
        (&report["users"][0]["name"], &report["users"][0]["connections"]),
        (&json!("default"), &json!(3.0))
    );

    wait_until("the key is hot, with the requests of both proxies", DEADLINE, || {
        for _ in 0..50 {
            clients[0].command(&["SET", "hot", "1"]);
            clients[1].command(&["GET", "hot"]);
        }
        let keys = admin(&scene, "hotkeys")["keys"].clone();
        let has = |field: &str| keys[0][field].as_f64() > Some(0.0);
        let is_only_one = keys[0]["key"] == "hot" && keys[1].is_null();
        if is_only_one && has("reads_per_second") && has("writes_per_second") {
            Ok(())
        } else {
            Err(keys)
        }
    });
    scene.proxies[1].kill();
    let lost = json!([scene.proxies[1].admin_addr()]);
    assert_eq!(admin(&scene, "hotkeys")["missing_proxies"], lost);
    assert_eq!(scene.dashboard.client().get("/api/keyway/clients").json()["missing_proxies"], lost);
}
