//! Reads and writes the client's socket.
//!
//! [`Pump`] runs whenever the session is woken, and first takes all replies from its queue. So all
//! replies that have arrived are written at once, and all requests that have arrived are routed in
//! one batch.

use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};

use actix::prelude::*;
use bytes::{BufMut as _, Bytes, BytesMut};
use net::socket::InputWatch;
use tokio::io::AsyncWrite;
use tokio_util::io::poll_read_buf;

use super::entry::units;
use super::large_requests::{LARGE_REQUEST_BYTES, take_read};
use super::{
    Phase, SessionActor, backlog, bulk, handover, pipeline, replica_link, replies, tracking,
};
use crate::client::record::{ClientRecord, WATCHED_AFTER_MS};
use crate::client::window::{
    SlowRecorder, continue_expanding, is_within_read, take_largest_expanded, waits_for_client,
};
use crate::io::{TURN_BYTES_MAX, UNDIVIDED_BYTES_MAX, end_turn};
use crate::message::client_error::CloseReason;
use crate::stats::slow_log;
use crate::stats::slow_log::{Parts, Slow, wrapped};
use crate::worker::Worker;

/// The most reads before the other clients of the worker continue.
const READS_PER_TURN: usize = 4;

/// The most bytes that are read from a client while a blocking command runs. If it sends more, the proxy
/// does not notice that it disconnects.
const BLOCKED_READ_AHEAD_BYTES: usize = 64 * 1024;

/// Starts the [`Pump`] after the mailbox was read.
pub(super) struct StartPump;

impl ActorFuture<SessionActor> for StartPump {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        session: &mut SessionActor,
        ctx: &mut Context<SessionActor>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        session.client.replies.register(cx.waker());
        // This pauses the mailbox until the next message is announced: see `address.rs`.
        ctx.wait(Pump);
        Poll::Ready(())
    }
}

struct Pump;

impl ActorFuture<SessionActor> for Pump {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        session: &mut SessionActor,
        ctx: &mut Context<SessionActor>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        if session.client.replies.len() > 0 {
            match replies::take_all(session) {
                Ok(false) => {}
                Ok(true) => {
                    ctx.spawn(StartPump);
                    return Poll::Ready(());
                }
                Err(reason) => {
                    session.close(reason, ctx);
                    return Poll::Ready(());
                }
            }
            // The queue only wakes the session for a message that finds it empty. So messages that
            // were added in the meantime may not have woken the session.
            if session.client.replies.len() > 0 {
                cx.waker().wake_by_ref();
            }
        }
        if let Err(reason) = session.pump(cx) {
            // `ByClient` is the initial value. Any other reason was set earlier, and is kept.
            if session.close_reason == CloseReason::ByClient {
                session.close_reason = reason;
            }
            ctx.stop();
            return Poll::Ready(());
        }
        Poll::Pending
    }
}

impl SessionActor {
    fn pump(&mut self, cx: &mut TaskContext<'_>) -> Result<(), CloseReason> {
        if self.phase == Phase::Lingering {
            return self.discard_input(cx);
        }
        if has_output(self) {
            self.flush(cx)?;
        }
        if self.stages.sent_unit.is_some() {
            units::run_again(self);
        }
        if self.phase == Phase::Replicating && self.out.is_empty() {
            return replica_link::serving::pump(self, cx);
        }
        self.read(cx)?;
        if has_output(self) {
            let is_paused = !self.may_enter();
            self.flush(cx)?;
            if is_paused && self.may_enter() {
                // Replies of the proxy filled the output, and all of it is written: neither a reply of a
                // backend nor the socket will wake the session for the requests that it has read.
                cx.waker().wake_by_ref();
            } else if self.out.is_stalled() {
                backlog::fill(self, cx)?;
            }
        }
        if self.bulk.is_some() {
            bulk::check_patience(self, cx);
        }
        if self.phase == Phase::Draining && self.window.is_empty() && self.out.is_empty() {
            return self.finish(cx);
        }
        if self.successor.is_some() {
            handover::advance(self, cx)?;
        }
        self.account()
    }

