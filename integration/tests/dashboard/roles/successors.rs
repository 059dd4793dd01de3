//! Which replica takes over from a dead primary, what ends a failover that cannot complete, and the reported loss.

use std::time::Duration;

use integration::wait::let_pass;
use integration::{DEADLINE, KeywayDashboard, RedisServer};
use serde_json::json;
use tempfile::TempDir;

use crate::scene::cases::{self, Case, HASTY, wait_connected};
use crate::scene::group::Group;
use crate::scene::proxy_of;

/// Longer than the time limit of the dashboard for a reply.
const STALL: Duration = Duration::from_secs(3);

/// A replica that is 10 seconds behind does not take over.
const TOO_FAR_BEHIND: Duration = Duration::from_secs(13);

/// Enough for a failover with [`HASTY`], or for an unwanted synchronization to begin.
const FAILOVER_TIME: Duration = Duration::from_secs(4);

const UNREPLICATED_BYTES: usize = 5000;

/// A new member has the data of another group, with a higher offset, until its synchronization begins.
fn new_member_has_another_history(group: &mut Group<'_>) {
    let new = RedisServer::options().replica_of(group.other).start();
    group.other.client().command(&["PUBLISH", "offset", &"x".repeat(100_000)]);
    new.wait_for_writes_of(group.other);
    group.servers[0].configure("repl-diskless-sync-delay", "60");
    group.confirm(
        &json!({"order": "add_replica", "group": group.id, "addr": new.addr().to_string()}),
    );
    let port = Some(group.addrs[0].port().to_string());
    group.wait("it waits for the data", |_| new.info("replication", "master_port") == port);
    group.servers[0].kill();
    group.wait_primary(1);
    group.expect_old_keys();
}

fn replica_follows_another_group(group: &mut Group<'_>) {
    group.servers[0].kill();
    group.restart_following(1, group.other.addr());
    group.wait_primary(2);
    group.expect_old_keys();
}

/// The primary is dead and has a snapshot. Its replica has restarted empty.
fn lose_both(group: &mut Group<'_>) {
    group.save(0);
    group.servers[0].kill();
    group.restart_empty(1);
    let_pass(FAILOVER_TIME);
    group.wait_choice(&group.promotion(1));
    let report = group.report();
    assert_eq!(report.servers[0]["addr"], group.addr(0), "an empty server does not take over");
    let question = group.expect_question(&group.promotion(1));
    assert!(question.contains("empty group"), "{question}");
}

fn primary_returns_to_an_empty_replica(group: &mut Group<'_>) {
    lose_both(group);
    group.servers[0].restart();
    group.expect_recovery();
}

fn primary_returns_with_the_only_copy(group: &mut Group<'_>) {
    lose_both(group);
    group.servers[1].configure("repl-diskless-sync-delay", "0");
    group.confirm(&group.promotion(1));
    group.wait_primary(1);
    group.servers[0].restart();
    group.wait("the only copy is a problem", |report| report.has("only_copy"));
    let_pass(FAILOVER_TIME);
    group.expect_old_keys_on(0);
}

/// The replica receives nothing, but reports that it is connected.
fn replica_is_far_behind(group: &mut Group<'_>) {
    group.gates[0].hold_replies("REPLCONF");
    group.writer().run(|| let_pass(TOO_FAR_BEHIND));
    wait_connected(&group.servers[1]);
    group.wait("a problem names the replica", |report| report.mentions(&group.addr(1)));
    group.gates[0].cut();
    group.servers[0].kill();
    let_pass(FAILOVER_TIME);
    group.wait_choice(&group.promotion(1));
    assert_eq!(group.report().servers[0]["addr"], group.addr(0));
    group.confirm(&group.promotion(1));
    group.wait_primary(1);
    group.expect_old_keys();
    let loss = &group.report().failovers[0];
    assert!(loss["lost_ms"].as_u64() > Some(9000), "{loss}");
}

fn reply_to_the_promotion_is_late(group: &mut Group<'_>) {
    group.gates[1].hold_replies("\r\nONE\r\n");
    group.servers[0].kill();
    group.wait("the replica has executed the command", |_| {
        group.servers[1].info("replication", "role").as_deref() == Some("master")
    });
    let_pass(STALL);
    group.gates[1].pass();
    group.wait_primary(1);
    group.expect_old_keys();
}

