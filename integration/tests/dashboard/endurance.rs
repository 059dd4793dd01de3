//! Failovers, promotions and disturbances in a whole product: three dashboards, three ZooKeepers, two proxies, and
//! three groups with two replicas each, while clients write.
//!
//! ```text
//!   clients ─► proxies ─► gate ─► server        a gate holds or cuts the connections of its server
//!   dashboards ──────────► gate ─► server ◄─ gate ◄─ replicas
//! ```
//! `just failovers` and `just disturbances` are the long versions.

#![expect(clippy::indexing_slicing, reason = "a test fails by panicking")]
#![expect(clippy::print_stderr, reason = "the progress and the results of a long run")]

use std::time::Duration;

use integration::gate::Gate;
use integration::random::{Random, chaos_seed};
use integration::wait::let_pass;
use integration::workload::{ProxyEndpoint, Workload};
use integration::{
    DEADLINE, Deadline, Ensemble, KeywayDashboard, KeywayProxy, RawClient, RedisServer, wait_until,
};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::failover::{ROUNDS_PER_HISTORY, print, rounds, wait_confirmed};
use crate::scene::proxy_of;

const SESSION: &str = "3s";
const NO_PAUSE: (&str, &str) = ("KEYWAY_DASHBOARD_FAILOVER_PAUSE", "0s");

const GROUPS: usize = 3;
const SERVERS_PER_GROUP: usize = 3;
const CLIENTS: usize = 4;

const PROMOTIONS_PER_FAILOVER: usize = 4;

/// Keys in all groups.
const PROBES: usize = 24;

/// The time for the recovery of everything after several faults at once.
const RECOVERY: Duration = Duration::from_secs(90);

/// The longest disturbance in milliseconds. `failover_after` is 5 seconds.
const DISTURBANCE_MS: u64 = 4000;

/// What fails together with a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Company {
    Nothing,
    /// The leading dashboard is killed.
    Leader,
    /// The leader of ZooKeeper is killed.
    ZooKeeper,
    /// A proxy hangs, so its lease has to end first.
    Proxy,
    /// The primary of another group is killed.
    Primary,
}

/// How a primary fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Killed,
    Suspended,
    /// Its connections are closed, and new ones refused.
    Cut,
    /// Its connections are open, but no data arrives.
    Held,
}

const FAULTS: [Fault; 4] = [Fault::Killed, Fault::Suspended, Fault::Cut, Fault::Held];

/// Half of the primaries fail alone.
const COMPANIES: [Company; 8] = [
    Company::Nothing,
    Company::Leader,
    Company::Nothing,
    Company::ZooKeeper,
    Company::Nothing,
    Company::Proxy,
    Company::Nothing,
    Company::Primary,
];

struct Member {
    server: RedisServer,
    gate: Gate,
}

impl Member {
    fn fail(&mut self, fault: Fault) {
        match fault {
            Fault::Killed => self.server.kill(),
            Fault::Suspended => self.server.freeze(),
            Fault::Cut => self.gate.cut(),
            Fault::Held => self.gate.freeze(),
        }
    }

    fn recover(&mut self, fault: Fault) {
        match fault {
            Fault::Killed => self.server.restart(),
            Fault::Suspended => self.server.thaw(),
            Fault::Cut | Fault::Held => self.gate.pass(),
        }
    }
}

struct Scene {
    proxies: Vec<KeywayProxy>,
    dashboards: Vec<KeywayDashboard>,
    members: Vec<Member>,
    zookeeper: Ensemble,
    dir: TempDir,
}

