//! Transactions and blocking commands on the shared connections.

use integration::random::Random;
use integration::raw_client::encode;
use integration::wait::{DEADLINE, wait_until};
use integration::{KeywayProxy, RawClient, RedisServer};

use crate::blocking::wait_blocked;

/// Sends requests that are separated by commas together, and returns their replies.
fn pipeline(client: &mut RawClient, requests: &str) -> String {
    let requests = Vec::from_iter(requests.split(", "));
    let frames = requests.iter().flat_map(|text| encode(&Vec::from_iter(text.split(' '))));
    client.send(Vec::from_iter(frames));
    String::from_utf8_lossy(&client.read_replies(requests.len())).into_owned()
}

/// Waits until transactions with this key use the same connection to their server as other requests.
fn wait_shared(client: &mut RawClient, server: &RedisServer, key: &str) {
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
fn clients_that_find_data_need_no_connections() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().workers(1).over([&server]).start();
    wait_shared(&mut proxy.client(), &server, "a");
    let replies =
        pipeline(&mut proxy.client(), "RPUSH l x, BLPOP l 0, MULTI, INCR a, INCR b, EXEC, TYPE a");
    assert!(
        replies.ends_with("x\r\n+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n:1\r\n+string\r\n"),
        "{replies}"
    );
    let list = server.client().text(&["CLIENT", "LIST"]);
    assert!(!list.contains("cmd=blpop"), "{list}");
}

#[test]
fn requests_after_a_command_that_blocks_wait_for_it() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().workers(1).over([&server]).start();
    let mut client = proxy.client();
    wait_shared(&mut client, &server, "a");
    client.send("SET a 1\r\nBLPOP l 0\r\nSET a 2\r\n");
    assert_eq!(client.read_reply(), b"+OK\r\n");
    wait_blocked(server.client(), 1);
    assert_eq!(pipeline(&mut proxy.client(), "GET a, RPUSH l x"), "$1\r\n1\r\n:1\r\n");
    assert_eq!(client.read_replies(2), b"*2\r\n$1\r\nl\r\n$1\r\nx\r\n+OK\r\n");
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
fn an_element_is_put_back_if_its_client_has_left_while_the_server_paused() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().workers(1).over([&server]).start();
    let large = "x".repeat(100_000);
    for (protocol, add, take, read) in [
        ("2", "RPUSH k a b", "BLPOP k 0", "LRANGE k 0 -1"),
        ("2", &format!("RPUSH k a {large}")[..], "BRPOP k 0", "LRANGE k 0 -1"),
        ("2", "ZADD k 1.5 a 2 b", "BZPOPMIN k 0", "ZRANGE k 0 -1 WITHSCORES"),
        ("3", "ZADD k -inf a", "BZPOPMAX k 0", "ZRANGE k 0 -1 WITHSCORES"),
    ] {
        let (mut client, mut direct) = (proxy.client(), server.client());
        client.command(&["HELLO", protocol]);
        wait_shared(&mut client, &server, "a");
        pipeline(&mut direct, &format!("DEL k, {add}"));
        let before = pipeline(&mut direct, read);
        pipeline(&mut direct, "CLIENT PAUSE 300 WRITE");
        client.send(format!("{take}\r\n"));
        client.close_write();
        let received = client.read_to_close();
        // On a slow machine, the pause may have ended before the request.
        assert_eq!(received.is_empty(), pipeline(&mut direct, read) == before, "{take}");
    }
}

#[test]
fn a_command_that_a_server_has_paused_is_unblocked_after_the_pause() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().over([&server]).start();
    let (mut client, mut direct) = (proxy.client(), server.client());
    let id = pipeline(&mut client, "CLIENT ID");
    pipeline(&mut direct, "CLIENT PAUSE 60000 WRITE");
    // It has a connection of its own.
    client.send("BLMPOP 0 1 k LEFT\r\n");
    wait_blocked(server.client(), 1);
    let unblock = format!("CLIENT UNBLOCK {}", id.trim_matches([':', '\r', '\n']));
    assert_eq!(pipeline(&mut proxy.client(), &unblock), ":1\r\n");
    wait_blocked(server.client(), 2);
    assert_eq!(pipeline(&mut direct, "CLIENT UNPAUSE"), "+OK\r\n");
    assert_eq!(client.read_replies(1), b"*-1\r\n");
}

#[test]
fn no_element_is_taken_while_an_earlier_request_waits_for_another_server() {
    let servers = [(); 2].map(|()| RedisServer::start());
    let proxy = KeywayProxy::options().workers(1).over(&servers).start();
    let mut client = proxy.client();
    wait_shared(&mut client, &servers[1], "a");
    pipeline(&mut client, "RPUSH a job");
    pipeline(&mut servers[0].client(), "CLIENT PAUSE 60000 WRITE");
    client.send("SET xa 1\r\nBLPOP a 0\r\n");
    wait_blocked(servers[0].client(), 1);
    assert_eq!(pipeline(&mut proxy.client(), "LLEN a"), ":1\r\n");
    pipeline(&mut servers[0].client(), "CLIENT UNPAUSE");
    assert!(client.read_replies(2).ends_with(b"job\r\n"));
}

#[test]
fn a_client_that_closes_its_side_receives_the_elements_that_were_taken() {
    let server = RedisServer::start();
    let proxy = KeywayProxy::options().workers(1).over([&server]).start();
    for later in ["PING\r\nBLPOP {l}none 0", "WAIT 1 0"].repeat(5) {
        let mut client = proxy.client();
        wait_shared(&mut client, &server, "a");
        pipeline(&mut client, "DEL l, RPUSH l job");
        client.send(format!("BLPOP l 0\r\n{later}\r\n"));
        client.close_write();
        let is_received = String::from_utf8_lossy(&client.read_to_close()).contains("job");
        assert_eq!(server.client().text(&["LLEN", "l"]) == ":0\r\n", is_received, "{later}");
    }
}
