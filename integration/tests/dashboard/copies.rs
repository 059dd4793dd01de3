//! The dashboard copies slots, while clients write and while servers and leaders change.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use integration::log::note_fault;
use integration::moves::{check_keys, keys, write_keys};
use integration::ports::free_port;
use integration::proxy::ProxyOptions;
use integration::{DEADLINE, KeywayDashboard, KeywayProxy, RawClient, RedisServer, wait_until};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::scene::{is_idle, proxy_with, sizes};

const KEYS: usize = 400;

/// Group 1 has all slots and keys. The other groups are empty.
struct Scene {
    proxy: KeywayProxy,
    dashboard: KeywayDashboard,
    servers: Vec<RedisServer>,
    dir: TempDir,
    client: RawClient,
    count: u64,
}

impl Scene {
    fn start(groups: usize) -> Self {
        Self::start_with(groups, KeywayProxy::options())
    }

    fn start_with(groups: usize, options: ProxyOptions) -> Self {
        let dir = TempDir::new().expect("make a folder");
        let servers: Vec<RedisServer> = (0..groups).map(|_| RedisServer::start()).collect();
        let dashboard = KeywayDashboard::on_port(dir.path(), free_port());
        let proxy = proxy_with(&dashboard, options);
        dashboard.add_servers(&[servers[0].addr()]);
        dashboard.add_servers(&Vec::from_iter(servers[1..].iter().map(RedisServer::addr)));
        write_keys(&mut proxy.client(), KEYS, 10);
        Self { client: proxy.client(), proxy, dashboard, servers, dir, count: 0 }
    }

    /// Counts with a script that does not declare its key, until the product has a property.
    fn count_until(&mut self, is_reached: impl Fn(&Value) -> bool) -> Value {
        wait_until("the product has reached a state", DEADLINE, || {
            self.count += 1;
            let reply =
                self.client.text(&["EVAL", "return redis.call('INCR', '{a}count')", "1", "a"]);
            assert_eq!(reply, format!(":{}\r\n", self.count));
            let product = self.dashboard.product()?;
            if is_reached(&product) { Ok(product) } else { Err(product["migrations"].to_string()) }
        })
    }

    fn limit(&self, keys_per_second: u64) {
        self.dashboard.expect(&json!({"order": "limit_migrations", "keys_per_second": keys_per_second, "bytes_per_second": 0}));
    }

    /// Starts a slow copy of all slots to group 2.
    fn begin_copy(&mut self) {
        self.limit(10);
        let slots = Vec::from_iter((0..1024).map(|slot| (slot, 2)));
        self.dashboard.expect(&json!({"order": "migrate", "slots": slots}));
        self.wait_for_copy();
    }

    fn wait_for_copy(&mut self) {
        self.count_until(|product| {
            let first = &product["migrations"][0];
            first["copy"]["phase"] == "copying"
                && first["keys"].as_u64() > Some(0)
                && product["waiting"] == ""
        });
    }

    fn finish(&mut self, expected: &[usize]) {
        self.limit(0);
        let product = self.count_until(is_idle);
        assert_eq!(sizes(&product), expected);
        self.count_until(|_| true);
        check_keys(&mut self.proxy.client(), KEYS, 10);
        assert_eq!(self.proxy.client().text(&["DBSIZE"]), format!(":{}\r\n", KEYS + 1));
    }

    /// Moves all slots to group 2, whose source cannot delete keys.
    fn switch_without_cleaning(&mut self) -> Value {
        note_fault();
        self.begin_copy();
        self.finish_without_cleaning()
    }

    fn finish_without_cleaning(&mut self) -> Value {
        let denied =
            self.servers[0].client().text(&["ACL", "SETUSER", "default", "-unlink", "-del"]);
        assert_eq!(denied, "+OK\r\n");
        self.limit(0);
        self.count_until(|product| product["warnings"].to_string().contains("cannot delete them"))
    }

    fn add_replica(&mut self, group: u16) -> usize {
        self.servers.push(RedisServer::start());
        let addr = self.servers.last().expect("a server").addr().to_string();
        self.dashboard.expect(&json!({"order": "add_replica", "group": group, "addr": addr}));
        self.servers.len() - 1
    }

