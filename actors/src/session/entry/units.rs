//! Sends transactions and blocking commands to the shared connections, as a [`Unit`].
//!
//! ```text
//! EXEC ──► MULTI, its requests, EXEC ─┬─ the replies ────────────────► client
//!                                     └─ READONLY, and nothing follows ─┐
//! BLPOP ─► MULTI, BLPOP, EXEC ────────┬─ an element ─────────────────► client
//!                                     └─ nothing, or an error ──────────┴─► a connection of its own (`commands/`)
//! ```
//!
//! Later requests wait for the reply to a blocking command, but not for that to a transaction.
//!
//! Bounds: a session keeps its last unit until the reply arrives. `transaction.rs` limits its size.

use std::rc::Rc;
use std::task::{Context, Waker};

use bytes::Bytes;
use command::{Access, Command, FanOutRequest, LocalCommand, Merge, Plan};
use routing::SlotId;
use smallvec::SmallVec;

use super::Request;
use super::batch::Batch;
use super::execution::{EXEC as EXEC_COMMAND, run_local};
use super::requests::as_u32;
use super::state::SentUnit;
use super::unclaimed::{is_recoverable, put_back};
use crate::backend_conn::DISCARDED;
use crate::message::client_error::{CloseReason, RequestFailure};
use crate::message::reply::{Piece, ReplyBatch, Ticket};
use crate::message::route_batch::RouteRequest;
use crate::message::unit::{EXEC, MULTI, Unit, slots_of};
use crate::servers::Servers;
use crate::servers::busy_servers::LATE_MS;
use crate::servers::unit_check::accepts_units;
use crate::session::closing::interrupt;
use crate::session::commands::{OnDisconnect, note_transaction_keys};
use crate::session::interruption::Cause;
use crate::session::transaction::{Queue, Watched};
use crate::session::{Phase, SessionActor, hot_keys, key_order};

/// A request that is sent as a unit.
pub(super) struct UnitPlan {
    unit: Unit,
    slot: SlotId,
    /// All its slots, if it has several.
    slots: Option<Box<FanOutRequest>>,
    /// The bytes of its queued requests.
    pub(super) queued_bytes: u32,
    pub(super) may_be_large: bool,
}

/// Decides whether EXEC or a blocking command is sent as a unit, and whether that must wait for earlier replies.
#[inline(never)]
pub(super) fn plan(session: &mut SessionActor, request: &Request<'_>) -> Option<(UnitPlan, bool)> {
    let (client, worker) = (&session.client, &session.worker);
    if client.is_muted() || client.record.tracking.get().is_some() || !client.is_allowed() {
        return None;
    }
    let (unit, queue) = match request.planned.plan {
        Plan::Local(LocalCommand::Blocking)
            if is_recoverable(request.planned.command?, &request.args) =>
        {
            (Unit::Probe, None)
        }
        Plan::Local(EXEC_COMMAND) if matches!(*client.watched.borrow(), Watched::Nothing) => {
            (Unit::Transaction, Some(client.transaction.queued().filter(|it| it.is_ordinary())?))
        }
        _ => return None,
    };
    let mut keys: SmallVec<[&[u8]; 4]> = match queue {
        Some(queue) => queue.keys.names.iter().map(|key| &**key).collect(),
        None => request.commands.request_keys(&request.args),
    };
    keys.dedup();
    let (slot, slots) =
        worker.with_slots(client.next_database(), |slots| slots_of(&keys, slots))?;
    if (slots.is_some() && !worker.servers.has_one_server.get()) || !accepts_units(worker, slot) {
        return None;
    }
    let queued_bytes = as_u32(queue.map_or(0, |queue| queue.requests.len()));
    let may_be_large = queue.is_none_or(Queue::may_have_large_reply);
    // An element must not wait for the reply of another server, because the client may leave meanwhile.
    let unsent = &request.batch.requests;
    let is_before =
        |it: &RouteRequest| it.slot == slot && it.access == Access::Write && it.fan_out.is_none();
    let must_wait = (unit == Unit::Probe
        && !(session.window.len() == unsent.len() && unsent.iter().all(is_before)))
        || (worker.servers.is_cluster
            && key_order::must_unit_wait(
                &mut session.stages,
                (worker, &session.window),
                slot,
                &keys,
            ));
    Some((UnitPlan { unit, slot, slots, queued_bytes, may_be_large }, must_wait))
}

/// Sends a request that has entered the window.
#[inline(never)]
pub(super) fn send(session: &mut SessionActor, request: &mut Request<'_>, plan: UnitPlan) {
    let Request { ticket, tag, ref args, ref planned, .. } = *request;
    let given = request.data.get(request.sent.clone()).unwrap_or_default();
    let queue = session.client.transaction.take();
    let data = Bytes::from([MULTI, queue.as_ref().map_or(given, |it| &it.requests), EXEC].concat());
    let frame = if let Some(queue) = &queue {
        note_transaction_keys(&session.worker, &session.client, &Watched::Nothing, queue);
        if plan.may_be_large {
            // The client gets the whole reply or an error, also if the connection is lost within it.
            session.window.plan_merge(ticket, Merge::of_one());
        }
        Bytes::from_static(EXEC)
    } else {
        let blocking = (LocalCommand::Blocking, planned.command);
        hot_keys::count_local(session, blocking, args, ticket, as_u32(given.len()));
        // A client that is closed still receives the element.
        session.client.blocking.get_or_insert_default();
        session.stages.waits_for_replies = true;
        session.stages.joins_replies = true;
        data.slice(MULTI.len()..data.len() - EXEC.len())
    };
    // ORDER: earlier requests are sent first.
    session.route(request.batch);
    let queued = queue.as_ref().map_or(1, |queue| queue.requests_len);
    let routed = RouteRequest {
        ticket,
        start: 0,
        len: as_u32(data.len()),
        slot: plan.slot,
        access: Access::Write,
        is_script: false,
        unit: Some(plan.unit),
        more_replies: u16::try_from(queued + 1).unwrap_or(u16::MAX),
        reply: session.reply_sizes.expected(tag.may_be_large),
        fan_out: plan.slots,
    };
    session.route(&mut Batch { data, requests: SmallVec::from_buf([routed]) });
    let command = planned.command.map(Command::id);
    session.stages.sent_unit =
        Some(Box::new(SentUnit { ticket, command, frame, queue, is_due: false, unclaimed: None }));
}

