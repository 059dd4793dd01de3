//! The questions of the page and of `keyway admin` that only the leader answers: keys, load and safety.
//!
//! Bounds: [`ANSWER_TIMEOUT`] for each question.

use std::time::Duration;

use actix::{Handler, Message};
use actix_web::HttpRequest;
use actix_web::http::StatusCode;
use actix_web::web::{Data, Query};
use admin_api::safety::SafetyReport;
use config::UserRole;
use dashboard::{
    DashboardActor, DashboardError, KeyAccess, QueryClients, QueryHotKeys, QueryKey, QueryLoad,
    QuerySafety,
};

use super::access::role_of;
use super::leader::pass_on;
use super::{DashboardAdmin, refused, report};
use crate::proxy::{find, hot_keys};
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};

/// Longer than the two seconds for which the leader waits for a proxy or a server that does not
/// answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

const NO_NAMES: &str =
    "the proxies have a password, so only a dashboard with `users` shows keys and clients";

/// Sends a question to the actor of this dashboard.
pub(super) async fn ask<Q, T>(admin: &DashboardAdmin, question: Q) -> Result<T, Refusal>
where
    Q: Message<Result = Result<T, DashboardError>> + Send + 'static,
    T: Send + 'static,
    DashboardActor: Handler<Q>,
{
    let answer = admin.dashboard.send(question).timeout(ANSWER_TIMEOUT).await;
    let answer = answer.map_err(|_| Refusal::new("the dashboard did not respond in time"))?;
    answer.map_err(|error| refused(&error))
}

/// `GET /api/keyway/load`: the requests of each slot since the start of the proxies.
pub(super) async fn load(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    let mut load = ask(&admin, QueryLoad).await?;
    if !admin.shows_keys() {
        for activity in load.activity.values_mut() {
            activity.hot_keys = None;
            activity.slow_requests = None;
        }
    }
    Ok(reply::compact_json(&load))
}

/// `GET /api/keyway/hotkeys`: the keys with the most requests. The proxies replace their names as `key_names` says.
pub(super) async fn hot_keys(
    request: HttpRequest,
    admin: Data<DashboardAdmin>,
    parameters: Query<hot_keys::Parameters>,
) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    if !admin.shows_keys() {
        return Err(Refusal::new(NO_NAMES));
    }
    let Some((count, window)) = parameters.count_and_window() else {
        return Ok(hot_keys::invalid_window());
    };
    let report = ask(&admin, QueryHotKeys { count, window_seconds: window.seconds() }).await?;
    Ok(reply::compact_json(&report))
}

/// `GET /api/keyway/clients`: the load of each user and client name during the next second.
pub(super) async fn clients(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    if !admin.shows_keys() {
        return Err(Refusal::new(NO_NAMES));
    }
    Ok(reply::compact_json(&ask(&admin, QueryClients).await?))
}

/// `GET /api/keyway/find`: the slot, the server, the type, the size and the deadline of a key.
pub(super) async fn find(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    let (key, database) = match find::parameters(&request) {
        Ok(parameters) => parameters,
        Err(help) => return Ok(reply::text(StatusCode::BAD_REQUEST, help)),
    };
    let access = match role_of(&request, &admin) {
        Some(UserRole::Operator) => KeyAccess::Full,
        _ if admin.shows_keys() => KeyAccess::UnlessHidden,
        _ => KeyAccess::None,
    };
    let shown = find::shown(&key);
    let mut report = ask(&admin, QueryKey { key, database: database.unwrap_or(0), access }).await?;
    report.location.key = shown;
    Ok(reply::compact_json(&report))
}

/// `GET /api/keyway/safety`: the coordinator, the next certificate, and what the loss of machines would cost.
pub(super) async fn safety(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    let overview = admin.overview().await?;
    let product = report::report(&overview, &admin.model.product_name, &admin.model.admin_addr);
    let facts = ask(&admin, QuerySafety).await?;
    let machines = admin_api::machines::reports(&product, &facts);
    Ok(reply::compact_json(&SafetyReport { facts, machines }))
}
