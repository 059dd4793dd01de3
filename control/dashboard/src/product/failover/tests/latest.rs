//! All members of an in-sync set have restarted.

use super::*;

/// The fields of a process with such a file that has executed no write.
pub(super) fn file(bytes: i64, more: &str) -> String {
    format!(
        "aof_enabled:1 aof_current_size:{bytes} aof_base_size:1000 total_commands_processed:1 uptime_in_seconds:5 {more}"
    )
}

/// The files of `p:1` and `r:1` have grown by so much, and no dashboard has kept running.
fn after_power_failure(of_primary: (i64, &str), of_replica: (i64, &str)) -> World {
    let mut world = World::unknown();
    world.group.servers.pop();
    // The last 200 bytes are not known to be on the disks.
    for unsettled in [0_u8, 200] {
        let offset = 300 + u64::from(unsettled);
        world.set(P, primary("p1", "a", offset, &file(8800 + i64::from(unsettled), "")));
        let of_replica = file(3800 + i64::from(unsettled), UP);
        world.set(R, replica("r1", "a", offset, &of_replica)).make_durable().look();
    }
    world.recents = Recents::default();
    world.set(P, primary("p2", "b", 0, &file(9000 + of_primary.0, of_primary.1)));
    world.set(R, primary("r2", "c", 0, &file(4000 + of_replica.0, of_replica.1)));
    world
}

/// The restarted replica that takes over, with the servers whose writes it is proven to have.
fn latest(compared: &Comparison) -> Option<(&str, Vec<&str>)> {
    let addr = &compared.candidate.as_ref().ok()?.addr;
    let covered = compared.proofs[addr].keys().map(String::as_str).collect();
    compared.has_candidate_restarted.then_some((addr, covered))
}

#[test]
fn the_file_that_has_grown_most_serves_whatever_the_keys_are() {
    for (less, more) in [(100, 130), (-50, 0), (-80, -20)] {
        let compared = after_power_failure((less, "db0:keys=500"), (more, "")).look();
        assert_eq!(compared.steps, [RoleStep::TakeOver(R.to_owned())]);
        assert_eq!(latest(&compared), Some((R, vec![P])));
        let steps = after_power_failure((more, ""), (less, "db0:keys=500")).steps();
        assert_eq!(steps, [follow(R)]);
    }
}

#[test]
fn no_copy_is_replaced_if_rewrites_or_expired_keys_hide_the_order() {
    for (of_primary, of_replica) in [
        ((0, ""), (-2900, "aof_base_size:900")),
        ((0, ""), (-2900, "")),
        ((0, ""), (500, "aof_base_size:4400")),
        ((300, "db0:keys=95 expired_keys:5"), (150, "")),
        ((100, ""), (300, "db0:keys=95 expired_keys:5")),
    ] {
        let mut world = after_power_failure(of_primary, of_replica);
        assert_eq!(world.steps(), [], "{of_primary:?} {of_replica:?}");
        assert_eq!(world.verdict(R), ReplicaState::OnlyCopy);
    }
}

#[test]
fn an_intact_file_beats_a_damaged_one_but_does_not_replace_it() {
    let mut world = after_power_failure((-7000, "aof_base_size:900"), (0, ""));
    let compared = world.look();
    assert_eq!(compared.steps, [take_over(R)]);
    assert_eq!((latest(&compared), compared.lossless_successor()), (Some((R, vec![])), None));
}

#[test]
fn a_file_with_a_smaller_base_is_the_same_one_unless_a_rewrite_was_running() {
    for (was_rewriting, steps) in [(false, vec![follow(R)]), (true, vec![])] {
        let mut world = after_power_failure((500, ""), (100, "aof_base_size:900"));
        world.lineage.files.get_mut(R).unwrap().is_rewriting = was_rewriting;
        assert_eq!(world.steps(), steps);
    }
}

#[test]
fn files_that_have_grown_unevenly_prove_no_order() {
    // The offset of the replica, and the growth of both files while the primary has reached 600.
    for (offset, of_primary, of_replica, is_uneven) in [
        (600, 100, 100, false),
        (600, 100, 123, false),
        (550, 100, 50, false),
        (650, 100, 150, false),
        (600, 100, 180, true),
        (600, 100, 71, true),
        (590, 100, 170, true),
        (610, 100, 70, true),
        // A busy primary is always ahead.
        (590, 100, 50, true),
    ] {
        let mut world = World::unknown();
        world.group.servers.pop();
        world.set(P, primary("p1", "a", 500, &file(9000, "")));
        world.set(R, replica("r1", "a", 500, &file(4000, UP))).make_durable().look();
        world.set(P, primary("p1", "a", 600, &file(9000 + of_primary, "")));
        world.set(R, replica("r1", "a", offset, &file(4000 + of_replica, UP))).look();
        world.recents = Recents::default();
        world.set(P, primary("p2", "b", 0, &file(9500, "")));
        let compared = world.set(R, primary("r2", "c", 0, &file(5900, ""))).look();
        assert_eq!(compared.proof(R, P).is_none(), is_uneven, "{offset} {of_primary} {of_replica}");
    }
}

