//! The parts of a worker's state: the types of the fields `io`, `stats` and `servers` of `Worker`.

use std::cell::{Cell, RefCell};

use hot_keys::{HotSet, Sampler};
use net::pipe::Pipes;
use routing::BackendAddr;
use routing::placement::Placement;
use tokio::sync::watch;

use super::{OutPool, spares};
use crate::io::local_queue::LocalQueue;
use crate::io::{ReadArena, WriteTimer};
use crate::message::expected_reply::FirstReplies;
use crate::message::request::ReturnedBatch;
use crate::message::route_batch::RouteBatch;
use crate::scripts::LoadedScripts;
use crate::server_state::bulk_conns::BulkConns;
use crate::server_state::gates::Gates;
use crate::server_state::handshakes::Handshakes;
use crate::server_state::idle_conns::IdleConns;
use crate::server_state::processes::Processes;
use crate::server_state::script_observers::ScriptObservers;
use crate::server_state::slot_owners::SlotOwners;
use crate::server_state::unit_support::UnitSupport;
use crate::stats::client_load::ClientLoads;
use crate::stats::log_limit::LinesPerSecond;
use crate::stats::readiness::Readiness;
use crate::stats::slow_log::{BackendNames, SlowLog};

/// Buffers and queues.
#[derive(Default)]
pub(crate) struct WorkerIo {
    pub(crate) arena: RefCell<ReadArena>,
    pub(crate) pipes: Pipes,
    pub(crate) out_pool: RefCell<OutPool>,
    pub(crate) spares: spares::Spares,
    /// Ends the delays of writes to clients.
    pub(crate) write_timer: WriteTimer,
    /// The buffer for the positions of the arguments of a request.
    pub(crate) spans: RefCell<Vec<resp::request::Span>>,
    /// Requests for the router.
    pub(crate) batches: LocalQueue<RouteBatch>,
    /// When a session last took requests for the shared connections.
    pub(super) light_request_ms: Cell<u64>,
}

/// What is recorded about requests, besides the counters.
pub(crate) struct WorkerStats {
    pub(crate) backends: BackendNames,
    pub(crate) slow_log: RefCell<SlowLog>,
    /// Requests that take at least this time are slow, in microseconds; `u32::MAX`: none is.
    pub(crate) slow_us: Cell<u32>,
    /// Counts requests for the hot keys.
    pub(crate) sampler: RefCell<Sampler>,
    /// The keys whose reads are merged, from the last interval of the sampler.
    pub(crate) hot_set: RefCell<HotSet>,
    /// Commands that would fail with several servers.
    pub(crate) readiness: RefCell<Readiness>,
    /// Limits the lines about clients with another protocol.
    pub(crate) foreign_clients: RefCell<LinesPerSecond>,
    /// Counts the load of each client while an operator looks at it.
    pub(crate) client_loads: ClientLoads,
}

/// What is known about the servers outside of the router.
#[derive(Default)]
pub(crate) struct WorkerServers {
    pub(crate) first_replies: FirstReplies,
    pub(crate) bulk_conns: BulkConns,
    /// All slots are on one server, and none migrates. False with `cross_slot = "strict"`.
    pub(crate) has_one_server: Cell<bool>,
    /// The servers are the nodes of a Redis Cluster.
    pub(crate) is_cluster: bool,
    /// Idle connections for single clients.
    pub(crate) idle_conns: IdleConns,
    pub(crate) handshakes: Handshakes,
    /// The servers that have slots. The router updates them.
    pub(crate) with_slots: watch::Sender<Vec<BackendAddr>>,
    pub(crate) processes: Processes,
    pub(crate) scripts: LoadedScripts,
    pub(crate) units: UnitSupport,
    pub(crate) slot_owners: SlotOwners,
    /// Where keys lie. The router updates it.
    pub(crate) placement: RefCell<Placement>,
    /// How often the placement rules have changed.
    pub(crate) rule_changes: Cell<u64>,
    /// Set while rules are pending: until when the requests for their keys wait.
    pub(crate) rules_wait_end_ms: Cell<Option<u64>>,
    pub(crate) observers: ScriptObservers,
    pub(crate) gates: Gates,
    /// A primary is lost or silent, answers again, or has left requests in `returned`. The router resets it.
    pub(crate) has_outage_news: Cell<bool>,
    /// The requests that connections have returned. The router takes them before it routes any
    /// other request. BOUND: they hold credit of their sessions.
    pub(crate) returned: RefCell<Vec<ReturnedBatch>>,
    /// Requests may wait in the router, for an outage or for their slot. The router updates it.
    pub(crate) is_holding: Cell<bool>,
}
