//! Subscriptions: messages of all servers arrive once and in order, also after restarts and while slots
//! migrate.
//!
//! The replies to single requests are compared with those of a server in the matrix tests.

mod gaps;
mod promotions;

use integration::raw_client::{RawClient, encode};
use integration::wait::{DEADLINE, wait_until};
use integration::{KeywayProxy, RedisServer};

fn message(channel: &str, text: &str) -> String {
    format!(
        "*3\r\n$7\r\nmessage\r\n${}\r\n{channel}\r\n${}\r\n{text}\r\n",
        channel.len(),
        text.len()
    )
}

#[track_caller]
fn expect(client: &mut RawClient, expected: &str) {
    assert_eq!(
        client.read_reply().escape_ascii().to_string(),
        expected.as_bytes().escape_ascii().to_string()
    );
}

/// Subscribes to topics and reads the confirmations.
fn subscribed(proxy: &KeywayProxy, request: &[&str]) -> RawClient {
    let mut client = proxy.client();
    client.send(encode(request));
    for _ in request.iter().skip(1) {
        client.read_reply();
    }
    client
}

#[test]
fn disabled_replies_do_not_affect_subscriptions() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().over([&server]).start();
    for protocol in ["2", "3"] {
        let (mut client, mut publisher) = (proxy.client(), proxy.client());
        client.command(&["HELLO", protocol]);
        client.send("CLIENT REPLY OFF\r\nPING\r\nSUBSCRIBE channel\r\n");
        let kind = if protocol == "2" { '*' } else { '>' };
        expect(&mut client, &format!("{kind}3\r\n$9\r\nsubscribe\r\n$7\r\nchannel\r\n:1\r\n"));
        assert_eq!(publisher.text(&["PUBLISH", "channel", "text"]), ":1\r\n");
        expect(&mut client, &message("channel", "text").replacen('*', &kind.to_string(), 1));
        client.send("UNSUBSCRIBE channel\r\n");
        let ended = format!("{kind}3\r\n$11\r\nunsubscribe\r\n$7\r\nchannel\r\n:0\r\n");
        expect(&mut client, &ended);
    }
}

#[test]
fn patterns_and_keyspace_notifications_of_all_servers_arrive() {
    let servers = [RedisServer::start(), RedisServer::start()];
    for server in &servers {
        server.client().text(&["CONFIG", "SET", "notify-keyspace-events", "K$"]);
    }
    let proxy = KeywayProxy::options().over(&servers).start();
    let mut client = subscribed(&proxy, &["PSUBSCRIBE", "__keyspace@0__:*"]);
    let mut writer = proxy.client();
    for key in 0..10 {
        writer.text(&["SET", &key.to_string(), "x"]);
    }
    let mut seen: Vec<String> =
        (0..10).map(|_| String::from_utf8(client.read_reply()).unwrap()).collect();
    seen.sort_unstable();
    for (key, message) in seen.iter().enumerate() {
        assert!(message.contains(&format!("__keyspace@0__:{key}\r\n$3\r\nset\r\n")), "{message}");
    }
}

#[test]
fn subscriptions_survive_the_restart_of_a_server() {
    let mut server = RedisServer::start();
    let proxy = KeywayProxy::options()
        .over([&server])
        .allow_log("clients receive no messages from a server")
        .start();
    let mut client = subscribed(&proxy, &["SUBSCRIBE", "news"]);
    server.restart();
    let mut publisher = server.client();
    wait_until("the proxy subscribes again", DEADLINE, || {
        match publisher.text(&["PUBLISH", "news", "after"]).as_str() {
            ":1\r\n" => Ok(()),
            other => Err(other.to_owned()),
        }
    });
    expect(&mut client, &message("news", "after"));
}

#[test]
fn a_resp3_client_receives_messages_between_the_replies_to_its_requests() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().over([&server]).start();
    let mut client = proxy.client();
    client.text(&["HELLO", "3"]);
    assert_eq!(client.text(&["SUBSCRIBE", "c"]), ">3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    let large = "x".repeat(3_000_000);
    assert_eq!(client.text(&["SET", "large", &large]), "+OK\r\n");
    // The messages arrive while the reply is being written.
    client.send(encode(&["GET", "large"]));
    let mut publisher = proxy.client();
    for _ in 0..3 {
        assert_eq!(publisher.text(&["PUBLISH", "c", "m"]), ":1\r\n");
    }
    let replies: Vec<Vec<u8>> = (0..4).map(|_| client.read_reply()).collect();
    let messages = replies.iter().filter(|reply| reply.starts_with(b">3\r\n$7\r\nmessage"));
    assert_eq!(messages.count(), 3);
    let values = replies.iter().filter(|reply| reply.len() > large.len());
    assert_eq!(values.count(), 1);
    assert_eq!(client.text(&["UNSUBSCRIBE"]), ">3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:0\r\n");
    assert_eq!(publisher.text(&["PUBLISH", "c", "m"]), ":0\r\n");
}

