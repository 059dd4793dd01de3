//! Counts the writes among the requests that a library may resend together (INVARIANT V-6 in `failures.rs`).
//!
//! The proxy cannot see where a pipeline ends. It counts all requests since the client last had nothing unanswered or unread.
//! A transaction is one request.
//!
//! Libraries send a long pipeline in several pieces, and the proxy may answer one before the next arrives. So after a long piece,
//! the pipeline only ends with a pause of [`PAUSE_MS`].

use command::{Command, Effect};

use super::SessionActor;

/// redis-py sends pieces of at least 6000 bytes.
pub(super) const LONG_PIECE_BYTES: usize = 4096;

const PAUSE_MS: u64 = 100;

/// The current pipeline of a client.
#[derive(Default)]
pub(super) struct Pipeline {
    /// Its requests that may have written, or still may.
    writes: u32,
    /// A long piece with several requests has arrived.
    is_long: bool,
}

impl Pipeline {
    pub(super) fn writes(&self) -> u32 {
        self.writes
    }

    #[inline]
    pub(super) fn add_writes(&mut self, count: u32) {
        self.writes = self.writes.saturating_add(count);
    }

    /// One of its writes was not executed.
    pub(super) fn remove_write(&mut self) {
        self.writes = self.writes.saturating_sub(1);
    }

    pub(super) fn note_long_piece(&mut self) {
        self.is_long = true;
    }
}

/// Whether a second execution of a request could be noticed. That includes PUBLISH, EXEC and unknown commands.
pub(super) fn may_write(command: Option<&Command>) -> bool {
    command.is_none_or(|command| {
        command.name() == "exec" || (!command.is_readonly() && command.effect() != Effect::Read)
    })
}

/// Whether the next bytes of the client may begin another pipeline than one that matters.
#[inline]
pub(super) fn is_complete(session: &SessionActor) -> bool {
    (session.pipeline.writes > 0 || session.pipeline.is_long)
        && session.window.is_empty()
        && session.out.is_empty()
        && !has_unread_requests(session)
}

/// Begins the next pipeline with the bytes that were just read, unless they probably continue a long one.
#[inline]
pub(super) fn begin_next(session: &mut SessionActor) {
    let last_reply_ms = session.client.record.progress_ms.get();
    let was_long = std::mem::take(&mut session.pipeline.is_long);
    if !was_long || session.worker.clock.now_ms() >= last_reply_ms + PAUSE_MS {
        session.pipeline.writes = 0;
    }
}

/// Whether the pipeline may have further requests that the session has not taken yet.
pub(super) fn may_continue(session: &SessionActor) -> bool {
    let is_recent = session.worker.clock.now_ms() < session.client.record.read_ms.get() + PAUSE_MS;
    has_unread_requests(session)
        || (session.pipeline.is_long && (is_recent || !session.window.has_room()))
}

#[inline]
fn has_unread_requests(session: &SessionActor) -> bool {
    !session.input.stalled.is_empty()
        || !session.input.partial.is_empty()
        || session.input.backlog.bytes() > 0
        || session.client.transaction.is_open()
}
