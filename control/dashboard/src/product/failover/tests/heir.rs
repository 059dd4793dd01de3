//! Whose data a promoted replica replaces.

use super::*;
use crate::product::Cause;

/// The servers that the promotion of `r:1` supersedes, or why it is refused.
fn superseded(world: &mut World, cause: Cause) -> Result<Vec<String>, String> {
    let compared = &world.look();
    let state = &world.states[R];
    let is_member = world.members.as_ref().map(|members| members.get(R) == Some(&state.run_id));
    let succession =
        Succession { compared, recents: &world.recents, addr: R, state, cause, is_member };
    succession.heir().map(|heir| heir.superseded).map_err(|refusal| refusal.to_string())
}

#[test]
fn a_replica_with_all_known_writes_supersedes_all_servers() {
    assert_eq!(superseded(World::new().die(), Cause::Dead).unwrap(), [S, P]);
    assert_eq!(superseded(&mut World::new(), Cause::Planned).unwrap(), [S, P]);
}

#[test]
fn writes_that_only_another_replica_has_received_keep_both_servers() {
    let ahead = || {
        let mut world = World::new();
        world.set(S, replica("s1", "a", 600, UP));
        world
    };
    assert_eq!(superseded(ahead().die(), Cause::Lost).unwrap(), [""; 0]);
    // These writes were not acknowledged.
    assert_eq!(superseded(ahead().make_durable().die(), Cause::Lost).unwrap(), [S, P]);
}

#[test]
fn a_primary_that_serves_keeps_its_data_after_a_forced_promotion() {
    assert_eq!(superseded(&mut World::new(), Cause::Forced).unwrap(), [S]);
}

#[test]
fn a_replica_that_has_restarted_since_it_was_chosen_is_refused() {
    let restarted = replica("r2", "other", 0, EMPTY);
    let refusal = superseded(World::new().die().set(R, restarted.clone()), Cause::Dead);
    assert!(refusal.unwrap_err().contains("has lost the data"));
    let refusal = superseded(World::new().make_durable().die().set(R, restarted), Cause::Dead);
    assert!(refusal.unwrap_err().contains("is not in sync"));
}
