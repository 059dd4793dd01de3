//! Splits the bytes of a client into requests, and sends their batches to the router.
//!
//! The requests of one read are sent to the router in one batch. A batch is for one database and
//! protocol version and refers to one buffer, so SELECT, HELLO and inline requests end it.

use std::sync::Arc;

use bytes::Bytes;
use resp::ProtocolError;
use resp::request::Framed;
use smallvec::SmallVec;

use super::batch::Batch;
use super::{forwarding, refusals};
use crate::client::window::Tag;
use crate::message::client_error::CloseReason;
use crate::message::reply::{Reply, Ticket};
use crate::message::route_batch::RouteBatch;
use crate::session::commands::{DeferredReply, OnDisconnect};
use crate::session::reply_writer::ReplyWriter;
use crate::session::{Phase, SessionActor, authentication, bulk};
use crate::stats::reject_reason::RejectReason;
use crate::stats::slow_log::Stamps;

/// The buffer for the positions of arguments is released if it has room for more than this.
const SPANS_KEPT_MAX: usize = 4096;

impl SessionActor {
    /// Processes the requests in `data`, which begins at the start of a request. Stops when the
    /// window is full, and keeps the rest.
    pub(in crate::session) fn take_requests(&mut self, data: Bytes) {
        let mut batch = Batch { data, requests: SmallVec::new() };
        self.window.recorder().set_threshold(self.worker.stats.slow_us.get());
        let position = forwarding::enter(self, &mut batch, 0);
        if position < batch.data.len() {
            take_other_requests(self, &mut batch, position);
        }
        bulk::classify(self, &mut batch);
        send(self, batch);
    }

    /// Replies with a protocol error and closes the connection, because the start of the next
    /// request is unknown.
    fn refuse_framing(&mut self, error: &ProtocolError) {
        self.worker.counters.count_rejected(RejectReason::Protocol, None);
        let text = authentication::protocol_error_text(error, self.client.is_authenticated());
        let ticket = self.window.enter(0, false, Tag::default());
        self.reply(ticket, |reply| reply.error(&text));
        self.phase = Phase::Draining;
    }

    /// Called before requests enter the window.
    pub(in crate::session) fn begin_entering(&mut self) {
        if self.window.is_empty() {
            self.client.record.progress_ms.set(self.worker.clock.now_ms());
            self.reply_sizes.renew_class();
            if self.bulk.is_some() {
                bulk::begin_burst(self);
            }
        }
        self.stages.waits_for_replies = false;
    }

    /// Sends the requests of a batch to the router.
    pub(in crate::session) fn route(&mut self, batch: &mut Batch) {
        let requests = std::mem::take(&mut batch.requests);
        send(self, Batch { data: batch.data.clone(), requests });
    }

    /// Settles a request when the future `reply` is ready. A client that caches keys is then told
    /// to drop `untracked_keys`, because no server reports their changes.
    pub(in crate::session) fn reply_later(
        &mut self,
        ticket: Ticket,
        reply: DeferredReply,
        on_disconnect: OnDisconnect,
        untracked_keys: Vec<Box<[u8]>>,
    ) {
        let me = self.client.replies.reply_to().clone();
        let tracking = self.client.record.tracking.get();
        let client = tracking.and_then(|id| self.worker.tracking.get(id));
        let running = net::spawn(async move {
            me.send(Reply::Local(ticket, reply.await));
            if let Some(client) = client {
                client.invalidate_keys(&untracked_keys);
            }
        });
        if on_disconnect == OnDisconnect::Cancel {
            self.cancellable = Some(running.abort_handle());
        }
    }

    /// Settles a request with a reply of the proxy.
    pub(in crate::session) fn reply(
        &mut self,
        ticket: Ticket,
        write: impl FnOnce(&mut ReplyWriter<'_>),
    ) {
        let format = self.client.reply_format(&self.worker);
        self.window.stamp(Stamps::unsent(self.worker.clock.now_us()));
        self.window.settle_local(ticket, &mut self.out, |buffer| {
            write(&mut ReplyWriter::new(buffer, format));
        });
    }

    /// Processes no further requests, and closes the connection after the replies to earlier ones.
    pub(in crate::session) fn drain(&mut self, reason: CloseReason) {
        self.close_reason = reason;
        self.phase = Phase::Draining;
    }
}

/// Processes the requests from `position` on. The fast path has stopped at the first of them.
#[inline(never)]
fn take_other_requests(session: &mut SessionActor, batch: &mut Batch, mut position: usize) {
    // Only a client that has not sent any known command yet may speak another protocol.
    if session.client.record.last_command.get().is_none()
        && refusals::refuse_foreign_protocol(session, &batch.data)
    {
        return;
    }
    session.out.acquire(&mut session.worker.io.out_pool.borrow_mut());
    let data = batch.data.clone();
    let commands = Arc::clone(&session.worker.commands);
    while let Some(rest) = data.get(position..).filter(|rest| !rest.is_empty()) {
        if !session.may_enter() {
            break;
        }
        let mut spans = session.worker.io.spans.take();
        let entered = match session.input.framer.next(rest, &mut spans) {
            Ok(Framed::Request { len }) => {
                if position == 0 && len < rest.len() {
                    batch.requests = forwarding::reserve(session, len, rest.len());
                }
                let frame = position..position + len;
                session.enter_stored(&commands, &data, frame, &spans, batch).then_some(len)
            }
            Ok(Framed::Inline { len, encoded }) => {
                session.route(batch);
                let encoded = Bytes::from(encoded);
                let mut own = Batch::new(&encoded);
                let frame = 0..encoded.len();
                let is_entered = session.enter_stored(&commands, &encoded, frame, &spans, &mut own);
                send(session, own);
                is_entered.then_some(len)
            }
            Ok(Framed::Skip { len }) => Some(len),
            Ok(Framed::Incomplete { missing }) => {
                session.input.partial = session.input.large.keep(rest, missing);
                session.input.missing = missing;
                Some(rest.len())
            }
            Err(error) => {
                session.refuse_framing(&error);
                Some(rest.len())
            }
        };
        if spans.capacity() <= SPANS_KEPT_MAX {
            session.worker.io.spans.replace(spans);
        }
        let Some(len) = entered else { break };
        position = forwarding::enter(session, batch, position + len);
    }
    session.out.release_unused(&session.worker.io.out_pool);
    if position < data.len() {
        session.input.stalled = data.slice(position..);
    }
}

/// Sends a batch to the router, unless it has no requests.
#[inline(always)]
fn send(session: &mut SessionActor, Batch { data, requests }: Batch) {
    session.window.recorder().copy_pending(&data);
    if !requests.is_empty() {
        let reply_to = session.client.replies.reply_to().clone();
        let mode = session.client.mode();
        session.worker.io.batches.send(RouteBatch { reply_to, mode, data, requests });
    }
}

/// A position or a length, which the limits of the framer keep within u32.
pub(in crate::session) fn as_u32(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}