/// Removes the reply to the last unit from a batch if the unit has to run again.
#[inline(never)]
pub(in crate::session) fn take_reply(session: &mut SessionActor, batch: &mut ReplyBatch) {
    let (Some(sent), Some(reply)) = (&session.stages.sent_unit, batch.replies.last()) else {
        return;
    };
    if reply.ticket != sent.ticket {
        return;
    }
    // Only the migrator sends a unit together with other requests, and never a probe.
    let is_alone = batch.replies.len() == 1 && reply.piece == Piece::Whole;
    let has_no_effect = match sent.queue {
        Some(_) => {
            batch.data.strip_prefix(DISCARDED).is_some_and(|it| it.starts_with(b"READONLY "))
        }
        None => matches!(&batch.data[..], b"*-1\r\n" | b"$-1\r\n" | b"_\r\n" | [b'-', ..]),
    };
    let is_probe = sent.queue.is_none();
    if (is_probe && take_unclaimed(session, batch)) || end(session, has_no_effect && is_alone) {
        batch.replies.clear();
        batch.data.clear();
    }
}

/// Takes a piece of the reply to a probe if it is late, and the client has left meanwhile.
fn take_unclaimed(session: &mut SessionActor, batch: &ReplyBatch) -> bool {
    let waited_us =
        u64::from(batch.stamps.read_us.wrapping_sub(session.window.oldest_entered_us()));
    // The pump registers its task again before it waits for the socket.
    let has_left = waited_us >= 1000 * LATE_MS
        && session.read_ahead(&mut Context::from_waker(Waker::noop())).is_err();
    let Some(sent) =
        session.stages.sent_unit.as_mut().filter(|it| has_left || it.unclaimed.is_some())
    else {
        return false;
    };
    let reply = sent.unclaimed.get_or_insert_default();
    reply.extend_from_slice(&batch.data);
    if batch.replies.last().is_some_and(|last| last.piece != Piece::More) {
        let (ticket, command, reply) = (sent.ticket, sent.command, std::mem::take(reply));
        let servers = Servers::new(&session.worker, &session.links.router, session.client.mode());
        let returned = Box::pin(async move {
            let command = command.and_then(|id| servers.worker().commands.get(id));
            put_back(&servers, command.map_or("", Command::name), &reply).await;
            Vec::new()
        });
        session.stages.sent_unit = None;
        session.reply_later(ticket, returned, OnDisconnect::Finish, Vec::new());
        session.drain(CloseReason::ByClient);
    }
    true
}

/// Whether a request that has failed runs again.
pub(in crate::session) fn take_failure(
    session: &mut SessionActor,
    ticket: Ticket,
    failure: RequestFailure,
) -> bool {
    use RequestFailure::{BackendGarbled, BackendLost, BackendTimeout, NoReply};
    let is_unsent = !matches!(failure, BackendLost | BackendTimeout | BackendGarbled | NoReply);
    session.stages.sent_unit.as_ref().is_some_and(|sent| sent.ticket == ticket)
        && end(session, is_unsent && session.stages.is_probing())
}

/// The last unit has its result. Returns whether it runs again: only if that keeps the order of the requests.
fn end(session: &mut SessionActor, has_no_effect: bool) -> bool {
    let next = session.window.next_ticket().number();
    let is_last = |sent: &SentUnit| sent.ticket.number().wrapping_add(1) == next;
    match &mut session.stages.sent_unit {
        Some(sent) if has_no_effect && is_last(sent) => {
            (sent.is_due, session.stages.waits_for_replies) = (true, true);
            session.stages.joins_replies = false;
            true
        }
        sent => {
            *sent = None;
            false
        }
    }
}

/// Runs a unit that is due on a connection of its own, after the replies to all earlier requests.
#[inline(never)]
pub(in crate::session) fn run_again(session: &mut SessionActor) {
    let is_alone = session.window.len() == 1;
    let Some(sent) = session.stages.sent_unit.take_if(|sent| sent.is_due && is_alone) else {
        return;
    };
    let SentUnit { ticket, command, frame, queue, .. } = *sent;
    let local = if queue.is_some() { EXEC_COMMAND } else { LocalCommand::Blocking };
    session.client.transaction.restore(queue);
    let worker = Rc::clone(&session.worker);
    worker.with_args(&frame, |args| run_local(session, local, command, ticket, args));
    // The client may have to leave by now.
    match session.phase {
        Phase::Open => {}
        Phase::Leaving => _ = interrupt(session, Cause::HandOver),
        _ => _ = interrupt(session, Cause::Close),
    }
}

/// Whether the replies in the output wait for those to the rest of a pipeline with blocking commands.
#[inline(never)]
pub(in crate::session) fn are_replies_missing(session: &mut SessionActor) -> bool {
    let has_more = !session.window.is_empty() || !session.input.stalled.is_empty();
    session.stages.joins_replies = has_more && !session.client.record.runs_alone.get();
    session.stages.joins_replies
}
