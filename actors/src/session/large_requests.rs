//! Decides where the bytes of a large request are read to, so that they are not copied.
//!
//! A request has to be contiguous, but its size is only known after the first read, which uses the worker's arena:
//!
//! * If the chunk has room for the rest, the request is completed there ([`take_read`]).
//! * Otherwise its beginning is copied to a buffer of its size. The next reads into the arena are then limited to
//!   [`SHORT_READ_BYTES`], so that only this much of further large requests is copied. The limit ends when small requests
//!   fill a read.
//! * The buffer of a request with many arguments doubles whenever it is full.
//!
//! Pure. Bounds: the memory that is reserved for a request is at most [`RESERVED_BYTES_MAX`], unless the
//! client has already sent that many bytes of the request, or an earlier request of half its size.

use bytes::{Bytes, BytesMut};
use memchr::memmem;
use resp::request::{Framed, RequestFramer, RequestLimits};

use crate::io::{COPY_BYTES_MAX, ReadArena};

/// Requests above this size are read into a buffer of their own. The beginning of a smaller one is
/// copied to the buffer of the next read.
pub(super) const LARGE_REQUEST_BYTES: usize = 16 * 1024;

/// Space beyond the end of a large request. After a read that fills its buffer, another one is
/// necessary to find out whether there is more data; this space avoids most of them.
const READ_AHEAD_BYTES: usize = 1024;

/// The most bytes of a read that may begin a large request.
const SHORT_READ_BYTES: usize = COPY_BYTES_MAX;

/// The memory that is reserved for a large request before the client has sent as many bytes.
const RESERVED_BYTES_MAX: usize = 1024 * 1024;

/// What a session remembers of the large requests of its client.
#[derive(Debug, Default)]
pub(super) struct LargeRequests {
    has_short_reads: bool,
    /// The size of the last large request.
    last_bytes: u32,
}

impl LargeRequests {
    /// The most bytes of the next read into the arena.
    #[inline]
    pub(super) fn read_bytes_max(&self) -> usize {
        if self.has_short_reads { SHORT_READ_BYTES } else { usize::MAX }
    }

    /// Records a read into the arena, before its requests are processed.
    #[inline]
    pub(super) fn note_read(&mut self, bytes: usize) {
        self.has_short_reads &= bytes < SHORT_READ_BYTES;
    }

    /// The least number of bytes that the large request in `input` still lacks; 0 if it is complete or invalid. The size of a
    /// request with many arguments is only known with the last one.
    #[cold]
    pub(super) fn missing(&mut self, input: &[u8], framer: &mut RequestFramer) -> usize {
        if let Ok(Framed::Incomplete { missing }) = framer.next(input, &mut Vec::new()) {
            return missing;
        }
        self.last_bytes = u32::try_from(input.len()).unwrap_or(u32::MAX);
        0
    }

    /// Copies the beginning of a request to a buffer with room for the rest.
    pub(super) fn keep(&mut self, beginning: &[u8], missing: usize) -> BytesMut {
        self.has_short_reads |= beginning.len() + missing > LARGE_REQUEST_BYTES;
        let room = self.room(beginning.len(), missing);
        let mut input = BytesMut::with_capacity(beginning.len() + room);
        input.extend_from_slice(beginning);
        input
    }

    /// Makes room for the next read of a large request.
    pub(super) fn reserve(&self, input: &mut BytesMut, missing: usize) {
        input.reserve(self.room(input.len(), missing));
    }

    /// The space for the rest of a request. There are at most two steps, so at most the first megabyte is copied.
    fn room(&self, received: usize, missing: usize) -> usize {
        // The announced size is only believed if the client has shown that it sends so much.
        // Otherwise a short header could reserve a lot of memory.
        let is_trusted = received >= RESERVED_BYTES_MAX || missing / 2 <= self.last_bytes as usize;
        let room = if is_trusted { missing } else { missing.min(RESERVED_BYTES_MAX - received) };
        room + READ_AHEAD_BYTES
    }
}

/// Takes the bytes of a read. If they end within a large request and the chunk has room for the rest of this
/// request, the beginning of the request is returned separately, with that room and the number of missing
/// bytes.
#[inline]
pub(super) fn take_read(
    arena: &mut ReadArena,
    framer: &RequestFramer,
) -> (Bytes, Option<(BytesMut, usize)>) {
    if arena.bytes().len() > LARGE_REQUEST_BYTES
        && let Some((start, missing)) = large_incomplete(arena.bytes(), framer.limits())
        && let Some((complete, begun)) = arena.take_with_room(start, missing + READ_AHEAD_BYTES)
    {
        return (complete, Some((begun, missing)));
    }
    (arena.take(), None)
}

