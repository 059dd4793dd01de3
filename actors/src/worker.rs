//! The state that the actors of one worker share, and the counters that other threads read.
//!
//! [`Worker`] belongs to the worker's thread (`Rc`, cells). Other threads read only
//! [`WorkerCounters`]: relaxed atomics that only the worker writes. So reading the statistics never
//! waits for a busy worker.
//!
//! [`Settings`] contain the configuration in the types of the actors.

mod buffer_gauge;
mod client_memory;
mod command_counts;
mod counters;
pub(crate) mod forwarded_commands;
pub(crate) mod key_uses;
pub(crate) mod lease;
mod lifecycle;
mod light_clients;
pub(crate) mod load;
mod pause;
mod placement;
mod places;
mod queue_errors;
mod replica_leases;
mod settings;
mod spares;
mod subjects;
mod thresholds;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime};

use actix::Message;
use command::{Args, CommandRules, CommandTable};
use config::{Compression, Config, CrossSlot};
use resp::request::{Framed, RequestFramer};
use routing::KeySpace;
use routing::placement::Placement;
use slog::Logger;
use tokio::time::Instant;

use crate::client::blocked_clients::BlockedClients;
use crate::client::monitors::Monitors;
use crate::client::record::ClientRecord;
use crate::client::replicas::Replicas;
use crate::client::topic_totals::Totals;
use crate::hot_keys::HotKeys;
use crate::message::request_keys::RequestKeys;
use crate::redirects::Redirects;
use crate::scripts::ScriptStore;
use crate::server_state::busy_servers::BusyServers;
use crate::server_state::connection_name::ConnectionName;
use crate::server_state::expected_primaries::ExpectedPrimaries;
use crate::server_state::in_sync::InSyncSets;
use crate::server_state::primary_losses::PrimaryLosses;
use crate::server_state::turns::MoveTurns;
use crate::stats::client_load::{ClientLoads, Load};
use crate::stats::refusals::Refusals;
use crate::stats::slow_log::{BackendNames, SlowLog};
use crate::tracking::TrackingClients;
use crate::users::ClientUsers;
use crate::users::failed_logins::FailedLogins;
use crate::value_codec::ValueCodec;
use crate::worker::forwarded_commands::ForwardedCommands;

pub use self::buffer_gauge::BufferGauge;
pub use self::command_counts::CommandCounts;
pub use self::counters::{CommandCounters, WorkerCounters};
pub use self::lifecycle::Lifecycle;
pub(crate) use self::pause::{Pause, PauseOrder};
pub use self::placement::SharedPlacement;
use self::places::Places;
pub use self::queue_errors::QueueErrors;
pub use self::replica_leases::ReplicaLeases;
pub use self::settings::Settings;
use self::settings::dialect_of;
use self::subjects::{WorkerIo, WorkerServers, WorkerStats};
pub use self::thresholds::Thresholds;
pub use crate::worker::lease::Lease;

/// The period of a worker's clock and timer.
pub(crate) const TICK: Duration = Duration::from_millis(50);

/// Sent once per [`TICK`], for deadlines, keepalives and reconnects.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Tick;

/// A worker's spare output buffers.
pub(crate) type OutPool = Vec<Vec<u8>>;

