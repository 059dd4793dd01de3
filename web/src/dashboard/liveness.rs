//! `GET /api/keyway/liveness`: which servers answer this dashboard. The leader asks all other dashboards.

use actix_web::HttpRequest;
use actix_web::http::header::HeaderName;
use actix_web::web::{Data, Query};
use admin_api::auth::{PROOF_HEADER, fleet_proof};
use admin_api::liveness::LivenessQuery;
use net::liveness::Observer;

use super::Questioners;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::{guess, header};

/// Serves `GET /api/keyway/liveness`: which servers answer this dashboard. A request needs a
/// proof, because otherwise everyone could search the network for servers.
pub(super) async fn page(
    request: HttpRequest,
    questioners: Data<Questioners>,
    query: Query<LivenessQuery>,
) -> Response {
    let addrs = query.addrs();
    let given = header(&request, HeaderName::from_static(PROOF_HEADER)).unwrap_or_default();
    let is_proof = |password| {
        fleet_proof(&questioners.product_name, password, &addrs).matches(given.as_bytes())
    };
    if guess(&request, || questioners.passwords.iter().any(is_proof)) != Some(true) {
        return Err(Refusal::new(format!(
            "only processes with the same `{}` may ask this",
            config::setting_names().shared_password
        )));
    }
    Ok(reply::compact_json(&query.answer(&Observer::of_process()).await))
}
