//! Reads from replicas.
//!
//! The slots come from a file with `replica_groups`. The command statistics of the servers show
//! which one replied.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use integration::groups::{Group, wait_reply};
use integration::raw_client::encode;
use integration::{DEADLINE, KeywayProxy, RedisServer, TwoGroups, wait_until};

const READS: u64 = 50;

/// Writes a value to each group through the proxy and waits until the replicas have it.
fn write_everywhere(groups: &TwoGroups) {
    for (group, replica) in Group::BOTH.into_iter().zip(&groups.replicas) {
        let key = group.key("key");
        let set = groups.client().text(&["SET", &key, "value"]);
        assert_eq!(set, "+OK\r\n");
        wait_until("the replica has the key", DEADLINE, || {
            match replica.client().text(&["EXISTS", &key]) {
                seen if seen == ":1\r\n" => Ok(()),
                seen => Err(seen),
            }
        });
    }
}

/// Reads through the proxy and returns the number of reads on the primary and on the replica.
fn read(groups: &TwoGroups, group: Group, replica: &RedisServer) -> (u64, u64) {
    let before = (groups.primary(group).calls("get"), replica.calls("get"));
    let mut client = groups.client();
    for _ in 0..READS {
        let value = client.text(&["GET", &group.key("key")]);
        assert_eq!(value, "$5\r\nvalue\r\n");
    }
    (groups.primary(group).calls("get") - before.0, replica.calls("get") - before.1)
}

/// Waits until all reads go to one of the servers. Opening connections takes some time.
fn wait_reads(groups: &TwoGroups, group: Group, replica: &RedisServer, expected: (u64, u64)) {
    let what = format!("{expected:?} reads of {group:?} on the primary and the replica");
    wait_until(&what, DEADLINE, || {
        let seen = read(groups, group, replica);
        if seen == expected { Ok(()) } else { Err(seen) }
    });
}

#[test]
fn replicas_of_both_groups_serve_multi_key_reads() {
    let groups = TwoGroups::with_replicas(KeywayProxy::options(), &RedisServer::options());
    write_everywhere(&groups);
    for (group, replica) in Group::BOTH.into_iter().zip(&groups.replicas) {
        wait_reads(&groups, group, replica, (0, READS));
    }
    let keys = Group::BOTH.map(|group| group.key("key"));
    // The first read of a worker opens connections to the replicas. Until then, primaries serve
    // reads.
    wait_until("a read of replicas alone", DEADLINE, || {
        let before = Group::BOTH.map(|group| groups.primary(group).calls("mget"));
        let values = groups.client().text(&["MGET", &keys[0], &keys[1]]);
        assert_eq!(values, "*2\r\n$5\r\nvalue\r\n$5\r\nvalue\r\n");
        let after = Group::BOTH.map(|group| groups.primary(group).calls("mget"));
        if after == before { Ok(()) } else { Err(after) }
    });
    for replica in &groups.replicas {
        assert!(replica.calls("mget") > 0);
    }
}

#[test]
fn pfcount_adds_nothing_to_the_file_of_a_replica_alone() {
    let groups = TwoGroups::with_replicas(KeywayProxy::options(), &RedisServer::options());
    write_everywhere(&groups);
    let (group, replica) = (Group::BOTH[0], &groups.replicas[0]);
    let (key, visitors) = (group.key("key"), group.key("visitors"));
    let mut client = groups.client();
    // This shows that the connection of this client to the replica is open.
    wait_until("the replica serves a read", DEADLINE, || {
        client.text(&["STRLEN", &key]);
        (replica.calls("strlen") > 0).then_some(()).ok_or("the primary has served it")
    });
    assert_eq!(client.text(&["PFADD", &visitors, "one"]), ":1\r\n");
    // The second request takes the fast path.
    for _ in 0..2 {
        assert_eq!(client.text(&["PFCOUNT", &visitors]), ":1\r\n");
    }
    assert_eq!(groups.primary(group).calls("pfcount"), 2);
}

#[test]
fn primary_only_does_not_use_replicas() {
    let options = KeywayProxy::options().config("backend_primary_only = true");
    let groups = TwoGroups::with_replicas(options, &RedisServer::options());
    write_everywhere(&groups);
    for (group, replica) in Group::BOTH.into_iter().zip(&groups.replicas) {
        assert_eq!(read(&groups, group, replica), (READS, 0), "{group:?}");
    }
}

