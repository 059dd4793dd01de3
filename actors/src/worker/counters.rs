//! The counters of one worker, which only the worker writes and all threads can read.

use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock};

use command::{Command, CommandId, CommandTable};

use crate::client::window::Answered;
use crate::message::client_error::RequestFailure;
use crate::stats::counter::Counter;
use crate::stats::error_code::ErrorCounts;
use crate::stats::latency::{Histogram, RequestClass};
use crate::stats::reject_reason::RejectReason;
use crate::stats::slow_log::{SlowCounts, wrapped};
use crate::value_codec::CompressionCounts;

/// The counters of one worker.
#[derive(Debug)]
pub struct WorkerCounters {
    /// Connected clients. Not a [`Counter`], because the listener writes it, too.
    pub clients: AtomicUsize,
    /// The CPU time of the worker in the last second, in thousandths of a processor.
    pub busy: Counter,
    /// Connected clients that are idle and have no session.
    pub clients_idle: Counter,
    /// Clients accepted since the start.
    pub clients_total: Counter,
    /// How long the clients that have left were connected, in milliseconds.
    pub connected_ms: Histogram,
    /// Requests received since the start.
    pub requests_total: Counter,
    /// The value of `requests_total` at the last CONFIG RESETSTAT.
    requests_at_reset: Counter,
    /// Requests that the proxy answered with an error after routing them, since the start.
    pub failures_total: Counter,
    /// The failures of `failures_total`, by reason.
    failures: [Counter; RequestFailure::ALL.len()],
    /// Key migrations triggered by requests, since the start.
    pub key_moves_total: Counter,
    /// Requests that failed because their keys could not be migrated, since the start.
    pub key_move_failures_total: Counter,
    /// Error replies of backends, since the start.
    pub backend_errors_total: Counter,
    /// Reads that have shared the reply to an equal one, since the start.
    pub reads_merged_total: Counter,
    /// Requests refused before routing (unknown command, arity, cross-slot), since the start.
    pub rejected_total: Counter,
    /// The refusals of `rejected_total`, by reason.
    rejected: [Counter; RejectReason::ALL.len()],
    /// Error replies to clients by their code, since the start.
    pub errors: ErrorCounts,
    /// Clients closed because of a limit, since the start.
    pub limit_closes_total: Counter,
    /// Compressed values.
    pub compression: Arc<CompressionCounts>,
    /// Wrong passwords from clients, since the start.
    pub wrong_passwords_total: Counter,
    /// Bytes read from clients, since the start.
    pub client_bytes_in: Counter,
    /// Bytes written to clients, since the start.
    pub client_bytes_out: Counter,
    /// Backend connections that are ready.
    pub backend_conns: Counter,
    /// Parked requests.
    pub requests_parked: Counter,
    /// The bytes of parked requests.
    pub parked_bytes: Counter,
    /// Held requests that were not sent because their clients had given up, since the start.
    pub abandoned_requests_total: Counter,
    /// Reads that were sent again because their primary was lost, since the start.
    pub reads_repeated_total: Counter,
    /// How often subscribers may have missed messages of a server, since the start.
    pub subscription_gaps_total: Counter,
    /// The estimated requests of each slot, since the start.
    pub slot_requests: Vec<Counter>,
    /// The counters of each command, by `CommandId`.
    pub commands: Vec<CommandCounters>,
    /// The time from reading a request to writing its reply, by [`RequestClass`].
    pub latency: [Histogram; RequestClass::ALL.len()],
    /// For how long replies have waited for the in-sync replicas.
    pub confirmations: Histogram,
    /// Slow requests since the start.
    pub slow: SlowCounts,
}

/// The counters of one command in one worker.
#[derive(Debug, Default)]
pub struct CommandCounters {
    /// Requests since the start.
    pub calls: Counter,
    /// The latencies of the requests. Allocated by the first call, because most commands are never called.
    latency: OnceLock<Box<Histogram>>,
    /// Requests that got an error, from a backend or from the proxy.
    pub errors: Counter,
    /// Requests that were refused before routing; they are part of `errors`.
    pub rejected: Counter,
}

impl CommandCounters {
    /// The latencies of its requests; `None` if there was none.
    #[must_use]
    pub fn latency(&self) -> Option<&Histogram> {
        self.latency.get().map(Box::as_ref)
    }
}

