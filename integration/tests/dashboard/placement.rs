//! Placement rules with a dashboard.

use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex};

use integration::gate::{Gate, Watch};
use integration::moves::keys;
use integration::{Browser, DEADLINE, KeywayDashboard, KeywayProxy, RedisServer, ZooKeeper};
use routing::KeySpace;
use routing::placement::{Placement, RuleSet};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::command_line::{check_refused, printed};
use crate::scene::{Scene, proxy_of};

fn rules(dashboard: &KeywayDashboard) -> Value {
    dashboard.product().expect("a leader").pointer("/placement/rules").cloned().unwrap_or_default()
}

/// Requests that need a rule for the keys `rq:*`.
fn work(proxy: &KeywayProxy) {
    let mut client = proxy.client();
    for job in 0..20 {
        client.send(format!(
            "MULTI\r\nHSET rq:job:{job} data 1\r\nSADD rq:queue:default {job}\r\nEXEC\r\n"
        ));
        client.read_replies(3);
        assert!(client.read_reply().starts_with(b"*2\r\n"));
    }
}

#[test]
fn the_rules_for_all_proxies_are_offered_stored_and_restored() {
    let dir = TempDir::new().expect("make a folder");
    let mut scene = Scene::start(2, 1, 2);
    let admin =
        |scene: &Scene, line: &str| format!("--dashboard {} {line}", scene.dashboard.addr());
    work(&scene.proxies[1]);
    printed(&scene, &admin(&scene, "backup without.json"));
    assert!(printed(&scene, &admin(&scene, "readiness")).contains("RQ"));
    let line =
        admin(&scene, &format!("slots move --slots 0-511 --to {} --wait", scene.servers[1].addr()));
    check_refused(&scene, &line, "such as the rules `@join:rq:*`");
    printed(
        &scene,
        &format!("--proxy {} placement suggest --apply", scene.proxies[0].admin_addr()),
    );
    printed(&scene, &line);
    scene.proxies.push(proxy_of(&scene.dashboard));
    scene.proxies.iter().for_each(work);
    assert_eq!(scene.servers.iter().map(keys).max(), Some(21));
    for (line, is_spread) in
        [("placement remove @join:rq:*", true), ("placement add @join:rq:*", false)]
    {
        printed(&scene, &admin(&scene, line));
        assert_eq!(scene.servers.iter().all(|server| keys(server) > 0), is_spread);
        assert!(scene.proxies[2].client().text(&["KEYS", "*"]).starts_with("*21\r\n"));
    }
    check_refused(&scene, &admin(&scene, "restore without.json"), "--yes");
    printed(&scene, &admin(&scene, "backup with.json"));

    // A dashboard that has lost its store.
    scene.dashboard.kill();
    scene.dashboard = KeywayDashboard::in_directory(dir.path());
    printed(&scene, &admin(&scene, "restore with.json"));
    scene.dashboard.wait_product("it has the rules", DEADLINE, |it| {
        it["placement"]["rules"] == json!(["@join:rq:*"])
    });
    scene.dashboard.kill();
    scene.dashboard = KeywayDashboard::in_directory(dir.path());
    scene.dashboard.wait_product("it has read them", DEADLINE, |it| {
        it["placement"]["rules"] == json!(["@join:rq:*"])
    });
    work(&proxy_of(&scene.dashboard));
    assert_eq!(scene.servers.iter().map(keys).sum::<u64>(), 21);
}

