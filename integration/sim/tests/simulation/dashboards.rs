//! Real dashboards, which elect a leader, migrate slots and promote replicas while proxies serve clients.
//!
//! ```text
//!   operator ─ Execute ─► dashboards A, B, C ◄── elections, the product ──► coordinator
//!                           │            │
//!                           │ fillslots  └── SCAN, MIGRATE, SLAVEOF ──► servers, replicas
//!                           ▼                                               ▲
//!   clients ─────────────► proxies ─────────────────────────────────────────┘
//! ```
//! The seed determines the faults, see [`Course`].

mod admin;
mod copies;
mod course;
mod durable;
mod ends;
mod failovers;
mod generations;
mod link;
mod operator;
mod outages;
mod partial;
mod partition;
mod process;
mod restarts;
mod scenarios;

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use coordinator::{Coordinator, Memory, MemoryStore, NodePath, PendingAnswer, Timeouts};
use dashboard::Order;
use routing::SlotId;
use tokio::time::Instant;

use crate::client::{Client, Stage};
use crate::driver::{Report, judge, report_of, stage_of, wait_for};
use crate::proxy::{join_if, running};
use crate::server::{Cut, Kind, Network};
use crate::world::{World, pause};
use admin::{Front, admin_addr};
pub(crate) use copies::run_copies;
pub(crate) use course::{Course, Defect};
pub(crate) use durable::run_durable;
pub(crate) use ends::{EndFault, run_ended};
use link::Link;
pub(crate) use outages::Outage;
pub(crate) use partial::{PartialFault, run_partial};
use partition::Partition;
use process::{Dashboard, FIRST, Lost};
pub(crate) use scenarios::Scenario;

const PRODUCT: &str = "sim";
const PASSWORD: &str = "secret";

const DASHBOARDS: usize = 3;
const PROXIES: usize = 3;

/// Servers that are primaries at the start, and their replicas.
const GROUPS: u16 = 2;
const SERVERS: usize = 5;

const CLIENTS: u64 = 3;
const CLIENT_PAUSE_MS: u64 = 250;

const STEPS: u64 = 40;
/// A failover takes some seconds.
const FAILOVER_STEPS: u64 = 140;
const STEP_MS: u64 = 700;

/// The longest suspension of a dashboard: longer than its session.
const SUSPENDED_MS_MAX: u64 = 12_000;

/// The longest delay of a request or a write.
const LATE_MS_MAX: u64 = 20_000;

/// Maximum duration of all operations after the faults have ended.
const REST_TIMEOUT: Duration = Duration::from_secs(180);

thread_local! {
    /// The run of this thread, for the sessions: they have to be `Send`.
    static SITE: RefCell<Weak<Site>> = const { RefCell::new(Weak::new()) };
}

fn site() -> Option<Rc<Site>> {
    SITE.with(|site| site.borrow().upgrade())
}

/// Runs a seed.
pub(crate) fn run(seed: u64, course: Course, defect: Option<Defect>) -> Report {
    if course == Course::Fixed(Scenario::LeasedProxy) {
        // Like a proxy before 0.4.0, it keeps its lease however long it blocks the failover.
        dashboard::sim::set_defect(Some(dashboard::sim::Defect::KeptLease));
    }
    if let Some(Defect::Skipped(rule)) = defect {
        dashboard::sim::set_defect(Some(rule));
    }
    run_site(seed, async |world| Site::start(course, defect, world).run().await)
}

fn run_site(seed: u64, run: impl AsyncFnOnce(Rc<World>) -> String) -> Report {
    let report = report_of(seed, run);
    dashboard::sim::set_defect(None);
    actors::sim::SMALL_GATES.set(None);
    dashboard::sim::set_environment(None);
    admin_api::sim::set_network(None);
    discovery::sim::set_coordinator(None);
    report
}

/// State shared by the dashboards, the operator and the driver.
struct Site {
    stage: Rc<Stage>,
    network: Rc<Network>,
    store: MemoryStore,
    /// Executes late writes.
    server: Arc<Memory>,
    dashboards: Vec<Rc<Dashboard>>,
    fronts: Vec<Front>,
    registrations: [generations::Registration; PROXIES],
    /// The slots that have keys.
    slots: Vec<SlotId>,
    course: Course,
    defect: Option<Defect>,
    /// Requests get lost.
    has_faults: Cell<bool>,
    /// The session of the leader, by the coordinator.
    leader: Cell<u64>,
    sessions: Cell<u64>,
    /// The operator sends no more orders.
    is_ending: Cell<bool>,
    /// The last sessions in which the proxies have their leases.
    leases: Vec<RefCell<std::sync::Weak<Memory>>>,
    partition: Cell<Option<Partition>>,
    /// A server that only proxies reach.
    hidden: Cell<Option<usize>>,
    outage: outages::Cuts,
    firewall: partial::Firewall,
    record: restarts::Record,
}

