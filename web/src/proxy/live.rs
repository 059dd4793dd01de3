//! The data that the live page requests every second.
//!
//! The response contains totals, from which the page computes rates. So the server keeps no state for the
//! pages, and any number of them can be open.

use std::borrow::Cow;
use std::time::SystemTime;

use actors::stats::latency::Snapshot;
use admin_api::hot_keys::HotKeyLine;
use admin_api::moves::MoveReport;
use admin_api::readiness::UnreadyCommand;
use admin_api::servers::{BackendReport, Bins};
use routing::{SlotAssignment, SlotId};
use serde::Serialize;

use crate::proxy::backends::Backend;
use crate::proxy::coordinator::CoordinatorForm;
use crate::proxy::slow::SlowLine;
use crate::proxy::view::{Command, View};

/// The response of `/keyway/live`. Totals count from the start of the process.
#[derive(Debug, Serialize)]
pub(crate) struct Live {
    version: &'static str,
    run_id: String,
    uptime_ms: u64,
    listen: String,
    online: bool,
    workers: usize,
    workers_silent: usize,
    clients: usize,
    clients_max: usize,
    requests_total: u64,
    requests_rejected_total: u64,
    requests_failed_total: u64,
    backend_errors_total: u64,
    reads_merged_total: u64,
    client_bytes_in_total: u64,
    client_bytes_out_total: u64,
    buffered_bytes: usize,
    buffered_bytes_max: usize,
    requests_parked: u64,
    parked_bytes: u64,
    resident_bytes: u64,
    processor_us_total: u64,
    /// The total time of forwarded requests.
    latency: Bins,
    /// The time in backends.
    backend_latency: Bins,
    commands: Vec<CommandLine>,
    backends: Vec<BackendReport>,
    epoch: u64,
    fills: usize,
    slots_held: usize,
    slots: Vec<SlotRun>,
    /// The estimated requests of each slot.
    slot_requests: Vec<u64>,
    /// The keys with the most requests.
    hot_keys: Vec<HotKeyLine>,
    /// The slowest recent requests.
    slow_requests: Vec<SlowLine>,
    /// The commands that would fail with several servers.
    unready_commands: Vec<UnreadyCommand>,
    /// What is wrong with the placement rules, or with the keys of scripts.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) placement_problem: Option<String>,
    moves: Vec<MoveLine>,
    coordinator: Option<CoordinatorForm>,
}

/// A slot migration.
#[derive(Debug, Serialize)]
struct MoveLine {
    id: u64,
    state: Cow<'static, str>,
    slots: String,
    target: String,
    slots_done: usize,
    slots_total: usize,
    keys_total: Option<u64>,
    keys_moved: u64,
    keys_per_second: f64,
    bytes_per_second: f64,
    eta_seconds: Option<u64>,
    /// What its copies are doing.
    copies: Vec<String>,
    error: Option<String>,
}

#[derive(Debug, Serialize)]
struct CommandLine {
    command: String,
    calls: u64,
    errors: u64,
    latency_us: u64,
}

/// Consecutive slots with the same state and servers.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct SlotRun {
    first: u16,
    last: u16,
    state: &'static str,
    group: u32,
    primary: String,
    /// The source, if the slots migrate.
    source: String,
    replicas: usize,
}

