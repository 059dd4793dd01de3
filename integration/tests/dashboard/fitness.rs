//! Servers that are not fit for their roles.

#![cfg(test)]

use integration::certificates::Authority;
use integration::sentinel::Sentinel;
use integration::{DEADLINE, KeywayDashboard, RedisServer, wait_until};
use serde_json::{Value, json};

use crate::serve::{Machine, count, keys_of};

/// The text of a problem or a warning.
fn flaw(product: &Value, kind: &str) -> Option<String> {
    let found = product["details"].as_array()?.iter().find(|problem| problem["kind"] == kind)?;
    found["text"].as_str().map(str::to_owned)
}

fn wait_flaw(machine: &Machine, kind: &str) -> String {
    flaw(&machine.wait(kind, |product| flaw(product, kind).is_some()), kind).unwrap()
}

/// The warnings of a command that succeeds.
fn warnings(machine: &Machine, line: &str) -> String {
    let output = machine.command(&format!("admin {line}")).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success(), "{line}: {text}");
    text
}

fn write_groups(machine: &Machine, groups: &[&[&RedisServer]]) {
    let addrs = |group: &&[&RedisServer]| {
        Vec::from_iter(group.iter().map(|server| server.addr().to_string()))
    };
    let text = format!("groups = {:?}", Vec::from_iter(groups.iter().map(addrs)));
    std::fs::write(machine.dir.path().join("groups.toml"), text).unwrap();
}

#[test]
fn a_low_limit_for_the_memory_of_clients_is_a_warning() {
    let server = RedisServer::options().option("maxmemory-clients", "10mb").start();
    let machine = Machine::new("");
    let _running = machine.serve(&server.addr().to_string());
    assert!(wait_flaw(&machine, "low_client_memory").contains("a reply above 10.0 MB"));
}

#[test]
fn a_server_without_room_for_the_keys_is_not_promoted() {
    let primary = RedisServer::start();
    let mut small = RedisServer::options()
        .option("maxmemory", "8mb")
        .option("maxmemory-policy", "allkeys-lru")
        .start();
    let machine = Machine::new("");
    let _running = machine.serve(&primary.addr().to_string());
    let mut client = machine.client();
    for key in 0..100 {
        client.command(&["SETRANGE", &format!("large:{key}"), "110000", "x"]);
    }
    write_groups(&machine, &[&[&small, &primary]]);
    assert!(warnings(&machine, "apply groups.toml").contains("would evict keys"));
    machine.admin("apply groups.toml --yes").unwrap();
    machine.wait("it follows", |product| product["groups"][0]["servers"][1]["keys"] == 100);
    assert!(wait_flaw(&machine, "small_server").contains("CONFIG SET maxmemory 0"));
    assert!(machine.admin("drill 1").unwrap().contains("would evict keys"));

    write_groups(&machine, &[&[&small]]);
    let refused = [
        ("apply groups.toml --yes".to_owned(), "nothing was changed"),
        (format!("promote {}", small.addr()), "--force"),
        (format!("maintenance {}", primary.addr()), "CONFIG SET"),
    ];
    for (line, way_on) in refused {
        let refusal = machine.admin(&line).unwrap_err();
        assert!(refusal.contains("would evict keys") && refusal.contains(way_on), "{refusal}");
    }
    small.configure("maxmemory", "0");
    machine.admin("apply groups.toml --yes").unwrap();
    client.command(&["SET", "later", "1"]);
    assert_eq!(keys_of(&small), 101);
}

#[test]
fn a_failover_prefers_a_replica_with_room_but_also_takes_one_without() {
    let mut primary = RedisServer::options().option("repl-ping-replica-period", "3600").start();
    let small = RedisServer::options()
        .option("maxmemory", "1")
        .option("replica-priority", "1")
        .replica_of(&primary)
        .start();
    let mut large = RedisServer::options().replica_of(&primary).start();
    let machine = Machine::new("failover = 'on'");
    [&small, &large].iter().for_each(|replica| replica.wait_for_writes_of(&primary));
    let _running = machine.serve(&primary.addr().to_string());
    count(&mut machine.client(), 1);
    wait_until("the fit replica is the candidate", DEADLINE, || {
        let drill = machine.admin("drill 1")?;
        drill
            .contains(&format!("{} would be the new primary", large.addr()))
            .then_some(())
            .ok_or(drill)
    });
    small.wait_for_writes_of(&primary);
    large.kill();
    primary.kill();
    machine.wait("the other one takes over", |product| {
        product["failovers"][0]["new"] == json!(small.addr())
    });
}

