//! Runs several cases at the same time, each in its own group of one product: most of their time is waiting.
//!
//! Every group begins healthy, with keys. Its servers replicate with the default settings of Redis. They are started as
//! primaries and get their roles by a command, so a server that restarts is a primary.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::thread;
use std::time::Duration;

use integration::redis_server::RedisOptions;
use integration::{DEADLINE, Gate, KeywayDashboard, RedisServer, wait_until};
use serde_json::Value;
use tempfile::TempDir;

use super::group::Group;
use super::proxy_of;
use super::watch::Watch;

/// The default of `repl-diskless-sync-delay` in all supported servers, in seconds. The fixture sets 0.
pub(crate) const SYNC_DELAY: u64 = 5;

/// After this time, a replica that still follows the restarted primary has lost its data.
pub(crate) const WIPE_TIME: Duration = Duration::from_secs(SYNC_DELAY + 3);

/// The shortest `failover_after`.
pub(crate) const HASTY: (&str, &str) = ("KEYWAY_DASHBOARD_FAILOVER_AFTER", "2s");
pub(crate) const ADVISE: (&str, &str) = ("KEYWAY_DASHBOARD_FAILOVER", "advise");
pub(crate) const OFF: (&str, &str) = ("KEYWAY_DASHBOARD_FAILOVER", "off");

/// The servers of a group, and what happens to them.
pub(crate) struct Case {
    name: String,
    servers: Vec<RedisOptions>,
    host: IpAddr,
    has_gates: bool,
    has_config: bool,
    happening: Box<dyn FnOnce(&mut Group<'_>) + Send>,
}

/// Running servers. The first one is the primary.
pub(super) struct Members {
    pub(super) servers: Vec<RedisServer>,
    pub(super) gates: Vec<Gate>,
    pub(super) addrs: Vec<SocketAddr>,
}

impl Case {
    /// A primary with one replica.
    pub(crate) fn new(name: &str, happening: impl FnOnce(&mut Group<'_>) + Send + 'static) -> Self {
        Self {
            name: name.to_owned(),
            servers: vec![RedisServer::options(); 2],
            host: Ipv4Addr::LOCALHOST.into(),
            has_gates: false,
            has_config: true,
            happening: Box::new(happening),
        }
    }

    /// Uses these servers. The first one is the primary.
    pub(crate) fn servers(self, servers: Vec<RedisOptions>) -> Self {
        Self { servers, ..self }
    }

    /// Sets an option of all servers.
    pub(crate) fn option(self, name: &str, value: &str) -> Self {
        let servers = self.servers.iter().map(|one| one.clone().option(name, value)).collect();
        self.servers(servers)
    }

    /// The dashboard, the proxy and the replicas reach each server through a gate.
    pub(crate) fn with_gates(self) -> Self {
        Self { has_gates: true, ..self }
    }

    pub(crate) fn with_ipv6(self) -> Self {
        Self { host: Ipv6Addr::LOCALHOST.into(), ..self.option("bind", "127.0.0.1 ::1") }
    }

    /// The servers have no command CONFIG, so they keep the delay of the fixture.
    pub(crate) fn without_config(self) -> Self {
        Self { has_config: false, ..self.option("rename-command", "CONFIG ") }
    }

    fn start(&self) -> Members {
        let mut servers: Vec<_> = self.servers.iter().cloned().map(RedisOptions::start).collect();
        let mut addrs: Vec<_> =
            servers.iter().map(|one| SocketAddr::new(self.host, one.addr().port())).collect();
        let mut gates = Vec::new();
        if self.has_gates {
            gates = addrs.iter().copied().map(Gate::before).collect();
            addrs = gates.iter().map(Gate::addr).collect();
            for (server, addr) in servers.iter_mut().zip(&addrs) {
                server.configure("replica-announce-port", &addr.port().to_string());
            }
        }
        servers[1..].iter().for_each(|replica| follow(replica, addrs[0]));
        Members { servers, gates, addrs }
    }

    /// Waits for the first synchronization. Only later ones have the default delay.
    fn finish_start(&self, members: &mut Members) {
        members.servers[1..].iter().for_each(wait_connected);
        if self.has_config {
            for server in &mut members.servers {
                server.configure("repl-diskless-sync-delay", &SYNC_DELAY.to_string());
            }
        }
    }
}

/// Makes a server a replica, as an operator would by hand.
pub(crate) fn follow(replica: &RedisServer, primary: SocketAddr) {
    let command = ["REPLICAOF".to_owned(), primary.ip().to_string(), primary.port().to_string()];
    assert_eq!(replica.client().text(&command), "+OK\r\n");
}

/// Waits until a replica has loaded the data of its primary.
pub(crate) fn wait_connected(replica: &RedisServer) {
    wait_until("the replica is connected", DEADLINE, || {
        let status = replica.info("replication", "master_link_status");
        if status.as_deref() == Some("up") { Ok(()) } else { Err(status) }
    });
}

/// Runs the cases with one proxy and one dashboard, which has `failover = "on"` unless the variables change it.
pub(crate) fn run(variables: &[(&str, &str)], cases: Vec<Case>) {
    let dir = folder_in_memory();
    let mut all: Vec<Members> = cases.iter().map(Case::start).collect();
    cases.iter().zip(&mut all).for_each(|(case, members)| case.finish_start(members));
    let other = RedisServer::start();
    let dashboard = KeywayDashboard::with_failover(dir.path(), None, variables);
    let mut proxy = proxy_of(&dashboard);
    let primaries: Vec<_> = all.iter().map(|members| members.addrs[0]).collect();
    dashboard.add_servers(&[primaries, vec![other.addr()]].concat());
    let product = dashboard.product().expect("the dashboard answers");
    let other_key = format!("{{{}}}other", tag_of(&product["groups"][all.len()]));
    assert_eq!(proxy.client().text(&["SET", &other_key, "value"]), "+OK\r\n");
    let watch = Watch::new(&dashboard);
    let failed: Vec<String> = thread::scope(|scope| {
        let start = |(index, (case, members)): (usize, (Case, Members))| {
            let tag = tag_of(&product["groups"][index]);
            let mut group = Group::new(index + 1, tag, members, &watch, proxy.addr(), &other);
            let name = format!("group {}: {}", index + 1, case.name);
            let thread = thread::Builder::new().name(name.clone()).spawn_scoped(scope, move || {
                group.write_old_keys();
                (case.happening)(&mut group);
                // The servers run until all cases have ended.
                group
            });
            (name, thread.expect("start a thread"))
        };
        let threads: Vec<_> = cases.into_iter().zip(all).enumerate().map(start).collect();
        let ended: Vec<_> = threads.into_iter().map(|(name, one)| (name, one.join())).collect();
        ended.into_iter().filter(|(_, result)| result.is_err()).map(|(name, _)| name).collect()
    });
    assert!(failed.is_empty(), "these cases have failed, see above: {failed:#?}");
    assert_eq!(proxy.client().text(&["GET", &other_key]), "$5\r\nvalue\r\n");
    proxy.kill();
}

/// A hash tag for the first slot of a group.
fn tag_of(group: &Value) -> String {
    let first = group["slots"].as_str().and_then(|slots| slots.split('-').next()?.parse().ok());
    let first: usize = first.expect("the group has slots");
    let mut tags = (0..u16::MAX).map(|number| number.to_string());
    tags.find(|tag| routing::slot_of(tag.as_bytes()).index() == first).expect("each slot has one")
}

/// A folder for a dashboard that stores many changes at once. Builds on the same disk would delay each of them.
pub(crate) fn folder_in_memory() -> TempDir {
    TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).expect("make a folder")
}
