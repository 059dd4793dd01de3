//! Sends equal reads of a hot key once (decision 22).
//!
//! ```text
//! router ─► hot and deterministic? ─yes─► waits with equal reads ─► one request ─► each reader gets the reply
//!                    └─no─► sent at once, after the reads that it must not overtake
//! ```
//!
//! Reads wait until the end of the turn. While [`SENT_MAX`] equal reads are in flight, further ones wait for
//! a reply or the next tick.
//!
//! INVARIANT B-4: a read never joins an equal read that was already sent, so the server executes a merged
//! read after the requests of all its readers have arrived. A client could otherwise get a value from before
//! its request.
//! INVARIANT B-5: the requests of a client reach the server in their order, whatever their slots. A waiting read is only
//! overtaken by other clients' reads of one key. Every other request, and a fence, sends all waiting reads first.
//!
//! Bounds: [`READS_MAX`] different reads of up to [`REQUEST_BYTES_MAX`]. Each has [`READERS_MAX`] readers, which expect
//! [`REPLY_BYTES_MAX`] together.

use std::mem::take;

use bytes::Bytes;
use smallvec::SmallVec;

use super::{BackendConnActor, BackendRole, Before, ForwardBatch, ForwardRequest};
use crate::message::reply::{Reader, ReplyTo, SentRead};
use crate::worker::Worker;

/// The most equal reads in flight. With only one, each read would wait for half a round trip even
/// if its server is idle.
const SENT_MAX: usize = 2;

const READS_MAX: usize = 64;
const REQUEST_BYTES_MAX: u32 = 4096;
const READERS_MAX: usize = 1024;
const REPLY_BYTES_MAX: usize = 8 << 20;

/// What a request means for the merging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// A read of a hot key, which can share its reply.
    Hot,
    /// Any other read of one key.
    Read,
    Other,
}

/// A read of a hot key.
struct HotRead {
    bytes: Bytes,
    /// The position of the read in `bytes`, its slot, and the reply class of its readers, which must use the
    /// same queue as before (X-1).
    request: ForwardRequest,
    /// The readers that wait for the read to be sent.
    readers: Vec<Reader>,
    /// The ids of the clients in `readers`, sorted: every other read searches them.
    clients: Vec<usize>,
    /// The sum of the bytes that the waiting readers expect.
    reply_bytes: usize,
    sent: SmallVec<SentRead, SENT_MAX>,
}

/// The reads that wait or are in flight.
#[derive(Default)]
pub(super) struct HotReads(Vec<HotRead>);

impl HotReads {
    #[inline(always)]
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn has_readers(&self) -> bool {
        self.0.iter().any(|read| !read.readers.is_empty())
    }

    /// The index of the read that a request can join. `None` if there are too many different reads.
    fn find_or_add(&mut self, request: &ForwardRequest, bytes: &[u8]) -> Option<usize> {
        let is_equal = |read: &HotRead| {
            read.request.slot == request.slot
                && read.request.reply.class() == request.reply.class()
                && read.bytes == bytes
        };
        let found = self.0.iter().position(is_equal);
        if found.is_some() || self.0.len() >= READS_MAX {
            return found;
        }
        self.0.push(HotRead {
            // A slice would keep the whole buffer of its client's read.
            bytes: Bytes::copy_from_slice(bytes),
            request: ForwardRequest { start: 0, is_in_parts: false, ..*request },
            readers: Vec::new(),
            clients: Vec::new(),
            reply_bytes: 0,
            sent: SmallVec::new(),
        });
        Some(self.0.len() - 1)
    }
}

impl HotRead {
    fn has_reader(&self, client: usize) -> bool {
        self.clients.binary_search(&client).is_ok()
    }

    fn add_reader(&mut self, reader: Reader) {
        let client = reader.reply_to.id();
        if let Err(place) = self.clients.binary_search(&client) {
            self.clients.insert(place, client);
        }
        self.readers.push(reader);
    }

    /// The request for all readers that wait.
    fn take_batch(&mut self) -> Option<ForwardBatch> {
        let request = self.readers.first()?.request;
        let (reply_to, sent) = ReplyTo::shared(take(&mut self.readers));
        self.sent.push(sent);
        self.clients.clear();
        self.reply_bytes = 0;
        Some(ForwardBatch {
            reply_to,
            data: self.bytes.clone(),
            parts: Bytes::new(),
            requests: SmallVec::from([request]),
            before: Before::Nothing,
        })
    }
}

fn kind_of(worker: &Worker, request: &ForwardRequest, bytes: &[u8]) -> Kind {
    let is_plain =
        !request.is_for_backend && request.more_replies == 0 && request.redirections == 0;
    if !is_plain {
        return Kind::Other;
    }
    let kind = worker.with_args(bytes, |args| {
        let command = worker.commands.lookup(args.get(0)?)?;
        let key = args.get(command.only_key(args.len())?)?;
        let is_read = command.is_readonly() && command.effect() == command::Effect::Read;
        if !is_read {
            return None;
        }
        let is_hot = command.is_deterministic()
            && request.len <= REQUEST_BYTES_MAX
            && worker.stats.hot_set.borrow().contains(request.slot.number(), key);
        Some(if is_hot { Kind::Hot } else { Kind::Read })
    });
    kind.flatten().unwrap_or(Kind::Other)
}

