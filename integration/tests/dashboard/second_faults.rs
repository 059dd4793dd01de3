//! A primary fails together with something else.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use integration::moves::{check_keys, write_keys};
use integration::ports::free_port;
use integration::proxy::{ProxyOptions, command};
use integration::wait::let_pass;
use integration::{DEADLINE, Etcd, KeywayDashboard, KeywayProxy, RedisServer, disk, wait_until};
use tempfile::TempDir;

use crate::joining::has_problem;
use crate::scene::cases::{SYNC_DELAY, WIPE_TIME};
use crate::scene::proxy_with;

const KEYS: usize = 200;

/// One group with keys, two proxies with a `state_dir`, and dashboards with `failover = "on"`.
struct Site {
    proxies: [KeywayProxy; 2],
    options: [ProxyOptions; 2],
    /// The first one leads.
    dashboards: Vec<KeywayDashboard>,
    primary: RedisServer,
    replica: RedisServer,
    dir: TempDir,
}

impl Site {
    fn start(dashboards: usize, arguments: &[&str]) -> Self {
        let (dir, mut primary) = (TempDir::new().expect("make a folder"), RedisServer::start());
        let replica = RedisServer::options().replica_of(&primary).start();
        write_keys(&mut primary.client(), KEYS, 10);
        replica.wait_for_writes_of(&primary);
        primary.configure("repl-diskless-sync-delay", &SYNC_DELAY.to_string());
        let launch = || {
            let mut command = command(dir.path());
            command.env("KEYWAY_DASHBOARD_FAILOVER", "on");
            KeywayDashboard::launch(command, arguments).may_resign()
        };
        let leader = launch();
        leader.add_servers(&[primary.addr()]);
        let options = ["first", "second"].map(|name| {
            KeywayProxy::options().ports(free_port(), free_port()).state_dir(&dir.path().join(name))
        });
        let proxies = options.clone().map(|options| proxy_with(&leader, options));
        // The leader has stored the process of the primary.
        proxies.iter().for_each(|proxy| proxy.log().wait_for(r#""request":"primaries""#));
        let dashboards = std::iter::once(leader).chain((1..dashboards).map(|_| launch())).collect();
        Self { proxies, options, dashboards, primary, replica, dir }
    }

    fn restart_primary_empty(&mut self) {
        self.primary.delete_snapshot();
        self.primary.restart();
    }

    fn expect_failover(&self) {
        let dashboard = self.dashboards.last().expect("a dashboard");
        dashboard.wait_product("the replica takes over", DEADLINE, |product| {
            product["failovers"][0]["new"] == self.replica.addr().to_string()
                && !has_problem(product, "promotion")
        });
        check_keys(&mut self.proxies[1].client(), KEYS, 10);
    }
}

#[test]
fn a_machine_takes_a_member_the_leader_a_proxy_and_the_data_of_a_primary() {
    let mut members = Etcd::cluster();
    let addrs = members.each_ref().map(|member| member.addr().to_string()).join(",");
    let mut site = Site::start(3, &["--etcd", &addrs]);
    // Otherwise, the lost leader alone could still extend the lease of the lost proxy.
    members[0].wait_node("/codis3/codis-demo/leased", DEADLINE, |node| {
        let panels = node.data.matches("grant_ms").count();
        panels > 0
            && site
                .dashboards
                .iter()
                .all(|one| node.data.matches(&one.addr().to_string()).count() == panels)
    });
    members[0].kill();
    site.dashboards[0].kill();
    site.proxies[0].kill();
    site.restart_primary_empty();
    site.expect_failover();
    site.dashboards[1].wait_product("the missing processes are named", DEADLINE, |product| {
        [members[0].addr(), site.dashboards[0].addr()]
            .iter()
            .all(|addr| product["warnings"].to_string().contains(&addr.to_string()))
    });
}

#[test]
fn a_full_etcd_is_named_before_a_failover_needs_it() {
    let etcd = Etcd::start();
    let mut site = Site::start(1, &["--etcd", &etcd.addr().to_string()]);
    etcd.set_full(true);
    site.dashboards[0].wait_product("it is a problem", DEADLINE, |product| {
        product["problems"].to_string().contains("alarm disarm")
    });
    etcd.set_full(false);
    site.primary.kill();
    site.expect_failover();
}

#[test]
fn a_dashboard_names_its_slow_disk_and_stays_the_leader() {
    let store = TempDir::new().expect("make a folder");
    let site = Site::start(1, &["--filesystem", &store.path().to_string_lossy()]);
    // Writes wait for this lock as they would for the disk.
    let lock = std::fs::File::options()
        .write(true)
        .open(store.path().join("data.lck"))
        .expect("open the lock");
    lock.lock().expect("take the lock");
    std::thread::scope(|scope| {
        scope.spawn(|| {
            site.dashboards[0].expect(&serde_json::json!({"order": "create_group", "group": 2}))
        });
        site.dashboards[0].wait_product("the disk is named", DEADLINE, |product| {
            has_problem(product, "store")
                && product["problems"].to_string().contains(&*store.path().to_string_lossy())
        });
        drop(lock);
    });
}

#[test]
fn a_dashboard_with_a_full_disk_names_it_and_protects_replicas() {
    let mut site = Site::start(1, &[]);
    let free = disk::fill(site.dashboards[0].process_id());
    site.dashboards[0]
        .order(&serde_json::json!({"order": "create_group", "group": 2}))
        .expect_err("it is not stored");
    site.dashboards[0].wait_product("the disk is named", DEADLINE, |product| {
        let text = product["problems"][0].to_string();
        text.contains("File too large") && text.contains("directory")
    });
    site.restart_primary_empty();
    site.dashboards[0].log().wait_for("a replica was parked");
    free();
    site.expect_failover();
}

#[test]
fn a_dashboard_without_its_store_protects_a_replica_that_it_cannot_ask() {
    let mut site = Site::start(1, &[]);
    let free = disk::fill(site.dashboards[0].process_id());
    site.dashboards[0]
        .order(&serde_json::json!({"order": "create_group", "group": 2}))
        .expect_err("it is not stored");
    let mut replica = site.replica.client();
    assert_eq!(replica.text(&["CONFIG", "SET", "requirepass", "unknown"]), "+OK\r\n");
    replica.text(&["CLIENT", "KILL", "TYPE", "normal"]);
    site.restart_primary_empty();
    let_pass(WIPE_TIME);
    check_keys(&mut replica, KEYS, 10);
    assert_eq!(replica.text(&["CONFIG", "SET", "requirepass", ""]), "+OK\r\n");
    site.dashboards[0].log().wait_for("a replica was parked");
    free();
    site.expect_failover();
}

#[test]
fn the_full_disk_of_a_proxy_is_a_problem_but_stops_no_failover() {
    let mut site = Site::start(1, &[]);
    let free = disk::fill(site.proxies[1].process_id());
    site.primary.kill();
    site.expect_failover();
    let dir = site.dir.path().join("second");
    site.dashboards[0].wait_product("the disk is named", DEADLINE, |product| {
        has_problem(product, "proxy_disk")
            && product["problems"].to_string().contains(&*dir.to_string_lossy())
    });
    free();
    site.dashboards[0].wait_product("the slots are saved", DEADLINE, |product| {
        !has_problem(product, "proxy_disk")
    });
    let saved = std::fs::read_to_string(dir.join("slots.json")).expect("read the slots");
    assert!(saved.contains(&site.replica.addr().to_string()), "{saved:.300}");
}

#[test]
fn a_proxy_that_starts_does_not_use_a_primary_without_its_data() {
    let mut site = Site::start(1, &[]);
    // The first one prevents the failover, because it has no lease.
    site.proxies.iter_mut().for_each(KeywayProxy::kill);
    site.dashboards[0]
        .wait_product("they are missed", DEADLINE, |product| has_problem(product, "silent_proxy"));
    site.restart_primary_empty();
    wait_until("the replica is parked", DEADLINE, || {
        site.replica.info("replication", "master_port").filter(|port| port == "0").ok_or(())
    });
    site.dashboards[0].freeze();
    let argument = format!("--dashboard={}", site.dashboards[0].addr());
    site.proxies[1] = site.options[1].clone().workers(1).argument(&argument).start();
    site.proxies[1].wait_logged("backend connected");
    site.dashboards[0].thaw();
    site.proxies[1].log().wait_for(r#""request":"start""#);
    let reply = wait_until("the proxy accepts clients", DEADLINE, || {
        let reply =
            site.proxies[1].client().try_command(&["SET", "key", "value"]).unwrap_or_default();
        let reply = String::from_utf8_lossy(&reply).into_owned();
        if reply.is_empty() || reply.contains("online") { Err(reply) } else { Ok(reply) }
    });
    assert_eq!(reply, "-ERR backend is down, the request was not sent\r\n");
    site.proxies[0] = site.options[0].clone().argument(&argument).start();
    site.expect_failover();
}

#[test]
fn a_proxy_that_registers_again_holds_no_slots() {
    let site = Site::start(1, &[]);
    let updates = || site.proxies[0].log().text().matches(r#""slots":1024"#).count();
    let before = updates();
    site.dashboards[0].expect(&serde_json::json!({"order": "add_proxy", "addr": site.proxies[0].admin_addr().to_string(), "is_new": false}));
    assert!(before > 0 && updates() == before);
}
