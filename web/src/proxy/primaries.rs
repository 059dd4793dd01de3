//! `PUT /api/proxy/primaries/{xauth}`: the processes that a dashboard has accepted as primaries.
//!
//! The dashboard repeats the request every few seconds, so only changes are logged.
//!
//! The proxy keeps the request as an *expectation*: the run id that each primary must have, and its
//! *hold*, the time for which requests wait for a failover if that primary is lost.
//!
//! Bounds: an expectation lasts for at most [`VALID_MAX`], and a hold for [`HOLD_MS_MAX`].

use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::web::{Data, Payload};
use actors::server_state::expected_primaries::Expectation;
use admin_api::primaries::PrimariesForm;
use routing::{BackendAddr, RoutingError};
use slog::info;
use tokio::time::Instant;

use crate::proxy::admin::Admin;
use crate::proxy::commands::accept_repeated;
use crate::shared::body::read_json;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::log_command;

const VALID_MAX: Duration = Duration::from_secs(3600);
const HOLD_MS_MAX: u64 = 30_000;

/// Serves `PUT /api/proxy/primaries/{xauth}`.
pub(crate) async fn expect(request: HttpRequest, admin: Data<Admin>, body: Payload) -> Response {
    accept_repeated(&request, &admin, "primaries")?;
    let form: PrimariesForm = read_json(&request, body).await?;
    form.addrs.iter().for_each(|(server, addr)| net::names::vouch(server, *addr));
    let expectation =
        expectation_of(form).map_err(|error| Refusal::new(format!("body: {error}")))?;
    let before = admin.shared.expected_primaries.current().map(|old| old.holds_ms);
    if before.unwrap_or_default() != expectation.holds_ms {
        let primaries = Vec::from_iter(expectation.holds_ms.keys().map(BackendAddr::as_str));
        info!(
            admin.log,
            "if one of these primaries is lost, requests will wait for its failover";
            "backends" => primaries.join(",")
        );
    }
    if admin.shared.expect_primaries(expectation) {
        log_command(&request, &admin.log, "primaries");
    }
    Ok(reply::ok())
}

/// Converts the JSON form.
///
/// # Errors
/// An address is invalid.
pub fn expectation_of(form: PrimariesForm) -> Result<Expectation, RoutingError> {
    let run_ids = form.run_ids.into_iter().map(|(addr, run_id)| Ok((addr.parse()?, run_id)));
    let holds_ms =
        form.holds_ms.into_iter().map(|(addr, ms)| Ok((addr.parse()?, ms.min(HOLD_MS_MAX))));
    Ok(Expectation {
        holds_ms: holds_ms.collect::<Result<_, RoutingError>>()?,
        run_ids: run_ids.collect::<Result<_, RoutingError>>()?,
        number: form.number,
        until: Instant::now() + Duration::from_millis(form.valid_for_ms).min(VALID_MAX),
    })
}

/// The JSON form of an expectation.
#[must_use]
pub fn form_of(expectation: Expectation) -> PrimariesForm {
    let valid_for = expectation.until.saturating_duration_since(Instant::now());
    let run_ids = expectation.run_ids.into_iter().map(|(addr, run_id)| (addr.to_string(), run_id));
    PrimariesForm {
        run_ids: run_ids.collect(),
        number: expectation.number,
        addrs: BTreeMap::new(),
        holds_ms: expectation
            .holds_ms
            .into_iter()
            .map(|(addr, ms)| (addr.to_string(), ms))
            .collect(),
        valid_for_ms: u64::try_from(valid_for.as_millis()).unwrap_or(u64::MAX),
    }
}
