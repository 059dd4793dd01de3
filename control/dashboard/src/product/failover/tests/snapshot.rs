//! When a primary is kept from sending its snapshot.

use super::*;

const R_WAITS: &str = "slave0:ip=r,port=1,state=wait_bgsave,offset=0,lag=0";

impl Comparison {
    fn delays_snapshot(&self) -> bool {
        self.harmful_sender.as_deref() == Some(P)
    }
}

fn emptied(more: &str) -> ServerState {
    primary("p2", "y", 0, &format!("{EMPTY} {more}"))
}

#[test]
fn it_is_delayed_until_all_replicas_are_parked() {
    let mut world = World::new();
    assert!(!world.kill().set(P, emptied("")).look().delays_snapshot(), "no replica waits");
    assert!(world.set(P, emptied(R_WAITS)).look().delays_snapshot());
    assert!(world.set(R, replica("r1", "a", 500, IS_PARKED)).look().delays_snapshot());
    world.states.remove(S);
    assert!(world.look().delays_snapshot(), "the silent one may be the one that waits");
    assert!(!world.set(S, replica("s1", "a", 500, IS_PARKED)).look().delays_snapshot());
}

#[test]
fn it_is_delayed_as_long_as_a_member_of_the_in_sync_set_is_silent() {
    let mut world = World::new();
    world.make_durable().states.clear();
    let compared = world.set(P, emptied(&format!("{R_WAITS} uptime_in_seconds:900"))).look();
    assert_eq!((compared.delays_snapshot(), compared.primary), (true, PrimaryState::Undecided));
}

#[test]
fn an_accepted_primary_only_delays_it_if_no_other_replica_needs_it() {
    for (listed, expected) in [
        (R_WAITS.to_owned(), true),
        (format!("{R_WAITS} slave1:ip=s,port=1,state=online,offset=0,lag=0"), false),
        (format!("{R_WAITS} slave1:ip=new,port=1,state=wait_bgsave,offset=0,lag=0"), false),
    ] {
        let mut world = World::new();
        world.states.clear();
        let compared = world.set(P, emptied(&format!("{listed} uptime_in_seconds:11"))).look();
        assert_eq!(
            (compared.delays_snapshot(), compared.primary),
            (expected, PrimaryState::Serving)
        );
    }
}

#[test]
fn a_primary_with_the_data_sends_it_to_a_silent_replica() {
    let mut world = World::new();
    world.states.remove(R);
    assert!(!world.set(P, primary("p1", "a", 500, R_WAITS)).look().delays_snapshot());
    let compared = World::unknown()
        .set(P, primary("p1", "a", 500, &format!("{R_WAITS} uptime_in_seconds:60")))
        .look();
    assert!(!compared.delays_snapshot(), "also to one that has never answered");
}

#[test]
fn a_new_group_only_delays_it_once_its_replicas_have_been_asked() {
    let mut world = World { is_starting: true, ..World::unknown() };
    let compared = world.set(P, emptied(R_WAITS)).look();
    assert_eq!((compared.primary, compared.harmful_sender), (PrimaryState::Undecided, None));
    world.is_starting = false;
    assert!(world.set(R, replica("r1", "a", 500, "")).look().delays_snapshot());
}

#[test]
fn a_starting_dashboard_delays_it_before_it_has_asked_the_replicas() {
    let mut world = World { is_starting: true, ..World::new() };
    world.states.clear();
    assert!(world.set(P, emptied(R_WAITS)).look().delays_snapshot());
}