impl Scene {
    fn start() -> Self {
        let dir = TempDir::new().expect("make a folder");
        let zookeeper = Ensemble::start();
        let member = |_| {
            let server = RedisServer::start();
            Member { gate: Gate::before(server.addr()), server }
        };
        let members: Vec<Member> = (0..GROUPS * SERVERS_PER_GROUP).map(member).collect();
        let mut scene =
            Self { proxies: Vec::new(), dashboards: Vec::new(), members, zookeeper, dir };
        scene.dashboards = (0..3).map(|_| scene.dashboard()).collect();
        scene.proxies = scene.dashboards.iter().take(2).map(proxy_of).collect();
        let addr = |member: &Member| member.gate.addr().to_string();
        let (primaries, replicas) = scene.members.split_at(GROUPS);
        let addrs: Vec<String> = primaries.iter().map(addr).collect();
        scene.order(&json!({"order": "add_servers", "addrs": addrs}));
        for (replica, group) in replicas.iter().zip((1..=GROUPS).cycle()) {
            let addr = addr(replica);
            scene.order(&json!({"order": "add_replica", "group": group, "addr": addr}));
        }
        scene.wait_followed();
        scene
    }

    fn dashboard(&self) -> KeywayDashboard {
        let addrs = self.zookeeper.addrs();
        KeywayDashboard::with_failover(self.dir.path(), Some((&addrs, SESSION)), &[NO_PAUSE])
            .may_resign()
    }

    fn workload(&self, round: usize) -> Workload {
        let endpoints = self.proxies.iter().map(|proxy| ProxyEndpoint::new(proxy.addr())).collect();
        let tags: Vec<String> = (0..6).map(|tag| format!("{round}-{tag}")).collect();
        let tags: Vec<&str> = tags.iter().map(String::as_str).collect();
        Workload::new(endpoints, &tags, round as u64)
    }

    /// The state of the product from the first dashboard that knows it.
    fn product(&self) -> Result<Value, String> {
        let answers = self.dashboards.iter().map(KeywayDashboard::product);
        let current = answers.map(|answer| match answer {
            Ok(product) if product["outdated_for"].is_null() => Ok(product),
            Ok(_) => Err("the state is outdated".to_owned()),
            Err(error) => Err(error),
        });
        current.reduce(Result::or).unwrap_or_else(|| Err("there is no dashboard".to_owned()))
    }

    /// Sends an order until a dashboard executes it.
    fn order(&self, order: &Value) {
        wait_until(&format!("{order} is executed"), RECOVERY, || {
            let mut refusals = Vec::new();
            for dashboard in &self.dashboards {
                match dashboard.order(order) {
                    Ok(_) => return Ok(()),
                    // An attempt whose response was lost.
                    Err(error) if error.contains("is already") => return Ok(()),
                    Err(error) => refusals.push(error),
                }
            }
            Err(refusals)
        });
    }

    fn wait(&self, what: &str, is_reached: impl Fn(&Value) -> bool) -> Value {
        wait_until(what, RECOVERY, || match self.product() {
            Ok(product) if is_reached(&product) => Ok(product),
            Ok(product) => Err(product.to_string()),
            Err(error) => Err(error),
        })
    }

    /// Waits until all replicas have all writes of their primaries.
    fn wait_followed(&self) -> Value {
        self.wait("the replicas have all writes", |product| {
            (0..GROUPS).all(|group| {
                let servers = servers(product, group);
                servers.len() == SERVERS_PER_GROUP
                    && servers.iter().skip(1).all(|one| one["lag"] == 0)
                    && product["groups"][group]["is_promoting"] == false
            })
        })
    }

    fn member(&mut self, addr: &str) -> &mut Member {
        let found = self.members.iter_mut().find(|one| one.gate.addr().to_string() == addr);
        found.expect("it is one of the servers")
    }

    /// Waits until clients can write to all groups through a proxy, and returns the time since `begun`.
    fn wait_served(&self, proxy: usize, begun: Deadline) -> Duration {
        wait_until("clients can write", RECOVERY, || {
            let addr = self.proxies[proxy].addr();
            let client = RawClient::try_connect(addr).map_err(|error| error.to_string())?;
            let mut client = client;
            for key in 0..PROBES {
                match client.try_command(&["SET", &format!("probe{key}"), "1"]) {
                    Ok(reply) if reply == b"+OK\r\n" => {}
                    reply => return Err(format!("{reply:?}")),
                }
            }
            Ok(())
        });
        begun.elapsed()
    }

