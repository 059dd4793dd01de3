//! Tests with a primary that stops or restarts.

use super::latest::file;
use super::*;

#[test]
fn a_primary_that_restarts_with_less_data_is_replaced() {
    for restarted in [
        primary("p2", "x", 0, EMPTY),
        primary("p2", "x", 400, &left_at(400)),
        primary("p2", "x", 0, "aof_enabled:1 aof_current_size:8000"),
        replica("p2", "a", 400, "master_host:r"),
    ] {
        let mut world = World::new();
        world.kill().set(P, restarted.clone());
        let own = restarted.link.as_ref().map(|_| park(P));
        let parked: Vec<_> = [park(R), park(S)].into_iter().chain(own).collect();
        assert_eq!(world.steps(), [parked.clone(), vec![take_over(R)]].concat(), "{restarted:?}");
        assert_eq!(world.advise().steps(), parked, "{restarted:?}");
    }
}

#[test]
fn a_primary_that_restarts_with_all_data_stays() {
    for restarted in [
        primary("p2", "x", 500, &left_at(500)),
        primary("p2", "x", 0, "aof_enabled:1 aof_current_size:9000"),
    ] {
        let mut world = World::new();
        let compared = world.kill().set(P, restarted).look();
        assert_eq!(compared.primary, PrimaryState::Serving);
        assert_eq!((compared.lineage.run_id.as_str(), compared.lineage.loss), ("p2", None));
        assert_eq!(world.steps(), [follow(R), follow(S)]);
    }
}

#[test]
fn an_append_only_file_has_to_contain_what_replicas_have_received_since() {
    for (size, expected) in [
        (9000, PrimaryState::Lost),
        (9270, PrimaryState::Lost),
        (9286, PrimaryState::Serving),
        (9300, PrimaryState::Serving),
    ] {
        let mut world = World::new();
        world.kill().set(R, replica("r1", "a", 800, ""));
        world.set(P, primary("p2", "x", 0, &format!("aof_enabled:1 aof_current_size:{size}")));
        assert_eq!(world.look().primary, expected);
    }
}

#[test]
fn new_writes_do_not_make_a_primary_without_its_data_right() {
    let mut world = World::new();
    world.kill().set(P, primary("p2", "x", 0, EMPTY)).look();
    world.set(R, replica("r1", "a", 500, IS_PARKED)).set(S, replica("s1", "a", 500, IS_PARKED));
    world
        .wait(61)
        .set(P, primary("p2", "x", 900, "db0:keys=500 aof_enabled:1 aof_current_size:99000"));
    assert_eq!((world.look().primary, world.steps()), (PrimaryState::Lost, vec![]));
    for addr in [R, S] {
        world.lineage.set_standing(addr, Standing::Released);
    }
    assert_eq!(world.steps(), [follow(R), follow(S)]);
    assert!(world.lineage.loss.is_some());
}

#[test]
fn neither_a_new_leader_nor_another_restart_makes_old_data_right() {
    let file = primary("p3", "y", 0, "aof_enabled:1 aof_current_size:9000");
    let mut world = World::new();
    world.recents = Recents::default();
    assert_eq!(world.kill().set(P, file.clone()).look().primary, PrimaryState::Lost);
    let mut world = World::new();
    world.kill().set(P, primary("p2", "x", 0, EMPTY)).look();
    assert_eq!(world.set(P, file).look().primary, PrimaryState::Lost);
    world.recents = Recents::default();
    world.states.clear();
    world.set(P, primary("p4", "z", 400, &left_at(400)));
    assert_eq!(world.look().primary, PrimaryState::Undecided);
}

/// Failovers are off, and the primary `p2` is back with a file that lacks the writes of `r:1`.
fn with_impostor(fields: &str) -> World {
    let mut world = World::unknown();
    world.advise().group.servers.pop();
    world.set(P, primary("p1", "a", 500, &file(9000, "")));
    world.set(R, replica("r1", "a", 500, &file(4000, UP))).look();
    world.set(R, replica("r1", "a", 500, &file(4000, IS_PARKED)));
    world.set(P, primary("p2", "x", 0, &file(2000, fields)));
    assert_eq!(world.look().primary, PrimaryState::Lost);
    world
}

/// The primary restarts with a file that is long enough, and so does the leader.
fn restart_with_long_file(world: &mut World, run_id: &str) {
    world.recents = Recents::default();
    world.set(R, replica("r1", "a", 500, &file(4000, IS_PARKED)));
    world.set(P, primary(run_id, "y", 0, &file(20_000, "")));
}