/// A copy of [`super::offer`] that is not inlined, so that its code is not repeated at each call
/// here.
#[inline(never)]
fn offer(conn: &mut BackendConnActor, batch: ForwardBatch) {
    super::offer(conn, batch);
}

/// Takes a batch from the router while keys are hot.
#[inline(never)]
pub(super) fn take_batch(conn: &mut BackendConnActor, mut batch: ForwardBatch) {
    let target = &conn.status.target;
    let is_ordinary = batch.before == Before::Nothing
        && batch.reply_to.is_session()
        && target.mode.tracking.is_none()
        && target.role != BackendRole::Source;
    let has_hot_slot = || {
        let hot = conn.worker.stats.hot_set.borrow();
        batch.requests.iter().any(|request| hot.has_slot(request.slot.number()))
    };
    if !is_ordinary || (!conn.hot_reads.has_readers() && !has_hot_slot()) {
        send_all(conn);
        return offer(conn, batch);
    }
    // From here on, the batch has the requests that are neither sent nor merged yet.
    for request in take(&mut batch.requests) {
        let bytes = request.bytes(&batch.data, &batch.parts);
        let kind = kind_of(&conn.worker, &request, bytes);
        let place =
            if kind == Kind::Hot { conn.hot_reads.find_or_add(&request, bytes) } else { None };
        let client = batch.reply_to.id();
        // B-5: anything but a read of one key follows all waiting reads. Such a read only follows
        // those of its own client, except the one that it joins.
        send_before(conn, &mut batch, |index, read| {
            kind == Kind::Other || (place != Some(index) && read.has_reader(client))
        });
        match place {
            Some(place) => join(conn, &mut batch, place, request),
            None => batch.requests.push(request),
        }
    }
    if !batch.requests.is_empty() {
        offer(conn, batch);
    }
}

/// Adds a request to the readers of the hot read at `place`, and sends that read if it is full.
fn join(conn: &mut BackendConnActor, batch: &mut ForwardBatch, place: usize, own: ForwardRequest) {
    let Some(read) = conn.hot_reads.0.get_mut(place) else { return };
    let request = ForwardRequest { start: 0, is_in_parts: false, ..own };
    let reader = Reader { reply_to: batch.reply_to.clone(), request };
    // A defect that the simulation must find.
    #[cfg(feature = "sim")]
    if crate::defect::has_defect(crate::defect::Defect::ReadJoinsSent)
        && let Some(sent) = read.sent.last().filter(|sent| sent.is_in_flight())
    {
        return sent.join(reader);
    }
    read.add_reader(reader);
    read.reply_bytes += request.reply.bytes(conn.worker.servers.first_replies.bytes());
    if read.readers.len() >= READERS_MAX || read.reply_bytes >= REPLY_BYTES_MAX {
        send_before(conn, batch, |index, _| index == place);
    }
}

/// Sends some waiting reads in the middle of a batch. The earlier requests of the batch are sent first.
fn send_before(
    conn: &mut BackendConnActor,
    batch: &mut ForwardBatch,
    is_due: impl Fn(usize, &HotRead) -> bool,
) {
    for index in 0..conn.hot_reads.0.len() {
        let read = conn.hot_reads.0.get(index);
        if !read.is_some_and(|read| !read.readers.is_empty() && is_due(index, read)) {
            continue;
        }
        if !batch.requests.is_empty() {
            let earlier = ForwardBatch {
                reply_to: batch.reply_to.clone(),
                data: batch.data.clone(),
                parts: batch.parts.clone(),
                requests: take(&mut batch.requests),
                before: Before::Nothing,
            };
            offer(conn, earlier);
        }
        send(conn, index);
    }
}

/// Sends the hot read with this index for all its waiting readers. Returns whether it had any.
fn send(conn: &mut BackendConnActor, index: usize) -> bool {
    let Some(batch) = conn.hot_reads.0.get_mut(index).and_then(HotRead::take_batch) else {
        return false;
    };
    let saved = batch.reply_to.readers().len().saturating_sub(1);
    conn.worker.counters.reads_merged_total.add(saved as u64);
    offer(conn, batch);
    true
}

/// Sends all waiting reads.
pub(super) fn send_all(conn: &mut BackendConnActor) {
    for index in 0..conn.hot_reads.0.len() {
        send(conn, index);
    }
}

/// Sends the reads that need not wait for a reply. Returns whether there were any.
#[inline(never)]
pub(super) fn send_due(conn: &mut BackendConnActor) -> bool {
    let mut is_any = false;
    conn.hot_reads.0.retain_mut(|read| {
        read.sent.retain(|sent| sent.is_in_flight());
        !read.sent.is_empty() || !read.readers.is_empty()
    });
    for index in 0..conn.hot_reads.0.len() {
        if conn.hot_reads.0.get(index).is_some_and(|read| read.sent.len() < SENT_MAX) {
            is_any |= send(conn, index);
        }
    }
    is_any
}

/// The requests of the readers of a merged read, which the router needs one by one. Empty for any other
/// batch.
pub(super) fn separated(batch: &ForwardBatch) -> impl Iterator<Item = ForwardBatch> {
    batch.reply_to.readers().iter().map(|reader| ForwardBatch {
        reply_to: reader.reply_to.clone(),
        data: batch.data.clone(),
        parts: Bytes::new(),
        requests: SmallVec::from([reader.request]),
        before: Before::Nothing,
    })
}
