//! Passes large values to sessions in pipes, so that their bytes are never copied.
//!
//! If a large reply is expected, the connection looks at its header without reading it. The header of a bulk string has the
//! length of the whole reply, and exactly these bytes are moved into pipes. A reply can change between pipes and ordinary
//! reads at any byte. See `docs/internals/decisions/0011-large-values-stay-in-the-kernel.md`.

use net::pipe::peek;
use resp::reply::{Item, ReplyFramer, header};

use crate::backend_conn::scripts::Stage;
use crate::backend_conn::{BackendConnActor, ConnStatus};
use crate::message::reply::{Piece, PipedReply, Reply, ReplySpan};

/// Copying smaller values is cheaper than the additional system calls.
const PIPED_BYTES_MIN: usize = 32 * 1024;

/// The most bytes of one piece. The session may have to read the piece into memory.
const PIECE_BYTES_MAX: usize = 256 * 1024;

/// Passes on the next bytes of the socket. `None` if they have to be read, or if there are none.
pub(super) fn pass_on(conn: &mut BackendConnActor) -> Option<()> {
    let (run, request) = conn.in_flight.front()?;
    let is_expected = request.reply.bytes(0) >= PIPED_BYTES_MIN;
    let is_simple = !request.is_in_parts && request.more_replies == 0 && request.redirections == 0;
    // In a transaction, the reply of a script is read like an ordinary one.
    if !is_expected
        || !is_simple
        || run.has_transactions
        || conn.is_gated(run)
        || !is_possible(conn)
    {
        return None;
    }
    let reply_to = run.reply_to.as_ref().filter(|reply_to| reply_to.is_session())?;
    let io = conn.io.as_ref()?;
    let is_begun = conn.replies.is_front_begun;
    let remaining = if !is_begun {
        // 16 bytes hold the header of a bulk string: `$`, up to 13 digits, and CRLF.
        large_len(peek(io, &mut [0; 16]))?
    } else if conn.replies.is_push {
        return None;
    } else {
        conn.replies.framer.bytes_to_end()?
    };
    let pipe = conn.worker.io.pipes.fill(io, remaining.min(PIECE_BYTES_MAX))?;
    let missing = remaining - pipe.bytes();
    let piece = match (missing, is_begun) {
        (0, false) => Piece::Whole,
        (0, true) => Piece::Last,
        _ => Piece::More,
    };
    conn.worker.clock.refresh();
    conn.status.latency.record(conn.worker.clock.now_us().saturating_sub(run.entered_us), 1);
    let len = u32::try_from(pipe.bytes()).unwrap_or(u32::MAX);
    let span = ReplySpan { ticket: request.ticket, part: request.part, piece, len };
    reply_to.send(Reply::Piped(PipedReply { pipe, span, missing, stamps: conn.stamps_of(run) }));
    conn.replies.framer = ReplyFramer::before_end(missing);
    conn.replies.is_front_begun = missing > 0;
    conn.replies.is_push = false;
    if missing == 0 {
        conn.backoff.reset();
        ConnStatus::count(&conn.status.replies_total, 1);
        conn.in_flight.answer_front();
    }
    Some(())
}

/// Whether replies are sent unchanged, and all earlier bytes have been passed on.
fn is_possible(conn: &BackendConnActor) -> bool {
    conn.worker.settings.config.backend_splice
        && conn.conversion.is_none()
        && conn.worker.value_codec.is_none()
        && conn.replies.stage == Stage::Multi
        && conn.replies.carried.is_empty()
}

/// The length of the reply with this beginning, if it is a large bulk string.
fn large_len(beginning: &[u8]) -> Option<usize> {
    match (beginning.first(), header(beginning)) {
        (Some(b'$'), Ok(Item::Bulk { len, body })) if body >= PIPED_BYTES_MIN => Some(len + body),
        _ => None,
    }
}
