//! The target of old keys loses power before its next fsync. With `everysec`, that only takes new writes.

use integration::moves::{check_keys, keys, wait_state, write_keys};
use integration::wait::{DEADLINE, wait_until};
use integration::{KeywayProxy, RedisServer};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};

use crate::slot_copies::{Copying, run};

const KEYS: usize = 300;
const BYTES: usize = 100;

fn server() -> RedisServer {
    let options = RedisServer::options().option("appendonly", "yes");
    options.option("appendfsync", "everysec").recording_syncs().start()
}

fn restart_after_power_failure(server: &mut RedisServer) {
    server.lose_power();
    server.restart();
    wait_until("the server has loaded its file", DEADLINE, || {
        (server.info("persistence", "loading").as_deref() == Some("0")).then_some(()).ok_or(())
    });
}

/// Keeps a server with some keys from synchronizing its file, until FLUSHALL ends its child process.
fn pause_fsync(server: &RedisServer) {
    // The snapshot takes a second for each key.
    let settings = ["no-appendfsync-on-rewrite yes", "rdb-key-save-delay 1000000"];
    run(&mut server.client(), settings.map(|setting| format!("CONFIG SET {setting}")));
    run(&mut server.client(), ["BGSAVE"]);
}

#[test]
fn the_disk_of_the_target_has_the_keys_when_their_slots_switch() {
    let (source, mut target) = (server(), server());
    let scene = Copying::start(&source);
    write_keys(&mut scene.client(), KEYS, BYTES);
    // This write is synchronized at once, so the next fsync is a second away.
    run(&mut target.client(), ["SET busy 1", "DEL busy"]);
    scene.order(&target, "0-1023", json!({}));
    let mut admin = scene.admin();
    wait_until("the slots have switched", DEADLINE, || {
        let slots = admin.get("/proxy/slots").json();
        (slots[0]["backend_addr"] == target.addr().to_string()).then_some(()).ok_or(())
    });
    integration::log::note_fault();
    restart_after_power_failure(&mut target);
    check_keys(&mut target.client(), KEYS, BYTES);
}

#[test]
fn a_change_of_rules_deletes_keys_only_when_their_target_has_them_on_its_disk() {
    let mut servers = [server(), server()];
    let home = tempfile::TempDir::new().unwrap();
    let proxy = KeywayProxy::options().over(&servers).state_home(home.path()).start();
    run(&mut proxy.client(), (0..KEYS).map(|number| format!("SET job:{number} old")));
    wait_until("the old keys are on the disks", DEADLINE, || {
        servers.iter().all(|server| server.unsynced_bytes() == 0).then_some(()).ok_or(())
    });
    // This write is synchronized at once, so the next fsync is a second away.
    for server in &servers {
        run(&mut server.client(), ["SET busy 1", "DEL busy"]);
    }
    let mut command = std::process::Command::new(integration::proxy::program());
    command.args(["admin", "--proxy", &proxy.admin_addr().to_string()]);
    let output = command.args(["placement", "add", "@join:job:*", "--yes"]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let target = servers.iter_mut().find(|server| keys(server) > 0).unwrap();
    restart_after_power_failure(target);
    assert_eq!(keys(target), KEYS as u64);
}

#[test]
fn a_change_of_rules_needs_a_confirmation_while_its_target_pauses_its_fsync() {
    let servers = [server(), server()];
    let home = tempfile::TempDir::new().unwrap();
    let proxy = KeywayProxy::options().over(&servers).state_home(home.path()).start();
    run(&mut proxy.client(), (0..KEYS).map(|number| format!("SET job:{number} old")));
    servers.iter().for_each(pause_fsync);
    let mut command = std::process::Command::new(integration::proxy::program());
    command.args(["admin", "--proxy", &proxy.admin_addr().to_string()]);
    let output = command.args(["placement", "add", "@join:job:*"]).output().unwrap();
    let refusal = String::from_utf8(output.stderr).unwrap();
    assert!(refusal.contains("will wait until it has finished"), "{refusal}");
    // This also ends the child processes.
    for server in &servers {
        run(&mut server.client(), ["FLUSHALL"]);
    }
}

#[test]
fn a_copy_names_a_paused_fsync_and_its_cancel_waits_for_no_disk() {
    let (source, target) = (server(), server());
    let scene = Copying::start(&source);
    write_keys(&mut scene.client(), KEYS, BYTES);
    // The slot of these keys does not move, so they only prolong the snapshot.
    run(&mut target.client(), (0..KEYS).map(|number| format!("SET {{x}}{number} other")));
    pause_fsync(&target);
    let id = scene.order(&target, "0-511", json!({}));
    let names_the_pause =
        |report: &Value| report.to_string().contains("`no-appendfsync-on-rewrite yes`");
    scene.work_until(id, names_the_pause, || ());
    assert!(keys(&target) > KEYS as u64);

    pause_fsync(&source);
    scene.control(id, "cancel");
    wait_state(&mut scene.admin(), id, "cancelled");
    assert_eq!((keys(&source), keys(&target)), (KEYS as u64, KEYS as u64));
    for server in [&source, &target] {
        run(&mut server.client(), ["FLUSHALL"]);
    }
}

/// Before Redis 7.0.11, only a further write makes such a server repeat the fsync that it has skipped.
#[test]
fn a_target_that_syncs_each_write_has_the_keys_that_arrived_during_its_snapshot() {
    let (source, mut target) = (server(), server());
    let scene = Copying::start(&source);
    write_keys(&mut scene.client(), KEYS, BYTES);
    run(&mut target.client(), ["CONFIG SET appendfsync always"]);
    // The slot of these keys does not move, so they only prolong the snapshot.
    run(&mut target.client(), (0..KEYS).map(|number| format!("SET {{x}}{number} other")));
    pause_fsync(&target);
    let id = scene.order(&target, "0-511", json!({}));
    let names_the_pause =
        |report: &Value| report.to_string().contains("`no-appendfsync-on-rewrite yes`");
    scene.work_until(id, names_the_pause, || ());
    assert!(target.unsynced_bytes() > 0);
    // With this signal, a server cancels its snapshot. FLUSHALL would be a write.
    kill_process(target.saving_child(), Signal::USR1).unwrap();
    wait_state(&mut scene.admin(), id, "done");
    let moved_and_other = keys(&target);
    assert_eq!(keys(&source) + moved_and_other, 2 * KEYS as u64);
    integration::log::note_fault();
    restart_after_power_failure(&mut target);
    assert_eq!(keys(&target), moved_and_other);
}

#[test]
fn a_move_key_by_key_warns_unless_its_target_syncs_each_write() {
    for (policy, is_warned) in [("everysec", true), ("always", false)] {
        let (source, target) = (server(), server());
        run(&mut target.client(), [format!("CONFIG SET appendfsync {policy}")]);
        let scene = Copying::start(&source);
        let id = scene.order(&target, "0-9", json!({"method": "migrate"}));
        let warning = wait_state(&mut scene.admin(), id, "done")["warning"].to_string();
        assert_eq!(warning.contains("`appendfsync always`"), is_warned, "{warning}");
    }
}
