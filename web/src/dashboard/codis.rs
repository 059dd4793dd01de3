//! The API of Codis 3, below `/api/topom`: for codis-admin, codis-fe, codis-ha and the proxies.
//!
//! The arguments of most requests are in the path, as Codis' tools send them. The xauth contains only the
//! name of the product: it protects against mistakes, not against attackers.

mod confirmation;
mod statistics;

use actix_web::http::StatusCode;
use actix_web::web::{self, Data, Payload, ServiceConfig};
use actix_web::{HttpRequest, guard};
use admin_api::auth::dashboard_xauth;
use dashboard::product::Share;
use dashboard::{Order, ProductOverview, Reload};
use serde::Deserialize;
use serde_json::Value;
use slog::info;

use super::leader::{pass_on, user};
use super::stats::{KEYS_PER_COMMAND, MICROS_PER_SECOND};
use super::{DashboardAdmin, orders, stats};
use crate::shared::audit;
use crate::shared::body::{invalid, read};
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};

/// The longest pause between two commands that move keys. Codis reduces greater values to this one.
const PAUSE_MICROS_MAX: i64 = 1_000_000;

/// All routes.
pub(super) fn routes(app: &mut ServiceConfig) {
    let get = || web::route().guard(guard::Any(guard::Get()).or(guard::Head()));
    app.route("/topom", get().to(overview))
        .route("/topom/model", get().to(model))
        .route("/topom/stats", get().to(open_stats))
        .route("/topom/slots", get().to(open_slots))
        .route("/api/topom/model", get().to(model))
        .route("/api/topom/xping/{xauth}", get().to(ping))
        .route("/api/topom/stats/{xauth}", get().to(stats_page))
        .route("/api/topom/slots/{xauth}", get().to(slots_page))
        .route("/api/topom/group/info/{addr}", get().to(server_info))
        .route("/api/topom/sentinels/info/{addr}", get().to(sentinel_info))
        .route("/api/topom/sentinels/info/{addr}/monitored", get().to(sentinel_groups))
        .route("/api/topom/loglevel/{xauth}/{level}", web::put().to(set_log_level))
        .route("/api/topom/{order:.*}", web::put().to(put));
}

/// `GET /topom`: the version, the settings, the model and the statistics.
async fn overview(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    let form = |overview: &ProductOverview| {
        reply::json(&serde_json::json!({
            "version": env!("CARGO_PKG_VERSION"),
            "compile": "",
            "config": admin.config,
            "model": admin.model,
            "stats": stats::stats(overview),
        }))
    };
    statistics::respond(&request, &admin, form).await
}

/// The model of the leader: proxies and tools connect to its address from then on.
async fn model(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    match pass_on(&request, &admin, Vec::new()).await? {
        Some(response) => Ok(response),
        None => Ok(reply::json(&admin.model)),
    }
}

async fn ping(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    check_xauth(&request, &admin)?;
    Ok(reply::ok())
}

async fn open_stats(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    statistics::respond(&request, &admin, |overview| reply::json(&stats::stats(overview))).await
}

async fn stats_page(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    check_xauth(&request, &admin)?;
    open_stats(request, admin).await
}

async fn open_slots(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    match pass_on(&request, &admin, Vec::new()).await? {
        Some(response) => Ok(response),
        None => Ok(reply::json(&admin.overview().await?.product.all_forms(&Default::default()))),
    }
}

async fn slots_page(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    check_xauth(&request, &admin)?;
    open_slots(request, admin).await
}

/// `GET group/info/ADDR`: INFO of a server.
async fn server_info(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    if let Some(response) = pass_on(&request, &admin, Vec::new()).await? {
        return Ok(response);
    }
    let addr = request.match_info().get("addr").unwrap_or_default();
    let overview = admin.overview().await?;
    let observed = overview.observations.servers.get(addr);
    let observed =
        observed.ok_or_else(|| Refusal::new(format!("no group has the server {addr}")))?;
    match &observed.answer {
        Ok(info) => Ok(reply::json(info)),
        Err(error) => Err(Refusal::new(format!("{addr}: {error}"))),
    }
}