#[test]
fn a_replica_that_writes_its_file_after_a_synchronization_is_not_uneven() {
    for (more, is_uneven) in
        [("", true), ("aof_rewrite_in_progress:1", false), ("aof_rewrite_scheduled:1", false)]
    {
        let mut world = World::unknown();
        world.group.servers.pop();
        for (offset, bytes, more) in [(500, 9000, ""), (600, 9100, more)] {
            world.set(P, primary("p1", "a", offset, &file(bytes, "")));
            world.set(R, replica("r1", "a", offset, &file(4000, "")));
            world.set(R, replica("r1", "a", offset, &file(4000, &format!("{UP} {more}")))).look();
        }
        assert_eq!(world.lineage.server(R).has_uneven_files, is_uneven, "{more}");
    }
}

#[test]
fn uneven_files_are_only_known_to_be_equal_if_they_have_their_stored_sizes() {
    // The file of the replica grows twice as fast.
    for (of_primary, of_replica, is_replaced) in
        [(0, 0, true), (100, 100, false), (100, 200, false)]
    {
        let mut world = World::unknown();
        world.group.servers.pop();
        for (offset, of_primary, of_replica) in [(500, 9000, 4000), (600, 9100, 4200)] {
            world.set(P, primary("p1", "a", offset, &file(of_primary, "")));
            world.set(R, replica("r1", "a", offset, &file(of_replica, UP))).make_durable().look();
        }
        world.recents = Recents::default();
        world.set(P, primary("p2", "b", 0, &file(9100 + of_primary, "")));
        world.set(R, primary("r2", "c", 0, &file(4200 + of_replica, "")));
        let steps = Vec::from_iter(is_replaced.then(|| follow(R)));
        assert_eq!(world.steps(), steps, "{of_primary} {of_replica}");
    }
}

#[test]
fn without_durability_only_an_unchanged_uneven_file_is_replaced() {
    for (of_replica, steps) in [(0, vec![follow(R)]), (50, vec![])] {
        let mut world = World::unknown();
        world.group.servers.pop();
        for (offset, of_primary, of_replica) in
            [(500, 9000, 4000), (600, 9100, 4050), (700, 9200, 4100)]
        {
            world.now += 1;
            world.set(P, primary("p1", "a", offset, &file(of_primary, "")));
            world.set(R, replica("r1", "a", offset, &file(of_replica, UP))).look();
        }
        world.set(P, primary("p2", "b", 0, &file(9260, "")));
        world.set(R, primary("r2", "c", 0, &file(4100 + of_replica, "")));
        assert_eq!(world.steps(), steps);
    }
}

#[test]
fn files_with_the_same_deletions_are_compared() {
    let expired = "expired_keys:5";
    let steps = after_power_failure((200, expired), (200, expired)).steps();
    assert_eq!(steps, [follow(R)]);
    let mut world = after_power_failure((200, expired), (0, "uptime_in_seconds:1"));
    assert_eq!(world.look().primary, PrimaryState::Undecided);
}

#[test]
fn deletions_in_the_longer_file_leave_the_order_unknown() {
    for (of_primary, of_replica, is_proven) in [
        ((200, "expired_keys:5"), (300, "expired_keys:5"), false),
        ((200, ""), (1200, "expired_keys:1"), false),
        ((1000, "expired_keys:50"), (300, ""), false),
        ((200, "expired_keys:5"), (300, ""), true),
    ] {
        for is_strict in [false, true] {
            let mut world = after_power_failure(of_primary, of_replica);
            world.is_strict = is_strict;
            let compared = world.look();
            let context = format!("{of_primary:?} {of_replica:?} {is_strict}");
            assert_eq!(latest(&compared), is_proven.then(|| (R, vec![P])), "{context}");
            // INVARIANT W-6.
            assert_eq!(compared.primary == PrimaryState::Lost, is_proven || is_strict, "{context}");
            assert!(!compared.steps.contains(&follow(R)), "{context}");
        }
    }
}

#[test]
fn a_primary_with_an_intact_file_serves_although_the_replica_has_more_keys() {
    let mut world = after_power_failure((900, "db0:keys=95 expired_keys:5"), (150, "db0:keys=500"));
    let compared = world.look();
    assert_eq!((compared.primary, compared.rescuer), (PrimaryState::Serving, None));
    assert_eq!(world.verdict(R), ReplicaState::OnlyCopy);
}

