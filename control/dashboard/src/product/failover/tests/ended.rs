//! A primary that refuses connections, before `failover_after`.

use super::*;

/// The primary has reported this last, and refuses most observers now.
fn refusing(offset: u64, fields: &str) -> World {
    let mut world = World::new();
    world.set(P, primary("p1", "a", offset, &format!("save: {fields}"))).look();
    world.policy.is_refusing = true;
    world
}

fn is_replaced(world: &mut World) -> bool {
    world.steps().contains(&take_over(R))
}

#[test]
fn it_is_replaced_only_if_its_restart_would_save_nothing() {
    for (offset, fields, expected) in [
        (500, "", true),
        (500, "aof_enabled:1 aof_current_size:9000", false),
        (500, "redis_version:6.2.14", false),
        (500, "save:3600", false),
        (501, "", false),
    ] {
        let mut world = refusing(offset, fields);
        match expected {
            true => assert!(is_replaced(world.kill())),
            false => assert_eq!(world.kill().steps(), [], "{offset} {fields}"),
        }
        assert!(is_replaced(refusing(offset, fields).make_durable().kill()), "{offset} {fields}");
    }
}

#[test]
fn it_stays_while_any_replica_is_connected_to_it() {
    let mut world = refusing(500, "");
    assert_eq!(world.kill().set(S, replica("s1", "a", 500, UP)).steps(), []);
    let chained = replica("s1", "a", 500, &format!("{UP} master_host:r"));
    assert!(is_replaced(world.set(S, chained)));
}

#[test]
fn an_obstacle_leaves_everything_to_the_timer() {
    assert_eq!(refusing(500, "").kill().advise().steps(), []);
}

#[test]
fn a_primary_that_may_be_full_stays_until_its_replicas_miss_a_ping() {
    for (may_be_full, idle_seconds, expected) in
        [(true, 9, false), (true, 12, true), (false, 9, true)]
    {
        let mut world = World::new();
        world.die().policy.may_be_full = may_be_full;
        let link = format!("{UP} master_last_io_seconds_ago:{idle_seconds}");
        world.set(R, replica("r1", "a", 500, &link));
        assert_eq!(is_replaced(&mut world), expected, "{may_be_full} {idle_seconds}");
    }
}
