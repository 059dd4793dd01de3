//! What is stored about append-only files. They have no replication id, so only their sizes show how far they reach.

use std::ops::RangeInclusive;

use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer, Serialize};

use crate::product::server_state::ServerState;

/// The snapshot of a server without keys has about 90 bytes.
const EMPTY_SNAPSHOT_BYTES_MAX: u64 = 128;

/// A file is recorded again when its part after the base has doubled, or has grown both by this many bytes
/// and by an eighth of the file. So a rewritten file is shorter than its record.
const RECORD_STEP_BYTES: u64 = 8 << 20;

/// After a rewrite or a synchronization, only one of two files gets a SELECT. So files with the
/// same writes may differ by the size of that command.
const SELECT_BYTES_MAX: u64 = 25;

/// The size of an append-only file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileSize {
    pub(crate) bytes: u64,
    /// `aof_base_size`, which changes with each rewrite. After a restart, the value lacks the writes during
    /// the last rewrite.
    pub(crate) base: u64,
}

impl FileSize {
    /// The current size of a server's file. `None` if the server has no append-only file.
    pub(crate) fn of(state: &ServerState) -> Option<Self> {
        Some(Self { bytes: state.aof_bytes?, base: state.aof_base.unwrap_or(0) })
    }

    /// This size as an earlier process has counted it. A process that starts without files does not count its
    /// empty snapshot.
    pub(crate) fn counted_like(self, earlier: Self) -> Self {
        if earlier.base == 0 && self.base <= EMPTY_SNAPSHOT_BYTES_MAX {
            return Self { bytes: self.bytes.saturating_sub(self.base), base: 0 };
        }
        self
    }

    /// Whether this is the earlier file, perhaps with further writes.
    pub(crate) fn contains(self, earlier: Self) -> bool {
        let own = self.counted_like(earlier);
        own.base <= earlier.base && own.bytes >= earlier.bytes
    }
}

/// The last known file of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct FileRecord {
    pub(crate) run_id: String,
    /// A size that is on the disk, so that a power failure leaves no less. It lags, see [`RECORD_STEP_BYTES`].
    pub(crate) size: FileSize,
    /// Each write was on the disk before the process confirmed it.
    pub(crate) has_each_write: bool,
    /// A rewrite runs, so the next process may load another file.
    pub(crate) is_rewriting: bool,
    /// The server has other data now, after a full synchronization. Its disk has this file until a rewrite has ended.
    pub(crate) is_outdated: bool,
}

impl FileRecord {
    /// The record to store for a server whose file had the `settled` size some seconds ago.
    pub(crate) fn next(stored: Option<&Self>, state: &ServerState, settled: FileSize) -> Self {
        let mut next = Self {
            run_id: state.run_id.clone(),
            size: settled,
            has_each_write: state.persistence.has_each_write(),
            is_rewriting: state.is_rewriting,
            is_outdated: false,
        };
        if let Some(Self { size, .. }) = stored.filter(|stored| stored.is_file_of(state)) {
            let appended = size.bytes.saturating_sub(size.base);
            let step = appended.min(RECORD_STEP_BYTES.max(size.bytes / 8));
            if next.size.bytes <= size.bytes.saturating_add(step) {
                next.size = *size;
            }
        }
        next
    }

    /// Whether the recorded process still has this file. Two rewrites of similar data can have
    /// equal bases, so the file must also have at least the recorded size.
    pub(crate) fn is_file_of(&self, state: &ServerState) -> bool {
        let is_same = |size: FileSize| size.base == self.size.base && size.bytes >= self.size.bytes;
        self.run_id == state.run_id && !self.is_outdated && FileSize::of(state).is_some_and(is_same)
    }
}

/// The sizes of two append-only files with the same writes. Until a rewrite, most writes add the same bytes to both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileSizes {
    primary: u64,
    replica: u64,
    /// The `aof_base_size` of the primary and of the replica.
    bases: (Option<u64>, Option<u64>),
    /// By how much the size of the primary may be wrong. A busy group is rarely seen with equal offsets, so
    /// the bytes between the two offsets count as writes, although some may be published messages.
    #[serde(default)]
    pub(crate) margin: u64,
}