/// The start and the missing bytes of a large, incomplete request at the end of `data`.
#[cold]
fn large_incomplete(data: &[u8], limits: RequestLimits) -> Option<(usize, usize)> {
    let mut framer = RequestFramer::new(limits);
    let mut spans = Vec::new();
    let mut start = 0;
    let mut is_end_checked = false;
    loop {
        let rest = data.get(start..).filter(|rest| rest.len() > LARGE_REQUEST_BYTES)?;
        match framer.next(rest, &mut spans) {
            Ok(Framed::Request { len }) => {
                // The session frames these requests again later. To avoid that double work for a
                // pipeline of small requests, stop unless the data seems to end in a large one.
                if len <= LARGE_REQUEST_BYTES && !is_end_checked {
                    if !may_end_in_large(rest) {
                        return None;
                    }
                    is_end_checked = true;
                }
                start += len;
            }
            Ok(Framed::Incomplete { missing }) => return Some((start, missing)),
            _ => return None,
        }
    }
}

/// Whether no request seems to begin near the end of `data`. A value that looks like the beginning of a
/// request only causes a copy.
fn may_end_in_large(data: &[u8]) -> bool {
    data.last_chunk::<LARGE_REQUEST_BYTES>()
        .is_some_and(|end| memmem::find(end, b"\r\n*").is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1024 * 1024;

    fn set(value_bytes: usize) -> Vec<u8> {
        let mut request = Vec::new();
        resp::encode::request(&mut request, &[&b"SET"[..], b"key", &vec![b'x'; value_bytes]]);
        request
    }

    #[test]
    fn a_large_request_behind_others_stays_where_it_was_read() {
        let (framer, large) = (RequestFramer::new(RequestLimits::default()), set(60_000));
        for before in [Vec::new(), set(10).repeat(500), [set(20_000), set(10)].concat()] {
            let mut arena = ReadArena::default();
            arena.begin(&before).extend_from_slice(&large[..30_000]);
            let address = arena.bytes()[before.len()..].as_ptr();
            let (complete, begun) = take_read(&mut arena, &framer);
            let (mut begun, missing) = begun.unwrap();
            LargeRequests::default().reserve(&mut begun, missing);
            assert_eq!(complete, before);
            assert_eq!((begun.as_ptr(), missing), (address, large.len() - 30_000));
        }
    }

    #[test]
    fn reads_are_short_after_a_copy_until_small_requests_fill_one() {
        let mut large = LargeRequests::default();
        large.keep(&[0; 100], 100);
        assert_eq!(large.read_bytes_max(), usize::MAX);
        large.keep(&vec![0; 100_000], 200_000);
        large.note_read(30);
        assert_eq!(large.read_bytes_max(), SHORT_READ_BYTES);
        large.note_read(SHORT_READ_BYTES);
        large.keep(&[0; SHORT_READ_BYTES], 300_000);
        assert_eq!(large.read_bytes_max(), SHORT_READ_BYTES);
        large.note_read(SHORT_READ_BYTES);
        assert_eq!(large.read_bytes_max(), usize::MAX);
    }

    #[test]
    fn the_buffer_of_a_request_with_many_arguments_grows_in_few_steps() {
        let mut request = Vec::new();
        resp::encode::request(&mut request, &vec![&b"an element"[..]; 200_000]);
        let mut framer = RequestFramer::new(RequestLimits::default());
        let mut large = LargeRequests::default();
        let (mut input, mut reads) = (large.keep(&request[..20_000], 1), 0);
        while let missing @ 1.. = large.missing(&input, &mut framer) {
            large.reserve(&mut input, missing);
            input.extend_from_slice(&request[input.len()..input.capacity().min(request.len())]);
            reads += 1;
        }
        assert_eq!(input.len(), request.len());
        assert!(reads < 12, "{reads} reads");
    }

    #[test]
    fn much_memory_is_only_reserved_for_clients_that_have_sent_much() {
        let mut large = LargeRequests::default();
        let mut input = large.keep(&[0; 100], 500 * MB);
        input.resize(MB - 1, 0);
        large.reserve(&mut input, 499 * MB);
        assert_eq!(input.capacity(), MB + READ_AHEAD_BYTES);
        assert_eq!(large.room(MB, 499 * MB), 499 * MB + READ_AHEAD_BYTES);
        assert_eq!(
            large.missing(&set(4 * MB), &mut RequestFramer::new(RequestLimits::default())),
            0
        );
        assert_eq!(large.room(0, 8 * MB), 8 * MB + READ_AHEAD_BYTES);
        assert_eq!(large.room(0, 9 * MB), MB + READ_AHEAD_BYTES);
    }
}
