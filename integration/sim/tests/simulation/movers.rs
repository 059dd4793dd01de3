//! Several proxies with real movers, which migrate slots between the same servers at the same time.
//!
//! ```text
//!   operator ─ StartMove ─► mover of proxy A, B, C ─ fleet ─► slots of proxy A, B, C ◄─ clients
//!                                     │                              │
//!                                     └─ SCAN, MIGRATE ─► servers ◄──┘
//! ```
//! The seed determines the faults, see [`Course`]. In addition to the rules in `README.md`, all
//! migrations must end, and then all proxies must have the same slots.

mod fleet;
mod operator;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use admin_api::moves::MethodChoice;
use mover::sim::Defect;
use mover::{MoverDependencies, QueryMoves};
use net::Credentials;
use routing::{SlotId, SlotTable};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};
use transfer::sim::CopyDefect;

use crate::client::{Client, Stage};
use crate::disk::Disk;
use crate::driver::{Report, judge, report_of, stage_of, wait_for};
use crate::log::log;
use crate::proxy::{StateParts, join, running};
use crate::server::{Cut, Kind, Network};
use crate::world::{World, pause};
use fleet::SimFleet;

const PROXIES: usize = 3;
const SERVERS: usize = 3;
const CLIENTS: u64 = 4;
const STEPS: u64 = 50;
const STEP_MS: u64 = 160;
const CLIENT_PAUSE_MS: u64 = 120;

/// How long a server needs for the keys of a `MIGRATE` in [`Course::LargeKeys`].
const SERIALIZE_MS: u64 = 30;

/// Maximum duration of a migration after the faults have ended, including delays after failures.
const MIGRATIONS_TIMEOUT: Duration = Duration::from_secs(120);

/// Maximum time in which proxies end a lock without its owner.
const SETTLED_MS: u64 = 15_000;

/// The time that they need if all others respond.
const AGREED_MS: u64 = 5000;

/// The faults of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Course {
    /// No faults: no request may fail.
    Quiet,
    /// The same, but each `MIGRATE` takes so long that those of opposite migrations overlap.
    LargeKeys,
    /// Servers, connections and proxies fail and recover; disks are temporarily slow or full.
    Faults,
    /// The proxy that runs a migration stops permanently, often while slots are locked.
    MoverGone,
    /// As [`Course::MoverGone`], but other proxies adopt its migrations and start new ones, and then it
    /// returns with its old slots.
    MoverReturns,
    /// The disk of the proxy that runs a migration is full, often while slots are locked, until all
    /// clients have received their replies.
    DiskFull,
}

impl Course {
    pub(crate) const ALL: [Self; 6] = [
        Self::Quiet,
        Self::LargeKeys,
        Self::Faults,
        Self::MoverGone,
        Self::MoverReturns,
        Self::DiskFull,
    ];

    /// The longest pause between two steps of a run.
    fn step_ms(self) -> u64 {
        // The other proxies first end the locks of the lost one.
        if self == Self::MoverReturns { 6 * STEP_MS } else { STEP_MS }
    }
}

/// Runs a seed.
pub(crate) fn run(seed: u64, course: Course, defect: Option<Defect>) -> Report {
    let run = async |world| Site::start(course, defect, world).run().await;
    let report = report_of(seed, run);
    mover::sim::set_environment(None);
    report
}

/// Runs a seed in which most moves copy their slots.
pub(crate) fn run_copies(seed: u64, course: Course, defect: Option<CopyDefect>) -> Report {
    transfer::sim::set_defect(defect);
    let report = report_of(seed, async |world| {
        let site = Site::start(course, None, world);
        site.method.set(MethodChoice::Auto);
        site.run().await
    });
    transfer::sim::set_defect(None);
    mover::sim::set_environment(None);
    report
}

/// State shared by the movers, the operator and the driver.
struct Site {
    stage: Rc<Stage>,
    network: Rc<Network>,
    disks: Vec<Arc<Disk>>,
    /// The slots that have keys.
    slots: Vec<SlotId>,
    course: Course,
    defect: Option<Defect>,
    /// The initial slots of a proxy.
    first_table: SlotTable,
    /// Proxies that have stopped permanently.
    gone: RefCell<BTreeSet<usize>>,
    /// Requests between proxies get lost.
    has_network_faults: Cell<bool>,
    /// The operator starts no more migrations.
    is_ending: Cell<bool>,
    /// The last proxy that has locked slots.
    locker: Cell<usize>,
    has_locked: Notify,
    method: Cell<MethodChoice>,
}

/// The environment of the movers.
struct System {
    world: Rc<World>,
    disks: Vec<Arc<Disk>>,
    defect: Option<Defect>,
}

impl mover::sim::Environment for System {
    fn read_file(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        Ok(self.disks[running()].read(path))
    }

    fn write_file(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let written = self.disks[running()].write(path, bytes);
        self.world.event(format_args!("proxy {} writes its journal: {written:?}", running()));
        written
    }

