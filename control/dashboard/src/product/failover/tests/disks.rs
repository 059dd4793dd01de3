//! Files that have each write, the only member of a set, and parked starts.

use super::latest::file;
use super::order::Proof;
use super::*;

const ALWAYS: &str = "appendfsync:always no-appendfsync-on-rewrite:no io-threads:1";

/// The fields of a process that has started parked.
fn parked(bytes: i64, more: &str) -> String {
    file(bytes, &format!("role:slave {IS_PARKED} master_link_status:down {more}"))
}

/// A durable group of two servers with these settings.
fn durable(settings: &str) -> World {
    let mut world = World::unknown();
    world.group.servers.pop();
    world.set(P, primary("p1", "a", 500, &file(9000, settings)));
    world.set(R, replica("r1", "a", 500, &file(4000, &format!("{UP} {settings}"))));
    world.make_durable().look();
    world
}

fn cut_power(world: &mut World) -> &mut World {
    world.states.clear();
    world.recents = Recents::default();
    world
}

#[test]
fn a_parked_primary_only_leads_when_its_comparison_is_in_the_lineage() {
    let mut world = durable("");
    world.policy.repairs_roles = false;
    cut_power(&mut world).set(P, primary("p2", "b", 0, &parked(9100, "")));
    let compared = world.set(R, primary("r2", "c", 0, &parked(4100, ""))).look();
    assert_eq!((compared.lineage.run_id.as_str(), compared.steps), ("p2", vec![RoleStep::Lead]));

    // The next leader only sees a file with the deletions of expired keys.
    let leading = "master_replid2:b second_repl_offset:1 expired_keys:50 db0:keys=50";
    cut_power(&mut world).set(P, primary("p2", "d", 0, &file(9900, leading)));
    assert_eq!(world.set(R, primary("r2", "c", 0, &parked(4100, ""))).steps(), [follow(R)]);
}

#[test]
fn a_disk_that_an_impostor_has_filled_proves_nothing() {
    for run_id in ["p2", "p3"] {
        let mut world = durable(ALWAYS);
        cut_power(world.advise()).set(P, primary("p2", "b", 0, &file(8000, ALWAYS)));
        world.set(R, primary("r2", "c", 0, &parked(4000, ALWAYS)));
        assert_eq!(world.look().primary, PrimaryState::Lost);

        // The next leader finds a longer file, and no replica.
        let filled = format!("{ALWAYS} expired_keys:5 db0:keys=95 uptime_in_seconds:30");
        cut_power(&mut world).set(P, primary(run_id, "b", 0, &file(9500, &filled)));
        assert_eq!(world.look().primary, PrimaryState::Undecided, "{run_id}");
    }
}

#[test]
fn a_member_takes_over_after_a_long_power_failure_that_followed_a_restart_of_its_primary() {
    let mut world = durable(ALWAYS);
    world.kill().set(P, primary("p2", "b", 0, &file(9000, ALWAYS)));
    assert_eq!(world.look().primary, PrimaryState::Lost);

    cut_power(world.wait(600)).set(P, primary("p3", "c", 0, &file(9000, ALWAYS)));
    world.set(R, primary("r2", "d", 0, &file(4000, ALWAYS)));
    assert_eq!(world.steps(), [take_over(R)]);
}

#[test]
fn a_parked_server_of_an_unknown_group_only_leads_beside_empty_ones() {
    for (of_replica, steps) in [(EMPTY, vec![RoleStep::Lead]), ("", vec![])] {
        let mut world = World::unknown();
        world.group.servers.pop();
        world.set(P, primary("p1", "a", 0, &parked(9000, "")));
        assert_eq!(world.set(R, primary("r1", "b", 0, &parked(4000, of_replica))).steps(), steps);
    }
}

#[test]
fn a_restore_is_accepted_although_it_starts_parked() {
    let mut world = durable("");
    world.lineage.restores_until = Some(u64::MAX);
    let steps = world.kill().set(P, primary("p2", "b", 0, &parked(2000, ""))).steps();
    assert_eq!((steps, world.lineage.server(R).standing), (vec![RoleStep::Lead], Standing::Kept));
}

