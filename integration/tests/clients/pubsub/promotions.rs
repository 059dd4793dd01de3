//! Subscribers get each message once while a replica replaces its primary.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use integration::admin::online_over;
use integration::fake_server::{CLOSE, FakeServer};
use integration::gate::Gate;
use integration::wait::{DEADLINE, let_pass, wait_until};
use integration::{KeywayProxy, RawClient, RedisServer};
use serde_json::{Value, json};

use super::{expect, message, subscribed};

fn assign_all(proxy: &KeywayProxy, addr: std::net::SocketAddr) {
    let slots: Value = (0..1024).map(|id| json!({"id": id, "backend_addr": addr})).collect();
    proxy.admin().fill(&slots).expect_ok();
}

fn wait_subscribed(server: &RedisServer) {
    wait_until("the proxy has subscribed", DEADLINE, || {
        let reply = server.client().text(&["PUBSUB", "NUMSUB", "news"]);
        if reply.ends_with(":1\r\n") { Ok(()) } else { Err(reply) }
    });
}

fn publish_and_expect(publisher: &mut RawClient, subscriber: &mut RawClient, text: &str) {
    publisher.text(&["PUBLISH", "news", text]);
    expect(subscriber, &message("news", text));
}

#[test]
fn no_message_is_repeated_if_the_old_primary_repeats_it_before_it_answers_the_proxy() {
    let new = RedisServer::start();
    let old = RedisServer::options().replica_of(&new).start();
    old.wait_for_writes_of(&new);
    let mut gate = Gate::before(old.addr());
    let proxy = online_over(&old, KeywayProxy::options());
    assign_all(&proxy, gate.addr());
    let (mut subscriber, mut publisher) =
        (subscribed(&proxy, &["SUBSCRIBE", "news"]), new.client());
    gate.freeze();
    assign_all(&proxy, new.addr());
    wait_subscribed(&new);
    publish_and_expect(&mut publisher, &mut subscriber, "0");
    old.wait_for_writes_of(&new);
    gate.pass();
    for number in 0..500 {
        publish_and_expect(&mut publisher, &mut subscriber, &number.to_string());
    }
    // Before the gate closes.
    drop(proxy);
}

#[test]
fn no_message_is_repeated_if_the_change_of_the_role_closes_the_question_about_it() {
    check_with_second_answer("$12\r\nrole:slave\r\n\r\n");
}

#[test]
fn no_message_is_repeated_if_the_old_primary_ends_before_it_tells_its_role() {
    check_with_second_answer(CLOSE);
}

fn check_with_second_answer(answer: &'static str) {
    let new = RedisServer::start();
    let old = RedisServer::options().replica_of(&new).start();
    old.wait_for_writes_of(&new);
    let gate = Gate::before(old.addr());
    let proxy = online_over(&old, KeywayProxy::options());
    assign_all(&proxy, gate.addr());
    let (mut subscriber, mut publisher) =
        (subscribed(&proxy, &["SUBSCRIBE", "news"]), new.client());
    let was_asked = Arc::new(AtomicBool::new(false));
    let role = FakeServer::start(move |request| {
        (request == ["INFO", "replication"]).then(|| match was_asked.swap(true, Ordering::SeqCst) {
            false => CLOSE.to_owned(),
            true => answer.to_owned(),
        })
    });
    gate.lead_to(role.addr());
    assign_all(&proxy, new.addr());
    wait_subscribed(&new);
    let (mut number, mut questions) = (0, 0);
    wait_until("the proxy has asked again", DEADLINE, || {
        number += 1;
        publish_and_expect(&mut publisher, &mut subscriber, &number.to_string());
        questions += role.recorded().len();
        if questions > 1 { Ok(()) } else { Err(questions) }
    });
    publish_and_expect(&mut publisher, &mut subscriber, "last");
    // Before the gate closes.
    drop(proxy);
}

