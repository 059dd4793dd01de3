//! The interface between a transfer and its driver.

use admin_api::moves::CopyReport;
use routing::{BackendAddr, SlotId};

use crate::confirm::{AwaitedReplicas, Side};

/// What the driver decides and learns while keys move. It is called on the driver's thread.
pub trait TransferObserver {
    /// Whether the transfer must stop at the next opportunity. A copy waits meanwhile.
    fn must_stop(&self) -> bool;

    /// Keys were moved. Codis servers do not report bytes.
    fn moved(&self, keys: u64, bytes: u64);

    /// A key is larger than `big_key_bytes` or `max_key_bytes`. The same key can be reported several
    /// times, at last with `was_moved` unless it is larger than `max_key_bytes`.
    fn found_big_key(&self, slot: SlotId, database: u32, key: &str, bytes: u64, was_moved: bool);

    /// The replicas of the target that need a key before the source deletes it, or those of the source that have to delete it,
    /// too. Codis servers do not wait for them.
    fn replicas(&self, side: Side) -> AwaitedReplicas<'_> {
        let _ = side;
        AwaitedReplicas::default()
    }

    /// The transfer makes no progress for this reason; `None`: it continues.
    fn waits(&self, reason: Option<String>) {
        let _ = reason;
    }

    /// A copy has made progress.
    fn copies(&self, report: CopyReport) {
        let _ = report;
    }

    /// The target has evicted keys during the transfer.
    fn evicted(&self, keys: u64) {
        let _ = keys;
    }

    /// Stray keys were deleted on the target.
    fn deleted(&self, keys: u64) {
        let _ = keys;
    }

    /// The source begins or ends to send a key of about this size for a measurement. That blocks it like a migration.
    fn measures(&self, source: &BackendAddr, bytes: u64, is_over: bool) {
        let _ = (source, bytes, is_over);
    }

    /// A key was compared after it had moved.
    fn compared(&self, slot: SlotId, database: u32, key: &str, result: ComparedKey) {
        let _ = (slot, database, key, result);
    }
}

/// The result of comparing a key on the source with its copy on the target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ComparedKey {
    /// Both are equal.
    Equal,
    /// They differ. A client may have written to the key after it had moved.
    Changed,
    /// The target does not have it. A client may have deleted it.
    Missing,
}

/// The observer of a transfer that is only checked.
pub(crate) struct Unobserved;

impl TransferObserver for Unobserved {
    fn must_stop(&self) -> bool {
        false
    }

    fn moved(&self, _: u64, _: u64) {}

    fn found_big_key(&self, _: SlotId, _: u32, _: &str, _: u64, _: bool) {}
}