/// `GET sentinels/info/ADDR`: INFO of a Sentinel.
async fn sentinel_info(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    sentinel(&request, &admin, false).await
}

/// `GET sentinels/info/ADDR/monitored`: the groups that a Sentinel monitors.
async fn sentinel_groups(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    sentinel(&request, &admin, true).await
}

async fn sentinel(request: &HttpRequest, admin: &DashboardAdmin, wants_groups: bool) -> Response {
    if let Some(response) = pass_on(request, admin, Vec::new()).await? {
        return Ok(response);
    }
    let addr = request.match_info().get("addr").unwrap_or_default();
    let overview = admin.overview().await?;
    let observed = overview.observations.sentinels.get(addr);
    let observed =
        observed.ok_or_else(|| Refusal::new(format!("the product has no Sentinel {addr}")))?;
    let state =
        observed.answer.as_ref().map_err(|error| Refusal::new(format!("{addr}: {error}")))?;
    let json = stats::of_sentinel(state, wants_groups);
    Ok(reply::json(&json.map_err(|error| Refusal::new(error.to_string()))?))
}

async fn set_log_level(request: HttpRequest, admin: Data<DashboardAdmin>) -> Response {
    check_xauth(&request, &admin)?;
    let level = request.match_info().get("level").and_then(|word| word.parse().ok());
    (admin.set_log_level)(level.ok_or_else(|| Refusal::new("invalid loglevel"))?);
    Ok(reply::ok())
}

/// All other PUT requests.
async fn put(request: HttpRequest, admin: Data<DashboardAdmin>, body: Payload) -> Response {
    let body = read(&request, body).await?;
    let path = request.match_info().get("order").unwrap_or_default().to_owned();
    let Some((xauth, order)) = parse(&path, &body)? else {
        return Ok(reply::text(StatusCode::NOT_FOUND, "404 page not found\n"));
    };
    if let Request::Order(order) = &order {
        audit::note_parsed(&request, order);
    }
    check_given_xauth(&admin, xauth)?;
    if let Some(response) = pass_on(&request, &admin, body.to_vec()).await? {
        return Ok(response);
    }
    match order {
        Request::Order(order) => return execute(&request, &admin, order).await,
        Request::Reload => {
            info!(admin.log, "reading the product again"; "user" => user(&request));
            let begun = admin.dashboard.send(Reload).await;
            begun.map_err(|_| Refusal::new("the dashboard is stopping"))?;
            // The answer is not needed: the question only waits for the reload. If an election is
            // necessary, the response may be sent before it has ended.
            let _ = admin.overview().await;
        }
        Request::ShutDown => {
            info!(admin.log, "the dashboard was requested to stop"; "user" => user(&request));
            admin.stop.notify_one();
        }
    }
    Ok(reply::ok())
}

/// Executes an order, without a confirmation.
async fn execute(request: &HttpRequest, admin: &DashboardAdmin, mut order: Order) -> Response {
    if let Order::MigrateSome { source, target, count, .. } = &mut order {
        // For Codis, the number is an upper limit, so it is reduced to the slots that can move.
        let movable = admin.overview().await?.product.movable_slots(*source, *target);
        *count = movable.map_err(|refusal| Refusal::new(refusal.to_string()))?.min(*count);
    }
    let advice = confirmation::advice(&order, &admin.model.admin_addr);
    // `orders::run` would honor `confirm=true`. The API of Codis may be open without a user, and
    // cannot confirm anything, so the parameter is refused here.
    if request.query_string().split('&').any(|pair| pair.starts_with("confirm=")) {
        return Err(Refusal::new(advice));
    }
    orders::run(request, admin, order).await.map_err(|refusal| {
        if refusal.needs_confirmation {
            Refusal::new(format!("{refusal}. {advice}"))
        } else {
            refusal
        }
    })
}

/// What a request changes.
enum Request {
    /// The request changes the product.
    Order(Order),
    /// Nothing: the dashboard reads the product again.
    Reload,
    /// The request stops the process of the dashboard.
    ShutDown,
}