#[test]
fn a_product_takes_over_the_rules_of_its_first_proxy_and_asks_before_it_replaces_others() {
    let (scene, servers) = (Scene::start(0, 0, 0), [RedisServer::start(), RedisServer::start()]);
    let start = |rule: &str| {
        KeywayProxy::options().config(&format!("placement = '{rule}'")).over(&servers).start()
    };
    let (first, second) = (start("rq:*"), start("other:*"));
    let add = |proxy: &KeywayProxy| json!({"order": "add_proxy", "addr": proxy.admin_addr().to_string(), "is_new": true});
    scene.dashboard.expect(&add(&first));
    assert_eq!(rules(&scene.dashboard), json!(["rq:*"]));
    let refusal = scene.dashboard.order(&add(&second)).expect_err("a question");
    assert!(refusal.contains("`other:*` would be replaced by `rq:*`"), "{refusal}");
    scene.dashboard.confirm(&add(&second)).expect("it is added");
    work(&second);
}

#[test]
fn the_next_leader_completes_an_interrupted_change_without_a_dead_proxy() {
    let (dir, servers) =
        (TempDir::new().expect("make a folder"), [(); 2].map(|()| RedisServer::start()));
    let mut gates = servers.each_ref().map(|server| Gate::before(server.addr()));
    let mut dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.expect(&json!({"order": "add_servers", "addrs": gates.each_ref().map(|gate| gate.addr().to_string())}));
    let proxy = proxy_of(&dashboard);
    let mut other = proxy_of(&dashboard);
    let (mut client, requests) =
        (proxy.client(), String::from_iter((0..2000).map(|id| format!("INCR job:{id}\r\n"))));
    client.send(&requests);
    assert_eq!(client.read_replies(2000), b":1\r\n".repeat(2000));
    gates.iter().for_each(|gate| gate.hold_replies("UNLINK"));
    let mut command = integration::proxy::command(dir.path());
    command.args([
        "admin",
        "--dashboard",
        &dashboard.addr().to_string(),
        "placement",
        "add",
        "job:*",
    ]);
    std::thread::scope(|scope| {
        scope.spawn(|| assert!(!command.output().expect("run it").status.success()));
        integration::wait_until("some keys have moved", DEADLINE, || {
            servers.iter().any(|it| it.calls("unlink") > 0).then_some(()).ok_or(())
        });
        assert!(
            dashboard
                .order(&json!({"order": "backup"}))
                .is_err_and(|text| text.contains("being changed"))
        );
        dashboard.kill();
        other.kill();
    });
    gates.iter_mut().for_each(|gate| gate.pass());
    dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.wait_product("it has the rule", DEADLINE, |it| {
        it["placement"] == json!({"rules": ["job:*"]})
    });
    client.send(&requests);
    assert_eq!(client.read_replies(2000), b":2\r\n".repeat(2000));
    assert_eq!(servers.iter().map(keys).min(), Some(0));
}

/// Increments the counters of 200 jobs, which must then have this value.
fn count_jobs(proxy: &KeywayProxy, expected: u8) {
    let mut client = proxy.client();
    client.send(String::from_iter((0..200).map(|id| format!("INCR job:{id}\r\n"))));
    assert_eq!(client.read_replies(200), format!(":{expected}\r\n").repeat(200).as_bytes());
}

/// Kills the dashboard of two groups before it has moved a job for a rule. The primaries stay paused, and their replicas
/// disconnected.
fn interrupt_change(
    dashboard: &mut KeywayDashboard,
    [primaries, replicas]: [&[RedisServer; 2]; 2],
    rule: &str,
) -> KeywayProxy {
    let dir = TempDir::new().expect("make a folder");
    dashboard.add_servers(&primaries.each_ref().map(RedisServer::addr));
    let proxy = proxy_of(dashboard);
    count_jobs(&proxy, 1);
    dashboard.wait_product("the replicas have the keys", DEADLINE, |it| {
        let keys = |group| it.pointer(&format!("/groups/{group}/servers/1/keys"))?.as_u64();
        [0, 1].into_iter().filter_map(keys).sum::<u64>() == 200
    });
    for server in primaries {
        server.client().command(&["CLIENT", "PAUSE", "100000", "WRITE"]);
    }
    integration::log::note_fault();
    let mut command = integration::proxy::command(dir.path());
    command.args(["admin", "--dashboard", &dashboard.addr().to_string(), "placement", "add", rule]);
    // Without a dashboard, the replicas would copy the empty primaries.
    for replica in replicas {
        // With this priority, the change begins although they are disconnected.
        replica.client().command(&[
            "CONFIG",
            "SET",
            "masterauth",
            "wrong",
            "replica-priority",
            "0",
        ]);
    }
    primaries
        .iter()
        .for_each(|it| drop(it.client().command(&["CLIENT", "KILL", "TYPE", "replica"])));
    std::thread::scope(|scope| {
        scope.spawn(|| command.output().expect("run it"));
        dashboard.wait_product("it has begun", DEADLINE, |it| {
            it.pointer("/placement/next").is_some_and(Value::is_array)
        });
        dashboard.kill();
    });
    proxy
}