/// The state that all threads of the proxy share.
#[derive(Debug)]
pub struct Shared {
    /// The configuration.
    pub settings: Arc<Settings>,
    /// The properties of every command.
    pub commands: Arc<CommandTable>,
    /// The counters of each worker.
    pub counters: Vec<Arc<WorkerCounters>>,
    /// The bytes that all clients hold together.
    pub buffered: BufferGauge,
    pub(crate) places: Places,
    /// The address for clients.
    pub listen: SocketAddr,
    /// When the proxy started.
    pub started: Instant,
    /// When the proxy started, as a time of day.
    pub started_at: SystemTime,
    /// 40 random hex digits that identify this process, like the `run_id` of Redis.
    pub run_id: String,
    /// Whether the proxy is starting, online or stopping.
    pub lifecycle: Arc<Lifecycle>,
    /// Clients that were refused because of the limits of clients or open files.
    pub clients_refused: AtomicU64,
    /// Connections whose TLS handshake or header of the PROXY protocol has failed.
    pub handshakes_failed: AtomicU64,
    /// The time until which the slots may be used.
    pub lease: Lease,
    /// The processes that may be used as primaries.
    pub expected_primaries: ExpectedPrimaries,
    /// Whether a primary has failed since some moment.
    pub primary_losses: Arc<PrimaryLosses>,
    /// The servers that must confirm writes.
    pub in_sync: InSyncSets,
    /// The name of the connections to servers.
    pub connection_name: ConnectionName,
    /// The placement rules.
    pub placement: SharedPlacement,
    /// The servers that currently migrate keys for requests.
    pub(crate) move_turns: MoveTurns,
    /// The Redis version of the backends, if it was detected after the start.
    redis_version: OnceLock<String>,
    pub(crate) blocked_clients: BlockedClients,
    pub(crate) busy_servers: Arc<BusyServers>,
    pub(crate) replicas: Replicas,
    pub(crate) subscriptions: Totals,
    pub(crate) monitors: Monitors,
    /// The password for clients, and the ACL log.
    pub users: ClientUsers,
    /// The nodes of a Redis Cluster.
    pub redirects: Redirects,
    /// The primaries that refuse requests.
    pub refusals: Refusals,
    /// Errors that may have ended the workers of job queues.
    pub queue_errors: QueueErrors,
    /// How long each replica of a Redis Cluster may serve reads.
    pub replica_leases: ReplicaLeases,
    /// The clients that have enabled tracking.
    pub(crate) tracking_clients: AtomicUsize,
    /// The scripts of clients.
    pub scripts: ScriptStore,
    /// The keys with the most requests.
    pub hot_keys: HotKeys,
    /// The limits of SLOWLOG and LATENCY.
    pub thresholds: Thresholds,
    /// The [`Self::script_calls`] of the process that this one has replaced.
    pub earlier_script_calls: OnceLock<BTreeMap<String, u64>>,
    /// The id of the next client.
    pub(crate) next_client_id: AtomicU64,
    next_slow_id: AtomicU64,
}

/// The key space of the servers.
#[must_use]
pub fn key_space(config: &Config) -> KeySpace {
    if config.cluster.is_empty() { KeySpace::Codis } else { KeySpace::Cluster }
}

impl Shared {
    /// Whether clients see the failure of a server as they would see the restart of one Redis.
    pub(crate) fn disconnects_on_failure(&self) -> bool {
        self.settings.config.server_failures == config::ServerFailures::Disconnect
            && self.commands.dialect() == command::Dialect::Redis
    }

    /// The id that the next client gets.
    #[must_use]
    pub fn next_client_id(&self) -> u64 {
        self.next_client_id.load(Ordering::Relaxed)
    }

    /// Sets the id that the next client gets.
    pub fn set_next_client_id(&self, id: u64) {
        self.next_client_id.store(id, Ordering::Relaxed);
    }

    /// The shared state of a proxy with this number of workers.
    #[must_use]
    pub fn new(
        settings: Settings,
        commands: CommandTable,
        workers: usize,
        listen: SocketAddr,
    ) -> Self {
        let counters = (0..workers).map(|_| Arc::new(WorkerCounters::new(&commands)));
        let counters = counters.collect();
        let started = Instant::now();
        let config = &settings.config;
        let commands = commands.with_rules(CommandRules {
            dialect: dialect_of(config),
            is_strict: config.cross_slot == CrossSlot::Strict,
            refuses_scripts: !config.session_scripts,
            allows_operators: config.operator_commands,
            is_cluster_node: config.cluster_clients,
            compresses_values: match config.compression {
                Compression::Off => false,
                Compression::Read => config.compression_strict,
                Compression::Snappy | Compression::Zstd => true,
            },
            key_space: key_space(config),
        });
        let commands = commands.with_refused(config::list_items(&config.refused_commands));
        Self {
            hot_keys: HotKeys::new(workers, started),
            users: ClientUsers::new(&settings.session_credentials.password),
            thresholds: Thresholds::new(&settings.config),
            counters,
            buffered: BufferGauge::new(settings.config.proxy_max_offheap_size),
            places: Places::new(settings.config.proxy_max_clients, workers),
            commands: Arc::new(commands),
            settings: Arc::new(settings),
            listen,
            started,
            started_at: SystemTime::now(),
            run_id: random_hex(),
            lifecycle: Arc::default(),
            clients_refused: AtomicU64::new(0),
            handshakes_failed: AtomicU64::new(0),
            lease: Lease::endless(started),
            expected_primaries: ExpectedPrimaries::default(),
            primary_losses: Arc::default(),
            in_sync: InSyncSets::default(),
            connection_name: ConnectionName::default(),
            placement: SharedPlacement::default(),
            move_turns: MoveTurns::default(),
            redis_version: OnceLock::new(),
            blocked_clients: BlockedClients::default(),
            busy_servers: Arc::default(),
            replicas: Replicas::default(),
            subscriptions: Totals::default(),
            monitors: Monitors::default(),
            redirects: Redirects::default(),
            refusals: Refusals::default(),
            queue_errors: QueueErrors::default(),
            replica_leases: ReplicaLeases::new(started),
            tracking_clients: AtomicUsize::default(),
            scripts: ScriptStore::default(),
            earlier_script_calls: OnceLock::new(),
            next_client_id: AtomicU64::new(1),
            next_slow_id: AtomicU64::new(0),
        }
    }