#[test]
fn the_primary_serves_reads_if_the_replica_is_dead() {
    let options = KeywayProxy::options();
    let mut groups = TwoGroups::with_replicas(options, &RedisServer::options());
    write_everywhere(&groups);
    wait_reads(&groups, Group::One, &groups.replicas[0], (0, READS));
    groups.replicas[0].kill();
    let key = Group::One.key("key");
    wait_reply(&groups.proxy, &["GET", &key], "$5\r\nvalue\r\n", DEADLINE);
    let before = groups.one.calls("get");
    let mut client = groups.client();
    for _ in 0..READS {
        assert_eq!(client.text(&["GET", &key]), "$5\r\nvalue\r\n");
    }
    assert_eq!(groups.one.calls("get") - before, READS);
}

#[test]
fn a_replica_without_a_primary_is_not_used_until_it_is_in_sync() {
    // `-MASTERDOWN` from a replica sends reads to the primary until the replica is in sync again.
    // The replica is configured to follow a port on which no server listens.
    let replica = RedisServer::options().option("replica-serve-stale-data", "no");
    let options = KeywayProxy::options().config("backend_ping_period = \"1s\"");
    let groups = TwoGroups::with_replicas(options, &replica);
    write_everywhere(&groups);
    let replica = &groups.replicas[0];
    wait_reads(&groups, Group::One, replica, (0, READS));
    replica.client().command(&["REPLICAOF", "127.0.0.1", "1"]);
    let stale = replica.client().text(&["GET", "key"]);
    assert!(stale.starts_with("-MASTERDOWN"), "{stale}");
    let key = Group::One.key("key");
    wait_reply(&groups.proxy, &["GET", &key], "$5\r\nvalue\r\n", DEADLINE);
    wait_reads(&groups, Group::One, replica, (READS, 0));
    let port = groups.one.addr().port().to_string();
    replica.client().command(&["REPLICAOF", "127.0.0.1", &port]);
    wait_reads(&groups, Group::One, replica, (0, READS));
}

#[test]
fn an_empty_replica_is_not_used_until_it_has_the_data() {
    // As after a restart without files: first without its role, then until its primary has sent the data, one
    // second later.
    let options = KeywayProxy::options()
        .allow_log("\"backend is down\"")
        .allow_log("\"backend connection lost\"");
    let groups = TwoGroups::with_replicas(options, &RedisServer::options());
    write_everywhere(&groups);
    let replica = &groups.replicas[0];
    wait_reads(&groups, Group::One, replica, (0, READS));
    let mut control = replica.client();
    control.command(&["REPLICAOF", "NO", "ONE"]);
    control.command(&["FLUSHALL"]);
    control.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    // `read` checks every value.
    assert_eq!(read(&groups, Group::One, replica), (READS, 0));
    groups.one.client().command(&["CONFIG", "SET", "repl-diskless-sync-delay", "1"]);
    control.command(&["REPLICAOF", "127.0.0.1", &groups.one.addr().port().to_string()]);
    assert_eq!(control.text(&["GET", &Group::One.key("key")]), "$-1\r\n");
    wait_reads(&groups, Group::One, replica, (0, READS));
}

#[test]
fn a_loading_replica_is_not_used() {
    // `-LOADING` from a replica sends reads to the primary. The replica loads slowly, with a delay
    // for each key.
    let options = KeywayProxy::options().config("backend_ping_period = \"1s\"");
    let replica = RedisServer::options().option("loading-process-events-interval-bytes", "1024");
    let groups = TwoGroups::with_replicas(options, &replica);
    write_everywhere(&groups);
    let replica = &groups.replicas[0];
    wait_reads(&groups, Group::One, replica, (0, READS));
    let mut filler = groups.one.client();
    for number in 0..5000 {
        filler.command(&["SET", &format!("filler:{number}"), &"x".repeat(100)]);
    }
    let mut control = replica.client();
    control.command(&["CONFIG", "SET", "key-load-delay", "2000"]);
    control.command(&["REPLICAOF", "NO", "ONE"]);
    let port = groups.one.addr().port().to_string();
    control.command(&["REPLICAOF", "127.0.0.1", &port]);
    wait_until("the replica loads", DEADLINE, || match replica.client().text(&["GET", "key"]) {
        reply if reply.starts_with("-LOADING") => Ok(()),
        reply => Err(reply),
    });
    let key = Group::One.key("key");
    wait_reply(&groups.proxy, &["GET", &key], "$5\r\nvalue\r\n", DEADLINE);
    assert_eq!(read(&groups, Group::One, replica), (READS, 0));
    let is_loading = replica.info("persistence", "loading");
    assert_eq!(is_loading.as_deref(), Some("1"), "the replica loaded too fast");
    control.command(&["CONFIG", "SET", "key-load-delay", "0"]);
    wait_reads(&groups, Group::One, replica, (0, READS));
}

