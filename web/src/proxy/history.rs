//! Keeps the history of the last hour for the live page.
//!
//! | message        | from         | effect                                             |
//! |----------------|--------------|----------------------------------------------------|
//! | `QueryHistory` | admin server | returns all points                                 |
//!
//! Supervision: started by `program/src/proxy/wiring.rs`, runs until the process ends.
//!
//! Bounds: [`POINTS_MAX`] points, one every [`PERIOD`].

use std::collections::VecDeque;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use actix::{
    Actor, ActorFutureExt as _, Addr, AsyncContext as _, Context, Handler, Message, MessageResult,
    WrapFuture as _,
};
use actix_web::{HttpRequest, web};
use actors::stats::latency::Snapshot;
use serde::Serialize;

use crate::proxy::admin::{ACTOR_TIMEOUT, Admin, no_response};
use crate::proxy::view::View;
use crate::shared::reply;
use crate::shared::reply::Response;
use crate::shared::security::{may_read, unauthorized};

/// The time between two points.
pub(crate) const PERIOD: Duration = Duration::from_secs(10);

/// The number of points in one hour.
const POINTS_MAX: usize = 360;

/// The percentiles, in per mille.
const PERCENTILES: [u64; 3] = [500, 990, 999];

/// The points of the last hour, oldest first.
pub(crate) struct LastHour<P>(VecDeque<P>);

impl<P> Default for LastHour<P> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<P> LastHour<P> {
    /// Adds a point, and drops one that is older than an hour.
    pub(crate) fn push(&mut self, point: P) {
        if self.0.len() == POINTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(point);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &P> {
        self.0.iter()
    }
}

/// Returns the points, oldest first.
#[derive(Message)]
#[rtype(result = "Vec<Point>")]
pub struct QueryHistory;

/// The figures of one period.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Point {
    /// The end of the period.
    unix_s: u64,
    requests_per_second: f64,
    errors_per_second: f64,
    clients: usize,
    resident_bytes: u64,
    /// In percent of one core.
    processor_percent: f64,
    /// For each percentile the time in backends and the total time, in microseconds. `None` without
    /// forwarded requests.
    latency_us: Option<[(u64, u64); PERCENTILES.len()]>,
}

/// The counters at the end of a period.
struct Totals {
    uptime_ms: u64,
    requests: u64,
    errors: u64,
    processor_ns: u64,
    latency: Snapshot,
    backend_latency: Snapshot,
}

impl Totals {
    fn of(view: &View) -> Self {
        let overview = &view.overview;
        Self {
            uptime_ms: view.uptime_ms,
            requests: overview.requests_total,
            errors: overview.requests_failed_total
                + overview.requests_rejected_total
                + overview.backend_errors_total,
            processor_ns: view.processor_ns,
            latency: view.forwarded_latency(),
            backend_latency: view.backend_latency(),
        }
    }
}

/// Keeps the proxy's figures of the last hour for the live page.
pub struct HistoryActor {
    admin: Admin,
    last: Option<Totals>,
    points: LastHour<Point>,
}

impl HistoryActor {
    /// An actor without points.
    #[must_use]
    pub fn new(admin: Admin) -> Self {
        Self { admin, last: None, points: LastHour::default() }
    }

    fn add(&mut self, view: &View) {
        let now = Totals::of(view);
        if let Some(last) = &self.last {
            let unix_s = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs());
            self.points.push(point(unix_s, view, last, &now));
        }
        self.last = Some(now);
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts of some seconds are far below 2^52")]
fn point(unix_s: u64, view: &View, last: &Totals, now: &Totals) -> Point {
    let seconds = (now.uptime_ms.saturating_sub(last.uptime_ms).max(1)) as f64 / 1000.0;
    let rate = |now: u64, last: u64| now.saturating_sub(last) as f64 / seconds;
    let latency = now.latency.since(&last.latency);
    let in_backends = now.backend_latency.since(&last.backend_latency);
    let quantile = |per_mille| {
        let whole = latency.quantile_us(per_mille);
        // The two histograms are separate, but a part must not be shown as longer than the whole.
        (in_backends.quantile_us(per_mille).min(whole), whole)
    };
    Point {
        unix_s,
        requests_per_second: rate(now.requests, last.requests),
        errors_per_second: rate(now.errors, last.errors),
        clients: view.overview.clients,
        resident_bytes: view.overview.resident_bytes,
        // One percent of a core is 1e7 nanoseconds per second.
        processor_percent: rate(now.processor_ns, last.processor_ns) / 1e7,
        latency_us: (latency.count() > 0).then(|| PERCENTILES.map(quantile)),
    }
}

impl Actor for HistoryActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(PERIOD, |actor, ctx| {
            let admin = actor.admin.clone();
            let view = async move { View::now(&admin).await };
            ctx.spawn(view.into_actor(actor).map(|view, actor, _| {
                // If an actor does not answer in time, no point is added. The next point then
                // covers both periods.
                if let Ok(view) = view {
                    actor.add(&view);
                }
            }));
        });
    }
}

impl Handler<QueryHistory> for HistoryActor {
    type Result = MessageResult<QueryHistory>;

    fn handle(&mut self, _: QueryHistory, _ctx: &mut Self::Context) -> Self::Result {
        MessageResult(self.points.iter().cloned().collect())
    }
}

#[derive(Serialize)]
struct History {
    period_seconds: u64,
    points: Vec<Point>,
}

/// `/keyway/history`.
pub(crate) async fn page(
    request: HttpRequest,
    admin: web::Data<Admin>,
    history: web::Data<Addr<HistoryActor>>,
) -> Response {
    if !may_read(&request, &admin) {
        return Ok(unauthorized());
    }
    let points = history.send(QueryHistory).timeout(ACTOR_TIMEOUT).await.map_err(no_response)?;
    Ok(reply::compact_json(&History { period_seconds: PERIOD.as_secs(), points }))
}
