//! Sends transactions to the shared connections, as [units](crate::message::unit).
//!
//! ```text
//! EXEC ──► MULTI, its requests, EXEC ─┬─ the replies ───────────────────► client
//!                                     └─ READONLY, and nothing follows ─► a dedicated connection (`commands/`)
//! ```
//!
//! Bounds: a session keeps its last unit until the reply arrives. `transaction.rs` limits the size of a unit.

use std::rc::Rc;

use bytes::Bytes;
use command::{Access, Command, FanOutRequest};
use routing::SlotId;
use smallvec::SmallVec;

use super::Request;
use super::batch::Batch;
use super::execution::{EXEC as EXEC_COMMAND, is_exec, run_local};
use super::key_uses::note_transaction;
use super::requests::as_u32;
use super::state::SentUnit;
use crate::backend_conn::DISCARDED;
use crate::message::reply::{Piece, ReplyBatch};
use crate::message::route_batch::RouteRequest;
use crate::message::unit::{EXEC, MULTI, slots_of};
use crate::servers::unit_check::accepts_units;
use crate::session::transaction::Watched;
use crate::session::transaction::executor::Executor;
use crate::session::{SessionActor, key_order};

/// A request that is sent as a unit.
pub(super) struct UnitPlan {
    slot: SlotId,
    /// All slots of the transaction, if it has several.
    slots: Option<Box<FanOutRequest>>,
    /// The bytes of the queued requests.
    pub(super) queued_bytes: u32,
    pub(super) may_be_large: bool,
}

/// Returns a plan if the request is an EXEC that is sent as a unit, and whether the unit must wait for
/// earlier replies.
#[inline(never)]
pub(super) fn plan(session: &mut SessionActor, request: &Request<'_>) -> Option<(UnitPlan, bool)> {
    let client = &session.client;
    let worker = &session.worker;
    if !is_exec(&request.planned.plan) || client.is_muted() || !client.is_allowed() {
        return None;
    }
    let queue = client.transaction.queued()?;
    if queue.executor(&client.watched.borrow(), client.record.tracking.get().is_some())
        != Executor::Shared
    {
        return None;
    }
    let mut keys: SmallVec<&[u8], 4> = queue.keys.names.iter().map(|key| &**key).collect();
    keys.dedup();
    let (slot, slots) =
        worker.with_slots(client.next_database(), |slots| slots_of(&keys, slots))?;
    if (slots.is_some() && !worker.servers.has_one_server.get()) || !accepts_units(worker, slot) {
        return None;
    }
    let queued_bytes = as_u32(queue.requests.len());
    let may_be_large = queue.may_have_large_reply();
    // ORDER: a client may store data in one transaction, and announce it in the next. On different
    // servers, the second could run first, so it waits for the reply to the first.
    let owner = |slot| worker.servers.slot_owners.of(slot);
    let may_overtake = session
        .stages
        .sent_unit
        .as_ref()
        .is_some_and(|last| !session.window.is_empty() && owner(last.slot) != owner(slot));
    let must_wait = may_overtake
        || (worker.servers.is_cluster
            && key_order::must_unit_wait(
                &mut session.stages,
                (worker, &session.window),
                slot,
                &keys,
            ));
    Some((UnitPlan { slot, slots, queued_bytes, may_be_large }, must_wait))
}

/// Sends the transaction of an EXEC that has entered the window.
#[inline(never)]
pub(super) fn send(session: &mut SessionActor, request: &mut Request<'_>, plan: UnitPlan) {
    let Request { ticket, tag, ref planned, .. } = *request;
    let queue = session.client.transaction.take().unwrap_or_default();
    let data = Bytes::from([MULTI, &queue.requests, EXEC].concat());
    note_transaction(
        &session.worker,
        session.client.record.database.get(),
        &Watched::Nothing,
        &queue,
    );
    if plan.may_be_large {
        // The client gets the whole reply or an error, also if the connection is lost within it.
        session.window.plan_whole(ticket);
    }
    // ORDER: earlier requests are sent first.
    session.route(request.batch);
    let routed = RouteRequest {
        ticket,
        start: 0,
        len: as_u32(data.len()),
        slot: plan.slot,
        access: Access::Write,
        is_script: false,
        is_unit: true,
        more_replies: u16::try_from(queue.requests_len + 1).unwrap_or(u16::MAX),
        reply: session.reply_sizes.expected(tag.may_be_large),
        fan_out: plan.slots,
    };
    session.route(&mut Batch { data, requests: SmallVec::from([routed]) });
    let command = planned.command.map(Command::id);
    session.stages.sent_unit =
        Some(Box::new(SentUnit { ticket, command, queue, slot: plan.slot, is_due: false }));
}

/// Removes the reply to the last unit from a batch if the unit has to run again.
#[inline(never)]
pub(in crate::session) fn take_reply(session: &mut SessionActor, batch: &mut ReplyBatch) {
    let (Some(sent), Some(reply)) = (&mut session.stages.sent_unit, batch.replies.last()) else {
        return;
    };
    if reply.ticket != sent.ticket {
        return;
    }
    // Only the migrator sends a unit together with other requests. Otherwise its reply is the only
    // one of the batch, and so begins at the start of the data.
    let is_alone = batch.replies.len() == 1 && reply.piece == Piece::Whole;
    let is_refused =
        batch.data.strip_prefix(DISCARDED).is_some_and(|reason| reason.starts_with(b"READONLY "));
    // ORDER: the unit must not run after a later request, so it is only repeated if it is the last one.
    let is_last = sent.ticket.number().wrapping_add(1) == session.window.next_ticket().number();
    if is_alone && is_refused && is_last {
        sent.is_due = true;
        session.stages.waits_for_replies = true;
        batch.replies.clear();
        batch.data.clear();
    } else {
        session.stages.sent_unit = None;
    }
}

/// Runs a unit that is due on a dedicated connection, after the replies to all earlier requests.
#[inline(never)]
pub(in crate::session) fn run_again(session: &mut SessionActor) {
    let is_alone = session.window.len() == 1;
    let Some(sent) = session.stages.sent_unit.take_if(|sent| sent.is_due && is_alone) else {
        return;
    };
    let SentUnit { ticket, command, queue, .. } = *sent;
    session.client.transaction.restore(queue);
    let worker = Rc::clone(&session.worker);
    worker.with_args(EXEC, |args| run_local(session, EXEC_COMMAND, command, ticket, args));
}
