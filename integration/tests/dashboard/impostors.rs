//! A primary restarts from an old append-only file, and clients fill that file until it is long enough.
//!
//! Nothing in the statistics of the primary shows these writes when the next leader starts.

use std::fs::{self, OpenOptions};
use std::path::Path;

use integration::log::note_fault;
use integration::{DEADLINE, KeywayDashboard, RedisServer, wait_until};
use tempfile::TempDir;

use crate::joining::has_problem;

const KEYS: usize = 100;

fn write(server: &RedisServer, prefix: &str, count: usize) {
    let mut client = server.client();
    for number in 0..count {
        assert_eq!(client.text(&["SET", &format!("{prefix}:{number}"), "value"]), "+OK\r\n");
    }
}

fn wait_stored(dir: &Path, what: &str, is_stored: impl Fn(&str) -> bool) {
    let path = dir.join("keyway/codis-demo.dashboard/keyway.tree");
    wait_until(what, DEADLINE, || {
        let store = fs::read_to_string(&path).expect("read the store");
        if is_stored(&store) { Ok(()) } else { Err("it is not stored") }
    });
}

fn the_next_leader_keeps_the_replica(hide_writes: impl FnOnce(&mut RedisServer)) {
    note_fault();
    let dir = TempDir::new().expect("make a folder");
    let options = RedisServer::options().option("appendonly", "yes");
    let mut primary = options.clone().start();
    let replica = options.replica_of(&primary).start();
    write(&primary, "old", KEYS);
    replica.wait_for_writes_of(&primary);
    let mut dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.add_servers(&[primary.addr()]);
    wait_stored(dir.path(), "the leader knows both files", |store| {
        store.contains(r#"\"file_sizes\":{"#) && !store.contains(r#"\"is_rewriting\":true"#)
    });

    let path = primary.dir().join("appendonlydir/appendonly.aof.1.incr.aof");
    let file = OpenOptions::new().write(true).open(path).expect("open the file");
    let old_length = file.metadata().expect("measure the file").len();
    write(&primary, "only-on-the-replica", KEYS);
    replica.wait_for_writes_of(&primary);
    // However slow the dashboard is, it parks the replica before this delay ends.
    primary.configure("repl-diskless-sync-delay", "600");
    primary.kill();
    file.set_len(old_length).expect("shorten the file");
    primary.restart();
    wait_stored(dir.path(), "the leader has rejected the primary", |store| {
        store.contains(r#"\"impostor\":{"#)
    });
    wait_until("the replica is parked", DEADLINE, || {
        let port = replica.info("replication", "master_port");
        if port.as_deref() == Some("0") { Ok(()) } else { Err(port) }
    });

    write(&primary, "only-on-the-primary", 10 * KEYS);
    dashboard.kill();
    hide_writes(&mut primary);
    dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.wait_product("the primary is still rejected", DEADLINE, |product| {
        has_problem(product, "lost_primary")
    });
    assert_eq!(replica.info("replication", "master_port").as_deref(), Some("0"));
    assert_eq!(replica.client().text(&["DBSIZE"]), format!(":{}\r\n", 2 * KEYS));
}

#[test]
fn a_filled_file_proves_nothing_after_another_restart() {
    the_next_leader_keeps_the_replica(RedisServer::restart);
}

#[test]
fn a_filled_file_proves_nothing_after_a_reset_of_the_statistics() {
    the_next_leader_keeps_the_replica(|primary| {
        assert_eq!(primary.client().text(&["CONFIG", "RESETSTAT"]), "+OK\r\n");
    });
}
