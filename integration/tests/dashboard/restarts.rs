//! A primary is killed, and restarts empty or from an old snapshot.
//!
//! Replication is asynchronous, so it is killed when its replica has all writes. The client continues at once: a
//! write that the restarted process acknowledges must not be lost either.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::time::Duration;

use integration::counter::CountingClient;
use integration::wait::let_pass;
use integration::{DEADLINE, KeywayDashboard, RedisServer};
use serde_json::json;

use crate::joining::has_problem;
use crate::scene::cases::{self, ADVISE, Case, OFF, WIPE_TIME};
use crate::scene::group::{Group, OLD_KEYS, expect_keys};

/// Times until the restart in milliseconds: before, during and after a failover, which begins after five seconds.
const DELAYS_MS: [u64; 7] = [0, 2000, 4700, 5200, 5700, 7000, 20_000];

/// The same for a second death, within `failover_pause`.
const SECOND_DELAYS_MS: [u64; 2] = [0, 9000];

/// What a server finds at its restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disk {
    Empty,
    OldSnapshot,
    AppendOnlyFile,
}

/// Kills a primary while a client writes, and restarts it after a delay.
fn restart(
    group: &mut Group<'_>,
    writer: &CountingClient,
    primary: usize,
    disk: Disk,
    delay_ms: u64,
) {
    match disk {
        Disk::OldSnapshot => group.save(primary),
        Disk::Empty | Disk::AppendOnlyFile => group.servers[primary].delete_snapshot(),
    }
    writer.wait_more(10);
    writer.while_idle(|| {
        group.wait_replicated(primary);
        group.servers[primary].kill();
    });
    let_pass(Duration::from_millis(delay_ms));
    group.servers[primary].restart();
}

fn loses_no_key(group: &mut Group<'_>, primary: usize, disk: Disk, delay_ms: u64) {
    assert!(!group.report().has("fast_sync"), "the default settings are safe");
    let writer = group.writer();
    writer.run(|| {
        restart(group, &writer, primary, disk, delay_ms);
        if disk != Disk::AppendOnlyFile {
            group.wait_primary(1 - primary);
        }
        writer.wait_more(10);
    });
    group.expect_recovery();
    expect_keys(group.client(), &writer.new_keys());
    assert_eq!(group.metric("keyway_product_restart_lost_keys").unwrap_or(0), 0);
}

fn loses_no_key_within_the_pause(group: &mut Group<'_>, disk: Disk, delay_ms: u64) {
    group.servers[0].kill();
    group.wait_primary(1);
    group.restart_empty(0);
    group.wait_healthy();
    loses_no_key(group, 1, disk, delay_ms);
}

/// Only the primary hears from the replica, for longer than the dashboard waits for a replica without durable writes.
fn restart_beside_silent_replica(group: &mut Group<'_>) {
    group.gates[1].freeze();
    group.restart_empty(0);
    let_pass(Duration::from_secs(10) + WIPE_TIME);
    group.expect_old_keys_on(1);
    group.gates[1].pass();
}

/// Restarts the primary, and checks that the replica keeps everything. Returns the keys from before the restart.
fn replica_keeps_its_keys(group: &mut Group<'_>, disk: Disk, delay_ms: u64) -> Vec<String> {
    if disk == Disk::OldSnapshot {
        group.save(0);
    }
    let writer = group.writer();
    writer.run(|| writer.wait_more(10));
    group.wait_replicated(0);
    group.servers[0].kill();
    let_pass(Duration::from_millis(delay_ms));
    group.servers[0].restart();
    let_pass(WIPE_TIME);
    let keys = [group.old_keys(), writer.new_keys()].concat();
    expect_keys(group.servers[1].client(), &keys);
    let report =
        group.wait("a problem names the replica", |report| report.mentions(&group.addr(1)));
    assert_eq!(report.servers[0]["addr"], group.addr(0), "only the operator decides");
    keys
}

fn operator_keeps_the_old_keys(group: &mut Group<'_>, disk: Disk, delay_ms: u64) {
    let keys = replica_keeps_its_keys(group, disk, delay_ms);
    assert_eq!(group.wait_remedy(), group.promotion(1));
    assert_eq!(group.client().text(&["SET", &group.key("later"), "value"]), "+OK\r\n");
    // Either side has acknowledged writes now.
    group.wait_choice(&group.promotion(1));
    let question = group.expect_question(&group.promotion(1));
    assert!(question.contains(&group.addr(0)), "it names the server that loses writes: {question}");
    group.confirm(&group.promotion(1));
    group.wait_primary(1);
    expect_keys(group.client(), &keys);
}

