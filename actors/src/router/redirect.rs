//! Requests that a node of a Redis Cluster has redirected.
//!
//! ```text
//! a1 ─► A: MOVED to B ─► B ─► reply        waits until A has answered a2
//! a2 ─► A: MOVED to B ─► queue ──────► B   waits for the reply to a1
//! a3 ─► parked ──────────────────────► B   has arrived later: waits for the replies to a1 and a2
//! ```
//!
//! The request is sent to the node that the reply names. The slot table changes later, when the cluster has been
//! queried. Nodes can disagree for a moment about a slot, so a client has only one redirected request in flight:
//! otherwise a node could refuse the first one and execute the second one. A request that no node accepts is sent
//! again with the next tick, or is split (`by_key`).
//!
//! When the slot table has new primaries for all requests of a queue, they are sent at once, like new requests.
//!
//! ORDER: a node refuses the requests for a slot in their order, so the queue has this order, too. New
//! requests of the client are parked until its queue has been removed. The queue starts when the node has
//! answered all requests that the client has sent to it. If the node has executed a later request with the
//! same key, the refused request fails (`backend_conn/refused.rs`). The session avoids that where it would be
//! common (`session/key_order.rs`).
//!
//! Bounds: the requests in the queues hold credit of their session.

mod by_key;
mod queues;
mod scripts;

use actix::prelude::*;
use bytes::Bytes;
use routing::{BackendAddr, SlotId};

use super::RouterActor;
use super::batch::BatchContext;
use super::routes::{BackendIndex, SlotRoute};
use crate::backend_conn::fence::FenceToken;
use crate::backend_conn::{BackendRole, ForwardRequest, PutFence, Redirection, Refusal};
use crate::message::client_error::RequestFailure;
use crate::message::reply::{Piece, Reply, ReplyBatch, ReplySpan, ReplyTo};
use crate::stats::slow_log::Stamps;
use crate::tracking::Selection;
use crate::worker::Worker;
pub(super) use queues::{REDIRECTED_MS_MAX, Redirected};
use queues::{Refused, Sent};

/// The most redirections in a row. Then the request waits.
const REDIRECTIONS_MAX: u8 = 5;

/// Sends the parked requests. One message for all replies that have arrived.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ReleaseParked;

impl Handler<ReleaseParked> for RouterActor {
    type Result = ();

    fn handle(&mut self, _: ReleaseParked, _ctx: &mut Self::Context) {
        self.redirected.is_release_due = false;
        release(self);
    }
}

/// Ends the request in flight of a client, which has got its reply, and sends the client's next
/// redirected request.
pub(super) fn end(router: &mut RouterActor, session: usize) {
    let Some(queue) = router.redirected.queues.get_mut(&session) else { return };
    if let Some(sent) = queue.in_flight.take() {
        invalidate_untracked(&router.worker, &sent);
    }
    if !queue.has_expired {
        queue.progress_ms = router.worker.clock.now_ms();
    }
    send_next(router, session);
}

/// Removes a queue without requests: at once if nothing is parked, otherwise with the next
/// [`ReleaseParked`].
#[expect(clippy::disallowed_methods, reason = "BOUND: one message at a time")]
fn finish(router: &mut RouterActor, session: usize) {
    // A defect that the simulation must find.
    #[cfg(feature = "sim")]
    if crate::defect::has_defect(crate::defect::Defect::ParkedIsOvertaken) {
        return router.redirected.remove_finished(session);
    }
    if router.parking.is_empty() {
        return router.redirected.remove_finished(session);
    }
    // ORDER: the queue still exists, so new requests do not overtake the parked ones.
    router.redirected.finished.push(session);
    if !std::mem::replace(&mut router.redirected.is_release_due, true)
        && let Some(me) = &router.me
    {
        me.do_send(ReleaseParked);
    }
}