impl WorkerCounters {
    /// Counts requests with the same command. `command` is `None` for an unknown command.
    #[inline]
    pub(crate) fn count_calls(&self, command: Option<&Command>, count: u64) {
        self.requests_total.add(count);
        if let Some(counters) = command.and_then(|known| self.commands.get(known.id().index())) {
            counters.calls.add(count);
        }
    }

    /// Counts requests whose replies are written now.
    pub(crate) fn count_answered(&self, answered: Answered, now_us: u64) {
        let tag = answered.tag;
        let count = u64::from(answered.count);
        // Both times wrap, so the difference is correct for latencies up to 71 minutes.
        let latency_us = u64::from(wrapped(now_us).wrapping_sub(tag.entered_us));
        if let Some(histogram) = self.latency.get(tag.class as usize) {
            histogram.record(latency_us, count);
        }
        if let Some(command) = tag.command.and_then(|id| self.commands.get(id.index())) {
            command.latency.get_or_init(Box::default).record(latency_us, count);
            command.errors.add(if answered.error.is_some() { count } else { 0 });
        }
        if let Some(code) = answered.error {
            self.errors.count(code, count);
        }
    }

    /// Counts a request that was refused before routing.
    pub(crate) fn count_rejected(&self, reason: RejectReason, command: Option<CommandId>) {
        self.rejected_total.add(1);
        if let Some(counter) = self.rejected.get(reason as usize) {
            counter.add(1);
        }
        if let Some(command) = command.and_then(|id| self.commands.get(id.index())) {
            command.rejected.add(1);
        }
    }

    /// Counts a request, or a part of one, that failed after it was routed.
    pub(crate) fn count_failed(&self, failure: RequestFailure) {
        self.failures_total.add(1);
        if let Some(counter) = self.failures.get(failure as usize) {
            counter.add(1);
        }
    }

    /// Sets the counters of commands and of error replies to zero, for CONFIG RESETSTAT.
    pub(crate) fn reset_commands(&self) {
        for command in &self.commands {
            for counter in [&command.calls, &command.errors, &command.rejected] {
                counter.set(0);
            }
            if let Some(latency) = command.latency() {
                latency.reset();
            }
        }
        self.errors.reset();
        self.requests_at_reset.set(self.requests_total.value());
    }

    /// The requests since the last CONFIG RESETSTAT.
    pub(crate) fn requests_since_reset(&self) -> u64 {
        self.requests_total.value().saturating_sub(self.requests_at_reset.value())
    }

    /// The requests that were refused for this reason, since the start.
    #[must_use]
    pub fn rejected(&self, reason: RejectReason) -> u64 {
        self.rejected.get(reason as usize).map_or(0, Counter::value)
    }

    /// The requests that failed for this reason, since the start.
    #[must_use]
    pub fn failures(&self, failure: RequestFailure) -> u64 {
        self.failures.get(failure as usize).map_or(0, Counter::value)
    }

    /// Counters for these commands and the slots of their key space.
    #[must_use]
    pub fn new(commands: &CommandTable) -> Self {
        let slots = commands.key_space().slot_count();
        Self {
            clients: AtomicUsize::new(0),
            busy: Counter::default(),
            clients_idle: Counter::default(),
            clients_total: Counter::default(),
            connected_ms: Histogram::default(),
            requests_total: Counter::default(),
            requests_at_reset: Counter::default(),
            failures_total: Counter::default(),
            failures: Default::default(),
            key_moves_total: Counter::default(),
            key_move_failures_total: Counter::default(),
            backend_errors_total: Counter::default(),
            reads_merged_total: Counter::default(),
            rejected_total: Counter::default(),
            rejected: Default::default(),
            errors: ErrorCounts::default(),
            limit_closes_total: Counter::default(),
            compression: Arc::default(),
            wrong_passwords_total: Counter::default(),
            client_bytes_in: Counter::default(),
            client_bytes_out: Counter::default(),
            backend_conns: Counter::default(),
            requests_parked: Counter::default(),
            parked_bytes: Counter::default(),
            abandoned_requests_total: Counter::default(),
            reads_repeated_total: Counter::default(),
            subscription_gaps_total: Counter::default(),
            slot_requests: (0..slots).map(|_| Counter::default()).collect(),
            commands: (0..commands.len()).map(|_| CommandCounters::default()).collect(),
            latency: std::array::from_fn(|_| Histogram::default()),
            confirmations: Histogram::default(),
            slow: SlowCounts::default(),
        }
    }
}
