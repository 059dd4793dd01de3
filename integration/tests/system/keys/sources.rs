//! Imports from several servers: a primary with its replica, a pool, and a Redis Cluster.

use integration::log::note_fault;
use integration::redis_cluster::RedisCluster;
use integration::{DEADLINE, RedisServer, wait_until};
use routing::KeySpace;

use super::imports::{send, source, wait_until_held};
use super::{Plain, WITHOUT_SYNC};
use crate::clients::{ask, texts};

fn product() -> Plain {
    note_fault();
    Plain::start(2, &RedisServer::options().valkey())
}

#[test]
fn the_replica_that_takes_over_from_a_source_is_followed() {
    let (mut primary, product) = (source().redis7().start(), product());
    let replica = source().redis7().replica_of(&primary).start();
    send(&primary, "DEBUG POPULATE 10;SET a 1");
    replica.wait_for_writes_of(&primary);
    product.expect(&format!("import start {} --wait", primary.addr()), "all keys are copied");
    primary.kill();
    send(&replica, "REPLICAOF NO ONE;SET a 2");
    product.wait_reply("GET a", "$1\r\n2");
    product.wait_following(2);
    product.expect("import finish", "accepts writes");
    assert_eq!(product.reply("GET a"), "$1\r\n2\r\n");
}

#[test]
fn so_is_a_given_replica_that_is_promoted_beside_its_primary() {
    integration::log::note_fault();
    let (primary, product) = (source().redis7().start(), product());
    let replica = source().redis7().replica_of(&primary).start();
    send(&primary, "SET a 1");
    replica.wait_for_writes_of(&primary);
    product.expect(&format!("import start {} --wait", replica.addr()), "all keys are copied");
    send(&replica, "REPLICAOF NO ONE;SET a 2");
    product.refuse("import finish", "another server has taken over");
    product.wait_following(2);
    product.expect("import finish", "accepts writes");
    assert_eq!(product.reply("GET a"), "$1\r\n2\r\n");
}

#[test]
fn the_end_waits_while_the_replaced_source_is_a_primary_again() {
    let options = source().redis7().option("appendonly", "yes").option("appendfsync", "always");
    let (mut primary, product) = (options.start(), product());
    let replica = source().redis7().replica_of(&primary).start();
    send(&primary, "SET a 1");
    replica.wait_for_writes_of(&primary);
    product.expect(&format!("import start {} --wait", primary.addr()), "all keys are copied");
    primary.kill();
    send(&replica, "REPLICAOF NO ONE;SET a 2");
    product.wait_reply("GET a", "$1\r\n2");
    product.wait_following(2);
    primary.restart();
    wait_until("it has loaded its file", DEADLINE, || {
        let reply = primary.client().text(&["EXISTS", "a"]);
        (reply == ":1\r\n").then_some(()).ok_or(reply)
    });
    product.refuse("import finish", "is a primary with keys again");
    primary.kill();
    product.expect("import finish", "accepts writes");
    assert_eq!(product.reply("GET a"), "$1\r\n2\r\n");
}

#[test]
fn a_detached_replica_does_not_replace_a_source_that_has_restarted_with_its_keys() {
    let options = source().redis7().option("appendonly", "yes").option("appendfsync", "always");
    let (mut primary, mut product) = (options.start(), product());
    let replica = source().redis7().replica_of(&primary).start();
    send(&primary, "SET a 1");
    replica.wait_for_writes_of(&primary);
    let start = format!("import start {} --wait", primary.addr());
    product.expect(&start, "all keys are copied");
    send(&replica, "REPLICAOF NO ONE");
    // While the source is down, the replica would be its successor.
    product.dashboard.freeze();
    primary.restart();
    wait_until("it has loaded its file", DEADLINE, || {
        let reply = primary.client().text(&["SET", "a", "2"]);
        (reply == "+OK\r\n").then_some(()).ok_or(reply)
    });
    product.dashboard.thaw();
    wait_until_held(&product);
    product.refuse("import finish", "does not follow");
    product.expect(&format!("{start} --yes"), "all keys are copied");
    product.wait_following(2);
    product.expect("import finish", "accepts writes");
    assert_eq!(product.reply("GET a"), "$1\r\n2\r\n");
}

