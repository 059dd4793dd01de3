//! The servers of a group have different keys, and the remedy or the first choice keeps the side that has them.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use integration::moves::{check_keys, write_keys};
use integration::{DEADLINE, KeywayDashboard, RedisServer};
use serde_json::json;

use crate::scene::cases::{self, Case};
use crate::scene::group::{Group, OLD_KEYS, expect_keys};
use crate::scene::proxy_of;

fn replica_returns_after_a_loss(group: &mut Group<'_>) {
    group.save(1);
    group.servers.iter_mut().for_each(RedisServer::kill);
    group.restart_empty(0);
    group.wait("the empty primary is accepted", |report| {
        report.has("lost_data") && group.is_served()
    });
    group.restart_following(1, group.addrs[0]);
    group.wait_choice(&group.promotion(1));
    assert_eq!(group.report().remedy(), None);
    group.confirm(&group.promotion(1));
    group.wait_primary(1);
    group.expect_old_keys();
}

fn replica_is_behind(group: &mut Group<'_>) {
    group.save(1);
    group.servers[1].kill();
    let keys = Vec::from_iter((0..500).map(|number| group.key(&number.to_string())));
    group.send(0, &keys.iter().fold("MSET".to_owned(), |all, key| format!("{all} {key} {key}")));
    group.save(0);
    group.wait("the replica is missed for long", |report| {
        report.remedy_for("silent_replica").is_some()
    });
    group.servers[0].kill();
    group.restart_following(1, group.addrs[0]);
    let question = group.expect_question(&group.promotion(1));
    assert!(
        question.contains(&format!("has {OLD_KEYS} keys"))
            && question.contains(&format!("had {}", OLD_KEYS + 500)),
        "{question}"
    );
    group.confirm(&group.promotion(1));
    group.servers[0].restart();
    group.wait_choice(&group.promotion(0));
    group.confirm(&group.promotion(0));
    group.wait_primary(0);
    expect_keys(group.client(), &keys);
}

fn replica_was_flushed(group: &mut Group<'_>) {
    ["CONFIG SET replica-read-only no", "FLUSHALL", "CONFIG SET replica-read-only yes"]
        .iter()
        .for_each(|line| group.send(1, line));
    let question = group.expect_question(&group.promotion(1));
    assert!(
        question.contains("has 0 keys") && question.contains(&format!("had {OLD_KEYS}")),
        "{question}"
    );
    assert!(group.drill().contains("NO REPLICA WOULD TAKE OVER"));
    group.dashboard.expect(&group.wait_remedy());
    group.expect_recovery();
}

fn replica_evicts(group: &mut Group<'_>) {
    group
        .send(1, "CONFIG SET replica-ignore-maxmemory no maxmemory-policy allkeys-lru maxmemory 1");
    group.wait("it is a problem", |report| report.has("evicting_replica"));
    group.servers[0].kill();
    let report = group.wait("it does not take over", |report| report.has("dead_primary"));
    assert!(report.mentions("lacks keys of the primary"), "{report:?}");
}

fn primary_is_restored(group: &mut Group<'_>) {
    group.save(0);
    group.send(0, &format!("DEL {}", group.old_keys()[10..].join(" ")));
    group.wait_replicated(0);
    group
        .dashboard
        .expect(&json!({"order": "expect_restore", "group": group.id, "is_expected": true}));
    group.servers[0].kill();
    group.wait("no replica takes over", |report| {
        report.has("dead_primary") && report.mentions("an operator restores it")
    });
    assert_eq!(group.report().remedy(), None);
    group.expect_question(&group.promotion(1));
    group.servers[0].restart();
    let order = json!({"order": "synchronize", "addr": group.addr(1)});
    group.wait_choice(&order);
    assert!(group.expect_question(&order).contains("has 10 keys"));
    group.confirm(&order);
    group.expect_recovery();
    assert!(group.report().failovers.is_empty());
}

#[test]
fn the_first_remedy_keeps_the_keys() {
    cases::run(
        &[],
        vec![
            Case::new("late replica", replica_returns_after_a_loss),
            Case::new("old replica", replica_is_behind),
            Case::new("restore", primary_is_restored),
            Case::new("flushed replica", replica_was_flushed),
            Case::new("evicting replica", replica_evicts),
        ],
    );
}

mod smoke {
    use super::*;

    #[test]
    fn a_backup_is_checked_against_the_keys() {
        let (servers, dirs) =
            ([(); 3].map(|()| RedisServer::start()), [(); 2].map(|()| cases::folder_in_memory()));
        let slots = |range: std::ops::Range<u16>, group: u16| {
            Vec::from_iter(range.map(|slot| (slot, group)))
        };
        let backup: serde_json::Value = {
            let dashboard = KeywayDashboard::in_directory(dirs[0].path());
            dashboard.add_servers(&[servers[0].addr(), servers[1].addr()]);
            let backup = dashboard.expect(&json!({"order": "backup"}));
            dashboard.add_servers(&[servers[2].addr()]);
            dashboard.expect(&json!({"order": "assign", "slots": ([slots(0..100, 2), slots(900..1024, 3)].concat())}));
            write_keys(&mut proxy_of(&dashboard).client(), 20_000, 10);
            serde_json::from_str(backup.as_str().expect("a text")).expect("a backup")
        };
        let dashboard = KeywayDashboard::in_directory(dirs[1].path());
        let refusal = dashboard
            .order(&json!({"order": "restore", "backup": backup}))
            .expect_err("keys would be hidden");
        assert!(
            refusal.contains("slots 0-99 are in group 2")
                && refusal.contains("900-1023 have no keys"),
            "{refusal}"
        );
        dashboard.expect(&json!({"order": "restore", "backup": backup, "by_keys": true}));
        dashboard.wait_product("unknown slots are offline", DEADLINE, |product| {
            product["offline"] == "900-1023" && product["details"][0]["remedy"].is_null()
        });
        dashboard.expect(&json!({"order": "create_group", "group": 3}));
        dashboard.expect(
            &json!({"order": "add_server", "group": 3, "addr": servers[2].addr().to_string()}),
        );
        dashboard.expect(&json!({"order": "assign", "slots": slots(900..1024, 3)}));
        check_keys(&mut proxy_of(&dashboard).client(), 20_000, 10);
    }
}
