//! Starts all long-lived actors; [`stopping`] stops them. Membership and JodisRegistration are
//! tasks of the crate `discovery`.
//!
//! ```text
//!     ┌── Workers ──► SupervisorActor x workers (each: RouterActor, SessionActors, BackendConns)
//!     │                                                    ▲
//! admin server ─► TopologyActor ── PrepareFill, CommitFill ┘
//!     │               ▲   ▲ FillSlots, LockSlots
//!     │               │   └── Membership ◄─ coordinator (topology = codis1, codis2, reborn)
//!     │               │   └── ClusterWatch ◄─ nodes of a Redis Cluster
//!     │               │ SwitchPrimaries
//!     ├─────────► SentinelActor ◄─ sentinels
//!     ├─────────► JodisRegistration ─► coordinator of Jodis clients
//!     ├─────────► ProxyLease ─► coordinator of the dashboards
//!     ├─────────► MoverActor ─► admin servers of all proxies, including this one
//!     ├─────────► MeterActor ◄─ Reports: push metrics
//!     └─────────► HistoryActor: the history of the live page
//!
//! ListenerActor ─► SupervisorActors: new clients
//! ```

mod stopping;

use std::net::TcpListener;
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, Addr};
use actix_rt::Arbiter;
use actors::auth::script_user_removal;
use actors::listener::{ClientSocket, ListenerActor, OtherSockets};
use actors::queries::Workers;
use actors::queries::server_info::ServerInfoActor;
use actors::supervisor::{QueryRouter, SupervisorActor};
use actors::topology::{AddRouter, Predecessor, TopologyActor};
use actors::worker::Shared;
use anyhow::Context as _;
use discovery::cluster::ClusterWatch;
use discovery::lease::{LeaseTerms, ProxyLease};
use discovery::sentinel::{SentinelActor, WatchSentinels};
use mover::{AwaitSlots, MoverActor, MoverDependencies};
use routing::{BackendAddr, SlotTable};
use slog::Logger;
use tokio::task::JoinSet;
use web::{Admin, HistoryActor, Identity, MeterActor, Registration, Reports, ServerHandle};

use crate::hot_restart::Progress;
use crate::hot_restart::old::{Handed, Replaceable};
use crate::process::limits;
use crate::process::logging::LevelHandle;
use crate::proxy::backends::learn_version;
use crate::proxy::coordination::Coordination;
use crate::proxy::fleet::AdminFleet;
use crate::start::Start;
use crate::state::State;

/// How long clients wait for their connections while the proxy compares its slots with other proxies.
const ONLINE_TIMEOUT: Duration = Duration::from_secs(10);

/// The length of the prefix of the token that identifies the mover at servers.
const MOVER_NAME_CHARS: usize = 12;

/// What the admin server needs.
pub(crate) struct AdminParts {
    pub(crate) socket: TcpListener,
    pub(crate) identity: Identity,
    pub(crate) log_level: LevelHandle,
}

/// When the proxy accepts clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Online {
    Now,
    /// When the mover has compared the slots with those of other proxies.
    AfterMoves,
    /// When a dashboard decides.
    Later,
}

/// The state with which a proxy starts.
pub(crate) struct Launch {
    pub(crate) table: SlotTable,
    pub(crate) state: Option<State>,
    pub(crate) online: Online,
    /// The process that this one replaces.
    pub(crate) predecessor: Option<Predecessor>,
    /// The Sentinels that the replaced process has followed.
    pub(crate) sentinels: Vec<BackendAddr>,
    /// Where the replaced process got its lease.
    pub(crate) lease: Option<LeaseTerms>,
    pub(crate) registration: Arc<Registration>,
    has_mover: bool,
}

impl Launch {
    /// A proxy that replaces no other one.
    pub(crate) fn new(start: Start, online: Online, has_dashboard_argument: bool) -> Self {
        let registration = Arc::new(start.registration(has_dashboard_argument));
        let Start { table, state, has_mover, .. } = start;
        let predecessor = None;
        let sentinels = Vec::new();
        let lease = None;
        Self { table, state, online, predecessor, sentinels, lease, registration, has_mover }
    }
}

/// The running actors.
pub(crate) struct Proxy {
    client_listener: Addr<ListenerActor>,
    supervisors: Vec<Addr<SupervisorActor>>,
    /// The threads of the workers.
    arbiters: Vec<Arbiter>,
    admin_server: ServerHandle,
    reports: Reports,
    mover: Option<Addr<MoverActor>>,
    topology: Addr<TopologyActor>,
    workers: Workers,
    sentinels: Addr<SentinelActor>,
    lease: ProxyLease,
    registration: Arc<Registration>,
    coordination: Coordination,
    _cluster: Option<ClusterWatch>,
    _probes: JoinSet<()>,
    /// Locks the `state_dir`.
    _state: Option<State>,
    log: Logger,
}