impl FileSizes {
    /// The current sizes, at the offset of the replica.
    pub(crate) fn of(primary: &ServerState, replica: &ServerState) -> Option<Self> {
        let at_replica = primary.aof_bytes?.saturating_add(replica.offset);
        Some(Self {
            primary: at_replica.checked_sub(primary.offset)?,
            replica: replica.aof_bytes?,
            bases: (primary.aof_base, replica.aof_base),
            margin: primary.offset.abs_diff(replica.offset),
        })
    }

    pub(crate) fn of_primary(self) -> FileSize {
        FileSize { bytes: self.primary, base: self.bases.0.unwrap_or(0) }
    }

    pub(crate) fn of_replica(self) -> FileSize {
        FileSize { bytes: self.replica, base: self.bases.1.unwrap_or(0) }
    }

    /// By how much one file has grown more than the other one until these later sizes of the same files.
    fn drift(self, later: Self) -> u64 {
        let difference = |sizes: Self| i128::from(sizes.primary) - i128::from(sizes.replica);
        difference(self).abs_diff(difference(later)).try_into().unwrap_or(u64::MAX)
    }

    /// Whether the same writes have added different bytes to both files. Only the primary keeps MULTI around a write with a
    /// PUBLISH, and a replica may repeat the commands of a module.
    pub(crate) fn have_grown_unevenly(self, later: Self) -> bool {
        let explained = SELECT_BYTES_MAX.saturating_add(self.margin).saturating_add(later.margin);
        self.drift(later) > explained
    }

    /// The sizes to store. Each change costs a write to the store, so the later ones must be clearly better.
    pub(crate) fn or_later(self, later: Self) -> Self {
        let is_better = later.margin.saturating_mul(2) < self.margin
            || (later.margin == 0 && self.drift(later) > 0);
        if is_better { later } else { self }
    }

    /// Converts the sizes of a replica that becomes the primary to the sizes of the old primary as its
    /// replica.
    pub(super) fn swapped(self) -> Self {
        let bases = (self.bases.1, self.bases.0);
        Self { primary: self.replica, replica: self.primary, bases, ..self }
    }

    /// Like [`swapped`](Self::swapped) for another replica, at the later of both moments. `None`: the file of the old primary
    /// was rewritten in between.
    pub(super) fn beside(self, other: Self) -> Option<Self> {
        (self.bases.0 == other.bases.0).then(|| Self {
            primary: self.replica.saturating_add(other.primary.saturating_sub(self.primary)),
            replica: other.replica.saturating_add(self.primary.saturating_sub(other.primary)),
            bases: (self.bases.1, other.bases.1),
            margin: self.margin.saturating_add(other.margin),
        })
    }
}

/// How far the file that a restarted primary has loaded reaches, in sizes of the file of a server that is kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CoveredFile {
    /// From the stored size of the kept server's file to the size at which it has the same writes as the
    /// primary.
    pub(crate) bytes: RangeInclusive<u64>,
    /// The `aof_base_size` with which `bytes` were counted.
    pub(crate) base: Option<u64>,
    /// See [`FileSizes::margin`].
    #[serde(default)]
    pub(crate) margin: u64,
    /// The keys that the primary has loaded.
    pub(crate) keys: u64,
    /// The deletions of expired keys had made the primary's file longer, by an unknown amount.
    #[serde(alias = "is_rough")]
    pub(crate) has_deletions: bool,
}

/// Reads the mark of uneven files. Version 0.4.0 has stored an object instead, or null.
pub(super) fn read_mark<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Stored {
        Mark(bool),
        Object(Option<IgnoredAny>),
    }
    Ok(match Stored::deserialize(deserializer)? {
        Stored::Mark(is_set) => is_set,
        Stored::Object(object) => object.is_some(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_replicas_are_compared_at_the_later_of_their_moments() {
        let sizes = |primary, replica, bases: (u64, u64)| FileSizes {
            primary,
            replica,
            bases: (Some(bases.0), Some(bases.1)),
            margin: 0,
        };
        let heir = sizes(9000, 4000, (1, 2));
        assert_eq!(heir.beside(sizes(9100, 700, (1, 3))), Some(sizes(4100, 700, (2, 3))));
        assert_eq!(heir.beside(sizes(8900, 700, (1, 3))), Some(sizes(4000, 800, (2, 3))));
        assert_eq!(heir.beside(sizes(9100, 700, (4, 3))), None);
    }
}
