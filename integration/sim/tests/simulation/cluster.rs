//! Proxies over a Redis Cluster whose slots migrate at random moments.
//!
//! ```text
//!   clients ─► proxy A, proxy B ─► simulated nodes: MOVED, ASK, TRYAGAIN ◄─ operator: SETSLOT, MIGRATE
//!      │             │                    ▲
//!      │             └─ CLUSTER SHARDS ───┘
//!      └─► history ─► checker
//! ```
//!
//! The operator does the same as `redis-cli --cluster reshard`. The nodes receive the new owner of a slot one
//! after the other, in any order, so they redirect requests to each other for a moment.
//!
//! The seed also determines the [`Course`].

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use actors::defect::{Defect, set_defect};
use config::{BackendUrl, Config, Secret};
use routing::{KeySpace, SlotId, SlotTable};
use tokio::time::Instant;

use crate::client::{Client, Counts, Key, Stage, count};
use crate::control::settle;
use crate::driver::{Report, judge, report_of, wait_for};
use crate::history::History;
use crate::proxy::{self, Proxy, join};
use crate::server::{Cut, Kind, Network, Server, SlotOrder, Talk};
use crate::world::{World, pause};

const PROXIES: usize = 2;
const NODES: usize = 3;
const CLIENTS: u64 = 5;
const TAGS: usize = 5;
const MIGRATIONS: usize = 12;

/// The percentage of requests for which a node says that the cluster is down.
const DOWN_PERCENT: u64 = 2;

/// Maximum pause of a client between requests.
const CLIENT_PAUSE_MS: u64 = 80;

/// Maximum time until a proxy has noticed the owner of a slot.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout of MIGRATE. Copies are never lost, because a real cluster would then return old values.
const MIGRATE_TIMEOUT_MS: &str = "60000";

/// What happens if a node begins to serve a slot in the middle of a pipeline (`docs/operating/redis-cluster.md`): the cluster was down for a
/// moment, the slot returns before the proxies have noticed that it was elsewhere, or a proxy knows its owner before the owner does.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Course {
    /// The proxies have `cluster_strict_order`.
    Strict,
    /// It does not happen: the cluster stays up, and the operator waits for the proxies and tells the target first.
    Waiting,
    /// A refused request may fail.
    Overtaking,
}

/// Runs a seed. Without faults, no request may fail.
pub(crate) fn run(seed: u64, has_faults: bool, defect: Option<Defect>) -> Report {
    set_defect(defect);
    let course = match seed % 3 {
        0 => Course::Strict,
        1 => Course::Waiting,
        _ => Course::Overtaking,
    };
    let report = report_of(seed, async |world| Run::start(world, has_faults, course).run().await);
    set_defect(None);
    report
}

struct Run {
    stage: Rc<Stage>,
    network: Rc<Network>,
    /// The owner of each slot with keys.
    owners: Vec<(SlotId, usize)>,
    epoch: u64,
    course: Course,
}

/// Slots that migrate together.
struct Migration {
    slots: Vec<SlotId>,
    source: Rc<Server>,
    target: Rc<Server>,
}

impl Run {
    fn start(world: Rc<World>, has_faults: bool, course: Course) -> Self {
        let network = Network::start(&world, NODES, Kind::Cluster);
        join(&network);
        let config = Config { cluster_strict_order: course == Course::Strict, ..config(&network) };
        let proxies =
            (0..PROXIES).map(|index| Proxy::with_config(index, Rc::clone(&world), config.clone()));
        let key = |tag, kind| Key {
            database: 0,
            name: format!("{{t{tag}}}{kind}"),
            is_list: kind == "list",
        };
        let keys: Vec<_> =
            (0..TAGS).flat_map(|tag| ["text", "more", "list"].map(|kind| key(tag, kind))).collect();
        let stage = Rc::new(Stage {
            proxies: proxies.collect(),
            history: History::new(keys.len()),
            keys,
            has_faults: Cell::new(has_faults),
            is_cluster: true,
            may_be_overtaken: course == Course::Overtaking,
            has_deletions: true,
            client_pause_ms: CLIENT_PAUSE_MS,
            has_restarts: Cell::default(),
            is_over: Cell::default(),
            counts: Counts::default(),
            world,
        });
        let slots = (0..TAGS).map(|tag| KeySpace::Cluster.slot_of(format!("t{tag}").as_bytes()));
        let owners: Vec<_> = slots.zip((0..NODES).cycle()).collect();
        for server in &network.servers {
            server.go_down_sometimes(if course == Course::Waiting { 0 } else { DOWN_PERCENT });
            for (slot, owner) in &owners {
                server.set_slot(*slot, SlotOrder::Node(*owner, 1));
            }
        }
        Self { stage, network, owners, epoch: 1, course }
    }

    /// Runs the seed and returns a summary.
    async fn run(mut self) -> String {
        let stage = Rc::clone(&self.stage);
        let world = &stage.world;
        for proxy in &stage.proxies {
            proxy.start(SlotTable::offline_in(KeySpace::Cluster));
        }
        let clients = (0..CLIENTS).map(|number| {
            let client = Client::new(number, Rc::clone(&stage));
            world.spawn(client.run())
        });
        let clients: Vec<_> = clients.collect();
        for _ in 0..MIGRATIONS {
            pause(world.random.below(400)).await;
            if stage.has_faults.get() && world.random.percent(60) {
                self.break_something();
            }
            let migration = self.choose();
            self.migrate(&migration).await;
        }
        self.heal().await;
        stage.is_over.set(true);
        wait_for(world, "the clients", clients).await;
        for (proxy, number) in stage.proxies.iter().zip(CLIENTS..) {
            Client::new(number, Rc::clone(&stage)).read_all(proxy).await;
        }
        judge(&stage);
        stage.counts.to_string()
    }

