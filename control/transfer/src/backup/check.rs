//! Reads the files of a load without any server.

use rdb::{KeyHeader, RdbFormat, ValuePart, Visitor};

use super::files::{ChangeFile, KeyFiles, Part, SnapshotFile};
use super::remarks::{Remarks, Weight};
use super::tested::add_untested;
use crate::error::{NamedKeys, TransferError, named};

/// Counts the keys of a snapshot.
#[derive(Default)]
pub(super) struct KeyCounter<'a> {
    pub(super) keys: u64,
    /// The part that is being read. If it is set, its stray keys are collected in `strays`.
    part: Option<&'a Part>,
    strays: NamedKeys,
}

impl Visitor for KeyCounter<'_> {
    /// Counts the key. Returns `None`, so that its value is skipped.
    fn destination(&mut self, database: u32, name: &[u8]) -> Option<RdbFormat> {
        self.keys += 1;
        if self.part.is_some_and(|part| part.is_stray(database, name)) {
            self.strays.add(|| named(database, name));
        }
        None
    }

    fn visit(&mut self, _: &KeyHeader, _: ValuePart<'_>) {}

    fn may_lose_metadata(&self) -> bool {
        true
    }
}

impl KeyFiles {
    /// Reads all files, and returns the number of keys in their snapshots.
    ///
    /// # Errors
    /// A file is damaged.
    pub async fn check(&self) -> Result<(u64, Remarks), TransferError> {
        let mut counter = KeyCounter::default();
        let mut remarks = self.remarks_on_changes()?;
        for part in &self.parts {
            let mut file = SnapshotFile::open(part)?;
            counter.part = Some(part);
            while file.read(&mut counter)? {
                // Lets the task that handles signals run.
                tokio::task::yield_now().await;
            }
            file.remark(&mut remarks);
        }
        if let Some(manifest) = &self.manifest {
            manifest.remark_on_gaps(|_| true, &mut remarks);
        }
        self.remark_on_strays(&counter.strays, &mut remarks);
        Ok((counter.keys, remarks))
    }

    /// Adds a remark about keys that were on a group without their slot. It is only a warning for a backup of
    /// 0.3.0, which does not record whether such keys are leftovers of a move.
    pub(super) fn remark_on_strays(&self, strays: &NamedKeys, remarks: &mut Remarks) {
        if strays.count > 0 {
            let is_known = self.manifest.as_ref().is_some_and(|manifest| manifest.facts.is_some());
            let text = format!(
                "keys are left out because their group did not have their slots, as after a \
                 script that has not declared them: {strays}"
            );
            remarks.add(if is_known { Weight::Loss } else { Weight::Warning }, text);
        }
    }

    /// Reads the recorded changes, and returns a remark if some have untested forms. That is only a warning
    /// for a backup of 0.3.0: its changes were not checked when they were saved, and most of them load
    /// exactly.
    pub(super) fn remarks_on_changes(&self) -> Result<Remarks, TransferError> {
        let mut untested = NamedKeys::default();
        let mut remarks = Remarks::default();
        for (path, saved) in self.parts.iter().filter_map(|part| part.changes.as_ref()) {
            add_untested(&mut ChangeFile::open(path, Some(saved))?, &mut untested, |_| Ok(()))?;
        }
        if untested.count > 0 {
            let has_failed =
                self.manifest.as_ref().is_some_and(|manifest| manifest.untested.count > 0);
            let text = format!(
                "some keys may be wrong, because the backup has recorded changes of untested \
                 forms: {untested}"
            );
            remarks.add(if has_failed { Weight::Loss } else { Weight::Warning }, text);
        }
        Ok(remarks)
    }
}
