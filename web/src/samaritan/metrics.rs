//! The metrics of all services, with the names of Samaritan.
//!
//! docs/reference/samaritan.md lists them.
//!
//! Bounds: the fields of a service, and four values per used command.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use actors::backend_conn::{BackendStatus, ConnState};
use actors::stats::latency::{Histogram, RequestClass, Snapshot};
use actors::stats::slow_log::LatencyEvent;
use actors::worker::{CommandCounts, Shared};

use super::{RunningServices, relays};
use crate::proxy::view;

/// The value of a metric.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Value {
    Counter(u64),
    Gauge(u64),
    /// Times, and the divisor that converts them to the unit of the metric.
    Histogram(Snapshot, u64),
}

impl Value {
    /// The change since an earlier value. For a gauge, this is its current value.
    fn since(&self, earlier: Option<&Self>) -> Self {
        match (self, earlier) {
            (Self::Counter(now), Some(Self::Counter(then))) => {
                Self::Counter(now.saturating_sub(*then))
            }
            (Self::Histogram(now, unit_us), Some(Self::Histogram(then, _))) => {
                Self::Histogram(now.since(then), *unit_us)
            }
            _ => self.clone(),
        }
    }
}

/// A metric of a service, or of a command of a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Metric {
    /// The name of the service, without dots; empty for a metric of the process.
    pub(super) service: String,
    /// The name of the command in lower case; empty for other metrics.
    pub(super) command: String,
    /// The address of an endpoint of a TCP service; empty for other metrics.
    pub(super) endpoint: String,
    /// The last part of its name.
    pub(super) name: &'static str,
    pub(super) value: Value,
}

impl Metric {
    /// A metric of a service. If `service` is empty, the metric belongs to the process.
    pub(super) fn new(service: &str, name: &'static str, value: Value) -> Self {
        Self {
            service: clean(service),
            command: String::new(),
            endpoint: String::new(),
            name,
            value,
        }
    }

    /// The full name, such as `service.a.redis.get.total`.
    pub(super) fn full_name(&self) -> String {
        let Self { service, command, endpoint, name, .. } = self;
        if service.is_empty() {
            (*name).to_owned()
        } else if !command.is_empty() {
            format!("service.{service}.redis.{command}.{name}")
        } else if !endpoint.is_empty() {
            format!("service.{service}.endpoint.{}.{name}", clean(endpoint).replace(['[', ']'], ""))
        } else {
            format!("service.{service}.{name}")
        }
    }

    /// The name without service, command and endpoint, such as `service.redis.total`.
    pub(super) fn family(&self) -> String {
        let scope = if self.service.is_empty() {
            ""
        } else if !self.command.is_empty() {
            "service.redis."
        } else if !self.endpoint.is_empty() {
            "service.endpoint."
        } else {
            "service."
        };
        format!("{scope}{}", self.name)
    }
}

/// The metrics of the last flush, and their changes since the one before.
#[derive(Debug, Default)]
pub(super) struct LastFlush {
    values: BTreeMap<String, Value>,
    changes: BTreeMap<String, Value>,
}

impl LastFlush {
    /// Returns the changes of the metrics since the last call.
    pub(super) fn advance(&mut self, mut metrics: Vec<Metric>) -> Vec<Metric> {
        let values = metrics.iter().map(|metric| (metric.full_name(), metric.value.clone()));
        let values: BTreeMap<String, Value> = values.collect();
        for metric in &mut metrics {
            metric.value = metric.value.since(self.values.get(&metric.full_name()));
        }
        let changes = metrics.iter().map(|metric| (metric.full_name(), metric.value.clone()));
        self.changes = changes.collect();
        self.values = values;
        metrics
    }

    /// The change of a metric before the last flush.
    pub(super) fn change(&self, full_name: &str) -> Option<&Value> {
        self.changes.get(full_name)
    }
}