/// Runs the promotion that an interrupted change waits for. The leader would undo the change if it resumed it during the
/// last steps of the promotion. It cannot resume it while the primary of the other group is frozen.
fn promote_before_the_change_resumes(
    dashboard: &KeywayDashboard,
    promotion: &Value,
    other_primary: &mut RedisServer,
) {
    other_primary.freeze();
    dashboard.confirm(promotion).expect("promote the replica");
    other_primary.thaw();
}

#[test]
fn an_interrupted_change_waits_for_the_keys_of_primaries_that_have_restarted_empty() {
    let (dir, mut primaries) = (TempDir::new().unwrap(), [(); 2].map(|()| RedisServer::start()));
    let mut replicas = primaries.each_ref().map(|it| RedisServer::options().replica_of(it).start());
    let mut dashboard = KeywayDashboard::in_directory(dir.path());
    let proxy = interrupt_change(&mut dashboard, [&primaries, &replicas], "job:*");
    for server in &mut primaries {
        server.kill();
        server.restart();
    }
    dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.log().wait_for("may not have the data of group");
    dashboard
        .confirm(&json!({"order": "promote", "group": 1, "addr": replicas[0].addr()}))
        .unwrap();
    let promotion = json!({"order": "promote", "group": 2, "addr": replicas[1].addr()});
    promote_before_the_change_resumes(&dashboard, &promotion, &mut replicas[0]);
    dashboard.wait_product("it has the rule", DEADLINE, |it| {
        it["placement"] == json!({"rules": ["job:*"]})
    });
    count_jobs(&proxy, 2);
}

#[test]
fn an_interrupted_change_waits_for_the_choice_between_two_copies_of_a_group() {
    let dir = TempDir::new().unwrap();
    let mut primaries = [(); 2].map(|()| RedisServer::start());
    let replicas =
        primaries.each_ref().map(|primary| RedisServer::options().replica_of(primary).start());
    let mut dashboard = KeywayDashboard::in_directory(dir.path());
    assert!(routing::slot_of(b"xa").index() < 512, "the jobs must move to the first group");
    let proxy = interrupt_change(&mut dashboard, [&primaries, &replicas], "job:*=xa");
    for primary in &primaries {
        primary.client().command(&["CLIENT", "UNPAUSE"]);
    }

    // One job has moved, and only the replica of the target still has it.
    let mut jobs = (0..200).map(|id| format!("job:{id}"));
    let moved = jobs.find(|job| routing::slot_of(job.as_bytes()).index() >= 512).unwrap();
    primaries[1].client().command(&["DEL", &moved]);
    replicas[0].client().command(&["REPLICAOF", "NO", "ONE"]);
    replicas[0].client().command(&["SET", &moved, "1"]);

    dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.log().wait_for("may have keys of group 1 that the primary lacks");
    let promotion = json!({"order": "promote", "group": 1, "addr": replicas[0].addr()});
    promote_before_the_change_resumes(&dashboard, &promotion, &mut primaries[1]);
    dashboard.wait_product("it has the rule", DEADLINE, |product| {
        product["placement"] == json!({"rules": ["job:*=xa"]})
    });
    count_jobs(&proxy, 2);
}

