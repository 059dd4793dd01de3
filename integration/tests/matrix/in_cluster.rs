//! Runs the script with a Redis Cluster behind the proxy.
//!
//! A cluster has only database 0, so the single server has only one database, too. [`DIFFERENCES`]
//! lists the requests that have another reply.

use integration::redis_cluster::RedisCluster;
use integration::{KeywayProxy, RawClient, RedisServer};

use crate::check_relations;
use crate::resp3::{self, with_resp3};
use crate::script::{self, Request, Step};
use crate::servers::{Servers, cases, is_error, run, run_pipelined, shown};

/// Requests with another reply: the start of the request, the start of the reply, and the reason.
const DIFFERENCES: [(&str, &str, &str); 7] = [
    ("MOVE ", "-ERR MOVE is not allowed in cluster mode", "there is only database 0"),
    ("COPY ", "-ERR Copying to another database is not allowed", "there is only database 0"),
    ("SORT", "-ERR BY option of SORT denied", "a node cannot compute the slot of a pattern"),
    ("SORT", "-ERR GET option of SORT denied", "a node cannot compute the slot of a pattern"),
    ("MEMORY USAGE ", ":", "a node stores more data for each key"),
    ("WAIT ", ":", "each primary has a replica"),
    ("WAITAOF ", "-ERR command 'waitaof' is not allowed", "see `written_replicas`"),
];

/// Starts a cluster. Also returns its replicas.
fn start() -> (Servers, Vec<RedisServer>) {
    let RedisCluster { primaries: backends, replicas } = RedisCluster::start();
    let options = KeywayProxy::options().argument("--cluster");
    let servers = Servers {
        proxy: options.over(backends.iter().take(1)).start(),
        backends,
        single: RedisServer::options().option("databases", "1").start(),
    };
    (servers, replicas)
}

fn is_known(request: &Request, expected: &[u8], seen: &[u8]) -> bool {
    let has_same_type = is_error(seen) || seen.first() == expected.first();
    let is_listed = DIFFERENCES.iter().any(|(start, reply, _)| {
        shown(request).starts_with(start) && seen.starts_with(reply.as_bytes())
    });
    has_same_type && is_listed
}

/// The last family requires an empty database, which it cannot select here.
fn in_one_database(mut steps: Vec<Step>) -> Vec<Step> {
    for step in &mut steps {
        if let Step::Case(case) = step
            && shown(&case.request) == "SELECT 5"
        {
            case.request = vec![b"FLUSHDB".to_vec()];
        }
    }
    steps
}

type Run = fn(&[Step], &mut RawClient, &[&RedisServer]) -> Vec<Vec<u8>>;

fn check(
    servers: &Servers,
    steps: Vec<Step>,
    run_on_proxy: Run,
    prepare: fn(RawClient) -> RawClient,
) {
    let steps = &in_one_database(steps);
    let nodes: Vec<_> = servers.backends.iter().collect();
    let expected = run(steps, &mut prepare(servers.single.client()), &[&servers.single]);
    let mut seen = run_on_proxy(steps, &mut prepare(servers.proxy.client()), &nodes);
    for ((case, expected), seen) in cases(steps).zip(&expected).zip(&mut seen) {
        if is_known(&case.request, expected, seen) {
            seen.clone_from(expected);
        }
    }
    check_relations(steps, &expected, &seen);
}

#[test]
fn every_command_gets_the_reply_of_a_single_server_with_a_cluster() {
    let (servers, _replicas) = start();
    check(&servers, script::steps(), run, |client| client);
    check(&servers, resp3::steps(), run, with_resp3);
}

#[test]
fn every_command_gets_the_reply_of_a_single_server_with_a_cluster_in_one_pipeline() {
    let (servers, _replicas) = start();
    check(&servers, script::steps(), run_pipelined, |client| client);
}
