//! Replicas that have refused commands of their primary.

use super::*;

/// The fields of a connected replica with this count.
fn refused(count: u64) -> String {
    format!("{UP} unexpected_error_replies:{count}")
}

/// `r:1` had refused three commands before it was first seen, and then refuses another one.
fn marked() -> World {
    let mut world = World::new();
    assert_eq!(
        world.set(R, replica("r1", "a", 500, &refused(3))).verdict(R),
        ReplicaState::Following
    );
    assert_eq!(
        world.set(R, replica("r1", "a", 600, &refused(4))).verdict(R),
        ReplicaState::Refusing
    );
    world
}

#[test]
fn only_a_full_synchronization_clears_the_mark() {
    let mut world = marked();
    // Its statistics are reset, and then it restarts from its snapshot.
    for run_id in ["r1", "r2"] {
        world.set(R, replica(run_id, "a", 600, "unexpected_error_replies:0")).look();
        assert_eq!(
            world.set(R, replica(run_id, "a", 600, &refused(0))).verdict(R),
            ReplicaState::Refusing
        );
    }
    assert_eq!(world.steps(), [RoleStep::Refill(R.to_owned())]);
    for (count, verdict) in [(1, ReplicaState::Refusing), (1, ReplicaState::Following)] {
        world.set(R, primary("r2", "own", 600, &left_at(600))).look();
        assert_eq!(world.set(R, replica("r2", "a", 600, &refused(count))).verdict(R), verdict);
    }
}

#[test]
fn a_marked_replica_ranks_last_and_never_takes_over_with_durable_writes() {
    let mut world = marked();
    world.group.servers[1].action.state = SyncState::SyncedFailed;
    assert_eq!(world.die().look().candidate.unwrap().addr, S);
    world.states.remove(S);
    assert_eq!(world.look().candidate.unwrap().addr, R);
    assert!(
        world
            .make_durable()
            .look()
            .candidate
            .unwrap_err()
            .to_string()
            .contains("has refused commands")
    );
}

#[test]
fn an_old_primary_is_compared_with_its_count_as_a_primary() {
    let mut world = World::new();
    world.set(P, primary("p1", "a", 500, "unexpected_error_replies:0")).look();
    world
        .promote(500, &[P])
        .set(P, replica("p1", "b", 500, &format!("master_host:r {}", refused(1))));
    assert_eq!(world.verdict(P), ReplicaState::Refusing);
}

#[test]
fn a_replica_that_lacked_a_module_does_not_continue_from_its_snapshot() {
    let both = "module:name=a,ver=1 module:name=b,ver=1";
    for (before, is_refilled) in [("module:name=b,ver=1", true), (both, false)] {
        let mut world = World::new();
        world.set(P, primary("p1", "a", 500, both));
        world.set(R, replica("r1", "a", 500, &format!("{} {before}", refused(0)))).look();
        world.set(R, replica("r2", "a", 500, &format!("{} {both}", refused(0))));
        assert_eq!(world.steps() == [RoleStep::Refill(R.to_owned())], is_refilled);
    }
}

#[test]
fn the_error_of_a_module_is_a_refusal_unless_the_primary_had_it() {
    for (command, verdict) in
        [("m.put", ReplicaState::Following), ("other.add", ReplicaState::Refusing)]
    {
        let mut world = World::new();
        world.set(R, replica("r1", "a", 500, &refused(0))).look();
        let failed = format!("{} cmdstat_m.add:calls=9,failed_calls=2", refused(2));
        assert_eq!(
            world.set(R, replica("r1", "a", 600, &failed)).verdict(R),
            ReplicaState::Following
        );
        let failed = format!("cmdstat_{command}:calls=9,failed_calls=2");
        assert_eq!(world.set(P, primary("p1", "a", 600, &failed)).verdict(R), verdict);
    }
}

#[test]
fn a_module_error_that_a_dead_primary_cannot_explain_prevents_a_durable_takeover() {
    let mut world = World::new();
    world.states.remove(S);
    world.set(R, replica("r1", "a", 500, &refused(0))).make_durable().look();
    let failed = "cmdstat_m.add:calls=9,failed_calls=1";
    let with_error = replica("r1", "a", 600, &format!("{} {failed}", refused(1)));
    let candidate = world.set(R, with_error.clone()).die().look().candidate;
    assert!(candidate.unwrap_err().to_string().contains("has refused commands"));
    world.set(R, with_error).set(P, primary("p1", "a", 600, failed));
    assert_eq!(world.verdict(R), ReplicaState::Following);
}
