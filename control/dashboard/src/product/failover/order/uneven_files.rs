//! Estimates how far two append-only files reach that grow by different bytes for the same writes.
//!
//! A replica may repeat the commands of a module, and only the primary keeps MULTI around a write with a PUBLISH. The growth of
//! such files proves no order. So each size is converted to an offset, by how its own file has followed the stream lately.

use serde::{Deserialize, Serialize};

use crate::product::failover::lineage::FileSizes;
use crate::product::server_state::ServerState;

/// After a rewrite or a synchronization, only one of two files gets a SELECT.
const UNEVEN_BYTES_MAX: u64 = 25;

/// The size of a file at an offset, and how much both have grown since the mark before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FileMark {
    bytes: u64,
    offset: u64,
    bytes_grown: u64,
    offset_grown: u64,
}

impl FileMark {
    /// The mark of a file that has grown since. `None` if it has not, or was rewritten.
    fn grown(self, state: &ServerState) -> Option<Self> {
        let (bytes, offset) = (state.aof_bytes?, state.offset);
        let growth = |new: u64, old| new.checked_sub(old).filter(|growth| *growth > 0);
        let (bytes_grown, offset_grown) =
            growth(bytes, self.bytes).zip(growth(offset, self.offset))?;
        Some(Self { bytes, offset, bytes_grown, offset_grown })
    }

    /// The current mark with the same rate.
    fn moved(self, state: &ServerState) -> Self {
        let changed = state.aof_bytes.filter(|bytes| *bytes != self.bytes);
        changed.map_or(self, |bytes| Self { bytes, offset: state.offset, ..self })
    }

    /// The offset at which the file had about this size.
    pub(crate) fn offset_at(self, bytes: i128) -> i128 {
        let scaled = (bytes - i128::from(self.bytes)).saturating_mul(self.offset_grown.into());
        i128::from(self.offset).saturating_add(scaled / i128::from(self.bytes_grown.max(1)))
    }
}

/// The files of a primary and of a replica, which were seen to grow unevenly. That also counts after their rewrites.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnevenFiles {
    pub(crate) primary: FileMark,
    pub(crate) replica: FileMark,
    /// When they were marked, in seconds since 1970.
    time: u64,
}

impl UnevenFiles {
    /// Set if one file has grown more than the other one since these sizes, without having more writes.
    pub(crate) fn find(
        sizes: FileSizes,
        primary: &ServerState,
        replica: &ServerState,
        time: u64,
    ) -> Option<Self> {
        // After a full synchronization, a replica reports its old file until the new one is complete.
        let (of_primary, of_replica) = sizes
            .growth(primary, replica)
            .filter(|_| !primary.is_rewriting && !replica.is_rewriting)?;
        let has_surplus = |own: &ServerState, other: &ServerState, surplus| {
            own.offset <= other.offset && surplus > UNEVEN_BYTES_MAX
        };
        // The sizes have no offset. The stream has grown about as much as the file of the primary.
        let mark = |state: &ServerState, bytes_grown| {
            let offset_grown =
                of_primary.saturating_add(state.offset).saturating_sub(primary.offset);
            let (bytes_grown, offset_grown) = match (bytes_grown, offset_grown) {
                (0, _) | (_, 0) => (1, 1),
                grown => grown,
            };
            Some(FileMark {
                bytes: state.aof_bytes?,
                offset: state.offset,
                bytes_grown,
                offset_grown,
            })
        };
        (has_surplus(replica, primary, of_replica.saturating_sub(of_primary))
            || has_surplus(primary, replica, of_primary.saturating_sub(of_replica)))
        .then_some(Self {
            primary: mark(primary, of_primary)?,
            replica: mark(replica, of_replica)?,
            time,
        })
    }

    /// With new marks if the files have changed, but at most once per second: each change is stored.
    pub(crate) fn follow(self, primary: &ServerState, replica: &ServerState, time: u64) -> Self {
        // Two rates are only comparable if they are from the same writes.
        let grown = self.primary.grown(primary).zip(self.replica.grown(replica));
        let marks = grown.unwrap_or((self.primary.moved(primary), self.replica.moved(replica)));
        if time == self.time || marks == (self.primary, self.replica) {
            return self;
        }
        Self { primary: marks.0, replica: marks.1, time }
    }
}