/// The machines of the dashboards.
struct Machines(Rc<World>);

impl dashboard::sim::Environment for Machines {
    fn connect(&self, timeouts: Timeouts) -> PendingAnswer<'static, Arc<dyn Coordinator>> {
        let link = site().and_then(|site| site.connect(timeouts));
        Box::pin(async move {
            let Some(link) = link else { return Err(link::unreachable().await) };
            link.memory.read(&NodePath::root()).await?;
            Ok(Arc::new(link) as Arc<dyn Coordinator>)
        })
    }

    fn unix_time_ms(&self) -> u64 {
        1_800_000_000_000 + self.0.elapsed_ms()
    }

    fn clock_lead_ms(&self) -> u64 {
        self.0.random.below(20_000)
    }
}

impl Site {
    fn start(course: Course, defect: Option<Defect>, world: Rc<World>) -> Rc<Self> {
        world.event(format_args!("{course:?}"));
        let network = Network::start(&world, SERVERS, Kind::Stock);
        network.defect.set(defect);
        let store = MemoryStore::new();
        let failover = failovers::settings(course, defect, &world.random);
        let dashboards =
            (0..DASHBOARDS).map(|index| Dashboard::new(index, &world, &store, failover));
        let dashboards: Vec<_> = dashboards.collect();
        if course == Course::Fixed(Scenario::DirectClient) && defect != Some(Defect::NoMinReplicas)
        {
            dashboards.iter().for_each(|dashboard| dashboard.min_replicas_to_write.set(1));
        }
        dashboard::sim::set_environment(Some(Rc::new(Machines(Rc::clone(&world)))));
        let has_faults = course != Course::Quiet;
        let (stage, slots) = stage_of(world, PROXIES, has_faults, true, CLIENT_PAUSE_MS);
        if course == Course::Fixed(Scenario::BlockedUpdate) {
            stage.proxies.iter().for_each(|proxy| scenarios::use_default_timeouts(proxy));
        }
        let site = Rc::new(Self {
            stage,
            network,
            server: Arc::new(store.connect(Timeouts::default())),
            store,
            dashboards,
            fronts: (0..PROXIES).map(|_| Front::default()).collect(),
            registrations: std::array::from_fn(|_| generations::Registration::default()),
            slots,
            course,
            defect,
            has_faults: Cell::default(),
            leader: Cell::default(),
            sessions: Cell::default(),
            is_ending: Cell::default(),
            leases: (0..PROXIES).map(|_| RefCell::default()).collect(),
            partition: Cell::default(),
            hidden: Cell::default(),
            outage: outages::Cuts::default(),
            firewall: partial::Firewall::default(),
            record: restarts::Record::default(),
        });
        SITE.with(|current| current.replace(Rc::downgrade(&site)));
        let known = Rc::downgrade(&site);
        join_if(&site.network, move |process, server| {
            known.upgrade().is_none_or(|site| site.reaches(process, server))
        });
        let known = Rc::downgrade(&site);
        discovery::sim::set_coordinator(Some(Rc::new(move |timeouts| {
            let site = known.upgrade().expect("the run has not ended");
            site.open_lease(running(), timeouts)
        })));
        let known = Rc::downgrade(&site);
        admin_api::sim::set_network(Some(Box::new(move |request| {
            admin::send(&known.upgrade().expect("the run has not ended"), request)
        })));
        site
    }

    /// Opens a session for the running dashboard. `None`: the coordinator is not reachable.
    fn connect(&self, timeouts: Timeouts) -> Option<Link> {
        let dashboard = running() - FIRST;
        if self.dashboards[dashboard].has_lost_coordinator.get() {
            return None;
        }
        let memory = Arc::new(self.store.connect(timeouts));
        self.dashboards[dashboard].session.replace(Arc::downgrade(&memory));
        self.sessions.set(self.sessions.get() + 1);
        let id = self.sessions.get();
        self.dashboards[dashboard].session_id.set(id);
        self.stage.world.event(format_args!("dashboard {dashboard} has session {id}"));
        Some(Link { memory, dashboard, id })
    }

