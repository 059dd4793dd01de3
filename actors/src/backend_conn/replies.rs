//! Reads replies, finds where each one ends, and sends them to their recipients in batches.
//!
//! ```text
//! one read:   [reply 1][reply 2][reply 3][begin of repl   next read: [y 4 ...]
//!              └─ run of session A ─┘└ B ┘└ carried ┘
//!              ReplyBatch to A        to B
//! ```
//!
//! Small replies are sent whole; an incomplete one at the end of a read is carried over to the next
//! read. A reply of at least [`STREAM_BYTES_MIN`] is sent in pieces while it arrives, so that a value
//! of any size takes the memory of one read here.
//!
//! Push messages (RESP3) are not replies. Only connections with tracking get them (`tracking.rs`).

mod piped;

use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};

use bytes::{Bytes, BytesMut};
use resp::reply::{ReplyFramer, ReplyScan};
use slog::info;
use smallvec::SmallVec;
use tokio_util::io::poll_read_buf;

use super::connect::refuses_reads;
use super::redirection::{
    Elsewhere, end_redirection, note_demotion, read_transaction, redirect_readers, take_reply,
};
use super::scripts::{Next, Stage};
use super::tracking::take_message;
use super::units::UnitReader;
use super::{
    BackendConnActor, BackendRole, Before, ConnState, ConnStatus, ForwardBatch, ForwardRequest,
    Loss, ReplyTo, Run,
};
use crate::message::client_error::RequestFailure;
use crate::message::reply::{Piece, Reply, ReplyBatch, ReplySpan};
use crate::stats::refusals::state_error;
use crate::stats::slow_log::{Stamps, wrapped};

/// Replies of at least this size are sent in pieces.
const STREAM_BYTES_MIN: usize = 16 * 1024;

/// The most reads from the socket before other actors of the worker run.
const READS_PER_TURN: usize = 4;

/// The state of reading replies.
#[derive(Default)]
pub(super) struct ReplyReader {
    framer: ReplyFramer,
    /// An incomplete reply at the end of the last read.
    carried: BytesMut,
    /// How much of `carried` the framer has scanned.
    scanned: usize,
    /// A part of the reply to the front request was sent.
    is_front_begun: bool,
    /// How many replies to the front request are complete, if it gets several.
    further: u16,
    /// The current message is a push message.
    is_push: bool,
    /// The position in the replies to the transaction around a script.
    pub(super) stage: Stage,
    /// The position in the replies to a unit.
    pub(super) unit: UnitReader,
}

impl ReplyReader {
    /// Resets the state after a lost connection. Returns whether a reply was sent only in part.
    pub(super) fn reset(&mut self) -> bool {
        let reader = std::mem::take(self);
        reader.is_front_begun && !reader.is_push
    }

    /// Called when the front request has its whole reply.
    #[inline]
    fn answer_front(&mut self) {
        self.further = 0;
        self.unit = UnitReader::default();
        self.stage.answer_front();
    }

    /// Whether the next byte begins the only reply to a request.
    #[inline]
    fn is_at_reply(&self) -> bool {
        !self.is_front_begun && self.further == 0 && self.framer.is_between_replies()
    }

    /// Whether a piece belongs to a push message.
    #[inline]
    fn is_push(&mut self, bytes: &[u8], piece: Piece) -> bool {
        if piece == Piece::Whole || (piece == Piece::More && !self.is_front_begun) {
            self.is_push = bytes.first() == Some(&b'>');
        }
        self.is_push
    }
}

/// Replies to one run from one read, not yet sent.
#[derive(Default)]
struct Collected {
    start: usize,
    end: usize,
    replies: SmallVec<ReplySpan, 1>,
    /// The bytes of the replies if the connection converts them; otherwise they are in the data.
    converted: Vec<u8>,
}

impl BackendConnActor {
    pub(super) fn read(&mut self, cx: &mut TaskContext<'_>) -> Result<(), Loss> {
        for _ in 0..READS_PER_TURN {
            if self.in_flight.reply_bytes() > 0 && piped::pass_on(self).is_some() {
                note_input(self);
                continue;
            }
            let Some(io) = &mut self.io else {
                return Ok(());
            };
            let data = {
                let mut arena = self.worker.io.arena.borrow_mut();
                let buffer = arena.begin(&self.replies.carried);
                match poll_read_buf(Pin::new(io), cx, buffer) {
                    Poll::Ready(Ok(count)) if count > 0 => arena.take(),
                    other => {
                        arena.discard();
                        return match other {
                            Poll::Ready(Ok(_)) => Err(Loss::Closed),
                            Poll::Ready(Err(error)) => Err(Loss::Io(error)),
                            Poll::Pending => Ok(()),
                        };
                    }
                }
            };
            self.worker.clock.refresh();
            note_input(self);
            self.replies.carried.clear();
            self.take_replies(&data)?;
        }
        // There may be more to read, and the socket does not signal it again.
        cx.waker().wake_by_ref();
        Ok(())
    }