#[test]
fn the_only_member_serves_although_an_outdated_replica_has_more_keys() {
    for (of_primary, is_replaced) in
        [(parked(9500, ""), true), (file(9500, "expired_keys:1"), false)]
    {
        let mut world = durable("");
        world.states.remove(R);
        world.make_durable().look();
        cut_power(&mut world).set(P, primary("p2", "b", 0, &format!("{of_primary} db0:keys=20")));
        world.set(R, primary("r2", "c", 0, &parked(4000, ""))).look();
        assert_eq!(world.lineage.run_id, "p2");
        world.set(P, primary("p2", "d", 0, &file(9600, "db0:keys=20")));
        let compared = world.look();
        assert_eq!((compared.rescuer, compared.lineage.loss), (None, None));
        assert_eq!(compared.steps.contains(&follow(R)), is_replaced);
    }
}

#[test]
fn a_replica_outside_the_set_does_not_replace_a_primary_whose_file_seems_shorter() {
    for settings in [ALWAYS, ""] {
        let mut world = durable(settings);
        world.states.remove(R);
        world.make_durable().look();
        // No dashboard has seen its rewrite, nor the writes before it.
        cut_power(&mut world).set(P, primary("p2", "b", 0, &parked(9050, "")));
        let compared = world.set(R, primary("r2", "c", 0, &parked(4100, ""))).look();
        assert_eq!(compared.steps, [RoleStep::Lead]);
        assert_eq!(compared.lineage.server(R).standing, Standing::Kept);
    }
}

#[test]
fn an_empty_primary_only_has_a_remedy_if_one_replica_has_all_keys() {
    for (of_second, lossless) in [(EMPTY, vec![R]), ("", vec![])] {
        let mut world = World::new();
        cut_power(&mut world).set(P, primary("p2", "b", 0, EMPTY));
        world.set(R, primary("r2", "c", 0, "")).set(S, primary("s2", "d", 0, of_second));
        let compared = world.look();
        assert_eq!(compared.primary, PrimaryState::Lost);
        assert_eq!(Vec::from_iter(compared.lossless), lossless, "{of_second}");
    }
}

#[test]
fn a_size_is_only_recorded_when_it_is_on_the_disk() {
    let mut world = durable("");
    let mut recorded = Vec::new();
    for seconds in [1, 2, 3] {
        world.wait(seconds).set(P, primary("p1", "a", 21_500, &file(30_000, "")));
        recorded.push(world.look().lineage.files[P].size.bytes);
    }
    assert_eq!(recorded, [9000, 9000, 30_000]);
}

#[test]
fn only_a_file_with_each_write_serves_without_the_other_member() {
    for (settings, of_primary, serves) in [
        (ALWAYS, "", true),
        (ALWAYS, "uptime_in_seconds:9", false),
        (ALWAYS, "aof_current_size:8999", false),
        (ALWAYS, "aof_base_size:1001", false),
        (ALWAYS, EMPTY, true),
        (ALWAYS, "db0:keys=0 aof_current_size:0 aof_base_size:0", false),
        ("appendfsync:everysec", "", false),
        ("appendfsync:always no-appendfsync-on-rewrite:yes", "", false),
        ("appendfsync:always no-appendfsync-on-rewrite:no io-threads:4", "", false),
    ] {
        let mut world = durable(settings);
        let more = format!("uptime_in_seconds:10 {of_primary}");
        let compared =
            cut_power(&mut world).set(P, primary("p2", "b", 0, &parked(9000, &more))).look();
        assert_eq!(compared.steps == [RoleStep::Lead], serves, "{settings} {of_primary}");
        assert_eq!(compared.awaited_member.is_none(), serves, "{settings} {of_primary}");
    }
}

#[test]
fn a_replica_with_each_write_replaces_a_primary_that_does_not_return() {
    for (settings, takes_over) in [(ALWAYS, true), ("appendfsync:everysec", false)] {
        let mut world = durable(settings);
        let restarted = primary("r2", "c", 0, &parked(4000, "uptime_in_seconds:10"));
        let compared = cut_power(&mut world).set(R, restarted).die().look();
        assert_eq!(compared.steps == [take_over(R)], takes_over);
        assert_eq!(compared.proof(R, P), takes_over.then_some(Proof::Disk));
    }
}

