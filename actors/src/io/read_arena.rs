//! The memory into which a worker reads, shared by all its sockets.
//!
//! A socket with data is read into the free space of one chunk, and the data is split off as shared
//! [`Bytes`]. So an idle connection has no read buffer, and the bytes of a request are copied only
//! into the output buffer of the backend connection.
//!
//! Bounds: one chunk of [`CHUNK_BYTES`] per worker, and the chunks to which `Bytes` still refer.
//! Sessions and backend connections copy small pieces before they keep them.

use bytes::{Bytes, BytesMut};

use super::out_buffer::WAITING_COPY_BYTES_MAX;

/// Size of a chunk: two reads of a 64 KB value.
const CHUNK_BYTES: usize = 192 * 1024;

/// The least space for a read. A value of 64 KB and its header fit, so they arrive in one read and
/// need no copy.
pub(crate) const SPARE_BYTES_MIN: usize = 72 * 1024;

/// The chunk for the next read.
#[derive(Debug, Default)]
pub(crate) struct ReadArena {
    chunk: BytesMut,
}

impl ReadArena {
    /// Returns a buffer that begins with `carried`, the incomplete end of the last read of this socket,
    /// and has at least [`SPARE_BYTES_MIN`] of space after it.
    #[inline]
    pub(crate) fn begin(&mut self, carried: &[u8]) -> &mut BytesMut {
        let needed = carried.len() + SPARE_BYTES_MIN;
        // Reuses a chunk from the beginning if no `Bytes` refer to it.
        if self.chunk.capacity() < needed && !self.chunk.try_reclaim(needed) {
            self.chunk = BytesMut::with_capacity(CHUNK_BYTES.max(needed));
        }
        if !carried.is_empty() {
            self.chunk.extend_from_slice(carried);
        }
        &mut self.chunk
    }

    /// Takes the carried bytes together with those of the read.
    pub(crate) fn take(&mut self) -> Bytes {
        self.chunk.split().freeze()
    }

    /// The bytes that [`Self::take`] would return.
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.chunk
    }

    /// Takes the bytes before `start`, and the others as a buffer with `room` for more. `None` if the chunk does not have this
    /// room, or if the buffer is too small to justify keeping the chunk.
    pub(crate) fn take_with_room(
        &mut self,
        start: usize,
        room: usize,
    ) -> Option<(Bytes, BytesMut)> {
        let end = self.chunk.len().checked_add(room).filter(|end| *end <= self.chunk.capacity())?;
        if self.chunk.len().checked_sub(start)? + room <= WAITING_COPY_BYTES_MAX {
            return None;
        }
        let unused = self.chunk.split_off(end);
        let mut taken = std::mem::replace(&mut self.chunk, unused);
        Some((taken.split_to(start).freeze(), taken))
    }

    /// Discards the carried bytes after a read without data.
    pub(crate) fn discard(&mut self) {
        self.chunk.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn carried_bytes_precede_the_read_ones() {
        let mut arena = ReadArena::default();
        arena.begin(b"left").extend_from_slice(b"over");
        assert_eq!(arena.take(), "leftover");
    }

    #[test]
    fn a_read_always_has_space() {
        let mut arena = ReadArena::default();
        let mut taken = Vec::new();
        for _ in 0..20 {
            let buffer = arena.begin(b"abc");
            assert!(buffer.capacity() - buffer.len() >= SPARE_BYTES_MIN);
            buffer.extend_from_slice(&[7; 30_000]);
            taken.push(arena.take());
        }
        assert!(taken.iter().all(|bytes| bytes.len() == 30_003));
    }

    #[test]
    fn a_large_request_is_completed_where_it_was_read() {
        let mut arena = ReadArena::default();
        arena.begin(b"before").extend_from_slice(&[7; 30_000]);
        let address = arena.bytes()[6..].as_ptr();
        assert!(arena.take_with_room(6, CHUNK_BYTES).is_none());
        let (before, mut begun) = arena.take_with_room(6, 40_000).unwrap();
        arena.begin(b"another socket");
        begun.extend_from_slice(&[7; 40_000]);
        assert_eq!((&before[..], begun.as_ptr()), (&b"before"[..], address));
        assert_eq!(begun, vec![7; 70_000]);
        assert_eq!(arena.take(), "another socket");
    }

    #[test]
    fn a_discarded_read_leaves_no_bytes() {
        let mut arena = ReadArena::default();
        arena.begin(b"abc");
        arena.discard();
        arena.begin(b"d");
        assert_eq!(arena.take(), "d");
    }
}