    fn promote(&self, group: u16, server: usize) {
        let order = json!({"order": "promote", "group": group, "addr": self.servers[server].addr().to_string()});
        wait_until("the replica is promoted", DEADLINE, || self.dashboard.order(&order));
    }
}

#[test]
fn one_snapshot_serves_all_targets_of_a_rebalance() {
    let mut scene = Scene::start(4);
    scene.count_until(|_| true);
    let mut order = json!({"order": "rebalance", "is_confirmed": true});
    let refusal = scene.dashboard.order(&order).unwrap_err();
    assert!(refusal.contains("has all keys so far"), "{refusal}");
    order["allow"] = json!({"scripts": true});
    scene.dashboard.expect(&order);
    scene.finish(&[256; 4]);
    assert_eq!(scene.servers[0].info("stats", "sync_full").as_deref(), Some("1"));
    assert_eq!(scene.servers[0].calls("migrate"), 0);
}

#[test]
fn replicas_of_both_groups_are_promoted_during_a_copy() {
    note_fault();
    let mut scene = Scene::start(2);
    let replicas = [scene.add_replica(1), scene.add_replica(2)];
    scene.begin_copy();
    for (group, replica) in [1, 2].into_iter().zip(replicas) {
        scene.promote(group, replica);
        scene.wait_for_copy();
    }
    scene.finish(&[0, 1024]);
    assert_eq!(replicas.map(|replica| keys(&scene.servers[replica])), [0, KEYS as u64 + 1]);
}

#[test]
fn the_next_leader_deletes_a_copy_and_starts_again() {
    let mut scene = Scene::start(2);
    scene.begin_copy();
    let port = scene.dashboard.addr().port();
    scene.dashboard.kill();
    assert_eq!(scene.servers[1].client().text(&["SET", "deleted-meanwhile", "1"]), "+OK\r\n");
    scene.dashboard = KeywayDashboard::on_port(scene.dir.path(), port);
    scene.count_until(|_| true);
    scene.finish(&[0, 1024]);
}

#[test]
fn a_copy_on_a_dead_target_is_deleted_when_it_returns() {
    let mut scene = Scene::start(2);
    scene.begin_copy();
    assert_eq!(scene.servers[1].client().text(&["SAVE"]), "+OK\r\n");
    scene.servers[1].kill();
    scene.count_until(|product| product["migrations"][0]["error"].is_string());
    scene
        .dashboard
        .expect(&json!({"order": "cancel_migrations", "slots": Vec::from_iter(0..1024)}));
    let has_warning =
        |product: &Value| product["warnings"].to_string().contains("cannot delete them");
    scene.count_until(|product| is_idle(product) && has_warning(product));
    let refusal =
        scene.dashboard.confirm(&json!({"order": "assign", "slots": [[5, 2]]})).unwrap_err();
    assert!(refusal.contains("group 2 has outdated keys of slot 5"), "{refusal}");
    scene.servers[1].restart();
    scene.count_until(|product| !has_warning(product));
    assert_eq!(keys(&scene.servers[1]), 0);
    scene.finish(&[1024, 0]);
}

#[test]
fn keys_that_wait_for_their_deletion_are_not_taken_for_lost_ones() {
    let mut scene = Scene::start(2);
    let product = scene.switch_without_cleaning();
    assert!(keys(&scene.servers[0]) > 0);
    assert!(!product.to_string().contains("but no slots"), "{product}");
    scene.dashboard.expect(&json!({"order": "drain_group", "group": 1}));
}

#[test]
fn the_source_keeps_its_keys_if_the_target_has_lost_them() {
    let mut scene = Scene::start_with(2, KeywayProxy::options());
    scene.switch_without_cleaning();
    scene.servers[1].kill();
    scene.servers[1].restart();
    wait_until("the keys are reported as hidden", DEADLINE, || {
        let product = scene.dashboard.product()?;
        let is_reported = product.to_string().contains("but no slots");
        if is_reported { Ok(()) } else { Err(product["warnings"].to_string()) }
    });
    scene
        .dashboard
        .confirm(
            &json!({"order": "assign", "slots": Vec::from_iter((0..1024).map(|slot| (slot, 1)))}),
        )
        .unwrap();
    check_keys(&mut scene.proxy.client(), KEYS, 10);
}