#[test]
fn the_file_that_an_impostor_has_filled_proves_nothing_to_a_new_leader() {
    let mut world = with_impostor("");
    for run_id in ["p3", "p4"] {
        restart_with_long_file(&mut world, run_id);
        // The second comparison reads what the first one has stored.
        assert_eq!((world.look().primary, world.steps()), (PrimaryState::Lost, vec![]));
    }
}

/// Before Redis 7.0, INFO does not show that the statistics were reset.
#[test]
fn a_filled_file_proves_nothing_to_a_new_leader_if_the_statistics_show_no_write() {
    let parked = format!("role:slave {IS_PARKED}");
    for (when_found, after_reset) in [("", ""), ("", "expired_keys:1"), (parked.as_str(), "")] {
        let mut world = with_impostor(when_found);
        world.recents = Recents::default();
        world.set(R, replica("r1", "a", 500, &file(4000, IS_PARKED)));
        world.set(P, primary("p2", "x", 0, &file(20_000, after_reset)));
        let decision = (world.look().primary, world.steps());
        assert_eq!(decision, (PrimaryState::Lost, vec![]), "{when_found}, then {after_reset}");
    }
}

#[test]
fn a_file_that_was_seen_too_short_does_not_become_intact_by_growing() {
    // The leader that has found the impostor has not measured its file.
    let mut world = with_impostor("cmdstat_set:calls=1");
    world.recents = Recents::default();
    // This replica has no append-only file, and has restarted from a snapshot.
    world.set(R, replica("r2", "a", 500, IS_PARKED));
    world.set(P, primary("p2", "x", 0, &file(2100, "")));
    assert_eq!(world.look().primary, PrimaryState::Lost);
    world.set(P, primary("p2", "x", 0, &file(20_000, "cmdstat_set:calls=500")));
    assert_eq!((world.look().primary, world.steps()), (PrimaryState::Lost, vec![]));
}

#[test]
fn a_restart_of_an_impostor_does_not_hide_that_clients_may_have_written_to_it() {
    let mut world = with_impostor("");
    assert_eq!(world.look().lossless_successor(), Some(R));
    restart_with_long_file(world.wait(61), "p3");
    assert_eq!(world.look().lossless_successor(), None);
    world.policy.obstacle_if_lost = None;
    assert_eq!((world.look().obstacle, world.steps()), (Some(Obstacle::NewWrites), vec![]));
}

#[test]
fn a_primary_may_return_with_the_right_file_if_its_impostor_has_stayed_parked() {
    let parked = format!("role:slave {IS_PARKED}");
    let mut world = with_impostor(&parked);
    restart_with_long_file(&mut world, "p3");
    assert_eq!(world.steps(), [follow(R)]);

    let mut world = with_impostor(&parked);
    world.set(P, primary("p2", "x", 0, &file(2000, ""))).look();
    restart_with_long_file(&mut world, "p3");
    assert_eq!((world.look().primary, world.steps()), (PrimaryState::Lost, vec![]));
}

#[test]
fn a_replica_that_a_failover_could_not_compare_keeps_its_data() {
    let mut world = World::new();
    world.die().promote(450, &[P]).set(S, replica("s2", "y", 0, ""));
    assert_eq!(world.verdict(S), ReplicaState::OnlyCopy);
}

#[test]
fn a_lost_race_is_reported() {
    let mut world = World::new();
    world.set(P, primary("p2", "x", 0, EMPTY));
    world
        .set(R, replica("r1", "x", 0, &format!("{UP} {EMPTY}")))
        .set(S, replica("s1", "x", 0, &format!("{UP} {EMPTY}")));
    let loss = world.look().lineage.loss.unwrap();
    assert_eq!((loss.keys_before, loss.keys_after), (100, 0));
}

#[test]
fn a_replica_that_was_rolled_back_shows_the_loss() {
    for has_same_leader in [true, false] {
        let mut world = World::new();
        world.set(R, replica("r1", "a", 600, UP));
        if !has_same_leader {
            world.recents = Recents::default();
        }
        world.set(P, primary("p2", "x", 500, &left_at(500))).set(R, replica("r1", "x", 500, UP));
        assert!(world.look().lineage.loss.is_some(), "{has_same_leader}");
    }
}

#[test]
fn a_primary_that_has_copied_an_empty_replica_has_lost_its_data() {
    let mut world = World::new();
    world.group.servers.truncate(2);
    world
        .set(R, primary("r2", "y", 0, EMPTY))
        .set(P, replica("p2", "y", 0, &format!("{UP} {EMPTY} master_host:r")));
    assert_eq!(world.steps(), [RoleStep::Adopt(R.to_owned())]);
    assert_eq!(world.lineage.loss.map(|loss| loss.keys_before), Some(100));
}

