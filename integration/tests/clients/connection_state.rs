//! RESET and CLIENT REPLY in pipelines, compared with a plain server.

#![cfg(test)]

use integration::{KeywayProxy, RawClient, RedisServer};

/// Sends a request, and then a pipeline whose requests are separated by commas.
fn check(first: &str, pipeline: &str) {
    let [plain, server] = [(); 2].map(|()| RedisServer::start());
    let proxy = KeywayProxy::options().config("session_acl_users = true").over([&server]).start();
    let replies = |server: &RedisServer, mut client: RawClient| {
        server.client().command(&["ACL", "SETUSER", "app", "on", ">a", "+@all", "&own"]);
        assert_eq!(client.text(&Vec::from_iter(first.split(' '))), "+OK\r\n");
        client.send(format!("{pipeline},ECHO end,").replace(',', "\r\n"));
        let all = std::iter::repeat_with(|| String::from_utf8(client.read_reply()).unwrap());
        Vec::from_iter(all.take_while(|reply| reply != "$3\r\nend\r\n"))
    };
    assert_eq!(replies(&server, proxy.client()), replies(&plain, plain.client()), "{pipeline}");
}

#[test]
fn reset_waits_for_the_requests_of_a_tracking_client() {
    check("CLIENT TRACKING on", "INCR a,INCR b,RESET,INCR a");
}

#[test]
fn client_reply_suppresses_what_redis_suppresses() {
    for pipeline in [
        "CLIENT REPLY SKIP,RESET,PING,CLIENT REPLY OFF,RESET,PING",
        "CLIENT REPLY SKIP,SUBSCRIBE other,CLIENT REPLY OFF,PSUBSCRIBE *,SSUBSCRIBE other,RESET",
        "CLIENT REPLY OFF,SUBSCRIBE own,UNSUBSCRIBE,CLIENT REPLY ON",
    ] {
        check("AUTH app a", pipeline);
    }
}
