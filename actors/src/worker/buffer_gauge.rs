//! The memory of all clients, which the sessions of all workers report.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;

use crate::client::memory_rank::{Holder, MemoryRank};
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
    /// The number of clients with each [`MemoryRank`], so that a worker knows whether another one has a client to close first.
    ranked: Vec<AtomicUsize>,
}

impl BufferGauge {
    /// Smaller changes are not reported.
    pub const STEP_BYTES: usize = 16 * 1024;

    /// A gauge with a limit in bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        let ranked = (0..MemoryRank::COUNT).map(|_| AtomicUsize::new(0)).collect();
        Self { bytes: AtomicUsize::new(0), bytes_max, mappings: Mappings::default(), ranked }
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

    /// Whether `held` bytes are at least an equal share of the limit. Above the limit there is always such a client, and clients below
    /// their share are not closed for others.
    pub(crate) fn is_share(&self, held: usize, clients: usize) -> bool {
        held.saturating_mul(clients.max(1)) >= self.bytes_max
    }

    /// Whether the value exceeds the limit, and no other client has to be closed before one with `held` bytes.
    pub(crate) fn must_close(&self, holder: Holder, held: usize, clients: usize) -> bool {
        if !self.is_over() || !self.is_share(held, clients) {
            return false;
        }
        // Clients can grow faster than their workers close the largest ones. So from 8/7 of the
        // limit on, the ranks are ignored, except that a reply with removed data is still spared.
        let is_far_over = self.bytes() - self.bytes() / 8 > self.bytes_max;
        if is_far_over && holder != Holder::OfRemovedData {
            return true;
        }
        let has_client = |rank: &MemoryRank| {
            self.ranked.get(rank.index()).is_some_and(|count| count.load(Ordering::Relaxed) > 0)
        };
        // A client of a higher rank is closed first, but only if it certainly has its share.
        let mut higher = MemoryRank::new(holder, held).higher().filter(has_client);
        !higher.any(|rank| self.is_share(rank.bytes_min(), clients))
    }

    /// Changes the rank of a client. Without held bytes, it has none.
    pub(crate) fn change_rank(&self, before: Option<MemoryRank>, after: Option<MemoryRank>) {
        if before == after {
            return;
        }
        if let Some(count) = after.and_then(|rank| self.ranked.get(rank.index())) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(count) = before.and_then(|rank| self.ranked.get(rank.index())) {
            count.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// A copy of replies that have to wait, in memory that the process does not keep afterwards. `None` up to a sixteenth of
    /// the limit, where the allocator's overhead does not matter, and if [`Mappings::copy`] refuses.
    pub(crate) fn copy_waiting(&self, replies: &[u8]) -> Option<Bytes> {
        if self.bytes() > self.bytes_max / 16 { self.mappings.copy(replies) } else { None }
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

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1024 * 1024;

    #[test]
    fn only_the_client_with_the_highest_rank_is_closed() {
        let gauge = BufferGauge::new(16 * MB);
        let largest = Some(MemoryRank::new(Holder::Connected, 2 * MB));
        gauge.change_rank(None, largest);
        // It is below its share.
        gauge.change_rank(None, Some(MemoryRank::new(Holder::Left, MB / 32)));
        assert!(!gauge.must_close(Holder::Connected, 2 * MB, 300));

        gauge.change(0, 17 * MB);
        assert!(gauge.must_close(Holder::Connected, 2 * MB, 300));
        assert!(gauge.must_close(Holder::Left, MB, 300));
        assert!(!gauge.must_close(Holder::Connected, MB, 300));
        assert!(!gauge.must_close(Holder::OfRemovedData, 8 * MB, 300));

        gauge.change(0, 2 * MB);
        assert!(gauge.must_close(Holder::Connected, MB, 300));
        assert!(!gauge.must_close(Holder::OfRemovedData, 8 * MB, 300));
        gauge.change_rank(largest, None);
        assert!(gauge.must_close(Holder::OfRemovedData, 8 * MB, 300));
    }
}