#[test]
fn a_shortened_file_is_the_earlier_one_also_if_it_got_writes_during_its_last_rewrite() {
    let shortened = (-150, "aof_base_size:900 db0:keys=500");
    assert_eq!(after_power_failure((50, "db0:keys=499"), shortened).steps(), [follow(R)]);
    let compared = after_power_failure(shortened, (50, "db0:keys=499")).look();
    assert_eq!(latest(&compared), Some((R, vec![P])));
}

#[test]
fn the_primary_waits_for_a_loading_member_unless_an_operator_restores_it() {
    let mut world = after_power_failure((0, ""), (100, "loading:1"));
    assert_eq!(world.look().primary, PrimaryState::Undecided);
    world.set(R, primary("r2", "c", 0, &file(4100, ""))).lineage.restores_until = Some(u64::MAX);
    assert_eq!(world.look().primary, PrimaryState::Serving);
    assert_eq!(world.verdict(R), ReplicaState::OnlyCopy);
}

#[test]
fn of_snapshots_the_one_with_the_highest_offset_serves() {
    let mut world = World::new();
    world.make_durable().set(P, primary("p2", "b", 300, &left_at(300)));
    world.set(R, replica("r2", "a", 400, "")).set(S, primary("s2", "c", 450, &left_at(450)));
    assert_eq!(latest(&world.look()), Some((S, vec![P, R])));
}

#[test]
fn a_member_whose_last_writes_have_deleted_all_keys_is_parked() {
    let waiting = format!("role:slave master_host:p master_port:1 master_link_status:down {EMPTY}");
    let steps = after_power_failure((100, ""), (900, &waiting)).steps();
    assert_eq!(steps, [RoleStep::Park(R.to_owned()), RoleStep::TakeOver(R.to_owned())]);
}

#[test]
fn files_keep_their_order_through_a_planned_promotion() {
    for (is_planned, of_old, of_new, follows) in
        [(true, 100, 130, true), (true, 130, 100, false), (false, 100, 130, false)]
    {
        let mut world = World::unknown();
        world.group.servers.pop();
        world.set(P, primary("p1", "a", 500, &file(9000, "")));
        world.set(R, replica("r1", "a", 500, &file(4000, UP))).make_durable().look();
        world.promote(500, &[P]).lineage.heir.as_mut().unwrap().is_planned = is_planned;
        // The old primary is not seen as a replica any more.
        world.set(R, primary("r1", "b", 560, &file(4060, &left_at(500)))).look();
        world.recents = Recents::default();
        world.set(P, primary("p2", "c", 0, &file(9000 + of_old, "")));
        let steps = world.set(R, primary("r2", "d", 0, &file(4000 + of_new, ""))).steps();
        assert_eq!(steps.contains(&follow(P)), follows, "{of_old} {of_new}");
    }
}

#[test]
fn the_files_of_a_busy_group_are_ordered_if_they_differ_by_more_than_its_offsets_did() {
    for (of_replica, expected) in [(95, None), (111, Some((R, vec![P])))] {
        let mut world = World::unknown();
        world.group.servers.pop();
        world.set(P, primary("p1", "a", 510, &file(9010, "")));
        world.set(R, replica("r1", "a", 500, &file(4000, UP))).make_durable().look();
        world.recents = Recents::default();
        world.set(P, primary("p2", "b", 0, &file(9100, "")));
        let compared = world.set(R, primary("r2", "c", 0, &file(4000 + of_replica, ""))).look();
        assert_eq!(latest(&compared), expected);
        assert!(!compared.steps.contains(&follow(R)));
    }
}

#[test]
fn a_replica_takes_over_after_a_second_crash_although_its_stream_had_messages() {
    let mut world = World::unknown();
    world.group.servers.pop();
    for _ in 0..2 {
        world.set(P, primary("p1", "a", 500, &file(9000, "")));
        world.set(R, replica("r1", "a", 500, &file(4000, UP))).look();
    }
    // The last 300 bytes of the stream were published messages.
    world.set(P, primary("p2", "b", 0, &file(9100, "")));
    world.set(R, replica("r1", "a", 900, &file(4100, ""))).look();
    assert_eq!(world.look().primary, PrimaryState::Serving);
    assert_eq!(world.die().steps(), [park(R), take_over(R)]);
}

#[test]
fn but_not_if_no_dashboard_has_seen_how_old_its_data_is() {
    let mut world = World::unknown();
    world.group.servers.pop();
    for _ in 0..2 {
        world.set(P, primary("p1", "a", 500, &file(9000, "")));
        world.set(R, replica("r1", "a", 500, &file(4000, UP))).look();
    }
    world.recents = Recents::default();
    world.set(P, primary("p2", "b", 0, &file(90_000, "")));
    world.set(R, replica("r1", "a", 500, &file(4000, ""))).look();
    assert_eq!(world.look().primary, PrimaryState::Serving);
    assert!(!world.die().steps().contains(&take_over(R)));
}
