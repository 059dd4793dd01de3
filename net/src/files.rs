//! Writes stored files. A crash never leaves a file half written, and only the owner can read a file that may
//! contain a password.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

const PRIVATE_MODE: u32 = 0o600;

/// Creates or empties a file that only its owner can read.
///
/// # Errors
/// The file cannot be opened.
pub fn create_private(path: &Path) -> io::Result<File> {
    make_private(path);
    File::options().read(true).write(true).create(true).truncate(true).mode(PRIVATE_MODE).open(path)
}

/// Lets only the owner read the file at `path`, if it exists. An earlier version may have created
/// it with wider permissions, and the mode given to `open` only applies to new files.
pub fn make_private(path: &Path) {
    // Errors are ignored: the file may be missing, or belong to another user. Such a file cannot be
    // made private here, but the next change replaces it with a new one.
    let _ = fs::set_permissions(path, Permissions::from_mode(PRIVATE_MODE));
}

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
    // The rename only survives a crash when the directory is synced, too.
    File::open(directory_of(path))?.sync_all()
}

/// The directory that contains a file. The parent of a bare name is empty, and cannot be opened.
fn directory_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_name_is_in_the_current_directory() {
        assert_eq!(directory_of(Path::new("slots.json")), Path::new("."));
        assert_eq!(directory_of(Path::new("/state/slots.json")), Path::new("/state"));
    }
}
