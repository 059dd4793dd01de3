//! Durable writes: replies wait for the in-sync replicas, and only these take over.

#![cfg(test)]

mod deadlines;
mod distant_replicas;
mod hanging_primaries;
mod held_replies;
mod power_failures;
mod refusals;
mod role_changes;
mod scene;
mod short_outages;
mod site_restarts;

use std::time::Duration;

use integration::ports::free_port;
use integration::raw_client::encode;
use integration::wait::let_pass;
use integration::{DEADLINE, Deadline, KeywayProxy, RedisServer, wait_until};
use serde_json::{Value, json};

use self::scene::{Scene, ask, tagged};

#[test]
fn no_kind_of_write_is_acknowledged_without_the_replica_even_after_a_hot_restart() {
    let mut scene =
        Scene::with("on", "10m", KeywayProxy::options().reply_timeout(Duration::from_secs(3)));
    let new = scene.options.clone().argument("--replace").start();
    assert!(std::mem::replace(&mut scene.proxy, new).wait_exit(DEADLINE).success());
    scene.cut_replica();
    ask(scene.servers[0].client(), "SET {x}old 3");
    for (reply, _) in scene.write() {
        assert!(
            reply.contains("did not confirm")
                || reply.contains("may have been executed (unconfirmed)"),
            "{reply:.200}"
        );
    }
    scene.wait_problem("does not confirm writes");
}

#[test]
fn a_transaction_with_only_the_writes_of_a_module_waits_for_the_replica() {
    let server = || RedisServer::options().redis7().with_search();
    let options = KeywayProxy::options().reply_timeout(Duration::from_secs(3));
    let scene = Scene::of_servers("on", "10m", options, [server(), server()]);
    scene.cut_replica();
    let clients = ["WATCH {x}0;MULTI", "MULTI;PING"]
        .map(|begin| scene.send(&format!("{begin};FT.SUGADD {{x}}1 word 1;EXEC")));
    for mut client in clients {
        let replies = String::from_utf8(client.read_replies(4)).unwrap();
        assert!(replies.contains("did not confirm"), "{replies}");
    }
}

#[test]
fn strict_refuses_writes_until_a_replica_is_in_sync_again() {
    let mut scene = Scene::start("strict", "3s", "");
    let addr = scene.servers[1].addr();
    for order in [
        json!({"order": "maintain", "addr": addr}),
        json!({"order": "remove_server", "group": 1, "addr": addr}),
    ] {
        assert!(scene.dashboard.confirm(&order).unwrap_err().contains("its writes are refused"));
    }
    scene.servers[1].kill();
    wait_until("writes are refused", DEADLINE, || {
        scene.ask("SET {x}old 1").strip_prefix("-NOREPLICAS").map(drop).ok_or(())
    });
    scene.write().for_each(|(reply, _)| assert!(reply.contains("NOREPLICAS"), "{reply:.200}"));
    assert_eq!([ask(scene.servers[0].client(), "DBSIZE"), scene.ask("LLEN {x}list")], [":3", ":1"]);
    scene.servers[1].restart();
    wait_until("writes work", DEADLINE, || {
        scene.ask("SET {x}old 1").strip_prefix('+').map(drop).ok_or(())
    });
}

#[test]
fn a_planned_promotion_needs_no_snapshot_although_the_old_stream_continues() {
    let scene = Scene::start("strict", "10m", "");
    let (old, new) = (&scene.servers[0], &scene.servers[1]);
    // Like the deletion of expired keys, PUBLISH is replicated while the proxies hold all requests.
    let mut publisher = old.client();
    let end = Deadline::after(DEADLINE);
    std::thread::scope(|scope| {
        scope.spawn(move || {
            while end.remaining().is_some() && publisher.try_command(&["PUBLISH", "a", ""]).is_ok()
            {
            }
        });
        scene.dashboard.expect(&json!({"order": "promote", "group": 1, "addr": new.addr()}));
    });
    assert_eq!(scene.ask("SET {x}new 1"), "+OK");
    assert_eq!(new.info("stats", "sync_full").as_deref(), Some("0"));
}

#[test]
fn a_primary_serves_again_if_its_successor_refuses_the_role() {
    let scene = Scene::start("strict", "10m", "");
    let replica = &scene.servers[1];
    integration::log::note_fault();
    assert_eq!(ask(replica.client(), "ACL SETUSER default -slaveof -replicaof"), "+OK");
    let order = json!({"order": "promote", "group": 1, "addr": replica.addr()});
    assert!(scene.dashboard.order(&order).unwrap_err().contains("NOPERM"));
    assert_eq!(scene.servers[0].info("replication", "role").as_deref(), Some("master"));
    assert_eq!(scene.ask("GET {x}old"), "$1\r\n1");
}

