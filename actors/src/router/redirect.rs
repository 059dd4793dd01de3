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
//! again with the next tick.
//!
//! ORDER: a node refuses the requests for a slot in their order, so the queue has this order, too. New requests of
//! the client are parked until its queue has been removed. The queue starts when the node has answered all requests that the
//! client has sent to it. If it has executed a later one with the same key, the refused one fails
//! (`backend_conn/refused.rs`). The session avoids that where it would be common (`session/key_order.rs`).
//!
//! Bounds: the requests in the queues hold credit of their session.

use std::collections::{HashMap, VecDeque};

use actix::prelude::*;
use bytes::Bytes;

use super::RouterActor;
use super::batch::BatchContext;
use super::routes::BackendIndex;
use crate::backend_conn::fence::FenceToken;
use crate::backend_conn::{
    BackendConnActor, BackendRole, ConnMode, ForwardRequest, Overtaken, PutFence, Redirection,
    Refusal,
};
use crate::client_error::RequestFailure;
use crate::reply::ReplyTo;

/// The most redirections in a row. Then the request waits.
const REDIRECTIONS_MAX: u8 = 5;

/// The time limit for a request that no node accepts, in milliseconds.
pub(super) const REDIRECTED_MS_MAX: u64 = 10_000;

/// The same if the cluster does not serve its slot. During a planned failover, this takes a moment.
const DOWN_MS_MAX: u64 = 2_000;

/// The redirected requests of all clients.
#[derive(Default)]
pub(super) struct Redirected {
    /// By client.
    queues: HashMap<usize, Queue>,
    /// The clients whose next request is sent with the next tick.
    paused: Vec<usize>,
    /// The clients whose queue is removed when the parked requests are sent.
    finished: Vec<usize>,
    /// A message that sends the parked requests has been sent.
    is_release_due: bool,
}

/// The redirected requests of a client.
struct Queue {
    reply_to: ReplyTo,
    is_in_flight: bool,
    /// When the request in flight was redirected for the first time.
    since_ms: u64,
    waiting: VecDeque<Refused>,
    /// The connections that have refused a request and may still have later ones.
    unfinished: Vec<Addr<BackendConnActor>>,
}

/// A request that waits for its turn.
struct Refused {
    since_ms: u64,
    /// The cluster does not serve its slot.
    is_down: bool,
    /// Where it is sent. `None`: to the node in the slot table, because the answer of the node may be outdated.
    redirection: Option<Redirection>,
    overtaken: Overtaken,
    mode: ConnMode,
    frame: Bytes,
    request: ForwardRequest,
}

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

impl Redirected {
    /// Whether no client waits for a redirected request.
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Whether new requests of a client must wait.
    pub(super) fn must_follow(&self, session: usize) -> bool {
        !self.queues.is_empty() && self.queues.contains_key(&session)
    }

    /// Adds a request of a client, and returns its queue.
    fn add(&mut self, reply_to: &ReplyTo, mut refused: Refused) -> &mut Queue {
        let queue = self.queues.entry(reply_to.id()).or_insert_with(|| Queue {
            reply_to: reply_to.clone(),
            is_in_flight: false,
            since_ms: refused.since_ms,
            waiting: VecDeque::new(),
            unfinished: Vec::new(),
        });
        if queue.is_in_flight || !queue.waiting.is_empty() {
            refused.redirection = None;
        }
        queue.waiting.push_back(refused);
        queue
    }

    /// The request in flight of a client waits for the next tick.
    fn pause(&mut self, batch: &BatchContext, request: ForwardRequest, is_down: bool) {
        let session = batch.reply_to.id();
        if let Some(queue) = self.queues.get_mut(&session) {
            let refused = Refused::new(batch, request, queue.since_ms);
            queue.waiting.push_front(Refused { is_down, ..refused });
        }
        self.fail(session);
    }

    /// The request in flight of a client has failed. Its next one is sent with the next tick.
    pub(super) fn fail(&mut self, session: usize) {
        if let Some(queue) = self.queues.get_mut(&session) {
            queue.is_in_flight = false;
            self.paused.push(session);
        }
    }

    /// Takes the next request of a client, which is in flight now. Removes an empty queue.
    fn next(&mut self, session: usize) -> Option<(ReplyTo, Refused)> {
        let queue = self.queues.get_mut(&session)?;
        if queue.is_in_flight || !queue.unfinished.is_empty() {
            return None;
        }
        let Some(next) = queue.waiting.pop_front() else {
            self.queues.remove(&session);
            return None;
        };
        queue.is_in_flight = true;
        queue.since_ms = next.since_ms;
        Some((queue.reply_to.clone(), next))
    }
}

impl Refused {
    fn new(batch: &BatchContext, request: ForwardRequest, since_ms: u64) -> Self {
        let (frame, request) = request.detached(&batch.data, &batch.parts);
        let (redirection, overtaken) = (None, Overtaken::default());
        Self { since_ms, is_down: false, redirection, overtaken, mode: batch.mode, frame, request }
    }

    /// Why it must not be sent again.
    fn failure(&self, now_ms: u64) -> Option<RequestFailure> {
        let waited_ms = now_ms.saturating_sub(self.since_ms);
        if self.overtaken.is_set() {
            Some(RequestFailure::Overtaken)
        } else if self.is_down {
            (waited_ms > DOWN_MS_MAX).then_some(RequestFailure::ClusterDown)
        } else {
            (waited_ms > REDIRECTED_MS_MAX).then_some(RequestFailure::HeldTooLong)
        }
    }
}

