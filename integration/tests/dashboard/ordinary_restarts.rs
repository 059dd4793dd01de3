//! Restarts that lose nothing need no operator.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use integration::moves::{check_keys, write_keys};
use integration::redis_server::RedisOptions;
use integration::{DEADLINE, KeywayDashboard, RedisServer, wait_until};

use crate::scene::cases::{self, ADVISE, Case, SYNC_DELAY};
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

fn is_maintained(group: &mut Group<'_>) {
    let result = group
        .dashboard
        .expect(&serde_json::json!({"order": "maintain", "addr": group.addr(0)}))
        .to_string();
    assert!(result.contains("can be stopped now") && !result.contains("Warning"), "{result}");
}

#[test]
fn a_replica_takes_over_from_a_restarted_primary() {
    cases::run(
        &[],
        vec![
            Case::new("large snapshot", loads_slowly),
            Case::new("maintenance", is_maintained).servers(vec![RedisServer::options(); 3]),
            Case::new("second crash", crashes_again).option("appendonly", "yes"),
        ],
    );
}

fn publishes_until_the_crash(group: &mut Group<'_>) {
    group.send(0, "PUBLISH channel message");
    group.wait_replicated(0);
    group.servers[0].restart();
    group
        .wait("it is accepted", |_| group.events().iter().any(|one| one.contains("has restarted")));
    group.expect_recovery();
}

#[test]
fn messages_are_not_missed_in_an_append_only_file() {
    let with_file = RedisServer::options().option("appendonly", "yes");
    let case = |name, replica| {
        Case::new(name, publishes_until_the_crash).servers(vec![with_file.clone(), replica])
    };
    cases::run(
        &[ADVISE],
        vec![case("two files", with_file.clone()), case("one file", RedisServer::options())],
    );
}

#[test]
fn a_site_with_complete_files_restarts_by_itself() {
    let dir = cases::folder_in_memory();
    let mut dashboard = KeywayDashboard::in_directory(dir.path());
    let mut groups =
        [RedisOptions::redis7, RedisOptions::redis8, RedisOptions::valkey].map(|version| {
            let servers = [(); 3]
                .map(|()| version(RedisServer::options()).option("appendonly", "yes").start());
            servers[1..].iter().for_each(|replica| cases::follow(replica, servers[0].addr()));
            servers
        });
    groups.iter().flat_map(|servers| &servers[1..]).for_each(cases::wait_connected);
    dashboard.add_servers(&groups.each_ref().map(|servers| servers[0].addr()));
    let write = |servers: &[RedisServer; 3], keys| {
        write_keys(&mut servers[0].client(), keys, 10);
        servers[1..].iter().for_each(|replica| replica.wait_for_writes_of(&servers[0]));
    };
    for servers in &groups {
        wait_until("the files are written", DEADLINE, || {
            let is_idle = |one: &RedisServer| {
                one.info("persistence", "aof_rewrite_in_progress").as_deref() == Some("0")
            };
            servers.iter().all(is_idle).then_some(()).ok_or(())
        });
        write(servers, 100);
        // The order returns when the dashboard has stored what it sees.
        dashboard.expect(
            &serde_json::json!({"order": "synchronize", "addr": servers[1].addr().to_string()}),
        );
    }
    drop(dashboard);
    for servers in &mut groups {
        write(servers, 200);
        // One replica stops before the last writes, and starts late.
        servers[2].kill();
        write_keys(&mut servers[0].client(), 300, 10);
        servers[1].wait_for_writes_of(&servers[0]);
        servers.iter_mut().for_each(RedisServer::kill);
        servers[0].restart_with(|options| {
            options.option("repl-diskless-sync-delay", &SYNC_DELAY.to_string())
        });
        servers[1].restart();
    }
    dashboard = KeywayDashboard::in_directory(dir.path());
    for servers in &mut groups {
        dashboard.log().wait_for(&format!("the primary {} has restarted", servers[0].addr()));
        write_keys(&mut servers[0].client(), 400, 10);
        servers[2].restart();
    }
    for replica in groups.iter().flat_map(|servers| &servers[1..]) {
        cases::wait_connected(replica);
        check_keys(&mut replica.client(), 400, 10);
    }
}
