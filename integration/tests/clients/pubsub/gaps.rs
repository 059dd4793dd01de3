//! A subscriber gets every message of a server that keeps running, or is disconnected.

#![cfg(test)]

use std::time::Duration;

use integration::log::note_fault;
use integration::raw_client::encode;
use integration::wait::let_pass;
use integration::{KeywayProxy, RedisServer};

use super::{expect, message, subscribed};

fn gaps(proxy: &KeywayProxy) -> serde_json::Value {
    proxy.admin().get("/keyway/stats").json()["subscription_gaps_total"].clone()
}

#[test]
fn a_subscriber_waits_for_a_slow_server_as_long_as_a_publisher() {
    note_fault();
    let mut server = RedisServer::start();
    let proxy = KeywayProxy::options().workers(1).over([&server]).start();
    let mut subscriber = subscribed(&proxy, &["SUBSCRIBE", "news"]);
    let mut publisher = server.client();
    publisher.command(&["PING"]);
    server.freeze();
    publisher.send(encode(&["PUBLISH", "news", "late"]));
    // The proxy confirms this after five seconds, so the server may execute a later PUBLISH first.
    let mut newcomer = subscribed(&proxy, &["SUBSCRIBE", "other"]);
    let_pass(Duration::from_secs(7));
    assert_eq!(gaps(&proxy), 0);

    server.thaw();
    expect(&mut subscriber, &message("news", "late"));
    newcomer.expect_closed();
    assert_eq!(proxy.client().text(&["PUBLISH", "news", "next"]), ":1\r\n");
    expect(&mut subscriber, &message("news", "next"));
}

#[test]
fn a_subscriber_is_closed_if_its_server_stays_silent() {
    note_fault();
    let mut server = RedisServer::start();
    let options = KeywayProxy::options().reply_timeout(Duration::from_secs(1));
    let proxy = options.over([&server]).start();
    let mut subscriber = subscribed(&proxy, &["SUBSCRIBE", "news"]);
    server.freeze();
    subscriber.expect_closed();
}

#[test]
fn a_restart_closes_subscribers_if_the_setting_says_so() {
    let mut server = RedisServer::start();
    let options = KeywayProxy::options().config("server_failures = 'disconnect'");
    let proxy = options.over([&server]).start();
    let mut subscriber = subscribed(&proxy, &["SUBSCRIBE", "news"]);
    server.restart();
    subscriber.expect_closed();
    assert_eq!(gaps(&proxy), 1);
}

mod smoke {
    use super::*;

    #[test]
    fn subscribers_are_closed_if_a_running_server_has_ended_the_subscription() {
        note_fault();
        let limited = RedisServer::options().option("client-output-buffer-limit", "pubsub 1mb 0 0");
        let server = limited.start();
        let proxy = KeywayProxy::options().workers(1).over([&server]).start();
        let mut subscribers =
            ["news", "files"].map(|channel| subscribed(&proxy, &["SUBSCRIBE", channel]));
        server.client().command(&["PUBLISH", "files", &"x".repeat(2 << 20)]);
        subscribers.iter_mut().for_each(|subscriber| subscriber.expect_closed());
        assert_eq!(gaps(&proxy), 1);

        let mut subscriber = subscribed(&proxy, &["SUBSCRIBE", "news"]);
        server.client().command(&["PUBLISH", "news", "after"]);
        expect(&mut subscriber, &message("news", "after"));
    }
}