/// The redirected request of a client has its reply: its next one can be sent.
#[expect(clippy::disallowed_methods, reason = "BOUND: one message at a time")]
pub(super) fn end(router: &mut RouterActor, session: usize, ctx: &mut Context<RouterActor>) {
    let Some(queue) = router.redirected.queues.get_mut(&session) else { return };
    queue.is_in_flight = false;
    if !queue.waiting.is_empty() || router.parking.is_empty() {
        return send_next(router, session);
    }
    // ORDER: the queue still exists, so new requests do not overtake the parked ones.
    router.redirected.finished.push(session);
    if !std::mem::replace(&mut router.redirected.is_release_due, true) {
        ctx.notify(ReleaseParked);
    }
}

/// Adds a refused request to the queue of its client, or sends it to the next node if it is the one in flight.
#[expect(clippy::disallowed_methods, reason = "BOUND: one fence per client and connection")]
pub(super) fn redirect(
    router: &mut RouterActor,
    batch: &mut BatchContext,
    request: ForwardRequest,
    Refusal { redirection, conn, overtaken }: Refusal,
    ctx: &mut Context<RouterActor>,
) {
    router.worker.shared.redirects.suspect();
    let has_turn = request.redirections > 0;
    // A defect that the simulation must find.
    #[cfg(feature = "sim")]
    let has_turn = has_turn
        || (crate::defect::has_defect(crate::defect::Defect::RedirectedTogether)
            && router.redirected.must_follow(batch.reply_to.id()));
    if has_turn {
        return follow(router, batch, request, &redirection);
    }
    let refused = Refused::new(batch, request, router.worker.clock.now_ms());
    let refused = Refused { redirection: Some(redirection), overtaken, ..refused };
    let queue = router.redirected.add(&batch.reply_to, refused);
    if queue.unfinished.contains(&conn) {
        return;
    }
    // ORDER: new requests of the client are parked from now on, so the fence is behind its last one.
    let (token, resolved) = FenceToken::new();
    conn.do_send(PutFence(token));
    queue.unfinished.push(conn.clone());
    let session = batch.reply_to.id();
    ctx.spawn(resolved.into_actor(router).map(move |_, router, _| {
        if let Some(queue) = router.redirected.queues.get_mut(&session) {
            queue.unfinished.retain(|other| *other != conn);
        }
        send_next(router, session);
    }));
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
    match addr.filter(|_| is_known && request.redirections < REDIRECTIONS_MAX) {
        Some(addr) => {
            let backend = router.backends.index_of(addr, BackendRole::Primary);
            batch.is_asking = is_asking;
            let redirections = request.redirections + 1;
            router.add_pending(backend, ForwardRequest { redirections, ..request });
        }
        None => router.redirected.pause(batch, request, *redirection == Redirection::Down),
    }
}

/// Sends the next request of a client. Fails those that were overtaken or have waited for too long.
fn send_next(router: &mut RouterActor, session: usize) {
    let now_ms = router.worker.clock.now_ms();
    while let Some((reply_to, next)) = router.redirected.next(session) {
        let failure = next.failure(now_ms);
        let Refused { since_ms, redirection, mode, frame, request, .. } = next;
        let mut batch = BatchContext::new(reply_to, mode, frame);
        batch.waiting_since_ms = Some(since_ms);
        let Some(failure) = failure else {
            match redirection {
                Some(redirection) => follow(router, &mut batch, request, &redirection),
                None => router.retry(&mut batch, ForwardRequest { redirections: 1, ..request }),
            }
            return router.finish(batch);
        };
        batch.fail(request.ticket, request.part, failure);
        router.finish(batch);
        if let Some(queue) = router.redirected.queues.get_mut(&session) {
            queue.is_in_flight = false;
        }
    }
}

/// Removes the queues without requests, and sends the parked requests.
fn release(router: &mut RouterActor) {
    for session in std::mem::take(&mut router.redirected.finished) {
        send_next(router, session);
    }
    if !router.parking.is_empty() {
        router.release();
    }
}

/// Sends the requests that wait for the tick, and the parked ones.
pub(super) fn tick(router: &mut RouterActor) {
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

#[cfg(test)]
mod tests {
    use command::Access;
    use routing::SlotId;

    use super::super::RouteRequest;
    use super::*;
    use crate::expected_reply::ExpectedReply;
    use crate::reply::Ticket;
    use crate::reply::testing::no_recipient;

    fn request(number: u32) -> ForwardRequest {
        let request = RouteRequest {
            ticket: Ticket::from_number(number),
            start: 0,
            len: 0,
            slot: SlotId::default(),
            access: Access::Write,
            reply: ExpectedReply::default(),
            fan_out: None,
        };
        request.to_forward()
    }

    #[test]
    fn redirected_requests_of_a_client_are_sent_in_order() {
        let batch = BatchContext::new(no_recipient(), ConnMode::default(), Bytes::new());
        let session = batch.reply_to.id();
        let mut redirected = Redirected::default();
        let refused = |number| Refused::new(&batch, request(number), 0);
        redirected.add(&batch.reply_to, refused(1));
        assert!(redirected.next(session).is_some());
        redirected.add(&batch.reply_to, refused(2));
        redirected.pause(&batch, request(1), false);
        // None is in flight, but others wait.
        redirected.add(&batch.reply_to, refused(3));
        let mut sent = Vec::new();
        while let Some((_, next)) = redirected.next(session) {
            assert!(redirected.next(session).is_none(), "one at a time");
            sent.push(next.request.ticket);
            redirected.fail(session);
        }
        assert_eq!(sent, [1, 2, 3].map(Ticket::from_number));
        assert!(!redirected.must_follow(session));
    }
}