    fn flush(&mut self, cx: &mut TaskContext<'_>) -> Result<(), CloseReason> {
        self.stages.joined_with.take_if(|ticket| self.window.is_sent(*ticket));
        let are_missing = self.stages.joined_with.is_some() || is_within_read(&self.window);
        if self.joined.waits(are_missing, self.out.len(), &self.worker.io.write_timer, cx) {
            return Ok(());
        }
        if self.window.has_answered() {
            count_answered(self);
        }
        if self.out.is_empty() {
            return Ok(());
        }
        let (written, flushed) = self.out.poll_send(cx, &mut self.io);
        if written > 0 {
            self.worker.count_bytes_out(&self.client.record, written);
            self.client.record.write_ms.set(self.worker.clock.now_ms());
        }
        let is_expanding = waits_for_client(&self.window);
        if is_expanding {
            // The next reply has arrived and only waits for the client to read. So the time limit
            // for replies must not expire.
            self.client.record.progress_ms.set(self.worker.clock.now_ms());
        }
        match flushed {
            Poll::Ready(Ok(())) if is_expanding => {
                continue_expanding(&mut self.window, &mut self.out);
                let expanded = take_largest_expanded(&mut self.window);
                self.reply_sizes.update_with_expanded(expanded, &self.worker.servers.first_replies);
                replies::write_pushes(self);
                cx.waker().wake_by_ref();
                Ok(())
            }
            Poll::Ready(Ok(())) => {
                self.out.release(&mut self.worker.io.out_pool.borrow_mut());
                if self.window.is_empty() {
                    self.window.shrink(&self.worker.io.spares.window);
                }
                Ok(())
            }
            Poll::Ready(Err(_)) => Err(CloseReason::ByClient),
            Poll::Pending => Ok(()),
        }
    }

    /// Whether another request may be taken from the client.
    pub(super) fn may_enter(&self) -> bool {
        self.may_enter_with(self.output_bytes())
    }

    /// Like [`Self::may_enter`], for a caller that knows `output`, the number of unsent bytes.
    #[inline(always)]
    pub(super) fn may_enter_with(&self, output: usize) -> bool {
        let output_max = self.worker.settings.config.session_output_pause_bytes;
        self.phase == Phase::Open
            && output < output_max
            && (self.window.is_empty()
                || (!self.stages.waits_for_replies
                    && self.window.has_room()
                    && self.reply_sizes.has_room(self.window.maybe_large(), output, output_max)))
    }

    fn read(&mut self, cx: &mut TaskContext<'_>) -> Result<(), CloseReason> {
        for reads in 0..READS_PER_TURN {
            if !self.may_enter() {
                return self.watch_blocked_client(cx);
            }
            if !self.input.stalled.is_empty() {
                let data = std::mem::take(&mut self.input.stalled);
                // INVARIANT R-8: if the client has left and given up a held request, its later
                // requests are dropped, too.
                if !(self.input.is_half_closed && self.client.replies.is_given_up()) {
                    self.take_requests(data);
                }
                continue;
            }
            if self.input.is_half_closed {
                self.phase = Phase::Draining;
                return Ok(());
            }
            if !self.input.watch.is_readable(&self.io, cx) && self.input.backlog.bytes() == 0 {
                return Ok(());
            }
            if reads > 0 && self.must_make_way() {
                break;
            }
            let is_between_pieces = pipeline::is_piece_complete(self);
            let Poll::Ready(data) = self.poll_read(cx)? else { return Ok(()) };
            if is_between_pieces {
                pipeline::begin_piece(self);
            }
            let Some(data) = data else { continue };
            if !pipeline::admit_bytes(self, data.len()) {
                self.drain(CloseReason::ServerLost);
                return Ok(());
            }
            self.take_requests(data);
        }
        // There may be more data, for which the socket does not wake the session again.
        end_turn(cx);
        Ok(())
    }

    /// Whether this client is heavy, and the worker has light clients. The session then reads only once per
    /// turn, and only a few bytes (INVARIANT Z-1).
    #[inline]
    fn must_make_way(&self) -> bool {
        (self.bulk.is_some() || self.input.missing > UNDIVIDED_BYTES_MAX)
            && self.worker.has_light_clients()
    }

    /// Reads ahead while a command runs that ends if the client disconnects.
    #[cold]
    fn watch_blocked_client(&mut self, cx: &mut TaskContext<'_>) -> Result<(), CloseReason> {
        if self.cancellable.is_none() {
            self.watch_held_client(cx);
            return Ok(());
        }
        let Err(reason) = self.read_ahead(cx) else { return Ok(()) };
        if super::closing::close_after_input(self) {
            return Ok(());
        }
        // Earlier replies may have waited to be written together with later ones.
        let _ = self.out.poll_send(cx, &mut self.io);
        Err(reason)
    }

