//! The memory of all clients, which the sessions of all workers report.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The bytes that all clients together occupy in the proxy: requests and waiting replies. The limit
/// is `proxy_max_offheap_size`.
///
/// Sessions report changes of at least [`BufferGauge::STEP_BYTES`], so the error is at most this much
/// per client.
#[derive(Debug)]
pub struct BufferGauge {
    bytes: AtomicUsize,
    bytes_max: usize,
}

impl BufferGauge {
    /// Smaller changes are not reported.
    pub const STEP_BYTES: usize = 16 * 1024;

    /// A gauge with a limit in bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes: AtomicUsize::new(0), bytes_max }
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

    /// Changes a client's part from `before` to `after` bytes.
    pub(crate) fn change(&self, before: usize, after: usize) {
        if after >= before {
            self.bytes.fetch_add(after - before, Ordering::Relaxed);
        } else {
            self.bytes.fetch_sub(before - after, Ordering::Relaxed);
        }
    }
}
