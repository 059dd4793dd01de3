//! A product in which every connection has TLS and certificates on both sides.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::process::Command;

use integration::ports::free_port;
use integration::proxy::command;
use integration::{
    Authority, DEADLINE, KeywayDashboard, KeywayProxy, PemFiles, RedisServer, wait_until,
};
use serde_json::Value;

use crate::scene::{is_idle, proxy_with, sizes};

const KEYS: usize = 300;

struct Scene {
    dashboard: KeywayDashboard,
    own: PemFiles,
    authority: Authority,
}

impl Scene {
    fn start(settings: &[(&str, &str)]) -> Self {
        let authority = Authority::make();
        let own = authority.issue("keyway");
        let https = [("ADMIN_TLS", "true"), ("ADMIN_TLS_AUTH_CLIENTS", "required")];
        let variables = https.iter().chain(settings);
        let variables = variables
            .map(|(name, value)| (format!("KEYWAY_DASHBOARD_{name}"), (*value).to_owned()));
        let variables = variables.chain(own.variables("tls")).chain(own.variables("backend_tls"));
        Self {
            dashboard: KeywayDashboard::with_variables(authority.dir(), variables),
            own,
            authority,
        }
    }

    fn proxy(&self, settings: &str) -> KeywayProxy {
        let options =
            KeywayProxy::options().tls(0, &self.own).allow_log("backend").config(settings);
        let options = options.config("admin_tls = true\nadmin_tls_auth_clients = \"required\"");
        proxy_with(&self.dashboard, options.config(&self.own.settings("backend_tls")))
    }

    fn admin(&self, line: &str) -> Result<String, String> {
        let line = format!("admin --dashboard {} {line}", self.dashboard.addr());
        run(command(self.authority.dir()).args(line.split(' ')).args(self.own.flags()))
    }

    fn wait_product(&self, what: &str, is_reached: impl Fn(&Value) -> bool) {
        let url = format!("https://{}/api/keyway/product", self.dashboard.addr());
        wait_until(what, DEADLINE, || {
            let text = curl(&url, &self.own.flags())?;
            if is_reached(&serde_json::from_str(&text).expect("JSON")) { Ok(()) } else { Err(text) }
        });
    }
}