#[test]
fn no_reads_go_to_a_parked_replica_while_clients_use_its_primary() {
    let mut world = World::new();
    world.group.servers[1].replica_group = true;
    let steps = world.advise().kill().set(P, primary("p2", "x", 0, EMPTY)).look().steps;
    assert_eq!(steps, [park(R), RoleStep::Mark(R.to_owned(), SyncState::Syncing), park(S)]);
}

#[test]
fn keys_that_expire_during_a_restart_are_no_loss() {
    for (expired, is_lost) in [(70, false), (0, true)] {
        let mut world = World::new();
        world.group.servers.truncate(1);
        world.set(
            P,
            primary("p2", "x", 0, &format!("db0:keys=30 rdb_last_load_keys_expired:{expired}")),
        );
        assert_eq!(world.look().lineage.loss.is_some(), is_lost);
    }
}

#[test]
fn a_replica_that_returns_after_a_loss_keeps_its_data() {
    let mut world = World::new();
    world.states.clear();
    assert_eq!(world.set(P, primary("p2", "x", 0, EMPTY)).look().primary, PrimaryState::Undecided);
    let later = primary("p2", "x", 0, &format!("{EMPTY} uptime_in_seconds:10"));
    assert_eq!(world.set(P, later).look().primary, PrimaryState::Serving);
    world.set(R, replica("r2", "y", 0, ""));
    assert_eq!((world.verdict(R), world.steps()), (ReplicaState::OnlyCopy, vec![park(R)]));
}

#[test]
fn a_replica_that_has_restarted_with_its_primary_keeps_its_data() {
    let file = "aof_enabled:1 aof_current_size:9000";
    for has_same_leader in [true, false] {
        let mut world = World::new();
        if !has_same_leader {
            world.recents = Recents::default();
        }
        world.states.clear();
        world.set(R, replica("r2", "y", 0, file));
        world.set(P, primary("p2", "x", 0, &format!("{file} uptime_in_seconds:10")));
        assert_eq!((world.look().primary, world.steps()), (PrimaryState::Serving, vec![park(R)]));
        world.set(R, replica("r2", "y", 0, IS_PARKED)).set(S, replica("s2", "z", 0, file));
        assert_eq!([R, S].map(|addr| world.verdict(addr)), [const { ReplicaState::OnlyCopy }; 2]);
    }
}

#[test]
fn a_replica_that_has_restarted_before_its_primary_follows_it() {
    let file = "aof_enabled:1 aof_current_size:9000";
    let mut world = World::new();
    world.set(R, replica("r2", "y", 0, file)).look();
    world.kill().set(P, primary("p2", "x", 0, file));
    assert_eq!(world.steps(), [follow(R), follow(S)]);
}

/// Groups whose replica `r:1` has the history `a`, which is not stored.
fn worlds_without_the_id() -> [World; 3] {
    let (first, replicated) =
        ("repl_backlog_first_byte_offset:0", "repl_backlog_first_byte_offset:1");
    let mut worlds = [(); 3].map(|()| World::unknown());
    for (index, world) in worlds.iter_mut().enumerate() {
        world.group.servers.truncate(2);
        world.group.servers[1].action.state = SyncState::Pending;
        world.set(P, primary("p1", "first", 0, first)).set(R, primary("r1", "own", 0, EMPTY));
        // Nothing is stored of the first group. The primary of the last one is not seen again.
        if index > 0 {
            world.look();
        }
        if index < 2 {
            world.set(P, primary("p1", "a", 500, replicated));
        }
        world.set(R, replica("r1", "a", 500, ""));
    }
    worlds
}

#[test]
fn a_primary_that_stops_before_its_id_is_stored_is_replaced() {
    for mut world in worlds_without_the_id() {
        assert_eq!(world.die().steps(), [park(R), take_over(R)]);
    }
    for mut world in worlds_without_the_id() {
        assert_eq!(world.set(P, primary("p2", "x", 0, EMPTY)).steps(), [park(R), take_over(R)]);
    }
}

#[test]
fn a_replica_that_has_not_copied_its_primary_shows_no_id() {
    let mut world = World::unknown();
    world.group.servers.truncate(2);
    world.set(P, primary("p1", "first", 0, "")).set(R, primary("r1", "own", 0, EMPTY)).look();
    world.set(R, replica("r1", "other", 70, &format!("{UP} master_host:other")));
    world.set(R, replica("r1", "other", 70, ""));
    assert!(world.die().chosen().is_err_and(|why| why.contains("does not have the history")));
}

