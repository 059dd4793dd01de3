//! Bytes that wait to be written to a socket.
//!
//! Small pieces are copied into one buffer. Large ones stay shared [`Bytes`] and are not copied. One
//! vectored write sends both.
//!
//! ```text
//! segments: [sealed tail][64 KB of a value] ...   then   tail: small pieces
//! ```
//!
//! Bounds: the owner limits the length. A session compares it with its output limit, and a backend
//! connection limits its requests in flight.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use net::{Socket, socket};
use tokio::io::AsyncWrite;

use super::{TURN_BYTES_MAX, UNDIVIDED_BYTES_MAX, end_turn};

/// Pieces up to this size are copied into the tail. A copy of 4 KB is cheaper than a reference count
/// and an entry of the vectored write.
pub(crate) const COPY_BYTES_MAX: usize = 4 * 1024;

/// Bytes that must wait are copied up to this size. A slice would keep the whole chunk that it was
/// read into (`read_arena`), at most six times as much memory.
pub(crate) const WAITING_COPY_BYTES_MAX: usize = 32 * 1024;

/// The most pieces in one vectored write.
const SLICES_MAX: usize = 32;

/// An empty tail with more capacity is returned to the allocator.
const TAIL_CAPACITY_KEPT: usize = 64 * 1024;

/// The most memory that is allocated before its bytes arrive.
const EXPECTED_BYTES_MAX: usize = 1024 * 1024;

/// The most spare buffers of a worker. Most sessions write their output in the same turn, but some wait for the replies of
/// another server.
const SPARE_TAILS_MAX: usize = 32;

/// Beyond [`SPARE_TAILS_MAX`], only buffers of up to [`COPY_BYTES_MAX`] are kept, until the pool has this
/// many.
const SMALL_TAILS_MAX: usize = 256;

/// Bytes in the order in which they will be written.
#[derive(Debug, Default)]
pub(crate) struct OutBuffer {
    segments: VecDeque<Bytes>,
    segments_len: usize,
    /// The number of bytes that are written and cut off from the first segment. Their memory is only freed with its rest.
    segment_written: usize,
    tail: Vec<u8>,
    /// The number of bytes of `tail` that are written; 0 unless `segments` is empty.
    tail_written: usize,
    /// Whether the socket was full at the last flush, so that new bytes must wait.
    is_stalled: bool,
}

impl OutBuffer {
    /// The number of bytes to write.
    pub(crate) fn len(&self) -> usize {
        self.segments_len + self.tail.len() - self.tail_written
    }

    /// The number of bytes that are written, but share their memory with unwritten ones.
    pub(crate) fn written_bytes_kept(&self) -> usize {
        self.segment_written + self.tail_written
    }

