//! Routes for locks of slots that several proxies hold together. Other proxies send these requests.
//!
//! `routing::slot_lock` describes the protocol. A response contains the state of the lock, which is on disk
//! by then.
//!
//! Bounds: those of `commands.rs`; [`ID_BYTES_MAX`]; `mover::PROXIES_MAX` participants.

use std::collections::BTreeSet;

use actix_web::web::Payload;
use actix_web::{HttpRequest, web};
use actors::topology::ChangeLock;
use admin_api::moves::LockForm;
use admin_api::slots;
use mover::{EndLock, PROXIES_MAX, PrepareLock, RenewLock};
use routing::slot_lock::LockOrder;
use routing::{KeySpace, LockChange};

use crate::proxy::admin::{ACTOR_TIMEOUT, Admin, no_result, not_filled};
use crate::proxy::commands::{FILL_TIMEOUT, accept_for_slots};
use crate::proxy::moves::mover;
use crate::shared::body::read_json;
use crate::shared::reply;
use crate::shared::reply::{Refusal, Response};
use crate::shared::security::{check_fleet_proof, check_xauth};

/// The maximum length of the id of a lock.
const ID_BYTES_MAX: usize = 256;

type AdminData = web::Data<Admin>;

/// `PUT slots/lock/{order}`: changes a lock.
pub(crate) async fn change(request: HttpRequest, admin: AdminData, body: Payload) -> Response {
    accept_for_slots(&request, &admin, "slots/lock")?;
    crate::proxy::placement::check_sender(&request, &admin)?;
    let name = request.match_info().get("order").unwrap_or_default();
    let unknown = || Refusal::new(format!("unknown lock request `{name}`"));
    let order = LockOrder::of_name(name).ok_or_else(unknown)?;
    let lock: LockForm = read_json(&request, body).await?;
    // This proxy will send xauths to the addresses of the participants, so the caller has to prove
    // that it has the password.
    check_fleet_proof(&request, &admin, &lock.participants)?;
    let change = parse_change(order, &lock, admin.shared.commands.key_space())?;
    // The subscriptions of clients must exist on the targets before these get the slots.
    if order == LockOrder::Lock {
        let targets = change.migrating.iter().filter_map(|(_, slot)| slot.primary.clone());
        admin.workers.subscribe_on(Vec::from_iter(BTreeSet::from_iter(targets)), &admin.log).await;
    }
    let mover = mover(&admin)?;
    let id = lock.id.clone();
    // The lease of a new lock starts before the slots are locked. The lease ends the lock if the owner
    // disappears now.
    let prepared = mover.send(PrepareLock { order, lock }).timeout(ACTOR_TIMEOUT).await;
    prepared.map_err(no_result)?.map_err(|error| Refusal::new(error.to_string()))?;
    let changed =
        admin.topology.send(ChangeLock { change, refuses_cycle: true }).timeout(FILL_TIMEOUT).await;
    let changed =
        changed.map_err(|_| Refusal::unfinished("timed out because of other slot updates"))?;
    let state = changed.map_err(|error| not_filled(&error))?.lock;
    if !state.holds_requests() {
        // The lock has ended, so its lease is not needed any more. If this message fails, the lease
        // expires by itself.
        let _ = mover.send(EndLock(id)).timeout(ACTOR_TIMEOUT).await;
    }
    Ok(reply::json(&state.name()))
}

/// `PUT slots/lease/{id}`: renews the lease of a lock. Not logged, because it is frequent.
pub(crate) async fn renew(request: HttpRequest, admin: AdminData) -> Response {
    check_xauth(&request, &admin)?;
    let id = request.match_info().get("id").unwrap_or_default().to_owned();
    mover(&admin)?.send(RenewLock(id)).timeout(ACTOR_TIMEOUT).await.map_err(no_result)?;
    Ok(reply::ok())
}

fn parse_change(
    order: LockOrder,
    lock: &LockForm,
    key_space: KeySpace,
) -> Result<LockChange, Refusal> {
    let migrating = slots::assignments(&lock.slots, key_space);
    let migrating = migrating.map_err(|error| Refusal::new(error.to_string()))?;
    let has_valid_id = (1..=ID_BYTES_MAX).contains(&lock.id.len());
    let has_valid_participants =
        lock.participants.len() <= PROXIES_MAX && lock.own_index < lock.participants.len();
    if migrating.is_empty() || !has_valid_id || !has_valid_participants {
        return Err(Refusal::new(
            "body: the lock has no slots, an invalid id or invalid participants",
        ));
    }
    let copied_from =
        lock.copied_from.as_deref().map(str::parse::<routing::BackendAddr>).transpose();
    Ok(LockChange {
        order,
        id: lock.id.clone(),
        participants: lock.participants.clone(),
        own_index: lock.own_index,
        sequence: lock.sequence,
        migrating,
        copied_from: copied_from.map_err(|error| Refusal::new(format!("body: {error}")))?,
    })
}