    fn reserve_file(&self, path: &Path, bytes: usize) -> io::Result<()> {
        self.disks[running()].reserve(path, bytes)
    }

    fn disk_latency(&self) -> Duration {
        let random = &self.world.random;
        let slow = if self.disks[running()].is_slow() { 300 } else { 3 };
        Duration::from_millis(random.below(slow))
    }

    fn has_defect(&self, defect: Defect) -> bool {
        self.defect == Some(defect)
    }
}

impl Site {
    fn start(course: Course, defect: Option<Defect>, world: Rc<World>) -> Rc<Self> {
        world.event(format_args!("{course:?}"));
        let network = Network::start(&world, SERVERS, Kind::Stock);
        if course == Course::LargeKeys {
            network.servers.iter().for_each(|server| server.serialize_ms.set(SERIALIZE_MS));
        }
        join(&network);
        let disks: Vec<_> = (0..PROXIES).map(|_| Arc::new(Disk::default())).collect();
        mover::sim::set_environment(Some(Rc::new(System {
            world: Rc::clone(&world),
            disks: disks.clone(),
            defect,
        })));
        let (stage, slots) = stage_of(
            world,
            PROXIES,
            !matches!(course, Course::Quiet | Course::LargeKeys),
            true,
            CLIENT_PAUSE_MS,
        );
        let addrs: Vec<_> = network.servers.iter().map(|server| server.addr.clone()).collect();
        let site = Rc::new(Self {
            stage,
            network,
            disks,
            slots,
            course,
            defect,
            first_table: SlotTable::spread(&addrs).unwrap(),
            gone: RefCell::default(),
            has_network_faults: Cell::new(course == Course::Faults),
            is_ending: Cell::default(),
            locker: Cell::default(),
            has_locked: Notify::new(),
            method: Cell::new(MethodChoice::Migrate),
        });
        site.start_proxies();
        site
    }

    /// Starts the proxies that have stopped, except those that have stopped permanently.
    fn start_proxies(self: &Rc<Self>) {
        for index in self.living() {
            let proxy = &self.stage.proxies[index];
            if proxy.is_started() {
                continue;
            }
            let disk = Arc::clone(&self.disks[index]);
            let table = disk.slots().unwrap_or_else(|| self.first_table.clone());
            let deps = MoverDependencies {
                fleet: Rc::new(SimFleet { own: index, site: Rc::clone(self) }),
                credentials_of: Rc::new(|_| Credentials::default()),
                rules: Rc::new(Default::default),
                name: format!("p{index}"),
                log: log(),
            };
            proxy.start_with(table, Some(StateParts { disk, deps }));
        }
    }

    /// The proxies that have not stopped permanently.
    fn living(&self) -> Vec<usize> {
        let gone = self.gone.borrow();
        (0..PROXIES).filter(|index| !gone.contains(index)).collect()
    }

    /// Called when a mover has locked slots.
    fn note_lock(&self, mover: usize) {
        self.locker.set(mover);
        self.has_locked.notify_waiters();
    }

    /// Runs the seed and returns a summary.
    async fn run(self: Rc<Self>) -> String {
        let world = Rc::clone(&self.stage.world);
        let operator = world.spawn(operator::run(Rc::clone(&self)));
        let clients = (0..CLIENTS).map(|number| {
            let client = Client::new(number, Rc::clone(&self.stage));
            world.spawn(client.run())
        });
        let clients: Vec<_> = clients.collect();
        if !matches!(self.course, Course::Quiet | Course::LargeKeys | Course::Faults) {
            world.spawn(Rc::clone(&self).break_mover());
        }
        for _ in 0..STEPS {
            pause(1 + world.random.below(self.course.step_ms())).await;
            if self.course == Course::Faults && world.random.percent(20) {
                self.break_something();
            }
        }
        self.gone.borrow_mut().retain(|_| self.course != Course::MoverReturns);
        self.heal();
        pause(300).await;
        self.see_proxies_online().await;
        self.is_ending.set(true);
        self.stage.is_over.set(true);
        wait_for(&world, "the clients", clients).await;
        self.read_all(CLIENTS).await;
        for disk in &self.disks {
            disk.set_full(false);
        }
        wait_for(&world, "the operator", [operator]).await;
        // A migration waits for all of its proxies.
        if self.gone.borrow().is_empty() {
            self.see_migrations_end().await;
            self.compare_slots().await;
        }
        // By now all locks have ended, and there are no faults.
        pause(SETTLED_MS).await;
        self.stage.has_faults.set(false);
        self.read_all(CLIENTS + 10).await;
        judge(&self.stage);
        self.stage.counts.to_string()
    }

    /// Reads all keys through all running proxies.
    async fn read_all(&self, first_number: u64) {
        for (index, number) in self.living().into_iter().zip(first_number..) {
            let client = Client::new(number, Rc::clone(&self.stage));
            client.read_all(&self.stage.proxies[index]).await;
        }
    }

