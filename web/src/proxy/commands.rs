//! PUT routes. These routes require the xauth and are logged. A request is executed completely before its
//! response, refused without any effect, or marked as unfinished.
//!
//! Codis' programs send requests without a body with a content length of 0 and no content type.
//!
//! Bounds: those of [`crate::shared::body`]; slot updates respond within [`FILL_TIMEOUT`].

use std::time::Duration;

use actix_web::web::Payload;
use actix_web::{HttpRequest, web};
use actors::topology::{BeginMigration, FillSlots, UpdateSlots};
use admin_api::client::{CUT_OFF_HEADER, GIVE_UP_HEADER, UPDATE_HEADER};
use admin_api::{UpdateOrder, slots};
use discovery::sentinel::{RewatchSentinels, SENTINELS_MAX, WatchSentinels};
use mover::{AwaitSlots, MoverError};
use routing::{BackendAddr, RoutingError};
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::proxy::admin::{ACTOR_TIMEOUT, Admin, no_result, not_filled};
use crate::proxy::coordinator::check_source_of_slots;
use crate::proxy::meter::ResetStats;
use crate::proxy::placement;
use crate::proxy::registration::{after_fill, before_fill};
use crate::shared::audit;
use crate::shared::body::{invalid, read};
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::{log_command, log_refusal, verify_xauth};

/// The timeout for slot updates. A dashboard waits for one minute.
pub(crate) const FILL_TIMEOUT: Duration = Duration::from_secs(55);

type AdminData = web::Data<Admin>;

/// `PUT start`: starts to accept clients.
pub(crate) async fn start(request: HttpRequest, admin: AdminData) -> Response {
    accept_for_slots(&request, &admin, "start")?;
    if let Some(mover) = &admin.mover {
        let ready = mover.send(AwaitSlots).timeout(FILL_TIMEOUT).await;
        ready.map_err(|_| Refusal::new(MoverError::Rejoining.to_string()))?;
    }
    admin.shared.lifecycle.go_online();
    Ok(reply::ok())
}

/// `PUT stats/reset`: resets the statistics.
pub(crate) async fn reset_stats(request: HttpRequest, admin: AdminData) -> Response {
    accept(&request, &admin, "stats/reset")?;
    admin.meter.send(ResetStats).timeout(ACTOR_TIMEOUT).await.map_err(no_result)?;
    Ok(reply::ok())
}

/// `PUT forcegc`: does nothing, as there is no garbage collector.
pub(crate) async fn force_gc(request: HttpRequest, admin: AdminData) -> Response {
    accept(&request, &admin, "forcegc")?;
    Ok(reply::ok())
}

/// `PUT drain`: clients find other proxies from now on. This proxy keeps serving the clients that it has.
pub(crate) async fn drain(request: HttpRequest, admin: AdminData) -> Response {
    accept(&request, &admin, "drain")?;
    admin.shared.lifecycle.drain();
    Ok(reply::ok())
}

/// `PUT shutdown`: finishes the requests in flight and ends the process.
pub(crate) async fn shut_down(request: HttpRequest, admin: AdminData) -> Response {
    accept(&request, &admin, "shutdown")?;
    // The admin server stops last, so the client receives this response.
    admin.shared.lifecycle.stop();
    Ok(reply::ok())
}

/// `PUT loglevel`.
pub(crate) async fn set_log_level(request: HttpRequest, admin: AdminData) -> Response {
    accept(&request, &admin, "loglevel")?;
    let level = request.match_info().get("level").unwrap_or_default();
    let level = level.parse().map_err(|_| Refusal::new("invalid loglevel"))?;
    (admin.set_log_level)(level);
    Ok(reply::ok())
}

