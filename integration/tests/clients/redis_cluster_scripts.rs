//! Scripts in a Redis Cluster: an error of a script is no redirection, and its transaction is invisible to the client.

use integration::raw_client::encode;
use integration::redis_cluster::RedisCluster;
use integration::wait::{DEADLINE, wait_until};
use integration::{RawClient, RedisServer};

use crate::redis_cluster::proxy;

/// The slot of the key `b`, which the first node has.
const SLOT: u16 = 3300;

/// Counts its executions, and returns its argument as an error.
const IMITATE: &str = "redis.call('INCR', KEYS[1]) return redis.error_reply(ARGV[1])";

const INCREMENT: &str = "return redis.call('INCR', KEYS[1])";

const NO_TRANSACTIONS: &str = "node refuses transactions, sending scripts without them";

/// Checks that each error of a script reaches the client, after one execution.
fn expect_own_errors(client: &mut RawClient, errors: &[String]) {
    client.text(&["SET", "b", "0"]);
    for (error, runs) in errors.iter().zip(1..) {
        client.send([encode(&["EVAL", IMITATE, "1", "b", error]), encode(&["GET", "b"])].concat());
        let replies = String::from_utf8_lossy(&client.read_replies(2)).into_owned();
        assert_eq!(replies, format!("-{error}\r\n$1\r\n{runs}\r\n"));
    }
}

/// All refusals of a node, with ASK as the last one.
fn refusals(other: &RedisServer) -> [String; 5] {
    [
        format!("MOVED {SLOT} {}", other.addr()),
        "TRYAGAIN rate limited".to_owned(),
        "TRYAGAIN Multiple keys request during rehashing of slot".to_owned(),
        "CLUSTERDOWN The cluster is down".to_owned(),
        format!("ASK {SLOT} {}", other.addr()),
    ]
}

#[test]
fn a_script_whose_error_looks_like_a_redirection_runs_once() {
    let cluster = RedisCluster::with_replicas(0);
    let (source, target) = (&cluster.primaries[0], &cluster.primaries[1]);
    let alone = proxy(&cluster).config("cluster_script_transactions = false").start();
    let proxy = proxy(&cluster).start();
    let (mut client, mut alone_client, errors) = (proxy.client(), alone.client(), refusals(target));

    expect_own_errors(&mut alone_client, &errors[..4]);
    let asked = alone_client.text(&["EVAL", IMITATE, "1", "b", &errors[4]]);
    assert!(asked.starts_with("-ERR ") && asked.contains("may have been executed"), "{asked}");
    assert_eq!(client.text(&["GET", "b"]), "$1\r\n5\r\n");
    assert_eq!(source.calls("multi"), 0);
    expect_own_errors(&mut client, &errors);
    for client in [&mut client, &mut alone_client] {
        let without_keys = client.text(&["EVAL", "return redis.error_reply('TRYAGAIN x')", "0"]);
        assert_eq!(without_keys, "-TRYAGAIN x\r\n");
    }

    client.text(&["DEL", "b"]);
    RedisCluster::begin_move(SLOT, source, target);
    expect_own_errors(&mut client, &refusals(source));
    expect_own_errors(&mut alone_client, &refusals(source));
}

/// The script removes the last key of a migrating slot. From then on, the node sends exactly the error that the script returns.
#[test]
fn a_script_that_returns_the_next_redirection_of_its_node_runs_once() {
    let cluster = RedisCluster::with_replicas(0);
    let (source, target) = (&cluster.primaries[0], &cluster.primaries[1]);
    let proxy = proxy(&cluster).start();
    let mut client = proxy.client();
    client.text(&["SET", "b", "1"]);
    RedisCluster::begin_move(SLOT, source, target);

    let script = "redis.call('DEL', KEYS[1]) return redis.error_reply(ARGV[1])";
    let error = format!("ASK {SLOT} {}", target.addr());
    assert_eq!(client.text(&["EVAL", script, "1", "b", &error]), format!("-{error}\r\n"));
    assert_eq!(source.client().text(&["EXISTS", "b"]), format!("-{error}\r\n"));
    assert_eq!((source.calls("del"), target.calls("del")), (1, 0));
}

#[test]
fn replies_of_all_sizes_keep_their_order_between_other_requests() {
    let cluster = RedisCluster::with_replicas(0);
    let proxy = proxy(&cluster).start();
    let mut client = proxy.client();
    let (mut requests, mut expected) = (Vec::new(), String::new());
    for (number, len) in (1..).zip([0, 5, 20_000, 300_000, 1, 70_000].repeat(10)) {
        let script = "return string.rep('x', ARGV[1])";
        requests.extend(encode(&["EVAL", script, "1", "b", &len.to_string()]));
        requests.extend(encode(&["EVAL", "return {{}, redis.status_reply('QUEUED')}", "1", "b"]));
        requests.extend(encode(&["EVAL", "return 1", "3", "b"]));
        requests.extend(encode(&["INCR", "b"]));
        let value = "x".repeat(len);
        let too_many = "-ERR Number of keys can't be greater than number of args\r\n";
        expected += &format!("${len}\r\n{value}\r\n*2\r\n*0\r\n+QUEUED\r\n{too_many}:{number}\r\n");
    }
    client.send(requests);
    assert!(client.read_replies(240) == expected.as_bytes());
}

