//! Clusters with passwords, host names, IPv6, several databases and data centres.

use std::net::{Ipv6Addr, TcpListener};

use integration::redis_cluster::RedisCluster;
use integration::wait::{DEADLINE, wait_until};
use integration::{KeywayProxy, RedisServer};

use crate::redis_cluster::proxy;

/// The slot of the key `b`, which the first node has.
const SLOT: u16 = 3300;

#[test]
fn passwords_and_users_work_with_nodes_that_have_host_names() {
    let cluster = RedisCluster::with_options(0, |_| {
        RedisServer::options()
            .password("secret")
            .option("cluster-announce-hostname", "localhost")
            .option("cluster-preferred-endpoint-type", "hostname")
    });
    let settings = "product_auth = \"secret\"\nsession_auth = \"outer\"\n\
                    session_acl_users = true\noperator_commands = true";
    let proxy = proxy(&cluster).config(settings).start();
    let mut client = proxy.client();
    assert!(client.text(&["GET", "a"]).starts_with("-NOAUTH"));
    assert_eq!(client.text(&["AUTH", "outer"]), "+OK\r\n");
    assert_eq!(client.text(&["ACL", "SETUSER", "app", "on", ">pass", "~[ab]", "+@all"]), "+OK\r\n");
    assert_eq!(client.text(&["AUTH", "app", "pass"]), "+OK\r\n");
    assert!(client.text(&["GET", "c"]).starts_with("-NOPERM"));

    RedisCluster::begin_move(SLOT, &cluster.primaries[0], &cluster.primaries[1]);
    assert_eq!(client.text(&["MSET", "a", "1", "b", "2"]), "+OK\r\n");
    assert_eq!(client.text(&["GET", "b"]), "$1\r\n2\r\n");
    assert_eq!(cluster.primaries[1].client().text(&["DBSIZE"]), ":1\r\n");
}

#[test]
fn redirections_to_ipv6_addresses_are_followed() {
    // Containers often have no IPv6.
    if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        return;
    }
    let cluster = RedisCluster::with_options(0, |_| {
        RedisServer::options().option("bind", "127.0.0.1 ::1").option("cluster-announce-ip", "::1")
    });
    let [first, second] = [&cluster.primaries[0], &cluster.primaries[1]];
    let node = format!("[::1]:{}", first.addr().port());
    let proxy = KeywayProxy::options().argument("--cluster").argument(&node).start();
    let mut client = proxy.client();
    RedisCluster::begin_move(SLOT, first, second);
    let redirection = format!("-ASK {SLOT} ::1:{}\r\n", second.addr().port());
    wait_until("the node redirects to an IPv6 address", DEADLINE, || {
        let reply = first.client().text(&["GET", "b"]);
        if reply == redirection { Ok(()) } else { Err(reply) }
    });
    assert_eq!(client.text(&["MSET", "a", "1", "b", "2"]), "+OK\r\n");
    assert_eq!(second.client().text(&["DBSIZE"]), ":1\r\n");
    cluster.move_slot(SLOT, first, second);
    assert_eq!(client.text(&["MGET", "a", "b"]), "*2\r\n$1\r\n1\r\n$1\r\n2\r\n");
}

#[test]
fn clients_can_select_the_databases_that_the_cluster_has() {
    let refused = "-ERR DB index is out of range\r\n";
    let cluster = RedisCluster::with_replicas(0);
    assert_eq!(proxy(&cluster).start().client().text(&["SELECT", "1"]), refused);

    let options = RedisServer::options().valkey().option("cluster-databases", "6");
    let cluster = RedisCluster::with_options(0, |_| options.clone());
    let proxy = proxy(&cluster).start();
    let mut client = proxy.client();
    assert_eq!(client.text(&["SELECT", "6"]), refused);
    assert_eq!(client.text(&["SELECT", "5"]), "+OK\r\n");
    RedisCluster::begin_move(SLOT, &cluster.primaries[0], &cluster.primaries[1]);
    assert_eq!(client.text(&["MSET", "a", "1", "b", "2", "c", "3"]), "+OK\r\n");
    assert_eq!(client.text(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "b"]), ":3\r\n");
    assert_eq!(client.text(&["DBSIZE"]), ":3\r\n");
    assert_eq!(proxy.client().text(&["EXISTS", "a", "b", "c"]), ":0\r\n");
}

#[test]
fn reads_stay_in_the_availability_zone_of_the_proxy() {
    // The replica is the fourth node.
    let zone = |node| if node < 3 { "east" } else { "west" };
    let cluster = RedisCluster::with_options(1, |node| {
        RedisServer::options().valkey().option("availability-zone", zone(node))
    });
    let [primary, replica] = [&cluster.primaries[0], &cluster.replicas[0]];
    for (zone, near, far) in [("west", replica, primary), ("east", primary, replica)] {
        let settings = format!("cluster_reads = \"datacenter\"\nproxy_datacenter = \"{zone}\"");
        let proxy = proxy(&cluster).config(&settings).start();
        let mut client = proxy.client();
        client.text(&["SET", "b", "1"]);
        wait_until("all reads go to the zone", DEADLINE, || {
            let before = [near, far].map(|node| node.calls("get"));
            for _ in 0..20 {
                assert_eq!(client.text(&["GET", "b"]), "$1\r\n1\r\n");
            }
            let reads = [near.calls("get") - before[0], far.calls("get") - before[1]];
            if reads == [20, 0] { Ok(()) } else { Err(reads) }
        });
    }
}
