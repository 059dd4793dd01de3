//! A snapshot of the proxy for the live page and the metrics.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

use ::hot_keys::Window;
use actors::message::client_error::RequestFailure;
use actors::queries::ProxyOverview;
use actors::stats::counter::Counter;
use actors::stats::latency::{RequestClass, Snapshot};
use actors::stats::reject_reason::RejectReason;
use actors::stats::slow_log::LatencyEvent;
use actors::stats::usage::Usage;
use actors::topology::{QueryFills, QuerySlots};
use actors::users::accounts::UserCounts;
use actors::worker::{CommandCounts, Shared};
use admin_api::hot_keys::HotKeyLine;
use admin_api::moves::MoverReport;
use discovery::coordination::CoordinatorReport;
use discovery::lease::LeaseState;
use mover::QueryMoves;
use routing::{SlotAssignment, SlotId, SlotTable};
use rustix::process::{Resource, getrlimit};

use crate::metrics::security::SecurityView;
use crate::proxy::admin::{ACTOR_TIMEOUT, Admin, no_response};
use crate::proxy::backends;
use crate::proxy::backends::Backend;
use crate::proxy::coordinator;
use crate::proxy::hot_keys;
use crate::proxy::key_names::protect_moves;
use crate::shared::reply::Refusal;

/// A snapshot of the proxy for the live page and the metrics. Totals count from the start of the
/// process.
pub(crate) struct View {
    pub(crate) overview: ProxyOverview,
    pub(crate) is_online: bool,
    pub(crate) uptime_ms: u64,
    pub(crate) buffered_bytes_max: usize,
    pub(crate) processor_ns: u64,
    pub(crate) process: Process,
    /// Refused requests by reason.
    pub(crate) rejected: Vec<(&'static str, u64)>,
    /// Requests that failed in the proxy, by reason.
    pub(crate) failures: Vec<(&'static str, u64)>,
    /// Commands with at least one request.
    pub(crate) commands: Vec<Command>,
    pub(crate) backends: Vec<Backend>,
    /// The time from reading a request to writing its reply.
    pub(crate) latency: Vec<(RequestClass, Snapshot)>,
    pub(crate) confirmations: Snapshot,
    /// Slow requests by the longest part of their time.
    pub(crate) slow: Vec<(&'static str, u64)>,
    pub(crate) table: SlotTable,
    /// The estimated requests of each slot.
    pub(crate) slot_requests: Vec<u64>,
    /// Slot updates that are in progress or wait.
    pub(crate) fills: usize,
    /// The slots of the update in progress.
    pub(crate) held: HashSet<SlotId>,
    /// The hottest keys first.
    pub(crate) hot_keys: Vec<HotKeyLine>,
    /// Slot migrations.
    pub(crate) mover: MoverReport,
    /// The session with the coordinator, if there is one.
    pub(crate) coordinator: Option<CoordinatorReport>,
    /// Whether the proxy's lease has a session. `None`: the proxy needs no lease.
    pub(crate) has_lease_session: Option<bool>,
    pub(crate) security: SecurityView,
    pub(crate) handshakes_failed: u64,
    pub(crate) users: Vec<UserCounts>,
}

/// The figures that monitoring systems expect of every process.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Process {
    pub(crate) virtual_bytes: u64,
    pub(crate) open_files: usize,
    pub(crate) open_files_max: u64,
    /// In seconds of Unix time.
    pub(crate) started_at: f64,
}

impl Process {
    fn now(shared: &Shared, usage: Usage) -> Self {
        let started_at = shared.started_at.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            virtual_bytes: usage.vm_size,
            open_files: std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count),
            open_files_max: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
            started_at: started_at.as_secs_f64(),
        }
    }
}

/// A command, summed over all workers.
pub(crate) struct Command {
    /// The full name in lower case.
    pub(crate) name: String,
    pub(crate) counts: CommandCounts,
}

