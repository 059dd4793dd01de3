//! Keeps the history of the last hour for the page of a dashboard, and serves `GET /api/keyway/history`.
//!
//! | message       | from        | effect                                                |
//! |---------------|-------------|-------------------------------------------------------|
//! | `QuerySeries` | HTTP server | returns the series of the product and of some groups  |
//!
//! The points are computed from the answers that the leader has anyway: no server or proxy gets another
//! request. The points are only in the leader's memory, so a new leader starts without any.
//!
//! Supervision: started by `program/src/dashboard.rs`, runs until the process ends.
//!
//! Bounds: those of `series.rs`; [`GROUPS_MAX`] groups per response.

mod series;

use actix::{
    Actor, ActorFutureExt as _, Addr, AsyncContext as _, Context, Handler, Message, MessageResult,
    WrapFuture as _,
};
use actix_web::HttpRequest;
use actix_web::web::{Data, Query};
use dashboard::stored::Group;
use dashboard::{DashboardActor, DashboardRole, ProductOverview, QueryOverview};
use serde::Deserialize;

use self::series::{Counters, History, HistoryReport, PrimaryReading, Readings};
use super::leader::pass_on;
use super::{ACTOR_TIMEOUT, DashboardAdmin};
use crate::proxy::history::PERIOD;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};

/// The maximum number of groups in a request. The page asks for the groups on the screen.
const GROUPS_MAX: usize = 50;

/// Returns the series of the product and of these groups.
#[derive(Message)]
#[rtype(result = "HistoryReport")]
struct QuerySeries(Vec<u16>);

/// Keeps the series of the last hour for the product and its groups.
pub struct ProductHistoryActor {
    dashboard: Addr<DashboardActor>,
    history: History,
}

impl ProductHistoryActor {
    /// An actor without points.
    #[must_use]
    pub fn new(dashboard: Addr<DashboardActor>) -> Self {
        Self { dashboard, history: History::default() }
    }
}

impl Actor for ProductHistoryActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(PERIOD, |actor, ctx| {
            let role = actor.dashboard.send(QueryOverview).timeout(ACTOR_TIMEOUT);
            ctx.spawn(role.into_actor(actor).map(|role, actor, _| match role {
                Ok(DashboardRole::Leading(overview)) => actor.history.add(readings(&overview)),
                Ok(DashboardRole::Following(_) | DashboardRole::Searching(..)) | Err(_) => {
                    actor.history.add_gap();
                }
            }));
        });
    }
}

impl Handler<QuerySeries> for ProductHistoryActor {
    type Result = MessageResult<QuerySeries>;

    fn handle(&mut self, QuerySeries(groups): QuerySeries, _: &mut Self::Context) -> Self::Result {
        MessageResult(self.history.report(&groups))
    }
}

fn readings(overview: &ProductOverview) -> Readings {
    let proxies = overview.observations.proxies.iter().filter_map(|(token, observed)| {
        let ops = &observed.answer.as_ref().ok()?.ops;
        Some(Counters {
            process: token.clone(),
            seen: observed.seen,
            requests: ops.total,
            requests_per_second: ops.qps,
            // Keyway counts failed requests as error replies, too, so a sum would count them twice.
            // A codis-proxy counts them separately, and the larger number is a lower bound for it.
            errors: Some(ops.redis.errors.max(ops.fails)),
        })
    });
    let primaries = overview.product.groups().map(|group| (group.id, primary(group, overview)));
    Readings { proxies: proxies.collect(), primaries: primaries.collect() }
}

fn primary(group: &Group, overview: &ProductOverview) -> Option<PrimaryReading> {
    let addr = &group.servers.first()?.addr;
    let observed = overview.observations.servers.get(addr)?;
    let info = observed.answer.as_ref().ok()?;
    let number = |name: &str| info.get(name)?.parse::<u64>().ok();
    let counters = Counters {
        process: info.get("run_id").unwrap_or(addr).clone(),
        seen: observed.seen,
        requests: number("total_commands_processed")?,
        requests_per_second: number("instantaneous_ops_per_sec").unwrap_or_default(),
        // Since Redis 6.2.
        errors: number("total_error_replies"),
    };
    Some(PrimaryReading { counters, memory: number("used_memory")? })
}

/// Which groups are wanted.
#[derive(Deserialize)]
pub(super) struct Selection {
    /// The numbers of the groups, separated by commas.
    #[serde(default)]
    groups: String,
}

/// Serves `GET /api/keyway/history`: the series of the product and of the selected groups.
pub(super) async fn page(
    request: HttpRequest,
    admin: Data<DashboardAdmin>,
    selection: Query<Selection>,
) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    let query = QuerySeries(group_numbers(&selection.groups)?);
    let report = admin.history.send(query).timeout(ACTOR_TIMEOUT).await;
    let report = report.map_err(|_| Refusal::new("the dashboard did not respond in time"))?;
    Ok(reply::compact_json(&report))
}

fn group_numbers(text: &str) -> Result<Vec<u16>, Refusal> {
    let numbers = text.split(',').filter(|number| !number.is_empty()).map(str::parse);
    let numbers: Vec<u16> = numbers
        .collect::<Result<_, _>>()
        .map_err(|_| Refusal::new("`groups` must be numbers of groups, separated by commas"))?;
    if numbers.len() > GROUPS_MAX {
        return Err(Refusal::new(format!("`groups` may have at most {GROUPS_MAX} numbers")));
    }
    Ok(numbers)
}

#[cfg(test)]
mod tests;
