//! Replaces a file so that it has its old or its new content after a crash.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// Writes `file`, which was just opened at the path `temporary`, and renames it to `path`.
///
/// # Errors
/// A step has failed. `path` has the old or the new content.
pub fn replace(mut file: &File, temporary: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    // Not truncated first, because that would release space that the caller has reserved.
    file.write_all(bytes)?;
    file.set_len(bytes.len() as u64)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()
}
