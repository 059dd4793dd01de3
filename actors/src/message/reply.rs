//! The reply port: how replies reach the actor that sent the requests.
//!
//! A backend connection does not know the actors that use it. Each batch of requests carries a
//! [`ReplyTo`], and the replies of a batch are sent to it together. So a connection can serve all
//! clients of a worker, the migrator, or a single client.
//!
//! ```text
//! SessionActor ─► RouterActor ─► BackendConnActor ─► ReplyTo ─► SessionActor
//! MigratorActor ───────┘                                   └──► MigratorActor
//! ```
//!
//! Bounds: every reply belongs to a request that its sender has entered in a bounded window, so the
//! queue of the recipient needs no bound of its own. Some messages are not replies:
//! [`Reply::StillParked`] is sent once per second and session. [`Reply::Push`] and [`Reply::Invalidate`] are
//! handled before the worker reads more messages from a server, and the session limits the bytes that its
//! client has not read.
//!
//! Sessions receive replies through a [`ReplyReceiver`], which allocates nothing. Other actors use their mailbox.

mod queue;
mod shared;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::Waker;

use actix::prelude::*;
use bytes::Bytes;
use command::Merge;
use net::pipe::Pipe;
use smallvec::SmallVec;

use crate::message::client_error::RequestFailure;
use crate::stats::slow_log::Stamps;
use queue::Queue;
pub(crate) use shared::Reader;
use shared::Readers;
pub use shared::SharedReply;

/// A client has only given up a request if it has waited this long before closing its connection.
/// One that closes sooner, as `nc` does, never meant to wait for the reply, and still wants the
/// request to be executed.
const GIVE_UP_MS_MIN: u64 = 50;

/// Identifies a request to its sender, as a wrapping sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ticket(u32);

impl Ticket {
    pub(crate) fn from_number(number: u32) -> Self {
        Self(number)
    }

    pub(crate) fn number(self) -> u32 {
        self.0
    }
}

/// What the sender of requests receives.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub enum Reply {
    /// Replies of a backend.
    Batch(ReplyBatch),
    /// A large reply, or a piece of it, in a pipe. Only for sessions.
    Piped(PipedReply),
    /// A large reply, or a piece of it, that other requests get, too. Only for sessions.
    Shared(Box<SharedReply>),
    /// Requests that no backend has answered.
    Failed(RepliesFailed),
    /// Requests that the router has split, and how to merge the replies to their parts. Sent before
    /// the first part is forwarded.
    Split(Vec<(Ticket, Merge)>),
    /// An encoded reply that the proxy has made itself.
    Local(Ticket, Vec<u8>),
    /// A message of a subscription, encoded as an array of RESP2.
    Push(Bytes),
    /// A subscriber may have missed a message, and must be closed.
    MessagesMissed,
    /// Keys that the client has read have changed (CLIENT TRACKING).
    Invalidate(Invalidation),
    /// The client to which the messages about changed keys are redirected has disconnected.
    RedirectBroken,
    /// A request of any client, for MONITOR.
    Monitor(MonitorLine),
    /// The request that the session has held back can be processed.
    Resume,
    /// Some requests still wait for a slot or for their keys. They are not lost.
    StillParked,
    /// There is a message in the mailbox of the session: see `session/address.rs`.
    Mail,
}

/// Changed keys for a client.
#[derive(Clone, Debug)]
pub struct Invalidation {
    /// An encoded array of keys, or null for all.
    pub(crate) keys: Bytes,
    /// The client that has read the keys, if it has redirected its messages. It is notified if the
    /// recipient has disconnected.
    pub(crate) redirected_by: Option<ReplyTo>,
}

/// A line for a client that has sent MONITOR.
#[derive(Debug)]
pub struct MonitorLine {
    /// The encoded line. Empty if the client reads too slowly.
    pub(crate) line: Bytes,
    /// The number of lines that the client's session has not handled yet.
    pub(crate) waiting: Arc<AtomicUsize>,
}

