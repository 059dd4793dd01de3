//! Who leaves the in-sync set, and who joins it.

use super::*;
use crate::product::durability::InSyncSet;
use crate::product::failover::in_sync::{GroupView, Marks, Progress, Reach, ReplicaView};

const PATIENCE: Duration = Duration::from_secs(5);

/// The set of a group of which only `r:1` is asked.
struct Watch {
    world: World,
    set: InSyncSet,
    marks: Marks,
}

impl Watch {
    /// `r:1` is a member.
    fn new() -> Self {
        let mut set = InSyncSet::default();
        set.members = [(P, "p1"), (R, "r1")].map(|(addr, id)| (addr.into(), id.into())).into();
        Self { world: World::new(), set, marks: Marks::new() }
    }

    /// Decides once. Returns whether proxies wait for `r:1` afterwards.
    fn round(&mut self, change: impl FnOnce(&mut ReplicaView<'_>)) -> bool {
        let compared = &self.world.look();
        let World { states, time, group, .. } = &self.world;
        let mut replica = ReplicaView {
            server: &group.servers[1],
            observation: states
                .get(R)
                .map_or(Observation::Silent(Duration::ZERO), Observation::Answer),
            own: states.get(R).map(|state| Progress::of_state(state, *time)),
            witnessed: None,
            reach: Reach::Unknown,
            silent_for: Duration::ZERO,
            is_refusing: false,
            was_just_replaced: false,
            is_maintained: false,
        };
        change(&mut replica);
        let view = GroupView {
            compared,
            primary: &Progress::of_state(&states[P], *time),
            replicas: vec![replica],
            last_state: &|addr| states.get(addr),
            patience: PATIENCE,
        };
        self.set = view.next_set(&self.set, &mut self.marks);
        self.set.members.contains_key(R) || self.set.joining.contains_key(R)
    }
}

#[test]
fn a_member_leaves_when_it_has_been_behind_for_too_long() {
    let mut watch = Watch::new();
    watch.world.set(P, primary("p1", "a", 900, ""));
    assert!(watch.round(|_| {}));
    watch.world.wait(4);
    assert!(watch.round(|_| {}));
    watch.world.wait(1);
    assert!(!watch.round(|_| {}));
}

#[test]
fn a_member_that_cannot_take_over_leaves_at_once() {
    for unfit in [
        replica("r2", "a", 500, UP),
        replica("r1", "a", 500, &format!("{UP} slave_priority:0")),
        replica("r1", "a", 500, "master_sync_in_progress:1"),
    ] {
        let mut watch = Watch::new();
        watch.world.set(R, unfit.clone());
        assert!(!watch.round(|_| {}), "{unfit:?}");
    }
    assert!(!Watch::new().round(|replica| replica.is_maintained = true));
}

#[test]
fn a_silent_member_stays_while_enough_proxies_reach_it() {
    for (reach, stays) in [(Reach::AtLeastHalf, true), (Reach::Few, false)] {
        let mut watch = Watch::new();
        let last = watch.world.states.remove(R).unwrap();
        let witnessed = Progress::of_state(&last, watch.world.time);
        let is_awaited = watch.round(|replica| {
            replica.silent_for = PATIENCE;
            replica.witnessed = Some(witnessed);
            replica.reach = reach;
        });
        assert_eq!(is_awaited, stays);
    }
}

#[test]
fn a_refusing_member_leaves_when_the_primary_no_longer_lists_it() {
    let line = |index| format!("slave{index}:ip=any,port=1,state=online");
    for (listed, stays) in [(line(0) + " " + &line(1), true), (line(0), false)] {
        let mut watch = Watch::new();
        watch.world.set(P, primary("p1", "a", 500, &listed)).states.remove(R);
        assert_eq!(watch.round(|replica| replica.is_refusing = true), stays);
    }
}

#[test]
fn a_replica_begins_to_join_when_it_has_reached_two_marks() {
    let mut watch = Watch::new();
    watch.set.members.remove(R);
    assert!(!watch.round(|_| {}));
    assert!(watch.round(|_| {}));
    assert!(!watch.set.members.contains_key(R));
}
