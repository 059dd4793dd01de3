//! Writes requests to the audit log: all that may change something, and all with a wrong password.
//!
//! Bounds: a longer body than [`BODY_BYTES_MAX`] is replaced by its size.

use std::sync::Arc;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::middleware::Next;
use actix_web::web::{Bytes, Data};
use actix_web::{HttpMessage as _, HttpRequest};
use actors::audit::{AuditEntry, AuditLog, RefusalKind};
use admin_api::http::excerpt;
use admin_api::lease::GRANTS_PATH;
use serde_json::{Value, json};

use crate::shared::server::Logs;

const BODY_BYTES_MAX: usize = 256 << 10;

/// The length of an xauth.
const XAUTH_CHARS: usize = 32;

/// Dashboards and movers repeat these requests every few seconds. They are only written if they are refused.
const RENEWALS: [&str; 4] =
    ["/api/proxy/lease/", "/api/proxy/slots/lease/", "/api/proxy/primaries/", GRANTS_PATH];

/// What handlers have found out about a request.
#[derive(Default)]
pub(crate) struct Notes {
    /// The user, also if its password is wrong.
    pub(crate) user: String,
    /// It has sent a valid password.
    pub(crate) is_verified: bool,
    pub(crate) has_wrong_secret: bool,
    pub(crate) body: Bytes,
}

/// Adds to the notes of a request.
pub(crate) fn note(request: &HttpRequest, change: impl FnOnce(&mut Notes)) {
    if let Some(notes) = request.extensions_mut().get_mut() {
        change(notes);
    }
}

/// A change, which is also written if its connection ends first.
struct Running {
    log: Arc<AuditLog>,
    entry: Option<AuditEntry>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(entry) = self.entry.take() {
            self.log.write(&AuditEntry { result: "sent", ..entry }, None);
        }
    }
}

/// See the module.
///
/// # Errors
/// Those of the request itself.
pub(crate) async fn record<B: MessageBody>(
    request: ServiceRequest,
    next: Next<B>,
) -> Result<ServiceResponse<B>, actix_web::Error> {
    let Some(log) = request.app_data::<Data<Logs>>().and_then(|logs| logs.audit.clone()) else {
        return next.call(request).await;
    };
    request.extensions_mut().insert(Notes::default());
    let is_change = !request.method().is_safe() || request.path().starts_with("/setloglevel");
    let is_renewal = RENEWALS.iter().any(|start| request.path().starts_with(start));
    let from = request.peer_addr().map_or_else(String::new, |peer| peer.to_string());
    let entry = || AuditEntry {
        from: from.clone(),
        action: action(request.request()),
        ..AuditEntry::default()
    };
    let (mut running, mut entry) =
        (Running { log, entry: (is_change && !is_renewal).then(entry) }, entry());
    let response = next.call(request).await;
    running.entry = None;
    let (notes, error) = match &response {
        Ok(response) => {
            let status = response.status();
            let error = response.response().error().map(ToString::to_string);
            let notes = response.request().extensions_mut().remove::<Notes>();
            if let Some(xauth) = response.request().match_info().get("xauth") {
                entry.action = entry.action.replace(&format!("/{xauth}"), "/***");
            }
            (
                notes.unwrap_or_default(),
                error.or_else(|| {
                    (!status.is_success()).then(|| format!("status {}", status.as_u16()))
                }),
            )
        }
        Err(error) => (Notes::default(), Some(error.to_string())),
    };
    let is_wanted = match error {
        Some(_) => is_change || notes.has_wrong_secret,
        None => is_change && !is_renewal,
    };
    if is_wanted {
        let kind =
            (error.is_some() && (is_renewal || !notes.is_verified)).then_some(RefusalKind::Admin);
        let entry =
            AuditEntry { user: excerpt(&notes.user), details: details(&notes.body), ..entry };
        running.log.write(&entry.ended(error), kind);
    }
    response
}

/// The method and the URL, without anything that looks like an xauth.
fn action(request: &HttpRequest) -> String {
    let is_xauth =
        |part: &str| part.len() >= XAUTH_CHARS && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    let parts: Vec<_> =
        request.path().split('/').map(|part| if is_xauth(part) { "***" } else { part }).collect();
    let query = request
        .uri()
        .query()
        .filter(|query| !query.is_empty() && !request.path().starts_with("/keyway/find"));
    excerpt(&format!(
        "{} {}{}",
        request.method(),
        parts.join("/"),
        query.map(|query| format!("?{query}")).unwrap_or_default()
    ))
}

fn details(body: &[u8]) -> Value {
    let parsed = Some(body)
        .filter(|body| body.len() <= BODY_BYTES_MAX)
        .and_then(|body| serde_json::from_slice(body).ok());
    parsed.unwrap_or_else(|| {
        if body.is_empty() { Value::Null } else { json!({ "body_bytes": body.len() }) }
    })
}