#[test]
fn only_the_subscribers_from_before_an_unannounced_switch_are_closed() {
    let (mut old, new) = (RedisServer::start(), RedisServer::start());
    // With one worker, both clients share the connections to the servers.
    let options = KeywayProxy::options().workers(1).config("server_failures = 'disconnect'");
    let proxy = online_over(&old, options);
    let mut earlier = subscribed(&proxy, &["SUBSCRIBE", "news"]);
    old.kill();
    assign_all(&proxy, new.addr());
    wait_subscribed(&new);
    let mut later = subscribed(&proxy, &["SUBSCRIBE", "later"]);
    earlier.expect_closed();
    new.client().text(&["PUBLISH", "later", "1"]);
    expect(&mut later, &message("later", "1"));
}

#[test]
fn equal_messages_of_two_primaries_are_no_duplicates() {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let proxy = online_over(&old, KeywayProxy::options());
    let mut subscriber = subscribed(&proxy, &["SUBSCRIBE", "news"]);
    assign_all(&proxy, new.addr());
    wait_subscribed(&new);
    // Another proxy still uses the old primary.
    for server in [&new, &old, &old, &new] {
        publish_and_expect(&mut server.client(), &mut subscriber, "same");
    }
}

/// The new primary has sent a message that only equals an earlier one, and the copy of the old primary is late.
#[test]
fn an_equal_message_is_not_lost_at_the_end_of_the_overlap() {
    let new = RedisServer::start();
    let old = RedisServer::options().replica_of(&new).start();
    old.wait_for_writes_of(&new);
    let (mut old_gate, mut new_gate) = (Gate::before(old.addr()), Gate::before(new.addr()));
    let proxy = online_over(&old, KeywayProxy::options());
    assign_all(&proxy, old_gate.addr());
    let mut subscriber = subscribed(&proxy, &["SUBSCRIBE", "news"]);
    let mut publisher = new.client();
    new_gate.freeze();
    assign_all(&proxy, new_gate.addr());
    publish_and_expect(&mut publisher, &mut subscriber, "same");

    old_gate.freeze();
    new_gate.pass();
    wait_subscribed(&new);
    publisher.text(&["PUBLISH", "news", "same"]);
    let_pass(Duration::from_secs(4));
    old_gate.pass();
    expect(&mut subscriber, &message("news", "same"));
    wait_until("the overlap has ended", DEADLINE, || {
        let reply = old.client().text(&["PUBSUB", "NUMSUB", "news"]);
        if reply.ends_with(":0\r\n") { Ok(()) } else { Err(reply) }
    });
    for text in ["same", "last"] {
        publish_and_expect(&mut publisher, &mut subscriber, text);
    }
    // Before the gates close.
    drop(proxy);
}

mod smoke {
    use super::*;

    #[test]
    fn messages_that_the_old_primary_repeats_arrive_once() {
        let new = RedisServer::options().option("notify-keyspace-events", "E$").start();
        let old =
            RedisServer::options().option("notify-keyspace-events", "E$").replica_of(&new).start();
        new.client().text(&["SET", "key", "1"]);
        old.wait_for_writes_of(&new);
        let proxy = online_over(&old, KeywayProxy::options());
        let events = "__keyevent@0__:set";
        let (mut subscriber, mut publisher) =
            (subscribed(&proxy, &["SUBSCRIBE", events, "news"]), new.client());
        let mut gate = Gate::before(new.addr());
        gate.freeze();
        assign_all(&proxy, gate.addr());
        // Another proxy uses the new primary before this one has subscribed there.
        publish_and_expect(&mut publisher, &mut subscriber, "early");
        gate.pass();
        wait_subscribed(&new);
        for number in 0..60 {
            publish_and_expect(&mut publisher, &mut subscriber, &(number / 3).to_string());
            publisher.text(&["SET", "key", "1"]);
            expect(&mut subscriber, &message(events, "key"));
        }
        old.wait_for_writes_of(&new);
        publish_and_expect(&mut publisher, &mut subscriber, "last");
        // Before the gate closes.
        drop(proxy);
    }
}