impl Drop for MonitorLine {
    fn drop(&mut self) {
        self.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Replies of one backend connection, back to back.
#[derive(Debug)]
pub struct ReplyBatch {
    /// The bytes of the replies and nothing else.
    pub data: Bytes,
    /// The request of each reply, in the order of the bytes.
    pub replies: SmallVec<ReplySpan, 1>,
    /// When the requests were written and the replies were read.
    pub stamps: Stamps,
}

/// A reply, or a piece of one, whose bytes have stayed in the kernel.
#[derive(Debug)]
pub struct PipedReply {
    pub(crate) pipe: Pipe,
    pub(crate) span: ReplySpan,
    /// The bytes of the reply that follow this piece.
    pub(crate) missing: usize,
    pub(crate) stamps: Stamps,
}

/// One reply of a [`ReplyBatch`], or a piece of one.
#[derive(Clone, Copy, Debug)]
pub struct ReplySpan {
    /// The request.
    pub ticket: Ticket,
    /// The part of a split request; 0 for a whole one.
    pub part: u16,
    /// Whether this is the whole reply.
    pub piece: Piece,
    /// The length in bytes.
    pub len: u32,
}

/// Which part of a reply a piece is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece {
    /// The whole reply.
    Whole,
    /// The beginning or the middle; more follows.
    More,
    /// The end of a reply whose beginning was sent before.
    Last,
}

/// Requests, or parts of them, that no backend has answered.
#[derive(Debug)]
pub struct RepliesFailed {
    /// The request, its part, and the reason.
    pub failed: Vec<(Ticket, u16, RequestFailure)>,
    /// The error text for the client, if a server gave one; otherwise the text of the failure.
    pub text: Option<Box<str>>,
    /// When the requests were written and when they failed.
    pub stamps: Stamps,
}

/// The address for the replies to a batch of requests.
///
/// Cheap to clone: cloning a [`Recipient`] allocates, so all requests of a sender share one.
#[derive(Clone, Debug)]
pub struct ReplyTo(Arc<Port>);

#[derive(Debug)]
enum Port {
    Mailbox(Recipient<Reply>),
    Queue(Queue<Reply>),
    Shared(Readers),
}

/// Observes a read with several readers.
#[derive(Debug)]
pub(crate) struct SentRead(Weak<Port>);

impl SentRead {
    /// Whether the backend connection still has the read.
    pub(crate) fn is_in_flight(&self) -> bool {
        self.0.strong_count() > 0
    }

    /// A defect that the simulation must find.
    #[cfg(feature = "sim")]
    pub(crate) fn join(&self, reader: Reader) {
        if let Some(Port::Shared(readers)) = self.0.upgrade().as_deref()
            && let Ok(mut late) = readers.late.lock()
        {
            late.push(reader);
        }
    }
}

impl ReplyTo {
    /// An actor creates this once, when it starts.
    #[must_use]
    pub fn new(recipient: Recipient<Reply>) -> Self {
        Self(Arc::new(Port::Mailbox(recipient)))
    }

    /// The address for a read that is sent once for all these readers.
    pub(crate) fn shared(all: Vec<Reader>) -> (Self, SentRead) {
        let port = Arc::new(Port::Shared(Readers::new(all)));
        let sent = SentRead(Arc::downgrade(&port));
        (Self(port), sent)
    }

    /// Empty unless the address is [`Self::shared`].
    pub(crate) fn readers(&self) -> &[Reader] {
        match &*self.0 {
            Port::Shared(readers) => &readers.all,
            Port::Mailbox(_) | Port::Queue(_) => &[],
        }
    }

