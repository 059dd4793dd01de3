//! A process of a proxy: its real actors in a separate task set, which a crash drops.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::Duration;

use actix::{Actor, Addr, MailboxError};
use actors::queries::Workers;
use actors::server_state::expected_primaries::Expectation;
use actors::supervisor::{QueryRouter, SupervisorActor};
use actors::topology::{AddRouter, ChangeLock, FillSlots, QuerySlots, TopologyActor};
use actors::worker::{Settings, Shared};
use admin_api::moves::{Included, LockForm};
use command::CommandTable;
use config::Config;
use discovery::cluster::{ClusterWatch, first_slots};
use discovery::lease::{LeaseTerms, ProxyLease};
use mover::{
    AwaitSlots, EndLock, IncludeProxy, JOURNAL_FILE, MoverActor, MoverDependencies, PrepareLock,
};
use net::Credentials;
use routing::slot_lock::LockState;
use routing::{SlotAssignment, SlotId, SlotTable};
use tokio::io::{DuplexStream, duplex};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::timeout;

use crate::disk::Disk;
use crate::log::log;
use crate::server::Network;
use crate::world::World;

/// Timeout of the control plane for a proxy.
const FILL_TIMEOUT: Duration = Duration::from_secs(2);

/// How long the admin API waits for a lease.
const LEASE_TIMEOUT: Duration = Duration::from_secs(3);

thread_local! {
    /// The proxy whose tasks are running, so that a server can identify the client.
    static RUNNING: Cell<usize> = const { Cell::new(usize::MAX) };
}

/// The interface of a running proxy.
#[derive(Clone)]
struct Doors {
    topology: Addr<TopologyActor>,
    supervisors: Vec<Addr<SupervisorActor>>,
    shared: Arc<Shared>,
    mover: Option<Addr<MoverActor>>,
    lease: ProxyLease,
    /// Ends with the process.
    _cluster: Option<Rc<ClusterWatch>>,
    /// Clients are accepted.
    is_online: bool,
}

/// Additional parts of a proxy with a `state_dir`.
pub(crate) struct StateParts {
    /// The disk, which survives crashes.
    pub(crate) disk: Arc<Disk>,
    /// The environment of its mover.
    pub(crate) deps: MoverDependencies,
}

/// See the module.
pub(crate) struct Proxy {
    pub(crate) index: usize,
    /// Used at the next start.
    pub(crate) config: RefCell<Config>,
    world: Rc<World>,
    life: RefCell<Option<Life>>,
    lives: Cell<u64>,
}

/// A running process.
struct Life {
    doors: Rc<RefCell<Option<Doors>>>,
    tasks: JoinHandle<()>,
}

/// Runs all tasks of a proxy in one task.
pub(crate) struct Process {
    index: usize,
    tasks: LocalSet,
}

impl Process {
    pub(crate) fn new(index: usize, tasks: LocalSet) -> Self {
        Self { index, tasks }
    }
}

impl Future for Process {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let before = RUNNING.replace(self.index);
        let polled = Pin::new(&mut self.tasks).poll(cx);
        RUNNING.set(before);
        polled
    }
}

/// Returns the proxy whose tasks are running.
pub(crate) fn running() -> usize {
    RUNNING.get()
}

/// Lets all proxies of this thread connect to these servers.
pub(crate) fn join(network: &Rc<Network>) {
    join_if(network, |_, _| true);
}

/// The same, for the processes and servers that have a connection.
pub(crate) fn join_if(
    network: &Rc<Network>,
    is_connected: impl Fn(usize, usize) -> bool + 'static,
) {
    network.reach.replace(Some(Box::new(is_connected)));
    let network = Rc::downgrade(network);
    net::memory::set_connector(Some(Box::new(move |addr| {
        let (answer, answered) = oneshot::channel();
        let network = network.upgrade();
        let server = network.as_ref().and_then(|network| network.server(addr.as_str()));
        if let Some((network, server)) = network.as_ref().zip(server)
            && network.reaches(RUNNING.get(), server.index)
        {
            server.connect(format!("proxy {}", RUNNING.get()), answer);
        }
        answered
    })));
}

impl Proxy {
    pub(crate) fn new(index: usize, world: Rc<World>) -> Rc<Self> {
        Self::with_config(index, world, config())
    }

    /// A proxy with these settings, which include the number of workers.
    pub(crate) fn with_config(index: usize, world: Rc<World>, config: Config) -> Rc<Self> {
        let config = RefCell::new(config);
        Rc::new(Self { index, config, world, life: RefCell::default(), lives: Cell::default() })
    }

    /// Starts the proxy with the slots that the control plane has saved.
    pub(crate) fn start(&self, table: SlotTable) {
        self.start_with(table, None);
    }

    /// Starts the proxy. If it has a state, it runs a mover and saves its slots.
    pub(crate) fn start_with(&self, table: SlotTable, state: Option<StateParts>) {
        self.launch(table, state, true);
    }

    /// Starts the proxy without slots. It accepts clients after [`Self::go_online`].
    pub(crate) fn start_offline(&self) {
        self.launch(SlotTable::offline(), None, false);
    }

