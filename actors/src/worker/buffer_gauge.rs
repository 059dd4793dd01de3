//! The memory of all clients, which the sessions of all workers report.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::io::Mappings;

/// The bytes that all clients together occupy in the proxy: requests and waiting replies. The limit
/// is `proxy_max_offheap_size`.
///
/// Sessions report changes of at least [`BufferGauge::STEP_BYTES`], so the error is at most this much
/// per client.
#[derive(Debug)]
pub struct BufferGauge {
    bytes: AtomicUsize,
    bytes_max: usize,
    mappings: Mappings,
}

impl BufferGauge {
    /// Smaller changes are not reported.
    pub const STEP_BYTES: usize = 16 * 1024;

    /// A gauge with a limit in bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes: AtomicUsize::new(0), bytes_max, mappings: Mappings::default() }
    }

    /// The current value.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether the value exceeds the limit.
    #[must_use]
    pub fn is_over(&self) -> bool {
        self.bytes() > self.bytes_max
    }

    /// Whether the value exceeds the limit and a client with `held` bytes has at least an equal share.
    /// There is always such a client, and clients below their share are not closed for others.
    #[must_use]
    pub fn is_over_because_of(&self, held: usize, clients: usize) -> bool {
        self.is_over() && held.saturating_mul(clients.max(1)) >= self.bytes_max
    }

    /// A copy of replies that have to wait, in memory that the process does not keep afterwards. `None` up to a sixteenth of
    /// the limit, where the allocator's overhead does not matter, and if [`Mappings::copy`] refuses.
    pub(crate) fn copy_waiting(&self, replies: &[u8]) -> Option<Bytes> {
        (self.bytes() > self.bytes_max / 16).then(|| self.mappings.copy(replies))?
    }

    /// Changes a client's part from `before` to `after` bytes.
    pub(crate) fn change(&self, before: usize, after: usize) {
        if after >= before {
            self.bytes.fetch_add(after - before, Ordering::Relaxed);
        } else {
            self.bytes.fetch_sub(before - after, Ordering::Relaxed);
        }
    }
}