    /// Runs the seed and returns a summary.
    async fn run(self: Rc<Self>) -> String {
        let world = Rc::clone(&self.stage.world);
        self.start_all();
        self.create_product().await;
        let has_restarts = matches!(self.course, Course::Restarts(_));
        if has_restarts {
            self.prepare_restarts().await;
            self.stage.has_restarts.set(true);
        }
        let operator = world.spawn(operator::run(Rc::clone(&self)));
        let is_random = !matches!(self.course, Course::Fixed(_));
        let clients = (0..CLIENTS).filter(|_| is_random).map(|number| {
            let client = Client::new(number, Rc::clone(&self.stage));
            world.spawn(client.run())
        });
        let clients: Vec<_> = clients.collect();
        self.has_faults.set(is_random && self.course != Course::Quiet);
        self.network.loses_targets.set(self.course == Course::MovingFailovers);
        match self.course {
            Course::Fixed(scenario) => self.play(scenario).await,
            Course::Disturbances(minutes) => self.disturb(minutes).await,
            Course::Restarts(_) => self.restart_servers().await,
            course if course.has_failovers() => self.cause_faults(FAILOVER_STEPS).await,
            _ => self.cause_faults(STEPS).await,
        }
        self.heal();
        self.is_ending.set(true);
        self.stage.is_over.set(true);
        wait_for(&world, "the clients", clients).await;
        wait_for(&world, "the operator", [operator]).await;
        operator::insist(&self, Order::PauseMigrations { is_paused: false }).await;
        // Late requests arrive, and outdated proxies are updated.
        pause(LATE_MS_MAX).await;
        if has_restarts {
            self.repair_groups().await;
        } else {
            self.release_kept_servers().await;
        }
        self.see_rest().await;
        self.compare_slots().await;
        self.stage.has_faults.set(false);
        for (proxy, number) in self.stage.proxies.iter().zip(CLIENTS..) {
            if proxy.is_online() {
                Client::new(number, Rc::clone(&self.stage)).read_all(proxy).await;
            }
        }
        // A server that has lost data answers with the rest, so the history is not linearizable.
        if has_restarts {
            self.write_to_all_groups().await;
            return format!("{}; {}", self.stage.counts, self.check_copies());
        }
        if self.course.has_failovers() {
            self.check_reports().await;
            self.forget_lost();
        }
        judge(&self.stage);
        self.stage.counts.to_string()
    }

    async fn cause_faults(self: &Rc<Self>, steps: u64) {
        let random = &self.stage.world.random;
        for _ in 0..steps {
            pause(1 + random.below(STEP_MS)).await;
            if self.has_faults.get() && random.percent(8) {
                self.break_something();
            }
        }
    }

    /// The history must not contain what a failover has lost: the operations since the last contact of the replica, and the
    /// keys that requests have moved since then.
    fn forget_lost(&self) {
        let key_of = |place: &(u16, String)| {
            let mut keys = self.stage.keys.iter();
            keys.position(|key| key.database == place.0 && key.name == place.1)
        };
        for takeover in &*self.network.takeovers.borrow() {
            self.stage.history.forget(takeover.since, takeover.at);
            let arrivals = self.network.arrivals.borrow();
            let lost = arrivals.iter().filter(|arrival| takeover.loses(arrival));
            for key in lost.filter_map(|arrival| key_of(&arrival.place)) {
                self.stage.history.forget_key(key, takeover.at);
            }
        }
    }

    fn start_all(&self) {
        self.dashboards.iter().for_each(|dashboard| dashboard.start());
        for proxy in self.stage.proxies.iter().filter(|proxy| !proxy.is_started()) {
            proxy.start_offline();
        }
    }

    /// Creates groups with replicas, assigns the slots that have keys, and adds all proxies.
    async fn create_product(self: &Rc<Self>) {
        let addr = |server: usize| self.network.servers[server].addr.to_string();
        let mut orders = Vec::new();
        for (server, group) in (1..=GROUPS).enumerate() {
            let datacenter = String::new();
            orders.push(Order::CreateGroup { group });
            orders.push(Order::AddServer { group, addr: addr(server), datacenter });
            let (addr, datacenter) = (addr(server + usize::from(GROUPS)), String::new());
            orders.push(Order::AddReplica { group, addr, datacenter });
        }
        let slots = self.slots.iter().map(|slot| slot.number());
        orders.push(Order::Assign { slots: slots.zip((1..=GROUPS).cycle()).collect() });
        let proxies = (0..PROXIES).map(admin_addr);
        orders.extend(proxies.map(|addr| Order::AddProxy { addr, is_new: false }));
        for order in orders {
            operator::insist(self, order).await;
        }
    }

    fn break_something(self: &Rc<Self>) {
        let random = &self.stage.world.random;
        if self.course == Course::All && random.percent(50) {
            return self.break_data_path();
        }
        if self.course.has_failovers() && random.percent(70) {
            return self.lose_a_server();
        }
        self.break_dashboard(random.choose(&self.dashboards), 0);
    }

    /// Lets a dashboard that makes a step sometimes fail immediately afterwards.
    fn note_step(self: &Rc<Self>, dashboard: usize) {
        let random = &self.stage.world.random;
        if self.has_faults.get() && random.percent(self.course.failing_steps()) {
            self.break_dashboard(&self.dashboards[dashboard], random.below(12));
        }
    }

