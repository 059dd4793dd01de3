//! The text formats of Samaritan's metrics.
//!
//! ```text
//! /stats              service.a.redis.get.latency_micros: P0(12,11) P25(15,15) ... P100(95,799)
//! /stats/prometheus   samaritan_service_redis_total{hostname="h",service_name="a",redis_cmd="get"} 7
//! StatsD              samaritan.h.service.a.redis.get.total:7|c
//! ```
//!
//! Pure. Histograms have bins, so latencies are at most a quarter too high.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use actors::stats::latency::Snapshot;

use super::metrics::{LastFlush, Metric, Value};
use crate::metrics::exposition::{write_histogram, write_sample};

/// The percentiles of `/stats`, in thousandths.
const PERCENTILES: [u64; 7] = [0, 250, 500, 900, 950, 990, 1000];

/// The bounds of histograms for Prometheus in thousandths of their unit.
const BOUNDS: [u32; 19] = [
    500,
    1_000,
    5_000,
    10_000,
    25_000,
    50_000,
    100_000,
    250_000,
    500_000,
    1_000_000,
    2_500_000,
    5_000_000,
    10_000_000,
    30_000_000,
    60_000_000,
    300_000_000,
    600_000_000,
    1_800_000_000,
    3_600_000_000,
];

/// The response of `/stats`: one line per metric, in the order of their names.
pub(super) fn text(metrics: &[Metric], last_flush: &LastFlush) -> String {
    let mut lines: Vec<String> = metrics
        .iter()
        .map(|metric| {
            let name = metric.full_name();
            match &metric.value {
                Value::Counter(value) | Value::Gauge(value) => format!("{name}: {value}\n"),
                Value::Histogram(total, unit_us) => {
                    let change = match last_flush.change(&name) {
                        Some(Value::Histogram(change, _)) => change.clone(),
                        _ => Snapshot::default(),
                    };
                    format!("{name}: {}\n", summary(&change, total, *unit_us))
                }
            }
        })
        .collect();
    lines.sort_unstable();
    lines.concat()
}

/// The percentiles of the last interval and of all requests.
fn summary(change: &Snapshot, total: &Snapshot, unit_us: u64) -> String {
    if total.count() == 0 {
        return "No recorded values".to_owned();
    }
    let percentile = |per_mille: u64| {
        let [of_change, of_total] =
            [change, total].map(|snapshot| snapshot.quantile_us(per_mille) / unit_us);
        format!("P{}({of_change},{of_total})", per_mille / 10)
    };
    PERCENTILES.map(percentile).join(" ")
}

/// The response of `/stats/prometheus`.
pub(super) fn prometheus(metrics: &[Metric], hostname: &str) -> String {
    let mut families: BTreeMap<String, Vec<&Metric>> = BTreeMap::new();
    for metric in metrics {
        let name = format!("samaritan_{}", metric.family().replace('.', "_"));
        families.entry(name).or_default().push(metric);
    }
    let mut text = String::new();
    for (name, metrics) in &families {
        let kind = match metrics.first().map(|metric| &metric.value) {
            Some(Value::Histogram(..)) => "histogram",
            Some(Value::Gauge(_)) => "gauge",
            _ => "counter",
        };
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "# TYPE {name} {kind}");
        for metric in metrics {
            write_samples(&mut text, name, metric, hostname);
        }
    }
    text
}

fn write_samples(text: &mut String, name: &str, metric: &Metric, hostname: &str) {
    let mut labels = vec![
        ("service_name", &*metric.service),
        ("redis_cmd", &*metric.command),
        ("endpoint", &*metric.endpoint),
    ];
    labels.retain(|(_, value)| !value.is_empty());
    labels.insert(0, ("hostname", hostname));
    match &metric.value {
        Value::Counter(value) | Value::Gauge(value) => write_sample(text, name, &labels, value),
        Value::Histogram(latency, unit_us) => {
            let bounds =
                BOUNDS.map(|bound| (u64::from(bound) * unit_us / 1000, f64::from(bound) / 1000.0));
            write_histogram(text, name, &labels, latency, bounds, latency.sum_us() / unit_us);
        }
    }
}