    /// Chooses one or more slots of a node, and their target.
    fn choose(&self) -> Migration {
        let random = &self.stage.world.random;
        let (first, source) = *random.choose(&self.owners);
        let is_chosen = |(slot, owner): &&(SlotId, usize)| {
            *slot == first || *owner == source && random.percent(30)
        };
        let target = (source + 1 + random.index(NODES - 1)) % NODES;
        Migration {
            slots: self.owners.iter().filter(is_chosen).map(|(slot, _)| *slot).collect(),
            source: Rc::clone(&self.network.servers[source]),
            target: Rc::clone(&self.network.servers[target]),
        }
    }

    async fn migrate(&mut self, migration: &Migration) {
        let Migration { slots, source, target } = migration;
        let world = Rc::clone(&self.stage.world);
        if self.course == Course::Waiting {
            self.wait_noticed(migration).await;
        }
        for slot in slots {
            target.set_slot(*slot, SlotOrder::Importing);
            world.delay().await;
            source.set_slot(*slot, SlotOrder::Migrating(target.index));
        }
        self.move_keys(migration).await;
        // The epoch only increases if the target does not have the latest one.
        self.epoch += u64::from(world.random.percent(50));
        let mut nodes = self.network.servers.clone();
        // Otherwise a proxy learns the new owner from another node, and the target begins to serve in the middle of a pipeline.
        let mut first = (self.course == Course::Waiting).then_some(target.index);
        while !nodes.is_empty() {
            let drawn = world.random.index(nodes.len());
            let node = nodes.swap_remove(first.take().unwrap_or(drawn));
            for slot in slots {
                node.set_slot(*slot, SlotOrder::Node(target.index, self.epoch));
            }
            pause(world.random.below(60)).await;
        }
        for (_, owner) in self.owners.iter_mut().filter(|(slot, _)| slots.contains(slot)) {
            *owner = target.index;
        }
        count(&self.stage.counts.moves);
    }

    /// Waits until no proxy uses the target for the slots, because they were there before.
    async fn wait_noticed(&self, migration: &Migration) {
        let deadline = Instant::now() + NOTICE_TIMEOUT;
        for proxy in &self.stage.proxies {
            while let Some(table) = proxy.slots().await
                && migration.slots.iter().any(|slot| {
                    table.assignment(*slot).primary.as_ref() == Some(&migration.target.addr)
                })
            {
                if Instant::now() > deadline {
                    let what = format_args!("proxy {} has not noticed a migration", proxy.index);
                    return self.stage.world.violate("end", what);
                }
                pause(20).await;
            }
        }
    }

    /// Moves keys in small batches until none remain on the source.
    async fn move_keys(&self, migration: &Migration) {
        let random = &self.stage.world.random;
        let Migration { slots, source, target } = migration;
        let (host, port) = (target.addr.host(), target.addr.port().to_string());
        let head = ["MIGRATE", host, &port, "", "0", MIGRATE_TIMEOUT_MS, "REPLACE", "KEYS"];
        loop {
            let names = self.stage.keys.iter().map(|key| key.name.as_str());
            let remaining: Vec<_> = names
                .filter(|name| slots.contains(&KeySpace::Cluster.slot_of(name.as_bytes())))
                .filter(|name| source.look(|store| store.get(&(0, (*name).to_owned())).is_some()))
                .collect();
            if remaining.is_empty() {
                // An earlier request may still wait in the source, and would move new keys.
                return settle(source).await;
            }
            if let Some(mut talk) = Talk::with(source).await {
                let key = *random.choose(&remaining);
                talk.ask(&head.into_iter().chain([key]).collect::<Vec<_>>()).await;
            }
            pause(random.below(60)).await;
        }
    }

    fn break_something(&self) {
        let world = &self.stage.world;
        let random = &world.random;
        let server = Rc::clone(random.choose(&self.network.servers));
        match random.below(5) {
            0 => server.become_slow(true),
            1 => server.become_slow(false),
            2 => server.cut_some(*random.choose(&[Cut::BeforeExecution, Cut::AfterExecution])),
            3 => {
                server.become_frozen(true);
                let ms = 50 + random.below(1500);
                world.spawn(async move {
                    pause(ms).await;
                    server.become_frozen(false);
                });
            }
            _ => {
                server.become_unreachable(true);
                let ms = 20 + random.below(500);
                world.spawn(async move {
                    pause(ms).await;
                    server.become_unreachable(false);
                });
            }
        }
    }

    /// Ends all faults, and waits until the proxies are connected again.
    async fn heal(&self) {
        for server in &self.network.servers {
            server.become_slow(false);
            server.become_frozen(false);
            server.become_unreachable(false);
        }
        pause(1000).await;
    }
}

fn config(network: &Network) -> Config {
    let node = |server: &Rc<Server>| BackendUrl {
        addr: server.addr.to_string(),
        user: None,
        password: Secret::default(),
        database: 0,
    };
    Config {
        cluster: network.servers.iter().map(node).collect(),
        backend_number_databases: 1,
        ..proxy::config()
    }
}