/// `PUT fillslots`: assigns slots. Responds when no request to the previous servers is in flight.
pub(crate) async fn fill_slots(
    request: HttpRequest,
    admin: AdminData,
    order: web::Data<UpdateOrder>,
    body: Payload,
) -> Response {
    accept_for_slots(&request, &admin, "fillslots")?;
    placement::check_sender(&request, &admin)?;
    let body = read(&request, body).await?;
    let key_space = admin.shared.commands.key_space();
    let (body, sets) = admin_api::durability::split(&body);
    let forms = slots::parse_request("body", body, key_space).map_err(refused)?;
    audit::note_parsed(&request, &forms);
    let changes = slots::assignments(&forms, key_space).map_err(refused)?;
    let announcement = before_fill(&request, &admin).await?;
    // The subscriptions of clients must exist on a server before it gets slots. Otherwise, they
    // would miss what another proxy already publishes there.
    let targets = announcement.iter().flat_map(|announcement| &announcement.targets);
    let targets = targets.filter_map(|addr| addr.parse().ok()).collect();
    admin.workers.subscribe_on(targets, &admin.log).await;
    // ORDER: no other request runs between the check and the messages to the actor, so the actor
    // gets the updates in the order of their numbers.
    if let Some(number) = request.headers().get(UPDATE_HEADER) {
        order.note(number.to_str().unwrap_or_default()).map_err(refused)?;
    }
    let fill = FillSlots { changes, cut_off_after: duration_in_header(&request, CUT_OFF_HEADER)? };
    let give_up_after = duration_in_header(&request, GIVE_UP_HEADER)?;
    // A cut-off means that a primary hangs and is being replaced. The note keeps WAIT from
    // confirming writes that this primary may have lost.
    if fill.cut_off_after.is_some() {
        admin.shared.primary_losses.note();
    }
    // The new slots must not be used with other placement rules, so the rules are set first. If
    // that had to wait, a newer update may have arrived meanwhile, so the number is checked again.
    let rules = announcement.as_ref().and_then(|announcement| announcement.placement.as_ref());
    if placement::follow(rules, Some(&fill), &admin).await?
        && let Some(number) = request.headers().get(UPDATE_HEADER)
    {
        order.check(number.to_str().unwrap_or_default()).map_err(refused)?;
    }
    let in_sync = &admin.shared.in_sync;
    let has_new_sets = announcement.is_some() && in_sync.set(&sets).map_err(refused)?;
    // INVARIANT I-7: the old process of a hot restart also uses the new in-sync sets, or else the actor ends
    // that process.
    let are_sets_shared = async || !has_new_sets || in_sync.update_predecessor().await;
    // An update without slots may only carry in-sync sets. It needs the actor only if the old
    // process has not confirmed them.
    if fill.changes.is_empty() && are_sets_shared().await {
        if has_new_sets {
            in_sync.settle(&sets);
        }
        return after_fill(announcement, &admin).await;
    }
    let filled = async {
        // All three messages assign the slots. `BeginMigration` also refuses a cycle of servers.
        // `UpdateSlots`, for a dashboard of Keyway, does not wait for slots that stay the same.
        // `FillSlots` is the plain update, which may have a cut-off.
        if forms.iter().any(|form| form.refuse_cycle) {
            admin.topology.send(BeginMigration(fill)).timeout(FILL_TIMEOUT).await
        } else if announcement.is_some() && fill.cut_off_after.is_none() {
            let losses = std::sync::Arc::clone(&admin.shared.primary_losses);
            let update = UpdateSlots { changes: fill.changes, give_up_after, losses };
            admin.topology.send(update).timeout(FILL_TIMEOUT).await
        } else {
            admin.topology.send(fill).timeout(FILL_TIMEOUT).await
        }
    };
    // The sets are shared during the update, because the old process may need them before it can end.
    let (filled, _) = tokio::join!(filled, are_sets_shared());
    let filled = filled.map_err(|_| {
        Refusal::unfinished(
            "timed out because of other slot updates; this one may still take effect",
        )
    })?;
    filled.map_err(|error| not_filled(&error))?;
    in_sync.settle(&sets);
    after_fill(announcement, &admin).await
}

/// The time in a header with milliseconds.
fn duration_in_header(request: &HttpRequest, header: &str) -> Result<Option<Duration>, Refusal> {
    let Some(value) = request.headers().get(header) else { return Ok(None) };
    let limit = value.to_str().ok().and_then(|text| text.parse().ok()).map(Duration::from_millis);
    let limit = limit.ok_or_else(|| Refusal::new(format!("invalid header `{header}`")))?;
    Ok(Some(limit.min(FILL_TIMEOUT)))
}

/// `PUT sentinels`: sets the Redis Sentinels to follow.
pub(crate) async fn set_sentinels(
    request: HttpRequest,
    admin: AdminData,
    body: Payload,
) -> Response {
    accept_for_slots(&request, &admin, "sentinels")?;
    let body = read(&request, body).await?;
    let watch = WatchSentinels { servers: sentinels(&body)? };
    let servers = Vec::from_iter(watch.servers.iter().map(BackendAddr::as_str));
    audit::note_parsed(&request, &serde_json::json!({ "servers": servers }));
    admin.sentinels.send(watch).timeout(ACTOR_TIMEOUT).await.map_err(no_result)?;
    Ok(reply::ok())
}

