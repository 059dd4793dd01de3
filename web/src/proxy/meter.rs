//! Computes Codis' statistics from the counters of the workers: rates over the last second, and counts
//! since the last reset.
//!
//! | message      | from         | effect                                              |
//! |--------------|--------------|-----------------------------------------------------|
//! | `QueryStats` | admin server | returns the current statistics                      |
//! | `ResetStats` | admin server | sets the counts to zero                             |
//!
//! Only workers write their counters. A reset stores their values and subtracts them from then on. The actor
//! never waits for a worker or a backend.
//!
//! Supervision: started by `program/src/proxy/wiring.rs`, runs until the process ends.
//!
//! Bounds: one number per command; one timer.

use std::sync::Arc;
use std::time::Duration;

use actix::{Actor, AsyncContext as _, Context, Handler, Message, MessageResult};
use actors::stats::counter::Counter;
use actors::worker::{CommandCounts, Shared, WorkerCounters};
use admin_api::stats::{
    BackendPolicy, CommandOps, Ops, RedisErrors, ResourceUsage, Runtime, SentinelStats, Sessions,
    Stats,
};
use admin_api::times;
use tokio::time::Instant;

use crate::proxy::stats::Flags;
use crate::proxy::usage::process_usage;

/// The period of rates.
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);

/// Returns the statistics, without those of the sentinels.
#[derive(Message)]
#[rtype(result = "Stats")]
pub(crate) struct QueryStats {
    /// The requested parts.
    pub(crate) flags: Flags,
}

/// Resets the statistics.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ResetStats;

/// Counts of the whole proxy.
#[derive(Clone, Debug, Default)]
struct Counts {
    requests: u64,
    fails: u64,
    errors: u64,
    sessions: u64,
    /// By `CommandId`.
    commands: Vec<CommandCounts>,
}

impl Counts {
    fn read(shared: &Shared) -> Self {
        let sum = |of: fn(&WorkerCounters) -> &Counter| shared.sum(|counters| of(counters).value());
        let failures = sum(|counters| &counters.failures_total);
        // As in Codis, an error reply only counts as a failure if the client is disconnected for it.
        let is_closed_for_failures = shared.settings.config.session_break_on_failure;
        let fails = if is_closed_for_failures { failures } else { 0 };
        let errors = sum(|counters| &counters.backend_errors_total)
            + sum(|counters| &counters.rejected_total);
        Self {
            // `requests` minus the sum of the commands is reported as unknown commands. The workers
            // count meanwhile, so `requests` is read first, and that difference is never too large.
            requests: sum(|counters| &counters.requests_total),
            fails: fails + sum(|counters| &counters.limit_closes_total),
            errors: failures + errors,
            sessions: sum(|counters| &counters.clients_total),
            commands: (0..shared.commands.len())
                .map(|index| CommandCounts::sum(shared, index))
                .collect(),
        }
    }
}

/// The counters at the end of a period.
struct Sample {
    at: Instant,
    requests: u64,
    processor_ns: u64,
}

impl Sample {
    fn now(shared: &Shared) -> Self {
        Self {
            at: Instant::now(),
            requests: shared.sum(|counters| counters.requests_total.value()),
            processor_ns: process_usage().unwrap_or_default().processor_ns(),
        }
    }
}

/// Computes Codis' statistics: rates over the last second, and counts since the last reset.
pub struct MeterActor {
    shared: Arc<Shared>,
    /// The counters at the last reset.
    baseline: Counts,
    last: Sample,
    qps: u64,
    cpu: f64,
}