#[test]
fn clients_can_read_their_own_writes() {
    // A client must not read its own writes from a replica that does not have them yet. The replica
    // is disconnected from its primary, so it never receives the write.
    let options = KeywayProxy::options()
        .config("replica_reads = \"own-writes\"")
        .config("replica_lag_max = \"1s\"");
    let groups = TwoGroups::with_replicas(options, &RedisServer::options());
    write_everywhere(&groups);
    let replica = &groups.replicas[0];
    wait_reads(&groups, Group::One, replica, (0, READS));
    // The primary has no password, so it refuses this one.
    replica.client().command(&["CONFIG", "SET", "masterauth", "unknown"]);
    groups.one.client().command(&["CLIENT", "KILL", "TYPE", "replica"]);
    wait_until("the replica is disconnected", DEADLINE, || {
        match replica.info("replication", "master_link_status") {
            Some(status) if status == "down" => Ok(()),
            other => Err(other),
        }
    });
    let (key, far) = (Group::One.key("key"), Group::Two.key("key"));
    let (mut writer, mut reader) = (groups.client(), groups.client());
    for number in 0..20 {
        let value = format!("{number:05}");
        let bytes =
            [encode(&["MSET", &key, &value, &far, &value]), encode(&["GET", &key])].concat();
        let replies = wait_until("the reads follow the write within the limit", DEADLINE, || {
            let limit = integration::Deadline::after(std::time::Duration::from_millis(900));
            writer.send(&bytes);
            let replies = [writer.read_replies(2), writer.command(&["MGET", &key, &far])].concat();
            limit.remaining().map(|_| replies).ok_or(limit.elapsed())
        });
        let bulk = format!("$5\r\n{value}\r\n");
        assert_eq!(String::from_utf8_lossy(&replies), format!("+OK\r\n{bulk}*2\r\n{bulk}{bulk}"));
    }
    // Other clients read from the replica, and after some time also the writer.
    for client in [&mut reader, &mut writer] {
        wait_until("the client reads from the replica", DEADLINE, || {
            match client.text(&["GET", &key]) {
                seen if seen == "$5\r\nvalue\r\n" => Ok(()),
                seen => Err(seen),
            }
        });
    }
}

mod smoke {
    use super::*;

    #[test]
    fn replicas_serve_reads_and_primaries_serve_writes() {
        let groups = TwoGroups::with_replicas(KeywayProxy::options(), &RedisServer::options());
        write_everywhere(&groups);
        for (group, replica) in Group::BOTH.into_iter().zip(&groups.replicas) {
            wait_reads(&groups, group, replica, (0, READS));
            assert_eq!(groups.primary(group).calls("set"), 1);
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn no_read_fails_when_a_replica_dies_under_load() {
        // Reads on a failing replica are repeated on the primary. The replica is killed while clients
        // read continuously.
        let options = KeywayProxy::options();
        let mut groups = TwoGroups::with_replicas(options, &RedisServer::options());
        write_everywhere(&groups);
        wait_reads(&groups, Group::One, &groups.replicas[0], (0, READS));
        let get = encode(&["GET", &Group::One.key("key")]);
        let is_over = AtomicBool::new(false);
        let pipelines = AtomicU64::new(0);
        let wait_pipelines = |more: u64| {
            let wanted = pipelines.load(Ordering::Relaxed) + more;
            wait_until("pipelines of reads", DEADLINE, || {
                let seen = pipelines.load(Ordering::Relaxed);
                if seen >= wanted { Ok(()) } else { Err(seen) }
            });
        };
        let clients: Vec<_> = (0..8).map(|_| groups.client()).collect();
        std::thread::scope(|scope| {
            for mut client in clients {
                let (get, is_over, pipelines) = (&get, &is_over, &pipelines);
                scope.spawn(move || {
                    while !is_over.load(Ordering::Relaxed) {
                        client.send(get.repeat(100));
                        let values = client.read_replies(100);
                        assert!(
                            values == b"$5\r\nvalue\r\n".repeat(100),
                            "{}",
                            values.escape_ascii()
                        );
                        pipelines.fetch_add(1, Ordering::Relaxed);
                    }
                });
            }
            wait_pipelines(50);
            groups.replicas[0].kill();
            wait_pipelines(50);
            is_over.store(true, Ordering::Relaxed);
        });
    }
}