    /// Lets primaries fail, and waits until they are replaced and everything has recovered.
    fn fail_over(&mut self, workload: &Workload, round: usize) -> Duration {
        let fault = FAULTS[round % FAULTS.len()];
        let company = COMPANIES[(round / FAULTS.len() + round) % COMPANIES.len()];
        let (mut failed, mut member) = (Vec::new(), None);
        let leader = self.dashboards.iter().position(KeywayDashboard::is_leader);
        let begun = workload.while_idle(|| {
            let product = self.wait_followed();
            failed.push((primary(&product, round % GROUPS), fault));
            if company == Company::Primary {
                failed.push((primary(&product, (round + 1) % GROUPS), Fault::Killed));
            }
            for (addr, _) in &failed {
                wait_confirmed(&self.member(addr).server, SERVERS_PER_GROUP - 1);
            }
            let begun = Deadline::after(RECOVERY);
            failed.iter().for_each(|(addr, fault)| self.member(addr).fail(*fault));
            match company {
                Company::Nothing | Company::Primary => {}
                Company::Leader => self.dashboards.remove(leader.unwrap_or_default()).kill(),
                Company::ZooKeeper => member = Some(self.zookeeper.kill_leader()),
                Company::Proxy => self.proxies[1].freeze(),
            }
            begun
        });
        let taken = self.wait_served(0, begun);
        eprintln!("{round}: {fault:?} with {company:?}: served after {taken:.1?}");
        self.wait("all failed primaries are replaced", |product| {
            let primaries: Vec<String> = (0..GROUPS).map(|group| primary(product, group)).collect();
            failed.iter().all(|(addr, _)| !primaries.contains(addr))
        });
        failed.iter().for_each(|(addr, fault)| self.member(addr).recover(*fault));
        match company {
            Company::Nothing | Company::Primary => {}
            Company::Leader => self.dashboards.push(self.dashboard()),
            Company::ZooKeeper => self.zookeeper.restart(member.unwrap_or_default()),
            Company::Proxy => self.proxies[1].thaw(),
        }
        self.wait_served(1, begun);
        self.wait_followed();
        taken
    }

    /// Promotes a replica, and returns how long this took.
    fn promote(&self, number: usize) -> Duration {
        let product = self.wait_followed();
        let group = number % GROUPS;
        let replica = 1 + number / GROUPS % (SERVERS_PER_GROUP - 1);
        let addr = servers(&product, group)[replica]["addr"].clone();
        let begun = Deadline::after(DEADLINE);
        self.order(&json!({"order": "promote", "group": group + 1, "addr": addr}));
        let taken = begun.elapsed();
        self.wait("the replica is the primary", |product| addr == primary(product, group));
        taken
    }
}

fn servers(product: &Value, group: usize) -> Vec<Value> {
    product["groups"][group]["servers"].as_array().cloned().unwrap_or_default()
}

fn primary(product: &Value, group: usize) -> String {
    let servers = servers(product, group);
    servers.first().and_then(|one| one["addr"].as_str()).unwrap_or_default().to_owned()
}

