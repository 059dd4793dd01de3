//! The refused requests of each client, in their order.
//!
//! Pure. Bounds: the requests hold credit of their session.

use std::cell::OnceCell;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use actix::Addr;
use bytes::Bytes;
use routing::{BackendAddr, SlotId};

use crate::backend_conn::{BackendConnActor, ConnMode, ForwardRequest, Overtaken, Redirection};
use crate::message::client_error::RequestFailure;
use crate::message::reply::ReplyTo;
use crate::router::batch::BatchContext;

/// The time limit for a request that no node accepts, in milliseconds.
pub(in crate::router) const REDIRECTED_MS_MAX: u64 = 10_000;

/// The time limit for a request whose slot the cluster does not serve, in milliseconds. During a
/// planned failover, a slot is not served for a moment.
const DOWN_MS_MAX: u64 = 2_000;

/// How often a queue is compared with the slot table, in milliseconds.
const COMPARED_MS: u64 = 20;

/// The redirected requests of all clients.
#[derive(Default)]
pub(in crate::router) struct Redirected {
    /// The queue of each client that has redirected requests.
    pub(super) queues: HashMap<usize, Queue>,
    /// The clients whose next request is sent with the next tick.
    pub(super) paused: Vec<usize>,
    /// The clients whose queue is removed when the parked requests are sent.
    pub(super) finished: Vec<usize>,
    /// The slots whose requests are split by key at once, each with the time of the last split.
    pub(super) stalled: HashMap<SlotId, u64>,
    /// A message that sends the parked requests has been sent.
    pub(super) is_release_due: bool,
}

/// The redirected requests of a client.
pub(super) struct Queue {
    pub(super) reply_to: ReplyTo,
    pub(super) in_flight: Option<Sent>,
    pub(super) waiting: VecDeque<Refused>,
    /// The connections that have refused a request and may still have later requests of the client
    /// in flight. The queue waits for them, because they may refuse these, too.
    pub(super) unfinished: Vec<Addr<BackendConnActor>>,
    /// The number of scripts whose refusal is being checked.
    pub(super) checks: usize,
    /// When a request last got its reply. The time limits of the other requests restart at that moment.
    pub(super) progress_ms: u64,
    /// A request has reached its time limit. The time limits of the other requests then do not restart, so
    /// that they do not add up.
    pub(super) has_expired: bool,
    /// The time of the next comparison with the slot table.
    compare_ms: u64,
}

/// The request in flight of a client.
pub(super) struct Sent {
    /// When the request was refused for the first time.
    pub(super) since_ms: u64,
    pub(super) mode: ConnMode,
    pub(super) frame: Bytes,
}

/// A request that waits for its turn.
pub(super) struct Refused {
    pub(super) since_ms: u64,
    /// The cluster does not serve the slot of the request.
    pub(super) is_down: bool,
    /// Where the request is sent. `None`: to the node in the slot table, because the answer of the node may
    /// be outdated.
    pub(super) redirection: Option<Redirection>,
    /// The primary that the table had for the slot when the request was refused.
    pub(super) owner: Option<BackendAddr>,
    pub(super) overtaken: Overtaken,
    /// Only a script has this cell. It is set if the script must not be sent again.
    pub(super) script: Option<Rc<OnceCell<ScriptOutcome>>>,
    /// Set if the node has only refused the transaction around this script. The client gets this error if the
    /// script is overtaken.
    pub(super) transaction_error: Option<Bytes>,
    pub(super) mode: ConnMode,
    pub(super) frame: Bytes,
    pub(super) request: ForwardRequest,
}

/// What has happened to a script whose reply looks like a refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ScriptOutcome {
    /// The client gets this error, which the script or the node has returned.
    Returned(Bytes),
    /// The script may have run.
    Unknown,
}

impl Redirected {
    /// Whether no client waits for a redirected request.
    pub(in crate::router) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Whether new requests of a client must wait.
    pub(in crate::router) fn must_follow(&self, session: usize) -> bool {
        !self.queues.is_empty() && self.queues.contains_key(&session)
    }

    /// When a redirected request of a client last got its reply; 0 if it has none.
    pub(in crate::router) fn progress_ms(&self, session: usize) -> u64 {
        self.queues.get(&session).map_or(0, |queue| queue.progress_ms)
    }

    /// Adds a request of a client, and returns its queue. The request in flight stays the first one.
    pub(super) fn add(&mut self, reply_to: &ReplyTo, mut refused: Refused) -> &mut Queue {
        let queue = self.queues.entry(reply_to.id()).or_insert_with(|| Queue {
            reply_to: reply_to.clone(),
            in_flight: None,
            waiting: VecDeque::new(),
            unfinished: Vec::new(),
            checks: 0,
            progress_ms: 0,
            has_expired: false,
            compare_ms: 0,
        });
        if refused.request.redirections > 0 {
            queue.put_back(refused);
            return queue;
        }
        // The request has to wait for others, and the node's answer may be outdated by then.
        if queue.in_flight.is_some() || !queue.waiting.is_empty() {
            refused.redirection = None;
        }
        queue.waiting.push_back(refused);
        queue
    }

