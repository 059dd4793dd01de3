//! The metrics of a TCP service.
//!
//! Bounds: the fields of a service, and three values per endpoint.

use std::sync::atomic::{AtomicU64, Ordering};

use relay::{EndpointStats, RelayStats, SideStats};

use super::metrics::{Metric, Value};

/// The lengths of connections are recorded in milliseconds, and shown in seconds.
const MILLISECONDS: u64 = 1000;

fn read(number: &AtomicU64) -> u64 {
    number.load(Ordering::Relaxed)
}

/// The current values.
pub(super) fn metrics(service: &str, stats: &RelayStats) -> Vec<Metric> {
    let counter = |number: &AtomicU64| Value::Counter(read(number));
    let closed = |side: &SideStats| Value::Counter(side.lengths_ms.snapshot().count());
    let lengths = |side: &SideStats| Value::Histogram(side.lengths_ms.snapshot(), MILLISECONDS);
    let RelayStats { clients, servers, .. } = stats;
    let values = [
        ("listening", Value::Gauge(1)),
        ("downstream.cx_total", counter(&clients.total)),
        ("downstream.cx_active", Value::Gauge(read(&clients.active))),
        ("downstream.cx_destroy_total", closed(clients)),
        ("downstream.cx_length_sec", lengths(clients)),
        ("downstream.cx_rx_bytes_total", counter(&clients.received_bytes)),
        ("downstream.cx_tx_bytes_total", counter(&clients.sent_bytes)),
        ("downstream.cx_restricted", counter(&stats.restricted)),
        ("downstream.cx_unserved", counter(&stats.unserved)),
        ("upstream.cx_total", counter(&servers.total)),
        ("upstream.cx_active", Value::Gauge(read(&servers.active))),
        ("upstream.cx_destroy_total", closed(servers)),
        ("upstream.cx_length_sec", lengths(servers)),
        ("upstream.cx_rx_bytes_total", counter(&servers.received_bytes)),
        ("upstream.cx_tx_bytes_total", counter(&servers.sent_bytes)),
        ("upstream.cx_connect_fail", counter(&stats.connect_failures)),
        ("upstream.cx_connect_timeout", counter(&stats.connect_timeouts)),
    ];
    let mut metrics = Vec::from(values.map(|(name, value)| Metric::new(service, name, value)));
    for endpoint in stats.endpoints() {
        metrics.extend(of_endpoint(service, &endpoint));
    }
    metrics
}

/// An endpoint only has the metric `healthy` when a check has given a verdict.
fn of_endpoint(service: &str, endpoint: &EndpointStats) -> Vec<Metric> {
    let metric = |name, value| Metric {
        endpoint: endpoint.addr.to_string(),
        ..Metric::new(service, name, value)
    };
    let mut metrics = vec![
        metric("cx_active", Value::Gauge(read(&endpoint.active))),
        metric("cx_connect_fail", Value::Counter(read(&endpoint.connect_failures))),
    ];
    if let Some(is_healthy) = endpoint.is_healthy() {
        metrics.push(metric("healthy", Value::Gauge(is_healthy.into())));
    }
    metrics
}