impl Proxy {
    /// Starts all actors. The proxy accepts clients from then on.
    pub(crate) async fn start(
        shared: Arc<Shared>,
        launch: Launch,
        client_sockets: (ClientSocket, OtherSockets),
        admin: AdminParts,
        log: &Logger,
    ) -> anyhow::Result<Self> {
        let Launch { table, state, online, predecessor, sentinels: servers, lease, .. } = launch;
        let lease = ProxyLease::start(&shared, lease, log.clone());
        let table = &table;
        let workers = Workers::new(Arc::clone(&shared));
        let fill_timeout = shared.settings.config.fill_timeout;
        let topology = TopologyActor::new(table.clone(), fill_timeout, log.clone());
        let topology = topology.saving(state.as_ref().map(State::save_slots)).after(predecessor);
        let topology = topology.start();
        let (mut arbiters, supervisors) = start_workers(&workers, table, &topology, log).await?;
        watch_servers(&shared, &workers, table, &topology, log);
        let cluster = watch_cluster(&shared, &topology, log);
        let sentinels = follow_sentinels(servers, &shared, &topology, log).await?;
        let journaled = if launch.has_mover { state.as_ref() } else { None };
        let mover = journaled.map(|state| mover(state, &shared, &admin, table, log));
        let mover = mover.transpose()?.map(Actor::start);
        let AdminParts { socket: admin_socket, identity, log_level } = admin;
        let admin_addr = admin_socket.local_addr()?;
        let coordination = Coordination::start(&shared, &topology, admin_addr, &identity, log)?;
        let admin = Admin {
            shared: Arc::clone(&shared),
            workers: workers.clone(),
            topology: topology.clone(),
            sentinels: sentinels.clone(),
            mover: mover.clone(),
            coordinator: coordination.status(),
            lease: lease.clone(),
            registration: Arc::clone(&launch.registration),
            meter: MeterActor::new(Arc::clone(&shared)).start(),
            identity: Arc::new(identity),
            set_log_level: Arc::new(move |level| log_level.set(level)),
            log: log.clone(),
        };
        let probes = start_probes(&admin);
        let reports = Reports::start(&admin);
        let history = HistoryActor::new(admin.clone()).start();
        let server = web::serve(admin_socket, admin, history, limits::admin_connections_max()?)
            .context("start the admin server")?;
        let admin_server = server.handle();
        net::spawn(server);
        go_online(online, &shared, mover.clone()).await;
        let client_listener =
            start_listener(shared, &supervisors, client_sockets, &mut arbiters, log)?;
        Ok(Self {
            client_listener,
            supervisors,
            arbiters,
            admin_server,
            reports,
            mover,
            topology,
            workers,
            sentinels,
            lease,
            registration: launch.registration,
            coordination,
            _cluster: cluster,
            _probes: probes,
            _state: state,
            log: log.clone(),
        })
    }

    /// Returns when the proxy cannot continue, with the reason.
    pub(crate) fn failed(&self) -> impl Future<Output = String> + use<> {
        self.coordination.failed()
    }

    /// The actor that starts sessions for the clients of the process that this one replaces.
    pub(crate) fn client_listener(&self) -> Addr<ListenerActor> {
        self.client_listener.clone()
    }

    /// The actor that has the slot table.
    pub(crate) fn topology(&self) -> Addr<TopologyActor> {
        self.topology.clone()
    }

    /// Queries to the workers.
    pub(crate) fn workers(&self) -> Workers {
        self.workers.clone()
    }

    /// What a process needs that replaces this one.
    pub(crate) fn replaceable(
        &self,
        handed: Handed,
        state_dir: Option<PathBuf>,
        shared: &Arc<Shared>,
        progress: Progress,
    ) -> Replaceable {
        Replaceable {
            handed,
            state_dir,
            shared: Arc::clone(shared),
            topology: self.topology.clone(),
            mover: self.mover.clone(),
            sentinels: self.sentinels.clone(),
            lease: self.lease.clone(),
            registration: Arc::clone(&self.registration),
            progress,
            log: self.log.clone(),
        }
    }
}

/// Starts to accept clients, on the thread of the first worker (decision 1). With TLS, the listener
/// gets its own thread for the handshakes, which is added to `arbiters`.
fn start_listener(
    shared: Arc<Shared>,
    supervisors: &[Addr<SupervisorActor>],
    (socket, others): (ClientSocket, OtherSockets),
    arbiters: &mut Vec<Arbiter>,
    log: &Logger,
) -> anyhow::Result<Addr<ListenerActor>> {
    let has_handshakes = !shared.settings.config.tls_listen.is_empty();
    let supervisors = supervisors.to_vec();
    let log = log.clone();
    let descriptor_end = limits::client_descriptor_end()?;
    let create = move || {
        ListenerActor::new(shared, supervisors, socket, log)
            .with_sockets(others)
            .reserving_from(descriptor_end)
    };
    let arbiter = if has_handshakes {
        arbiters
            .push(crate::process::runtime::arbiter().context("start the thread for handshakes")?);
        arbiters.last()
    } else {
        arbiters.first()
    };
    Ok(ListenerActor::start_in_arbiter(&arbiter.context("start the listener")?.handle(), |_| {
        create()
    }))
}