    /// The Redis version that clients receive.
    #[must_use]
    pub fn redis_version(&self) -> &str {
        self.redis_version.get().unwrap_or(&self.settings.redis_version)
    }

    /// Sets the Redis version of the backends. Only the first call has an effect.
    pub fn set_redis_version(&self, version: String) {
        let _ = self.redis_version.set(version);
    }

    /// A sum over all workers.
    pub fn sum(&self, of: impl Fn(&WorkerCounters) -> u64) -> u64 {
        self.counters.iter().map(|counters| of(counters)).sum()
    }

    /// Whether requests are parked that a failover may release.
    pub fn awaits_failover(&self) -> bool {
        self.expected_primaries.has_holds()
            && self.sum(|counters| counters.requests_parked.value()) > 0
    }

    /// The id of the next slow request.
    pub(crate) fn next_slow_id(&self) -> u64 {
        self.next_slow_id.fetch_add(1, Ordering::Relaxed)
    }

    /// Whether the process has no open files left for clients.
    #[must_use]
    pub fn is_out_of_files(&self) -> bool {
        self.places.is_out_of_descriptors()
    }

    /// The number of connected clients.
    #[must_use]
    pub fn clients(&self) -> usize {
        self.counters.iter().map(|counters| counters.clients.load(Ordering::Relaxed)).sum()
    }
}

/// 40 random hex digits.
pub(crate) fn random_hex() -> String {
    (0..5).map(|_| format!("{:08x}", fastrand::u32(..))).collect()
}

/// The state that the actors of one worker share on their thread.
pub(crate) struct Worker {
    /// The number of the worker, from 0.
    pub(crate) index: usize,
    pub(crate) shared: Arc<Shared>,
    pub(crate) settings: Arc<Settings>,
    pub(crate) commands: Arc<CommandTable>,
    pub(crate) counters: Arc<WorkerCounters>,
    pub(crate) clock: Clock,
    pub(crate) forwarded: ForwardedCommands,
    pub(crate) failed_logins: FailedLogins,
    pub(crate) log: Logger,
    /// `None` if values are not compressed.
    pub(crate) value_codec: Option<Rc<ValueCodec>>,
    pub(crate) tracking: TrackingClients,
    pub(crate) pause: Rc<Pause>,
    pub(crate) io: WorkerIo,
    pub(crate) stats: WorkerStats,
    pub(crate) servers: WorkerServers,
}

impl Worker {
    /// Whether new clients are not the user of the proxy.
    pub(crate) fn requires_login(&self) -> bool {
        self.shared.users.requires_password() || self.settings.default_user().is_some()
    }

    pub(crate) fn new(index: usize, shared: Arc<Shared>, log: Logger) -> Self {
        let counters = shared.counters.get(index).map(Arc::clone);
        let thresholds = &shared.thresholds;
        let counters = counters.unwrap_or_else(|| Arc::new(WorkerCounters::new(&shared.commands)));
        let value_codec = ValueCodec::new(&shared.settings.config, &counters.compression);
        let slow_log = SlowLog::new(thresholds.slow_log_len(), thresholds.latency_ms());
        Self {
            index,
            settings: Arc::clone(&shared.settings),
            commands: Arc::clone(&shared.commands),
            counters,
            clock: Clock::since(shared.started),
            forwarded: ForwardedCommands::default(),
            failed_logins: FailedLogins::default(),
            log,
            value_codec,
            tracking: TrackingClients::default(),
            pause: Rc::default(),
            io: WorkerIo::default(),
            stats: WorkerStats {
                backends: BackendNames::default(),
                slow_log: RefCell::new(slow_log),
                slow_us: Cell::new(shared.thresholds.slow_us()),
                sampler: RefCell::default(),
                hot_set: RefCell::default(),
                readiness: RefCell::default(),
                foreign_clients: RefCell::default(),
                client_loads: ClientLoads::default(),
            },
            servers: WorkerServers {
                is_cluster: !shared.settings.config.cluster.is_empty(),
                placement: RefCell::new(Placement::new(shared.commands.key_space(), &[])),
                ..WorkerServers::default()
            },
            shared,
        }
    }

