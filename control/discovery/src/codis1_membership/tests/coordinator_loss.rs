//! Members that keep serving without a coordinator, and nodes that differ from routes.

use std::time::Duration;

use config::Topology;
use coordinator::codis1::{ActionEvent, ProxyState, ServerType, SlotStatus};

use super::world::{SESSION_TIMEOUT, World, group, run, run_serving, slot_node};
use crate::coordination::MembershipState;

/// Enough time for two comparisons of nodes and routes.
const COMPARED: Duration = Duration::from_secs(60);

fn has_lease(world: &World) -> bool {
    let now_us = world.shared.started.elapsed().as_micros();
    !world.shared.lease.is_over(u64::try_from(now_us).unwrap())
}

async fn has_alarm(world: &World, parts: &[&str]) -> bool {
    let alarms = world.report().alarms;
    alarms.iter().any(|alarm| parts.iter().all(|part| alarm.text.contains(part)))
}

#[test]
fn requests_are_served_during_a_long_outage_of_the_coordinator() {
    run_serving(async |world: World| {
        world.go_online().await;
        world.store.freeze();
        world.pass(SESSION_TIMEOUT * 10).await;
        assert!(has_lease(&world) && !world.slot(0).await.is_locked);
        let report = world.report();
        assert_eq!(report.membership, MembershipState::Online, "it serves clients");
        assert!(has_alarm(&world, &["with the last known routes"]).await);
        world.store.thaw();
        let is_back = async || world.own().await.is_some_and(|own| own.start_at != "start 0");
        world.until("registered again", is_back).await;
        assert_eq!(world.own().await.unwrap().state, ProxyState::Online);
        world.order(ActionEvent::GroupChanged(group(1))).await;
        assert_eq!(world.report().alarm_count, 0);
        assert!(has_lease(&world));
    });
}

#[test]
fn after_an_outage_only_slots_with_actions_change() {
    run_serving(async |world: World| {
        world.go_online().await;
        world.store.freeze();
        world.pass(SESSION_TIMEOUT * 2).await;
        world.store.thaw();
        // One change was published to other proxies. The other one failed because of this proxy's fence.
        world.set_slot(7, SlotStatus::Online, 2, -1).await;
        world.set_slot(8, SlotStatus::Online, 2, -1).await;
        let event = ActionEvent::SlotChanged(slot_node(7, SlotStatus::Online, 2, -1));
        world.publish(event, vec!["p2".to_owned()]).await;
        world.until("followed", async || world.primary(7).await == "b:1").await;
        let differs = async || has_alarm(&world, &["slots 8:", "`a:1`", "`b:1`"]).await;
        world.until("alarm", differs).await;
        assert_eq!(world.primary(8).await, "a:1", "the same as the other proxies");
        world.order(ActionEvent::SlotChanged(slot_node(8, SlotStatus::Online, 2, -1))).await;
        assert_eq!(world.primary(8).await, "b:1");
        world.until("no alarm", async || !differs().await).await;
    });
}

#[test]
fn a_proxy_whose_node_was_deleted_stops_serving() {
    run_serving(async |world: World| {
        world.go_online().await;
        world.dashboard.delete(&world.paths.proxy("p1").unwrap(), None).await.unwrap();
        world.until("locked", async || world.slot(9).await.is_locked).await;
        world.until_is(MembershipState::Waiting).await;
        assert!(!has_lease(&world));
    });
}

#[test]
fn nodes_that_changed_without_an_action_raise_an_alarm_with_both_addresses() {
    run(Topology::Codis1, async |world: World| {
        world.go_online().await;
        // A promotion that failed because of a fence: it was written but not published.
        world.set_server(1, "a:1", ServerType::Offline).await;
        world.set_server(1, "c:1", ServerType::Primary).await;
        world.pass(COMPARED).await;
        let parts = ["slots 0-1023:", "requests go to `a:1`", "the nodes say `c:1`"];
        assert!(has_alarm(&world, &parts).await, "{:?}", world.report());
        assert_eq!(world.primary(0).await, "a:1");
        world.order(ActionEvent::GroupChanged(group(1))).await;
        assert_eq!(world.primary(0).await, "c:1");
        world.pass(COMPARED).await;
        assert_eq!(world.report().alarm_count, 0);
    });
}

#[test]
fn nodes_that_change_shortly_before_their_action_raise_no_alarm() {
    run(Topology::Codis1, async |world: World| {
        world.go_online().await;
        for round in 0..20 {
            let group = 1 + round % 2;
            world.set_slot(7, SlotStatus::Online, group, -1).await;
            world.pass(Duration::from_secs(5)).await;
            assert_eq!(world.report().alarm_count, 0);
            world
                .order(ActionEvent::SlotChanged(slot_node(7, SlotStatus::Online, group, -1)))
                .await;
        }
    });
}