fn run(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("start the program");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn curl(url: &str, flags: &[&str]) -> Result<String, String> {
    run(Command::new("curl").args(["-fsS", "-m", "10", "--noproxy", "*", url]).args(flags))
}

/// Doubles the number of groups, and then kills the new primary. `scheme` precedes the addresses of servers.
fn grow_and_fail(method: &str, scheme: &str) {
    let is_for_all = scheme.is_empty().to_string();
    let scene = Scene::start(&[
        ("MIGRATION_METHOD", method),
        ("BACKEND_TLS", &is_for_all),
        ("FAILOVER", "on"),
        ("FAILOVER_AFTER", "2s"),
    ]);
    let options = RedisServer::options().tls(&scene.own);
    let [source, mut target] = [(); 2].map(|()| options.clone().start());
    let replica = options.replica_of(&target).start();
    let proxies = [(); 2].map(|()| scene.proxy(&format!("backend_tls = {is_for_all}")));
    scene.admin(&format!("group add {scheme}{}", source.addr())).expect("it is added");
    let mut client = proxies[0].tls_client(&scene.own);
    let mut count = |expected: usize| {
        for key in (0..KEYS).map(|number| format!("key:{number}")) {
            assert_eq!(client.text(&["INCR", &key]), format!(":{expected}\r\n"), "{key}");
        }
    };
    count(1);
    scene.admin(&format!("group add {scheme}{}", target.addr())).expect("it is added");
    scene.admin("rebalance --yes").expect("it starts");
    count(2);
    scene.wait_product("the slots have migrated", |it| is_idle(it) && sizes(it) == [512, 512]);
    assert_eq!(source.calls("migrate") > 0, method == "migrate");
    count(3);
    replica.wait_for_writes_of(&target);
    target.kill();
    let new = format!("{scheme}{}", replica.addr());
    scene
        .wait_product("the replica is promoted", |it| it["groups"][1]["servers"][0]["addr"] == new);
    let keys = (0..KEYS).map(|number| format!("key:{number}"));
    let request: Vec<String> = ["MGET".to_owned()].into_iter().chain(keys).collect();
    for proxy in &proxies {
        wait_until("all keys are served", DEADLINE, || {
            let reply = proxy.tls_client(&scene.own).text(&request);
            if reply.ends_with(&"$1\r\n3\r\n".repeat(KEYS)) { Ok(()) } else { Err(reply) }
        });
    }
    assert_ne!(replica.client().text(&["DBSIZE"]), ":0\r\n");
}

#[test]
fn a_primary_at_its_maxclients_is_not_replaced() {
    let scene =
        Scene::start(&[("BACKEND_TLS", "true"), ("FAILOVER", "on"), ("FAILOVER_AFTER", "2s")]);
    let options = RedisServer::options().tls(&scene.own);
    let primary = options.clone().start();
    let replica = options.replica_of(&primary).start();
    let _proxy = scene.proxy("backend_tls = true");
    scene.admin(&format!("group add {}", primary.addr())).expect("it is added");
    let mut operator = primary.client();
    assert_eq!(operator.text(&["SET", "key", "1"]), "+OK\r\n");
    replica.wait_for_writes_of(&primary);

    integration::log::note_fault();
    assert_eq!(operator.text(&["CONFIG", "SET", "maxclients", "1"]), "+OK\r\n");
    operator.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    scene.wait_product("the cause is shown, and no replica takes over", |product| {
        let text = product.to_string();
        text.contains("may have reached its maxclients")
            && text.contains("still sends data to its replica")
    });
    assert_eq!(replica.info("replication", "role").as_deref(), Some("slave"));
}

/// A library would send the write again after a disconnection, and the server would execute it again.
#[test]
fn a_write_that_a_full_primary_cannot_confirm_does_not_disconnect_its_client() {
    let scene = Scene::start(&[("BACKEND_TLS", "true"), ("FAILOVER", "on")]);
    let options = RedisServer::options().tls(&scene.own);
    let primary = options.clone().start();
    let _replica = options.replica_of(&primary).start();
    let proxy = scene.proxy("backend_tls = true\nserver_failures = \"disconnect\"");
    scene.admin(&format!("group add {}", primary.addr())).expect("it is added");
    wait_until("writes are durable", DEADLINE, || scene.admin("durability on"));
    let mut client = proxy.tls_client(&scene.own);
    assert_eq!(client.text(&["GET", "count"]), "$-1\r\n");

    integration::log::note_fault();
    assert_eq!(primary.client().text(&["CONFIG", "SET", "maxclients", "1"]), "+OK\r\n");
    let reply = client.text(&["INCR", "count"]);
    assert!(reply.starts_with('-') && reply.contains("executed"), "{reply}");
}

/// Redis 8 sends a record that does not decrypt after each snapshot. It is read together with the end of the
/// snapshot if the backup is slower than the server, as with large data.
#[test]
fn redis_8_is_saved_through_tls() {
    let scene = Scene::start(&[("BACKEND_TLS", "true")]);
    let options = RedisServer::options().redis8().tls(&scene.own);
    let server = options.option("enable-debug-command", "yes").start();
    server.client().command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    let _proxy = scene.proxy("backend_tls = true");
    scene.admin(&format!("group add {}", server.addr())).expect("it is added");
    assert_eq!(server.client().text(&["DEBUG", "POPULATE", "100000"]), "+OK\r\n");

    let access = format!("backend_tls = true\n{}", scene.own.settings("backend_tls"));
    std::fs::write(scene.authority.dir().join("access.toml"), access).expect("write the file");
    let text = scene.admin("--config access.toml keys save backup").expect("it is saved");
    assert!(text.contains("100000 keys"), "{text}");
}

#[test]
fn https_requires_valid_certificates() {
    let scene = Scene::start(&[]);
    let proxy = scene.proxy("");
    let faulty = scene.authority.faulty();
    for addr in [scene.dashboard.addr(), proxy.admin_addr()] {
        let url = format!("https://{addr}/metrics");
        assert!(curl(&url, &scene.own.flags()).is_ok_and(|text| text.contains("keyway_")));
        assert!(curl(&url, &["--cacert", &scene.own.ca]).is_err());
        assert!(curl(&format!("http://{addr}/metrics"), &[]).is_err());
        for (identity, _) in faulty.iter().take(2) {
            assert!(curl(&url, &identity.flags()).is_err());
        }
    }
    for (identity, reason) in faulty {
        let port = free_port();
        let _peer = RedisServer::options().tls_port(port, &identity).start();
        for order in ["group add rediss://127.0.0.1", "proxies add 127.0.0.1"] {
            let refusal = scene.admin(&format!("{order}:{port}")).expect_err("it is refused");
            assert!(refusal.contains(reason), "{refusal}");
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_copy_and_a_failover_work_with_only_tls() {
        grow_and_fail("auto", "rediss://");
    }

    #[test]
    fn moving_single_keys_and_a_failover_work_with_only_tls() {
        grow_and_fail("migrate", "");
    }
}
