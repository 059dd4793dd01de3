//! Slots migrate between three groups while dashboards, ZooKeeper and proxies fail.
//!
//! Clients of two proxies write all the time. No write is lost, no outdated value is read, and every rebalance
//! completes. `KEYWAY_CHAOS_SEED` repeats the requests of a run.

use std::time::Duration;

use integration::random::chaos_seed;
use integration::workload::{ProxyEndpoint, Workload};
use integration::{DEADLINE, Ensemble, KeywayDashboard, KeywayProxy, RedisServer, wait_until};
use serde_json::{Value, json};

use crate::scene::{is_idle, proxy_of, sizes};

const SESSION: &str = "3s";
const CLIENTS: usize = 4;

/// How long a proxy is suspended. Longer than a lock of slots may take.
const SUSPENSION: Duration = Duration::from_secs(4);

struct Scene {
    proxies: Vec<KeywayProxy>,
    dashboards: Vec<KeywayDashboard>,
    zookeeper: Ensemble,
    _servers: Vec<RedisServer>,
}

impl Scene {
    fn start() -> Self {
        let zookeeper = Ensemble::start();
        let servers: Vec<RedisServer> = (0..3).map(|_| RedisServer::start()).collect();
        let dashboards: Vec<KeywayDashboard> = (0..3)
            .map(|_| KeywayDashboard::on_zookeeper(&zookeeper.addrs(), SESSION).may_resign())
            .collect();
        let proxies = dashboards.iter().take(2).map(proxy_of).collect();
        let addrs: Vec<String> = servers.iter().map(|server| server.addr().to_string()).collect();
        let scene = Self { proxies, dashboards, zookeeper, _servers: servers };
        scene.order(&json!({"order": "add_servers", "addrs": addrs}));
        scene
    }

    /// Executes an order as soon as there is a leader.
    fn order(&self, order: &Value) {
        wait_until("the order is executed", DEADLINE, || {
            let answers = self.dashboards.iter().map(|dashboard| dashboard.order(order));
            // Only the first dashboard that accepts it executes it.
            let mut refusals = Vec::new();
            for answer in answers {
                match answer {
                    Ok(_) => return Ok(()),
                    Err(error) => refusals.push(error),
                }
            }
            Err(refusals)
        });
    }

    /// Migrates slots from a group to the next one, and causes a fault meanwhile.
    fn migrate(&mut self, workload: &Workload, source: u16, fault: impl FnOnce(&mut Self)) {
        let target = source % 3 + 1;
        let order = json!({"order": "migrate_some", "source": source, "target": target, "count": 200,
                "allow": {"scripts": true}});
        self.run(workload, &order, fault);
    }

    /// Requests migrations, causes a fault, and waits for their end.
    fn run(&mut self, workload: &Workload, order: &Value, fault: impl FnOnce(&mut Self)) {
        self.order(order);
        workload.wait_requests_or(50, Duration::from_secs(2));
        fault(self);
        wait_until("the slots have migrated", DEADLINE, || {
            let seen = self.dashboards.iter().find_map(|dashboard| dashboard.product().ok());
            match seen {
                Some(product) if is_idle(&product) => Ok(()),
                other => Err(other.map(|product| product.to_string())),
            }
        });
        workload.wait_requests_or(100, Duration::from_secs(5));
    }

    fn leader(&self) -> Option<usize> {
        self.dashboards.iter().position(KeywayDashboard::is_leader)
    }
}

#[test]
fn every_migration_completes_whatever_fails() {
    let mut scene = Scene::start();
    let seed = chaos_seed();
    let endpoints = scene.proxies.iter().map(|proxy| ProxyEndpoint::new(proxy.addr())).collect();
    let workload = Workload::new(endpoints, &["a", "b", "c", "d", "e", "f"], seed);
    let (mut report, ()) = workload.run_while(CLIENTS, || {
        scene.migrate(&workload, 1, |scene| {
            if let Some(leader) = scene.leader() {
                scene.dashboards[leader].freeze();
                workload.wait_requests_or(u64::MAX / 2, SUSPENSION);
                scene.dashboards[leader].thaw();
            }
        });
        scene.migrate(&workload, 2, |scene| {
            let leader = scene.zookeeper.leader();
            scene.zookeeper.members()[leader].freeze();
            workload.wait_requests_or(u64::MAX / 2, SUSPENSION / 2);
            scene.zookeeper.members()[leader].kill();
        });
        scene.migrate(&workload, 3, |scene| {
            scene.proxies[0].freeze();
            workload.wait_requests_or(u64::MAX / 2, SUSPENSION);
            scene.proxies[0].thaw();
        });
        scene.migrate(&workload, 1, |scene| {
            if let Some(leader) = scene.leader() {
                scene.dashboards.remove(leader).kill();
            }
        });
        let product = scene.dashboards[0].product().expect("there is a leader");
        let rebalance =
            json!({"order": "rebalance", "is_confirmed": true, "allow": {"scripts": true}});
        scene.run(&workload, &rebalance, |scene| {
            scene.proxies[1].kill();
            let token = &product["proxies"][1]["token"];
            scene.order(&json!({"order": "remove_proxy", "token": token, "is_forced": true}));
            scene.proxies[1] = proxy_of(&scene.dashboards[0]);
            workload.endpoints[1].change(scene.proxies[1].addr());
        });
    });
    eprintln!("{} events, errors: {:?}", report.history.len(), report.errors);
    report.history.merge(workload.read_all());
    assert_eq!(report.history.check(), Ok(()));
    let product = scene.dashboards[0].product().expect("there is a leader");
    assert_eq!(sizes(&product).iter().sum::<usize>(), 1024);
    assert!(sizes(&product).iter().all(|size| (341..=342).contains(size)), "{product}");
}