/// Reads the current metrics. The metrics of the servers are missing while a worker does not respond.
pub(super) async fn metrics(all: &RunningServices) -> Vec<Metric> {
    // All queries are sent before the first answer is awaited.
    let overviews: Vec<_> = all.services.iter().map(|service| service.workers.overview()).collect();
    let mut metrics = vec![Metric::new("", "live", Value::Gauge(1))];
    for (service, overview) in all.services.iter().zip(overviews) {
        let overview = overview.await;
        let mut values = of_clients(&service.shared);
        values.extend(of_cluster(&service.shared));
        if overview.workers_silent == 0 {
            values.extend(of_backends(&overview.backends));
        }
        values.push(("listening", Value::Gauge(1)));
        metrics.extend(
            values.into_iter().map(|(name, value)| Metric::new(&service.name, name, value)),
        );
        metrics.extend(commands(&service.shared, &service.name));
    }
    for (service, stats) in &all.relays {
        metrics.extend(relays::metrics(service, stats));
    }
    for service in &all.waiting {
        metrics.push(Metric::new(service, "listening", Value::Gauge(0)));
    }
    metrics
}

/// Replaces dots, and letters that the formats do not allow in names.
fn clean(name: &str) -> String {
    let is_special = |letter: char| {
        letter.is_whitespace() || letter.is_control() || ".:|@#\"\\".contains(letter)
    };
    name.replace(is_special, "_")
}

/// The clients and their requests.
fn of_clients(shared: &Shared) -> Vec<(&'static str, Value)> {
    let sum = |of: fn(&actors::worker::WorkerCounters) -> u64| Value::Counter(shared.sum(of));
    let accepted = shared.sum(|counters| counters.clients_total.value());
    let active = shared.clients() as u64;
    let refused = shared.clients_refused.load(Ordering::Relaxed);
    let mut answered = 0;
    let mut failed = 0;
    for command in shared.commands.commands() {
        answered += latency(shared, command.id().index()).count();
        failed += CommandCounts::sum(shared, command.id().index()).errors;
    }
    let durations = RequestClass::ALL.map(|class| view::latency(shared, class));
    let lengths: Vec<_> =
        shared.counters.iter().map(|counters| counters.connected_ms.snapshot()).collect();
    let slow = |part| shared.sum(|counters| counters.slow.longest_in(part));
    vec![
        ("downstream.cx_total", Value::Counter(accepted)),
        ("downstream.cx_destroy_total", Value::Counter(accepted.saturating_sub(active))),
        ("downstream.cx_active", Value::Gauge(active)),
        // This histogram holds milliseconds, so the divisor 1000 gives seconds.
        ("downstream.cx_length_sec", Value::Histogram(view::sum(lengths.iter()), 1000)),
        ("downstream.cx_restricted", Value::Counter(refused)),
        ("downstream.cx_rx_bytes_total", sum(|counters| counters.client_bytes_in.value())),
        ("downstream.cx_tx_bytes_total", sum(|counters| counters.client_bytes_out.value())),
        ("downstream.rq_total", sum(|counters| counters.requests_total.value())),
        // Requests with an unknown command are only in the totals of requests and errors.
        ("downstream.rq_success_total", Value::Counter(answered.saturating_sub(failed))),
        ("downstream.rq_failure_total", sum(|counters| counters.errors.total())),
        ("downstream.rq_duration_ms", Value::Histogram(view::sum(durations.iter()), 1000)),
        ("rq_slow_total", Value::Counter(LatencyEvent::PARTS.into_iter().map(slow).sum())),
    ]
}

