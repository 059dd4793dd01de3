//! Transactions on the shared connections.

use integration::random::Random;
use integration::raw_client::encode;
use integration::wait::{DEADLINE, wait_until};
use integration::{KeywayProxy, RawClient, RedisServer};

/// Sends requests that are separated by commas together, and returns their replies.
pub(crate) fn pipeline(client: &mut RawClient, requests: &str) -> String {
    let requests = Vec::from_iter(requests.split(", "));
    let frames = requests.iter().flat_map(|text| encode(&Vec::from_iter(text.split(' '))));
    client.send(Vec::from_iter(frames));
    String::from_utf8_lossy(&client.read_replies(requests.len())).into_owned()
}

/// Waits until transactions with this key use the same connection to their server as other requests.
pub(crate) fn wait_shared(client: &mut RawClient, server: &RedisServer, key: &str) {
    wait_until("transactions use the shared connection", DEADLINE, || {
        pipeline(client, &format!("TYPE {key}, MULTI, TYPE {key}, EXEC"));
        let list = server.client().text(&["CLIENT", "LIST"]);
        if list.contains("cmd=type") { Err(list) } else { Ok(()) }
    });
}

#[test]
fn random_pipelines_get_the_replies_of_a_server() {
    const PARTS: [&str; 12] = [
        "MULTI, INCR {#}n, EXPIRE {#}n 100, EXEC",
        "MULTI, RPUSH {#}l a, LRANGE {#}l 0 -1, INCR {#}l, EXEC",
        "MULTI, SETRANGE {#}s 40000 x, GET {#}s, EXEC",
        "MULTI, MSET {#}n 1 {#}m 2, PING, EXEC",
        "MULTI, INCR {#}n, GET, EXEC",
        "RPUSH {#}l b, BLPOP {#}none {#}l 0",
        "BRPOP {#}l 0.002, RPUSH {#}l c",
        "BLMOVE {#}l {#}k LEFT RIGHT 0.002",
        "SET {#}n 5, BLPOP {#}n 0",
        "BLPOP {#}l soon",
        "ZADD {#}z 1.5 a, BZPOPMIN {#}z 0",
        "GET {#}n, DEL {#}l",
    ];
    // The server notices the end of a time limit with its next timer.
    let servers = [(); 3].map(|()| RedisServer::options().option("hz", "500").start());
    let proxy = KeywayProxy::options().workers(1).over(&servers[1..]).start();
    let [mut direct, mut client] = [servers[0].client(), proxy.client()];
    wait_shared(&mut client, &servers[1], "xa");
    wait_shared(&mut client, &servers[2], "a");
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let protocol = if seed % 2 == 0 { "2" } else { "3" };
        let part = |_| {
            let tag: &str = random.pick::<&str>(&["a", "xa"]);
            random.pick(&PARTS).replace('#', tag)
        };
        let requests = Vec::from_iter((0..8).map(part)).join(", ");
        let [ours, theirs] = [&mut client, &mut direct].map(|client| {
            client.command(&["HELLO", protocol]);
            pipeline(client, &requests)
        });
        assert!(ours == theirs, "{seed}: {requests}");
    }
}

#[test]
fn a_full_server_executes_nothing_and_other_requests_continue() {
    let mut server = RedisServer::start();
    let proxy = KeywayProxy::options().workers(1).over([&server]).start();
    let mut client = proxy.client();
    wait_shared(&mut client, &server, "a");
    pipeline(&mut client, "SET a 1, RPUSH l x");
    server.configure("maxmemory", "1");
    let replies = pipeline(&mut client, "MULTI, DEL a, SET b 1, EXEC, GET a, BLPOP l 0");
    assert!(replies.contains("-EXECABORT Transaction discarded because of: OOM "), "{replies}");
    assert!(replies.ends_with("\r\n$1\r\n1\r\n*2\r\n$1\r\nl\r\n$1\r\nx\r\n"), "{replies}");
}

#[test]
fn a_server_that_refuses_multi_gets_no_request_of_a_transaction() {
    let server = RedisServer::start();
    assert_eq!(server.client().text(&["ACL", "SETUSER", "default", "-multi"]), "+OK\r\n");
    let proxy = KeywayProxy::options().workers(1).over([&server]).start();
    let mut client = proxy.client();
    for _ in 0..50 {
        let replies = pipeline(&mut client, "MULTI, SET a 1, EXEC, RPUSH l x, BLPOP l 0");
        assert!(replies.contains("-NOPERM") && replies.ends_with("x\r\n"), "{replies}");
    }
    assert_eq!(server.calls("set"), 0);
}

#[test]
fn a_transaction_in_several_slots_of_the_only_server_needs_no_connection() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().workers(1).over([&server]).start();
    let mut client = proxy.client();
    wait_until("the transaction uses the shared connection", DEADLINE, || {
        let replies = pipeline(&mut client, "UNLINK a b, MULTI, INCR a, INCR b, EXEC");
        assert!(replies.ends_with("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n:1\r\n"), "{replies}");
        let list = server.client().text(&["CLIENT", "LIST"]);
        if list.contains("cmd=unlink") { Err(list) } else { Ok(()) }
    });
}
