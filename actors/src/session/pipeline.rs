//! Counts the writes among the requests that a library may resend together (INVARIANT V-6 in `failures.rs`).
//!
//! The proxy cannot see where a pipeline ends. It sees *pieces*: all requests since the client last had nothing unanswered or
//! unread. A transaction is one request.
//!
//! redis-py sends a pipeline in several pieces, and the proxy may answer one before the next arrives.
//! redis-py only begins another piece before or after a long one. So two pieces belong together if one of
//! them is long, unless they are [`PAUSE_MS`] apart. A piece with a transaction stands alone, because
//! libraries send the whole pipeline within the transaction.

use command::{Command, Effect};

use super::SessionActor;

/// A piece of this size is long. Of two consecutive pieces of redis-py, one has at least 6000 bytes.
const LONG_PIECE_BYTES: usize = 4096;

/// Pieces that are at least this far apart never belong to one pipeline.
const PAUSE_MS: u64 = 100;

/// The current pipeline of a client.
#[derive(Default)]
pub(super) struct Pipeline {
    /// The size of the current piece.
    bytes: usize,
    /// The requests of the current piece that may have written, or still may write.
    writes: u32,
    has_transaction: bool,
    /// The writes of the earlier pieces. They count if the current piece belongs to the same pipeline.
    earlier_writes: u32,
    follows_long_piece: bool,
    /// Until when the pipeline of a request that got LOADING may continue.
    refused_until_ms: u64,
}

impl Pipeline {
    /// The number of requests in the pipeline that may have written, or still may write.
    #[inline]
    pub(super) fn writes(&self) -> u32 {
        let continues_earlier =
            (self.follows_long_piece && !self.has_transaction) || self.has_long_piece();
        self.writes.saturating_add(if continues_earlier { self.earlier_writes } else { 0 })
    }

    #[inline]
    pub(super) fn add_writes(&mut self, count: u32) {
        self.writes = self.writes.saturating_add(count);
    }

    /// Stops counting a write that was not executed.
    pub(super) fn remove_write(&mut self) {
        self.writes = self.writes.saturating_sub(1);
    }

    pub(super) fn note_transaction(&mut self) {
        self.has_transaction = true;
    }

    /// Notes that a request has got LOADING, so the client will resend the whole pipeline.
    pub(super) fn note_refusal(&mut self, now_ms: u64) {
        self.refused_until_ms = now_ms + PAUSE_MS;
    }

    #[inline]
    fn has_long_piece(&self) -> bool {
        self.bytes >= LONG_PIECE_BYTES && !self.has_transaction
    }
}

/// Whether a second execution of a request could be noticed. This is also true for PUBLISH, EXEC and unknown
/// commands.
pub(super) fn may_write(command: Option<&Command>) -> bool {
    command.is_none_or(|command| {
        command.name() == "exec" || (!command.is_readonly() && command.effect() != Effect::Read)
    })
}

/// Whether the next bytes of the client begin another piece.
#[inline]
pub(super) fn is_piece_complete(session: &SessionActor) -> bool {
    session.window.is_empty() && session.out.is_empty() && !has_unread_requests(session)
}

/// Begins the next piece with the bytes that were just read.
#[inline]
pub(super) fn begin_piece(session: &mut SessionActor) {
    let pipeline = &mut session.pipeline;
    let last_reply_ms = session.client.record.progress_ms.get();
    let may_continue =
        !pipeline.has_transaction && session.worker.clock.now_ms() < last_reply_ms + PAUSE_MS;
    pipeline.earlier_writes = if may_continue { pipeline.writes() } else { 0 };
    pipeline.follows_long_piece = pipeline.has_long_piece();
    pipeline.bytes = 0;
    pipeline.writes = 0;
    pipeline.has_transaction = false;
}

/// Adds bytes to the current piece. Returns false if their requests must not be executed, because they may continue a pipeline
/// that has got LOADING. Closing the client then repeats no write.
#[inline]
pub(super) fn admit_bytes(session: &mut SessionActor, count: usize) -> bool {
    let pipeline = &mut session.pipeline;
    pipeline.bytes = pipeline.bytes.saturating_add(count);
    let continues_refused = pipeline.has_long_piece()
        && session.worker.clock.now_ms() < pipeline.refused_until_ms
        && pipeline.writes() == 0
        && !session.client.replies.reply_to().is_watching();
    !continues_refused
}

/// Whether the pipeline may have further requests that the session has not taken yet.
pub(super) fn may_continue(session: &SessionActor) -> bool {
    let is_recent = session.worker.clock.now_ms() < session.client.record.read_ms.get() + PAUSE_MS;
    has_unread_requests(session)
        || (session.pipeline.has_long_piece() && (is_recent || !session.window.has_room()))
}

#[inline]
fn has_unread_requests(session: &SessionActor) -> bool {
    !session.input.stalled.is_empty()
        || !session.input.partial.is_empty()
        || session.input.backlog.bytes() > 0
        || session.client.transaction.is_open()
}
