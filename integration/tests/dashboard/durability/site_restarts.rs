//! The servers of a group and the dashboard stop together, and keys expire before the servers start again, parked.

use std::fs;

use integration::redis_server::RedisOptions;
use integration::{
    AdminClient, DEADLINE, Deadline, KeywayDashboard, KeywayProxy, RedisServer, wait_until,
};
use rustix::process::{Signal, kill_process};
use serde_json::json;

use super::power_failures::shorten_file;
use super::scene::{Scene, ask};
use crate::joining::admin;

const VERSIONS: [fn(RedisOptions) -> RedisOptions; 3] =
    [RedisOptions::redis7, RedisOptions::redis8, RedisOptions::valkey];

/// For how long the keys with a deadline live, in milliseconds.
const LIFE_MS: u64 = 2000;

/// What the drill says about a power failure with `appendfsync always`.
const NO_LOSS: &str = "no acknowledged write would be lost";

struct Site {
    scene: Scene,
    server: RedisOptions,
}

impl Site {
    fn start(version: fn(RedisOptions) -> RedisOptions, fsync: &str) -> Self {
        let server = version(RedisServer::options()).recording_syncs();
        let server = server.option("appendonly", "yes").option("appendfsync", fsync);
        let servers = [server.clone(), server.clone()];
        let scene = Scene::of_servers("on", "10m", KeywayProxy::options(), servers);
        let site = Self { scene, server };
        site.wait_recorded();
        site
    }