#[test]
fn slots_that_are_leaving_a_server_cannot_be_moved_to_it() {
    let mut scene = Scene::start(2);
    scene.begin_copy();
    let (dashboard, source) = (scene.dashboard.addr(), scene.servers[0].addr());
    let line = format!("admin --dashboard {dashboard} slots move --slots 0-9 --to {source}");
    let output =
        integration::proxy::command(scene.dir.path()).args(line.split(' ')).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(
        !output.status.success() && error.contains("migrating to group 2 already"),
        "{output:?}"
    );
    scene.finish(&[0, 1024]);
}

#[test]
fn a_consent_to_a_copy_is_none_to_moving_keys_one_by_one() {
    note_fault();
    let mut scene = Scene::start(2);
    scene.count_until(|_| true);
    scene.dashboard.expect(&json!({"order": "pause_migrations", "is_paused": true}));
    scene
        .dashboard
        .expect(&json!({"order": "rebalance", "is_confirmed": true, "allow": {"scripts": true}}));
    assert_eq!(scene.servers[0].client().text(&["ACL", "SETUSER", "default", "-sync"]), "+OK\r\n");
    scene.dashboard.expect(&json!({"order": "pause_migrations", "is_paused": false}));
    scene.count_until(|product| {
        product["migrations"].to_string().contains("only move one by one with a confirmation")
    });
    assert_eq!(keys(&scene.servers[1]), 0);
}

#[test]
fn kept_keys_are_a_problem_until_an_operator_deletes_them() {
    let mut scene = Scene::start(2);
    scene.switch_without_cleaning();
    scene.servers[1].restart();
    let has_problem = |product: &Value| {
        product["problems"].to_string().contains("group 1 keeps old keys of slots 0-1023")
    };
    scene.dashboard.wait_product("the keys are kept", DEADLINE, |product| {
        product.to_string().contains("but no slots")
    });
    assert_eq!(scene.servers[0].client().text(&["ACL", "SETUSER", "default", "+@all"]), "+OK\r\n");
    scene.dashboard.kill();
    scene.dashboard = KeywayDashboard::on_port(scene.dir.path(), scene.dashboard.addr().port());
    scene.dashboard.wait_product("the next leader has the problem", DEADLINE, has_problem);

    let order = json!({"order": "delete_stray_keys", "slots": Vec::from_iter(0..1024)});
    assert!(scene.dashboard.order(&order).unwrap_err().contains("the last copy"));
    assert_eq!(keys(&scene.servers[0]), KEYS as u64 + 1);
    scene.dashboard.confirm(&order).unwrap();
    scene.dashboard.wait_product("they are deleted", DEADLINE, |product| {
        !has_problem(product) && keys(&scene.servers[0]) == 0
    });
}

#[test]
fn a_clean_up_continues_with_a_promoted_replica_of_the_target() {
    let mut scene = Scene::start(2);
    let replica = scene.add_replica(2);
    scene.dashboard.wait_product("it follows", DEADLINE, |product| {
        product["groups"][1]["servers"][1]["lag"] == 0
    });
    scene.switch_without_cleaning();
    scene.promote(2, replica);
    scene.count_until(|_| true);
    assert_eq!(scene.servers[0].client().text(&["ACL", "SETUSER", "default", "+@all"]), "+OK\r\n");
    scene.dashboard.wait_product("the source is clean", DEADLINE, |_| keys(&scene.servers[0]) == 0);
}

#[test]
fn slots_only_switch_when_all_replicas_for_reads_have_them() {
    let mut scene = Scene::start(2);
    let [_, late] = [(); 2].map(|()| scene.add_replica(2));
    scene.dashboard.wait_product("both follow", DEADLINE, |product| {
        (1..3).all(|at| product["groups"][1]["servers"][at]["lag"] == 0)
    });
    scene.dashboard.expect(&json!({"order": "set_replica_reads", "is_enabled": true}));
    scene.servers[late].freeze();
    scene.begin_copy();
    scene.limit(0);
    scene.count_until(|product| {
        product["problems"].to_string().contains("because clients may read from it")
    });
    scene.servers[late].thaw();
    scene.finish(&[0, 1024]);
}

