//! The values of the fields of INFO.
//!
//! Pure, apart from reading the counters and the usage of the process. A field that a server does not
//! report (an older version) counts as zero.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use command::TopicKind;

use super::fields::Source;
use crate::queries::server_info::{Rates, ServerInfo, ServersAnswer};
use crate::stats::usage::Usage;
use crate::worker::{Shared, WorkerCounters};

/// What the values of the fields of INFO are computed from.
pub(super) struct Values<'a> {
    pub(super) shared: &'a Shared,
    /// The number of primaries.
    pub(super) servers: usize,
    /// The primaries that have answered.
    pub(super) answers: &'a [ServerInfo],
    pub(super) rates: Rates,
    pub(super) usage: Usage,
}

impl<'a> Values<'a> {
    /// The number of topics of a kind with subscribers.
    pub(super) fn topics(&self, kind: TopicKind) -> String {
        self.shared.subscriptions.names(kind, None).len().to_string()
    }

    pub(super) fn new(shared: &'a Shared, answer: &'a ServersAnswer) -> Self {
        Self {
            shared,
            servers: answer.servers.count,
            answers: &answer.servers.answers,
            rates: answer.rates,
            usage: Usage::now().unwrap_or_default(),
        }
    }

    /// The value of a field.
    pub(super) fn of(&self, name: &str, source: &Source) -> String {
        match source {
            Source::Fixed(value) => (*value).to_owned(),
            Source::Proxy(value) | Source::Servers(value) => value(self),
            Source::Sum => self.sum(name).to_string(),
            Source::Largest => self.largest(name).unwrap_or("0").to_owned(),
            Source::Smallest => self.smallest(name).unwrap_or("0").to_owned(),
            Source::First => self.texts(name).next().unwrap_or_default().to_owned(),
            Source::Status => {
                self.texts(name).find(|status| *status != "ok").unwrap_or("ok").to_owned()
            }
            Source::Ratio(part, whole) => format!("{:.2}", ratio(self.sum(part), self.sum(whole))),
            Source::Percent(part, whole) => {
                format!("{:.2}%", 100.0 * ratio(self.sum(part), self.sum(whole)))
            }
            Source::Human(bytes) => human(self.sum(bytes)),
        }
    }

    /// The sum of a field over the servers.
    pub(super) fn sum(&self, name: &str) -> i64 {
        self.texts(name).filter_map(|text| text.parse::<i64>().ok()).fold(0, i64::saturating_add)
    }

    /// A sum over all workers.
    pub(super) fn total(&self, of: impl Fn(&WorkerCounters) -> u64) -> String {
        self.shared.sum(of).to_string()
    }

    /// The number of primaries that have not answered. Their values are missing in the sums.
    pub(super) fn servers_missing(&self) -> usize {
        self.servers.saturating_sub(self.answers.len())
    }

    pub(super) fn clients_refused(&self) -> String {
        self.shared.clients_refused.load(Ordering::Relaxed).to_string()
    }

    /// The times of the main thread.
    pub(super) fn main_thread(&self) -> Usage {
        Usage::of_main_thread().unwrap_or_default()
    }

    fn texts(&self, name: &str) -> impl Iterator<Item = &'a str> {
        self.answers.iter().filter_map(move |server| server.field(name))
    }

    fn numbers(&self, name: &str) -> impl Iterator<Item = (f64, &'a str)> {
        self.texts(name).filter_map(|text| Some((text.parse().ok()?, text)))
    }

    fn largest(&self, name: &str) -> Option<&'a str> {
        self.numbers(name).max_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, text)| text)
    }

    fn smallest(&self, name: &str) -> Option<&'a str> {
        self.numbers(name).min_by(|a, b| a.0.total_cmp(&b.0)).map(|(_, text)| text)
    }

    /// The memory limit of all servers together; 0 (no limit) if one of them has none.
    pub(super) fn memory_max(&self) -> i64 {
        let is_unlimited = self.texts("maxmemory").any(|limit| limit == "0");
        if is_unlimited { 0 } else { self.sum("maxmemory") }
    }

    /// The memory of the machines of the servers. Each machine counts once.
    pub(super) fn system_memory(&self) -> i64 {
        let mut hosts = BTreeMap::new();
        for server in self.answers {
            let bytes = server.field("total_system_memory").and_then(|bytes| bytes.parse().ok());
            hosts.insert(&server.host, bytes.unwrap_or(0));
        }
        hosts.into_values().fold(0, i64::saturating_add)
    }

    /// The share of the keys and values in the memory that the servers did not need at their start.
    pub(super) fn dataset_percent(&self) -> String {
        let since_start = self.sum("used_memory").saturating_sub(self.sum("used_memory_startup"));
        format!("{:.2}%", 100.0 * ratio(self.sum("used_memory_dataset"), since_start))
    }
}

/// The quotient of `part` and `whole`; 0 if `whole` is 0.
fn ratio(part: i64, whole: i64) -> f64 {
    if whole == 0 { 0.0 } else { part as f64 / whole as f64 }
}

/// A number of bytes in the human-readable format of Redis.
pub(super) fn human(bytes: i64) -> String {
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let mut value = bytes as f64;
    let mut unit = "B";
    for larger in ["K", "M", "G", "T", "P"] {
        if value < 1024.0 {
            break;
        }
        value /= 1024.0;
        unit = larger;
    }
    format!("{value:.2}{unit}")
}