impl MeterActor {
    /// An actor for the counters of a proxy.
    #[must_use]
    pub fn new(shared: Arc<Shared>) -> Self {
        let last = Sample::now(&shared);
        Self { shared, baseline: Counts::default(), last, qps: 0, cpu: 0.0 }
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "rates of one second, never negative and far below 2^52"
    )]
    fn sample(&mut self) {
        let sample = Sample::now(&self.shared);
        let seconds = (sample.at - self.last.at).as_secs_f64();
        if seconds > 0.0 {
            let requests = sample.requests.saturating_sub(self.last.requests);
            let processor_ns = sample.processor_ns.saturating_sub(self.last.processor_ns);
            self.qps = (requests as f64 / seconds).round() as u64;
            self.cpu = processor_ns as f64 / 1e9 / seconds;
        }
        self.last = sample;
    }

    fn stats(&self, flags: Flags) -> Stats {
        let lifecycle = &self.shared.lifecycle;
        let settings = &self.shared.settings;
        let usage = process_usage();
        let alive = self.shared.clients() as u64;
        let counts = Counts::read(&self.shared);
        let since = |now: u64, then: u64| now.saturating_sub(then);
        let workers = self.shared.counters.len() as u64;
        let buffered = self.shared.buffered.bytes() as u64;
        let runtime = || Runtime::of(&usage.unwrap_or_default(), workers, buffered);
        Stats {
            online: lifecycle.is_online(),
            closed: lifecycle.is_closed(),
            draining: lifecycle.is_draining(),
            problems: settings
                .files
                .problems()
                .into_iter()
                .chain(settings.audit.as_ref().and_then(|log| log.problem()))
                .collect(),
            sentinels: SentinelStats::default(),
            registration: None,
            ops: Ops {
                total: since(counts.requests, self.baseline.requests),
                fails: since(counts.fails, self.baseline.fails),
                redis: RedisErrors { errors: since(counts.errors, self.baseline.errors) },
                qps: self.qps,
                cmd: if flags.has_commands() { self.commands(&counts) } else { Vec::new() },
            },
            // A new client is counted in `alive` before it is in `total`, and `max` keeps `total`
            // from being the smaller number.
            sessions: Sessions {
                total: since(counts.sessions, self.baseline.sessions).max(alive),
                alive,
            },
            rusage: ResourceUsage {
                now: times::go_now(),
                cpu: self.cpu,
                mem: usage.unwrap_or_default().vm_rss,
                raw: usage,
            },
            backend: BackendPolicy { primary_only: self.shared.settings.is_primary_only },
            runtime: flags.has_runtime().then(runtime),
        }
    }

    /// The commands with requests since the reset, sorted by name. Unknown commands have an empty name.
    fn commands(&self, counts: &Counts) -> Vec<CommandOps> {
        let named = self.shared.commands.commands().filter_map(|command| {
            let index = command.id().index();
            let of = |counts: &Counts| counts.commands.get(index).copied().unwrap_or_default();
            let CommandCounts { calls, latency_us, errors, .. } =
                of(counts).since(of(&self.baseline));
            (calls > 0).then(|| CommandOps {
                opstr: command.name().to_ascii_uppercase(),
                calls,
                usecs: latency_us,
                usecs_percall: latency_us / calls,
                redis_errtype: errors,
                ..CommandOps::default()
            })
        });
        let mut ops: Vec<CommandOps> = named.collect();
        let unnamed = |counts: &Counts| {
            let named: u64 = counts.commands.iter().map(|command| command.calls).sum();
            counts.requests.saturating_sub(named)
        };
        let calls = unnamed(counts).saturating_sub(unnamed(&self.baseline));
        if calls > 0 {
            ops.push(CommandOps { calls, ..CommandOps::default() });
        }
        ops.sort_unstable_by(|a, b| a.opstr.cmp(&b.opstr));
        ops
    }
}

impl Actor for MeterActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(SAMPLE_PERIOD, |meter, _| meter.sample());
    }
}

impl Handler<QueryStats> for MeterActor {
    type Result = MessageResult<QueryStats>;

    fn handle(&mut self, question: QueryStats, _ctx: &mut Self::Context) -> Self::Result {
        MessageResult(self.stats(question.flags))
    }
}

impl Handler<ResetStats> for MeterActor {
    type Result = ();

    fn handle(&mut self, _: ResetStats, _ctx: &mut Self::Context) {
        self.baseline = Counts::read(&self.shared);
        // The clients that are connected now count in the new total, so they are taken out of the
        // baseline.
        let alive = self.shared.clients() as u64;
        self.baseline.sessions = self.baseline.sessions.saturating_sub(alive);
    }
}