#[test]
fn a_resp2_subscriber_may_only_change_its_subscriptions() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().over([&server]).start();
    let (mut direct, mut proxied) = (server.client(), proxy.client());
    for request in [
        &["SUBSCRIBE", "c"][..],
        &["GET", "a"],
        &["CLIENT", "ID"],
        &["HELLO", "3"],
        &["MULTI"],
        &["PING"],
        &["RESET"],
        &["GET", "a"],
    ] {
        assert_eq!(proxied.text(request), direct.text(request), "{request:?}");
    }
}

#[test]
fn subscribers_that_leave_are_forgotten() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().over([&server]).start();
    let client = subscribed(&proxy, &["SUBSCRIBE", "a", "b"]);
    let mut observer = proxy.client();
    assert_eq!(observer.text(&["PUBSUB", "NUMSUB", "a"]), "*2\r\n$1\r\na\r\n:1\r\n");
    let list = observer.text(&["CLIENT", "LIST", "TYPE", "pubsub"]);
    assert!(list.contains(" flags=P ") && list.contains(" sub=2 psub=0 "), "{list}");
    drop(client);
    wait_until("the server has no subscriptions", DEADLINE, || {
        match server.client().text(&["PUBSUB", "CHANNELS"]).as_str() {
            "*0\r\n" => Ok(()),
            other => Err(other.to_owned()),
        }
    });
    assert_eq!(observer.text(&["PUBLISH", "a", "x"]), ":0\r\n");
}

#[test]
fn a_slow_subscriber_is_closed_and_does_not_delay_others() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options()
        .over([&server])
        .config("session_output_bytes_max = \"4mb\"")
        .config("session_output_pause_bytes = \"1mb\"")
        .start();
    let mut slow = subscribed(&proxy, &["SUBSCRIBE", "c"]);
    let mut fast = subscribed(&proxy, &["SUBSCRIBE", "c"]);
    let (mut publisher, text) = (proxy.client(), "x".repeat(100_000));
    for _ in 0..200 {
        publisher.text(&["PUBLISH", "c", &text]);
        expect(&mut fast, &message("c", &text));
    }
    wait_until("the slow client is closed", DEADLINE, || {
        match publisher.text(&["PUBLISH", "c", "end"]).as_str() {
            ":1\r\n" => Ok(()),
            other => Err(other.to_owned()),
        }
    });
    slow.read_to_close();
}

mod smoke {
    use super::*;

    #[test]
    fn a_message_reaches_the_clients_of_all_proxies_and_workers_once() {
        let servers = [RedisServer::start(), RedisServer::start(), RedisServer::start()];
        let proxies = [(); 2].map(|()| KeywayProxy::options().over(&servers).workers(2).start());
        let channels: Vec<String> = (0..20).map(|number| format!("channel-{number}")).collect();
        let mut request = vec!["SUBSCRIBE"];
        request.extend(channels.iter().map(String::as_str));
        let mut clients: Vec<RawClient> =
            proxies.iter().flat_map(|proxy| (0..4).map(|_| subscribed(proxy, &request))).collect();
        let mut publisher = proxies[0].client();
        for channel in &channels {
            for text in ["first", "second"] {
                assert_eq!(publisher.text(&["PUBLISH", channel, text]), ":4\r\n");
            }
        }
        for client in &mut clients {
            let mut messages: Vec<String> = (0..2 * channels.len())
                .map(|_| String::from_utf8(client.read_reply()).unwrap())
                .collect();
            // The order of different channels is not defined.
            messages.sort_by_key(|message| message.split("\r\n").nth(4).map(str::to_owned));
            for channel in &channels {
                let of_channel: Vec<_> = messages
                    .iter()
                    .filter(|message| message.contains(&format!("\r\n{channel}\r\n")))
                    .collect();
                assert_eq!(of_channel, [&message(channel, "first"), &message(channel, "second")]);
            }
            client.send(encode(&["PING"]));
            expect(client, "*2\r\n$4\r\npong\r\n$0\r\n\r\n");
        }
    }
}