#[test]
fn no_write_is_lost_in_many_failovers_and_promotions() {
    let mut scene = Scene::start();
    let (mut alone, mut combined, mut promotions) = (Vec::new(), Vec::new(), Vec::new());
    let rounds: Vec<usize> = (0..rounds(2)).collect();
    for part in rounds.chunks(ROUNDS_PER_HISTORY) {
        let workload = scene.workload(part[0]);
        let (mut report, ()) = workload.run_while(CLIENTS, || {
            for round in part {
                workload.wait_requests(300);
                let taken = scene.fail_over(&workload, *round);
                let is_alone = COMPANIES[(round / FAULTS.len() + round) % COMPANIES.len()];
                let times = if is_alone == Company::Nothing { &mut alone } else { &mut combined };
                times.push(taken);
                for number in 0..PROMOTIONS_PER_FAILOVER {
                    workload.wait_requests(50);
                    promotions.push(scene.promote(round * PROMOTIONS_PER_FAILOVER + number));
                }
            }
            workload.wait_requests(300);
        });
        report.history.merge(workload.read_all());
        assert_eq!(report.history.check(), Ok(()), "rounds {part:?}");
        eprintln!("rounds {part:?}: {} events are correct", report.history.len());
    }
    let all: Vec<Duration> = alone.iter().chain(&combined).copied().collect();
    print("a primary alone", alone);
    print("a primary with others", combined);
    print("all failovers", all);
    print("promotions", promotions);
    scene.proxies.iter_mut().for_each(KeywayProxy::kill);
}

/// The duration of the disturbances: `KEYWAY_DISTURBANCE` minutes in long runs.
fn disturbance() -> Duration {
    let minutes = std::env::var("KEYWAY_DISTURBANCE").ok().and_then(|text| text.parse().ok());
    minutes.map_or(Duration::from_secs(45), |minutes: u64| Duration::from_secs(60 * minutes))
}

/// Suspends a random process, or holds or cuts the connections of a server, for one to four seconds.
fn disturb(scene: &mut Scene, random: &mut Random) {
    let length = Duration::from_millis(1000 + random.below(DISTURBANCE_MS - 1000));
    let pause = || let_pass(length);
    let pick = |random: &mut Random, count: usize| {
        usize::try_from(random.below(count as u64)).unwrap_or_default()
    };
    let choice = random.below(100);
    match choice {
        0..70 => {
            let count = scene.members.len();
            let member = &mut scene.members[pick(random, count)];
            let fault = FAULTS[1 + pick(random, FAULTS.len() - 1)];
            member.fail(fault);
            pause();
            member.recover(fault);
        }
        70..80 => {
            let proxy = pick(random, scene.proxies.len());
            scene.proxies[proxy].freeze();
            pause();
            scene.proxies[proxy].thaw();
        }
        80..90 => {
            let dashboard = pick(random, scene.dashboards.len());
            scene.dashboards[dashboard].freeze();
            pause();
            scene.dashboards[dashboard].thaw();
        }
        _ => {
            let leader = scene.zookeeper.leader();
            scene.zookeeper.members()[leader].freeze();
            pause();
            scene.zookeeper.members()[leader].thaw();
        }
    }
}

#[test]
fn disturbances_cause_no_failover() {
    let mut scene = Scene::start();
    let before = scene.wait_followed();
    let primaries = |product: &Value| (0..GROUPS).map(|group| primary(product, group)).collect();
    let expected: Vec<String> = primaries(&before);
    let mut random = Random::new(chaos_seed());
    let (begun, length) = (Deadline::after(DEADLINE), disturbance());
    let mut count = 0;
    while begun.elapsed() < length {
        let workload = scene.workload(count);
        workload.run_while(CLIENTS, || {
            for _ in 0..20 {
                disturb(&mut scene, &mut random);
                workload.wait_requests_or(100, Duration::from_secs(2));
                count += 1;
                if begun.elapsed() >= length {
                    break;
                }
            }
        });
        let product = scene.wait("a dashboard leads", |_| true);
        let found: Vec<String> = primaries(&product);
        assert_eq!((&found, &product["failovers"]), (&expected, &json!([])), "{product}");
        eprintln!("{count} disturbances in {:.0?}: no failover", begun.elapsed());
    }
    scene.wait_served(0, Deadline::after(RECOVERY));
    scene.proxies.iter_mut().for_each(KeywayProxy::kill);
}