#[test]
fn a_replica_whose_promotion_was_given_up_keeps_what_its_primary_has_lost() {
    let mut world = World::new();
    world.lineage.heir = Some(Heir { addr: R.to_owned(), has_history: true, ..Heir::default() });
    world.states.clear();
    world.set(P, primary("p2", "x", 0, &format!("{EMPTY} uptime_in_seconds:10"))).look();
    assert_eq!(world.set(R, primary("r2", "y", 0, "")).verdict(R), ReplicaState::OnlyCopy);
}

#[test]
fn a_failover_keeps_what_an_earlier_one_has_superseded() {
    let mut world = World::new();
    world.lineage.set_standing(S, Standing::Superseded);
    world.die().promote(450, &[P]).set(S, replica("s2", "y", 0, ""));
    assert_eq!(world.verdict(S), ReplicaState::OnlyCopy);
}

#[test]
fn an_old_primary_keeps_its_data_if_its_successor_restarts_unseen() {
    let mut world = World::new();
    world.group.servers.truncate(2);
    world.die().promote(500, &[P]).look();
    world.recents = Recents::default();
    world.set(R, primary("r2", "x", 0, "aof_enabled:1 aof_current_size:1")).look();
    assert_eq!(world.set(P, replica("p1", "b", 700, "")).verdict(P), ReplicaState::OnlyCopy);
}

#[test]
fn writes_since_a_restart_do_not_count_for_an_append_only_file() {
    let file = primary("p2", "x", 0, "aof_enabled:1 aof_current_size:9500");
    for (loaded, expected) in [
        (None, (PrimaryState::Serving, vec![park(R), park(S)])),
        (Some(8900), (PrimaryState::Lost, vec![park(R), park(S)])),
        (Some(9100), (PrimaryState::Serving, vec![follow(R), follow(S)])),
    ] {
        let mut world = World::new();
        world.advise().kill();
        if let Some(bytes) = loaded {
            world.set(P, primary("p2", "x", 0, &format!("loading:1 loading_total_bytes:{bytes}")));
        }
        assert_eq!((world.set(P, file.clone()).look().primary, world.steps()), expected);
    }
    assert_eq!(World::new().kill().set(P, file).steps(), [follow(R), follow(S)]);
}

#[test]
fn roles_that_are_swapped_twice_by_hand_are_no_loss() {
    let mut world = World::new();
    world.policy.repairs_roles = false;
    world.set(S, replica("s2", "y", 0, "db0:keys=101"));
    world.set(R, primary("r1", "b", 600, &left_at(500)));
    world.set(P, replica("p1", "b", 600, &format!("{UP} master_host:r {}", left_at(500))));
    assert_eq!(world.look().primary, PrimaryState::Demoted(Some(R.to_owned())));
    let left = "master_replid2:b second_repl_offset:601";
    world
        .set(P, primary("p1", "c", 600, left))
        .set(R, replica("r1", "c", 600, &format!("{UP} {left}")));
    assert_eq!((world.look().primary, world.lineage.loss), (PrimaryState::Serving, None));
}

#[test]
fn the_file_of_a_primary_that_has_copied_another_server_does_not_count() {
    let mut world = World::new();
    world.kill().set(P, primary("p2", "x", 0, "loading:1 loading_total_bytes:9000"));
    let file = "aof_enabled:1 aof_current_size:9000";
    world
        .set(R, primary("r2", "y", 0, ""))
        .set(P, replica("p2", "y", 0, &format!("{UP} {file} master_host:r")));
    assert_eq!(
        (world.look().primary, world.steps()),
        (PrimaryState::Lost, vec![park(S), take_over(S)])
    );
}

#[test]
fn a_replica_does_not_copy_another_group_while_its_primary_is_silent() {
    let mut world = World::new();
    assert_eq!(
        world.kill().set(R, replica("r2", "a", 500, "master_host:other")).steps(),
        [park(R)]
    );
}

#[test]
fn the_writes_of_a_process_that_no_leader_has_judged_do_not_count_for_the_next_one() {
    let mut world = World::new();
    world.kill().wait(1).set(P, primary("p2", "x", 0, "aof_enabled:1 aof_current_size:8000"));
    world.wait(1).set(P, primary("p3", "y", 0, "aof_enabled:1 aof_current_size:9500"));
    assert_eq!(world.steps(), [park(R), park(S)]);
}