/// The lines for a StatsD: changes of counters, values of gauges, and latencies.
///
/// All latencies have the unit `ms` of StatsD, whatever their real unit is, because dashboards for Samaritan
/// expect it. Several requests with the same latency are one line with a sample rate.
pub(super) fn statsd(changes: &[Metric], hostname: &str) -> Vec<String> {
    let mut lines = Vec::new();
    for metric in changes {
        let name = format!("samaritan.{hostname}.{}", metric.full_name());
        match &metric.value {
            Value::Counter(0) => {}
            Value::Counter(change) => lines.push(format!("{name}:{change}|c\n")),
            Value::Gauge(value) => lines.push(format!("{name}:{value}|g\n")),
            Value::Histogram(latency, unit_us) => {
                let mut before = 0;
                for (upper_us, seen) in latency.cumulative() {
                    let value = upper_us / unit_us;
                    match seen - before {
                        0 => {}
                        1 => lines.push(format!("{name}:{value}|ms\n")),
                        count => lines.push(format!("{name}:{value}|ms|@{}\n", rate(count))),
                    }
                    before = seen;
                }
            }
        }
    }
    lines
}

/// The sample rate of a line that stands for this number of requests.
#[expect(clippy::cast_precision_loss, reason = "exact up to 2^53 requests")]
fn rate(count: u64) -> f64 {
    1.0 / count as f64
}

#[cfg(test)]
mod tests {
    use actors::stats::latency::Histogram;

    use super::*;

    fn metric(command: &str, name: &'static str, value: Value) -> Metric {
        Metric { command: command.to_owned(), ..Metric::new("a", name, value) }
    }

    /// One request with 3 µs and four with 7 ms.
    fn latency() -> Snapshot {
        let histogram = Histogram::default();
        histogram.record(3, 1);
        histogram.record(7000, 4);
        histogram.snapshot()
    }

    #[test]
    fn stats_are_sorted_lines() {
        let metrics = [
            metric("get", "total", Value::Counter(5)),
            metric("get", "latency_micros", Value::Histogram(latency(), 1)),
            metric("", "rq_duration_ms", Value::Histogram(Snapshot::default(), 1000)),
        ];
        let mut last_flush = LastFlush::default();
        assert_eq!(
            text(&metrics, &last_flush),
            "service.a.redis.get.latency_micros: P0(0,3) P25(0,7167) P50(0,7167) P90(0,7167) \
             P95(0,7167) P99(0,7167) P100(0,7167)\n\
             service.a.redis.get.total: 5\n\
             service.a.rq_duration_ms: No recorded values\n"
        );
        last_flush.advance(metrics.to_vec());
        assert!(text(&metrics, &last_flush).contains("P0(3,3) P25(7167,7167)"));
    }

    #[test]
    fn prometheus_gets_labels_and_cumulative_counts() {
        let metrics = [
            metric("get", "total", Value::Counter(5)),
            metric("set", "total", Value::Counter(6)),
            metric("", "rq_duration_ms", Value::Histogram(latency(), 1000)),
        ];
        let text = prometheus(&metrics, "h");
        assert!(text.starts_with(
            "# TYPE samaritan_service_redis_total counter\n\
             samaritan_service_redis_total{hostname=\"h\",service_name=\"a\",redis_cmd=\"get\"} \
             5\nsamaritan_service_redis_total{hostname=\"h\",service_name=\"a\",\
             redis_cmd=\"set\"} 6\n# TYPE samaritan_service_rq_duration_ms histogram\n\
             samaritan_service_rq_duration_ms_bucket{hostname=\"h\",service_name=\"a\",\
             le=\"0.5\"} 1\n"
        ));
        assert!(text.contains("le=\"5\"} 1\n"), "{text}");
        assert!(text.contains("le=\"10\"} 5\n"), "{text}");
        assert!(text.ends_with("_count{hostname=\"h\",service_name=\"a\"} 5\n"), "{text}");
    }

    #[test]
    fn a_statsd_gets_changes_and_sampled_latencies() {
        let changes = [
            metric("get", "total", Value::Counter(5)),
            metric("get", "error", Value::Counter(0)),
            metric("", "cx_active", Value::Gauge(0)),
            metric("get", "latency_micros", Value::Histogram(latency(), 1)),
        ];
        assert_eq!(
            statsd(&changes, "h"),
            [
                "samaritan.h.service.a.redis.get.total:5|c\n",
                "samaritan.h.service.a.cx_active:0|g\n",
                "samaritan.h.service.a.redis.get.latency_micros:3|ms\n",
                "samaritan.h.service.a.redis.get.latency_micros:7167|ms|@0.25\n",
            ]
        );
    }
}