/// `PUT sentinels/{xauth}/rewatch`: reconnects to the sentinels.
pub(crate) async fn rewatch_sentinels(request: HttpRequest, admin: AdminData) -> Response {
    accept_for_slots(&request, &admin, "sentinels/rewatch")?;
    admin.sentinels.send(RewatchSentinels).timeout(ACTOR_TIMEOUT).await.map_err(no_result)?;
    Ok(reply::ok())
}

/// Checks the xauth and logs the request, without its URL.
pub(crate) fn accept(
    request: &HttpRequest,
    admin: &Admin,
    command: &'static str,
) -> Result<(), Refusal> {
    logged(request, admin, command, verify_xauth(request, admin))
}

/// Like [`accept`], for requests that are refused if the slots come from a coordinator.
pub(crate) fn accept_for_slots(
    request: &HttpRequest,
    admin: &Admin,
    command: &'static str,
) -> Result<(), Refusal> {
    let checked = verify_xauth(request, admin).and_then(|()| check_source_of_slots(admin));
    logged(request, admin, command, checked)
}

/// Like [`accept_for_slots`], for requests that a dashboard repeats. Only logs a refusal.
pub(crate) fn accept_repeated(
    request: &HttpRequest,
    admin: &Admin,
    command: &'static str,
) -> Result<(), Refusal> {
    let checked = verify_xauth(request, admin).and_then(|()| check_source_of_slots(admin));
    checked.inspect_err(|refusal| log_refusal(request, &admin.log, command, refusal))
}

fn logged(
    request: &HttpRequest,
    admin: &Admin,
    command: &'static str,
    checked: Result<(), Refusal>,
) -> Result<(), Refusal> {
    match &checked {
        Ok(()) => log_command(request, &admin.log, command),
        Err(refusal) => log_refusal(request, &admin.log, command, refusal),
    }
    checked
}

/// The body of `PUT sentinels`. Unknown keys are ignored.
#[derive(Deserialize)]
struct SentinelsForm {
    #[serde(default)]
    servers: Vec<String>,
    /// Used by the dashboard only.
    #[serde(default, rename = "out_of_sync")]
    _out_of_sync: bool,
}

/// Parses the body of `PUT sentinels`.
fn sentinels(body: &[u8]) -> Result<Vec<BackendAddr>, Refusal> {
    let wrong = |error| invalid("body", &error);
    // Like Codis, ignore the case of keys. Parsing a map first also refuses an array, which serde
    // would accept for a struct.
    let fields: Map<String, Value> = serde_json::from_slice(body).map_err(wrong)?;
    let fields = fields.into_iter().map(|(key, value)| (key.to_ascii_lowercase(), value)).collect();
    let form: SentinelsForm = serde_json::from_value(Value::Object(fields)).map_err(wrong)?;
    if form.servers.len() > SENTINELS_MAX {
        return Err(Refusal::new(format!("body: more than {SENTINELS_MAX} sentinels")));
    }
    let parsed = form.servers.iter().map(|text| text.parse());
    parsed
        .collect::<Result<_, RoutingError>>()
        .map_err(|error| Refusal::new(format!("body: {error}")))
}

fn refused(error: impl std::fmt::Display) -> Refusal {
    Refusal::new(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(body: &str, expected: Option<&[&str]>) {
        let servers = sentinels(body.as_bytes()).ok();
        let servers: Option<Vec<&str>> =
            servers.as_ref().map(|servers| servers.iter().map(BackendAddr::as_str).collect());
        assert_eq!(servers.as_deref(), expected, "{body}");
    }

    #[test]
    fn the_list_of_sentinels_may_be_empty() {
        check("{}", Some(&[]));
        check(r#"{"out_of_sync":false}"#, Some(&[]));
        check(r#"{"servers":[],"out_of_sync":true}"#, Some(&[]));
        check(r#"{"Servers":["h:1"]}"#, Some(&["h:1"]));
    }

    #[test]
    fn invalid_lists_of_sentinels_are_refused() {
        for body in ["", "null", "[]", "{", r#"{"servers":"h:1"}"#, r#"{"servers":[1]}"#, "{} x"] {
            check(body, None);
        }
        for body in [r#"{"servers":["h"]}"#, r#"{"servers":null}"#, r#"{"out_of_sync":1}"#] {
            check(body, None);
        }
        let many = |count: usize| serde_json::json!({"servers": vec!["h:1"; count]}).to_string();
        assert!(sentinels(many(SENTINELS_MAX).as_bytes()).is_ok());
        assert!(sentinels(many(SENTINELS_MAX + 1).as_bytes()).is_err());
    }
}
