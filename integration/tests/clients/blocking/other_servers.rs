//! Blocking commands and transactions when their keys are on another server: after a failover, or during a migration.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::{self, ThreadId};

use integration::fake_server::FakeServer;
use integration::ports::free_port;
use integration::raw_client::encode;
use integration::redis_cluster::RedisCluster;
use integration::wait::{DEADLINE, wait_until};
use integration::{KeywayProxy, RawClient, RedisServer};
use routing::KeySpace;

use super::wait_blocked;

fn transaction(client: &mut RawClient, request: &[&str]) -> String {
    assert_eq!(client.text(&["MULTI"]), "+OK\r\n");
    assert_eq!(client.text(request), "+QUEUED\r\n");
    client.text(&["EXEC"])
}

#[test]
fn a_blocked_client_continues_on_the_new_primary_of_a_cluster() {
    let cluster = RedisCluster::with_replicas(1);
    let proxy = crate::redis_cluster::proxy(&cluster).start();
    let mut blocked = proxy.client();
    blocked.send(encode(&["BLPOP", "b", "0"]));
    wait_blocked(cluster.primaries[0].client(), 1);
    // The other primaries only vote for a replica that they have seen.
    let id = integration::redis_cluster::id(&cluster.primaries[0]);
    for node in &cluster.primaries {
        wait_until("the replica is known", DEADLINE, || {
            let replicas = node.client().text(&["CLUSTER", "REPLICAS", &id]);
            if replicas.starts_with("*1") { Ok(()) } else { Err(replicas) }
        });
    }
    assert_eq!(cluster.replicas[0].client().text(&["CLUSTER", "FAILOVER"]), "+OK\r\n");
    wait_blocked(cluster.replicas[0].client(), 1);
    assert_eq!(proxy.client().text(&["RPUSH", "b", "x"]), ":1\r\n");
    assert_eq!(blocked.read_reply(), encode(&["b", "x"]));
}

#[test]
fn a_stream_reader_misses_no_entry_while_its_command_is_repeated() {
    let server = RedisServer::options().redis8().start();
    let proxy = KeywayProxy::options().over([&server]).start();
    let mut direct = server.client();
    direct.text(&["XADD", "old", "1-1", "field", "earlier"]);
    let mut readers = [("old", "$"), ("new", "$"), ("new", "+")].map(|(stream, id)| {
        let mut client = proxy.client();
        client.send(encode(&["XREAD", "BLOCK", "0", "STREAMS", stream, id]));
        client
    });
    wait_blocked(server.client(), readers.len());
    // The server ends all blocked commands, and adds the entries before they arrive again.
    let demotion = format!("REPLICAOF 127.0.0.1 {}\r\nREPLICAOF NO ONE\r\n", free_port());
    direct.send(
        demotion + "XADD old 2-1 f first\r\nXADD new 2-1 f first\r\nXADD new 3-1 f second\r\n",
    );
    for reader in &mut readers {
        let reply = String::from_utf8_lossy(&reader.read_reply()).into_owned();
        assert!(reply.contains("first") && !reply.contains("earlier"), "{reply}");
    }
}

#[test]
fn transactions_and_blocking_commands_follow_ask() {
    let (cluster, target) = (RedisCluster::with_replicas(0), RedisCluster::node());
    cluster.meet(&target);
    cluster.nodes().chain([&target]).for_each(|node| RedisCluster::wait_known(node, 4));
    RedisCluster::wait_info(&target, "cluster_state:ok");
    let source = &cluster.primaries[0];
    source.client().text(&["MSET", "{b}moved", "10", "{b}stays", "20"]);
    RedisCluster::begin_move(KeySpace::Cluster.slot_of(b"b").number(), source, &target);
    let port = target.addr().port().to_string();
    let moved = source.client().text(&["MIGRATE", "127.0.0.1", &port, "{b}moved", "0", "20000"]);
    assert_eq!(moved, "+OK\r\n");
    let mut proxy = crate::redis_cluster::proxy(&cluster).start();
    let (mut client, mut other) = (proxy.client(), proxy.client());
    assert_eq!(transaction(&mut client, &["INCR", "{b}moved"]), "*1\r\n:11\r\n");
    assert_eq!(transaction(&mut client, &["INCR", "{b}stays"]), "*1\r\n:21\r\n");
    client.text(&["WATCH", "{b}moved"]);
    assert_eq!(transaction(&mut client, &["INCR", "{b}moved"]), "*1\r\n:12\r\n");
    client.text(&["WATCH", "{b}moved"]);
    other.text(&["INCR", "{b}moved"]);
    assert_eq!(transaction(&mut client, &["INCR", "{b}moved"]), "*-1\r\n");
    // The importing node would create the key again.
    client.text(&["WATCH", "{b}moved"]);
    assert_eq!(transaction(&mut client, &["INCR", "{b}stays"]), "*-1\r\n");
    assert_eq!(other.text(&["RPUSH", "{b}list", "x"]), ":1\r\n");
    assert_eq!(client.text(&["BLPOP", "{b}list", "2"]).as_bytes(), encode(&["{b}list", "x"]));
    client.send(encode(&["BLPOP", "{b}list", "0"]));
    wait_blocked(target.client(), 1);
    other.text(&["RPUSH", "{b}list", "y"]);
    assert_eq!(client.read_reply(), encode(&["{b}list", "y"]));
    client.send(encode(&["BLPOP", "{b}list", "0"]));
    wait_blocked(target.client(), 1);
    proxy.terminate();
    client.expect_closed();
}