#[test]
fn an_application_that_bypasses_the_proxies_needs_a_confirmation() {
    let scene = Scene::start(2);
    let mut application = scene.servers[0].client();
    application.text(&["GET", "key:0"]);
    let clients = &scene.dashboard.expect(&json!({"order": "suggest_placement"}))["other_clients"];
    assert_eq!((&clients[0]["command"], &clients[1]), (&json!("GET"), &Value::Null));
    let order = json!({"order": "rebalance", "is_confirmed": true});
    assert!(scene.dashboard.order(&order).unwrap_err().contains("sends GET directly"));
    scene.dashboard.confirm(&order).unwrap();
}

#[test]
fn the_status_of_slots_has_the_fields_of_the_proxy_and_of_the_product() {
    let scene = Scene::start(2);
    let output = integration::moves::run_slots(
        &[scene.proxy.admin_addr().to_string()],
        &["status", "--json"],
    );
    let status: Value = serde_json::from_slice(&output.stdout).unwrap();
    for report in [
        scene.proxy.admin().get("/api/proxy/slots/moves/{x}").json(),
        scene.dashboard.product().unwrap(),
    ] {
        assert_eq!(
            report.as_object().unwrap().keys().find(|field| status.get(field).is_none()),
            None
        );
    }
}

#[test]
fn the_command_warns_if_other_clients_cannot_be_seen() {
    let scene = Scene::start(2);
    assert_eq!(
        scene.servers[0].client().text(&["ACL", "SETUSER", "default", "-monitor"]),
        "+OK\r\n"
    );
    let line = format!(
        "admin --dashboard {} slots move --slots 0-9 --to {} --wait",
        scene.dashboard.addr(),
        scene.servers[1].addr()
    );
    let output =
        integration::proxy::command(scene.dir.path()).args(line.split(' ')).output().unwrap();
    assert!(
        output.status.success() && output.stderr.starts_with(b"warning: the short connections to"),
        "{output:?}"
    );
}

/// Gives group 2 a replica with a key that its primary lacks, and returns that replica.
fn add_other_copy(scene: &mut Scene, before_it_diverges: impl FnOnce(&mut Scene)) -> usize {
    let replica = scene.add_replica(2);
    // Adding a replica permits the dashboard to replace its data, until the synchronization is stored.
    scene.dashboard.wait_product("it is synchronized", DEADLINE, |product| {
        product["groups"][1]["servers"][1]["sync"] == "synced"
    });
    // The dashboard sees the replica follow two writes, so it knows the history of the group.
    for (write, count) in [(&["SET", "key", "1"][..], 1), (&["DEL", "key"], 0)] {
        scene.servers[1].client().command(write);
        scene.dashboard.wait_product("it follows", DEADLINE, |product| {
            product["groups"][1]["servers"][1]["keys"] == count
        });
    }
    before_it_diverges(scene);
    note_fault();
    scene.servers[replica].configure("replica-read-only", "no");
    let mut client = scene.servers[replica].client();
    client.send("MULTI\r\nREPLICAOF NO ONE\r\nSET only-here 1\r\nEXEC\r\n");
    assert!(client.read_replies(4).ends_with(b"+OK\r\n+OK\r\n"));
    scene.dashboard.wait_product("the replica is kept", DEADLINE, |product| {
        product["details"].to_string().contains("only_copy")
    });
    replica
}