#[test]
fn a_replica_that_has_left_only_takes_over_with_force() {
    let mut scene = Scene::start("on", "3s", "");
    scene.cut_replica();
    assert_eq!(scene.ask("SET {x}new 1"), "+OK");
    assert!(
        scene.dashboard.product().unwrap()["problems"]
            .to_string()
            .contains("group 1 has no in-sync replica")
    );
    scene.servers[0].kill();
    let product = scene
        .wait("it does not take over", |it| it["problems"].to_string().contains("is not in sync"));
    let order =
        json!({"order": "promote", "group": 1, "addr": product["groups"][0]["servers"][1]["addr"]});
    assert!(scene.dashboard.order(&order).unwrap_err().contains("acknowledged writes"));
    scene.dashboard.confirm(&order).unwrap();
    wait_until("writes work", DEADLINE, || {
        scene.ask("SET {x}old 1").strip_prefix('+').map(drop).ok_or(())
    });
}

#[test]
fn what_would_break_the_guarantee_is_refused_and_a_backup_has_the_mode() {
    let scene = Scene::start("on", "10m", "");
    let sentinel = integration::Sentinel::start(&[], 1);
    let refusal = scene
        .dashboard
        .confirm(&json!({"order": "add_sentinels", "addrs": [sentinel.addr()]}))
        .unwrap_err();
    assert!(refusal.contains("Sentinels may promote"), "{refusal}");
    let backup: Value =
        serde_json::from_str(scene.dashboard.expect(&json!({"order": "backup"})).as_str().unwrap())
            .unwrap();
    scene.dashboard.expect(&json!({"order": "set_durability", "mode": "off"}));
    scene.dashboard.confirm(&json!({"order": "restore", "backup": backup})).unwrap();
    scene.wait("the replicas are in sync again", |it| {
        it["durability"] == "on" && it["in_sync"][1].is_string()
    });
}

#[test]
fn an_invalidation_that_overtakes_a_held_reply_is_repeated() {
    let mut scene = Scene::start("on", "10m", "");
    let mut client = scene.proxy.client();
    client.command(&["HELLO", "3"]);
    client.command(&["CLIENT", "TRACKING", "ON"]);
    scene.servers[1].freeze();
    client.send(encode(&["EVAL", "return redis.call('get', KEYS[1])", "1", &tagged("{x}old")]));
    wait_until("it has run", DEADLINE, || {
        (scene.servers[0].calls("eval") > 0).then_some(()).ok_or(())
    });
    ask(scene.servers[0].client(), "SET {x}old 2");
    let message = client.read_reply();
    scene.servers[1].thaw();
    assert_eq!([client.read_reply(), client.read_reply()], [b"$1\r\n1\r\n".to_vec(), message]);
}

/// How long a write waits for the confirmation of a move.
const MOVE_LIMIT: Duration = Duration::from_secs(2);

