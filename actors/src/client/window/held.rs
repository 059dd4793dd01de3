//! Small replies that wait for the reply to an earlier request, in one buffer.
//!
//! Bounds: the window counts the bytes, and the session compares them with its output limit. Unused
//! bytes are limited by [`HeldReplies::compact`].

/// The buffer is compacted when more bytes than this are unused.
pub(super) const WASTE_BYTES_MIN: usize = 64 * 1024;

/// The position of a reply in the buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeldReply {
    start: u32,
    len: u32,
}

impl HeldReply {
    /// `None` if the position is beyond 4 GiB.
    #[inline]
    pub(super) fn new(start: usize, len: u32) -> Option<Self> {
        Some(Self { start: u32::try_from(start).ok()?, len })
    }
}

/// One buffer for the small replies that wait for the reply to an earlier request.
#[derive(Debug, Default)]
pub(super) struct HeldReplies {
    pub(super) bytes: Vec<u8>,
    /// The bytes that still belong to a waiting reply.
    pub(super) used: usize,
}

impl HeldReplies {
    /// Makes a reply of the bytes from `start` to the end.
    pub(super) fn hold(&mut self, start: usize) -> Option<HeldReply> {
        let len = self.bytes.len() - start;
        let (Ok(start), Ok(short_len)) = (u32::try_from(start), u32::try_from(len)) else {
            debug_assert!(false, "held replies are compacted before they reach 4 GiB");
            return None;
        };
        self.used += len;
        Some(HeldReply { start, len: short_len })
    }

    /// Releases a reply, whose bytes remain valid until the next change.
    pub(super) fn release(&mut self, reply: HeldReply) -> &[u8] {
        self.used -= reply.len as usize;
        self.get(reply)
    }

    pub(super) fn get(&self, reply: HeldReply) -> &[u8] {
        let start = reply.start as usize;
        self.bytes.get(start..start + reply.len as usize).unwrap_or_default()
    }

    /// Limits the unused bytes to [`WASTE_BYTES_MIN`] or to the number of used bytes. Without this limit, a
    /// client that always has requests in flight would keep its peak memory.
    ///
    /// `replies` are all waiting replies. Their positions change.
    pub(super) fn compact<'r>(&mut self, replies: impl Iterator<Item = &'r mut HeldReply>) {
        if self.used == 0 {
            self.bytes.clear();
            self.bytes.shrink_to(WASTE_BYTES_MIN);
        } else if self.bytes.len() - self.used > WASTE_BYTES_MIN.max(self.used) {
            let mut bytes = Vec::with_capacity(self.used * 2);
            for reply in replies {
                // Not above the old start, which is a `u32`.
                let start = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
                bytes.extend_from_slice(self.get(*reply));
                reply.start = start;
            }
            self.bytes = bytes;
        }
    }
}
