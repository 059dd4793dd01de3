//! GET routes. None of them changes anything.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, HttpResponse, web};
use actors::backend_conn::{BackendStatus, ConnState};
use actors::topology::QuerySlots;
use admin_api::slots;
use admin_api::stats::Stats;
use discovery::coordination::CoordinatorReport;
use discovery::lease::LeaseState;
use discovery::sentinel::QuerySentinels;
use routing::SlotTable;
use serde::Serialize;

use crate::proxy::admin::{ACTOR_TIMEOUT, Admin, no_response};
use crate::proxy::live::Live;
use crate::proxy::meter::QueryStats;
use crate::proxy::stats::{Flags, Overview, sentinels};
use crate::proxy::view::View;
use crate::proxy::{coordinator, readiness, slow};
use crate::shared::foreign_pages::check_host_name;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::{check_xauth, may_read, may_see_keys, unauthorized};

/// The version that Codis' programs show.
pub(crate) const VERSION: &str = concat!("keyway ", env!("CARGO_PKG_VERSION"));

/// The build information that Codis' programs show.
pub(crate) const COMPILED: &str = concat!("keyway ", env!("CARGO_PKG_VERSION"), ", rust");

/// The timeout of `/readyz` for workers. Load balancers often wait for one second at most.
const WORKERS_TIMEOUT: Duration = Duration::from_millis(300);

type AdminData = web::Data<Admin>;

pub(crate) async fn not_found() -> HttpResponse {
    reply::not_found()
}

/// `/healthz`: the process responds.
pub(crate) async fn healthz() -> HttpResponse {
    reply::text(StatusCode::OK, "ok\n")
}

/// The response of `/readyz`.
#[derive(Serialize)]
struct Readiness {
    online: bool,
    /// Clients should use other proxies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    draining: bool,
    /// A dashboard has revoked the lease, or the coordinator is not reachable: requests wait.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    lease_missing: bool,
    /// With durable writes: the groups whose writes this proxy cannot confirm.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups_unconfirmed: Option<usize>,
    /// This proxy cannot confirm all writes, but another proxy can.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    cut_off: bool,
    slots_offline: usize,
    slots_locked: usize,
    #[serde(flatten)]
    servers: BadServers,
    /// Only if the slots come from a coordinator.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    member: Option<Member>,
}

/// Unavailable servers; empty for callers without read access.
#[derive(Default, Serialize)]
struct BadServers {
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    servers_down: BTreeSet<String>,
    /// Servers that refuse the password of the proxy, or require one.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    password_refused_by: BTreeSet<String>,
}

/// The registration of the proxy in the coordinator.
#[derive(Serialize)]
struct Member {
    membership: &'static str,
    contact: &'static str,
    /// The reason why the proxy cannot serve clients.
    reason: Option<&'static str>,
}

impl Member {
    fn of(report: &CoordinatorReport, has_served: bool) -> Self {
        Self {
            membership: report.membership.as_str(),
            contact: report.contact.as_str(),
            reason: coordinator::why_not_serving(report, has_served),
        }
    }
}

/// `/readyz`: the proxy accepts clients and is not drained, and no slot is offline or locked. If the slots come from a
/// coordinator, the proxy must be online there. A lost connection to the coordinator does not matter
/// until the session expires.
pub(crate) async fn readyz(request: HttpRequest, admin: AdminData) -> Response {
    let (table, servers) = tokio::join!(slot_table(&admin), bad_servers(&request, &admin));
    let table = table?;
    let count = |of: fn(&routing::SlotAssignment) -> bool| {
        table.assignments().filter(|(_, assignment)| of(assignment)).count()
    };
    let lifecycle = &admin.shared.lifecycle;
    let is_in_coordinator = coordinator::topology(&admin).is_in_coordinator();
    let member = if is_in_coordinator { coordinator::report(&admin) } else { None };
    let readiness = Readiness {
        online: lifecycle.is_online(),
        draining: lifecycle.is_draining(),
        lease_missing: matches!(admin.lease.state(), LeaseState::Missing(_)),
        groups_unconfirmed: admin.shared.in_sync.unconfirmed_groups(),
        cut_off: admin.registration.is_cut_off(),
        slots_offline: count(|assignment| assignment.is_offline()),
        slots_locked: count(|assignment| assignment.is_locked && !assignment.is_offline()),
        servers,
        member: member.map(|report| Member::of(&report, lifecycle.has_started())),
    };
    let is_out_of_service = readiness.member.as_ref().is_some_and(|member| member.reason.is_some());
    let are_all_slots_served = readiness.slots_offline == 0 && readiness.slots_locked == 0;
    let can_serve = readiness.online && !readiness.draining && !readiness.lease_missing;
    let is_ready = can_serve && are_all_slots_served && !is_out_of_service && !readiness.cut_off;
    let status = if is_ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    Ok(reply::json_with(status, &readiness))
}

async fn bad_servers(request: &HttpRequest, admin: &Admin) -> BadServers {
    if !may_read(request, admin) || check_host_name(request, &admin.identity.hosts).is_err() {
        return BadServers::default();
    }
    let overview = tokio::time::timeout(WORKERS_TIMEOUT, admin.workers.overview()).await;
    let conns = overview.map(|overview| overview.backends).unwrap_or_default();
    let addrs = |is_bad: fn(&BackendStatus) -> bool| {
        conns.iter().filter(|conn| is_bad(conn)).map(|conn| conn.addr.clone()).collect()
    };
    BadServers {
        servers_down: addrs(|conn| conn.state == ConnState::Down),
        password_refused_by: addrs(|conn| conn.is_password_refused),
    }
}

