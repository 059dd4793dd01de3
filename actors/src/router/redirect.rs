//! Requests that a node of a Redis Cluster has redirected.
//!
//! ```text
//! a1 ─► A: MOVED to B ─► B ─► reply        sent at once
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
//! the client are parked until its queue has been removed. The session holds back requests that a node could execute
//! after it has refused an earlier one (`session/key_order.rs`).
//!
//! Bounds: the requests in the queues hold credit of their session.

use std::collections::{HashMap, VecDeque};

use actix::prelude::*;
use bytes::Bytes;

use super::RouterActor;
use super::batch::BatchContext;
use super::routes::BackendIndex;
use crate::backend_conn::{BackendRole, ConnMode, ForwardRequest, Redirection};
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
}

/// A request that waits for its turn.
struct Refused {
    since_ms: u64,
    /// The cluster does not serve its slot.
    is_down: bool,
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

    /// Adds a request. Returns whether it is sent at once.
    fn add(&mut self, batch: &BatchContext, request: ForwardRequest, since_ms: u64) -> bool {
        let queue = self.queues.entry(batch.reply_to.id()).or_insert_with(|| Queue {
            reply_to: batch.reply_to.clone(),
            is_in_flight: false,
            since_ms,
            waiting: VecDeque::new(),
        });
        let is_next = !queue.is_in_flight && queue.waiting.is_empty();
        // A defect that the simulation must find.
        #[cfg(feature = "sim")]
        let is_next =
            is_next || crate::defect::has_defect(crate::defect::Defect::RedirectedTogether);
        if is_next {
            queue.is_in_flight = true;
            queue.since_ms = since_ms;
        } else {
            queue.waiting.push_back(Refused::new(batch, request, since_ms));
        }
        is_next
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
        let queue = self.queues.get_mut(&session).filter(|queue| !queue.is_in_flight)?;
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
        Self { since_ms, is_down: false, mode: batch.mode, frame, request }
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

/// Sends a redirected request to its node, or adds it to the queue of its client.
pub(super) fn redirect(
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
    let redirects = &router.worker.shared.redirects;
    redirects.suspect();
    let is_known = addr.is_some_and(|addr| redirects.nodes().contains(addr));
    let now_ms = router.worker.clock.now_ms();
    if request.redirections == 0 && !router.redirected.add(batch, request, now_ms) {
        return;
    }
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

/// Sends the next request of a client to the node that has its slot now. Fails those that have waited for too
/// long.
fn send_next(router: &mut RouterActor, session: usize) {
    let now_ms = router.worker.clock.now_ms();
    while let Some((reply_to, next)) = router.redirected.next(session) {
        let Refused { since_ms, is_down, mode, frame, request } = next;
        let (limit_ms, failure) = match is_down {
            true => (DOWN_MS_MAX, RequestFailure::ClusterDown),
            false => (REDIRECTED_MS_MAX, RequestFailure::HeldTooLong),
        };
        let mut batch = BatchContext::new(reply_to, mode, frame);
        batch.waiting_since_ms = Some(since_ms);
        if now_ms.saturating_sub(since_ms) <= limit_ms {
            router.retry(&mut batch, ForwardRequest { redirections: 1, ..request });
            return router.finish(batch);
        }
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
        assert!(redirected.add(&batch, request(1), 0));
        assert!(!redirected.add(&batch, request(2), 0));
        redirected.pause(&batch, request(1), false);
        // None is in flight, but others wait.
        assert!(!redirected.add(&batch, request(3), 0));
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
