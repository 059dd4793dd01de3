//! Passes requests on to the leader, and reports the role of this dashboard.
//!
//! Bounds: one hop: a request that was passed on is never passed on again.

use std::time::Duration;

use actix_web::http::header::{AUTHORIZATION, HeaderName};
use actix_web::http::{Method, StatusCode};
use actix_web::{HttpMessage as _, HttpRequest, HttpResponse, web};
use admin_api::auth::PROOF_HEADER;
use admin_api::http::url_of;
use admin_api::http::{HttpClient, send};
use dashboard::{DashboardRole, LastTerm, QueryOverview};
use slog::debug;

use super::access::SignedIn;
use super::{ACTOR_TIMEOUT, DashboardAdmin, ORDER_TIMEOUT, unanswered};
use crate::shared::reply;
use crate::shared::reply::Refusal;
use crate::shared::security::header;

/// The timeout for a connection to the leader.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for a response that needs no work.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// Marks a request that was passed on.
const PASSED_ON: &str = "Keyway-Passed-On";

/// The maximum length of a name in the header [`PASSED_ON`].
const PASSED_ON_NAME_MAX: usize = 64;

/// Sends a request to the leader, if another dashboard leads, and returns its response. `None`:
/// this dashboard has to respond.
///
/// Without contact with the coordinator, no leader is known. A GET request then goes to the last
/// leader, because only that dashboard has the last state of the product.
pub(super) async fn pass_on(
    request: &HttpRequest,
    admin: &DashboardAdmin,
    body: Vec<u8>,
) -> Result<Option<HttpResponse>, Refusal> {
    let (leader, coordinator_error) =
        match admin.dashboard.send(QueryOverview).timeout(ACTOR_TIMEOUT).await {
            Ok(DashboardRole::Following(leader)) => (leader, None),
            Ok(DashboardRole::Searching(Some(error), Some(LastTerm::Other(leader))))
                if request.method() == Method::GET && !is_passed_on(request) =>
            {
                (leader, Some(error))
            }
            _ => return Ok(None),
        };
    if is_passed_on(request) {
        return Err(Refusal::new("the leader is changing: try again in some seconds"));
    }
    debug!(admin.log, "passing a request on"; "leader" => &leader.admin_addr);
    let url = url_of(&leader.admin_addr, request.uri());
    let client = HttpClient::new(CONNECT_TIMEOUT);
    let passed = client.request(request.method().as_str().parse().unwrap_or_default(), &url);
    let mut passed = passed.insert_header((PASSED_ON, user(request)));
    for name in [AUTHORIZATION, HeaderName::from_static(PROOF_HEADER)] {
        if let Some(value) = header(request, name.clone()) {
            passed = passed.insert_header((name.as_str(), value));
        }
    }
    let is_change = request.method() != Method::GET;
    let limit = if is_change { ORDER_TIMEOUT } else { READ_TIMEOUT };
    let response = send(passed, body, limit).await;
    let response = response.map_err(|error| {
        let cause = format!("the leading dashboard at {}: {error}", leader.admin_addr);
        if let Some(coordinator_error) = coordinator_error {
            Refusal::new(format!(
                "no contact with the coordinator ({coordinator_error}), nor with {cause}. Start \
                 most members of the coordinator: until then, no dead primary is replaced. With \
                 `failover = \"on\"`, proxies that do not reach most dashboards stop serving"
            ))
        } else if is_change && error.may_have_arrived() {
            unanswered(&cause)
        } else {
            Refusal::new(cause)
        }
    })?;
    let status = StatusCode::from_u16(response.status).unwrap_or(StatusCode::BAD_GATEWAY);
    let content_type = "application/json; charset=utf-8";
    Ok(Some(HttpResponse::build(status).content_type(content_type).body(response.body)))
}

/// Whether another dashboard has passed a request on.
pub(super) fn is_passed_on(request: &HttpRequest) -> bool {
    request.headers().contains_key(PASSED_ON)
}

/// Who sends a request, for the event log: the user, or the address if the dashboard has no users.
pub(super) fn user(request: &HttpRequest) -> String {
    if let Some(SignedIn(name)) = request.extensions().get() {
        return name.clone();
    }
    let peer = request.peer_addr().map_or_else(String::new, |peer| peer.ip().to_string());
    let passed_on = request.headers().get(PASSED_ON).and_then(|value| value.to_str().ok());
    // Every client can set this header, so the address of the connection is always part of the name.
    let claimed = passed_on.map(|name| name.chars().take(PASSED_ON_NAME_MAX).collect::<String>());
    claimed
        .filter(|name| *name != peer)
        .map_or_else(|| peer.clone(), |name| format!("{name} through {peer}"))
}

/// `GET /healthz`: the process works.
pub(super) async fn healthz() -> HttpResponse {
    reply::text(StatusCode::OK, "ok\n")
}

/// `GET /readyz`: this dashboard can answer requests.
pub(super) async fn readyz(admin: web::Data<DashboardAdmin>) -> HttpResponse {
    match admin.dashboard.send(QueryOverview).timeout(ACTOR_TIMEOUT).await {
        Ok(DashboardRole::Leading(_) | DashboardRole::Following(_)) => {
            reply::text(StatusCode::OK, "ok\n")
        }
        Ok(DashboardRole::Searching(..)) | Err(_) => {
            reply::text(StatusCode::SERVICE_UNAVAILABLE, "no leader was found yet\n")
        }
    }
}