#[test]
fn a_replica_can_be_chosen_while_keys_move_to_its_group_one_by_one() {
    let mut scene = Scene::start(2);
    let replica = add_other_copy(&mut scene, |scene| {
        scene.limit(1);
        let line = format!(
            "admin --dashboard {} slots move --slots 0-1023 --to {} --method migrate",
            scene.dashboard.addr(),
            scene.servers[1].addr()
        );
        let mut command = integration::proxy::command(scene.dir.path());
        let output = command.args(line.split(' ')).output().expect("run it");
        assert!(output.status.success(), "{output:?}");
        scene.dashboard.wait_product("keys move", DEADLINE, |product| {
            product["groups"][1]["servers"][1]["keys"].as_u64() > Some(0)
        });
    });
    let addr = scene.servers[replica].addr().to_string();
    let promotion = json!({"order": "promote", "group": 2, "addr": addr});
    let refusal = scene.dashboard.order(&promotion).unwrap_err();
    assert!(refusal.contains("would be lost however old it is"), "{refusal}");
    let problems = scene.dashboard.product().unwrap()["details"].to_string();
    assert!(problems.contains("a promotion also loses each of their keys"), "{problems}");
    scene.dashboard.confirm(&promotion).unwrap();
    // The key would count as a stray one, and the old primary as another copy.
    scene.servers[replica].client().command(&["DEL", "only-here"]);
    let old = scene.servers[1].addr().to_string();
    scene.dashboard.confirm(&json!({"order": "synchronize", "addr": old})).unwrap();
    scene.limit(0);
    scene.dashboard.wait_product("the move has ended", DEADLINE, |product| {
        is_idle(product) && product["groups"][1]["servers"][0]["addr"] == addr
    });
}

#[test]
fn a_move_waits_for_the_choice_between_two_copies_of_its_target() {
    let mut scene = Scene::start(2);
    let replica = add_other_copy(&mut scene, |_| {});
    let slots = Vec::from_iter((0..1024).map(|slot| (slot, 2)));
    scene.dashboard.confirm(&json!({"order": "migrate", "slots": slots})).unwrap();
    scene.count_until(|product| {
        product["migrations"].to_string().contains("may have keys of group 2")
    });
    assert_eq!(keys(&scene.servers[1]), 0);

    let addr = scene.servers[replica].addr().to_string();
    scene.dashboard.confirm(&json!({"order": "synchronize", "addr": addr})).unwrap();
    scene.finish(&[0, 1024]);
}