/// `/keyway/stats`: limits, counters and every backend connection.
pub(crate) async fn keyway_stats(request: HttpRequest, admin: AdminData) -> Response {
    if !may_read(&request, &admin) {
        return Ok(unauthorized());
    }
    Ok(reply::json(&admin.workers.overview().await))
}

/// `/keyway/live`: the data of the live page.
pub(crate) async fn live(request: HttpRequest, admin: AdminData) -> Response {
    if !may_see_keys(&request, &admin) {
        return Ok(unauthorized());
    }
    let (slowest, unready) = tokio::join!(slow::slowest(&admin), readiness::commands(&admin));
    let mut live = Live::of(View::now(&admin).await?, slowest, unready, SystemTime::now());
    live.placement_problem = admin.shared.placement_problem();
    Ok(reply::compact_json(&live))
}

/// `/keyway/config`: all settings except for secrets.
pub(crate) async fn public_config(request: HttpRequest, admin: AdminData) -> HttpResponse {
    if !may_read(&request, &admin) {
        return unauthorized();
    }
    reply::json(&admin.shared.settings.config.to_public_json())
}

/// `/proxy`: version, settings, model, statistics and slots.
pub(crate) async fn overview(request: HttpRequest, admin: AdminData) -> Response {
    if !may_read(&request, &admin) {
        return Ok(unauthorized());
    }
    let table = slot_table(&admin).await?;
    Ok(reply::json(&Overview {
        version: VERSION,
        compile: COMPILED,
        config: admin.shared.settings.config.to_public_json(),
        model: &admin.identity.model,
        stats: current_stats(&admin, Flags::FULL).await?,
        slots: Some(slots::table_forms(&table, admin.shared.settings.is_primary_only)),
    }))
}

/// `/proxy/model`.
pub(crate) async fn model_page(admin: AdminData) -> HttpResponse {
    reply::json(&admin.identity.model)
}

/// `/proxy/stats`.
pub(crate) async fn stats_page(request: HttpRequest, admin: AdminData) -> Response {
    if !may_read(&request, &admin) {
        return Ok(unauthorized());
    }
    Ok(reply::json(&current_stats(&admin, Flags::FULL).await?))
}

/// `/proxy/slots`.
pub(crate) async fn slots_page(request: HttpRequest, admin: AdminData) -> Response {
    if !may_read(&request, &admin) {
        return Ok(unauthorized());
    }
    slots_json(&admin).await
}

/// `/api/proxy/model`: public, because clients need the token to compute the xauth.
pub(crate) async fn model(admin: AdminData) -> HttpResponse {
    reply::json(&admin.identity.model)
}

/// `/api/proxy/xping/{xauth}`: checks the xauth.
pub(crate) async fn xping(request: HttpRequest, admin: AdminData) -> Response {
    check_xauth(&request, &admin).map(|()| reply::ok())
}

/// `/api/proxy/stats/{xauth}` and `/api/proxy/stats/{xauth}/{flags}`.
pub(crate) async fn stats(request: HttpRequest, admin: AdminData) -> Response {
    check_xauth(&request, &admin)?;
    let flags = match request.match_info().get("flags") {
        Some(text) => parse_flags(text)?,
        None => Flags::default(),
    };
    let registration = admin.registration.stats(&request, &admin.shared);
    Ok(reply::json(&Stats { registration, ..current_stats(&admin, flags).await? }))
}

/// `/api/proxy/slots/{xauth}`.
pub(crate) async fn slots(request: HttpRequest, admin: AdminData) -> Response {
    check_xauth(&request, &admin)?;
    slots_json(&admin).await
}

fn parse_flags(text: &str) -> Result<Flags, Refusal> {
    // The text is that of Go's parser for numbers, with which a codis-proxy reads the flags.
    let wrong = |_| Refusal::new(format!("strconv.Atoi: parsing {text:?}: invalid syntax"));
    text.parse().map(Flags).map_err(wrong)
}

async fn slots_json(admin: &Admin) -> Response {
    let table = slot_table(admin).await?;
    Ok(reply::json(&slots::table_forms(&table, admin.shared.settings.is_primary_only)))
}

pub(crate) async fn slot_table(admin: &Admin) -> Result<SlotTable, Refusal> {
    admin.topology.send(QuerySlots).timeout(ACTOR_TIMEOUT).await.map_err(no_response)
}

/// The statistics with the parts that the flags select.
pub(crate) async fn current_stats(admin: &Admin, flags: Flags) -> Result<Stats, Refusal> {
    let (stats, report) = tokio::join!(
        admin.meter.send(QueryStats { flags }).timeout(ACTOR_TIMEOUT),
        admin.sentinels.send(QuerySentinels).timeout(ACTOR_TIMEOUT),
    );
    let sentinels = sentinels(&report.map_err(no_response)?);
    Ok(Stats { sentinels, ..stats.map_err(no_response)? })
}