    fn take_replies(&mut self, data: &Bytes) -> Result<(), Loss> {
        let mut collected = Collected::default();
        let mut start = 0;
        let mut position = std::mem::take(&mut self.replies.scanned);
        let result = self.find_replies(data, &mut start, &mut position, &mut collected);
        self.flush_collected(data, &mut collected);
        if result.is_ok() {
            self.replies.carried.extend_from_slice(data.get(start..).unwrap_or_default());
            self.replies.scanned = position - start;
        }
        result
    }

    /// Takes all replies in `data`. Afterwards, an incomplete one begins at `start`, and the framer has
    /// scanned it up to `position`.
    fn find_replies(
        &mut self,
        data: &Bytes,
        start: &mut usize,
        position: &mut usize,
        collected: &mut Collected,
    ) -> Result<(), Loss> {
        while let Some(rest) = data.get(*position..).filter(|rest| !rest.is_empty()) {
            if position == start && self.replies.is_at_reply() {
                let len = take_short(self, data, *start, collected);
                if len > 0 {
                    *start += len;
                    *position = *start;
                    continue;
                }
                match read_transaction(self, rest)? {
                    Next::Skip(len) => {
                        self.flush_collected(data, collected);
                        *start += len;
                        *position = *start;
                        continue;
                    }
                    Next::Replace(len, error) => {
                        self.flush_collected(data, collected);
                        self.take_piece(&error, 0..error.len(), Piece::Whole, collected)?;
                        self.flush_collected(&error, collected);
                        *start += len;
                        *position = *start;
                        continue;
                    }
                    Next::Incomplete => break,
                    Next::Reply => {}
                }
            }
            let scanned = self.replies.framer.scan(rest);
            match scanned.map_err(|error| Loss::Garbled(error.to_string()))? {
                ReplyScan::Complete { len } => {
                    *position += len;
                    let is_begun = self.replies.is_front_begun;
                    let piece = if is_begun { Piece::Last } else { Piece::Whole };
                    self.take_piece(data, *start..*position, piece, collected)?;
                    self.replies.is_front_begun = false;
                    *start = *position;
                }
                ReplyScan::Partial { len, missing } => {
                    *position += len;
                    let known = *position - *start + missing;
                    let is_streamed = self.replies.is_front_begun || known >= STREAM_BYTES_MIN;
                    if is_streamed && position > start {
                        self.take_piece(data, *start..*position, Piece::More, collected)?;
                        self.replies.is_front_begun = true;
                        *start = *position;
                    }
                    break;
                }
            }
        }
        Ok(())
    }