    /// Lets a dashboard fail after a delay, and recover.
    fn break_dashboard(&self, dashboard: &Rc<Dashboard>, delay_ms: u64) {
        let random = &self.stage.world.random;
        let dashboard = Rc::clone(dashboard);
        let ms = random.below(SUSPENDED_MS_MAX);
        let kind = random.below(100);
        self.stage.world.spawn(async move {
            pause(delay_ms).await;
            match kind {
                0..40 => dashboard.crash(),
                40..60 => dashboard.suspend(true),
                60..80 => dashboard.join_coordinator(false),
                80..92 => dashboard.lose(Lost::All),
                92..96 => dashboard.lose(Lost::Proxies),
                _ => dashboard.lose(Lost::Servers),
            }
            pause(ms).await;
            match kind {
                0..40 => dashboard.start(),
                40..60 => dashboard.suspend(false),
                60..80 => dashboard.join_coordinator(true),
                _ => dashboard.lose(Lost::Nothing),
            }
        });
    }

    fn break_data_path(self: &Rc<Self>) {
        let random = &self.stage.world.random;
        let server = Rc::clone(random.choose(&self.network.servers));
        let cut = *random.choose(&[Cut::BeforeExecution, Cut::AfterExecution]);
        let ms = 20 + random.below(1500);
        match random.below(100) {
            0..15 => server.become_slow(true),
            15..30 => server.become_slow(false),
            30..50 => server.cut_some(cut),
            50..60 => server.cut_next_copy(cut),
            60..75 => {
                server.become_frozen(true);
                self.stage.world.spawn(async move {
                    pause(ms).await;
                    server.become_frozen(false);
                });
            }
            75..82 => {
                server.become_unreachable(true);
                self.stage.world.spawn(async move {
                    pause(ms).await;
                    server.become_unreachable(false);
                });
            }
            _ => {
                let proxy = Rc::clone(random.choose(&self.stage.proxies));
                proxy.crash();
                self.stage.world.spawn(async move {
                    pause(ms).await;
                    if !proxy.is_started() {
                        proxy.start_offline();
                    }
                });
            }
        }
    }

    /// Ends all faults.
    fn heal(&self) {
        self.stage.world.event(format_args!("all faults end"));
        self.has_faults.set(false);
        self.network.loses_targets.set(false);
        for server in &self.network.servers {
            server.become_slow(false);
            server.become_frozen(false);
            server.become_unreachable(false);
        }
        for dashboard in &self.dashboards {
            dashboard.lost.set(Lost::Nothing);
            dashboard.suspend(false);
        }
        self.end_partition();
        self.start_all();
    }

    /// Waits until all migrations and promotions have ended, and all proxies of the product are online.
    async fn see_rest(&self) {
        let deadline = Instant::now() + REST_TIMEOUT;
        loop {
            // A late request may have stopped a proxy.
            self.start_all();
            let unrest = match operator::leader(self).await {
                None => Some("no dashboard leads".to_owned()),
                Some((_, overview)) => operator::unrest(&overview).or_else(|| {
                    let mut proxies = overview.product.proxies().into_iter();
                    let is_offline = |token: &str| {
                        let proxies = self.stage.proxies.iter().enumerate();
                        let mut own = proxies.filter(|(index, _)| admin::token(*index) == token);
                        own.any(|(_, proxy)| !proxy.is_online())
                    };
                    let offline = proxies.find(|proxy| is_offline(&proxy.token));
                    offline.map(|proxy| format!("{} is not online", proxy.token))
                }),
            };
            let Some(unrest) = unrest else { return };
            if Instant::now() > deadline {
                return self.stage.world.violate("end", format_args!("{unrest}"));
            }
            pause(500).await;
        }
    }

    /// Checks that all proxies have the slots of the product, and that none is locked.
    async fn compare_slots(&self) {
        let Some((_, overview)) = operator::leader(self).await else { return };
        for (index, proxy) in self.stage.proxies.iter().enumerate() {
            if overview.product.proxy(&admin::token(index)).is_none() {
                continue;
            }
            let table = proxy.slots().await.expect("all proxies are running");
            for slot in &self.slots {
                let assignment = table.assignment(*slot);
                let group = overview.product.slots()[slot.index()].group_id;
                let primary = overview.product.primary(group);
                let served = assignment.primary.as_ref().map(|addr| addr.as_str());
                if served != primary || assignment.is_locked || assignment.source.is_some() {
                    let what =
                        format_args!("proxy {index}, slot {slot}: {assignment:?}, not {primary:?}");
                    self.stage.world.violate("slots", what);
                }
            }
        }
    }
}
