//! Turns the counters of proxies and primaries into series of rates. Pure: no socket, no clock.
//!
//! All series end with the same period. A figure that is not known is a gap, never a 0.
//!
//! Bounds: one hour of points for the product and for each of its groups, 16 KB each.

use std::collections::BTreeMap;

use serde::Serialize;
use tokio::time::Instant;

use crate::proxy::history::{LastHour, PERIOD};

/// The counters of a proxy or a server.
#[derive(Clone, Debug)]
pub(super) struct Counters {
    /// Identifies the process. Counters of different processes are not compared.
    pub(super) process: String,
    pub(super) seen: Instant,
    pub(super) requests: u64,
    /// The rate that the process reports. It is used until there are two readings.
    pub(super) requests_per_second: u64,
    pub(super) errors: Option<u64>,
}

/// The state of a primary.
#[derive(Clone, Debug)]
pub(super) struct PrimaryReading {
    pub(super) counters: Counters,
    pub(super) memory: u64,
}

/// The state at the end of a period.
#[derive(Clone, Debug, Default)]
pub(super) struct Readings {
    /// The proxies that answer.
    pub(super) proxies: Vec<Counters>,
    /// All groups; `None`: the primary does not answer.
    pub(super) primaries: BTreeMap<u16, Option<PrimaryReading>>,
}

/// The figures of one period.
#[derive(Clone, Copy, Debug, Default)]
struct Point {
    requests: Option<f32>,
    errors: Option<f32>,
    memory: Option<u64>,
}

/// The figures of all periods, the oldest first.
#[derive(Debug, Default, PartialEq, Serialize)]
pub(super) struct Series {
    pub(super) requests_per_second: Vec<Option<f32>>,
    pub(super) errors_per_second: Vec<Option<f32>>,
    pub(super) memory: Vec<Option<u64>>,
}

/// The response of `/api/keyway/history`.
#[derive(Debug, Serialize)]
pub(super) struct HistoryReport {
    period_seconds: u64,
    /// Requests and errors of the clients of all proxies, and the memory of all primaries.
    pub(super) product: Series,
    /// Requests, error replies and memory of the primaries.
    pub(super) groups: BTreeMap<u16, Series>,
}

/// The series of the last hour, and the last counters, from which the next rates are computed.
#[derive(Default)]
pub(super) struct History {
    last: Readings,
    product: LastHour<Point>,
    groups: BTreeMap<u16, LastHour<Point>>,
}

impl History {
    /// Ends a period. Groups that were removed lose their series.
    pub(super) fn add(&mut self, now: Readings) {
        self.groups.retain(|group, _| now.primaries.contains_key(group));
        for (group, primary) in &now.primaries {
            let last = self.last.primaries.get(group).and_then(Option::as_ref);
            let point = primary.as_ref().map(|primary| Point {
                memory: Some(primary.memory),
                ..rates(&primary.counters, last.map(|last| &last.counters))
            });
            self.groups.entry(*group).or_default().push(point.unwrap_or_default());
        }
        let last = |now: &Counters| {
            self.last.proxies.iter().find(|earlier| earlier.process == now.process)
        };
        let proxies: Vec<Point> =
            now.proxies.iter().map(|proxy| rates(proxy, last(proxy))).collect();
        let primaries = now.primaries.values().flatten();
        self.product.push(Point {
            requests: proxies.iter().filter_map(|point| point.requests).reduce(|a, b| a + b),
            errors: proxies.iter().filter_map(|point| point.errors).reduce(|a, b| a + b),
            memory: primaries.map(|primary| primary.memory).reduce(u64::saturating_add),
        });
        self.last = now;
    }

    /// Ends a period in which this dashboard does not lead.
    pub(super) fn add_gap(&mut self) {
        self.last = Readings::default();
        for points in self.groups.values_mut().chain([&mut self.product]) {
            points.push(Point::default());
        }
    }

    /// The series of the product and of these groups. Groups without points are omitted.
    pub(super) fn report(&self, groups: &[u16]) -> HistoryReport {
        let known = |group: &u16| Some((*group, series(self.groups.get(group)?)));
        HistoryReport {
            period_seconds: PERIOD.as_secs(),
            product: series(&self.product),
            groups: groups.iter().filter_map(known).collect(),
        }
    }
}

fn series(points: &LastHour<Point>) -> Series {
    Series {
        requests_per_second: points.iter().map(|point| point.requests).collect(),
        errors_per_second: points.iter().map(|point| point.errors).collect(),
        memory: points.iter().map(|point| point.memory).collect(),
    }
}

#[expect(clippy::cast_precision_loss, reason = "a chart needs few digits")]
fn rates(now: &Counters, last: Option<&Counters>) -> Point {
    // A difference only makes sense within one process, and only if the counter has not fallen, as
    // it does with CONFIG RESETSTAT.
    let is_comparable =
        |last: &&Counters| last.process == now.process && last.requests <= now.requests;
    let Some(last) = last.filter(is_comparable) else {
        return Point { requests: Some(now.requests_per_second as f32), ..Point::default() };
    };
    let seconds = now.seen.saturating_duration_since(last.seen).as_secs_f32();
    // Without a newer answer, the rates are unknown.
    let rate = |now: u64, last: u64| {
        let growth = now.checked_sub(last)?;
        (seconds > 0.0).then(|| growth as f32 / seconds)
    };
    Point {
        requests: rate(now.requests, last.requests),
        errors: now.errors.zip(last.errors).and_then(|(now, last)| rate(now, last)),
        memory: None,
    }
}