#[test]
fn the_stored_sizes_show_which_file_has_more_writes() {
    let file = |bytes: u64, base: u64| {
        format!(
            "aof_enabled:1 aof_current_size:{bytes} aof_base_size:{base} total_commands_processed:1"
        )
    };
    // The file of the primary has grown by 100 bytes, and the snapshot that its first process has not counted.
    for (of_replica, commands, is_kept) in [
        (5000, "", false),
        (5100, "cmdstat_info:calls=1", false),
        (5101, "", true),
        (4000, "", true),
        (5100, "cmdstat_incr:calls=1", true),
    ] {
        let mut world = World::new();
        world.group.servers.truncate(2);
        world.set(P, primary("p1", "a", 500, &file(9000, 0)));
        world.set(R, replica("r1", "a", 500, &format!("{UP} {}", file(5000, 900)))).look();
        world.recents = Recents::default();
        world.set(P, primary("p2", "x", 0, &format!("{} {commands}", file(9189, 89))));
        let verdict = world.set(R, replica("r2", "y", 0, &file(of_replica, 900))).verdict(R);
        assert_eq!(verdict == ReplicaState::OnlyCopy, is_kept, "{of_replica} {commands}");
    }
}

#[test]
fn neither_expired_keys_nor_a_rewrite_hide_a_short_file() {
    let file = |bytes: u64, more: &str| {
        format!(
            "aof_enabled:1 aof_current_size:{bytes} aof_base_size:900 total_commands_processed:1 {more}"
        )
    };
    let world = || {
        let mut world = World::new();
        world.group.servers.truncate(2);
        world
            .set(P, primary("p1", "a", 500, &file(9000, "")))
            .set(R, replica("r1", "a", 500, &file(5000, UP)))
            .look();
        world
    };
    let expired = "db0:keys=80 expired_keys:20";
    assert_eq!(
        world().kill().set(P, primary("p2", "x", 0, &file(9500, expired))).steps(),
        [park(R), take_over(R)]
    );
    for (of_primary, of_replica, follows) in [
        (expired, "", true),
        (expired, "db0:keys=101", false),
        (expired, "db0:keys=99", false),
        ("", "aof_base_size:800 aof_current_size:1100", false),
        ("", "aof_base_size:1000", false),
        ("", "", true),
    ] {
        let mut world = world();
        world.recents = Recents::default();
        world
            .set(P, primary("p2", "x", 0, &file(9500, of_primary)))
            .set(R, replica("r2", "y", 0, &file(5100, of_replica)));
        assert_eq!(
            world.steps(),
            [if follows { follow(R) } else { park(R) }],
            "{of_primary} {of_replica}"
        );
    }
}

#[test]
fn an_older_replica_does_not_replace_a_primary_that_loads() {
    for (run_id, offset, is_chosen) in [("r1", 600, true), ("r1", 500, false), ("r2", 600, false)] {
        let mut world = World::new();
        world.set(P, primary("p1", "a", 600, "")).die().set(P, primary("p2", "x", 0, "loading:1"));
        assert_eq!(
            world.set(R, replica(run_id, "a", offset, "")).chosen().is_ok(),
            is_chosen,
            "{run_id} {offset}"
        );
    }
}

#[test]
fn a_member_takes_over_before_its_synchronization_is_noted() {
    let mut world = World::new();
    world.group.servers.pop();
    world.group.servers[1].action.state = SyncState::Pending;
    world.set(P, primary("p1", "a", 600, "")).die();
    assert!(world.look().candidate.is_err());
    assert_eq!(world.make_durable().look().candidate.unwrap().addr, R);
}

#[test]
fn an_operator_can_prefer_a_restarted_primary_to_its_members() {
    let mut world = World::new();
    world.make_durable().kill().set(P, primary("p2", "b", 0, ""));
    for member in [R, S] {
        assert_eq!(world.look().primary, PrimaryState::Lost);
        world.lineage.set_standing(member, Standing::Released);
    }
    assert_eq!(world.look().primary, PrimaryState::Serving);
}

#[test]
fn a_replica_that_was_only_seen_without_a_connection_keeps_the_data() {
    let mut world = World::unknown();
    world.set(P, primary("p1", "a", 500, "")).set(R, replica("r1", "a", 500, "")).look();
    let compared = world.set(P, primary("p2", "b", 0, EMPTY)).look();
    assert_eq!(compared.primary, PrimaryState::Lost);
    assert!(compared.steps.contains(&RoleStep::Park(R.to_owned())));
}

#[test]
fn a_replica_with_its_own_writes_is_another_copy_also_while_it_is_silent() {
    let mut world = World::new();
    assert_eq!(world.look().other_copy(), None);
    world.states.remove(S);
    assert_eq!(world.look().other_copy(), None, "the primary has all its writes");
    world.set(R, primary("r1", "x", 900, &left_at(500)));
    assert_eq!(world.look().other_copy(), Some(R));
    world.states.remove(R);
    assert_eq!(world.look().other_copy(), Some(R));
}
