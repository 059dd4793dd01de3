//! Writes requests to the audit log: all that may change something, and all with a wrong password.
//!
//! A body is never copied, because it may contain anything. The log has the value that the handler has parsed from it.
//!
//! Bounds: a body longer than [`BODY_BYTES_MAX`] is replaced by its size.

use std::sync::Arc;

use actix_web::body::MessageBody;
use actix_web::dev::{ServiceRequest, ServiceResponse};
use actix_web::middleware::Next;
use actix_web::web::Data;
use actix_web::{HttpMessage as _, HttpRequest};
use actors::audit::{AuditEntry, AuditLog, RefusalKind};
use admin_api::http::excerpt;
use admin_api::lease::GRANTS_PATH;
use routing::quotable;
use serde::Serialize;
use serde_json::{Value, json};

use crate::shared::server::Logs;

const BODY_BYTES_MAX: usize = 256 << 10;

/// The fields that [`redact`] leaves alone: they contain placement rules and ranges of slots, not addresses.
const NOT_ADDRESSES: [&str; 5] = ["add", "remove", "before", "replace", "slots"];

/// The length of an xauth.
const XAUTH_CHARS: usize = 32;

/// Dashboards and movers repeat these requests every few seconds. They are only written if they are refused.
const RENEWALS: [&str; 5] = [
    "/api/proxy/groups/",
    "/api/proxy/lease/",
    "/api/proxy/slots/lease/",
    "/api/proxy/primaries/",
    GRANTS_PATH,
];

/// What handlers have found out about a request.
#[derive(Default)]
pub(crate) struct Notes {
    /// The user, also if its password is wrong.
    pub(crate) user: String,
    /// The request has sent a valid password.
    pub(crate) is_verified: bool,
    pub(crate) has_wrong_secret: bool,
    pub(crate) body_bytes: usize,
    parsed: Option<Value>,
}

/// Adds to the notes of a request.
pub(crate) fn note(request: &HttpRequest, change: impl FnOnce(&mut Notes)) {
    if let Some(notes) = request.extensions_mut().get_mut() {
        change(notes);
    }
}

/// Notes what the body of a request means.
pub(crate) fn note_parsed(request: &HttpRequest, value: &impl Serialize) {
    note(request, |notes| {
        if (1..=BODY_BYTES_MAX).contains(&notes.body_bytes) {
            notes.parsed = serde_json::to_value(value).ok();
        }
    });
}

/// A running request that may change something. If its connection ends before the response, dropping this
/// value still writes the request to the audit log.
struct Running {
    log: Arc<AuditLog>,
    entry: Option<AuditEntry>,
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(entry) = self.entry.take() {
            // The result is unknown: the handler may have passed the request to an actor already.
            self.log.write(&AuditEntry { result: "sent", ..entry }, None);
        }
    }
}

/// Runs a request, and writes it to the audit log if it may change something or has a wrong
/// password.
///
/// # Errors
/// The handler of the request fails.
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
    let needs_entry_if_dropped = is_change && !is_renewal;
    let mut running = Running { log, entry: needs_entry_if_dropped.then(entry) };
    let mut entry = entry();
    let response = next.call(request).await;
    // The request has ended, so dropping `running` must not write it a second time.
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
        // With a kind, lines are omitted when there are too many. That applies to refusals which
        // anyone can cause, and to repeated requests.
        let kind =
            (error.is_some() && (is_renewal || !notes.is_verified)).then_some(RefusalKind::Admin);
        let entry = AuditEntry {
            user: excerpt(&notes.user),
            details: details(notes, error.is_some()),
            ..entry
        };
        running.log.write(&entry.ended(error), kind);
    }
    response
}

/// The method and the URL, without an xauth or a password.
fn action(request: &HttpRequest) -> String {
    let is_xauth =
        |part: &str| part.len() >= XAUTH_CHARS && part.bytes().all(|byte| byte.is_ascii_hexdigit());
    let shown = |part| if is_xauth(part) { "***".into() } else { quotable(part) };
    let parts: Vec<_> = request.match_info().as_str().split('/').map(shown).collect();
    // The query of `/keyway/find` contains the name of a key, so it is left out.
    let query = request
        .uri()
        .query()
        .filter(|query| !query.is_empty() && !request.path().contains("/keyway/find"));
    excerpt(&format!(
        "{} {}{}",
        request.method(),
        parts.join("/"),
        query.map(|query| format!("?{query}")).unwrap_or_default()
    ))
}

fn details(notes: Notes, is_refused: bool) -> Value {
    match notes.parsed {
        Some(mut parsed) => {
            if is_refused {
                redact(&mut parsed);
            }
            parsed
        }
        None if notes.body_bytes == 0 => Value::Null,
        None => json!({ "body_bytes": notes.body_bytes }),
    }
}

/// Nothing has checked the texts of a refused request, so each may be an address with a password.
fn redact(value: &mut Value) {
    match value {
        Value::String(text) => *text = quotable(text).into_owned(),
        Value::Array(items) => items.iter_mut().for_each(redact),
        Value::Object(fields) => {
            // The field `backup` can contain any file.
            fields.remove("backup");
            let others =
                fields.iter_mut().filter(|(name, _)| !NOT_ADDRESSES.contains(&name.as_str()));
            others.for_each(|(_, value)| redact(value));
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}