/// Moves the slot of a tag to the other group, key by key, and returns when the proxy uses both.
fn migrate(scene: &Scene, tag: &str) {
    let slot = routing::slot_of(tagged(tag).as_bytes()).index();
    let line = format!(
        "admin --dashboard {} slots move --slots {slot} --to {} --yes",
        scene.dashboard.addr(),
        scene.servers[2 - slot / 512 * 2].addr()
    );
    let output = std::process::Command::new(integration::proxy::program())
        .args(line.split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    wait_until("the slot migrates", DEADLINE, || {
        let form =
            integration::AdminClient::connect(scene.proxy.admin_addr(), "").slots()[slot].take();
        (form["migrate_from"].is_string() && form["locked"] != true).then_some(()).ok_or(form)
    });
}

#[test]
fn a_moving_key_is_readable_but_only_writable_when_both_groups_have_confirmed_its_move() {
    // The replica of the target stalls, and then that of the source.
    for tag in ["{y}", "{x}"] {
        let mut scene = Scene::with("on", "10m", KeywayProxy::options().reply_timeout(MOVE_LIMIT));
        assert_eq!(scene.served("SET {y}old 1"), "+OK");
        scene.servers[1].freeze();
        migrate(&scene, tag);
        for command in ["INCR", "WATCH"] {
            let reply = scene.ask(&format!("{command} {tag}old"));
            assert!(reply.starts_with('-'), "{reply}");
            assert_eq!(scene.served(&format!("GET {tag}old")), "$1\r\n1");
        }
        assert_eq!(ask(scene.servers[2].client(), &format!("EXISTS {tag}old")), ":1");
        scene.servers[1].thaw();
        assert_eq!(scene.served(&format!("SETRANGE {tag}old 1 x")), ":2");
        assert_eq!(scene.served(&format!("GET {tag}old")), "$2\r\n1x");
    }
}

#[test]
fn a_write_to_a_moving_key_does_not_inherit_the_deadline_of_an_earlier_request() {
    let options = KeywayProxy::options().reply_timeout(MOVE_LIMIT).workers(1);
    let mut scene = Scene::with("on", "10m", options);
    scene.servers[1].freeze();
    migrate(&scene, "{x}");
    // A slot update would end the confirmations early.
    scene.dashboard.freeze();
    let send = |line| scene.send(line);
    // One confirmation outlasts its read, and a write waits for the other one.
    assert_eq!(scene.served("GET {x}old"), "$1\r\n1");
    let mut earlier = send("RPUSH {x}list earlier");
    let_pass(MOVE_LIMIT / 2);
    let limit = Deadline::after(MOVE_LIMIT);
    let later = ["INCR {x}old", "RPUSH {x}list later"].map(send);
    assert!(earlier.read_reply().starts_with(b"-TRYAGAIN"));
    scene.servers[1].thaw();
    let replies = later.map(|mut client| String::from_utf8(client.read_reply()).unwrap());
    let is_late = |reply: &str| reply.starts_with('-') && limit.remaining().is_none();
    assert!(replies.iter().all(|it| it == ":2\r\n" || is_late(it)), "{replies:?}");
    scene.dashboard.thaw();
}

#[test]
fn new_rules_move_no_key_to_a_group_whose_replica_is_cut_off() {
    let scene = Scene::start("strict", "3s", "");
    let keys = Vec::from_iter((0..20).map(|it| format!("job:{it}")));
    keys.iter().for_each(|key| assert_eq!(scene.ask(&format!("SET {key} 1")), "+OK"));
    scene.dashboard.confirm(&json!({"order": "change_placement", "add": ["job:*"]})).unwrap();
    scene.cut_replica();
    let refusal = scene
        .dashboard
        .confirm(&json!({"order": "change_placement", "remove": ["job:*"]}))
        .unwrap_err();
    assert!(
        refusal.contains(&format!("it waits for a replica of {}", scene.servers[0].addr())),
        "{refusal}"
    );
    assert_eq!(scene.ask(&format!("EXISTS {}", keys.join(" "))), ":20");
}

#[test]
fn the_silent_member_of_an_emptied_primary_is_only_removed_with_a_confirmation() {
    let mut scene = Scene::start("on", "10m", "");
    scene.servers[1].freeze();
    scene.servers[0].kill();
    scene.servers[0].restart();
    scene.wait_problem("only it may have");
    let product = scene.wait("the removal is a choice", |product| {
        product["problems"]
            .to_string()
            .contains("accept the loss: `keyway admin group remove-server")
    });
    assert!(!product["problems"].to_string().contains("Remedy"), "{product}");
    let order = json!({"order": "remove_server", "group": 1, "addr": scene.servers[1].addr()});
    assert!(
        scene.dashboard.order(&order).unwrap_err().contains("only copy of acknowledged writes")
    );
}

#[test]
fn strict_refuses_planned_steps_that_would_stop_writes() {
    let mut scene = Scene::start("strict", "10m", "");
    let (never, second) =
        (RedisServer::options().option("replica-priority", "0").start(), RedisServer::start());
    for server in [&never, &second] {
        scene.dashboard.expect(&json!({"order": "add_replica", "group": 1, "addr": server.addr()}));
    }
    scene.wait("one has joined", |it| {
        it["in_sync"][2].is_string() && it["groups"][0]["servers"][2]["lag"].is_u64()
    });
    let refusal =
        scene.dashboard.order(&json!({"order": "promote", "group": 1, "addr": never.addr()}));
    assert!(refusal.unwrap_err().contains("writes would be refused"));

    integration::log::note_fault();
    let lone = RedisServer::start();
    scene.dashboard.add_servers(&[lone.addr()]);
    let slot = routing::slot_of(tagged("{x}").as_bytes()).index();
    scene
        .dashboard
        .confirm(&json!({"order": "migrate", "slots": [[slot, 3]], "allow": {"scripts": true}}))
        .unwrap();
    scene.wait_problem("they move when it has one");
    assert_eq!(scene.ask("INCR {x}old"), ":2");
    scene.dashboard.expect(&json!({"order": "cancel_migrations", "slots": [slot]}));

    scene.servers[1].kill();
    let refusal = scene
        .dashboard
        .confirm(&json!({"order": "remove_server", "group": 1, "addr": second.addr()}));
    assert!(refusal.unwrap_err().contains("its writes are refused"));
}

#[test]
fn a_large_reply_waits_beside_small_ones() {
    let mut scene = Scene::with("on", "10m", KeywayProxy::options().workers(1));
    assert_eq!(scene.ask("SETRANGE {x}large 69999999 x"), ":70000000");
    scene.servers[1].freeze();
    let mut clients =
        [("SET {x}1 1", 4), ("GETDEL {x}large", 3), ("SET {x}2 1", 4)].map(|(line, keys)| {
            let mut client = scene.proxy.client();
            client.send(encode(&Vec::from_iter(tagged(line).split(' '))));
            wait_until("the primary has executed it", DEADLINE, || {
                (ask(scene.servers[0].client(), "DBSIZE") == format!(":{keys}"))
                    .then_some(())
                    .ok_or(())
            });
            client
        });
    scene.servers[1].thaw();
    assert_eq!(clients.each_mut().map(|client| client.read_reply()[0]), *b"+$+");
}

#[test]
fn the_replies_of_a_primary_that_was_just_demoted_are_still_confirmed() {
    let mut scene = Scene::start("on", "10m", "");
    scene.dashboard.freeze();
    // So its offset stays the one that the replica has.
    ask(scene.servers[0].client(), "CONFIG SET repl-ping-replica-period 3600");
    assert_eq!(scene.ask("SET {x}old 2"), "+OK");
    ask(scene.servers[0].client(), &format!("REPLICAOF 127.0.0.1 {}", free_port()));
    assert!(scene.ask("SET {x}old 3").starts_with("-READONLY"));
    scene.dashboard.thaw();
}

#[test]
fn a_handshake_with_a_primary_that_hangs_does_not_delay_its_failover() {
    let mut scene = Scene::start("on", "3s", "backend_connect_timeout = '10m'");
    scene.servers[0].freeze();
    // Its connection has to select this database first.
    let mut client = scene.proxy.client();
    client.send(tagged("SELECT 5\r\nBLPOP {x}list 0\r\n"));
    scene.wait("the replica takes over", |it| it["failovers"][0].is_object());
    assert_eq!(scene.ask("GET {x}old"), "$1\r\n1");
}

#[test]
fn an_old_primary_whose_file_lacks_deletions_follows_the_member_that_took_over() {
    let servers = [RedisServer::options().option("appendonly", "yes"), RedisServer::options()];
    let mut scene = Scene::of_servers("on", "10m", KeywayProxy::options(), servers);
    let on_all = |call: &str| format!("EVAL for\ti=1,100\tdo\tredis.call({call})end 1 {{x}}");
    scene.ask(&on_all("'set',KEYS[1]..i,1"));
    let file = scene.servers[0].dir().join("appendonlydir/appendonly.aof.1.incr.aof");
    let with_keys = std::fs::read(&file).unwrap();
    scene.ask(&on_all("'del',KEYS[1]..i"));
    // The leader ends with the primary, so nobody knows its last offset.
    scene.dashboard.kill();
    ask(scene.servers[1].client(), "CONFIG SET masterauth wrong");
    scene.servers[0].kill();
    std::fs::write(file, with_keys).unwrap();
    scene.servers[0].restart();
    wait_until("it has loaded the deleted keys", DEADLINE, || {
        let size = ask(scene.servers[0].client(), "DBSIZE");
        if size == ":103" { Ok(()) } else { Err(size) }
    });
    scene.restart_dashboard();
    scene.wait("the old primary follows", |product| {
        let replica = &product["groups"][0]["servers"][1];
        replica["addr"] == scene.servers[0].addr().to_string() && replica["keys"] == 3
    });
    assert_eq!(scene.served("EXISTS {x}1"), ":0");
}

mod smoke {
    use super::*;

    #[test]
    fn writes_wait_for_a_stalled_replica_and_reads_do_not() {
        let mut scene = Scene::start("strict", "10m", "");
        scene.servers[1].freeze();
        let replies = scene.write();
        scene.wait_executed();
        assert_eq!(
            ["GET {x}old", "STRLEN {x}old", "INCR {y}other"].map(|it| scene.ask(it)),
            ["$1\r\n1", ":1", ":1"]
        );
        scene.servers[1].thaw();
        replies.for_each(|(reply, end)| assert!(reply.ends_with(end), "{reply:.200}"));
    }

    #[test]
    fn a_failover_only_loses_acknowledged_writes_without_durability() {
        for (mode, is_lost) in [("off", true), ("on", false)] {
            let mut scene = Scene::start(mode, "5s", "");
            scene.cut_replica();
            let mut replies = scene.write();
            scene.wait_executed();
            scene.servers[0].kill();
            let product = scene.wait("the replica takes over", |it| it["failovers"][0].is_object());
            assert_eq!(scene.ask("EXISTS {x}1"), ":0");
            assert_eq!(
                [
                    replies.next().unwrap().0 == "+OK",
                    product["failovers"][0]["is_loss_unknown"] == true
                ],
                [is_lost; 2]
            );
        }
    }
}
