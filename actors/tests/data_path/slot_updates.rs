//! The slot updates of a dashboard, while a request is in flight.

use std::sync::Arc;
use std::time::Duration;

use actix::Actor;
use actors::server_state::primary_losses::PrimaryLosses;
use actors::supervisor::QueryRouter;
use actors::topology::{AddRouter, FillError, TopologyActor, UpdateSlots};
use config::Config;
use routing::SlotAssignment;
use slog::{Discard, Logger, o};

use crate::fixture::{Fixture, key, request, run};

/// Method: the first backend does not answer. The limit of the actor is above the deadline of the test.
#[test]
fn an_update_only_waits_for_the_slots_that_change_and_gives_up_after_its_time() {
    run(async {
        let fixture = Fixture::start(2, Config::default()).await;
        let (table, log) = (&fixture.table, Logger::root(Discard, o!()));
        let topology = TopologyActor::new(table.clone(), Duration::from_hours(1), log).start();
        let router = fixture.supervisor.send(QueryRouter).await.unwrap().unwrap();
        topology.send(AddRouter(router)).await.unwrap();
        let keys = [key(0, 2, 0), key(1, 2, 0)];
        let [slow, other] = keys.each_ref().map(|key| routing::slot_of(key.as_bytes()));
        let update = |locked: &[_], give_up_after| {
            let changes = table.assignments().map(|(slot, was)| {
                (slot, SlotAssignment { is_locked: locked.contains(&slot), ..was.clone() })
            });
            topology.send(UpdateSlots {
                changes: changes.collect(),
                give_up_after,
                losses: Arc::default(),
            })
        };
        let [get, other_get] = keys.each_ref().map(|key| request(&["GET", key]));
        let mut client = fixture.client().await;
        client.send(&get).await;
        let mut backend = fixture.backend(0).await;
        backend.expect(&get).await;

        for locked in [&[other][..], &[]] {
            update(locked, None).await.unwrap().unwrap();
        }
        let limit = Duration::from_millis(50);
        let held = update(&[slow, other], Some(limit)).await.unwrap();
        assert_eq!(held, Err(FillError::Deadline(limit)));

        let mut other_client = fixture.client().await;
        other_client.send(&other_get).await;
        fixture.backend(1).await.expect(&other_get).await;
        backend.send(b"+late\r\n").await;
        client.expect(b"+late\r\n").await;
    });
}

#[test]
fn another_primary_without_a_lock_before_is_a_sign_of_a_failover() {
    run(async {
        let table = Fixture::start(2, Config::default()).await.table;
        let [slot, other] = [0, 1].map(|backend| routing::slot_of(key(backend, 2, 0).as_bytes()));
        let (old, new) = (table.assignment(slot).clone(), table.assignment(other).clone());
        let log = Logger::root(Discard, o!());
        let topology = TopologyActor::new(table, Duration::from_hours(1), log).start();
        let (losses, locked) =
            (Arc::<PrimaryLosses>::default(), SlotAssignment { is_locked: true, ..old.clone() });
        for (assignment, is_sign) in [(locked, false), (new, false), (old, true)] {
            let (changes, before) = (vec![(slot, assignment)], losses.mark());
            let update = UpdateSlots { changes, give_up_after: None, losses: Arc::clone(&losses) };
            topology.send(update).await.unwrap().unwrap();
            assert_eq!(losses.mark() != before, is_sign);
        }
    });
}
