//! Takes the replies and the other messages for a client from the session's queue.
//!
//! Replies enter the window, which appends them to the output in the order of the requests.

use bytes::Bytes;
use smallvec::SmallVec;

use super::entry::{compression, evalsha, holding, units};
use super::{Phase, SessionActor, closing, failures, hot_keys, replica_link, tracking};
use crate::client::window::{is_next_unchanged, take_largest_expanded};
use crate::io::WAITING_COPY_BYTES_MAX;
use crate::message::client_error::CloseReason;
use crate::message::reply::{Piece, PipedReply, RepliesFailed, Reply, ReplyBatch, SharedReply};
use crate::stats::slow_log::Stamps;

/// Handles the messages that wait now. Returns whether the mailbox has to be read, or the reason to close the client.
pub(super) fn take_all(session: &mut SessionActor) -> Result<bool, CloseReason> {
    let mut has_mail = false;
    let mut failed = Vec::new();
    for _ in 0..session.client.replies.len() {
        match session.client.replies.pop() {
            Some(Reply::Batch(mut batch)) => {
                if session.stages.sent_unit.is_some() {
                    units::take_reply(session, &mut batch);
                }
                if batch.data.len() > WAITING_COPY_BYTES_MAX {
                    prepare_to_wait(session, &mut batch.data);
                }
                take_batch(session, &batch);
                session.worker.io.spares.replies.put_from_batch(batch.replies);
            }
            Some(Reply::Mail) => has_mail = true,
            Some(reply) => take(session, reply, &mut failed)?,
            None => break,
        }
        write_pushes(session);
    }
    if !failed.is_empty() {
        failures::settle_all(session, &failed)?;
        write_pushes(session);
    }
    Ok(has_mail)
}

/// Appends the waiting messages to the output, also those that are repeated after the replies that have just left the window.
#[inline(always)]
pub(super) fn write_pushes(session: &mut SessionActor) {
    if session.pushes.can_write() && !session.window.is_within_reply() {
        session.pushes.repeat(&session.client.record, |ticket| session.window.is_sent(ticket));
        session.out.acquire(&mut session.worker.io.out_pool.borrow_mut());
        session.pushes.write(session.client.record.protocol.get(), &mut session.out);
    }
}

/// Handles any message, or adds it to `failed`. Not inlined, so that the code for batches stays small.
#[inline(never)]
fn take(
    session: &mut SessionActor,
    reply: Reply,
    failed: &mut Vec<RepliesFailed>,
) -> Result<(), CloseReason> {
    match reply {
        Reply::Batch(batch) => take_batch(session, &batch),
        Reply::Piped(piped) => take_piped(session, piped)?,
        Reply::Shared(shared) => take_shared(session, *shared),
        Reply::Failed(batch) => failed.push(batch),
        Reply::Split(merges) => {
            for (ticket, merge) in merges {
                session.window.plan_merge(ticket, merge);
            }
        }
        Reply::Local(ticket, mut reply) => {
            // The clock may be late, because the reply can come from another worker.
            session.worker.clock.refresh();
            // ORDER: the error is checked while a client whose EXEC has failed still counts as one that
            // watches keys.
            if reply.starts_with(b"-") {
                reply = failures::check_error(session, ticket, reply);
            }
            if session.client.record.runs_alone.replace(false) {
                session.client.record.is_blocked.set(false);
                session.pushes.hold(false);
                session.cancellable = None;
                let now_ms = session.worker.clock.now_ms();
                session.client.record.progress_ms.set(now_ms);
                session.client.update_primary_reads(&session.worker.settings, now_ms);
                replica_link::serving::begin(session);
            }
            hot_keys::measure_local(session, ticket, reply.len());
            session.window.stamp(Stamps::unsent(session.worker.clock.now_us()));
            session
                .window
                .settle_local(ticket, &mut session.out, |out| out.extend_from_slice(&reply));
        }
        Reply::Push(message) if !matches!(session.phase, Phase::Lingering | Phase::Replicating) => {
            session.pushes.add(&session.client.record, message);
        }
        Reply::Push(_) | Reply::Mail => {}
        Reply::MessagesMissed => closing::close_subscriber(session),
        Reply::Invalidate(invalidation) => tracking::take_invalidation(session, &invalidation),
        Reply::RedirectBroken => tracking::report_broken_redirect(session),
        Reply::Monitor(line) => {
            // An empty line means that the client has fallen too far behind (`client/monitors.rs`).
            if line.line.is_empty() {
                return Err(CloseReason::OutputLimit);
            }
            if session.client.record.is_monitor.get() {
                session.pushes.add_line(line.line.clone());
            }
        }
        Reply::Resume => holding::resume(session),
        // Extends the time limit for replies.
        Reply::StillParked => {
            session.client.record.progress_ms.set(session.worker.clock.now_ms());
        }
    }
    Ok(())
}