fn operator_drops_the_old_keys(group: &mut Group<'_>) {
    let keys = replica_keeps_its_keys(group, Disk::Empty, 0);
    group.servers[0].configure("repl-diskless-sync-delay", "0");
    let order = json!({"order": "synchronize", "addr": group.addr(1)});
    let question = group.expect_question(&order);
    assert!(question.contains(&format!("{} keys", keys.len())), "{question}");
    group.confirm(&order);
    group.wait("the replica follows the restarted primary", |report| {
        report.servers[1]["keys"] == 0 && report.servers[1]["lag"].is_u64()
    });
}

/// Both restart from their append-only files, with the same number of keys. That of the replica has one more write.
fn replica_keeps_its_newer_file(group: &mut Group<'_>) {
    let key = &group.old_keys()[0];
    group.servers[0].kill();
    group.servers[1].configure("replica-read-only", "no");
    assert_eq!(group.servers[1].client().text(&["SET", key, "newer"]), "+OK\r\n");
    group.restart_following(1, group.addrs[0]);
    group.servers[0].restart();
    group.wait("the replica is kept", |report| report.has("only_copy") && group.is_served());
    let_pass(WIPE_TIME);
    assert_eq!(group.servers[1].client().text(&["GET", key]), "$5\r\nnewer\r\n");
    let order = json!({"order": "synchronize", "addr": group.addr(1)});
    group.wait_choice(&order);
    group.expect_question(&order);
    group.servers[0].configure("repl-diskless-sync-delay", "0");
    group.confirm(&order);
    group.expect_recovery();
}

fn loss_is_reported(group: &mut Group<'_>) {
    group.servers.iter_mut().for_each(RedisServer::kill);
    (0..group.servers.len()).for_each(|server| group.restart_empty(server));
    group.wait("the loss is a problem", |report| report.has("lost_data"));
    assert_eq!(group.metric("keyway_product_restart_lost_keys"), Some(OLD_KEYS));
    // The problem is shown at once, the event when the loss has been stored.
    let amount = format!("{OLD_KEYS} keys");
    group.wait("the loss is an event", |_| group.events().iter().any(|one| one.contains(&amount)));
    group.wait("clients are served", |_| group.is_served());
}

fn risk_is_reported(group: &mut Group<'_>, name: &str, value: &str) {
    group.servers[0].configure(name, value);
    let report = group.wait("there is a warning", |report| report.has("fast_sync"));
    assert!(report.mentions(name) && report.problems.is_empty(), "{report:?}");
}

#[test]
fn no_slot_migrates_from_a_primary_that_has_lost_its_keys() {
    let (dir, patience) = (cases::folder_in_memory(), Duration::from_secs(40));
    let mut source = RedisServer::options().option("repl-diskless-sync-delay", "5").start();
    let (replica, target) =
        (RedisServer::options().replica_of(&source).start(), RedisServer::start());
    for key in 0..100 {
        assert_eq!(source.client().text(&["SET", &format!("key{key}"), "value"]), "+OK\r\n");
    }
    replica.wait_for_writes_of(&source);
    let dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.add_servers(&[source.addr()]);
    dashboard.add_servers(&[target.addr()]);
    dashboard.wait_product("the replica follows", patience, |product| {
        product["groups"][0]["servers"][1]["lag"].is_u64()
    });
    source.kill();
    source.delete_snapshot();
    source.restart();
    dashboard.wait_product("the restart is found", patience, |product| {
        has_problem(product, "lost_primary")
    });
    dashboard.expect(&json!({"order": "drain_group", "group": 1}));
    dashboard.wait_product("the migration waits", patience, |product| {
        product["migrations"][0]["error"]
            .as_str()
            .is_some_and(|error| error.contains("may not have the data of group 1"))
    });
    dashboard.expect(&json!({"order": "promote", "group": 1, "addr": replica.addr().to_string()}));
    dashboard
        .wait_product("the group is drained", patience, |product| product["groups"][0]["id"] == 2);
    assert_eq!(target.client().text(&["DBSIZE"]), ":100\r\n");
}