#[test]
fn settings_that_clients_would_miss_are_warnings() {
    let old = RedisServer::options().option("notify-keyspace-events", "Ex").start();
    let mut new = RedisServer::start();
    let machine = Machine::new("");
    let _running = machine.serve(&old.addr().to_string());
    count(&mut machine.client(), 1);
    write_groups(&machine, &[&[&old], &[&new]]);
    let remedy = "send CONFIG SET notify-keyspace-events xE to it";
    let moved = format!("slots move --slots 0-511 --to {} --wait", new.addr());
    for line in ["apply groups.toml", &moved, "readiness"] {
        let text = warnings(&machine, line);
        assert!(text.contains(remedy), "{line}: {text}");
    }
    assert!(wait_flaw(&machine, "different_settings").contains(remedy));
    new.configure("notify-keyspace-events", "xE");
    machine.wait("the warning ends", |product| flaw(product, "different_settings").is_none());
}

#[test]
fn a_new_server_that_cannot_be_checked_is_a_warning() {
    let [old, new] = [(); 2].map(|()| RedisServer::start());
    let machine = Machine::new("");
    let _running = machine.serve(&old.addr().to_string());
    let mut subscriber = new.client();
    subscriber.command(&["SUBSCRIBE", "news"]);
    new.client().command(&["ACL", "SETUSER", "default", "-pubsub"]);
    let text = warnings(&machine, &format!("group add {}", new.addr()));
    assert!(
        text.contains(&format!("it is unknown whether Sentinels watch {}", new.addr())),
        "{text}"
    );
}

#[test]
fn unknown_sentinels_are_a_problem_and_prevent_durable_writes() {
    let primary = RedisServer::start();
    let _replica = RedisServer::options().replica_of(&primary).start();
    let sentinel = Sentinel::start(&[("old", &primary)], 1);
    sentinel.wait_knows("old", 1, 0);
    let machine = Machine::new("failover = 'on'");
    let _running = machine.serve(&primary.addr().to_string());
    machine.wait("it is a problem", |product| {
        product["problems"].to_string().contains("SENTINEL REMOVE")
    });
    assert!(machine.admin("durability on").unwrap_err().contains("SENTINEL REMOVE"));
    sentinel.client().command(&["SENTINEL", "REMOVE", "old"]);
    machine.wait("the problem ends", |product| flaw(product, "unknown_sentinel").is_none());
    machine.admin("durability on").unwrap();
}

#[test]
fn the_member_that_the_primary_has_copied_is_adopted() {
    let primary = RedisServer::start();
    let replica = RedisServer::options().replica_of(&primary).start();
    replica.wait_for_writes_of(&primary);
    let dir = tempfile::TempDir::new().unwrap();
    let mut dashboard = KeywayDashboard::with_failover(dir.path(), None, &[]);
    dashboard.add_servers(&[primary.addr()]);
    count(&mut primary.client(), 1);
    dashboard.wait_product("the replica has the keys", DEADLINE, |product| {
        product["groups"][0]["servers"][1]["keys"] == 100
    });
    // A Sentinel does this, and the dashboard would undo each single step.
    dashboard.kill();
    replica.client().command(&["REPLICAOF", "NO", "ONE"]);
    primary.client().command(&["SET", "lost", "1"]);
    primary.client().command(&["REPLICAOF", "127.0.0.1", &replica.addr().port().to_string()]);
    primary.wait_for_writes_of(&replica);
    dashboard = KeywayDashboard::with_failover(dir.path(), None, &[]);
    dashboard.wait_product("the roles are swapped", DEADLINE, |product| {
        product["groups"][0]["servers"][0]["addr"] == json!(replica.addr())
            && flaw(product, "lost_primary").is_none()
    });
    assert!(!dashboard.product().unwrap()["events"].to_string().contains("has returned without"));
    assert_eq!([&primary, &replica].map(keys_of), [100, 100]);
}