#[inline(always)]
fn take_batch(session: &mut SessionActor, batch: &ReplyBatch) {
    if session.stages.sent_script.is_some() && evalsha::repeat(session, batch) {
        return;
    }
    if session.worker.value_codec.is_some() {
        compression::find_compressed(session, batch);
    }
    session.out.acquire(&mut session.worker.io.out_pool.borrow_mut());
    let maybe_large = session.window.maybe_large();
    session.window.settle_batch(batch, &mut session.out);
    session.out.release_unused(&session.worker.io.out_pool);
    if !session.measured.is_empty() {
        hot_keys::measure(session, &batch.replies, batch.stamps);
    }
    let has_maybe_large = session.window.maybe_large() < maybe_large;
    let first_replies = &session.worker.servers.first_replies;
    session.reply_sizes.update(batch, has_maybe_large, first_replies);
    let expanded = take_largest_expanded(&mut session.window);
    session.reply_sizes.update_with_expanded(expanded, first_replies);
    session.client.record.progress_ms.set(session.worker.clock.now_ms());
}

/// Whether new replies will wait behind others.
fn must_wait(session: &SessionActor) -> bool {
    session.out.is_stalled() || session.window.retained_bytes() > 0
}

/// Moves large replies out of the allocator's memory if they will wait behind others.
#[inline(never)]
fn prepare_to_wait(session: &SessionActor, replies: &mut Bytes) {
    if must_wait(session)
        && let Some(copy) = session.worker.shared.buffered.copy_waiting(replies)
    {
        *replies = copy;
    }
}

/// Takes the reply to a read that several clients share. If it has to wait, the first such reader
/// makes the copy and the others use it, because a copy for each would multiply its memory.
fn take_shared(session: &mut SessionActor, shared: SharedReply) {
    let SharedReply { mut batch, waiting } = shared;
    if must_wait(session) {
        let prepared = waiting.get_or_init(|| {
            prepare_to_wait(session, &mut batch.data);
            batch.data.clone()
        });
        batch.data = prepared.clone();
    }
    take_batch(session, &batch);
}

/// Sends the bytes of a pipe to the client if nothing has to be sent before them. Bytes that cannot be sent
/// now are read into memory, so a slow client never keeps a pipe.
fn take_piped(session: &mut SessionActor, piped: PipedReply) -> Result<(), CloseReason> {
    let PipedReply { mut pipe, span, missing, stamps } = piped;
    let is_next = session.out.is_empty()
        && is_next_unchanged(&session.window, span.ticket)
        && session.stages.sent_script.is_none();
    let sent = if is_next { pipe.send(&session.io) } else { 0 };
    let mut data =
        Bytes::from(session.worker.io.pipes.drain(pipe).map_err(|_| CloseReason::BrokenReply)?);
    if sent == 0 {
        prepare_to_wait(session, &mut data);
        take_batch(session, &ReplyBatch { data, replies: SmallVec::from([span]), stamps });
        return Ok(());
    }
    hot_keys::measure(session, &[span], stamps);
    // The pipe has sent the first bytes past the window. So the rest is settled as a piece, never
    // as a whole reply.
    let piece = if missing == 0 { Piece::Last } else { Piece::More };
    session.window.stamp(stamps);
    session.window.settle(span.ticket, span.part, piece, &data, 0..data.len(), &mut session.out);
    let worker = &session.worker;
    session.reply_sizes.update_with_piece(
        span.len as usize,
        missing,
        &worker.servers.first_replies,
    );
    worker.count_bytes_out(&session.client.record, sent);
    session.client.record.progress_ms.set(worker.clock.now_ms());
    Ok(())
}