#[test]
fn a_file_from_before_a_full_synchronization_proves_nothing() {
    let mut world = durable(ALWAYS);
    let rewriting = format!("{UP} {ALWAYS} aof_rewrite_in_progress:1");
    world.set(R, replica("r1", "a", 500, &file(4000, "master_sync_in_progress:1")));
    world.set(R, replica("r1", "a", 500, &file(4000, &rewriting))).look();
    let restarted = primary("r2", "c", 0, &parked(4000, "uptime_in_seconds:10"));
    assert_eq!(cut_power(&mut world).set(R, restarted).die().steps(), []);
}

#[test]
fn a_replica_that_was_never_seen_connected_is_known_to_have_an_outdated_file() {
    for (last_answer, expected) in
        [("aof_rewrite_in_progress:1", PrimaryState::Lost), ("", PrimaryState::Serving)]
    {
        let mut world = durable("");
        // Like a replica that was just added, it has no record of a file.
        world.lineage.files.remove(R);
        world.set(R, replica("r1", "x", 0, "master_sync_in_progress:1 loading:1")).look();
        world.kill().promote(500, &[P]).members = None;
        let promoted = file(4000, &format!("{} {last_answer}", left_at(500)));
        world.recents = Recents::default();
        world.set(R, primary("r1", "b", 500, &promoted)).look();

        world.set(P, primary("p2", "c", 0, &parked(9000, "")));
        let compared = world.set(R, primary("r2", "d", 0, &file(4000, ""))).look();
        assert_eq!(compared.primary, expected, "{last_answer}");
    }
}

#[test]
fn a_replica_without_a_file_loses_its_mark_when_it_is_connected() {
    let mut world = durable("");
    world.set(R, replica("r2", "x", 0, "master_sync_in_progress:1 loading:1")).look();
    assert!(world.lineage.is_in_first_rewrite(R, "r2"));
    world.set(R, replica("r2", "a", 500, UP)).look();
    assert!(!world.lineage.is_in_first_rewrite(R, "r2"));
}

#[test]
fn the_lineage_of_the_last_release_orders_the_files() {
    let mark = r#"{"bytes":1,"offset":1,"bytes_grown":1,"offset_grown":1}"#;
    let uneven = format!(r#"{{"primary":{mark},"replica":{mark},"time":1}}"#);
    for (uneven_files, steps) in [("null", vec![take_over(R)]), (&uneven, vec![RoleStep::Lead])] {
        let stored = format!(
            r#"{{"group":1,"primary":"p:1","run_id":"p1","keys":100,"spans":[{{"id":"a","end":null}}],
            "servers":{{"r:1":{{"standing":"copy","run_id":"r1","covered_file":null,"uneven_files":{uneven_files},
            "file_sizes":{{"primary":9000,"replica":4000,"bases":[1000,1000]}}}}}}}}"#
        );
        let mut world = durable("");
        world.lineage = serde_json::from_str(&stored).unwrap();
        cut_power(&mut world).set(P, primary("p2", "b", 0, &parked(9100, "")));
        assert_eq!(world.set(R, primary("r2", "c", 0, &parked(4200, ""))).steps(), steps);
    }
}

#[test]
fn a_replica_that_the_last_release_has_kept_follows_if_its_file_is_covered() {
    let stored = r#"{"group":1,"primary":"p:1","run_id":"p1","keys":100,"spans":[{"id":"a","end":null}],
        "servers":{"r:1":{"standing":"kept","run_id":"r1","covered_file":
        {"bytes":{"start":4000,"end":4100},"base":1000,"keys":100,"is_rough":false,"was_watched":false}}}}"#;
    for (bytes, steps) in [(4100, vec![follow(R)]), (4101, vec![])] {
        let mut world = durable("");
        world.lineage = serde_json::from_str(stored).unwrap();
        assert_eq!(world.set(R, primary("r2", "c", 0, &parked(bytes, ""))).steps(), steps);
    }
}
