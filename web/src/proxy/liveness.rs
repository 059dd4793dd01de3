//! `GET /api/proxy/liveness/{xauth}`: which servers answer this proxy. The leading dashboard asks when it
//! gets no answer from a server itself.

use actix_web::HttpRequest;
use actix_web::web::{Data, Query};
use admin_api::liveness::LivenessQuery;
use net::liveness::Observer;

use crate::proxy::admin::Admin;
use crate::shared::reply;
use crate::shared::reply::Response;
use crate::shared::security::check_xauth;

/// Serves `GET /api/proxy/liveness/{xauth}`.
pub(crate) async fn page(
    request: HttpRequest,
    admin: Data<Admin>,
    query: Query<LivenessQuery>,
) -> Response {
    check_xauth(&request, &admin)?;
    Ok(reply::compact_json(&query.answer(&Observer::of_process()).await))
}