/// The xauth and the contents of a request.
fn parse<'p>(path: &'p str, body: &[u8]) -> Result<Option<(&'p str, Request)>, Refusal> {
    let parts: Vec<&str> = path.split('/').collect();
    let order = match &*parts {
        ["reload", xauth] => return Ok(Some((xauth, Request::Reload))),
        ["shutdown", xauth] => return Ok(Some((xauth, Request::ShutDown))),
        ["proxy", rest @ ..] => proxy_order(rest)?,
        ["group", rest @ ..] => group_order(rest)?,
        ["slots", rest @ ..] => slots_order(rest, body)?,
        ["sentinels", "add", xauth, addr] => {
            Some((*xauth, Order::AddSentinels { addrs: vec![(*addr).to_owned()] }))
        }
        ["sentinels", "del", xauth, addr, force] => {
            let is_forced = flag("force", force)?;
            Some((*xauth, Order::RemoveSentinel { addr: (*addr).to_owned(), is_forced }))
        }
        ["sentinels", "resync-all", xauth] => Some((*xauth, Order::ResyncSentinels)),
        _ => None,
    };
    Ok(order.map(|(xauth, order)| (xauth, Request::Order(order))))
}

type Parsed<'p> = Result<Option<(&'p str, Order)>, Refusal>;

fn proxy_order<'p>(parts: &[&'p str]) -> Parsed<'p> {
    Ok(Some(match parts {
        ["create", xauth, addr] => {
            (*xauth, Order::AddProxy { addr: (*addr).to_owned(), is_new: true })
        }
        ["online", xauth, addr] => {
            (*xauth, Order::AddProxy { addr: (*addr).to_owned(), is_new: false })
        }
        ["offline", xauth, addr] => (*xauth, Order::SignOffProxy { addr: (*addr).to_owned() }),
        ["reinit", xauth, token] => (*xauth, Order::ReinitProxy { token: (*token).to_owned() }),
        ["remove", xauth, token, force] => {
            let is_forced = flag("force", force)?;
            (*xauth, Order::RemoveProxy { token: (*token).to_owned(), is_forced })
        }
        _ => return Ok(None),
    }))
}

fn group_order<'p>(parts: &[&'p str]) -> Parsed<'p> {
    let gid = |text: &str| number("gid", text);
    Ok(Some(match parts {
        ["create", xauth, id] => (*xauth, Order::CreateGroup { group: gid(id)? }),
        ["remove", xauth, id] => (*xauth, Order::RemoveGroup { group: gid(id)? }),
        ["resync", xauth, id] => (*xauth, Order::Resend { group: Some(gid(id)?) }),
        ["resync-all", xauth] => (*xauth, Order::Resend { group: None }),
        ["add", xauth, id, addr, rest @ ..] if rest.len() < 2 => {
            let datacenter = rest.first().copied().unwrap_or_default().to_owned();
            (*xauth, Order::AddServer { group: gid(id)?, addr: (*addr).to_owned(), datacenter })
        }
        ["del", xauth, id, addr] => {
            (*xauth, Order::RemoveServer { group: gid(id)?, addr: (*addr).to_owned() })
        }
        ["promote", xauth, id, addr] => {
            (*xauth, Order::Promote { group: gid(id)?, addr: (*addr).to_owned() })
        }
        ["replica-groups", xauth, id, addr, value] => {
            let group = Some(gid(id)?);
            let addr = Some((*addr).to_owned());
            (*xauth, Order::SetReplicaReads { group, addr, is_enabled: flag("value", value)? })
        }
        ["replica-groups-all", xauth, value] => {
            let is_enabled = flag("value", value)?;
            (*xauth, Order::SetReplicaReads { group: None, addr: None, is_enabled })
        }
        ["action", "create", xauth, addr] => {
            (*xauth, Order::Synchronize { addr: (*addr).to_owned() })
        }
        ["action", "remove", xauth, addr] => {
            (*xauth, Order::CancelSynchronization { addr: (*addr).to_owned() })
        }
        _ => return Ok(None),
    }))
}