/// The redirections of the nodes, and the queries of their slots.
fn of_cluster(shared: &Shared) -> [(&'static str, Value); 4] {
    let redirects = &shared.redirects;
    let answered = redirects.queries_answered_total.load(Ordering::Relaxed);
    let failed = redirects.queries_failed_total.load(Ordering::Relaxed);
    [
        ("upstream.moved", Value::Counter(redirects.moved_total.load(Ordering::Relaxed))),
        ("upstream.slots_refresh.total", Value::Counter(answered + failed)),
        ("upstream.slots_refresh.success_total", Value::Counter(answered)),
        ("upstream.slots_refresh.failure_total", Value::Counter(failed)),
    ]
}

/// The connections to the servers and their requests.
fn of_backends(backends: &[BackendStatus]) -> Vec<(&'static str, Value)> {
    let sum = |of: fn(&BackendStatus) -> u64| backends.iter().map(of).sum::<u64>();
    let replies = sum(|conn| conn.replies_total);
    let errors = sum(|conn| conn.errors_total);
    let failures = sum(|conn| conn.failures_total);
    let is_open = |conn: &BackendStatus| matches!(conn.state, ConnState::Ready | ConnState::Stale);
    let active = sum(|conn| (conn.requests_in_flight + conn.requests_waiting) as u64);
    let durations = view::sum(backends.iter().map(|conn| &conn.latency));
    vec![
        ("upstream.cx_total", Value::Counter(sum(|conn| conn.connects_total))),
        (
            "upstream.cx_active",
            Value::Gauge(backends.iter().filter(|conn| is_open(conn)).count() as u64),
        ),
        ("upstream.rq_total", Value::Counter(replies + failures)),
        ("upstream.rq_success_total", Value::Counter(replies.saturating_sub(errors))),
        ("upstream.rq_failure_total", Value::Counter(errors + failures)),
        ("upstream.rq_active", Value::Gauge(active)),
        ("upstream.rq_duration_ms", Value::Histogram(durations, 1000)),
    ]
}

/// The metrics of all used commands.
fn commands(shared: &Shared, service: &str) -> Vec<Metric> {
    let mut metrics = Vec::new();
    for command in shared.commands.commands() {
        let index = command.id().index();
        let counts = CommandCounts::sum(shared, index);
        if counts.calls == 0 {
            continue;
        }
        let latency = latency(shared, index);
        let succeeded = latency.count().saturating_sub(counts.errors);
        let name = command.name().to_ascii_lowercase().replace('|', "_");
        let values = [
            ("total", Value::Counter(counts.calls)),
            ("success", Value::Counter(succeeded)),
            ("error", Value::Counter(counts.errors)),
            ("latency_micros", Value::Histogram(latency, 1)),
        ];
        metrics.extend(values.map(|(metric, value)| Metric {
            command: name.clone(),
            ..Metric::new(service, metric, value)
        }));
    }
    metrics
}

/// The latencies of a command.
fn latency(shared: &Shared, command: usize) -> Snapshot {
    let workers = shared.counters.iter();
    let snapshots: Vec<Snapshot> = workers
        .filter_map(|worker| worker.commands.get(command)?.latency().map(Histogram::snapshot))
        .collect();
    view::sum(snapshots.iter())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_contain_the_service_without_dots() {
        let metric = |service: &str, command: &str| Metric {
            command: command.to_owned(),
            ..Metric::new(service, "total", Value::Counter(1))
        };
        assert_eq!(metric("a.b", "get").full_name(), "service.a_b.redis.get.total");
        assert_eq!(metric("a.b", "").full_name(), "service.a_b.total");
        assert_eq!(metric("a.b", "get").family(), "service.redis.total");
        assert_eq!(metric("", "").full_name(), "total");
    }

    #[test]
    fn a_flush_returns_the_changes_since_the_last_one() {
        let metric = |value| vec![Metric::new("a", "x", value)];
        let mut last = LastFlush::default();
        for (total, change) in [(5, 5), (7, 2), (7, 0), (1, 0), (2, 1)] {
            let changes = last.advance(metric(Value::Counter(total)));
            assert_eq!(changes, metric(Value::Counter(change)));
            assert_eq!(last.change("service.a.x"), Some(&Value::Counter(change)));
        }
        last.advance(metric(Value::Gauge(3)));
        assert_eq!(last.advance(metric(Value::Gauge(3))), metric(Value::Gauge(3)));
    }
}
