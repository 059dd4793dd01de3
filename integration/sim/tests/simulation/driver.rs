//! The driver: starts a run, injects and ends faults, and runs the checker.

use std::cell::Cell;
use std::panic;
use std::rc::Rc;
use std::sync::Once;
use std::time::Duration;

use routing::{SlotId, slot_of};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::checker::{check_list, check_register};
use crate::client::{Client, Counts, Key, Stage};
use crate::control::{Control, Method};
use crate::history::History;
use crate::proxy::{Proxy, join};
use crate::server::{Cut, Kind, Network};
use crate::world::{World, pause, simulate};

const PROXIES: usize = 2;
const SERVERS: usize = 3;
const CLIENTS: u64 = 5;
const TAGS: usize = 6;
const STEPS: u64 = 50;

/// Maximum pause of a client between requests.
const CLIENT_PAUSE_MS: u64 = 40;

/// One of this number of seeds has no faults, so that no request may fail.
const SEEDS_PER_QUIET_ONE: u64 = 4;

/// Maximum duration of all operations after the faults have ended.
const HEALED_TIMEOUT: Duration = Duration::from_secs(60);

thread_local! {
    static PANICS: Cell<u64> = const { Cell::new(0) };
}

/// A defect to verify that the simulation detects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Broken {
    /// Keys are moved before all proxies have confirmed.
    Agreement,
    /// Servers report that they have moved keys although the target has not confirmed the copies.
    Confirmation,
}

/// The result of a run.
pub(crate) struct Report {
    pub(crate) seed: u64,
    pub(crate) violations: Vec<String>,
    pub(crate) hash: u64,
    pub(crate) last_events: Vec<String>,
    pub(crate) counts: String,
}

/// Runs a seed.
pub(crate) fn run(seed: u64, broken: Option<Broken>) -> Report {
    report_of(seed, async |world| Driver::start(seed, broken, world).run().await)
}

/// Runs a future in its own world. It returns a summary.
pub(crate) fn report_of(seed: u64, run: impl AsyncFnOnce(Rc<World>) -> String) -> Report {
    count_panics();
    PANICS.set(0);
    let report = simulate(seed, async |world| {
        let counts = run(Rc::clone(&world)).await;
        if PANICS.get() > 0 {
            world.violate("panic", format_args!("{} of them, see above", PANICS.get()));
        }
        Report {
            seed,
            violations: world.violations(),
            hash: world.hash(),
            last_events: world.last_events(),
            counts,
        }
    });
    net::memory::set_connector(None);
    report
}

/// A panic only ends its task, so it must be reported to the run.
fn count_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            PANICS.set(PANICS.get() + 1);
            before(info);
        }));
    });
}

/// Creates a stage with this number of proxies, and returns the slots that have keys.
pub(crate) fn stage_of(
    world: Rc<World>,
    proxies: usize,
    has_faults: bool,
    has_deletions: bool,
    client_pause_ms: u64,
) -> (Rc<Stage>, Vec<SlotId>) {
    let mut keys = Vec::new();
    for tag in 0..TAGS {
        let key = |database: u16, kind: &str| Key {
            database,
            name: format!("{{t{tag}}}{kind}"),
            is_list: kind == "list",
        };
        keys.extend([key(0, "text"), key(0, "list")]);
        // Some slots have several keys.
        if tag < 2 {
            keys.extend([key(0, "more"), key(1, "text"), key(1, "list")]);
        }
    }
    let mut slots: Vec<_> = keys.iter().map(|key| slot_of(key.name.as_bytes())).collect();
    slots.dedup();
    let proxies = (0..proxies).map(|index| Proxy::new(index, Rc::clone(&world)));
    let stage = Rc::new(Stage {
        proxies: proxies.collect(),
        history: History::new(keys.len()),
        keys,
        has_faults: Cell::new(has_faults),
        is_cluster: false,
        may_be_overtaken: false,
        has_deletions,
        client_pause_ms,
        has_restarts: Cell::default(),
        is_over: Cell::default(),
        counts: Counts::default(),
        world,
    });
    (stage, slots)
}

/// Waits for the end of tasks.
pub(crate) async fn wait_for(
    world: &World,
    what: &str,
    tasks: impl IntoIterator<Item = JoinHandle<()>>,
) {
    for task in tasks {
        if timeout(HEALED_TIMEOUT, task).await.is_err() {
            world.violate("end", format_args!("{what} did not end"));
        }
    }
}

