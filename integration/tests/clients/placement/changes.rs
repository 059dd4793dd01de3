//! A change of the rules moves keys.

use std::thread;

use integration::gate::Gate;
use integration::moves::{KeptProxy, digest, fill_with_every_kind, keys, with_digest};
use integration::{DEADLINE, KeywayProxy, RedisServer, wait_until};

use super::{check_found, check_refused, fill, names, printed, run, server_of, start};
use crate::acl_users::{ask, check};

#[test]
fn keys_of_every_type_move_between_versions_and_back() {
    let servers = [
        with_digest().redis7().start(),
        RedisServer::options().redis8().start(),
        RedisServer::options().valkey().start(),
    ];
    let proxy = KeywayProxy::options().over(&servers).config("placement = '*'").start();
    fill_with_every_kind(&servers[0]);
    let mut client = proxy.client();
    // These are written in pieces.
    let members = String::from_iter(
        (0..30_000).map(|number| format!(" {:x}", number * 0x9e37_79b9_7f4a_u64)),
    );
    names("large:")
        .take(6)
        .for_each(|key| check(&mut client, &format!("RPUSH {key}{members}"), ":"));
    let mut state = || {
        (
            digest(&servers[0]),
            Vec::from_iter(
                names("expires:").map(|key| ask(&mut client, &format!("PEXPIRETIME {key}"))),
            ),
        )
    };
    let (before, count) = (state(), keys(&servers[0]));
    printed(&[&proxy], "placement remove *");
    assert!(
        servers.iter().all(|server| keys(server) > count / 4)
            && servers.iter().map(keys).sum::<u64>() == count
    );
    printed(&[&proxy], "placement add *");
    assert_eq!((state(), servers.iter().map(keys).sum()), (before, count));
}

#[test]
fn no_key_is_overwritten_and_a_failed_change_is_undone() {
    let (_dir, servers, [proxy]) = start("");
    let (mut client, target) = (proxy.client(), &servers[server_of("job:")]);
    let (source, on) = (&servers[1 - server_of("job:")], |server: &RedisServer, line: &str| {
        check(&mut server.client(), line, "+OK");
    });
    fill(&mut client, "job:");
    let key = names("job:").find(|key| server_of(key) != server_of("job:")).expect("a key");
    on(target, &format!("SET {key} other"));
    check_refused(
        &[&proxy],
        "placement add job:*",
        &format!("`{key}` of database 0 exists on both"),
    );
    check(&mut target.client(), &format!("GETDEL {key}"), "$5\r\nother");
    for (server, fault, reason, repair) in [
        (target, "CONFIG SET maxmemory 1", "has no room", "CONFIG SET maxmemory 0"),
        (
            target,
            "CONFIG SET min-replicas-to-write 1",
            "were not changed",
            "CONFIG SET min-replicas-to-write 0",
        ),
        (target, "ACL SETUSER default -renamenx", "were not changed", "ACL SETUSER default +@all"),
        // The target has its copies by then.
        (
            source,
            "CONFIG SET min-replicas-to-write 1",
            "were not changed",
            "CONFIG SET min-replicas-to-write 0",
        ),
    ] {
        on(server, fault);
        check_refused(&[&proxy], "placement add job:*", reason);
        on(server, repair);
        check_found(&mut client, "job:");
        assert_eq!(servers.iter().map(keys).sum::<u64>(), 40, "{fault}");
    }
}

#[test]
fn a_change_continues_after_a_crash_at_each_step() {
    for step in ["PEXPIRETIME", "PEXPIREAT", "RENAMENX", "UNLINK"] {
        let servers = [(); 2].map(|()| RedisServer::start());
        let mut gates = servers.each_ref().map(|server| Gate::before(server.addr()));
        let options = KeywayProxy::options().argument(&gates[0].addr().to_string());
        let [mut driver, other] =
            [(); 2].map(|()| KeptProxy::start_over(options.clone(), &gates[1].addr().to_string()));
        let (mut client, mut scanning) = (other.running().client(), other.running().client());
        fill(&mut client, "job:");
        names("job:").for_each(|key| check(&mut client, &format!("EXPIRE {key} 1000"), ":1"));
        gates.iter().for_each(|gate| gate.hold_replies(step));
        let mut command =
            super::command(&[driver.running(), other.running()], "placement add job:*");
        thread::scope(|scope| {
            scope.spawn(|| assert!(!command.output().expect("run it").status.success()));
            wait_until(step, DEADLINE, || {
                servers.iter().any(|it| it.calls(&step.to_lowercase()) > 0).then_some(()).ok_or(())
            });
            driver.kill();
        });
        // These wait, and get no error.
        client.send(String::from_iter(names("job:").map(|key| format!("INCR {key}\r\n"))));
        scanning.send("KEYS job:*\r\n");
        gates.iter_mut().for_each(Gate::pass);
        driver.restart();
        assert_eq!(client.read_replies(40), b":2\r\n".repeat(40), "{step}");
        assert!(scanning.read_reply().starts_with(b"*40\r\n"), "{step}");
        assert_eq!(
            (keys(&servers[server_of("job:")]), servers.iter().map(keys).sum()),
            (40, 40),
            "{step}"
        );
        assert_eq!(run(&[driver.running()], "placement list").stdout, b"job:*\n");
    }
}

#[test]
fn an_open_scan_and_an_open_transaction_survive_a_change() {
    let (_dir, _servers, [proxy]) = start("");
    let (mut client, mut queueing) = (proxy.client(), proxy.client());
    fill(&mut client, "job:");
    check(&mut queueing, "MULTI", "+OK");
    check(&mut queueing, "INCR job:{a}1", "+QUEUED");
    let (mut cursor, mut found) = ("0".to_owned(), std::collections::BTreeSet::new());
    for page in 0..1000 {
        let reply = ask(&mut client, &format!("SCAN {cursor} COUNT 3"));
        found.extend(reply.lines().filter(|line| line.starts_with("job:")).map(str::to_owned));
        reply.lines().nth(2).expect("a cursor").clone_into(&mut cursor);
        if page == 3 {
            // To the server that is being scanned.
            let tag = found.first().expect("a key");
            printed(&[&proxy], &format!("placement add job:*={tag}"));
        }
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(found.len(), 40);
    check(&mut queueing, "INCR job:{a}2", "+QUEUED");
    check(&mut queueing, "EXEC", "*2\r\n:1\r\n:1");
}

#[test]
fn subscribers_are_not_notified_of_a_deletion_when_keys_move() {
    let (_dir, servers, [proxy]) = start("");
    let (mut client, mut subscriber) = (proxy.client(), proxy.client());
    fill(&mut client, "job:");
    servers
        .iter()
        .for_each(|it| check(&mut it.client(), "CONFIG SET notify-keyspace-events EA", "+OK"));
    check(&mut subscriber, "PSUBSCRIBE __keyevent@0__:[ds]e?", "*3");
    printed(&[&proxy], "placement add job:*");
    fill(&mut client, "last:");
    for _ in 0..40 {
        let message = subscriber.read_reply().escape_ascii().to_string();
        assert!(message.contains("last:"), "{message}");
    }
}