    /// Accepts clients, if the proxy is running.
    pub(crate) fn go_online(&self) {
        let life = self.life.borrow();
        let doors = life.as_ref().map(|life| life.doors.borrow_mut());
        doors.into_iter().for_each(|mut doors| {
            doors.iter_mut().for_each(|doors| doors.is_online = true);
        });
    }

    fn launch(&self, table: SlotTable, state: Option<StateParts>, is_online: bool) {
        self.world.event(format_args!("proxy {} starts", self.index));
        let tasks = LocalSet::new();
        let doors = Rc::new(RefCell::new(None));
        let opened = Rc::clone(&doors);
        let (index, world) = (self.index, Rc::clone(&self.world));
        let config = self.config.borrow().clone();
        tasks.spawn_local(async move {
            let doors = start_actors(config, table, state).await;
            let mover = doors.mover.clone();
            opened.replace(Some(doors));
            if let Some(mover) = mover {
                let _ = mover.send(AwaitSlots).await;
            }
            world.event(format_args!("proxy {index} is ready"));
            opened.borrow_mut().iter_mut().for_each(|doors| doors.is_online = is_online);
        });
        let tasks = self.world.spawn(Process::new(self.index, tasks));
        self.life.replace(Some(Life { doors, tasks }));
    }

    /// Kills the process.
    pub(crate) fn crash(&self) {
        if let Some(life) = self.life.take() {
            self.world.event(format_args!("proxy {} crashes", self.index));
            life.tasks.abort();
            self.lives.set(self.lives.get() + 1);
        }
    }

    /// Returns the number of crashes.
    pub(crate) fn lives(&self) -> u64 {
        self.lives.get()
    }

    pub(crate) fn is_started(&self) -> bool {
        self.life.borrow().is_some()
    }

    /// Returns whether the proxy accepts clients.
    pub(crate) fn is_online(&self) -> bool {
        self.doors().is_some_and(|doors| doors.is_online)
    }

    /// Connects a client. `None` if the proxy does not accept clients.
    pub(crate) fn connect(&self, client: u64) -> Option<DuplexStream> {
        let doors = self.doors().filter(|doors| doors.is_online)?;
        let worker = self.world.random.index(doors.supervisors.len());
        let (near, far) = duplex(64 * 1024);
        let peer = SocketAddr::from(([10, 1, 0, 1], u16::try_from(client).unwrap()));
        actors::sim::add_client(&doors.shared, worker, &doors.supervisors[worker], peer, near);
        Some(far)
    }

    /// Sends a slot update. Returns false if the proxy refuses it or does not respond in time.
    pub(crate) async fn fill(&self, changes: Vec<(SlotId, SlotAssignment)>) -> bool {
        let Some(doors) = self.doors() else {
            return false;
        };
        let answer = doors.topology.send(FillSlots { changes, cut_off_after: None });
        matches!(timeout(FILL_TIMEOUT, answer).await, Ok(Ok(Ok(_))))
    }

    /// Updates slots like the admin API, without a time limit. Returns the error of the proxy.
    pub(crate) async fn try_fill(
        &self,
        changes: Vec<(SlotId, SlotAssignment)>,
        cut_off_after: Option<Duration>,
    ) -> Result<(), String> {
        let doors = self.doors().ok_or("the proxy is not running")?;
        let filled = doors.topology.send(FillSlots { changes, cut_off_after }).await;
        let filled = filled.map_err(|error| error.to_string())?;
        filled.map(drop).map_err(|error| error.to_string())
    }

    /// Lets the proxy have a lease, or none, like the admin API.
    pub(crate) async fn set_lease(&self, terms: Option<LeaseTerms>) -> Result<(), String> {
        let doors = self.doors().ok_or("the proxy is not running")?;
        match terms {
            Some(terms) => doors.lease.hold(terms, LEASE_TIMEOUT).await,
            None => {
                doors.lease.free();
                Ok(())
            }
        }
    }

    /// Sets the primaries that the proxy may use, like the admin API.
    pub(crate) fn expect_primaries(&self, expectation: Expectation) {
        if let Some(doors) = self.doors() {
            doors.shared.expected_primaries.set(expectation);
        }
    }

    pub(crate) fn set_in_sync(&self, sets: &routing::durability::DurabilityForm) {
        if let Some(doors) = self.doors() {
            doors.shared.in_sync.set(sets).unwrap();
        }
    }

    pub(crate) fn sightings(&self) -> routing::durability::Sightings {
        self.doors().map(|doors| doors.shared.in_sync.probes.sightings()).unwrap_or_default()
    }

    /// Whether its writes wait for this server.
    pub(crate) fn awaits(&self, addr: &str) -> bool {
        self.doors().is_none_or(|doors| {
            doors.shared.in_sync.form().groups.iter().any(|it| it.awaited.contains_key(addr))
        })
    }

