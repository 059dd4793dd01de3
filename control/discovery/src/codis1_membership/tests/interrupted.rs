//! Operations of a dashboard that are interrupted, because a proxy dies or has a fence.

use std::time::Duration;

use config::Topology;
use coordinator::codis1::{Action, ActionEvent, Paths, Proxy, ProxyState, SlotStatus, Stored as _};
use coordinator::{Coordinator, Lifetime, Permissions};

use super::world::{DEAD, World, run, run_after, slot_node};
use std::sync::Arc;

/// The shortest time that dashboards wait for an answer.
const CONFIRM_LIMIT: Duration = Duration::from_secs(10);

/// Longer than requests wait because of an announcement.
const LONG: Duration = Duration::from_secs(30);

/// The predecessor of the member, which was online.
fn dead_process() -> Proxy {
    Proxy {
        id: "p1".to_owned(),
        addr: "vm:1".to_owned(),
        pid: DEAD,
        start_at: "before".to_owned(),
        state: ProxyState::Online,
        ..Proxy::default()
    }
}

/// Publishes an action for the predecessor, before the member starts.
async fn publish_before(
    dashboard: &Arc<dyn Coordinator>,
    paths: &Paths,
    name: &str,
    event: ActionEvent,
) {
    dashboard.create_directory(&paths.response(name).unwrap()).await.unwrap();
    let receivers = vec![String::from_utf8(dead_process().encode()).unwrap()];
    let action = Action { event, desc: String::new(), ts: "1".to_owned(), receivers };
    let path = paths.action(name).unwrap();
    dashboard
        .create(&path, action.encode(), Lifetime::Persistent, Permissions::File)
        .await
        .unwrap();
}

#[test]
fn a_process_answers_actions_for_its_dead_predecessor() {
    let moved = || ActionEvent::SlotChanged(slot_node(7, SlotStatus::Online, 2, -1));
    let before = async |dashboard: &Arc<dyn Coordinator>, paths: &Paths| {
        dashboard.create_directory(&paths.proxies()).await.unwrap();
        let node = paths.proxy("p1").unwrap();
        let data = dead_process().encode();
        dashboard.create(&node, data, Lifetime::Session, Permissions::File).await.unwrap();
        publish_before(dashboard, paths, "0000000040", moved()).await;
    };
    run_after(before, async |world: World| {
        world.set_slot(7, SlotStatus::Online, 2, -1).await;
        let began = tokio::time::Instant::now();
        world.until("answer", async || world.is_answered("0000000040").await).await;
        assert!(began.elapsed() < CONFIRM_LIMIT, "{:?}", began.elapsed());
        // The new process registers as online: otherwise its fence would stop the dashboard.
        assert_eq!(world.own().await.unwrap().state, ProxyState::Online);
        assert_eq!(world.primary(7).await, "b:1", "no answer before the slot is filled");
        // The dashboard had listed the proxies before the dead one was replaced.
        publish_before(&world.dashboard, &world.paths, "0000000042", moved()).await;
        world.until("answer", async || world.is_answered("0000000042").await).await;
    });
}

#[test]
fn an_offline_process_answers_for_a_predecessor_without_a_node() {
    let before = async |dashboard: &Arc<dyn Coordinator>, paths: &Paths| {
        let announced = ActionEvent::SlotPreMigrate(slot_node(7, SlotStatus::Online, 1, -1));
        publish_before(dashboard, paths, "0000000040", announced).await;
    };
    run_after(before, async |world: World| {
        world.until("answer", async || world.is_answered("0000000040").await).await;
        assert_eq!(world.own().await.unwrap().state, ProxyState::Offline);
        // The answer was that no request goes to the source until the migration has begun.
        world.go_online().await;
        assert!(world.slot(7).await.is_locked);
        assert!(!world.slot(8).await.is_locked);
    });
}

#[test]
fn a_migration_without_an_action_is_not_followed() {
    for topology in [Topology::Codis1, Topology::Codis2, Topology::Reborn] {
        run(topology, async |world: World| {
            world.go_online().await;
            world.order(ActionEvent::SlotPreMigrate(slot_node(7, SlotStatus::Online, 1, -1))).await;
            // The dashboard writes the node, but a fence prevents the action.
            world.set_slot(7, SlotStatus::Migrate, 2, 1).await;
            world.pass(LONG).await;
            let slot = world.slot(7).await;
            assert_eq!(slot.primary.unwrap().to_string(), "a:1", "the same as all other proxies");
            assert!(slot.source.is_none() && !slot.is_locked);
            world.order(ActionEvent::SlotMigrate(slot_node(7, SlotStatus::Migrate, 2, 1))).await;
            let slot = world.slot(7).await;
            assert_eq!(slot.source.unwrap().addr.to_string(), "a:1");
        });
    }
}

#[test]
fn requests_keep_waiting_until_the_migration_is_announced() {
    run(Topology::Codis2, async |world: World| {
        world.go_online().await;
        world.set_slot(7, SlotStatus::PreMigrate, 1, -1).await;
        world.order(ActionEvent::SlotPreMigrate(slot_node(7, SlotStatus::PreMigrate, 1, -1))).await;
        world.set_slot(7, SlotStatus::Migrate, 2, 1).await;
        world.pass(LONG).await;
        let slot = world.slot(7).await;
        assert!(slot.is_locked && slot.source.is_none(), "proxies of Codis 2.0 wait as well");
        world.order(ActionEvent::SlotMigrate(slot_node(7, SlotStatus::Migrate, 2, 1))).await;
        assert!(!world.slot(7).await.is_locked);
    });
}

#[test]
fn a_proxy_that_goes_online_follows_the_last_actions() {
    let others = || vec!["p2".to_owned()];
    run(Topology::Codis2, async move |world: World| {
        let (online, migrating) = (SlotStatus::Online, SlotStatus::Migrate);
        let announced = |slot| ActionEvent::SlotPreMigrate(slot_node(slot, online, 1, -1));
        world.publish(announced(7), others()).await;
        world.publish(announced(8), others()).await;
        world.publish(ActionEvent::SlotMigrate(slot_node(8, migrating, 2, 1)), others()).await;
        for slot in [7, 8, 9] {
            world.set_slot(slot, migrating, 2, 1).await;
        }
        world.go_online().await;
        let slot = world.slot(7).await;
        assert_eq!((slot.primary.unwrap().to_string(), slot.source), ("a:1".to_owned(), None));
        for slot in [8, 9] {
            assert!(world.slot(slot).await.is_migrating(), "{slot}");
        }
        world.order(ActionEvent::SlotMigrate(slot_node(7, migrating, 2, 1))).await;
        assert!(world.slot(7).await.is_migrating());
    });
}

#[test]
fn a_node_that_contains_another_slot_changes_no_route() {
    run(Topology::Codis1, async |world: World| {
        world.go_online().await;
        let path = world.paths.slot(routing::SlotId::new(579).unwrap());
        world.put(&path, slot_node(1, SlotStatus::Online, 2, -1).encode()).await;
        let event = ActionEvent::SlotChanged(slot_node(579, SlotStatus::Online, 2, -1));
        let action = world.publish(event, world.me().await).await;
        let has_alarm = async || {
            let alarms = world.report().alarms;
            alarms.iter().any(|alarm| alarm.text.contains("slots 579: the node holds slot 1"))
        };
        world.until("alarm", has_alarm).await;
        assert_eq!(world.primary(579).await, "a:1");
        assert_eq!(world.primary(1).await, "a:1");
        assert!(!world.is_answered(&action).await);
    });
}
