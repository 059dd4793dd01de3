//! The memory of a window. A pipeline borrows it from the worker, so that a client needs little between its pipelines.

use smallvec::SmallVec;

use super::ReplyWindow;
use super::entry::Entry;
use super::held::HeldReplies;
use crate::io::spare_lists::SpareLists;

/// The number of entries for which an idle window keeps its memory.
pub(super) const ENTRIES_KEPT_MAX: usize = 4;

/// The memory that the windows of a worker have returned.
#[derive(Debug, Default)]
pub(crate) struct WindowSpares {
    entries: SpareLists<Entry>,
    held: SpareLists<u8>,
    recorded: SpareLists<u8>,
}

impl ReplyWindow {
    /// Reserves memory for this number of further requests.
    pub(crate) fn reserve(&mut self, requests: usize, spares: &WindowSpares) {
        if self.entries.is_empty() && self.entries.capacity() < requests {
            self.entries = spares.entries.take().into();
            self.held = HeldReplies { bytes: spares.held.take(), used: 0 };
            self.recorder.use_spare(&spares.recorded);
        }
        self.entries.reserve(requests);
    }

    /// Returns memory that an idle window does not need.
    #[inline]
    pub(crate) fn shrink(&mut self, spares: &WindowSpares) {
        if !self.entries.is_empty() {
            return;
        }
        // A client that sends one request at a time would otherwise allocate for each.
        if self.entries.capacity() > ENTRIES_KEPT_MAX {
            spares.entries.put(std::mem::take(&mut self.entries).into());
        }
        if self.answered.spilled() {
            self.answered = SmallVec::new();
        }
        if self.held.bytes.capacity() > 0 {
            spares.held.put(std::mem::take(&mut self.held).bytes);
        }
        self.recorder.shrink(&spares.recorded);
    }
}
