//! Reads on the replicas of a Redis Cluster.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use integration::raw_client::encode;
use integration::redis_cluster::RedisCluster;
use integration::wait::{DEADLINE, Deadline, wait_until};
use integration::{KeywayProxy, RawClient, RedisServer};

use crate::redis_cluster::proxy;

/// Reads with all forms of replies for a missing key, and reads that have other keys, too. Only `b` exists.
const READS_OF_MISSING_KEYS: [&str; 18] = [
    "GET {b}x",
    "GETRANGE {b}x 0 5",
    "EXISTS {b}x",
    "TTL {b}x",
    "TYPE {b}x",
    "BITPOS {b}x 1",
    "HGETALL {b}x",
    "HMGET {b}x f g",
    "HSCAN {b}x 0",
    "SMEMBERS {b}x",
    "SMISMEMBER {b}x m n",
    "GEOPOS {b}x m",
    "XPENDING {b}x group",
    "MGET a {b}x",
    "MGET b {b}x",
    "EXISTS b {b}x",
    "LCS {b}x {b}x IDX",
    "EVAL_RO return(7) 1 {b}x",
];

#[test]
fn reads_go_to_the_nodes_of_the_setting() {
    let cluster = RedisCluster::start();
    let node = cluster.primaries[0].addr().to_string();
    for (reads, uses_primaries, uses_replicas) in
        [("replica", false, true), ("both", true, true), ("nearest", true, true)]
    {
        let setting = format!("cluster_reads = \"{reads}\"");
        let proxy =
            KeywayProxy::options().config(&setting).argument("--cluster").argument(&node).start();
        let mut client = proxy.client();
        client.text(&["SET", "a", reads]);
        wait_until("reads go to replicas", DEADLINE, || {
            let count =
                |nodes: &[RedisServer]| -> u64 { nodes.iter().map(|node| node.calls("get")).sum() };
            let before = (count(&cluster.primaries), count(&cluster.replicas));
            for _ in 0..20 {
                assert_eq!(client.text(&["GET", "a"]), format!("${}\r\n{reads}\r\n", reads.len()));
            }
            let after = (count(&cluster.primaries), count(&cluster.replicas));
            let uses = (after.0 > before.0, after.1 > before.1);
            if uses == (uses_primaries, uses_replicas) { Ok(()) } else { Err(format!("{uses:?}")) }
        });
    }
}

#[test]
fn a_primary_that_gives_away_slots_serves_all_its_reads() {
    let cluster = RedisCluster::start();
    let proxy = proxy(&cluster).config("cluster_reads = \"replica\"").start();
    let (mut client, [source, target]) = (proxy.client(), [0, 1].map(|at| &cluster.primaries[at]));
    // The key is in slot 3300. Nodes report a replica as loading until it has received a write.
    client.text(&["SET", "b", "1"]);
    let mut wait_for = |what: &str, expected: u64| {
        wait_until(what, DEADLINE, || {
            let before = source.calls("get");
            client.text(&["GET", "b"]);
            let reads = source.calls("get") - before;
            if reads == expected { Ok(()) } else { Err(reads.to_string()) }
        });
    };
    wait_for("the replica serves reads", 0);
    cluster.move_slot(0, source, target);
    wait_for("the primary serves reads", 1);
}

/// A client of a proxy that reads the key `b` on the replica of the first primary.
fn reader(proxy: &KeywayProxy, cluster: &RedisCluster) -> RawClient {
    let mut client = proxy.client();
    client.text(&["SET", "b", "1"]);
    wait_until("the replica serves reads", DEADLINE, || {
        let before = cluster.primaries[0].calls("get");
        let reply = client.text(&["GET", "b"]);
        let is_from_replica = cluster.primaries[0].calls("get") == before;
        if is_from_replica && reply == "$1\r\n1\r\n" { Ok(()) } else { Err(reply) }
    });
    client
}