    /// Notices if a client gives up its requests, although the session takes no further ones now (INVARIANT R-8, Z-2).
    fn watch_held_client(&mut self, cx: &mut TaskContext<'_>) {
        let has_waited =
            self.client.record.has_waited(WATCHED_AFTER_MS, self.worker.clock.now_ms());
        // A command on its own connection may meet a primary that hangs, and begin again after the
        // failover. Nothing wakes the session until then, so it watches from the start.
        let runs_alone = self.client.record.runs_alone.get();
        if (has_waited || runs_alone || self.worker.servers.is_holding.get())
            && self.phase == Phase::Open
            && !self.input.is_half_closed
            && self.input.partial.is_empty()
            && self.read_ahead(cx).is_err()
        {
            self.input.is_half_closed = true;
        }
    }

    #[cold]
    fn note_left(&self) {
        self.client.record.has_left.set(true);
        // INVARIANT R-8. A client that awaits no reply has given up nothing, and will not repeat
        // its writes. So its end is not noted, and its held writes are still sent.
        let is_input_muted = self.input.stalled.is_empty() || self.client.is_muted();
        if self.window.is_muted() && is_input_muted {
            return;
        }
        self.worker.clock.refresh();
        self.client.replies.note_left(self.client.record.read_ms.get(), self.worker.clock.now_ms());
    }

    /// Reads without taking requests. Fails if the client has closed its side.
    fn read_ahead(&mut self, cx: &mut TaskContext<'_>) -> Result<(), CloseReason> {
        while self.input.stalled.len() < BLOCKED_READ_AHEAD_BYTES {
            self.input.watch = InputWatch::default();
            let mut ahead = BytesMut::from(&self.input.stalled[..]);
            ahead.extend_from_slice(&self.input.partial);
            match self.input.backlog.poll_read(&mut self.io, cx, &mut ahead) {
                Poll::Pending => return Ok(()),
                Poll::Ready(Ok(count)) if count > 0 => {
                    self.input.stalled = ahead.freeze();
                    self.input.partial = BytesMut::new();
                    self.input.missing = 0;
                    self.worker.clock.refresh();
                    self.client.record.read_ms.set(self.worker.clock.now_ms());
                }
                Poll::Ready(_) => {
                    if !self.input.is_half_closed {
                        self.note_left();
                    }
                    return Err(CloseReason::ByClient);
                }
            }
        }
        Ok(())
    }