/// Holds the next attempt to resume a change at its read of the store, until two messages were received.
#[derive(Debug, Default)]
struct HoldResume(Mutex<Option<SyncSender<()>>>);

impl Watch for HoldResume {
    fn see(&self, request: &[u8]) {
        if String::from_utf8_lossy(request).contains("confirmed-rules")
            && let Some(sender) = self.0.lock().expect("no panic").take()
        {
            let _ = sender.send(()).and_then(|()| sender.send(()));
        }
    }
}

#[test]
fn a_resumed_change_searches_the_primary_that_has_just_taken_over() {
    let (zookeeper, watch) = (ZooKeeper::start(), Arc::new(HoldResume::default()));
    let gate = Gate::watched(zookeeper.addr(), Arc::<HoldResume>::clone(&watch));
    let start = || KeywayDashboard::on_zookeeper(&gate.addr().to_string(), "10s");
    let mut primaries = [(); 2].map(|()| RedisServer::start());
    let replicas = primaries.each_ref().map(|it| RedisServer::options().replica_of(it).start());
    assert!(routing::slot_of(b"xa").index() < 512, "the jobs must move to the first group");
    let proxy = interrupt_change(&mut start(), [&primaries, &replicas], "job:*=xa");
    let [target, source] = &mut primaries;
    source.kill();
    source.restart();
    // So it still answers as a primary after the promotion.
    source.client().command(&["ACL", "SETUSER", "default", "-slaveof", "-replicaof"]);
    target.client().command(&["CLIENT", "UNPAUSE"]);
    let dashboard = start();
    dashboard.log().wait_for("may not have the data of group 2");

    // The promotion happens while the leader waits for the primary of the first group.
    let (sender, receiver) = sync_channel(0);
    *watch.0.lock().unwrap() = Some(sender);
    receiver.recv_timeout(DEADLINE).unwrap();
    target.freeze();
    receiver.recv_timeout(DEADLINE).unwrap();
    let promotion = json!({"order": "promote", "group": 2, "addr": replicas[1].addr()});
    dashboard.confirm(&promotion).unwrap();
    target.thaw();

    dashboard.wait_product("it has the rule", DEADLINE, |it| {
        it["placement"] == json!({"rules": ["job:*=xa"]})
    });
    count_jobs(&proxy, 2);
}

#[test]
fn new_rules_do_not_wait_for_a_primary_that_hangs() {
    let (dir, mut primary) = (TempDir::new().unwrap(), RedisServer::start());
    let replica = RedisServer::options().replica_of(&primary).start();
    let dashboard = KeywayDashboard::with_failover(
        dir.path(),
        None,
        &[("KEYWAY_DASHBOARD_FAILOVER_AFTER", "3s")],
    );
    dashboard.add_servers(&[primary.addr()]);
    let proxy = proxy_of(&dashboard);
    let mut client = proxy.client();
    client.command(&["SET", "job:1", "1"]);
    dashboard.wait_product("the replica has the key", DEADLINE, |it| {
        it["groups"][0]["servers"][1]["keys"] == 1
    });
    primary.freeze();
    client.send("GET job:1\r\n");
    // The failover may refuse the change, but the proxy must not be stuck with it.
    let result = dashboard.order(&json!({"order": "change_placement", "add": ["job:*"]}));
    assert!(
        !result.as_ref().is_err_and(|it| it.contains("has not updated its slots")),
        "{result:?}"
    );
    dashboard.wait_product("the replica has taken over", DEADLINE, |it| {
        it["failovers"][0]["new"] == json!(replica.addr())
    });
    assert_eq!(proxy.client().text(&["GET", "job:1"]), "$1\r\n1\r\n");
}