#[test]
fn a_change_of_rules_is_refused_until_the_choice_between_two_copies() {
    let mut scene = Scene::start(2);
    let slots = Vec::from_iter((512..1024).map(|slot| (slot, 2)));
    let replica = add_other_copy(&mut scene, |scene| {
        scene.dashboard.confirm(&json!({"order": "migrate", "slots": slots})).unwrap();
        scene.finish(&[512, 512]);
    });
    let add_rule = |scene: &Scene| {
        let mut command = integration::proxy::command(scene.dir.path());
        command.args(["admin", "--dashboard", &scene.dashboard.addr().to_string()]);
        command.args(["placement", "add", "@join:job:*", "--yes"]).output().expect("run it")
    };
    let refusal = String::from_utf8(add_rule(&scene).stderr).unwrap();
    assert!(refusal.contains("may have keys of group 2"), "{refusal}");

    let addr = scene.servers[replica].addr().to_string();
    scene.dashboard.confirm(&json!({"order": "synchronize", "addr": addr})).unwrap();
    scene.dashboard.wait_product("the choice is made", DEADLINE, |product| {
        product["groups"][1]["servers"][1]["sync"] == "synced"
    });
    let output = add_rule(&scene);
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn a_clean_up_waits_while_the_source_has_restarted_without_its_keys() {
    let mut scene = Scene::start(2);
    let replica = scene.add_replica(1);
    scene.dashboard.wait_product("it follows", DEADLINE, |product| {
        product["groups"][0]["servers"][1]["lag"] == 0
    });
    scene.switch_without_cleaning();
    scene.servers[0].configure("repl-diskless-sync-delay", "60");
    scene.servers[0].delete_snapshot();
    scene.servers[0].restart();
    scene.count_until(|product| {
        product["warnings"].to_string().contains("may not have the data of group 1")
    });
    scene.promote(1, replica);
    scene
        .dashboard
        .wait_product("the source is clean", DEADLINE, |_| keys(&scene.servers[replica]) == 0);
}

#[test]
fn the_connections_of_a_dashboard_have_their_name_after_a_busy_script() {
    note_fault();
    let scene = Scene::start(2);
    let (mut script, mut direct) = (scene.servers[0].client(), scene.servers[0].client());
    assert_eq!(direct.text(&["CONFIG", "SET", "lua-time-limit", "1000"]), "+OK\r\n");
    script.send("EVAL 'while true do end' 0\r\n");
    scene.dashboard.wait_product("the script is noticed", DEADLINE, |product| {
        product["problems"].to_string().contains("BUSY")
    });
    assert_eq!(direct.text(&["SCRIPT", "KILL"]), "+OK\r\n");
    wait_until("only the two connections of the test have no name", DEADLINE, || {
        let list = direct.text(&["CLIENT", "LIST"]);
        if list.matches(" name= ").count() == 2 { Ok(()) } else { Err(list) }
    });
}

mod smoke {
    use super::*;

    #[test]
    fn a_cancel_deletes_the_copy_and_clients_never_see_it() {
        let mut scene = Scene::start(2);
        scene.dashboard.expect(&json!({"order": "migrate", "slots": [[0, 2]]}));
        scene.count_until(is_idle);
        let served = keys(&scene.servers[1]);
        scene.limit(10);
        let slots = Vec::from_iter(1..1024);
        let targets = Vec::from_iter(slots.iter().map(|slot| (slot, 2)));
        scene.dashboard.expect(&json!({"order": "migrate", "slots": targets}));
        scene.wait_for_copy();
        assert!(keys(&scene.servers[1]) > served);
        assert!(scene.client.text(&["KEYS", "key:*"]).starts_with(&format!("*{KEYS}\r\n")));
        scene.dashboard.expect(&json!({"order": "cancel_migrations", "slots": slots}));
        scene.finish(&[1023, 1]);
        assert_eq!(keys(&scene.servers[1]), served);
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_drain_keeps_its_group_if_the_target_has_lost_the_keys_even_with_a_confirmation() {
        note_fault();
        for give in [KeywayDashboard::order, KeywayDashboard::confirm] {
            let mut scene = Scene::start(2);
            scene.limit(10);
            give(&scene.dashboard, &json!({"order": "drain_group", "group": 1})).unwrap();
            scene.wait_for_copy();
            scene.finish_without_cleaning();
            scene.servers[1].restart();
            scene.dashboard.wait_product("the drain stops", DEADLINE, |product| {
                crate::joining::has_problem(product, "stalled_drain")
                    && product["problems"].to_string().contains("group 1 keeps old keys")
            });
            assert_eq!(sizes(&scene.dashboard.product().unwrap()), [0, 1024]);
            assert_eq!(keys(&scene.servers[0]), KEYS as u64 + 1);
        }
    }

    #[test]
    fn a_drain_ends_although_the_replica_of_its_group_is_dead() {
        note_fault();
        let mut scene = Scene::start(2);
        let replica = scene.add_replica(1);
        scene.count_until(|product| product["groups"][0]["servers"][1]["sync"] == "synced");
        scene.servers[replica].kill();
        scene.dashboard.confirm(&json!({"order": "drain_group", "group": 1})).unwrap();
        scene.count_until(|product| sizes(product) == [1024]);
        check_keys(&mut scene.proxy.client(), KEYS, 10);
    }

    #[test]
    fn a_replica_that_has_missed_a_clean_up_deletes_its_keys_after_its_promotion() {
        note_fault();
        let mut scene = Scene::start(2);
        let replica = scene.add_replica(2);
        scene.count_until(|product| product["groups"][1]["servers"][1]["sync"] == "synced");
        scene.begin_copy();
        scene.servers[replica].wait_for_writes_of(&scene.servers[1]);
        let denied =
            scene.servers[1].client().text(&["ACL", "SETUSER", "default", "-psync", "-sync"]);
        assert_eq!(denied, "+OK\r\n");
        scene.servers[replica].client().command(&["CLIENT", "KILL", "TYPE", "master"]);
        scene
            .dashboard
            .expect(&json!({"order": "cancel_migrations", "slots": Vec::from_iter(0..1024)}));
        scene.count_until(|product| product["warnings"].to_string().contains("no replica of"));
        assert!(keys(&scene.servers[replica]) > 0);
        scene.servers[1].kill();
        let order = json!({"order": "promote", "group": 2, "addr": scene.servers[replica].addr()});
        wait_until("it is promoted", DEADLINE, || scene.dashboard.confirm(&order));
        wait_until("it has no keys", DEADLINE, || match keys(&scene.servers[replica]) {
            0 => Ok(()),
            count => Err(count),
        });
    }
}
