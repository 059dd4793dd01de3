//! What fills the memory: `keyway admin keys usage` and the page.

#![cfg(test)]

use integration::value::Value as Reply;
use integration::{DEADLINE, KeywayProxy, RedisServer, wait_until};
use serde_json::{Value, json};

use crate::joining::admin;
use crate::page::{has_text, open, pictures};
use crate::scene::{Scene, proxy_with};

const FILL: &str =
    "for id = 1, 3000 do redis.call('SET', 'session:' .. id, string.rep('x', 200), 'EX', 600) end
    for id = 1, 5000 do redis.call('HSET', '<b>big\\27', id, string.rep('y', 100)) end";

fn last(scene: &Scene, query: &str) -> Value {
    scene.dashboard.client().get(&format!("/api/keyway/memory{query}")).json()
}

/// The sum of MEMORY USAGE for all keys of the first database.
fn bytes_of(server: &RedisServer) -> i64 {
    let sum = "local sum = 0 for _, key in ipairs(redis.call('KEYS', '*')) do sum = sum + redis.call('MEMORY', 'USAGE', key, 'SAMPLES', 100) end return sum";
    let Reply::Number(bytes) = Reply::read(&server.client().command(&["EVAL", sum, "0"])) else {
        panic!("no sum")
    };
    bytes
}

#[test]
fn a_slow_measurement_has_an_estimate_and_follows_key_names() {
    let mut scene = Scene::start(1, 1, 0);
    scene.servers[0].client().command(&["EVAL", FILL, "0"]);
    scene.dashboard.expect(&json!({"order": "measure_keys", "keys_per_second": 1}));
    let report = wait_until("an estimate", DEADLINE, || {
        let report = last(&scene, "");
        if report["groups"][0]["keys_read"] == 0 { Err(report) } else { Ok(report) }
    });
    assert_eq!((&report["is_running"], &report["usage"]["keys"]), (&json!(true), &json!(3001)));
    assert!(!report.to_string().contains("session"), "no proxy has allowed names: {report}");

    for (names, expected) in [("show", "session:"), ("hash", "  #"), ("hide", "(hidden)")] {
        scene.proxies.push(proxy_with(
            &scene.dashboard,
            KeywayProxy::options().config(&format!("key_names = '{names}'")),
        ));
        let text = wait_until(names, DEADLINE, || {
            let text = admin(&scene.dashboard, scene.dir.path(), "keys usage --last").unwrap();
            if text.contains(expected) { Ok(text) } else { Err(text) }
        });
        assert!(
            text.contains("estimate") && text.contains("session") == (names == "show"),
            "{text}"
        );
    }
    scene.proxies[1..].iter_mut().for_each(KeywayProxy::kill);
    scene.dashboard.wait_product("only the proxy that shows names answers", DEADLINE, |it| {
        it["proxies"][1]["error"].is_string() && it["proxies"][2]["error"].is_string()
    });
    assert!(!last(&scene, "").to_string().contains("session"), "silent proxies may hide names");
    scene.dashboard.expect(&json!({"order": "stop_measuring"}));
    assert_eq!(last(&scene, "")["is_running"], false);
}

#[test]
fn a_sum_far_below_the_data_of_a_server_is_reported() {
    let scene = Scene::start(1, 1, 1);
    let uneven = "for id = 1, 300 do redis.call('RPUSH', 'log', string.rep('x', id < 290 and 9000 or 3000000)) end";
    let mut server = RedisServer::options().redis7().start();
    server.configure("list-max-ziplist-size", "1");
    scene.dashboard.add_servers(&[server.addr()]);
    server.client().command(&["EVAL", uneven, "0"]);
    wait_until("the remark", DEADLINE, || {
        let text = admin(&scene.dashboard, scene.dir.path(), "keys usage").unwrap();
        if text.contains("group 2 has 3") { Ok(()) } else { Err(text) }
    });
}

mod smoke {
    use super::*;

    #[test]
    fn replicas_are_measured_and_a_lost_group_makes_the_result_incomplete() {
        let mut scene = Scene::start(3, 2, 1);
        scene.servers[0].client().command(&["EVAL", FILL, "0"]);
        scene.servers[1].client().command(&[
            "EVAL",
            "redis.call('SELECT', 3) redis.call('RPUSH', 'jobs:1', 'a')",
            "0",
        ]);
        let replica = scene.servers[2].addr().to_string();
        scene.dashboard.expect(&json!({"order": "add_replica", "group": 1, "addr": replica}));
        scene.dashboard.wait_product("the replica has the keys", DEADLINE, |it| {
            it["proxies"][0]["is_online"] == true
                && it["groups"][0]["servers"][1]["lag"] == 0
                && it["groups"][0]["servers"][1]["keys"] == 3001
        });
        assert_eq!(last(&scene, ""), Value::Null);
        let scans = scene.servers[0].calls("scan");
        let text = admin(&scene.dashboard, scene.dir.path(), "keys usage").unwrap();
        for part in
            ["3002 keys use", "<b>big\\x1b", "3000  session:", "3000  within an hour", "1  list"]
        {
            assert!(text.contains(part), "{part}: {text}");
        }
        let first = last(&scene, "?group=1");
        assert_eq!(
            (&first["groups"][0]["server"], scene.servers[0].calls("scan")),
            (&json!(replica), scans)
        );
        assert_eq!(
            (&first["usage"]["bytes"], &first["usage"]["largest"][0]["type"]),
            (&json!(bytes_of(&scene.servers[2])), &json!("hash"))
        );
        assert_eq!(last(&scene, "?group=2")["usage"]["largest"][0]["database"], 3);

        scene.servers[2].client().command(&["ACL", "SETUSER", "default", "-memory"]);
        scene.servers[1].kill();
        let error = admin(&scene.dashboard, scene.dir.path(), "keys usage").unwrap_err();
        assert!(error.contains("group 2 could not be read"), "{error}");
        let groups = &last(&scene, "")["groups"];
        assert_eq!(
            (&groups[0]["server"], &groups[0]["keys"]),
            (&json!(scene.servers[0].addr()), &json!(3001))
        );
    }
}

mod slow {
    use super::*;

    #[test]
    fn the_page_measures_on_request() {
        let scene = Scene::start(2, 2, 1);
        scene.servers[0].client().command(&["EVAL", FILL, "0"]);
        scene.dashboard.wait_product("the proxy has allowed names", DEADLINE, |it| {
            it["proxies"][0]["is_online"] == true
        });
        let mut browser = open(&scene.dashboard);
        browser.click("nav a[href$=keys]");
        browser.wait_for("the view", "return document.getElementById('measure').checkVisibility()");
        browser.wait_for("nothing is measured", &has_text("#memory-state", "Not measured"));
        browser.click("#measure");
        browser.wait_for("the largest key", &has_text("#memory-largest tr", "<b>big"));
        browser.wait_for("the prefix", &has_text("#memory-prefixes", "session:"));
        browser.screenshot(&pictures(), "memory.png");
        browser.run("const scope = document.getElementById('memory-scope'); scope.value = '2'; scope.dispatchEvent(new Event('change'))");
        browser.wait_for("the empty group", &has_text("#memory-largest", "No keys"));
        assert_eq!(browser.errors(), [""; 0]);
    }
}
