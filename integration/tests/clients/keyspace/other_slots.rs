//! A server counts only for its own slots.

use std::collections::BTreeSet;

use integration::groups::Group;
use integration::{KeywayProxy, RawClient, RedisServer};
use serde_json::json;

use super::{scan, strings};

fn two_servers() -> ([RedisServer; 2], KeywayProxy) {
    let options = RedisServer::options().option("notify-keyspace-events", "KE$");
    let servers = [(); 2].map(|()| options.clone().start());
    let proxy = KeywayProxy::options().over(&servers).start();
    (servers, proxy)
}

#[track_caller]
fn expect_keys(client: &mut RawClient, keys: &[&String]) {
    let expected: BTreeSet<String> = keys.iter().copied().cloned().collect();
    assert_eq!(BTreeSet::from_iter(strings(&client.text(&["KEYS", "*"]))), expected);
    assert_eq!(BTreeSet::from_iter(scan(client, &[]).0), expected);
    for _ in 0..10 {
        let key = strings(&client.text(&["RANDOMKEY"])).pop();
        assert!(key.as_ref().map_or(keys.is_empty(), |key| expected.contains(key)), "{key:?}");
    }
}

#[test]
fn keys_that_requests_do_not_reach_are_counted_and_flushed_but_not_listed() {
    let (servers, proxy) = two_servers();
    let (mut client, mut first) = (proxy.client(), servers[0].client());
    for number in 0..500 {
        first.text(&["SET", &Group::Two.key(&format!("old{number}")), "x"]);
    }
    expect_keys(&mut client, &[]);
    // A script writes a key of its own server and one of the other, and declares neither.
    let [declared, own, other] = [Group::One.key("a"), Group::One.key("b"), Group::Two.key("c")];
    let script = "return redis.call('MSET', ARGV[1], 1, ARGV[2], 1)";
    assert_eq!(client.text(&["EVAL", script, "1", &declared, &own, &other]), "+OK\r\n");
    expect_keys(&mut client, &[&own]);
    assert_eq!(client.text(&["DBSIZE"]), ":502\r\n");
    assert_eq!(client.text(&["FLUSHALL"]), "+OK\r\n");
    assert_eq!(first.text(&["DBSIZE"]), ":0\r\n");
}

#[test]
fn both_servers_of_a_migrating_slot_count_and_no_others() {
    let (servers, proxy) = two_servers();
    let [moving, unmoved, other] = ["{t}moved", "{t}unmoved", "{u}other"].map(ToOwned::to_owned);
    let slot = |key: &str| routing::slot_of(key.as_bytes()).number();
    let [source, target] = servers.each_ref().map(|server| server.addr().to_string());
    let fill = |slots| proxy.admin().fill(&slots).expect_ok();
    let on = |key: &str, addr: &str| json!({"id": slot(key), "backend_addr": addr});
    let migrating = json!({"id": slot(&moving), "backend_addr": target, "migrate_from": source});
    fill(json!([migrating, on(&other, &source)]));

    let [mut client, mut subscriber] = [(); 2].map(|()| proxy.client());
    subscriber.text(&["PSUBSCRIBE", "__key*"]);
    // Both kinds of notifications arrive for a key, and none for the ones before it.
    let mut set = |server: &RedisServer, keys: &[&String]| {
        for key in keys {
            server.client().text(&["SET", key, "x"]);
        }
        for _ in 0..2 {
            let message = String::from_utf8_lossy(&subscriber.read_reply()).into_owned();
            assert!(keys.last().is_some_and(|key| message.contains(*key)), "{message}");
        }
    };
    set(&servers[0], &[&unmoved]);
    set(&servers[1], &[&other, &moving]);
    expect_keys(&mut client, &[&moving, &unmoved]);

    // The notifications of the source count until it has answered a PING after the migration.
    let pings = servers[0].calls("ping");
    fill(json!([on(&moving, &target)]));
    expect_keys(&mut client, &[&moving]);
    integration::wait_until("the source has got a PING", integration::DEADLINE, || {
        let clients = servers[0].client().text(&["CLIENT", "LIST", "TYPE", "pubsub"]);
        (servers[0].calls("ping") > pings && clients.contains("cmd=ping"))
            .then_some(())
            .ok_or(clients)
    });
    set(&servers[0], &[&unmoved, &other]);
}

#[test]
fn clients_can_publish_on_the_channels_of_notifications() {
    let (_servers, proxy) = two_servers();
    let [mut client, mut subscriber] = [(); 2].map(|()| proxy.client());
    subscriber.text(&["SUBSCRIBE", "__keyevent@0__:expired"]);
    for key in [Group::One.key("a"), Group::Two.key("a")] {
        assert_eq!(client.text(&["PUBLISH", "__keyevent@0__:expired", &key]), ":1\r\n");
        assert!(subscriber.read_reply().ends_with(format!("{key}\r\n").as_bytes()));
    }
}
