//! Closes a client whose blocking command may have taken an element (`interruption.rs`), or whose login ends before its replies.
//!
//! Bounds: the client is closed after at most [`UNBLOCK_TIMEOUT_MS`], or [`LAST_REPLY_TIMEOUT_MS`].

use actix::Context;

use super::interruption::Cause;
use super::{Phase, SessionActor};
use crate::message::client_error::CloseReason;

/// How long a server may take to unblock the command of a client that is closed.
const UNBLOCK_TIMEOUT_MS: u64 = 5000;

/// Replaces [`UNBLOCK_TIMEOUT_MS`] for a client that has closed its sending side, or lost its
/// login. Such a client may still read, so this limit outlasts a stall of a server or a replica.
const LAST_REPLY_TIMEOUT_MS: u64 = 60_000;

/// Interrupts the blocking command of the client. Returns false if none is running.
pub(super) fn interrupt(session: &SessionActor, cause: Cause) -> bool {
    if let Some(command) = &session.client.blocking
        && command.is_running()
    {
        command.request(cause);
        return true;
    }
    false
}

/// Closes the client after it has received what a server has taken for it, so that no popped element is lost.
/// Returns false if the client must be closed now.
pub(super) fn close_later(session: &mut SessionActor, reason: CloseReason) -> bool {
    let is_running = interrupt(session, Cause::Close);
    let record = &session.client.record;
    if record.lingering_ms.get().is_some() {
        if is_running {
            slog::warn!(session.worker.log, "a blocked client is closed before its server has \
                answered: an element that the server takes now is lost"; "session" => record.id);
        }
        return false;
    }
    let may_be_unsent = reason == CloseReason::Killed
        && session.client.blocking.is_some()
        && !session.out.is_empty();
    let has_open_replies = !is_running && is_revoked_early(session);
    if !is_running && !may_be_unsent && !has_open_replies {
        return false;
    }
    // The supervisor closes the client shortly after the time in `lingering_ms`, so a time in the
    // future serves as the deadline.
    let may_read =
        has_open_replies || (reason == CloseReason::ByClient && session.input.is_half_closed);
    let limit_ms = if may_read { LAST_REPLY_TIMEOUT_MS } else { UNBLOCK_TIMEOUT_MS };
    record.lingering_ms.set(Some(session.worker.clock.now_ms() + limit_ms));
    session.drain(reason);
    true
}

/// Closes a client because a new one needs its place.
pub(super) fn give_place(session: &mut SessionActor, ctx: &mut Context<SessionActor>) {
    let record = &session.client.record;
    // The blocking command of the client may have reached a server since the supervisor has chosen
    // this client. Closing at once could then lose an element that the server has taken.
    if record.is_blocked.get()
        && !record.has_left.get()
        && close_later(session, CloseReason::Displaced)
    {
        return;
    }
    // The client will probably repeat its unanswered requests, so the held ones are given up. There
    // are two exceptions: INVARIANT R-8 decides about the requests of a client that has left, and a
    // client that has turned its replies off repeats no request.
    if !session.client.record.has_left.get() && !session.window.is_muted() {
        session.client.replies.give_up();
    }
    session.close(CloseReason::Displaced, ctx);
}

/// Closes a client that may have missed a message, after the replies to its requests in flight.
pub(super) fn close_subscriber(session: &mut SessionActor) {
    let is_closing = matches!(session.phase, Phase::Draining | Phase::Lingering);
    if !is_closing && !close_later(session, CloseReason::MessagesMissed) {
        session.drain(CloseReason::MessagesMissed);
    }
}

/// Whether a client has lost its login before the replies to requests that it was allowed to
/// send. Those replies may be popped jobs. A client that gets messages does not count, because it
/// must not receive further ones.
fn is_revoked_early(session: &SessionActor) -> bool {
    let record = &session.client.record;
    let gets_messages =
        record.topics.get().is_any() || record.is_monitor.get() || record.tracking.get().is_some();
    record.is_revoked.get()
        && !gets_messages
        && session.cancellable.is_none()
        && !(session.window.is_empty() && session.out.is_empty())
}

/// Like [`close_later`], but for a client that has closed its sending side during a blocking
/// command.
pub(super) fn close_after_input(session: &mut SessionActor) -> bool {
    session.input.is_half_closed = true;
    let is_closing = session.client.record.lingering_ms.get().is_some();
    interrupt(session, Cause::EndOfInput)
        && (is_closing || close_later(session, CloseReason::ByClient))
}
