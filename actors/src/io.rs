//! The buffers between sockets and the pure cores: bytes that were read, and bytes to write.

pub(crate) mod local_queue;
mod mappings;
pub(crate) mod out_buffer;
pub(crate) mod read_arena;
pub(crate) mod spare_lists;
mod write_timer;

use std::ops::Range;
use std::pin::pin;
use std::task::Context;

use bytes::Bytes;

pub(crate) use mappings::Mappings;
pub(crate) use out_buffer::{COPY_BYTES_MAX, OutBuffer, WAITING_COPY_BYTES_MAX};
pub(crate) use read_arena::ReadArena;
pub(crate) use write_timer::{DelayId, WriteTimer};

/// A range of `data` that is kept for later. A small one is copied, because a slice would keep the
/// memory of the whole read.
pub(crate) fn detached(data: &Bytes, range: Range<usize>) -> Bytes {
    match data.get(range.clone()) {
        Some(small) if small.len() <= WAITING_COPY_BYTES_MAX => Bytes::copy_from_slice(small),
        Some(_) => data.slice(range),
        None => Bytes::new(),
    }
}

/// The most bytes of a heavy client that are read or written in one turn. A heavy client has a deep
/// pipeline or a large value. After its turn, the worker serves its other sockets, so that light
/// clients do not wait behind all of that data (INVARIANT Z-1).
pub(crate) const TURN_BYTES_MAX: usize = 64 * 1024;

/// A value up to this size is not worth several turns.
pub(crate) const UNDIVIDED_BYTES_MAX: usize = 256 * 1024;

/// Ends the turn of a task that has more work: it is woken again after the worker has looked at all
/// its sockets.
///
/// Calling the waker directly would not let the others run. Tokio polls up to 61 ready tasks before
/// it looks at the sockets, so a task that wakes itself could run that often first.
pub(crate) fn end_turn(cx: &mut Context<'_>) {
    // The first poll of `yield_now` defers the waker, and is always pending.
    let _ = pin!(tokio::task::yield_now()).poll(cx);
}
