//! The buffers between sockets and the pure cores: bytes that were read, and bytes to write.

pub(crate) mod local_queue;
mod mappings;
pub(crate) mod out_buffer;
pub(crate) mod read_arena;
pub(crate) mod spare_lists;
mod write_timer;

use std::ops::Range;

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