    /// Notes that the request in flight of a client has failed. The next request of the client is sent with
    /// the next tick.
    pub(in crate::router) fn fail(&mut self, session: usize) {
        if let Some(queue) = self.queues.get_mut(&session) {
            queue.in_flight = None;
            self.paused.push(session);
        }
    }

    /// The queue of a client, if its next request can be sent.
    pub(super) fn ready(&mut self, session: usize) -> Option<&mut Queue> {
        let queue = self.queues.get_mut(&session)?;
        (queue.in_flight.is_none() && queue.unfinished.is_empty() && queue.checks == 0)
            .then_some(queue)
    }

    /// Removes the queue of a client, unless it has got new requests. The caller sends its parked requests before any new ones.
    pub(super) fn remove_finished(&mut self, session: usize) {
        if self.ready(session).is_some_and(|queue| queue.waiting.is_empty()) {
            self.queues.remove(&session);
        }
    }
}

impl Queue {
    /// Puts the request in flight back at the front of the queue, after it was refused again.
    pub(super) fn put_back(&mut self, refused: Refused) {
        let since_ms = self.in_flight.take().map_or(refused.since_ms, |sent| sent.since_ms);
        self.waiting.push_front(Refused { since_ms, ..refused });
    }

    /// Whether the slots of all requests have got another primary since they were refused. The
    /// comparison visits the whole queue, so it is made at most every [`COMPARED_MS`]; in between,
    /// the result is false.
    pub(super) fn has_moved(&mut self, now_ms: u64, has_moved: impl Fn(&Refused) -> bool) -> bool {
        if now_ms < self.compare_ms {
            return false;
        }
        self.compare_ms = now_ms + COMPARED_MS;
        self.waiting.iter().all(has_moved)
    }
}

impl Refused {
    pub(super) fn new(batch: &BatchContext, request: ForwardRequest, since_ms: u64) -> Self {
        let (frame, request) = request.detached(&batch.data, &batch.parts);
        Self {
            since_ms,
            is_down: false,
            redirection: None,
            owner: None,
            overtaken: Overtaken::default(),
            script: None,
            transaction_error: None,
            mode: batch.mode,
            frame,
            request,
        }
    }

    /// Why the request must not be sent again; `None` if it may be.
    pub(super) fn failure(&self, progress_ms: u64, now_ms: u64) -> Option<RequestFailure> {
        let waited_ms = now_ms.saturating_sub(self.since_ms.max(progress_ms));
        if self.overtaken.is_set() {
            Some(RequestFailure::Overtaken)
        } else if self.is_down {
            (waited_ms > DOWN_MS_MAX).then_some(RequestFailure::ClusterDown)
        } else {
            (waited_ms > REDIRECTED_MS_MAX).then_some(RequestFailure::HeldTooLong)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::reply::Ticket;
    use crate::message::reply::testing::no_recipient;

    fn refused(batch: &BatchContext, number: u32, redirections: u8, since_ms: u64) -> Refused {
        let request = ForwardRequest::for_backend(Ticket::from_number(number), 0);
        Refused::new(batch, ForwardRequest { redirections, ..request }, since_ms)
    }

    fn batch() -> BatchContext {
        BatchContext::new(no_recipient(), ConnMode::default(), Bytes::new())
    }

    #[test]
    fn redirected_requests_of_a_client_are_sent_in_order() {
        let (batch, mut redirected) = (batch(), Redirected::default());
        let session = batch.reply_to.id();
        let queue = redirected.add(&batch.reply_to, refused(&batch, 2, 0, 2));
        queue.in_flight = Some(Sent { since_ms: 1, mode: batch.mode, frame: Bytes::new() });
        assert!(redirected.ready(session).is_none(), "one at a time");
        redirected.add(&batch.reply_to, refused(&batch, 1, 1, 3));
        redirected.add(&batch.reply_to, refused(&batch, 3, 0, 3));
        let mut sent = Vec::new();
        while let Some(next) = redirected.ready(session).and_then(|it| it.waiting.pop_front()) {
            sent.push((next.request.ticket, next.since_ms));
        }
        assert_eq!(sent, [1, 2, 3].map(|number| (Ticket::from_number(number), number.into())));
        assert!(redirected.must_follow(session), "parked requests are sent first");
        redirected.remove_finished(session);
        assert!(!redirected.must_follow(session));
    }

    #[test]
    fn the_time_limit_begins_again_when_an_earlier_request_is_answered() {
        let (refused, now_ms) = (refused(&batch(), 1, 0, 0), REDIRECTED_MS_MAX + 1);
        assert_eq!(refused.failure(0, now_ms), Some(RequestFailure::HeldTooLong));
        assert_eq!(refused.failure(1, now_ms), None);
    }
}