    /// Assigns a piece of a reply to the front request, or passes on a piece of a push message. Fails if
    /// no request waits for the reply.
    fn take_piece(
        &mut self,
        data: &Bytes,
        range: std::ops::Range<usize>,
        piece: Piece,
        collected: &mut Collected,
    ) -> Result<(), Loss> {
        let bytes = data.get(range.clone()).unwrap_or_default();
        if self.replies.is_push(bytes, piece) {
            self.flush_collected(data, collected);
            take_message(self, bytes, piece);
            return Ok(());
        }
        let Some((run, request)) = self.in_flight.front() else {
            return Err(Loss::Garbled("a reply that no request waits for".to_owned()));
        };
        let request = *request;
        let is_last = self.replies.further >= request.more_replies || request.is_unit;
        // Several replies to one request are passed on as the pieces of one reply, so the end of
        // any but the last one becomes `Piece::More`.
        let keeps_piece_kind = piece == Piece::More || is_last;
        if !keeps_piece_kind && piece == Piece::Whole {
            note_demotion(self, bytes);
        }
        let piece = if keeps_piece_kind { piece } else { Piece::More };
        let is_own = run.reply_to.is_none();
        let unanswered = run.unanswered().len();
        let elsewhere = take_reply(self, bytes, piece);
        if request.redirections > 0 && piece != Piece::More {
            end_redirection(self, &request, elsewhere.as_ref());
        }
        if is_own {
            self.flush_collected(data, collected);
            self.take_own_reply(bytes);
        } else if let Some(elsewhere) = elsewhere {
            self.flush_collected(data, collected);
            self.retry_front(elsewhere);
        } else if piece == Piece::Whole && !request.is_unit && self.counts_as_down(bytes) {
            self.flush_collected(data, collected);
            self.fail_front_as_unsent();
        } else {
            if collected.replies.is_empty() {
                collected.start = range.start;
                collected.replies.reserve_exact(unanswered);
            }
            collected.end = range.end;
            let len = match &mut self.conversion {
                Some(conversion) => conversion
                    .convert(bytes, &mut collected.converted)
                    .map_err(|error| Loss::Garbled(error.to_string()))?,
                None => range.len(),
            };
            let len = u32::try_from(len).unwrap_or(u32::MAX);
            collected.replies.push(ReplySpan {
                ticket: request.ticket,
                part: request.part,
                piece,
                len,
            });
        }
        if piece == Piece::More {
            self.replies.further += u16::from(!keeps_piece_kind);
            return Ok(());
        }
        self.replies.answer_front();
        self.backoff.reset();
        ConnStatus::count(&self.status.replies_total, 1);
        if let Some(conversion) = &mut self.conversion {
            conversion.answer_front();
        }
        if let Some(run) = self.in_flight.answer_front() {
            self.send_collected(&run, data, collected);
        }
        Ok(())
    }

    /// Sends the collected replies, which all belong to the front run.
    fn flush_collected(&self, data: &Bytes, collected: &mut Collected) {
        if let Some((run, _)) = self.in_flight.front() {
            self.send_collected(run, data, collected);
        }
    }

    fn send_collected(&self, run: &Run<ReplyTo>, data: &Bytes, collected: &mut Collected) {
        let Collected { start, end, replies, converted } = std::mem::take(collected);
        if let Some(reply_to) = &run.reply_to
            && !replies.is_empty()
        {
            let data = match self.conversion {
                Some(_) => Bytes::from(converted),
                None => data.slice(start..end),
            };
            send_replies(self, run, reply_to, data, replies);
        }
    }

    /// The stamps of a run that ends now, with replies or errors.
    pub(super) fn stamps_of(&self, run: &Run<ReplyTo>) -> Stamps {
        Stamps {
            written_us: wrapped(run.written_us),
            read_us: wrapped(self.worker.clock.now_us()),
            backend: Some(self.id),
        }
    }

    /// Returns whether an error reply says that this replica cannot serve reads. The connection then
    /// becomes stale: it gets no reads until the replica has recovered.
    pub(super) fn note_replica_refusal(&self, reply: &[u8]) -> bool {
        let is_refused = self.status.target.role == BackendRole::Replica && is_read_refusal(reply);
        if is_refused && self.status.state() == ConnState::Ready {
            info!(self.worker.log, "replica cannot serve reads, using the primary";
                "backend" => %self.status.target.addr, "worker" => self.worker.index);
            self.status.become_state(ConnState::Stale);
        }
        is_refused
    }

    /// Whether a reply is the LOADING of a primary, which the client must not get directly. Only its
    /// session knows whether the client would then repeat other writes (INVARIANT V-6).
    fn counts_as_down(&self, reply: &[u8]) -> bool {
        resp::reply::is_error(reply)
            && state_error(reply) == Some("LOADING")
            && self.status.target.role == BackendRole::Primary
            && self.worker.shared.disconnects_on_failure()
    }

    #[cold]
    fn fail_front_as_unsent(&self) {
        if let Some((run, request)) = self.in_flight.front()
            && let Some(reply_to) = &run.reply_to
        {
            // `take_piece` has told the router that a redirected request is answered.
            let request = ForwardRequest { redirections: 0, ..*request };
            self.fail(reply_to, &[request], RequestFailure::BackendDown, self.stamps_of(run));
        }
    }