    /// Reads once: small requests into the worker's arena, the rest of a large one into the session's
    /// own buffer. Returns the bytes from the start of a request on, or `None` while a large request
    /// is incomplete.
    fn poll_read(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<Option<Bytes>, CloseReason>> {
        let is_large = self.input.partial.len() + self.input.missing > LARGE_REQUEST_BYTES;
        let makes_way = self.must_make_way();
        let io = &mut self.io;
        let backlog = &mut self.input.backlog;
        let (read, data) = if is_large {
            self.input.large.reserve(&mut self.input.partial, self.input.missing);
            let bytes_max = if makes_way { TURN_BYTES_MAX } else { usize::MAX };
            let mut buffer = (&mut self.input.partial).limit(bytes_max);
            (backlog.poll_read(io, cx, &mut buffer), None)
        } else {
            let mut arena = self.worker.io.arena.borrow_mut();
            let mut bytes_max = self.input.large.read_bytes_max();
            if makes_way {
                bytes_max = bytes_max.min(TURN_BYTES_MAX);
            }
            let mut buffer = arena.begin(&self.input.partial).limit(bytes_max);
            let read = backlog.poll_read(io, cx, &mut buffer);
            let has_read = matches!(read, Poll::Ready(Ok(count)) if count > 0);
            let data = has_read.then(|| take_read(&mut arena, &self.input.framer));
            if data.is_none() {
                arena.discard();
            }
            (read, data)
        };
        match read {
            Poll::Pending => return Poll::Pending,
            Poll::Ready(Err(_)) => {
                self.note_left();
                return Poll::Ready(Err(CloseReason::ByClient));
            }
            Poll::Ready(Ok(0)) => {
                self.note_left();
                self.input.is_half_closed = true;
                return Poll::Ready(Ok(None));
            }
            Poll::Ready(Ok(count)) => {
                self.worker.clock.refresh();
                self.worker.count_bytes_in(&self.client.record, count);
                self.client.record.read_ms.set(self.worker.clock.now_ms());
                self.input.missing = self.input.missing.saturating_sub(count);
            }
        }
        if let Some((data, begun)) = data {
            self.input.large.note_read(data.len());
            if let Some(begun) = begun {
                (self.input.partial, self.input.missing) = begun;
            } else if self.input.partial.capacity() > 0 {
                self.input.partial = BytesMut::new();
            }
            return Poll::Ready(Ok(Some(data)));
        }
        if self.input.missing == 0 {
            self.input.missing =
                self.input.large.missing(&self.input.partial, &mut self.input.framer);
        }
        if self.input.missing > 0 {
            self.account()?;
            return Poll::Ready(Ok(None));
        }
        Poll::Ready(Ok(Some(std::mem::take(&mut self.input.partial).freeze())))
    }

    /// Closes the connection after all replies are written. If the client has not closed its side,
    /// its remaining input is discarded for a moment, because a reset could overtake the last reply.
    #[cold]
    fn finish(&mut self, cx: &mut TaskContext<'_>) -> Result<(), CloseReason> {
        if self.close_reason == CloseReason::Shutdown && self.input.backlog.bytes() > 0 {
            slog::warn!(self.worker.log, "a long pipeline was executed in part: its client did \
                not read within shutdown_timeout";
                "session" => self.client.record.id, "unread_bytes" => self.input.backlog.bytes());
        }
        if self.input.is_half_closed && !self.io.is_tls() {
            return Err(CloseReason::ByClient);
        }
        let is_shut = Pin::new(&mut self.io).poll_shutdown(cx);
        if self.input.is_half_closed || !matches!(is_shut, Poll::Ready(Ok(()))) {
            return Err(CloseReason::ByClient);
        }
        self.phase = Phase::Lingering;
        tracking::end(&self.worker, &self.links, &self.client.record);
        self.client.record.lingering_ms.set(Some(self.worker.clock.now_ms()));
        self.discard_input(cx)
    }

    #[cold]
    fn discard_input(&mut self, cx: &mut TaskContext<'_>) -> Result<(), CloseReason> {
        for _ in 0..READS_PER_TURN {
            let mut arena = self.worker.io.arena.borrow_mut();
            let read = poll_read_buf(Pin::new(&mut self.io), cx, arena.begin(&[]));
            arena.discard();
            match read {
                Poll::Ready(Ok(count)) if count > 0 => {}
                Poll::Ready(_) => return Err(CloseReason::ByClient),
                Poll::Pending => return Ok(()),
            }
        }
        cx.waker().wake_by_ref();
        Ok(())
    }
}

/// Whether there are replies to write or to count.
#[inline]
fn has_output(session: &SessionActor) -> bool {
    !session.out.is_empty() || session.window.has_answered()
}

/// Updates the statistics for the requests whose replies are about to be written.
#[inline]
fn count_answered(session: &mut SessionActor) {
    let worker = &session.worker;
    let window = &mut session.window;
    // The latency includes the time in the proxy since the reply was read.
    worker.clock.refresh();
    let now_us = worker.clock.now_us();
    if worker.stats.client_loads.is_measuring() {
        worker.stats.client_loads.count(session.client.record.id, window.answered_load());
    }
    window.take_answered(|answered| worker.counters.count_answered(answered, now_us));
    if window.recorder().has_slow() {
        log_slow(window.recorder(), worker, &session.client.record, wrapped(now_us));
    }
}

/// Adds the slow requests to the worker's log. Their replies are written at `now_us`.
#[cold]
fn log_slow(recorder: &mut SlowRecorder, worker: &Worker, record: &ClientRecord, now_us: u32) {
    let client_name = record.name.borrow();
    let mut log = worker.stats.slow_log.borrow_mut();
    let unix_s = slow_log::unix_s();
    // The limit at the end of the request applies, as in Redis: CONFIG SET may have changed it.
    let slow_us = worker.stats.slow_us.get();
    recorder.drain_slow(|request, kept| {
        let parts = Parts::of(request.tag.entered_us, request.stamps, now_us);
        if slow_us == u32::MAX || parts.total_us() < slow_us {
            return;
        }
        worker.counters.slow.count(parts);
        let backend = request.stamps.backend.and_then(|id| worker.stats.backends.addr_of(id));
        let slow = Slow { parts, kept, peer: record.peer, client_name: &client_name, backend };
        log.add(worker.shared.next_slow_id(), unix_s, &slow);
    });
}