/// An address that leads to another server after each failover. Earlier connections then reach a replica.
fn failing_over(failovers: &Arc<AtomicUsize>) -> SocketAddr {
    let failovers = Arc::clone(failovers);
    // Each connection has its own thread.
    let begun =
        Arc::new(std::sync::Mutex::new(std::collections::HashMap::<ThreadId, usize>::new()));
    let server = FakeServer::start(move |request| {
        let now = failovers.load(Ordering::Relaxed);
        let is_replica = *begun.lock().ok()?.entry(thread::current().id()).or_insert(now) < now;
        let reply = match (request.first()?.as_str(), is_replica) {
            ("MULTI", _) => "+OK\r\n",
            ("INCR" | "BLPOP", true) => {
                "-READONLY You can't write against a read only replica.\r\n"
            }
            ("INCR", false) | ("GET", _) => "+QUEUED\r\n",
            ("EXEC", true) => "-EXECABORT Transaction discarded because of previous errors.\r\n",
            ("EXEC", false) => "*1\r\n:1\r\n",
            ("BLPOP", false) => "*2\r\n$1\r\na\r\n$1\r\nx\r\n",
            _ => return None,
        };
        Some(reply.to_owned())
    });
    server.addr()
}

#[test]
fn idle_connections_to_a_former_primary_are_not_used_again() {
    let failovers = Arc::new(AtomicUsize::new(0));
    let proxy = KeywayProxy::options().argument(&failing_over(&failovers).to_string()).start();
    let mut client = proxy.client();
    for _ in 0..2 {
        assert_eq!(transaction(&mut client, &["INCR", "a"]), "*1\r\n:1\r\n");
        failovers.fetch_add(1, Ordering::Relaxed);
    }
    for _ in 0..2 {
        assert_eq!(client.text(&["BLPOP", "a", "0"]).as_bytes(), encode(&["a", "x"]));
        failovers.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn idle_connections_are_also_replaced_after_a_refusal_on_a_shared_one() {
    let failovers = Arc::new(AtomicUsize::new(0));
    let proxy = KeywayProxy::options().argument(&failing_over(&failovers).to_string()).start();
    let mut client = proxy.client();
    client.text(&["INCR", "a"]);
    assert_eq!(transaction(&mut client, &["GET", "a"]), "*1\r\n:1\r\n");
    failovers.fetch_add(1, Ordering::Relaxed);
    client.text(&["INCR", "a"]);
    wait_until("reads reach the new primary", DEADLINE, || {
        let reply = transaction(&mut client, &["GET", "a"]);
        if reply.starts_with('*') { Ok(()) } else { Err(reply) }
    });
}

#[test]
fn a_server_that_is_down_is_logged_once() {
    // The fixture allows warnings about this address.
    let options = KeywayProxy::options().argument("127.0.0.1:1").allow_log("server_failures");
    let mut proxy = options.workers(1).start();
    let mut client = proxy.client();
    for _ in 0..10 {
        assert!(client.text(&["BLPOP", "a", "0"]).starts_with('-'));
        assert!(transaction(&mut client, &["INCR", "a"]).starts_with('-'));
    }
    proxy.terminate();
    assert_eq!(proxy.log().text().matches("cannot open a connection for one client").count(), 1);
    assert_eq!(proxy.log().text().matches("server_failures").count(), 1);
}