fn restart_with_all_data() -> Case {
    Case::new("with all data", |group| loses_no_key(group, 0, Disk::AppendOnlyFile, 0))
        .option("appendonly", "yes")
}

fn restart_after(disk: Disk, delay_ms: u64) -> Case {
    let name = format!("{disk:?} after {delay_ms} ms");
    Case::new(&name, move |group| loses_no_key(group, 0, disk, delay_ms))
}

fn second_restart_after(disk: Disk, delay_ms: u64) -> Case {
    let name = format!("{disk:?} after {delay_ms} ms, within the pause");
    Case::new(&name, move |group| loses_no_key_within_the_pause(group, disk, delay_ms))
}

/// Each product has a few cases. An unoptimized dashboard would need a whole core for all their failovers,
/// and on a busy machine it could not park the replicas in time.
#[test]
fn no_key_is_lost_whenever_a_primary_restarts() {
    const CASES_PER_PRODUCT: usize = 5;
    let mut all = vec![restart_with_all_data()];
    for disk in [Disk::Empty, Disk::OldSnapshot] {
        all.extend(DELAYS_MS.map(|delay_ms| restart_after(disk, delay_ms)));
        all.extend(SECOND_DELAYS_MS.map(|delay_ms| second_restart_after(disk, delay_ms)));
    }
    std::thread::scope(|scope| {
        while !all.is_empty() {
            let part = all.split_off(all.len().saturating_sub(CASES_PER_PRODUCT));
            scope.spawn(|| cases::run(&[], part));
        }
    });
}

mod smoke {
    use super::*;

    /// Each disk, and a restart before, during and after a failover. The test with the same name above has all
    /// combinations, which keep more than one core busy.
    #[test]
    fn no_key_is_lost_whenever_a_primary_restarts() {
        let examples = vec![
            restart_with_all_data(),
            restart_after(Disk::Empty, 0),
            restart_after(Disk::OldSnapshot, 5200),
            restart_after(Disk::Empty, 7000),
            second_restart_after(Disk::OldSnapshot, 0),
        ];
        cases::run(&[], examples);
    }

    #[test]
    fn a_replica_keeps_its_keys_while_the_dashboard_cannot_park_it() {
        let durable = Case::new("durable", |group| {
            group.dashboard.expect(&json!({"order": "set_durability", "mode": "on"}));
            group.dashboard.wait_product("the replica is in sync", DEADLINE, |product| {
                product["in_sync"].to_string().contains(&group.addr(1))
            });
            restart_beside_silent_replica(group);
            group.wait_primary(1);
            group.expect_recovery();
        });
        let plain = Case::new("not durable", |group| {
            restart_beside_silent_replica(group);
            group.wait("the replica is kept", |report| report.has("only_copy"));
            group.expect_old_keys_on(1);
        });
        std::thread::scope(|scope| {
            scope.spawn(|| cases::run(&[], vec![durable.with_gates()]));
            cases::run(&[], vec![plain.with_gates()]);
        });
    }
}

mod slow {
    use super::*;

    #[test]
    fn without_failovers_a_replica_keeps_the_keys_and_losses_are_reported() {
        let all = vec![
            Case::new("empty", |group| operator_keeps_the_old_keys(group, Disk::Empty, 0)),
            Case::new("snapshot", |group| operator_keeps_the_old_keys(group, Disk::OldSnapshot, 0)),
            Case::new("after its death", |group| {
                operator_keeps_the_old_keys(group, Disk::Empty, 6500);
            }),
            Case::new("the loss is accepted", operator_drops_the_old_keys),
            Case::new("both have files", replica_keeps_its_newer_file)
                .option("appendonly", "yes")
                .option("appendfsync", "no"),
            Case::new("all servers restart", loss_is_reported),
            Case::new("no replica", loss_is_reported).servers(vec![RedisServer::options()]),
            Case::new("not diskless", |group| risk_is_reported(group, "repl-diskless-sync", "no")),
            Case::new("no delay", |group| risk_is_reported(group, "repl-diskless-sync-delay", "0")),
        ];
        let unwatched =
            Case::new("off", |group| operator_keeps_the_old_keys(group, Disk::Empty, 0));
        std::thread::scope(|scope| {
            scope.spawn(|| cases::run(&[OFF], vec![unwatched]));
            cases::run(&[ADVISE], all);
        });
    }
}
