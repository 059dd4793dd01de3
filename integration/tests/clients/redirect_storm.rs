//! Many slots of a Redis Cluster migrate at once: the proxy follows the redirections, and queries the cluster
//! only once per period.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use integration::raw_client::encode;
use integration::redis_cluster::RedisCluster;
use integration::wait::{DEADLINE, Deadline, wait_until};
use integration::{KeywayProxy, RawClient, RedisServer};

const CLIENTS: u64 = 8;

/// Requests in a pipeline.
const PIPELINE: u64 = 50;

/// The least time between two queries of the proxy.
const QUERY_PERIOD_MIN: Duration = Duration::from_millis(500);

/// How often the proxy has asked each node for the slots. One query asks each node at most once: it continues
/// with the next node if one is slow or lags behind.
fn questions(cluster: &RedisCluster) -> Vec<u64> {
    cluster.nodes().map(|node| node.calls("cluster|slots")).collect()
}

/// The highest number of questions that a node has received since it had the count in `before`.
fn queries_since(cluster: &RedisCluster, before: &[u64]) -> u64 {
    let counts = questions(cluster).into_iter().zip(before);
    counts.map(|(now, before)| now - before).max().expect("the cluster has nodes")
}

fn redirections(node: &RedisServer) -> u64 {
    let count = node.info("errorstats", "errorstat_MOVED");
    count.and_then(|count| count.strip_prefix("count=")?.parse().ok()).unwrap_or(0)
}

/// Sends requests for keys in all slots until `is_over`. They create no keys, so slots can migrate at once.
fn send_requests(
    mut connection: RawClient,
    client: u64,
    is_over: &AtomicBool,
    replies: &AtomicU64,
) {
    // If the test fails, nothing else ends the clients.
    let deadline = Deadline::after(DEADLINE);
    for round in 0.. {
        if is_over.load(Ordering::Relaxed) || deadline.remaining().is_none() {
            return;
        }
        let first = (round * CLIENTS + client) * PIPELINE;
        let request = |key: u64| encode(&["GETDEL", &format!("key-{key}")]);
        connection.send((first..first + PIPELINE).flat_map(request).collect::<Vec<u8>>());
        for _ in 0..PIPELINE {
            assert_eq!(connection.read_reply(), b"$-1\r\n");
        }
        replies.fetch_add(PIPELINE, Ordering::Relaxed);
    }
}

mod slow {
    use super::*;

    #[test]
    fn half_of_the_slots_migrate_at_once() {
        let cluster = RedisCluster::start();
        let node = cluster.primaries[0].addr().to_string();
        let proxy = KeywayProxy::options().argument("--cluster").argument(&node).start();
        let mut admin = proxy.admin();
        let (is_over, replies) = (&AtomicBool::new(false), &AtomicU64::new(0));
        let wait_replies = |more: u64| {
            let wanted = replies.load(Ordering::Relaxed) + more;
            wait_until("clients get replies", DEADLINE, || match replies.load(Ordering::Relaxed) {
                seen if seen >= wanted => Ok(()),
                seen => Err(seen),
            });
        };
        thread::scope(|scope| {
            for client in 0..CLIENTS {
                let connection = proxy.client();
                scope.spawn(move || send_requests(connection, client, is_over, replies));
            }
            wait_replies(1000);
            let (time, before) = (Deadline::after(DEADLINE), questions(&cluster));
            cluster.assign_slots(0..4096, 1);
            cluster.assign_slots(5461..9557, 2);
            for (slot, owner) in [(0, 1), (4095, 1), (5461, 2), (9556, 2)] {
                let expected = cluster.primaries[owner].addr().to_string();
                wait_until("the proxy has the new slots", DEADLINE, || {
                    let found = admin.slots()[slot]["backend_addr"].to_string();
                    if found.contains(&expected) { Ok(()) } else { Err(found) }
                });
            }
            wait_replies(10_000);
            let queries = queries_since(&cluster, &before);
            // The first and the last period are only partly within this time.
            let periods = time.elapsed().as_millis() / QUERY_PERIOD_MIN.as_millis() + 2;
            is_over.store(true, Ordering::Relaxed);
            assert!((1..=periods).contains(&u128::from(queries)), "{queries} in {periods} periods");
        });
        let redirected: u64 = cluster.primaries.iter().map(redirections).sum();
        assert!(redirected > 100, "only {redirected} requests were redirected");
    }
}
