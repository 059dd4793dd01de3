//! A file of a backup that is being written.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use super::manifest::SavedFile;
use super::size::check_room;
use crate::error::{TransferError, unfit};

const PARTIAL: &str = ".partial";

/// The free space of the disk is checked once per this many written bytes.
const CHECKED_BYTES: usize = 1 << 20;

/// A file that is deleted unless it is kept.
pub(super) struct PartialFile {
    pub(super) file: File,
    pub(super) path: PathBuf,
    name: String,
    /// How many more bytes are known to fit on the disk.
    checked_bytes: usize,
}

impl PartialFile {
    pub(super) fn create(directory: &Path, name: String) -> Result<Self, TransferError> {
        let path = directory.join(format!("{name}{PARTIAL}"));
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
        Ok(Self {
            file: file.map_err(|error| of_file(&path, &error))?,
            path,
            name,
            checked_bytes: 0,
        })
    }

    /// Appends bytes to the file. Fails without writing if they would use the reserve of the disk.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), TransferError> {
        if bytes.len() > self.checked_bytes {
            self.checked_bytes = bytes.len().max(CHECKED_BYTES);
            check_room(self.path.parent().unwrap_or(&self.path), self.checked_bytes as u64)?;
        }
        self.checked_bytes -= bytes.len();
        self.file.write_all(bytes).map_err(|error| of_file(&self.path, &error))
    }

    /// Syncs the file, and gives it its final name.
    pub(super) fn keep(&self) -> Result<(), TransferError> {
        let kept = self
            .file
            .sync_all()
            .and_then(|()| fs::rename(&self.path, self.path.with_file_name(&self.name)));
        kept.map_err(|error| of_file(&self.path, &error))
    }

    pub(super) fn saved(&self, bytes: u64, checksum: u64) -> SavedFile {
        SavedFile { name: self.name.clone(), bytes, crc64: format!("{checksum:016x}") }
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // A file that was kept has been renamed, so it is not removed here.
        let _ = fs::remove_file(&self.path);
    }
}

/// The error for a failed access to a file, with its path.
pub(super) fn of_file(path: &Path, error: &io::Error) -> TransferError {
    unfit(format!("`{}`: {error}", path.display()))
}