#[test]
fn scripts_run_on_a_node_without_free_memory() {
    let cluster = RedisCluster::with_replicas(0);
    let proxy = proxy(&cluster).allow_log(NO_TRANSACTIONS).start();
    let mut client = proxy.client();
    client.text(&["SET", "b", "1"]);
    cluster.primaries[0].client().text(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_eq!(client.text(&["EVAL", "return redis.call('DEL', KEYS[1])", "1", "b"]), ":1\r\n");
    let refused = client.text(&["EVAL", INCREMENT, "1", "b"]);
    assert!(refused.contains("OOM command not allowed"), "{refused}");
    cluster.primaries[0].client().text(&["CONFIG", "SET", "maxmemory", "0"]);
    // Only a transaction passes on this error.
    let asked = format!("ASK {SLOT} {}", cluster.primaries[1].addr());
    wait_until("scripts run in transactions again", DEADLINE, || {
        let reply = client.text(&["EVAL", IMITATE, "1", "b", &asked]);
        if reply == format!("-{asked}\r\n") { Ok(()) } else { Err(reply) }
    });
}

#[test]
fn scripts_run_once_if_the_user_of_the_proxy_may_not_use_transactions() {
    let cluster = RedisCluster::with_replicas(0);
    let (source, target) = (&cluster.primaries[0], &cluster.primaries[1]);
    for denied in ["-multi", "-exec", "-@transaction"] {
        let proxy = proxy(&cluster).allow_log(NO_TRANSACTIONS).start();
        let mut client = proxy.client();
        client.text(&["DEL", "b"]);
        source.client().text(&["ACL", "SETUSER", "default", "+@all", denied]);
        client.send(encode(&["EVAL", INCREMENT, "1", "b"]).repeat(3));
        let replies = String::from_utf8_lossy(&client.read_replies(3)).into_owned();
        assert_eq!(replies, ":1\r\n:2\r\n:3\r\n", "{denied}");
        expect_own_errors(&mut client, &refusals(target)[..4]);
        proxy.wait_logged(NO_TRANSACTIONS);
    }
}

#[test]
fn a_script_whose_transaction_is_refused_never_runs_after_a_later_request() {
    let cluster = RedisCluster::with_replicas(0);
    let proxy = proxy(&cluster).allow_log(NO_TRANSACTIONS).start();
    let mut client = proxy.client();
    // A new client has only one request in flight.
    for _ in 0..3 {
        client.text(&["GET", "b"]);
    }
    cluster.primaries[0].client().text(&["ACL", "SETUSER", "default", "-exec"]);
    let script = encode(&["EVAL", "return redis.call('SET', '{b}x', 'first')", "1", "b"]);
    client.send([script, encode(&["SET", "{b}x", "second"])].concat());
    assert!(client.read_reply().starts_with(b"-NOPERM "));
    assert_eq!(client.read_reply(), b"+OK\r\n");
    assert_eq!(client.text(&["GET", "{b}x"]), "$6\r\nsecond\r\n");
}

#[test]
fn only_the_first_script_fails_if_the_nodes_do_not_know_exec() {
    let options = RedisServer::options().option("rename-command", "EXEC RENAMED");
    let cluster = RedisCluster::with_options(0, |_| options.clone());
    let proxy =
        proxy(&cluster).allow_log(NO_TRANSACTIONS).allow_log("backend connection lost").start();
    let mut client = proxy.client();
    assert!(client.text(&["EVAL", INCREMENT, "1", "b"]).starts_with("-ERR "));
    proxy.wait_logged(NO_TRANSACTIONS);
    wait_until("the proxy has connected again", DEADLINE, || match client.text(&["GET", "b"]) {
        reply if reply == "$-1\r\n" => Ok(()),
        reply => Err(reply),
    });
    assert_eq!(client.text(&["EVAL", INCREMENT, "1", "b"]), ":1\r\n");
}

/// The old primary holds back the script during the failover, and then redirects it.
#[test]
fn a_script_that_has_waited_for_a_failover_runs_on_the_new_primary() {
    let cluster = RedisCluster::start();
    let proxy = proxy(&cluster).start();
    let mut client = proxy.client();
    let (mut runs, replica) = (0, &cluster.replicas[0]);
    assert_eq!(replica.client().text(&["CLUSTER", "FAILOVER"]), "+OK\r\n");
    wait_until("scripts on the new primary", DEADLINE, || {
        client.send(encode(&["EVAL", INCREMENT, "1", "b"]).repeat(20));
        for _ in 0..20 {
            runs += 1;
            assert_eq!(String::from_utf8_lossy(&client.read_reply()), format!(":{runs}\r\n"));
        }
        (replica.calls("eval") > 0).then_some(()).ok_or(runs)
    });
}