#[test]
fn the_certificate_that_a_server_presents_is_watched() {
    let authority = Authority::make();
    let (own, expiring) = (authority.issue("keyway"), authority.expiring());
    let server = RedisServer::options().tls(&expiring).start();
    let dashboard = KeywayDashboard::with_variables(authority.dir(), own.variables("backend_tls"));
    dashboard
        .expect(&json!({"order": "add_servers", "addrs": [format!("rediss://{}", server.addr())]}));
    dashboard.wait_product("it is a warning", DEADLINE, |product| {
        flaw(product, "expiring_certificate").is_some_and(|text| text.contains("expires in 2 days"))
    });
    for (renewed, file) in [(&own.cert, &expiring.cert), (&own.key, &expiring.key)] {
        std::fs::copy(renewed, file).unwrap();
    }
    assert_eq!(
        server.client().text(&["CONFIG", "SET", "tls-cert-file", &expiring.cert]),
        "+OK\r\n"
    );
    dashboard.wait_product("the warning ends", DEADLINE, |product| {
        flaw(product, "expiring_certificate").is_none()
    });
}

#[test]
fn adding_a_server_shows_its_flaws() {
    let primary = RedisServer::options().option("notify-keyspace-events", "Ex").start();
    let small = RedisServer::options().option("maxmemory", "1").start();
    let machine = Machine::new("");
    let _running = machine.serve(&primary.addr().to_string());
    count(&mut machine.client(), 1);
    let text = warnings(&machine, &format!("group add-replica 1 {}", small.addr()));
    assert!(text.contains("notify-keyspace-events xE") && text.contains("maxmemory 0"), "{text}");
}

#[test]
fn a_silent_server_is_not_taken_for_a_fit_one() {
    let [first, mut second] = [(); 2].map(|()| RedisServer::start());
    let machine = Machine::new("failover = 'on'");
    let _running = machine.serve(&format!("{} {}", first.addr(), second.addr()));
    second.kill();
    let unknown = format!("{} does not answer, so it is unknown whether it is fit", second.addr());
    for line in ["durability on", "migrate --slots 0 --to 2"] {
        let text = warnings(&machine, line);
        assert!(text.contains(&unknown), "{line}: {text}");
    }
}

#[test]
fn a_missing_module_is_a_warning() {
    let with_module = RedisServer::options().redis7().with_search().start();
    let plain = RedisServer::options().redis7().start();
    let machine = Machine::new("");
    let _running = machine.serve(&format!("{} {}", with_module.addr(), plain.addr()));
    let lack = format!("{} lacks the module ft", plain.addr());
    assert!(wait_flaw(&machine, "missing_module").contains(&lack));
    assert!(warnings(&machine, "migrate --slots 0 --to 2").contains(&lack));
}

#[test]
fn a_full_cache_gets_no_successor_that_refuses_writes() {
    let limited = || RedisServer::options().option("maxmemory", "8mb");
    let primary = limited().option("maxmemory-policy", "allkeys-lru").start();
    let replica = limited().replica_of(&primary).start();
    let machine = Machine::new("");
    let _running = machine.serve(&primary.addr().to_string());
    let fill = |prefix: &str| {
        let mut client = machine.client();
        for key in 0..1000 {
            assert_eq!(
                client.text(&["SETRANGE", &format!("{prefix}:{key}"), "9999", "x"]),
                ":10000\r\n"
            );
        }
    };
    fill("old");
    let promote = format!("promote {}", replica.addr());
    let refusal = machine.admin(&promote).unwrap_err();
    assert!(refusal.contains("CONFIG SET maxmemory-policy allkeys-lru"), "{refusal}");
    replica.client().command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    machine.admin(&promote).unwrap();
    fill("new");
}

mod smoke {
    use super::*;

    #[test]
    fn a_plan_with_a_wrong_address_changes_nothing() {
        let [first, second, mut dead] = [(); 3].map(|()| RedisServer::start());
        let machine = Machine::new("");
        let _running = machine.serve(&first.addr().to_string());
        dead.kill();
        write_groups(&machine, &[&[&first], &[&second, &dead]]);
        let refusal = machine.admin("apply groups.toml --yes").unwrap_err();
        assert!(refusal.contains(&format!("nothing was changed: {}", dead.addr())), "{refusal}");
        assert!(machine.wait("the product is read", |_| true)["groups"][1].is_null());
    }
}