    /// Waits until the leader has stored the files of the first group, after the first rewrite of the replica.
    fn wait_recorded(&self) {
        wait_until("the leader has stored the sizes of the files", DEADLINE, || {
            let path = self.scene.dir.path().join("keyway/codis-demo.dashboard/keyway.tree");
            let store = fs::read_to_string(path).unwrap();
            let is_stored = store.matches(r#"\"file_sizes\":{"#).count() == 2
                && !store.contains(r#"\"is_rewriting\":true"#);
            is_stored.then_some(()).ok_or(store)
        });
    }

    fn wait_synced(&self) {
        wait_until("the disks have all writes", DEADLINE, || {
            let bytes: u64 = self.scene.servers[..2].iter().map(RedisServer::unsynced_bytes).sum();
            (bytes == 0).then_some(()).ok_or(bytes)
        });
    }

    fn write_expiring_keys(&self) {
        let lines = (0..50).map(|number| format!("SET {{x}}session:{number} 1 PX {LIFE_MS}"));
        let replies = self.scene.send(&Vec::from_iter(lines).join(";")).read_replies(50);
        assert!(replies.ends_with(b"+OK\r\n"));
    }

    fn count(&self, times: usize) -> u64 {
        let mut client = self.scene.send(&vec!["INCR {x}count"; times].join(";"));
        let replies = String::from_utf8(client.read_replies(times)).unwrap();
        replies.trim_end().rsplit(':').next().unwrap().parse().unwrap()
    }

    /// Starts the stopped servers, and the dashboard when their keys have expired. Returns the counter when all has healed.
    fn start_again(&mut self) -> u64 {
        for stopped in &mut self.scene.servers[..2] {
            stopped.restart_with(|_| self.server.clone().parked());
        }
        (0..2).for_each(|server| self.scene.wait_reply(server, "EXISTS {x}session:49", ":0"));
        self.scene.restart_dashboard();
        wait_until("one server follows the other one", DEADLINE, || {
            let is_connected = |server: &RedisServer| {
                server.info("replication", "master_link_status").as_deref() == Some("up")
            };
            let is_healed = self.scene.servers[..2].iter().any(is_connected);
            is_healed.then_some(()).ok_or_else(|| self.scene.dashboard.product())
        });
        self.scene.served("INCRBY {x}count 0")[1..].parse().unwrap()
    }

    fn drill(&self) -> String {
        self.scene.dashboard.expect(&json!({"order": "drill", "group": 1})).to_string()
    }
}

#[test]
fn the_longer_file_serves_although_keys_have_expired() {
    for (version, shortened) in VERSIONS.into_iter().zip([0, 1, 0]) {
        let mut site = Site::start(version, "everysec");
        site.write_expiring_keys();
        site.scene.dashboard.kill();
        let count = site.count(100);
        site.scene.servers[..2].iter_mut().for_each(RedisServer::request_stop);
        site.scene.servers[..2].iter_mut().for_each(RedisServer::wait_exit);
        shorten_file(&site.scene.servers[shortened]);
        assert_eq!(site.start_again(), count);
    }
}

#[test]
fn after_an_orderly_shutdown_the_outdated_replica_follows_although_it_has_more_keys() {
    for version in VERSIONS {
        let mut site = Site::start(version, "everysec");
        let keys = Vec::from_iter((0..200).map(|number| format!("{{x}}{number}")));
        assert_eq!(site.scene.ask(&format!("MSET {} 1", keys.join(" 1 "))), "+OK");
        site.write_expiring_keys();
        let order = json!({"order": "maintain", "addr": site.scene.servers[1].addr()});
        site.scene.dashboard.expect(&order);
        site.scene.servers[1].request_stop();
        site.scene.servers[1].wait_exit();
        assert_eq!(site.scene.served(&format!("DEL {}", keys.join(" "))), ":200");
        let count = site.count(30);
        site.scene.dashboard.kill();
        site.scene.servers[0].request_stop();
        site.scene.servers[0].wait_exit();
        assert_eq!(site.start_again(), count);
        assert_eq!(site.scene.ask("EXISTS {x}0"), ":0");
    }
}

#[test]
fn a_replica_with_fsync_always_only_joins_after_its_first_rewrite() {
    let mut site = Site::start(RedisOptions::redis7, "always");
    // Its rewrite needs a second for each key.
    let slow = site.server.clone().parked().option("rdb-key-save-delay", "1000000");
    let keys = Vec::from_iter((0..200).map(|number| format!("{{x}}{number}")));
    assert_eq!(site.scene.ask(&format!("MSET {} 1", keys.join(" 1 "))), "+OK");
    site.scene.servers[1].restart_with(|_| slow);
    site.scene.wait_problem("group 1 has no in-sync replica");
    let replica = &site.scene.servers[1];
    wait_until("it has followed for longer than a join takes", DEADLINE, || {
        let seconds = replica.info("persistence", "aof_current_rewrite_time_sec").unwrap();
        (seconds.parse::<i64>().unwrap() >= 5).then_some(()).ok_or(seconds)
    });
    assert!(
        !site.scene.dashboard.product().unwrap()["in_sync"]
            .to_string()
            .contains(&replica.addr().to_string())
    );
    for line in ["rdb-key-save-delay 0", "appendonly no", "appendonly yes"] {
        assert_eq!(ask(replica.client(), &format!("CONFIG SET {line}")), "+OK");
    }
    site.scene.wait_in_sync(1);
}

/// The replica of group 1 copies its primary, and is in sync while its disk still has the earlier file.
/// Returns the counter that only the disk of the primary has.
fn begin_first_rewrite(site: &mut Site) -> u64 {
    // The new dashboard has the default time for a failover.
    site.scene.restart_dashboard();
    let keys = Vec::from_iter((0..200).map(|number| format!("{{x}}{number}")));
    assert_eq!(site.scene.ask(&format!("MSET {} 1", keys.join(" 1 "))), "+OK");
    site.count(1);
    // Its rewrite needs a second for each key, like that of a large server.
    let slow = site.server.clone().parked().option("rdb-key-save-delay", "1000000");
    site.scene.servers[1].restart_with(|_| slow);
    site.scene.wait("the report has the rewrite, for which `health` waits", |product| {
        product["groups"][0]["servers"][1]["is_in_first_rewrite"] == true
    });
    // These writes are only acknowledged when the earlier process has left the set.
    let count = site.count(30);
    site.scene.wait_in_sync(1);
    assert!(site.drill().contains("has not written its file since its last synchronization"));
    count
}

#[test]
fn a_planned_promotion_warns_of_a_file_from_before_a_full_synchronization() {
    let mut site = Site::start(RedisOptions::redis7, "everysec");
    begin_first_rewrite(&mut site);
    let successor = &site.scene.servers[1];
    site.scene.dashboard.expect(&json!({"order": "promote", "group": 1, "addr": successor.addr()}));
    let events =
        AdminClient::anonymous(site.scene.dashboard.addr()).get("/api/keyway/events").text();
    assert!(events.contains("still writes its first file"), "{events}");
    let refusal = format!("the primary {} does not have its keys on its disk", successor.addr());
    wait_until("`health` waits for the new primary", DEADLINE, || {
        match admin(&site.scene.dashboard, site.scene.dir.path(), "health") {
            Err(error) if error.contains(&refusal) => Ok(()),
            other => Err(other),
        }
    });
    // This ends the rewrite.
    assert_eq!(ask(successor.client(), "CONFIG SET appendonly no"), "+OK");
    site.scene.wait("the primary has lost its mark", |product| {
        product["groups"][0]["servers"][0]["is_in_first_rewrite"] == false
    });
}

/// That replica takes over, and crashes, too. Returns the same counter.
fn crash_after_failover_during_first_rewrite(site: &mut Site) -> u64 {
    let count = begin_first_rewrite(site);
    site.scene.servers[0].kill();
    assert_eq!(site.scene.served("INCRBY {x}count 0"), format!(":{count}"));
    let child = site.scene.servers[1].saving_child();
    site.scene.servers[1].kill();
    kill_process(child, Signal::KILL).unwrap();
    site.scene.servers[1].restart_with(|_| site.server.clone().parked());
    site.scene.wait_problem("may be from before its last full synchronization");
    count
}

#[test]
fn a_file_from_before_a_full_synchronization_does_not_hide_that_of_the_old_primary() {
    let mut site = Site::start(RedisOptions::redis7, "everysec");
    let count = crash_after_failover_during_first_rewrite(&mut site);
    site.scene.servers[0].restart_with(|_| site.server.clone().parked());
    site.scene.wait_problem("probably has older data");
    let order = json!({"order": "promote", "group": 1, "addr": site.scene.servers[0].addr()});
    site.scene.dashboard.confirm(&order).unwrap();
    assert_eq!(site.scene.served("INCRBY {x}count 0"), format!(":{count}"));
}

#[test]
fn a_file_from_before_a_full_synchronization_serves_with_a_reported_loss_if_no_other_is_left() {
    let mut site = Site::start(RedisOptions::redis7, "everysec");
    crash_after_failover_during_first_rewrite(&mut site);
    let order = json!({"order": "remove_server", "group": 1, "addr": site.scene.servers[0].addr()});
    site.scene.dashboard.confirm(&order).unwrap();
    site.scene.wait_problem("has lost data and continues without it");
    site.scene.wait_reply(1, "INCRBY {x}count 0", ":1");
    assert_eq!(site.scene.served("INCR {x}count"), ":2");
}

#[test]
fn a_parked_server_can_be_added_as_a_primary() {
    let dir = tempfile::TempDir::new().unwrap();
    let server = RedisServer::options().parked().start();
    let dashboard = KeywayDashboard::in_directory(dir.path());
    dashboard.add_servers(&[server.addr()]);
    assert_eq!(crate::scene::proxy_of(&dashboard).client().served(&["SET", "key", "1"]), "+OK\r\n");
}

/// Cuts the power at a moment when the last write is on no disk, if there is one. Returns the acknowledged counter.
fn lose_power_after_write(site: &mut Site, awaits_unsynced: bool) -> u64 {
    site.scene.dashboard.kill();
    let end = Deadline::after(DEADLINE);
    loop {
        let count = site.count(30);
        let servers = &mut site.scene.servers[..2];
        servers.iter_mut().for_each(RedisServer::freeze);
        if !awaits_unsynced || servers.iter().all(|server| server.unsynced_bytes() > 0) {
            servers.iter_mut().for_each(RedisServer::lose_power);
            return count;
        }
        assert!(end.remaining().is_some(), "each write was on a disk at once");
        servers.iter_mut().for_each(RedisServer::thaw);
    }
}

/// Checks the `forecast` of the drill, and that only `everysec` loses writes.
fn check_power_failure(version: fn(RedisOptions) -> RedisOptions, fsync: &str, forecast: &str) {
    let mut site = Site::start(version, fsync);
    site.wait_synced();
    assert!(site.drill().contains(forecast), "{}", site.drill());
    site.write_expiring_keys();
    let is_lossy = fsync == "everysec";
    let count = lose_power_after_write(&mut site, is_lossy);
    assert_eq!(site.start_again() < count, is_lossy, "{fsync}");
}

#[test]
fn the_newest_servers_lose_no_write_in_a_power_failure_with_fsync_always() {
    for version in [RedisOptions::redis8, RedisOptions::valkey] {
        check_power_failure(version, "always", NO_LOSS);
    }
}

mod smoke {
    use super::*;

    #[test]
    fn a_power_failure_of_all_servers_only_loses_writes_without_fsync_always() {
        let version = RedisOptions::redis7;
        std::thread::scope(|scope| {
            scope.spawn(|| check_power_failure(version, "always", NO_LOSS));
            check_power_failure(version, "everysec", "up to 2 seconds (appendfsync everysec)");
        });
    }
}