    /// Stops the proxy that has locked slots, or fills its disk, immediately or a little later.
    async fn break_mover(self: Rc<Self>) {
        let random = &self.stage.world.random;
        pause(random.below(800)).await;
        self.has_locked.notified().await;
        let locker = self.locker.get();
        pause(random.below(if random.percent(70) { 12 } else { 200 })).await;
        if self.is_ending.get() {
            return;
        }
        if self.course == Course::DiskFull {
            self.stage.world.event(format_args!("the disk of proxy {locker} is full"));
            self.disks[locker].set_full(true);
            return;
        }
        self.gone.borrow_mut().insert(locker);
        self.stage.proxies[locker].crash();
        if self.course == Course::MoverReturns {
            pause(AGREED_MS + random.below(2000)).await;
            operator::adopt(&self, locker).await;
            pause(random.below(8000)).await;
            self.gone.borrow_mut().remove(&locker);
            self.start_proxies();
        }
    }

    fn break_something(self: &Rc<Self>) {
        let world = &self.stage.world;
        let random = &world.random;
        let server = Rc::clone(random.choose(&self.network.servers));
        let cut = *random.choose(&[Cut::BeforeExecution, Cut::AfterExecution]);
        let index = random.index(PROXIES);
        let ms = 20 + random.below(800);
        let site = Rc::clone(self);
        match random.below(100) {
            0..10 => server.become_slow(true),
            10..20 => server.become_slow(false),
            20..40 => server.cut_some(cut),
            40..50 => server.cut_next_copy(cut),
            50..60 => {
                server.become_frozen(true);
                world.spawn(async move {
                    pause(ms).await;
                    server.become_frozen(false);
                });
            }
            60..65 => {
                server.become_unreachable(true);
                world.spawn(async move {
                    pause(ms).await;
                    server.become_unreachable(false);
                });
            }
            65..80 => {
                let is_full = random.percent(50);
                world.event(format_args!("the disk of proxy {index} is bad, full: {is_full}"));
                self.disks[index].set_full(is_full);
                self.disks[index].set_slow(true);
                world.spawn(async move {
                    pause(ms).await;
                    site.disks[index].set_full(false);
                    site.disks[index].set_slow(false);
                });
            }
            _ => {
                self.stage.proxies[index].crash();
                world.spawn(async move {
                    pause(ms).await;
                    site.start_proxies();
                });
            }
        }
    }

    /// Ends all faults, except those that belong to the course of the run.
    fn heal(self: &Rc<Self>) {
        for server in &self.network.servers {
            server.become_slow(false);
            server.become_frozen(false);
            server.become_unreachable(false);
        }
        self.has_network_faults.set(false);
        for disk in &self.disks {
            disk.set_slow(false);
            if self.course != Course::DiskFull {
                disk.set_full(false);
            }
        }
        self.start_proxies();
    }

    /// Waits until all running proxies accept clients.
    async fn see_proxies_online(&self) {
        let deadline = Instant::now() + MIGRATIONS_TIMEOUT;
        while let Some(index) =
            self.living().into_iter().find(|index| !self.stage.proxies[*index].is_online())
        {
            if Instant::now() > deadline {
                let world = &self.stage.world;
                return world.violate("end", format_args!("proxy {index} is not online"));
            }
            pause(100).await;
        }
    }

    /// Waits until all migrations have ended, and migrates keys that some of them have skipped.
    async fn see_migrations_end(&self) {
        let deadline = Instant::now() + MIGRATIONS_TIMEOUT;
        loop {
            let (mut open, mut moving) = (Vec::new(), Vec::new());
            for proxy in &self.stage.proxies {
                let asked = async { proxy.mover()?.send(QueryMoves).await.ok() };
                let report = timeout(MIGRATIONS_TIMEOUT, asked).await.ok().flatten();
                let Some(report) = report else {
                    open.push(format!("proxy {} does not respond", proxy.index));
                    continue;
                };
                moving.extend(report.moving.iter());
                for one in report.moves.iter().filter(|one| one.ended_at.is_none()) {
                    let why = (&one.error, &one.waits_for);
                    open.push(format!("proxy {}: {} {}: {why:?}", proxy.index, one.id, one.state));
                }
            }
            if !operator::finish_left(self, &moving).await && open.is_empty() {
                return;
            }
            if Instant::now() > deadline {
                let world = &self.stage.world;
                return world.violate("end", format_args!("migrations have not ended: {open:?}"));
            }
            pause(500).await;
        }
    }

    /// Checks that all proxies have the same slots, and that none is locked.
    async fn compare_slots(&self) {
        let mut tables = Vec::new();
        for proxy in &self.stage.proxies {
            tables.push(proxy.slots().await.expect("all proxies are running"));
        }
        for slot in &self.slots {
            let assignments: Vec<_> = tables.iter().map(|table| table.assignment(*slot)).collect();
            let is_equal = assignments.iter().all(|one| *one == assignments[0] && !one.is_locked);
            if !is_equal {
                self.stage.world.violate("slots", format_args!("slot {slot}: {assignments:?}"));
            }
        }
    }
}
