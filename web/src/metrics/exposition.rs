//! The text format of Prometheus, version 0.0.4.
//!
//! ```text
//! # HELP name description
//! # TYPE name counter
//! name{label="value"} 1
//! ```
//!
//! All samples of a metric must follow its header: see [`Family`].

use std::fmt::{Display, Write as _};

use actors::stats::latency::Snapshot;

use super::table::{Kind, Metric};

/// The bounds of histograms, as powers of two of a microsecond: 16 µs to 16.8 s.
const BOUNDS_LOG2: std::ops::RangeInclusive<u32> = 4..=24;

/// The response text.
#[derive(Debug, Default)]
pub(super) struct Exposition {
    text: String,
}

impl Exposition {
    /// Writes the header of a metric.
    pub(super) fn family<'a>(&'a mut self, metric: &'a Metric) -> Family<'a> {
        let Metric { name, help, kind, .. } = metric;
        let help = help.replace('\\', "\\\\").replace('\n', "\\n");
        write(&mut self.text, format_args!("# HELP {name} {help}\n"));
        write(&mut self.text, format_args!("# TYPE {name} {}\n", kind.label()));
        Family { text: &mut self.text, metric }
    }

    /// Writes a metric without labels.
    pub(super) fn single(&mut self, metric: &Metric, value: impl Display) {
        self.family(metric).sample(&[], value);
    }

    pub(super) fn finish(self) -> String {
        self.text
    }
}

/// Writes the samples of a metric.
pub(super) struct Family<'a> {
    text: &'a mut String,
    metric: &'a Metric,
}

impl Family<'_> {
    /// Writes a sample. `labels` are the values of the metric's labels.
    pub(super) fn sample(&mut self, labels: &[&str], value: impl Display) {
        debug_assert_ne!(self.metric.kind, Kind::Histogram, "{}", self.metric.name);
        let labels = self.named(labels);
        write_sample(self.text, self.metric.name, &labels, value);
    }

    /// Writes a histogram.
    pub(super) fn histogram(&mut self, labels: &[&str], latency: &Snapshot) {
        debug_assert_eq!(self.metric.kind, Kind::Histogram, "{}", self.metric.name);
        // The bins of the snapshot end one microsecond below a power of two. The label shows the
        // round number.
        let bounds = BOUNDS_LOG2.map(|log2| ((1 << log2) - 1, seconds(1 << log2)));
        let labels = self.named(labels);
        write_histogram(
            self.text,
            self.metric.name,
            &labels,
            latency,
            bounds,
            seconds(latency.sum_us()),
        );
    }

    fn named<'v>(&self, values: &[&'v str]) -> Vec<(&'static str, &'v str)> {
        debug_assert_eq!(self.metric.labels.len(), values.len(), "{}", self.metric.name);
        self.metric.labels.iter().copied().zip(values.iter().copied()).collect()
    }
}

pub(crate) fn write_sample(
    text: &mut String,
    name: &str,
    labels: &[(&str, &str)],
    number: impl Display,
) {
    let labels = Vec::from_iter(
        labels.iter().map(|(label, value)| format!("{label}=\"{}\"", escaped(value))),
    );
    match labels.join(",").as_str() {
        "" => write(text, format_args!("{name} {number}\n")),
        labels => write(text, format_args!("{name}{{{labels}}} {number}\n")),
    }
}

/// Writes the buckets, the sum and the count of a histogram. Each bound has the highest latency of its bucket
/// in microseconds, and its label.
pub(crate) fn write_histogram(
    text: &mut String,
    name: &str,
    labels: &[(&str, &str)],
    latency: &Snapshot,
    bounds: impl IntoIterator<Item = (u64, f64)>,
    sum: impl Display,
) {
    let mut bins = latency.cumulative().peekable();
    let mut up_to = 0;
    let bucket = format!("{name}_bucket");
    for (bound_us, shown) in bounds {
        while let Some((_, seen)) = bins.next_if(|(upper_us, _)| *upper_us <= bound_us) {
            up_to = seen;
        }
        write_sample(text, &bucket, &[labels, &[("le", &shown.to_string())]].concat(), up_to);
    }
    write_sample(text, &bucket, &[labels, &[("le", "+Inf")]].concat(), latency.count());
    write_sample(text, &format!("{name}_sum"), labels, sum);
    write_sample(text, &format!("{name}_count"), labels, latency.count());
}

/// Microseconds as seconds.
#[expect(clippy::cast_precision_loss, reason = "exact below 285 years")]
pub(super) fn seconds(us: u64) -> f64 {
    us as f64 / 1e6
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

fn write(text: &mut String, arguments: std::fmt::Arguments<'_>) {
    // Writing to a `String` cannot fail.
    let _ = text.write_fmt(arguments);
}