/// CLIENT CACHING YES is not repeated with a request, because a node accepts either that or ASKING before it. So the client must
/// not keep the reply in its cache.
fn invalidate_untracked(worker: &Worker, sent: &Sent) {
    let client = sent.mode.tracking.and_then(|id| worker.tracking.get(id));
    let Some(client) = client.filter(|client| client.options().selection == Selection::OptIn)
    else {
        return;
    };
    let keys: Option<Vec<Box<[u8]>>> = worker.with_args(&sent.frame, |args| {
        worker.commands.request_keys(args).into_iter().map(Box::from).collect()
    });
    client.invalidate_keys(&keys.unwrap_or_default());
}

/// Adds a refused request to the queue of its client.
#[expect(clippy::disallowed_methods, reason = "BOUND: one fence per client and connection")]
pub(super) fn redirect(
    router: &mut RouterActor,
    batch: &mut BatchContext,
    request: ForwardRequest,
    Refusal { redirection, conn, overtaken, script_error, transaction_error }: Refusal,
    ctx: &mut Context<RouterActor>,
) {
    router.worker.shared.redirects.suspect();
    let session = batch.reply_to.id();
    let is_first = request.redirections == 0;
    // A defect that the simulation must find.
    #[cfg(feature = "sim")]
    if crate::defect::has_defect(crate::defect::Defect::RedirectedTogether)
        && router.redirected.must_follow(session)
    {
        return follow(router, batch, request, &redirection);
    }
    let mut refused = Refused {
        redirection: Some(redirection),
        owner: owner(router, request.slot).cloned(),
        overtaken,
        transaction_error,
        ..Refused::new(batch, request, router.worker.clock.now_ms())
    };
    let checks = usize::from(script_error.is_some());
    if let Some(error) = script_error {
        scripts::check(router, session, &mut refused, error, ctx);
    }
    let queue = router.redirected.add(&batch.reply_to, refused);
    queue.checks += checks;
    if !is_first || queue.unfinished.contains(&conn) {
        return send_next(router, session);
    }
    // ORDER: new requests of the client are parked from now on, so the fence is behind its last one.
    let (token, resolved) = FenceToken::new();
    conn.do_send(PutFence(token));
    queue.unfinished.push(conn.clone());
    ctx.spawn(resolved.into_actor(router).map(move |_, router, _| {
        if let Some(queue) = router.redirected.queues.get_mut(&session) {
            queue.unfinished.retain(|other| *other != conn);
        }
        send_next(router, session);
    }));
}

fn owner(router: &RouterActor, slot: SlotId) -> Option<&BackendAddr> {
    router.table.assignment(slot).primary.as_ref()
}

/// Sends the request in flight of a client to the node that a redirection names, or lets it wait for the next tick.
fn follow(
    router: &mut RouterActor,
    batch: &mut BatchContext,
    request: ForwardRequest,
    redirection: &Redirection,
) {
    let (addr, is_asking) = match redirection {
        Redirection::Moved(addr) => (Some(addr), false),
        Redirection::Ask(addr) => (Some(addr), true),
        Redirection::Later | Redirection::Down => (None, false),
    };
    let is_known = addr.is_some_and(|addr| router.worker.shared.redirects.nodes().contains(addr));
    if is_known
        && request.redirections < REDIRECTIONS_MAX
        && let Some(addr) = addr
    {
        let backend = router.backends.index_of(addr, BackendRole::Primary);
        batch.is_asking = is_asking;
        let redirections = request.redirections + 1;
        return router.add_pending(backend, ForwardRequest { redirections, ..request });
    }
    let refused = Refused {
        is_down: *redirection == Redirection::Down,
        owner: owner(router, request.slot).cloned(),
        ..Refused::new(batch, request, router.worker.clock.now_ms())
    };
    let session = batch.reply_to.id();
    if let Some(queue) = router.redirected.queues.get_mut(&session) {
        queue.put_back(refused);
    }
    router.redirected.fail(session);
}