impl Live {
    pub(crate) fn of(
        view: View,
        slow_requests: Vec<SlowLine>,
        unready_commands: Vec<UnreadyCommand>,
        now: SystemTime,
    ) -> Self {
        let slots = runs(view.slots());
        let latency = view.forwarded_latency();
        let backend_latency = view.backend_latency();
        let overview = view.overview;
        Self {
            version: overview.version,
            run_id: overview.run_id,
            uptime_ms: view.uptime_ms,
            listen: overview.listen,
            online: view.is_online,
            workers: overview.workers,
            workers_silent: overview.workers_silent,
            clients: overview.clients,
            clients_max: overview.clients_max,
            requests_total: overview.requests_total,
            requests_rejected_total: overview.requests_rejected_total,
            requests_failed_total: overview.requests_failed_total,
            backend_errors_total: overview.backend_errors_total,
            reads_merged_total: overview.reads_merged_total,
            client_bytes_in_total: overview.client_bytes_in_total,
            client_bytes_out_total: overview.client_bytes_out_total,
            buffered_bytes: overview.buffered_bytes,
            buffered_bytes_max: view.buffered_bytes_max,
            requests_parked: overview.requests_parked,
            parked_bytes: overview.parked_bytes,
            resident_bytes: overview.resident_bytes,
            processor_us_total: view.processor_ns / 1000,
            latency: bins(&latency),
            backend_latency: bins(&backend_latency),
            commands: view.commands.into_iter().map(command_line).collect(),
            backends: view.backends.into_iter().map(backend_report).collect(),
            epoch: view.table.epoch(),
            fills: view.fills,
            slots_held: view.held.len(),
            slots,
            slot_requests: view.slot_requests,
            hot_keys: view.hot_keys,
            slow_requests,
            unready_commands,
            placement_problem: None,
            moves: view.mover.moves.into_iter().map(move_line).collect(),
            coordinator: view.coordinator.map(|report| CoordinatorForm::of(report, now)),
        }
    }
}

fn move_line(report: MoveReport) -> MoveLine {
    let progress = report.progress;
    MoveLine {
        id: report.id,
        state: report.state,
        slots: report.slots.to_string(),
        target: report.target,
        slots_done: progress.slots_done,
        slots_total: progress.slots_total,
        keys_total: progress.keys_total,
        keys_moved: progress.keys_moved,
        keys_per_second: progress.keys_per_second,
        bytes_per_second: progress.bytes_per_second,
        eta_seconds: progress.eta_seconds,
        copies: report.batches.iter().filter_map(|batch| Some(batch.copy?.to_string())).collect(),
        error: report.error,
    }
}

/// Turns the cumulative counts of a histogram into the count of each bin, without empty bins.
fn bins(snapshot: &Snapshot) -> Bins {
    let up_to = snapshot.cumulative();
    let counts = up_to.scan(0, |before, (bound, up_to)| {
        let count = up_to - *before;
        *before = up_to;
        Some((bound, count))
    });
    counts.filter(|(_, count)| *count > 0).collect()
}

fn command_line(command: Command) -> CommandLine {
    let Command { name, counts } = command;
    CommandLine {
        command: name,
        calls: counts.calls,
        errors: counts.errors,
        latency_us: counts.latency_us,
    }
}

fn backend_report(backend: Backend) -> BackendReport {
    BackendReport {
        state: backend.state().into(),
        connections: backend.states.len(),
        latency: bins(&backend.latency),
        addr: backend.addr,
        role: backend.role.into(),
        slots: backend.slots,
        requests_in_flight: backend.requests_in_flight,
        requests_waiting: backend.requests_waiting,
        replies_total: backend.replies_total,
        errors_total: backend.errors_total,
        failures_total: backend.failures_total,
        last_failure: backend.last_failure,
    }
}

/// Groups consecutive slots with the same state and servers.
fn runs<'a>(
    slots: impl Iterator<Item = (SlotId, &'a SlotAssignment, &'static str)>,
) -> Vec<SlotRun> {
    let mut runs: Vec<SlotRun> = Vec::new();
    for (slot, assignment, state) in slots {
        let single = SlotRun::single(slot.number(), assignment, state);
        match runs.last_mut().filter(|run| run.is_same_as(&single)) {
            Some(run) => run.last = single.last,
            None => runs.push(single),
        }
    }
    runs
}

impl SlotRun {
    fn single(number: u16, assignment: &SlotAssignment, state: &'static str) -> Self {
        Self {
            first: number,
            last: number,
            state,
            group: assignment.group,
            primary: assignment.primary.as_ref().map(ToString::to_string).unwrap_or_default(),
            source: assignment.source.as_ref().map_or_else(String::new, |s| s.addr.to_string()),
            replicas: assignment.replica_groups.iter().map(Vec::len).sum(),
        }
    }

    fn is_same_as(&self, other: &Self) -> bool {
        (self.state, self.group, self.replicas) == (other.state, other.group, other.replicas)
            && (&self.primary, &self.source) == (&other.primary, &other.source)
    }
}

#[cfg(test)]
mod tests;
