//! `PUT /api/proxy/lease/{xauth}`: a dashboard decides whether this proxy needs a lease.
//!
//! The dashboard repeats the order for a lease, so this route does not log each one. The task that
//! holds the lease logs its changes instead.
//!
//! Bounds: [`LEASE_TIMEOUT`] until the proxy has the lease.

use std::time::Duration;

use actix_web::HttpRequest;
use actix_web::web::{Data, Payload};
use admin_api::lease::LeaseForm;
use discovery::lease::LeaseTerms;

use crate::proxy::admin::Admin;
use crate::proxy::commands::accept_repeated;
use crate::shared::body::{invalid, read};
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::log_command;

/// How long the response waits for the lease.
const LEASE_TIMEOUT: Duration = Duration::from_secs(3);

/// Serves `PUT /api/proxy/lease/{xauth}`: holds the lease that the body describes, or gives the lease up if
/// the body is `null`.
pub(crate) async fn change(request: HttpRequest, admin: Data<Admin>, body: Payload) -> Response {
    accept_repeated(&request, &admin, "lease")?;
    let body = read(&request, body).await?;
    // Not `read_json`: the form contains proofs, which must not reach the audit log.
    let form: Option<LeaseForm> =
        serde_json::from_slice(&body).map_err(|error| invalid("body", &error))?;
    let Some(form) = form else {
        log_command(&request, &admin.log, "lease");
        admin.lease.free();
        return Ok(reply::ok());
    };
    let terms = LeaseTerms::of_form(&form).map_err(Refusal::new)?;
    let held = admin.lease.hold(terms, LEASE_TIMEOUT).await;
    held.map_err(|reason| Refusal::new(format!("the proxy has no lease yet: {reason}")))?;
    Ok(reply::ok())
}
