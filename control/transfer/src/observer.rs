//! The interface between a transfer and its driver.

use admin_api::moves::CopyReport;
use routing::{BackendAddr, SlotId};

use crate::confirm::{AwaitedReplicas, Side};

/// What the driver decides and learns while keys move. It is called on the driver's thread.
pub trait TransferObserver {
    /// Whether the transfer must stop at the next opportunity. A copy waits meanwhile.
    fn must_stop(&self) -> bool {
        false
    }

    /// Keys were moved. Codis servers do not report bytes.
    fn moved(&self, _keys: u64, _bytes: u64) {}

    /// A key is larger than `big_key_bytes` or `max_key_bytes`. The same key can be reported several
    /// times, at last with `_moved` unless it is larger than `max_key_bytes`.
    fn found_big_key(&self, _slot: SlotId, _database: u32, _key: &str, _bytes: u64, _moved: bool) {}

    /// The replicas of the target that need a key before the source deletes it, or those of the source that have to delete it,
    /// too. Codis servers do not wait for them.
    fn replicas(&self, _side: Side) -> AwaitedReplicas<'_> {
        AwaitedReplicas::default()
    }

    /// The transfer makes no progress for this reason; `None`: it continues.
    fn waits(&self, _reason: Option<String>) {}

    /// A copy has made progress.
    fn copies(&self, _report: CopyReport) {}

    /// The target has evicted keys during the transfer.
    fn evicted(&self, _keys: u64) {}

    /// Stray keys were deleted on the target.
    fn deleted(&self, _keys: u64) {}

    /// The source begins or finishes sending a key of about this size for a measurement, which blocks it like
    /// a migration.
    fn measures(&self, _source: &BackendAddr, _bytes: u64, _is_over: bool) {}

    /// A key was compared after it had moved.
    fn compared(&self, _slot: SlotId, _database: u32, _key: &str, _result: ComparedKey) {}
}

/// The result of comparing a key on the source with its copy on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparedKey {
    /// Both are equal.
    Equal,
    /// They differ. A client may have written to the key after it had moved.
    Changed,
    /// The target does not have the key. A client may have deleted it.
    Missing,
}

/// The observer of a transfer that is only checked.
pub(crate) struct Unobserved;

impl TransferObserver for Unobserved {}