#[test]
fn only_a_primary_can_say_that_a_key_is_missing() {
    let cluster = RedisCluster::with_replicas(1);
    let (source, target) = (&cluster.primaries[0], &cluster.primaries[1]);
    let setting = "cluster_reads = \"replica\"";
    let unchecked =
        proxy(&cluster).config(&format!("{setting}\ncluster_check_misses = false")).start();
    let proxy = proxy(&cluster).config(setting).start();
    let (mut client, mut unchecked_client) =
        (reader(&proxy, &cluster), reader(&unchecked, &cluster));

    let before = source.calls("strlen");
    assert_eq!(unchecked_client.text(&["STRLEN", "{b}x"]), ":0\r\n");
    assert_eq!(source.calls("strlen"), before);

    for protocol in ["3", "2"] {
        client.text(&["HELLO", protocol]);
        for read in READS_OF_MISSING_KEYS {
            let words: Vec<_> = read.split(' ').collect();
            let before = source.calls(&words[0].to_lowercase());
            client.text(&words);
            assert_eq!(source.calls(&words[0].to_lowercase()), before + 1, "{read}");
        }
    }

    // The repeated read does not see the write after it.
    for round in 0..20 {
        let key = format!("{{b}}{round}");
        client.send([encode(&["GET", &key]), encode(&["SET", &key, "1"])].concat());
        assert_eq!(client.read_replies(2), b"$-1\r\n+OK\r\n");
    }

    // The proxy has no time to notice the migration.
    RedisCluster::begin_move(3300, source, target);
    let port = target.addr().port().to_string();
    assert_eq!(source.client().text(&["MIGRATE", "127.0.0.1", &port, "b", "0", "5000"]), "+OK\r\n");
    cluster.replicas[0].wait_for_writes_of(source);
    assert_eq!(client.text(&["GET", "b"]), "$1\r\n1\r\n");
}

#[test]
fn no_read_misses_a_write_that_is_older_than_the_lag_limit() {
    const LAG_MAX: Duration = Duration::from_millis(500);
    let cluster = RedisCluster::start();
    let proxy =
        proxy(&cluster).config("cluster_reads = 'replica'\nreplica_lag_max = '500ms'").start();
    let mut client = reader(&proxy, &cluster);
    // The replica stays connected and answers reads, but executes no write.
    assert_eq!(
        cluster.replicas[0].client().text(&["CLIENT", "PAUSE", "20000", "WRITE"]),
        "+OK\r\n"
    );
    client.text(&["SET", "b", "2"]);
    let written = Deadline::after(LAG_MAX);
    loop {
        let age = written.elapsed();
        if client.text(&["GET", "b"]) == "$1\r\n2\r\n" {
            break;
        }
        assert!(age <= LAG_MAX, "the old value was read after {age:?}");
    }
    cluster.replicas[0].client().text(&["CLIENT", "UNPAUSE"]);
    reader(&proxy, &cluster);
}

#[test]
fn a_replica_that_hangs_does_not_stop_reads_on_other_replicas() {
    let mut cluster = RedisCluster::start();
    let proxy = proxy(&cluster).config("cluster_reads = 'replica'\nreplica_lag_max = '400ms'");
    let proxy = proxy.start();
    let mut client = reader(&proxy, &cluster);
    cluster.replicas[1].freeze();
    let (before, end) =
        (cluster.primaries[0].calls("get"), Deadline::after(Duration::from_secs(2)));
    let mut reads = 0;
    while end.remaining().is_some() {
        assert_eq!(client.text(&["GET", "b"]), "$1\r\n1\r\n");
        reads += 1;
    }
    let on_primary = cluster.primaries[0].calls("get") - before;
    assert!(on_primary < reads / 2, "{on_primary} of {reads}");
    cluster.replicas[1].thaw();
}

#[test]
fn the_nearest_node_is_not_one_that_answers_late() {
    let cluster = RedisCluster::with_replicas(1);
    let proxy = proxy(&cluster).config("cluster_reads = \"nearest\"").start();
    let (mut client, [slow, fast]) =
        (proxy.client(), [&cluster.primaries[0], &cluster.replicas[0]]);
    client.text(&["SET", "b", "1"]);
    let (mut pauses, deadline) = (slow.client(), Deadline::after(DEADLINE));
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_done.load(Ordering::Relaxed) && deadline.remaining().is_some() {
                // It waits for the end of the last pause.
                pauses.text(&["CLIENT", "PAUSE", "100"]);
            }
        });
        wait_until("all reads go to the fast node", DEADLINE, || {
            let before = fast.calls("get");
            for _ in 0..10 {
                assert_eq!(client.text(&["GET", "b"]), "$1\r\n1\r\n");
            }
            let reads = fast.calls("get") - before;
            if reads == 10 { Ok(()) } else { Err(reads) }
        });
        is_done.store(true, Ordering::Relaxed);
    });
}