#[test]
fn no_key_moves_to_a_group_whose_replica_is_disconnected() {
    let scene = Scene::start(2, 2, 1);
    let mut replicas = Vec::from_iter(
        scene.servers.iter().map(|primary| RedisServer::options().replica_of(primary).start()),
    );
    for (group, replica) in (1..).zip(&replicas) {
        scene
            .dashboard
            .expect(&json!({"order": "add_server", "group": group, "addr": replica.addr()}));
    }
    crate::serve::count(&mut scene.proxies[0].client(), 1);
    let before = Vec::from_iter(scene.servers.iter().map(keys));
    replicas.iter_mut().for_each(RedisServer::kill);
    let order = json!({"order": "change_placement", "add": ["key:*"]});
    let refusal = scene.dashboard.order(&order).unwrap_err();
    assert!(refusal.contains("start one, or remove those that are down"), "{refusal}");
    assert_eq!(Vec::from_iter(scene.servers.iter().map(keys)), before);
    for (group, replica) in (1..).zip(&replicas) {
        scene
            .dashboard
            .expect(&json!({"order": "remove_server", "group": group, "addr": replica.addr()}));
    }
    scene.dashboard.expect(&order);
    crate::serve::count(&mut scene.proxies[0].client(), 2);
}

#[test]
fn the_records_of_a_proxy_without_a_disk_outlast_it() {
    let (dir, servers) =
        (TempDir::new().expect("make a folder"), [(); 2].map(|()| RedisServer::start()));
    let mut dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.wait_product("it leads", DEADLINE, |_| true);
    dashboard.add_servers(&[servers[0].addr()]);
    dashboard.add_servers(&[servers[1].addr()]);
    let mut proxy = proxy_of(&dashboard);
    work(&proxy);
    integration::wait_until("the records are stored", DEADLINE, || {
        std::fs::read_to_string(dir.path().join("keyway/codis-demo.dashboard/keyway.tree"))
            .unwrap()
            .contains("key-usage")
            .then_some(())
            .ok_or(())
    });
    proxy.request_stop();
    assert!(proxy.wait_exit(DEADLINE).success());
    dashboard.kill();
    let dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.wait_product("it leads", DEADLINE, |_| true);
    let _proxy = proxy_of(&dashboard);
    let advice = || dashboard.expect(&json!({"order": "suggest_placement"}));
    assert_eq!(advice()["rules"][0]["needs"][0]["calls"], 20);
    let refusal =
        dashboard.order(&json!({"order": "migrate", "slots": [[0, 2]]})).expect_err("a question");
    assert!(refusal.contains("commands that will fail"), "{refusal}");
    dashboard.expect(&json!({"order": "dismiss_records", "records": {"command": "exec"}}));
    assert_eq!(advice()["rules"], json!([]));
}

#[test]
fn joins_are_refused_while_an_older_dashboard_could_take_over() {
    let (zookeeper, server) = (ZooKeeper::start(), RedisServer::start());
    let dashboard = KeywayDashboard::on_zookeeper(&zookeeper.addr().to_string(), "10s");
    dashboard.wait_product("it leads", DEADLINE, |_| true);
    dashboard.add_servers(&[server.addr()]);
    let (store, node) = (zookeeper.client(), "/codis3/codis-demo/dashboards/old");
    let addr = format!("127.0.0.1:{}", integration::ports::free_port());
    store.put(node, &json!({"token": "old", "admin_addr": addr, "version": "0.3.0"}).to_string());
    let order = json!({"order": "change_placement", "add": ["@join:rq:*"]});
    let refusal = dashboard.confirm(&order).expect_err("a refusal");
    assert!(refusal.contains(&addr) && refusal.contains("upgrade it first"), "{refusal}");
    store.delete(node);
    dashboard.expect(&order);
    assert_eq!(rules(&dashboard), json!(["@join:rq:*"]));
}

/// Kills a server when the first moved key gets its name.
#[derive(Debug)]
struct KillOnRename(Mutex<Option<RedisServer>>);