    fn retry_front(&mut self, elsewhere: Elsewhere) {
        let Some((run, request)) = self.in_flight.front() else {
            return;
        };
        if let (Some(reply_to), Some((data, parts))) = (&run.reply_to, &run.source) {
            let batch = ForwardBatch {
                reply_to: reply_to.clone(),
                data: data.clone(),
                parts: parts.clone(),
                requests: SmallVec::from([*request]),
                before: Before::Nothing,
            };
            match elsewhere {
                Elsewhere::Node(refusal) if !reply_to.readers().is_empty() => {
                    redirect_readers(self, &batch, &refusal);
                }
                elsewhere => self.retry(batch, elsewhere),
            }
        }
    }

    /// Handles the reply to a request of the connection itself, such as the read that checks a stale replica.
    fn take_own_reply(&mut self, reply: &[u8]) {
        // The reply to ASKING comes between those to EXISTS and to the script. So a status reply
        // must not overwrite the result of EXISTS, which is an integer if the node serves the keys.
        if !reply.starts_with(b"+") {
            self.has_accepted_keys = reply.starts_with(b":");
        }
        if self.status.state() == ConnState::Stale && !is_read_refusal(reply) {
            info!(self.worker.log, "replica serves reads again";
                "backend" => %self.status.target.addr, "worker" => self.worker.index);
            self.status.become_state(ConnState::Ready);
        }
    }
}

/// Records that the server has sent something.
fn note_input(conn: &mut BackendConnActor) {
    conn.last_io_ms = conn.worker.clock.now_ms();
    conn.status.read_ms.set(conn.last_io_ms);
    if conn.status.is_late.replace(false) {
        conn.end_silence();
        conn.worker.shared.busy_servers.clear(&conn.status.target.addr);
    }
}

/// Takes the replies at `start` that have a short form and belong to the front run, as nearly all replies do.
/// Returns their length; 0 if the first one needs [`BackendConnActor::take_piece`].
fn take_short(
    conn: &mut BackendConnActor,
    data: &Bytes,
    start: usize,
    collected: &mut Collected,
) -> usize {
    let is_plain = conn.conversion.is_none() && !conn.checks_misses && conn.refused.is_empty();
    if !is_plain {
        return 0;
    }
    let Some(run) = conn.in_flight.front_run() else { return 0 };
    // `Stage::Multi` is also the stage outside any transaction.
    if run.has_transactions || conn.replies.stage != Stage::Multi {
        return 0;
    }
    let Some(reply_to) = &run.reply_to else { return 0 };
    let requests = run.unanswered();
    if collected.replies.is_empty() {
        collected.start = start;
        if requests.len() > 1 {
            collected.replies = conn.worker.io.spares.replies.take_for_batch(requests.len());
        }
    }
    let mut rest = data.get(start..).unwrap_or_default();
    let mut count = 0;
    for request in requests {
        let is_simple = request.more_replies == 0 && request.redirections == 0;
        let len = resp::reply::short_len(rest).or_else(|| resp::reply::short_array_len(rest));
        let Some(len) = len else { break };
        if !is_simple {
            break;
        }
        collected.replies.push(ReplySpan {
            ticket: request.ticket,
            part: request.part,
            piece: Piece::Whole,
            len: u32::try_from(len).unwrap_or(u32::MAX),
        });
        rest = rest.get(len..).unwrap_or_default();
        count += 1;
    }
    if count == 0 {
        return 0;
    }
    collected.end = data.len() - rest.len();
    if count == requests.len() {
        let bytes = data.slice(collected.start..collected.end);
        send_replies(conn, run, reply_to, bytes, std::mem::take(&mut collected.replies));
    }
    conn.backoff.reset();
    ConnStatus::count(&conn.status.replies_total, count);
    if let Some(run) = conn.in_flight.answer(count) {
        conn.worker.io.spares.forwarded.put_from_batch(run.requests);
    }
    collected.end - start
}

/// Sends replies to requests of a run.
#[inline(always)]
fn send_replies(
    conn: &BackendConnActor,
    run: &Run<ReplyTo>,
    reply_to: &ReplyTo,
    data: Bytes,
    replies: SmallVec<ReplySpan, 1>,
) {
    let latency_us = conn.worker.clock.now_us().saturating_sub(run.entered_us);
    conn.status.latency.record(latency_us, replies.len() as u64);
    let stamps = conn.stamps_of(run);
    if conn.is_gated(run) {
        return conn.hold(reply_to, ReplyBatch { data, replies, stamps });
    }
    reply_to.send(Reply::Batch(ReplyBatch { data, replies, stamps }));
}

fn is_read_refusal(reply: &[u8]) -> bool {
    reply.strip_prefix(b"-").is_some_and(refuses_reads)
}
