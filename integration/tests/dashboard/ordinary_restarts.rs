//! Restarts that lose nothing need no operator.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use crate::scene::cases::{self, Case};
use crate::scene::group::Group;

fn loads_slowly(group: &mut Group<'_>) {
    group.send(
        0,
        &format!(
            "EVAL for\ti=1,20000\tdo\tredis.call('SET','{}'..i,('x'):rep(19))end 0",
            group.key("")
        ),
    );
    group.save(0);
    group.wait_replicated(0);
    group.servers[0].restart_with(|options| {
        options
            .option("key-load-delay", "5000")
            .option("loading-process-events-interval-bytes", "1024")
    });
    group.wait_primary(1);
    assert_eq!(group.servers[0].info("persistence", "loading").as_deref(), Some("1"));
    group.send(0, "CONFIG SET key-load-delay 0");
    group.expect_recovery();
}

fn crashes_again(group: &mut Group<'_>) {
    // So the replica has not got a snapshot at the second crash.
    group.servers[0].restart_with(|options| options.option("repl-diskless-sync-delay", "60"));
    group.wait("it is accepted", |_| {
        group.events().iter().any(|one| one.contains("has restarted")) && group.is_served()
    });
    group.servers[0].kill();
    group.wait_primary(1);
    group.servers[0].restart();
    group.expect_recovery();
}

#[test]
fn a_replica_takes_over_from_a_restarted_primary() {
    cases::run(
        &[],
        vec![
            Case::new("large snapshot", loads_slowly),
            Case::new("second crash", crashes_again).option("appendonly", "yes"),
        ],
    );
}