impl Watch for KillOnRename {
    fn see(&self, request: &[u8]) {
        if String::from_utf8_lossy(request).contains("RENAMENX")
            && let Some(mut server) = self.0.lock().expect("no panic").take()
        {
            server.kill();
        }
    }
}

mod smoke {
    use super::*;

    #[test]
    fn stray_keys_are_only_revealed_with_a_confirmation() {
        let scene = Scene::start(2, 2, 1);
        let other = 1 - routing::slot_of(b"job:deleted").index() / 512;
        scene.servers[other].client().command(&["SET", "job:deleted", "1"]);
        let exists = || scene.proxies[0].client().text(&["EXISTS", "job:deleted"]);
        let order = json!({"order": "change_placement", "add": ["job:*"]});
        let refusal = scene.dashboard.order(&order).unwrap_err();
        assert!(refusal.contains("`job:deleted`") && refusal.contains("reveal them"), "{refusal}");
        assert_eq!(exists(), ":0\r\n");
        scene.dashboard.confirm(&order).unwrap();
        assert_eq!(exists(), ":1\r\n");
    }
}

mod slow {
    use super::*;

    #[test]
    fn the_page_suggests_adds_and_removes_rules() {
        let scene = Scene::start(1, 1, 1);
        work(&scene.proxies[0]);
        let mut browser = Browser::start();
        browser.open(&format!("http://{}/", scene.dashboard.addr()));
        browser.wait_for("the card", "return !document.getElementById('placement-card').hidden");
        let confirm = "document.getElementById('dialog-confirm')";
        let shows = |rules: &str| {
            let shown = "[...document.querySelectorAll('#placement code')].map((it) => it.textContent).join(' ')";
            format!("return !document.querySelector('dialog').open && {shown} === '{rules}'")
        };
        browser.run("document.querySelector('[data-action=suggest-rules]').click()");
        browser.wait_for(
            "the suggestion",
            &format!("return {confirm}.textContent === 'Add these rules'"),
        );
        browser.wait_for(
            "the verdict and the plan",
            "return /Ready with these rules.*No key \
             moves/.test(document.getElementById('dialog-effect').textContent)",
        );
        browser.run(&format!("{confirm}.click()"));
        browser.wait_for("the rule", &shows("@join:rq:*"));
        // A late suggestion does not replace the next dialog.
        browser.run(
            "return import(new URL('placement.js', document.querySelector('script[src]').src)) \
.then(async (page) => { \
        const late = page.suggestRules(async () => ({ rules: [], unsolved: [], warnings: [] })); \
        document.querySelector('[data-action=add-rules]').click(); await late; })",
        );
        let fields = "const { rules, preset } = document.getElementById('form').elements";
        browser.run(&format!(
            "{fields}; rules.value = '<b>*'; preset.value = 'arq'; {confirm}.click()"
        ));
        browser.wait_for("all rules", &shows("<b>* arq:* @join:rq:*"));
        browser.run(&format!(
            "document.querySelector('[data-action=remove-rule]').click(); {confirm}.click()"
        ));
        browser.wait_for("the others", &shows("arq:* @join:rq:*"));
    }

    #[test]
    fn a_change_ends_although_the_replica_of_a_source_dies() {
        let (dir, source) = (TempDir::new().unwrap(), RedisServer::start());
        let replica = RedisServer::options().replica_of(&source).start();
        let killer = Arc::new(KillOnRename(Mutex::new(Some(replica))));
        let target = RedisServer::options().watched(Arc::<KillOnRename>::clone(&killer)).start();
        let rules = RuleSet::parse(["key:*"]).unwrap().rules;
        let slot = Placement::new(KeySpace::Codis, &rules).of(0_u32).slot_of(b"key:0");
        let mut addrs = [target.addr(), source.addr()];
        addrs.swap(0, slot.index() / 512);
        let dashboard = KeywayDashboard::with_failover(dir.path(), None, &[]);
        dashboard.add_servers(&addrs);
        let proxy = proxy_of(&dashboard);
        crate::serve::count(&mut proxy.client(), 1);
        dashboard.expect(&json!({"order": "change_placement", "add": ["key:*"]}));
        assert!(killer.0.lock().unwrap().is_none());
        assert_eq!([keys(&source), keys(&target)], [0, 100]);
        crate::serve::count(&mut proxy.client(), 2);
    }
}