impl View {
    /// Reads the current state. `backends` lacks workers that do not respond within one second.
    pub(crate) async fn now(admin: &Admin) -> Result<Self, Refusal> {
        let overview = admin.workers.overview().await;
        let table = admin.topology.send(QuerySlots).timeout(ACTOR_TIMEOUT);
        let table = table.await.map_err(no_response)?;
        let fills = admin.topology.send(QueryFills).timeout(ACTOR_TIMEOUT);
        let fills = fills.await.map_err(no_response)?;
        let hot_keys = admin.workers.hot_keys(hot_keys::COUNT, Window::default()).await;
        let mover = protect_moves(&admin.shared.settings.config, moves(admin).await?);
        let coordinator = coordinator::report(admin);
        let shared = &admin.shared;
        let uptime_ms = shared.started.elapsed().as_millis();
        let usage = Usage::now().unwrap_or_default();
        let rejected = |reason| shared.sum(|counters| counters.rejected(reason));
        let failed = |failure| shared.sum(|counters| counters.failures(failure));
        Ok(Self {
            is_online: shared.lifecycle.is_online(),
            uptime_ms: u64::try_from(uptime_ms).unwrap_or(u64::MAX),
            buffered_bytes_max: shared.settings.config.proxy_max_offheap_size,
            processor_ns: usage.processor_ns(),
            process: Process::now(shared, usage),
            rejected: RejectReason::ALL.map(|reason| (reason.label(), rejected(reason))).into(),
            failures: RequestFailure::ALL.map(|failure| (failure.label(), failed(failure))).into(),
            commands: commands(admin),
            backends: backends::by_addr(&overview.backends, &table),
            confirmations: sum(Vec::from_iter(
                shared.counters.iter().map(|counters| counters.confirmations.snapshot()),
            )
            .iter()),
            latency: RequestClass::ALL.map(|class| (class, latency(shared, class))).into(),
            slow: LatencyEvent::PARTS.map(|part| (part.name(), slow(admin, part))).into(),
            slot_requests: slot_requests(shared, &table),
            hot_keys: hot_keys::lines(&hot_keys, &table, &shared.settings.config),
            overview,
            table,
            fills: fills.count,
            mover,
            coordinator,
            has_lease_session: admin.lease.terms().map(|_| admin.lease.state() == LeaseState::Held),
            security: SecurityView::now(&shared.settings.files, shared.settings.audit.as_deref()),
            handshakes_failed: shared.handshakes_failed.load(Ordering::Relaxed),
            users: shared.users.accounts.counts(),
            held: fills.held.iter().copied().collect(),
        })
    }

    /// All slots with their assignments and states.
    pub(crate) fn slots(&self) -> impl Iterator<Item = (SlotId, &SlotAssignment, &'static str)> {
        self.table.assignments().map(|(slot, assignment)| {
            (slot, assignment, slot_state(assignment, self.held.contains(&slot)))
        })
    }

    /// The total latency of forwarded requests.
    pub(crate) fn forwarded_latency(&self) -> Snapshot {
        let classes = self.latency.iter().filter(|(class, _)| *class != RequestClass::Local);
        sum(classes.map(|(_, snapshot)| snapshot))
    }

    /// The latency of all backends.
    pub(crate) fn backend_latency(&self) -> Snapshot {
        sum(self.backends.iter().map(|backend| &backend.latency))
    }
}

/// What a slot does with requests: `normal` and `migrating` slots serve them, `held` and `locked`
/// slots delay them, `offline` slots refuse them. `is_held`: an update of the slot is in progress.
pub(crate) fn slot_state(assignment: &SlotAssignment, is_held: bool) -> &'static str {
    match assignment {
        _ if is_held => "held",
        locked if locked.is_locked => "locked",
        offline if offline.is_offline() => "offline",
        migrating if migrating.is_migrating() => "migrating",
        _ => "normal",
    }
}

/// All values of [`slot_state`].
pub(crate) const SLOT_STATES: [&str; 5] = ["normal", "held", "locked", "migrating", "offline"];

/// The moves of this proxy.
pub(crate) async fn moves(admin: &Admin) -> Result<MoverReport, Refusal> {
    match &admin.mover {
        Some(mover) => mover.send(QueryMoves).timeout(ACTOR_TIMEOUT).await.map_err(no_response),
        None => Ok(MoverReport::default()),
    }
}

pub(crate) fn sum<'a>(snapshots: impl Iterator<Item = &'a Snapshot>) -> Snapshot {
    snapshots.fold(Snapshot::default(), |mut sum, snapshot| {
        sum.add(snapshot);
        sum
    })
}

pub(crate) fn latency(shared: &Shared, class: RequestClass) -> Snapshot {
    let workers = shared.counters.iter();
    let of_class = |counters: &actors::worker::WorkerCounters| {
        counters.latency.get(class as usize).map(actors::stats::latency::Histogram::snapshot)
    };
    let snapshots: Vec<_> = workers.filter_map(|counters| of_class(counters)).collect();
    sum(snapshots.iter())
}

fn slot_requests(shared: &Shared, table: &SlotTable) -> Vec<u64> {
    let of_slot = |slot: SlotId| {
        shared.sum(|counters| counters.slot_requests.get(slot.index()).map_or(0, Counter::value))
    };
    table.assignments().map(|(slot, _)| of_slot(slot)).collect()
}

fn slow(admin: &Admin, part: LatencyEvent) -> u64 {
    admin.shared.sum(|counters| counters.slow.longest_in(part))
}

pub(crate) fn commands(admin: &Admin) -> Vec<Command> {
    let known = admin.shared.commands.commands().map(|command| Command {
        name: command.name().to_ascii_lowercase(),
        counts: CommandCounts::sum(&admin.shared, command.id().index()),
    });
    known.filter(|command| command.counts.calls > 0).collect()
}
