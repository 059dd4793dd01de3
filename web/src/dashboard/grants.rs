//! `/api/keyway/grants`: a proxy asks this dashboard to extend its lease, and the leader asks when it last did.
//!
//! Every dashboard answers itself, also without a coordinator. Requests need a proof instead of a user.

use actix_web::HttpRequest;
use actix_web::http::header::HeaderName;
use actix_web::web::{Data, Query};
use admin_api::auth::PROOF_HEADER;
use admin_api::lease::{GrantQuery, GrantReport, grant_proof};
use dashboard::{GrantLease, QueryGrant};

use super::{ACTOR_TIMEOUT, DashboardAdmin};
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::{guess, header};

/// The dashboard keeps each token of a request in memory, so their length is limited. Real tokens
/// of proxies have 32 bytes.
const TOKEN_BYTES_MAX: usize = 256;

/// `PUT`: extends the lease.
pub(super) async fn extend(
    request: HttpRequest,
    admin: Data<DashboardAdmin>,
    query: Query<GrantQuery>,
) -> Response {
    let token = checked_token(&request, &admin, query.into_inner())?;
    match admin.dashboard.send(GrantLease(token)).timeout(ACTOR_TIMEOUT).await {
        Ok(true) => Ok(reply::ok()),
        Ok(false) | Err(_) => Err(Refusal::new("the dashboard stops, or did not respond in time")),
    }
}

/// `GET`: the time since the last extension.
pub(super) async fn report(
    request: HttpRequest,
    admin: Data<DashboardAdmin>,
    query: Query<GrantQuery>,
) -> Response {
    let token = checked_token(&request, &admin, query.into_inner())?;
    let unused_for = admin.dashboard.send(QueryGrant(token)).timeout(ACTOR_TIMEOUT).await;
    let unused_for =
        unused_for.map_err(|_| Refusal::new("the dashboard did not respond in time"))?;
    let unused_for_ms = u64::try_from(unused_for.as_millis()).unwrap_or(u64::MAX);
    Ok(reply::compact_json(&GrantReport { unused_for_ms }))
}

fn checked_token(
    request: &HttpRequest,
    admin: &DashboardAdmin,
    query: GrantQuery,
) -> Result<String, Refusal> {
    if query.proxy.len() > TOKEN_BYTES_MAX {
        return Err(Refusal::new(format!("the token has more than {TOKEN_BYTES_MAX} bytes")));
    }
    let model = &admin.model;
    let given = header(request, HeaderName::from_static(PROOF_HEADER)).unwrap_or_default();
    let is_proof = |password| {
        grant_proof(&model.product_name, password, &model.admin_addr, &query.proxy)
            .matches(given.as_bytes())
    };
    if guess(request, || admin.secrets.proxy_passwords().iter().any(is_proof)) != Some(true) {
        return Err(Refusal::new(format!(
            "the proof is for another `{}` or another dashboard",
            config::setting_names().shared_password
        )));
    }
    Ok(query.proxy)
}