#[test]
fn a_product_keeps_its_vouches_and_gives_them_to_new_proxies() {
    let scene = Scene::start(2, 2, 1);
    let admin =
        |line: &str| printed(&scene, &format!("--dashboard {} {line}", scene.dashboard.addr()));
    let script = "return redis.call('del', ARGV[1])";
    let loaded = scene.proxies[0].client().text(&["SCRIPT", "LOAD", script]);
    let digest = loaded.lines().nth(1).expect("a digest");
    let call = ["EVAL", script, "1", "lock", "lock"];
    let has_problem = |product: &Value| product["problems"].to_string().contains(digest);
    scene.proxies[0].client().command(&call);
    scene.dashboard.wait_product("the script is a problem", DEADLINE, has_problem);

    assert!(admin(&format!("placement vouch {digest}")).contains(digest));
    scene.dashboard.wait_product("it is none any more", DEADLINE, |product| !has_problem(product));
    let dashboard = format!("--dashboard={}", scene.dashboard.addr());
    let strict =
        KeywayProxy::options().argument(&dashboard).config("cross_slot = 'strict'").start();
    integration::wait_until("the new proxy serves", DEADLINE, || {
        Some(strict.client().text(&["GET", "lock"])).filter(|reply| reply == "$-1\r\n").ok_or(())
    });
    assert_eq!(strict.client().text(&call), ":0\r\n");
    assert!(admin("placement suggest").contains(&format!("vouches for the script {digest}")));

    assert!(!admin(&format!("placement vouch {digest} --withdraw")).contains(digest));
    assert!(strict.client().text(&call).starts_with("-CROSSSLOT"));
}

/// Two groups, of which one has all keys because of a rule.
fn gathered_product() -> Scene {
    let scene = Scene::start(2, 2, 1);
    scene
        .dashboard
        .expect(&json!({"order": "change_placement", "add": ["@join:*@0"], "remove": []}));
    scene
}

#[test]
fn a_slot_with_most_keys_is_a_warning_that_names_its_rule() {
    let scene = gathered_product();
    let mut client = scene.proxies[0].client();
    client.send(String::from_iter((0..2000).map(|id| format!("SET {id} 1\r\n"))));
    client.read_replies(2000);
    let admin = |line: &str| {
        let mut command = std::process::Command::new(integration::proxy::program());
        command.args(["admin", "--dashboard", &scene.dashboard.addr().to_string()]);
        let output = command.args(line.split(' ')).output().expect("run it");
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
    };
    let warning = "100% of all keys, and no rebalance can divide it. The rule `@join:*@0` gathers";
    for line in ["rebalance", "status"] {
        let text = admin(line);
        assert!(text.contains(warning), "{text}");
    }
    admin("placement remove @join:*@0");
    for line in ["rebalance", "status"] {
        let text = admin(line);
        assert!(!text.contains("of all keys"), "{text}");
    }
}

#[test]
fn so_is_a_slot_with_most_requests() {
    let scene = gathered_product();
    let mut client = scene.proxies[0].client();
    let requests = String::from_iter((0..1000).map(|id| format!("GET {id}\r\n")));
    integration::wait_until("it is a warning", DEADLINE, || {
        client.send(&requests);
        client.read_replies(1000);
        let details = scene.dashboard.product()?["details"].to_string();
        let warning = "of all requests, and no rebalance can divide it. The rule `@join:*@0`";
        if details.contains(warning) { Ok(()) } else { Err(details) }
    });
}