/// Checks the history of the clients.
pub(crate) fn judge(stage: &Stage) {
    for (key, operations) in stage.keys.iter().zip(stage.history.operations()) {
        let judged = match key.is_list {
            true => check_list(&operations),
            false => check_register(&operations),
        };
        if let Err(what) = judged {
            let place = format_args!("{} of {}: {what}", key.name, key.database);
            stage.world.violate("history", place);
        }
    }
}

struct Driver {
    stage: Rc<Stage>,
    network: Rc<Network>,
    control: Rc<Control>,
}

impl Driver {
    fn start(seed: u64, broken: Option<Broken>, world: Rc<World>) -> Self {
        let methods = [Method::Migrate, Method::Sync, Method::SemiAsync];
        let method = *world.random.choose(&methods);
        let kind = if method == Method::Migrate { Kind::Stock } else { Kind::Codis };
        world.event(format_args!("{method:?}"));
        let network = Network::start(&world, SERVERS, kind);
        for server in &network.servers {
            server.hides_lost_copies.set(broken == Some(Broken::Confirmation));
        }
        join(&network);
        let has_faults = !seed.is_multiple_of(SEEDS_PER_QUIET_ONE);
        // See README.md, what is not modelled.
        let has_deletions = method != Method::SemiAsync || !has_faults;
        let (stage, slots) = stage_of(world, PROXIES, has_faults, has_deletions, CLIENT_PAUSE_MS);
        let is_hasty = broken == Some(Broken::Agreement);
        let control = Control::new(Rc::clone(&stage), Rc::clone(&network), method, slots, is_hasty);
        Self { stage, network, control }
    }

    /// Runs the seed and returns a summary.
    async fn run(self) -> String {
        let world = Rc::clone(&self.stage.world);
        self.start_proxies();
        let control = world.spawn(Rc::clone(&self.control).run());
        let clients = (0..CLIENTS).map(|number| {
            let client = Client::new(number, Rc::clone(&self.stage));
            world.spawn(client.run())
        });
        let clients: Vec<_> = clients.collect();
        for _ in 0..STEPS {
            pause(1 + world.random.below(50)).await;
            if self.stage.has_faults.get() && world.random.percent(30) {
                self.break_something();
            }
        }
        self.heal().await;
        self.control.stop();
        wait_for(&world, "the control plane", [control]).await;
        self.stage.is_over.set(true);
        wait_for(&world, "the clients", clients).await;
        for (proxy, number) in self.stage.proxies.iter().zip(CLIENTS..) {
            // All faults have ended, so no request may fail.
            Client::new(number, Rc::clone(&self.stage)).read_all(proxy).await;
        }
        judge(&self.stage);
        self.stage.counts.to_string()
    }

    fn start_proxies(&self) {
        for proxy in self.stage.proxies.iter().filter(|proxy| !proxy.is_started()) {
            proxy.start(self.control.record());
        }
    }

    fn break_something(&self) {
        let world = &self.stage.world;
        let random = &world.random;
        let server = Rc::clone(random.choose(&self.network.servers));
        let cut = *random.choose(&[Cut::BeforeExecution, Cut::AfterExecution]);
        match random.below(100) {
            0..15 => server.become_slow(true),
            15..30 => server.become_slow(false),
            30..55 => server.cut_some(cut),
            55..70 => server.cut_next_copy(cut),
            70..82 => {
                server.become_frozen(true);
                let ms = 50 + random.below(1500);
                world.spawn(async move {
                    pause(ms).await;
                    server.become_frozen(false);
                });
            }
            82..90 => {
                server.become_unreachable(true);
                let ms = 20 + random.below(500);
                world.spawn(async move {
                    pause(ms).await;
                    server.become_unreachable(false);
                });
            }
            _ => {
                let proxy = Rc::clone(random.choose(&self.stage.proxies));
                let control = Rc::clone(&self.control);
                proxy.crash();
                let ms = 20 + random.below(600);
                world.spawn(async move {
                    pause(ms).await;
                    if !proxy.is_started() {
                        proxy.start(control.record());
                    }
                });
            }
        }
    }

    /// Ends all faults.
    async fn heal(&self) {
        for server in &self.network.servers {
            server.become_slow(false);
            server.become_frozen(false);
            server.become_unreachable(false);
        }
        self.start_proxies();
        pause(300).await;
    }
}
