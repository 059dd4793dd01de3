//! What the attempts to copy the slots of a source have found out.

use std::collections::BTreeSet;

use routing::BackendAddr;

use crate::key_transfer::KeyTransfer;

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct CopyAttempts {
    /// Why the last copy has turned out to be impossible.
    pub(super) refusal: Option<String>,
    /// Replicas that have failed to give a snapshot or the changes.
    pub(super) failed_replicas: BTreeSet<BackendAddr>,
    /// The function libraries that the source has had during this attempt.
    pub(super) libraries: BTreeSet<String>,
}

impl KeyTransfer {
    /// Reads or changes the notes about the source.
    pub(super) fn attempts<T>(&self, access: impl FnOnce(&mut CopyAttempts) -> T) -> T {
        access(self.notes.copies.borrow_mut().entry(self.request.source.clone()).or_default())
    }
}
