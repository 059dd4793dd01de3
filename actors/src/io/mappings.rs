//! Memory for large replies that wait while the clients together hold much of it.
//!
//! The allocator keeps freed memory for a second, mostly for the thread that has freed it. So at the memory limit, where
//! clients are closed and others grow, the process would need up to twice the limit. A slice of a read also keeps its whole
//! chunk. A copy in a mapping of its own has neither cost, because the system gets it back as soon as it is dropped.
//!
//! Bounds: [`MAPPINGS_MAX`] mappings per process.

use std::sync::Arc;

use bytes::Bytes;
use memmap2::{MmapMut, MmapOptions};

use super::WAITING_COPY_BYTES_MAX;

/// The most mappings: a quarter of Linux's default `vm.max_map_count`. The allocator and new threads need
/// mappings, too.
const MAPPINGS_MAX: usize = 16 * 1024;

/// The largest reply that is copied. Larger replies already have an allocation of their own, and a copy would
/// double their memory for a moment.
const COPY_BYTES_MAX: usize = 1024 * 1024;

/// The mappings of all workers.
#[derive(Debug, Default)]
pub(crate) struct Mappings {
    /// Counts the mappings: each mapping holds a clone.
    open: Arc<()>,
}

struct Mapping {
    memory: MmapMut,
    _open: Arc<()>,
}

impl AsRef<[u8]> for Mapping {
    fn as_ref(&self) -> &[u8] {
        &self.memory
    }
}

impl Mappings {
    /// A copy of `bytes` in a new mapping. `None` if their size does not justify a mapping, or if there are
    /// too many mappings.
    pub(crate) fn copy(&self, bytes: &[u8]) -> Option<Bytes> {
        if !(WAITING_COPY_BYTES_MAX + 1..=COPY_BYTES_MAX).contains(&bytes.len())
            || Arc::strong_count(&self.open) > MAPPINGS_MAX
        {
            return None;
        }
        let mut memory = MmapOptions::new().len(bytes.len()).populate().map_anon().ok()?;
        memory.copy_from_slice(bytes);
        Some(Bytes::from_owner(Mapping { memory, _open: Arc::clone(&self.open) }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pieces_of_medium_size_are_copied() {
        let bytes: Vec<u8> = (0..=250).cycle().take(COPY_BYTES_MAX + 1).collect();
        let copy = |len| Mappings::default().copy(&bytes[..len]);
        for len in [WAITING_COPY_BYTES_MAX + 1, 100_003, COPY_BYTES_MAX] {
            assert!(copy(len).unwrap() == bytes[..len], "{len} bytes");
        }
        for len in [0, WAITING_COPY_BYTES_MAX, COPY_BYTES_MAX + 1] {
            assert!(copy(len).is_none(), "{len} bytes");
        }
    }

    #[test]
    fn a_mapping_counts_until_its_last_slice_is_dropped() {
        let (mappings, bytes) = (Mappings::default(), vec![7; 100_000]);
        let _others = vec![Arc::clone(&mappings.open); MAPPINGS_MAX - 1];
        let slice = mappings.copy(&bytes).unwrap().slice(1..);
        assert!(mappings.copy(&bytes).is_none());
        drop(slice);
        assert!(mappings.copy(&bytes).is_some());
    }
}