    /// Sends a reply. It is dropped if the recipient has stopped.
    #[expect(
        clippy::disallowed_methods,
        reason = "BOUND: each reply belongs to an entered request"
    )]
    pub(crate) fn send(&self, reply: Reply) {
        match &*self.0 {
            Port::Mailbox(recipient) => recipient.do_send(reply),
            Port::Queue(queue) => queue.push(reply),
            Port::Shared(readers) => readers.send(reply),
        }
    }

    /// Reports requests that get no reply from a backend.
    pub(crate) fn fail(&self, failed: Vec<(Ticket, u16, RequestFailure)>, stamps: Stamps) {
        self.send(Reply::Failed(RepliesFailed { failed, text: None, stamps }));
    }

    /// Whether the recipient is a session.
    pub(crate) fn is_session(&self) -> bool {
        matches!(*self.0, Port::Queue(_))
    }

    /// Whether the recipient still runs.
    pub(crate) fn is_connected(&self) -> bool {
        match &*self.0 {
            Port::Mailbox(recipient) => recipient.connected(),
            Port::Queue(queue) => !queue.is_closed(),
            Port::Shared(readers) => {
                readers.all.iter().any(|reader| reader.reply_to.is_connected())
            }
        }
    }

    /// Whether the client has waited for a request since `since_ms`, and has then closed its connection. If
    /// so, all later requests of the client also count as given up.
    pub(crate) fn has_given_up(&self, since_ms: u64) -> bool {
        let Port::Queue(queue) = &*self.0 else { return false };
        let has_given_up = queue.left_ms.load(Ordering::Relaxed) >= since_ms + GIVE_UP_MS_MIN;
        // The maximum is later than any `since_ms`, so all further calls return true.
        if has_given_up {
            queue.left_ms.store(u64::MAX, Ordering::Relaxed);
        }
        has_given_up
    }

    /// Whether the client watches keys, or waits for the EXEC that ends the watch.
    pub(crate) fn is_watching(&self) -> bool {
        matches!(&*self.0, Port::Queue(queue) if queue.is_watching.load(Ordering::Relaxed))
    }

    /// A number that distinguishes senders, as long as a clone of this address exists.
    pub(crate) fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }
}

/// Receives the replies to a session. After it was dropped, replies are dropped, too.
#[derive(Debug)]
pub(crate) struct ReplyReceiver(ReplyTo);

impl ReplyReceiver {
    pub(crate) fn new() -> Self {
        Self(ReplyTo(Arc::new(Port::Queue(Queue::new()))))
    }

    #[inline]
    pub(crate) fn reply_to(&self) -> &ReplyTo {
        &self.0
    }

    #[inline]
    fn queue(&self) -> Option<&Queue<Reply>> {
        match &*self.0.0 {
            Port::Queue(queue) => Some(queue),
            Port::Mailbox(_) | Port::Shared(_) => None,
        }
    }

    /// Sets the task that is woken whenever a reply arrives in the empty queue.
    pub(crate) fn register(&self, waker: &Waker) {
        if let Some(queue) = self.queue() {
            queue.register(waker);
        }
    }

    /// Notes that the client has closed its connection, or its sending side. `read_ms` is the time at which
    /// its last bytes were read.
    pub(crate) fn note_left(&self, read_ms: u64, now_ms: u64) {
        if let Some(queue) = self.queue()
            && now_ms >= read_ms + GIVE_UP_MS_MIN
        {
            // Only the first call has the time at which the input has ended, so a value other than
            // the initial 0 is kept.
            let _ = queue.left_ms.compare_exchange(0, now_ms, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Gives up the requests that are still held, because the proxy closes the client. They are not sent,
    /// because the client may repeat them.
    pub(crate) fn give_up(&self) {
        if let Some(queue) = self.queue() {
            queue.left_ms.store(u64::MAX, Ordering::Relaxed);
        }
    }

    /// Sets the result of [`ReplyTo::is_watching`].
    pub(crate) fn set_watching(&self, is_watching: bool) {
        if let Some(queue) = self.queue() {
            queue.is_watching.store(is_watching, Ordering::Relaxed);
        }
    }

    /// Whether the client has given up a held request.
    pub(crate) fn is_given_up(&self) -> bool {
        self.queue().is_some_and(|queue| queue.left_ms.load(Ordering::Relaxed) == u64::MAX)
    }

    /// The number of replies that wait.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.queue().map_or(0, Queue::len)
    }

    /// Takes the oldest reply.
    #[inline(always)]
    pub(crate) fn pop(&self) -> Option<Reply> {
        self.queue()?.pop()
    }
}

impl Drop for ReplyReceiver {
    fn drop(&mut self) {
        if let Some(queue) = self.queue() {
            queue.close();
        }
    }
}

#[cfg(test)]
pub(crate) mod testing {
    //! A recipient for tests that look at requests only.

    use super::*;

    /// The address of a session that has ended.
    pub(crate) fn no_recipient() -> ReplyTo {
        ReplyReceiver::new().reply_to().clone()
    }
}