    /// Whether all bytes are written.
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The buffer to which encoders append small pieces.
    pub(crate) fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.tail
    }

    /// Appends a copy.
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
    }

    /// Appends a piece. A small one is copied, a large one is shared.
    pub(crate) fn push(&mut self, bytes: &Bytes) {
        if bytes.len() <= self.copy_bytes_max() {
            self.tail.extend_from_slice(bytes);
            return;
        }
        self.seal_tail();
        self.segments_len += bytes.len();
        self.segments.push_back(bytes.clone());
    }

    /// Appends a range of a piece. A small one is copied, a large one is shared.
    #[inline]
    pub(crate) fn push_range(&mut self, bytes: &Bytes, range: Range<usize>) {
        match bytes.get(range.clone()) {
            Some(small) if small.len() <= self.copy_bytes_max() => {
                self.tail.extend_from_slice(small);
            }
            Some(_) => self.push(&bytes.slice(range)),
            None => debug_assert!(false, "the range is within the bytes"),
        }
    }

    /// The largest piece that is copied. It is larger while the socket is full, because a shared
    /// piece would then keep the chunk of its read for long.
    fn copy_bytes_max(&self) -> usize {
        if self.is_stalled { WAITING_COPY_BYTES_MAX } else { COPY_BYTES_MAX }
    }

    /// Whether the socket has not taken the last write.
    #[inline]
    pub(crate) fn is_stalled(&self) -> bool {
        self.is_stalled
    }

    /// Removes the first `count` bytes.
    pub(crate) fn advance(&mut self, mut count: usize) {
        while let Some(front) = self.segments.front_mut() {
            if count < front.len() {
                let _ = front.split_to(count);
                self.segments_len -= count;
                self.segment_written += count;
                return;
            }
            count -= front.len();
            self.segments_len -= front.len();
            self.segment_written = 0;
            self.segments.pop_front();
        }
        self.tail_written = (self.tail_written + count).min(self.tail.len());
        if self.tail_written == self.tail.len() {
            self.tail.clear();
            self.tail_written = 0;
        } else if self.tail_written >= TAIL_CAPACITY_KEPT.max(self.tail.len() / 2) {
            // Otherwise a client that never reads all its replies would keep the memory of all of them.
            self.drop_written_tail();
        }
    }

    #[cold]
    fn drop_written_tail(&mut self) {
        let written = std::mem::take(&mut self.tail_written);
        if self.tail.capacity() > EXPECTED_BYTES_MAX {
            // A small rest of a large merged reply must not keep the whole allocation.
            self.tail = self.tail.split_off(written);
        } else {
            self.tail.drain(..written);
        }
    }

    /// Removes all bytes.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Writes until all bytes are written or the socket is full. Returns the number of bytes that this call
    /// has written, and `Pending` if bytes remain. With `Pending`, the waker is registered.
    ///
    /// # Errors
    /// Errors of the socket; `WriteZero` if it accepts no bytes.
    pub(crate) fn poll_flush<W: AsyncWrite + Unpin>(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut W,
    ) -> (usize, Poll<std::io::Result<()>>) {
        let mut written = 0;
        while !self.is_empty() {
            match self.poll_write_once(cx, io) {
                Poll::Ready(Ok(0)) => {
                    return (written, Poll::Ready(Err(std::io::ErrorKind::WriteZero.into())));
                }
                Poll::Ready(Ok(count)) => {
                    self.advance(count);
                    written += count;
                }
                Poll::Ready(Err(error)) => return (written, Poll::Ready(Err(error))),
                Poll::Pending => {
                    self.is_stalled = true;
                    return (written, Poll::Pending);
                }
            }
        }
        self.is_stalled = false;
        (written, Poll::Ready(Ok(())))
    }

    /// Like [`Self::poll_flush`], but cheaper in the usual case: only small pieces, and a socket
    /// with room.
    #[inline(always)]
    pub(crate) fn poll_send(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut Socket,
    ) -> (usize, Poll<std::io::Result<()>>) {
        let mut sent = 0;
        if !self.is_stalled && self.segments.is_empty() && self.tail_written == 0 {
            sent = match socket::write_now(io, &self.tail) {
                Ok(sent) => sent,
                Err(error) => return (0, Poll::Ready(Err(error))),
            };
            if sent == self.tail.len() {
                self.tail.clear();
                return (sent, Poll::Ready(Ok(())));
            }
            self.advance(sent);
        }
        let (written, flushed) = self.poll_flush(cx, io);
        (sent + written, flushed)
    }

    /// Like [`Self::poll_send`], but it only writes [`TURN_BYTES_MAX`] of a large piece, and then lets the other tasks of the worker continue.
    pub(crate) fn poll_send_in_turns(
        &mut self,
        cx: &mut Context<'_>,
        io: &mut Socket,
    ) -> (usize, Poll<std::io::Result<()>>) {
        let front = self.segments.front().filter(|piece| piece.len() > UNDIVIDED_BYTES_MAX);
        let Some(part) = front.and_then(|piece| piece.get(..TURN_BYTES_MAX)) else {
            return self.poll_send(cx, io);
        };
        match Pin::new(io).poll_write(cx, part) {
            Poll::Ready(Ok(0)) => (0, Poll::Ready(Err(std::io::ErrorKind::WriteZero.into()))),
            Poll::Ready(Ok(count)) => {
                self.advance(count);
                end_turn(cx);
                (count, Poll::Pending)
            }
            Poll::Ready(Err(error)) => (0, Poll::Ready(Err(error))),
            Poll::Pending => {
                self.is_stalled = true;
                (0, Poll::Pending)
            }
        }
    }

    /// Releases the memory of an empty buffer, or adds it to `pool` if it is small.
    pub(crate) fn release(&mut self, pool: &mut Vec<Vec<u8>>) {
        debug_assert!(self.is_empty(), "only an empty buffer can release its memory");
        let tail = std::mem::take(&mut self.tail);
        self.tail_written = 0;
        if self.segments.capacity() > 0 {
            self.segments = VecDeque::new();
        }
        let capacity_max = match pool.len() {
            ..SPARE_TAILS_MAX => TAIL_CAPACITY_KEPT,
            SPARE_TAILS_MAX..SMALL_TAILS_MAX => COPY_BYTES_MAX,
            _ => return,
        };
        if (1..=capacity_max).contains(&tail.capacity()) {
            pool.push(tail);
        }
    }

    /// Returns the memory if nothing was appended, so that others use it while it is in the processor's cache.
    #[inline]
    pub(crate) fn release_unused(&mut self, pool: &RefCell<Vec<Vec<u8>>>) {
        if self.tail.is_empty() && self.segments.is_empty() {
            self.release(&mut pool.borrow_mut());
        }
    }

    /// Takes spare memory from `pool` if the buffer has none.
    pub(crate) fn acquire(&mut self, pool: &mut Vec<Vec<u8>>) {
        if self.tail.capacity() == 0
            && let Some(mut tail) = pool.pop()
        {
            tail.clear();
            self.tail = tail;
        }
    }

    /// Allocates the memory for `bytes` copied bytes at once if they would outgrow spare memory, because each
    /// growth copies the tail.
    pub(crate) fn expect(&mut self, bytes: usize) {
        if self.tail.capacity() == 0 && bytes > TAIL_CAPACITY_KEPT / 2 {
            self.tail = Vec::with_capacity(bytes.min(EXPECTED_BYTES_MAX));
        }
    }

    /// Turns the unwritten bytes of the tail into a segment, so that a new segment can follow them.
    fn seal_tail(&mut self) {
        if self.tail.len() == self.tail_written {
            self.tail.clear();
            self.tail_written = 0;
            return;
        }
        let mut sealed = Bytes::from(std::mem::take(&mut self.tail));
        let _ = sealed.split_to(self.tail_written);
        self.segment_written += std::mem::take(&mut self.tail_written);
        self.segments_len += sealed.len();
        self.segments.push_back(sealed);
    }

    fn poll_write_once<W: AsyncWrite + Unpin>(
        &self,
        cx: &mut Context<'_>,
        io: &mut W,
    ) -> Poll<std::io::Result<usize>> {
        let tail = self.tail.get(self.tail_written..).unwrap_or_default();
        if self.segments.is_empty() {
            return Pin::new(io).poll_write(cx, tail);
        }
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let pieces = self.segments.iter().map(|segment| &segment[..]).chain([tail]);
        let mut count = 0;
        for (slice, piece) in slices.iter_mut().zip(pieces) {
            *slice = IoSlice::new(piece);
            count += 1;
        }
        let slices = slices.get(..count).unwrap_or_default();
        let written = ready!(Pin::new(io).poll_write_vectored(cx, slices));
        Poll::Ready(written)
    }
}

#[cfg(test)]
mod tests;