/// Sends the next request of a client, or all of them if their slots have moved.
fn send_next(router: &mut RouterActor, session: usize) {
    let now_ms = router.worker.clock.now_ms();
    let Some(queue) = router.redirected.ready(session) else { return };
    let table = &router.table;
    let routes = &router.routes;
    let has_moved = |refused: &Refused| {
        let slot = refused.request.slot;
        // Requests of a client with tracking are sent one by one, because only then does `end` call
        // `invalidate_untracked` for each of them.
        refused.mode.tracking.is_none()
            && matches!(routes.of_slot(slot), SlotRoute::Backends(_))
            && table.assignment(slot).primary != refused.owner
    };
    let have_new_primaries = queue.has_moved(now_ms, has_moved);
    let reply_to = queue.reply_to.clone();
    let progress_ms = queue.progress_ms;
    while let Some(next) =
        router.redirected.ready(session).and_then(|queue| queue.waiting.pop_front())
    {
        if scripts::pass_on(&router.worker, &next, &reply_to) {
            continue;
        }
        let mut batch = batch_of(&reply_to, &next, progress_ms);
        if let Some(failure) = next.failure(progress_ms, now_ms) {
            if let Some(queue) = router.redirected.ready(session) {
                queue.has_expired |= failure != RequestFailure::Overtaken;
            }
            batch.fail(next.request.ticket, next.request.part, failure);
        } else if have_new_primaries {
            router.retry(&mut batch, ForwardRequest { redirections: 0, ..next.request });
        } else {
            return send_alone(router, batch, next);
        }
        router.finish(batch);
    }
    finish(router, session);
}

fn batch_of(reply_to: &ReplyTo, refused: &Refused, progress_ms: u64) -> BatchContext {
    let mut batch = BatchContext::new(reply_to.clone(), refused.mode, refused.frame.clone());
    batch.waiting_since_ms = Some(refused.since_ms.max(progress_ms));
    batch
}

/// Sends one request. The other requests of its client wait for its reply.
fn send_alone(router: &mut RouterActor, mut batch: BatchContext, refused: Refused) {
    let is_split = refused.redirection == Some(Redirection::Later)
        && by_key::send(router, &batch.reply_to, &refused);
    let Refused { since_ms, redirection, mode, frame, request, .. } = refused;
    if let Some(queue) = router.redirected.queues.get_mut(&batch.reply_to.id()) {
        queue.in_flight = Some(Sent { since_ms, mode, frame });
    }
    match redirection {
        _ if is_split => {}
        Some(redirection) => follow(router, &mut batch, request, &redirection),
        // A count above 0 marks the request as the one in flight of its queue.
        None => router.retry(&mut batch, ForwardRequest { redirections: 1, ..request }),
    }
    router.finish(batch);
}

/// Sends an encoded reply to a refused request, or to a part of it.
fn send_reply(worker: &Worker, reply_to: &ReplyTo, request: &ForwardRequest, data: Bytes) {
    let ticket = request.ticket;
    let part = request.part;
    let len = u32::try_from(data.len()).unwrap_or(u32::MAX);
    let replies = smallvec::SmallVec::from([ReplySpan { ticket, part, piece: Piece::Whole, len }]);
    let stamps = Stamps::unsent(worker.clock.now_us());
    reply_to.send(Reply::Batch(ReplyBatch { data, replies, stamps }));
}

/// Removes the queues without requests, and sends the parked requests.
fn release(router: &mut RouterActor) {
    for session in std::mem::take(&mut router.redirected.finished) {
        router.redirected.remove_finished(session);
    }
    if !router.parking.is_empty() {
        router.release();
    }
}

/// Sends the requests that wait for the tick, and the parked ones.
pub(super) fn tick(router: &mut RouterActor) {
    let now_ms = router.worker.clock.now_ms();
    router.redirected.stalled.retain(|_, split_ms| now_ms < *split_ms + by_key::STALLED_MS);
    for session in std::mem::take(&mut router.redirected.paused) {
        send_next(router, session);
    }
    release(router);
}

/// The backends that may have redirected requests in flight although they have no slots yet.
pub(super) fn redirect_targets(router: &RouterActor) -> Vec<BackendIndex> {
    let nodes = router.worker.shared.redirects.nodes();
    nodes.iter().filter_map(|addr| router.backends.find(addr)).collect()
}
