//! Routes for slot migrations.
//!
//! Bounds: those of `commands.rs`. Before a move starts, the mover sends requests to other proxies and
//! servers, each with a timeout.

use actix_web::http::StatusCode;
use actix_web::web::Payload;
use actix_web::{HttpRequest, web};
use actors::topology::QuerySlots;
use admin_api::moves::{Included, MoveRequest, MoverReport};
use mover::{
    AdoptMoves, ControlMove, ForgetProxy, IncludeProxy, MoveControl, MoverActor, MoverError,
    StartMove,
};
use routing::BackendAddr;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::proxy::admin::{ACTOR_TIMEOUT, Admin, no_response, no_result};
use crate::proxy::commands::{FILL_TIMEOUT, accept, accept_for_slots};
use crate::proxy::view;
use crate::shared::body::read_json;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::{check_fleet_proof, check_xauth};

/// The response if a move is not accepted in time.
const TOO_SLOW: &str = "timed out because of slow servers or proxies; the move may still start";

/// The response if a change of a move is not saved in time.
const SLOW_DISK: &str = "timed out because of a slow disk, see the log";

type AdminData = web::Data<Admin>;

/// `POST slots/move`: starts a move. Responds with its id when the request is checked and saved.
pub(crate) async fn start(request: HttpRequest, admin: AdminData, body: Payload) -> Response {
    accept_for_slots(&request, &admin, "slots/move")?;
    check_own_slots(&admin)?;
    let move_request: MoveRequest = read_json(&request, body).await?;
    check_fleet_proof(&request, &admin, &move_request.proxies)?;
    let started = mover(&admin)?.send(StartMove(move_request)).timeout(FILL_TIMEOUT).await;
    let id = started.map_err(|_| Refusal::unfinished(TOO_SLOW))?.map_err(refused)?;
    Ok(reply::json_with(StatusCode::OK, &json!({ "id": id })))
}

/// The body of `POST slots/adopt`.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct AdoptForm {
    /// The other proxies, as in [`MoveRequest`].
    #[serde(default)]
    proxies: Vec<String>,
}

/// `POST slots/adopt`: continues the moves of lost proxies. Each adopted move becomes a new move.
pub(crate) async fn adopt(request: HttpRequest, admin: AdminData, body: Payload) -> Response {
    accept_for_slots(&request, &admin, "slots/adopt")?;
    check_own_slots(&admin)?;
    let form: AdoptForm = read_json(&request, body).await?;
    check_fleet_proof(&request, &admin, &form.proxies)?;
    let table =
        admin.topology.send(QuerySlots).timeout(ACTOR_TIMEOUT).await.map_err(no_response)?;
    let request = AdoptMoves { table, proxies: form.proxies };
    let adopted = mover(&admin)?.send(request).timeout(FILL_TIMEOUT).await;
    let ids = adopted.map_err(|_| Refusal::unfinished(TOO_SLOW))?.map_err(refused)?;
    Ok(reply::json(&json!({ "ids": ids })))
}

/// `PUT slots/include/{addr}`: the proxy with this admin address has restarted. All moves of this proxy
/// include it from now on.
pub(crate) async fn include(request: HttpRequest, admin: AdminData) -> Response {
    accept_for_slots(&request, &admin, "slots/include")?;
    let addr = admin_addr(&request)?;
    // This proxy will send an xauth to that address, so the caller has to prove that it has the
    // password.
    check_fleet_proof(&request, &admin, std::slice::from_ref(&addr))?;
    let included = mover(&admin)?.send(IncludeProxy(addr)).timeout(FILL_TIMEOUT).await;
    let included = included.map_err(no_result)?;
    let table = admin.topology.send(QuerySlots).timeout(ACTOR_TIMEOUT).await.map_err(no_result)?;
    Ok(reply::json(&Included { sequence: table.sequence(), ..included }))
}

fn admin_addr(request: &HttpRequest) -> Result<String, Refusal> {
    let addr = request.match_info().get("addr").unwrap_or_default();
    let addr = addr.parse::<BackendAddr>();
    addr.map(|addr| addr.to_string()).map_err(|error| Refusal::new(error.to_string()))
}

/// `PUT slots/forget/{addr}`: moves and locks stop waiting for the proxy with this admin address.
pub(crate) async fn forget(request: HttpRequest, admin: AdminData) -> Response {
    accept_for_slots(&request, &admin, "slots/forget")?;
    let addr = admin_addr(&request)?;
    let forgotten = mover(&admin)?.send(ForgetProxy(addr)).timeout(FILL_TIMEOUT);
    let forgotten = forgotten.await.map_err(|_| Refusal::unfinished(SLOW_DISK))?;
    forgotten.map(|()| reply::ok()).map_err(refused)
}

/// `GET slots/moves`: all moves.
pub(crate) async fn list(request: HttpRequest, admin: AdminData) -> Response {
    check_xauth(&request, &admin)?;
    let dashboard = admin.registration.dashboard();
    Ok(reply::json(&MoverReport { dashboard, ..view::moves(&admin).await? }))
}

/// `PUT slots/move/{id}/pause`, `resume`, `cancel` and `allow-eviction`.
pub(crate) async fn control(request: HttpRequest, admin: AdminData) -> Response {
    accept(&request, &admin, "slots/move/control")?;
    let part = |name| request.match_info().get(name).unwrap_or_default();
    let id = part("id").parse();
    let id = id.map_err(|_| Refusal::new(format!("`{}` is not the id of a move", part("id"))))?;
    let control = match part("control") {
        "pause" => MoveControl::Pause,
        "resume" => MoveControl::Resume,
        "cancel" => MoveControl::Cancel,
        "allow-eviction" => MoveControl::AllowEviction,
        other => {
            let text =
                format!("`{other}` is not one of `pause`, `resume`, `cancel` and `allow-eviction`");
            return Err(Refusal::new(text));
        }
    };
    let controlled = mover(&admin)?.send(ControlMove { id, control }).timeout(FILL_TIMEOUT).await;
    let controlled = controlled.map_err(|_| Refusal::unfinished(SLOW_DISK))?;
    controlled.map(|()| reply::ok()).map_err(refused)
}

pub(crate) fn mover(admin: &Admin) -> Result<&actix::Addr<MoverActor>, Refusal> {
    admin.mover.as_ref().ok_or_else(|| refused(MoverError::NoStateDir))
}

/// Refuses a change of the slots if a dashboard assigns them. The dashboard would undo a move within seconds,
/// and leave the moved keys behind.
pub(crate) fn check_own_slots(admin: &Admin) -> Result<(), Refusal> {
    let text = "a dashboard assigns the slots of this proxy: move them with that dashboard";
    admin.registration.joined().map_or(Ok(()), |_| Err(Refusal::new(text)))
}

#[expect(clippy::needless_pass_by_value, reason = "the signature is that of `map_err`")]
pub(super) fn refused(error: MoverError) -> Refusal {
    match error {
        MoverError::Unsaved(_) => Refusal::unfinished(error.to_string()),
        _ => Refusal::new(error.to_string()),
    }
}