#[test]
fn a_key_that_two_servers_of_a_pool_have_is_reported() {
    let ([one, two], product) = ([source().redis7().start(), source().valkey().start()], product());
    send(&one, "DEBUG POPULATE 50 one;SET both 1");
    send(&two, "DEBUG POPULATE 50 two;RPUSH both 2");
    let start = format!("import start {} {} --wait", one.addr(), two.addr());
    let shared =
        |key| format!("the key `{key}` of database 0 is on both {} and {}", one.addr(), two.addr());
    product.refuse(&start, &shared("both"));
    send(&two, "DEL both");
    product.expect(&start, "all keys are copied");
    send(&two, "SET one:1 later");
    product.refuse("import finish", &shared("one:1"));
    send(&two, "DEL one:1");
    product.wait_following(2);
    product.expect("import finish", "accepts writes");
    assert_eq!((product.keys(), &*product.reply("GET one:1")), (101, "$7\r\nvalue:1\r\n"));
}

fn check_cluster(
    rules: &str,
    options: fn(integration::redis_server::RedisOptions) -> integration::redis_server::RedisOptions,
) {
    let (mut cluster, product) = (RedisCluster::with_options(1, |_| options(source())), product());
    cluster.nodes().for_each(|node| send(node, &format!("ACL SETUSER importer {rules}")));
    let increment_all = |nodes: &[&RedisServer]| {
        let mut clients = Vec::from_iter(nodes.iter().map(|it| it.client()));
        for key in (0..200).map(|it| format!("key:{it}")) {
            wait_until(&key, DEADLINE, || {
                clients
                    .iter_mut()
                    .any(|it| it.command(&["INCR", &key])[0] == b':')
                    .then_some(())
                    .ok_or(())
            });
        }
    };
    increment_all(&Vec::from_iter(&cluster.primaries));
    let start =
        format!("import start redis://importer:secret@{} --wait", cluster.primaries[0].addr());
    assert_eq!(product.admin(&start).unwrap().matches("source: ").count(), 3);
    increment_all(&Vec::from_iter(&cluster.primaries));
    product.expect("import verify", "200 keys are equal");

    let slots =
        (0..200).map(|it| KeySpace::Cluster.slot_of(format!("key:{it}").as_bytes()).number());
    for slot in slots.filter(|slot| *slot < 300) {
        cluster.move_slot(slot, &cluster.primaries[0], &cluster.primaries[2]);
    }
    increment_all(&Vec::from_iter(&cluster.primaries));
    product.wait_following(2);
    cluster.replicas[0].wait_for_writes_of(&cluster.primaries[0]);
    cluster.primaries[0].kill();
    increment_all(&[&cluster.replicas[0], &cluster.primaries[1], &cluster.primaries[2]]);
    product.wait_following(3);
    product.expect("import finish", "accepts writes");
    assert_eq!((0..200).find(|it| product.reply(&format!("GET key:{it}")) != "$1\r\n4\r\n"), None);
    assert_eq!(product.keys(), 200);
}

#[test]
fn a_cluster_is_followed_through_a_resharding_and_a_failover() {
    check_cluster("on >secret ~* &* +@all", |it| it.redis8());
}

#[test]
fn so_is_a_cluster_without_sync() {
    check_cluster(WITHOUT_SYNC, |it| it.valkey());
}

#[test]
fn a_rule_decides_about_all_duplicates() {
    let [one, two] = [(); 2].map(|()| source().redis7().start());
    send(&one, "MSET a 1 b 1 one 1");
    send(&two, "MSET a 2 b 2 two 2");
    for (rule, values) in [("first", "2 2 1 2"), ("drop", "(nil) (nil) 1 2")] {
        let (product, start) =
            (product(), format!("import start {} {} --wait", two.addr(), one.addr()));
        let text = product.admin(&start).unwrap_err();
        assert!(["`a`", "`b`", "(2 in all)"].iter().all(|part| text.contains(part)), "{text}");
        product.expect(&format!("{start} --duplicates {rule}"), "");
        product.wait_following(1);
        send(&one, "INCRBY a 10");
        product.expect("import finish", "a rule has decided");
        assert_eq!(texts(&ask(&mut product.proxy.client(), "MGET a b one two")).join(" "), values);
    }
}