/// Starts the tasks that read INFO and the users of the servers.
fn watch_servers(
    shared: &Arc<Shared>,
    workers: &Workers,
    table: &SlotTable,
    topology: &Addr<TopologyActor>,
    log: &Logger,
) {
    net::spawn(script_user_removal::run(Arc::clone(shared), topology.clone(), log.clone()));
    workers.set_server_info(ServerInfoActor::new(Arc::clone(shared), topology.clone()).start());
    if table.assignments().all(|(_, assignment)| assignment.is_offline()) {
        net::spawn(learn_version(Arc::clone(shared), topology.clone()));
    }
}

/// Starts the tasks that check whether this proxy can confirm durable writes.
fn start_probes(admin: &Admin) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    tasks.spawn_local(net::boxed(actors::backend_conn::probe_groups(Arc::clone(&admin.shared))));
    tasks.spawn_local(net::boxed(web::compare_with_peers(admin.clone())));
    tasks
}

/// Starts the workers, each on its own thread, and adds them to the topology.
async fn start_workers(
    workers: &Workers,
    table: &SlotTable,
    topology: &Addr<TopologyActor>,
    log: &Logger,
) -> anyhow::Result<(Vec<Arbiter>, Vec<Addr<SupervisorActor>>)> {
    let mut arbiters = Vec::new();
    let mut supervisors = Vec::new();
    for index in 0..workers.count() {
        let arbiter = crate::process::runtime::arbiter().context("start a worker")?;
        let workers = workers.clone();
        let table = table.clone();
        let log = log.clone();
        let supervisor = SupervisorActor::start_in_arbiter(&arbiter.handle(), move |_| {
            SupervisorActor::new(index, workers, table, &log)
        });
        let router = supervisor.send(QueryRouter).await?.context("start a worker")?;
        topology.send(AddRouter(router)).await?;
        arbiters.push(arbiter);
        supervisors.push(supervisor);
    }
    Ok((arbiters, supervisors))
}

/// Starts the actor for Sentinels, which follows those of the process that this one replaces.
async fn follow_sentinels(
    servers: Vec<BackendAddr>,
    shared: &Shared,
    topology: &Addr<TopologyActor>,
    log: &Logger,
) -> anyhow::Result<Addr<SentinelActor>> {
    let sentinels = SentinelActor::new(shared, topology.clone(), log.clone()).start();
    if !servers.is_empty() {
        sentinels.send(WatchSentinels { servers }).await?;
    }
    Ok(sentinels)
}

/// Follows the Redis Cluster, if the servers are one.
fn watch_cluster(
    shared: &Arc<Shared>,
    topology: &Addr<TopologyActor>,
    log: &Logger,
) -> Option<ClusterWatch> {
    let is_cluster = !shared.settings.config.cluster.is_empty();
    is_cluster.then(|| ClusterWatch::start(Arc::clone(shared), topology.clone(), log.clone()))
}

/// The mover. Its moves continue as soon as the admin server responds.
fn mover(
    state: &State,
    shared: &Arc<Shared>,
    admin: &AdminParts,
    table: &SlotTable,
    log: &Logger,
) -> anyhow::Result<MoverActor> {
    let config = &shared.settings.config;
    let fleet = AdminFleet::new(config, &admin.identity, admin.socket.local_addr()?);
    let settings = Arc::clone(&shared.settings);
    let shared = Arc::clone(shared);
    let dependencies = MoverDependencies {
        fleet: Rc::new(fleet),
        credentials_of: Rc::new(move |addr| settings.credentials_of(addr).clone()),
        rules: Rc::new(move || shared.placement.rules()),
        name: admin.identity.model.token.chars().take(MOVER_NAME_CHARS).collect(),
        log: log.clone(),
    };
    MoverActor::open(state.journal_file(), dependencies, table).context("read the saved slot moves")
}

/// Brings the proxy online when its slot table is up to date. Returns earlier if that takes too long:
/// clients get an error until then.
async fn go_online(online: Online, shared: &Arc<Shared>, mover: Option<Addr<MoverActor>>) {
    match online {
        Online::Now => return shared.lifecycle.go_online(),
        Online::Later => return,
        Online::AfterMoves => {}
    }
    let shared = Arc::clone(shared);
    // As a task of its own, this continues after the timeout below, and brings the proxy online
    // later.
    let online = net::spawn(async move {
        if let Some(mover) = mover {
            let _ = mover.send(AwaitSlots).await;
        }
        shared.lifecycle.go_online();
    });
    let _ = tokio::time::timeout(ONLINE_TIMEOUT, online).await;
}