fn slots_order<'p>(parts: &[&'p str], body: &[u8]) -> Parsed<'p> {
    let allow = dashboard::Allowed::default();
    Ok(Some(match parts {
        ["action", "create", xauth, slot, group] => {
            let slots = vec![(number("sid", slot)?, number("gid", group)?)];
            (*xauth, Order::Migrate { slots, allow, options: None })
        }
        ["action", "create-some", xauth, source, target, count] => {
            let source = number("src", source)?;
            let target = number("dst", target)?;
            let count = count.parse().map_err(|_| Refusal::new("invalid num"))?;
            (*xauth, Order::MigrateSome { source, target, count, allow })
        }
        ["action", "create-range", xauth, first, last, group] => {
            let first = number("beg", first)?;
            let last = number("end", last)?;
            let group = number("gid", group)?;
            if first > last {
                let reason = format!("invalid slots: the first one, {first}, is after {last}");
                return Err(Refusal::new(reason));
            }
            let slots = (first..=last).map(|slot| (slot, group)).collect();
            (*xauth, Order::Migrate { slots, allow, options: None })
        }
        ["action", "remove", xauth, slot] => {
            (*xauth, Order::CancelMigrations { slots: vec![number("sid", slot)?] })
        }
        ["action", "interval", xauth, pause] => {
            let pause: i64 = pause.parse().map_err(|_| Refusal::new("invalid usec"))?;
            let pause = pause.clamp(0, PAUSE_MICROS_MAX).unsigned_abs();
            // Codis pauses between commands, and Keyway limits keys per second. No pause becomes
            // the rate 0, which means no limit.
            let rate = (KEYS_PER_COMMAND * MICROS_PER_SECOND).checked_div(pause).unwrap_or(0);
            (*xauth, Order::LimitMigrations { keys_per_second: rate, bytes_per_second: 0 })
        }
        ["action", "disabled", xauth, value] => {
            (*xauth, Order::PauseMigrations { is_paused: flag("value", value)? })
        }
        ["assign", xauth] => (*xauth, Order::Assign { slots: assignments(body)? }),
        ["assign", xauth, "offline"] => {
            // The group 0 stands for no group, so these slots become offline.
            let slots = assignments(body)?.into_iter().map(|(slot, _)| (slot, 0)).collect();
            (*xauth, Order::Assign { slots })
        }
        ["rebalance", xauth, confirm] => (
            *xauth,
            Order::Rebalance { is_confirmed: flag("confirm", confirm)?, by: Share::Slots, allow },
        ),
        _ => return Ok(None),
    }))
}

/// The slots in the body of `slots/assign`, with their groups.
fn assignments(body: &[u8]) -> Result<Vec<(u16, u16)>, Refusal> {
    #[derive(Deserialize)]
    struct Slot {
        id: u16,
        #[serde(default)]
        group_id: u16,
        #[serde(default, rename = "action")]
        _action: Value,
    }
    let slots: Vec<Slot> =
        serde_json::from_slice(body).map_err(|error| invalid("invalid list of slots", &error))?;
    Ok(slots.into_iter().map(|slot| (slot.id, slot.group_id)).collect())
}

fn number(name: &str, text: &str) -> Result<u16, Refusal> {
    text.parse().map_err(|_| Refusal::new(format!("invalid {name}")))
}

fn flag(name: &str, text: &str) -> Result<bool, Refusal> {
    Ok(number(name, text)? != 0)
}

fn check_xauth(request: &HttpRequest, admin: &DashboardAdmin) -> Result<(), Refusal> {
    check_given_xauth(admin, request.match_info().get("xauth").unwrap_or_default())
}

fn check_given_xauth(admin: &DashboardAdmin, given: &str) -> Result<(), Refusal> {
    if dashboard_xauth(&admin.model.product_name).matches(given.as_bytes()) {
        Ok(())
    } else {
        Err(Refusal::new("invalid xauth, please check product name & auth"))
    }
}
