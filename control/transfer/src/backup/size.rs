//! The size of a product before it is saved, and the room on the disk of its backup.
//!
//! That disk often has the files of the servers and of etcd, too. If it is full, they refuse writes.

use std::path::Path;
use std::rc::Rc;

use admin_api::backups::SavedBackup;
use admin_api::keys::{KeyGroup, KeyLayout};
use futures_util::future::try_join_all;
use net::client::info_field;

use crate::checks::memory::megabytes;
use crate::error::{TransferError, unfit};
use crate::key_transfer::KeyTransfer;
use crate::observer::Unobserved;
use crate::request::TransferContext;

/// A backup leaves a twentieth of its disk free, but at most this many bytes.
const RESERVE_BYTES_MAX: u64 = 2 << 30;
const RESERVE_DIVISOR: u64 = 20;

/// How many bytes of memory are assumed per byte of the files, when there is no earlier backup. Most
/// snapshots are larger, so few backups are refused wrongly. The reserve is also checked while the snapshots
/// arrive.
const MEMORY_PER_FILE_BYTE: u64 = 3;

/// The sums over all primaries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProductSize {
    /// The number of keys.
    pub keys: u64,
    /// The memory of the names and values of the keys. A server that does not report it counts as 0.
    pub bytes: u64,
}

impl ProductSize {
    /// Asks all primaries for their sizes, and adds them up.
    ///
    /// # Errors
    /// A primary does not answer.
    pub async fn of(layout: &KeyLayout, context: &TransferContext) -> Result<Self, TransferError> {
        let groups = layout.groups.iter().map(|group| Self::of_group(group, context));
        let mut sum = Self::default();
        for group in try_join_all(groups).await? {
            sum.keys = sum.keys.saturating_add(group.keys);
            sum.bytes = sum.bytes.saturating_add(group.bytes);
        }
        Ok(sum)
    }

    async fn of_group(group: &KeyGroup, context: &TransferContext) -> Result<Self, TransferError> {
        let transfer = KeyTransfer::inbound(None, group, context, Rc::new(Unobserved))?;
        let mut conn = transfer.connect(&transfer.request.target).await?;
        let memory = conn.info("memory").await?;
        let bytes = info_field(&memory, "used_memory_dataset").and_then(|text| text.parse().ok());
        Ok(Self { keys: conn.key_count().await?, bytes: bytes.unwrap_or(0) })
    }

    /// Checks that a backup would probably leave the reserve of the disk free. `last` is the previous backup.
    ///
    /// # Errors
    /// The disk is too full, or its free space cannot be read.
    pub fn check_room(
        self,
        directory: &Path,
        last: Option<SavedBackup>,
    ) -> Result<(), TransferError> {
        check_room(directory, self.estimate(last))
    }

    fn estimate(self, last: Option<SavedBackup>) -> u64 {
        let Some(last) = last.filter(|last| last.keys > 0) else {
            return self.bytes / MEMORY_PER_FILE_BYTE;
        };
        let scaled = u128::from(last.bytes) * u128::from(self.keys) / u128::from(last.keys);
        // The values may have shrunk since the last backup, so the estimate is limited to their
        // memory now.
        u64::try_from(scaled).unwrap_or(u64::MAX).min(self.bytes)
    }
}

/// Fails unless the disk of `directory` has `bytes` free beyond its reserve.
pub(super) fn check_room(directory: &Path, bytes: u64) -> Result<(), TransferError> {
    let disk = rustix::fs::statvfs(directory)
        .map_err(|error| unfit(format!("`{}`: {error}", directory.display())))?;
    let size = disk.f_blocks.saturating_mul(disk.f_frsize);
    let free = disk.f_bavail.saturating_mul(disk.f_frsize);
    let reserve = (size / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX);
    // Some network file systems report no size.
    if size == 0 || bytes.saturating_add(reserve) <= free {
        return Ok(());
    }
    Err(unfit(format!(
        "the disk of `{}` is too full: it has {} free, the backup needs about {} more, and \
         leaves {} for other programs. Delete older backups, or use another disk",
        directory.display(),
        megabytes(free),
        megabytes(bytes),
        megabytes(reserve)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_last_backup_but_stays_below_the_memory() {
        let size = ProductSize { keys: 200, bytes: 9000 };
        let last = |keys, bytes| Some(SavedBackup { keys, bytes, ..SavedBackup::default() });
        assert_eq!(size.estimate(None), 3000);
        assert_eq!(size.estimate(last(0, 90)), 3000);
        assert_eq!(size.estimate(last(100, 500)), 1000);
        assert_eq!(size.estimate(last(1, u64::MAX)), 9000);
    }
}