    /// Counts bytes that were read from a client.
    #[inline(always)]
    pub(crate) fn count_bytes_in(&self, client: &ClientRecord, count: usize) {
        let bytes_in = count as u64;
        self.counters.client_bytes_in.add(bytes_in);
        if self.stats.client_loads.is_measuring() {
            self.stats.client_loads.count(client.id, Load { bytes_in, ..Load::default() });
        }
    }

    /// Counts bytes that were written to a client.
    #[inline(always)]
    pub(crate) fn count_bytes_out(&self, client: &ClientRecord, count: usize) {
        let bytes_out = count as u64;
        self.counters.client_bytes_out.add(bytes_out);
        if self.stats.client_loads.is_measuring() {
            self.stats.client_loads.count(client.id, Load { bytes_out, ..Load::default() });
        }
    }

    /// Uses the current [`Thresholds`].
    pub(crate) fn update_thresholds(&self) {
        let thresholds = &self.shared.thresholds;
        self.stats.slow_us.set(thresholds.slow_us());
        self.stats.slow_log.borrow_mut().limit(thresholds.slow_log_len(), thresholds.latency_ms());
    }

    /// The keys of an encoded request, or of all requests of a unit.
    pub(crate) fn keys_of(&self, mut frame: &[u8]) -> RequestKeys {
        let mut keys = RequestKeys::default();
        let mut spans = self.io.spans.take();
        let mut framer = RequestFramer::new(self.settings.request_limits());
        while let Ok(Framed::Request { len }) = framer.next(frame, &mut spans) {
            let args = Args::new(frame, &spans);
            keys.add(&self.commands.request_keys(&args), self.commands.destination_key(&args));
            frame = frame.get(len..).unwrap_or_default();
        }
        self.io.spans.replace(spans);
        keys
    }

    /// The time limit for a reply of a server; an hour if `backend_recv_timeout` is disabled.
    pub(crate) fn reply_timeout(&self) -> Duration {
        let limit = self.settings.config.backend_recv_timeout;
        if limit.is_zero() { Duration::from_secs(3600) } else { limit }
    }

    /// Parses a request again that was framed before, and calls `read` with its arguments.
    pub(crate) fn with_args<T>(
        &self,
        frame: &[u8],
        read: impl FnOnce(&Args<'_>) -> T,
    ) -> Option<T> {
        let mut spans = self.io.spans.take();
        let mut framer = RequestFramer::new(self.settings.request_limits());
        let framed = framer.next(frame, &mut spans);
        let is_request = matches!(framed, Ok(Framed::Request { .. }));
        let result = is_request.then(|| read(&Args::new(frame, &spans)));
        self.io.spans.replace(spans);
        result
    }
}

/// The worker's clock, which is as cheap to read as a variable.
///
/// The supervisor's tick and every read of a socket refresh it. So it is never late by more than a
/// tick, and exact where latencies are measured: when requests and replies are read.
#[derive(Debug)]
pub(crate) struct Clock {
    started: Instant,
    now_us: Cell<u64>,
}

impl Clock {
    /// The clock of a proxy that was started at this time.
    pub(crate) fn since(started: Instant) -> Self {
        Self { started, now_us: Cell::new(0) }
    }

    /// Milliseconds since the proxy's start.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_us.get() / 1000
    }

    /// Microseconds since the proxy's start.
    pub(crate) fn now_us(&self) -> u64 {
        self.now_us.get()
    }

    /// Sets the clock to the system time.
    pub(crate) fn refresh(&self) {
        let elapsed = self.started.elapsed();
        // Unlike `as_micros`, this needs no 128-bit number.
        self.now_us.set(elapsed.as_secs() * 1_000_000 + u64::from(elapsed.subsec_micros()));
    }
}

/// Counts a client from its acceptance until its session is dropped.
#[derive(Debug)]
pub(crate) struct ClientSlot(Arc<WorkerCounters>);

impl ClientSlot {
    pub(crate) fn take(counters: Arc<WorkerCounters>) -> Self {
        counters.clients.fetch_add(1, Ordering::Relaxed);
        Self(counters)
    }

    /// A slot for the next session of the same client.
    pub(crate) fn another(&self) -> Self {
        Self::take(Arc::clone(&self.0))
    }
}

impl Drop for ClientSlot {
    fn drop(&mut self) {
        self.0.clients.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
