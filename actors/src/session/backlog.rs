//! The input of a client that writes a whole pipeline before it reads a reply.
//!
//! The session takes no requests while replies wait, and such a client reads no replies until it has written
//! all requests. So when the client has read nothing for [`PATIENCE`], its input is kept here, and later read
//! like the socket. TCP still slows down a client that reads.
//!
//! Bounds: the bytes count for `session_output_bytes_max` and `proxy_max_offheap_size`.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf as _, BufMut, BytesMut};
use net::Socket;
use net::socket::InputWatch;
use tokio::time::{Instant, Sleep, sleep};
use tokio_util::io::poll_read_buf;

use super::{Phase, SessionActor};
use crate::message::client_error::CloseReason;

/// How long a client must have read no reply before the session begins to keep its input.
const PATIENCE: Duration = Duration::from_millis(100);
const CHUNK_BYTES: usize = 64 * 1024;
/// The most reads before the other clients of the worker continue.
const READS_PER_TURN: usize = 8;

/// The input that is kept for a client that writes a whole pipeline before it reads a reply.
#[derive(Default)]
pub(super) struct Backlog(Option<Box<KeptInput>>);

struct KeptInput {
    /// The kept bytes, in order. No chunk is empty.
    chunks: VecDeque<BytesMut>,
    bytes: usize,
    /// The time of the last progress of the client. `patience` ends [`PATIENCE`] after that time.
    progress_ms: u64,
    patience: Pin<Box<Sleep>>,
}

impl Backlog {
    #[inline]
    pub(super) fn bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |kept| kept.bytes)
    }

    /// The kept input, in order.
    pub(super) fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        self.0.iter().flat_map(|kept| &kept.chunks).map(|chunk| &chunk[..])
    }

    /// Reads the next bytes of the client, from here or from its socket.
    #[inline(always)]
    pub(super) fn poll_read(
        &mut self,
        io: &mut Socket,
        cx: &mut Context<'_>,
        buffer: &mut impl BufMut,
    ) -> Poll<io::Result<usize>> {
        if self.0.is_some()
            && let Some(count) = self.take_into(buffer)
        {
            return Poll::Ready(Ok(count));
        }
        poll_read_buf(Pin::new(io), cx, buffer)
    }

    #[cold]
    fn take_into(&mut self, buffer: &mut impl BufMut) -> Option<usize> {
        self.0.take_if(|kept| kept.bytes == 0);
        let kept = self.0.as_mut()?;
        let chunk = kept.chunks.front_mut()?;
        let count = chunk.len().min(buffer.chunk_mut().len());
        buffer.put((&mut *chunk).take(count));
        if chunk.is_empty() {
            kept.chunks.pop_front();
        }
        kept.bytes -= count;
        Some(count)
    }
}

/// Reads the input of a client whose socket takes no more replies.
#[cold]
pub(super) fn fill(session: &mut SessionActor, cx: &mut Context<'_>) -> Result<(), CloseReason> {
    let record = &session.client.record;
    let replies = session.output_bytes();
    // Somebody else reads this socket: the link of a replica, or the next process, which already
    // has the socket of a subscriber that leaves.
    let has_other_reader = session.phase == Phase::Replicating
        || (session.phase == Phase::Leaving && record.topics.get().is_any());
    if session.may_enter() || has_other_reader || !session.client.is_authenticated() {
        return Ok(());
    }
    let progress_ms = record.write_ms.get();
    let kept = session.input.backlog.0.get_or_insert_with(|| {
        Box::new(KeptInput {
            chunks: VecDeque::new(),
            bytes: 0,
            progress_ms,
            patience: Box::pin(sleep(PATIENCE)),
        })
    });
    if std::mem::replace(&mut kept.progress_ms, progress_ms) != progress_ms {
        kept.patience.as_mut().reset(Instant::now() + PATIENCE);
    }
    if kept.patience.as_mut().poll(cx).is_pending() {
        return Ok(());
    }
    session.input.watch = InputWatch::default();
    for _ in 0..READS_PER_TURN {
        let has_room = kept.chunks.back().is_some_and(|last| last.len() < last.capacity());
        let unfilled = if has_room { kept.chunks.pop_back() } else { None };
        let mut chunk = unfilled.unwrap_or_else(|| BytesMut::with_capacity(CHUNK_BYTES));
        let read = poll_read_buf(Pin::new(&mut session.io), cx, &mut chunk);
        if !chunk.is_empty() {
            kept.chunks.push_back(chunk);
        }
        match read {
            // The end of the input need not be stored: the socket reports it again when the session
            // has taken the kept requests.
            Poll::Pending | Poll::Ready(Ok(0)) => return Ok(()),
            Poll::Ready(Ok(count)) => kept.bytes += count,
            Poll::Ready(Err(_)) => return Err(CloseReason::ByClient),
        }
        if replies + kept.bytes > session.worker.settings.config.session_output_bytes_max {
            return Err(CloseReason::OutputLimit);
        }
        if kept.chunks.back().is_some_and(|last| last.len() == last.capacity()) {
            // Writing a long pipeline may take more than `session_send_timeout`, so each full chunk
            // restarts that limit. A few bytes do not, or a client could keep its unread replies in
            // memory forever.
            kept.progress_ms = session.worker.clock.now_ms();
            record.write_ms.set(kept.progress_ms);
        }
    }
    cx.waker().wake_by_ref();
    Ok(())
}