/// As after a power failure. The new process has never been connected to its primary.
fn only_the_replica_restarts(group: &mut Group<'_>) {
    group.wait("the append-only file is complete", |_| {
        ["aof_rewrite_in_progress", "aof_rewrite_scheduled"]
            .iter()
            .all(|field| group.servers[1].info("persistence", field).as_deref() == Some("0"))
    });
    group.servers.iter_mut().for_each(RedisServer::kill);
    group.restart_following(1, group.addrs[0]);
    let (promotion, replica) = (group.promotion(1), group.addr(1));
    let report = group.wait("the replica is the primary, or a problem names it", |report| {
        report.servers[0]["addr"] == replica || report.choices().contains(&promotion)
    });
    if report.servers[0]["addr"] != replica {
        group.confirm(&promotion);
    }
    group.wait_primary(1);
    group.expect_old_keys();
}

/// A client in its part of the network still writes to the primary.
fn primary_is_cut_off(group: &mut Group<'_>) {
    group.gates[0].cut();
    let write = ["SET", &group.key("lost"), &"x".repeat(UNREPLICATED_BYTES)];
    assert_eq!(group.servers[0].client().text(&write), "+OK\r\n");
    group.wait_primary(1);
    let report = group.wait("the failover is reported", |report| !report.failovers.is_empty());
    assert_eq!(report.failovers[0]["is_loss_unknown"], true, "{report:?}");
    assert_ne!(group.metric("keyway_product_failover_lost_bytes"), Some(0));
    let events = group.events();
    assert!(events.iter().all(|event| !event.contains(" 0 bytes")), "{events:?}");
    // The first replies after its return are late.
    group.gates[0].pass();
    group.gates[0].freeze();
    let_pass(STALL);
    group.gates[0].pass();
    group.wait("the amount is known", |report| report.failovers[0]["is_loss_unknown"] == false);
    let bytes = group.metric("keyway_product_failover_lost_bytes").unwrap_or_default();
    assert!((UNREPLICATED_BYTES..UNREPLICATED_BYTES + 500).contains(&bytes), "{bytes} bytes");
}

fn only_the_dashboard_gets_no_reply(group: &mut Group<'_>) {
    group.gates[0].hold_replies("INFO\r\n$3\r\nall");
    group.wait("a problem names the primary", |report| report.mentions(&group.addr(0)));
    let_pass(FAILOVER_TIME);
    let report = group.report();
    assert!(group.is_served() && !report.mentions("not served"), "{report:?}");
    assert_eq!(report.servers[0]["addr"], group.addr(0));
    group.gates[0].pass();
    group.expect_recovery();
}

mod slow {
    use super::*;

    #[test]
    fn only_the_right_replica_takes_over_and_the_loss_is_true() {
        let three = vec![RedisServer::options(); 3];
        let all = vec![
            Case::new("a new member has another history", new_member_has_another_history),
            Case::new("a replica follows another group", replica_follows_another_group)
                .servers(three),
            Case::new("the replica is empty", primary_returns_to_an_empty_replica),
            Case::new("the empty replica is promoted", primary_returns_with_the_only_copy),
            Case::new("the replica is far behind", replica_is_far_behind).with_gates(),
            Case::new("a reply is late", reply_to_the_promotion_is_late).with_gates(),
            Case::new("power failure", only_the_replica_restarts).option("appendonly", "yes"),
            Case::new("the primary is cut off", primary_is_cut_off).with_gates(),
            Case::new("the dashboard is cut off", only_the_dashboard_gets_no_reply).with_gates(),
        ];
        cases::run(&[HASTY], all);
    }

    #[test]
    fn a_dashboard_that_notices_a_death_late_still_replaces_the_primary() {
        let dir = TempDir::new().expect("make a folder");
        let mut primary = RedisServer::start();
        let replica = RedisServer::options().replica_of(&primary).start();
        let mut dashboard = KeywayDashboard::with_failover(dir.path(), None, &[HASTY]);
        let mut proxy = proxy_of(&dashboard);
        dashboard.add_servers(&[primary.addr()]);
        assert_eq!(proxy.client().text(&["SET", "key", "value"]), "+OK\r\n");
        dashboard.wait_product("the replica has the key", DEADLINE, |product| {
            product["groups"][0]["servers"][1]["keys"] == 1
        });
        primary.kill();
        for _ in 0..4 {
            dashboard.freeze();
            let_pass(STALL);
            dashboard.thaw();
            let_pass(Duration::from_millis(500));
        }
        dashboard.wait_product("the replica is the primary", DEADLINE, |product| {
            let group = &product["groups"][0];
            group["servers"][0]["addr"] == replica.addr().to_string()
                && group["is_promoting"] == false
        });
        assert_eq!(proxy.client().text(&["GET", "key"]), "$5\r\nvalue\r\n");
        proxy.kill();
    }
}