    /// Changes a lock for a mover, like the admin API.
    pub(crate) async fn change_lock(
        &self,
        form: LockForm,
        change: ChangeLock,
    ) -> Result<LockState, String> {
        let doors = self.doors().ok_or("the proxy is not running")?;
        let mover = doors.mover.ok_or("the proxy has no mover")?;
        let text = |error: MailboxError| error.to_string();
        let (id, order) = (form.id.clone(), change.change.order);
        let prepared = mover.send(PrepareLock { order, lock: form }).await.map_err(text)?;
        prepared.map_err(|error| error.to_string())?;
        let state = doors.topology.send(change).await.map_err(text)?;
        let state = state.map_err(|error| error.to_string())?.lock;
        if !state.holds_requests() {
            mover.send(EndLock(id)).await.map_err(text)?;
        }
        Ok(state)
    }

    /// Includes a restarted proxy in all moves, like the admin API.
    pub(crate) async fn include(&self, addr: String) -> Result<Included, String> {
        let mover = self.mover().ok_or("the proxy has no mover")?;
        let included = mover.send(IncludeProxy(addr)).await.map_err(|error| error.to_string())?;
        let table = self.slots().await.ok_or("the proxy is not running")?;
        Ok(Included { sequence: table.sequence(), ..included })
    }

    /// Returns the slots of the proxy. `None` if it is not running.
    pub(crate) async fn slots(&self) -> Option<SlotTable> {
        self.doors()?.topology.send(QuerySlots).await.ok()
    }

    /// Returns the mover of the proxy. `None` if it is not running or has none.
    pub(crate) fn mover(&self) -> Option<Addr<MoverActor>> {
        self.doors()?.mover
    }

    /// The number of requests that ended with an error of the proxy.
    pub(crate) fn failures(&self) -> u64 {
        self.doors().map_or(0, |doors| doors.shared.sum(|worker| worker.failures_total.value()))
    }

    /// The reads that have shared a reply since its last start.
    pub(crate) fn merged_reads(&self) -> u64 {
        self.doors().map_or(0, |doors| doors.shared.sum(|it| it.reads_merged_total.value()))
    }

    fn doors(&self) -> Option<Doors> {
        self.life.borrow().as_ref()?.doors.borrow().clone()
    }
}

async fn start_actors(config: Config, table: SlotTable, state: Option<StateParts>) -> Doors {
    let workers = config.workers;
    let fill_timeout = config.fill_timeout;
    let listen = SocketAddr::from(([10, 1, 1, 1], 19_000));
    let shared = Arc::new(Shared::new(settings(config), commands(), workers, listen));
    shared.lifecycle.go_online();
    let log = log();
    let all_workers = Workers::new(Arc::clone(&shared));
    let save = state.as_ref().map(|state| Disk::save_slots(&state.disk));
    let is_cluster = !shared.settings.config.cluster.is_empty();
    let table = if is_cluster { first_slots(&shared.settings, &log).await } else { table };
    let topology =
        TopologyActor::new(table.clone(), fill_timeout, log.clone()).saving(save).start();
    let mut supervisors = Vec::new();
    for index in 0..workers {
        let supervisor =
            SupervisorActor::new(index, all_workers.clone(), table.clone(), &log).start();
        let router = supervisor.send(QueryRouter).await.unwrap().unwrap();
        topology.send(AddRouter(router)).await.unwrap();
        supervisors.push(supervisor);
    }
    let mover = state.map(|state| {
        let mover = MoverActor::open(PathBuf::from(JOURNAL_FILE), state.deps, &table);
        mover.expect("the journal is complete").start()
    });
    let cluster = is_cluster
        .then(|| Rc::new(ClusterWatch::start(Arc::clone(&shared), topology.clone(), log.clone())));
    tokio::task::spawn_local(actors::backend_conn::probe_groups(Arc::clone(&shared)));
    let lease = ProxyLease::start(&shared, None, log);
    Doors { topology, supervisors, shared, mover, lease, _cluster: cluster, is_online: false }
}

/// The command table of a new proxy. Loading it takes longer than many runs.
pub(crate) fn commands() -> CommandTable {
    static LOADED: LazyLock<CommandTable> = LazyLock::new(|| CommandTable::load().unwrap());
    LOADED.clone()
}

/// Short time limits with the same proportions as the defaults.
pub(crate) fn config() -> Config {
    Config {
        workers: 2,
        fill_timeout: Duration::from_millis(800),
        backend_recv_timeout: Duration::from_millis(500),
        backend_connect_timeout: Duration::from_millis(300),
        backend_retry_delay_min: Duration::from_millis(10),
        backend_retry_delay_max: Duration::from_millis(200),
        backend_ping_period: Duration::from_millis(700),
        pre_migrate_timeout: Duration::from_secs(20),
        migration_timeout: Duration::from_millis(200),
        migration_retry_timeout: Duration::from_millis(400),
        ..Config::default()
    }
}

pub(crate) fn settings(config: Config) -> Settings {
    Settings {
        session_credentials: Credentials::default(),
        product_credentials: Credentials::default(),
        backend_credentials: Vec::new(),
        database_initial: 0,
        redis_version: "7.0.0".to_owned(),
        is_primary_only: false,
        config,
        ..Settings::default()
    }
}
