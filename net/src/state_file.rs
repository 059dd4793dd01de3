//! The state directory of a proxy, and atomic writes of the files in it.
//!
//! ```text
//! write `name.new` -> fsync -> rename to `name` -> fsync of the directory
//! ```
//! A reader finds the old or the new content, even after a power failure.
//!
//! [`reserve`] creates `name.new` in advance, as large as the next content. The next write then
//! needs no space, even if the disk is full. (File systems that never write in place, such as btrfs
//! and ZFS, need space nevertheless.)
//!
//! Blocking: async callers use a separate thread.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use thiserror::Error;

/// The lock file of a directory.
const LOCK: &str = "lock";

/// Only the proxy may read its state, because it contains server addresses.
const MODE: u32 = 0o600;

/// Upper bound for a state file.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// Why a state file could not be read or written.
#[derive(Debug, Error)]
pub enum StateError {
    /// The system call failed.
    #[error("{action} `{}`: {error}", path.display())]
    Io {
        /// The operation.
        action: &'static str,
        /// The file.
        path: PathBuf,
        /// The error of the system.
        error: io::Error,
    },
    /// Another proxy uses the directory.
    #[error(
        "`{}` is in use by another proxy: stop it, or take over with --replace. A second proxy \
         needs its own `state_dir`",
        path.display()
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// A newer version wrote the file.
    #[error(
        "`{}` has format {format}, and this version of Keyway only reads formats up to {known}: \
         use the newer version that wrote it",
        path.display()
    )]
    Newer {
        /// The file.
        path: PathBuf,
        /// Its format.
        format: u64,
        /// The newest format of this version.
        known: u64,
    },
    /// The content is invalid.
    #[error(
        "`{}` is damaged: {text}; repair it, or move it away and check the slots",
        path.display()
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The reason.
        text: String,
    },
}

/// The state directory of one proxy. It is locked until this is dropped.
#[derive(Debug)]
pub struct StateDir {
    path: PathBuf,
    lock: File,
}

impl StateDir {
    /// Opens and locks a directory. Creates it if it does not exist.
    ///
    /// # Errors
    /// The directory cannot be used, or another proxy uses it.
    pub fn open(path: &Path) -> Result<Self, StateError> {
        let io = |action| move |error| StateError::Io { action, path: path.to_owned(), error };
        fs::create_dir_all(path).map_err(io("make"))?;
        let lock = File::options().create(true).truncate(false).write(true).open(path.join(LOCK));
        let lock = lock.map_err(io("take"))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), lock }),
            Err(fs::TryLockError::WouldBlock) => Err(StateError::InUse { path: path.to_owned() }),
            Err(fs::TryLockError::Error(error)) => Err(io("take")(error)),
        }
    }

    /// The directory of a proxy that this process replaces, with its lock.
    #[must_use]
    pub fn with_lock(path: &Path, lock: File) -> Self {
        Self { path: path.to_owned(), lock }
    }

    /// A second descriptor of the lock. The directory is locked until both are closed.
    ///
    /// # Errors
    /// Those of the operating system.
    pub fn duplicate_lock(&self) -> io::Result<File> {
        self.lock.try_clone()
    }

    /// The path of the directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The path of a file in the directory.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }
}

/// Replaces a file.
///
/// # Errors
/// The write failed. The file has the old or the new content.
pub fn replace(path: &Path, bytes: &[u8]) -> Result<(), StateError> {
    let fresh = path.with_extension("new");
    let replaced =
        open_fresh(&fresh).and_then(|file| crate::files::replace(&file, &fresh, path, bytes));
    replaced.map_err(|error| StateError::Io { action: "write", path: path.to_owned(), error })
}

/// Keeps a file as `NAME.format-N` before it is replaced by one with a newer format.
///
/// # Errors
/// The copy cannot be created.
pub fn keep_copy(path: &Path, format: u64) -> Result<(), StateError> {
    let copy = path.with_added_extension(format!("format-{format}"));
    let io = |error| StateError::Io { action: "write", path: copy.clone(), error };
    remove(&copy).map_err(io)?;
    // A link needs no space on a full disk, and `replace` never changes a file in place.
    let write_copy = |_| fs::copy(path, &copy).and_then(|_| File::open(&copy)?.sync_all());
    fs::hard_link(path, &copy).or_else(write_copy).map_err(io)
}

/// Reserves the space that the next [`replace`] needs for a content of this length.
///
/// # Errors
/// The space cannot be reserved, for example because the disk is full.
pub fn reserve(path: &Path, bytes: usize) -> Result<(), StateError> {
    let fresh = path.with_extension("new");
    let io = |error| StateError::Io { action: "reserve space for", path: path.to_owned(), error };
    let mut file = open_fresh(&fresh).map_err(io)?;
    let there = file.metadata().map_err(io)?.len();
    let missing = usize::try_from((bytes as u64).saturating_sub(there)).unwrap_or(bytes);
    if missing == 0 {
        return Ok(());
    }
    // The bytes are really written: a file that is only extended has a hole, which reserves nothing.
    let written = file.seek(SeekFrom::End(0)).and_then(|_| file.write_all(&vec![b' '; missing]));
    written.and_then(|()| file.sync_all()).map_err(io)
}

/// Opens the next version of a file: the reserved one, or a new one.
fn open_fresh(path: &Path) -> io::Result<File> {
    let mode = |there: &fs::Metadata| there.mode() & 0o777;
    if fs::symlink_metadata(path).is_ok_and(|there| there.is_file() && mode(&there) == MODE) {
        return File::options().write(true).open(path);
    }
    // A file that an earlier process left may have another mode, or be a link.
    remove(path)?;
    File::options().create_new(true).write(true).mode(MODE).open(path)
}

/// Deletes a file if it exists.
///
/// # Errors
/// Those of the operating system.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// Reads a file. `None`: it does not exist.
///
/// # Errors
/// The file exists and cannot be read.
pub fn read(path: &Path) -> Result<Option<Vec<u8>>, StateError> {
    let io = |error| StateError::Io { action: "read", path: path.to_owned(), error };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io(error)),
    };
    let mut bytes = Vec::new();
    let read = file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(io)?;
    if u64::try_from(read).is_ok_and(|read| read > FILE_BYTES_MAX) {
        let text = format!("it has more than {FILE_BYTES_MAX} bytes");
        return Err(StateError::Damaged { path: path.to_owned(), text });
    }
    Ok(Some(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_replaced_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.json");
        assert_eq!(read(&path).unwrap(), None);
        replace(&path, b"one").unwrap();
        replace(&path, b"two").unwrap();
        assert_eq!(read(&path).unwrap(), Some(b"two".to_vec()));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
        let mode = fs::metadata(&path).unwrap().mode();
        assert_eq!(mode & 0o777, 0o600);
    }

    #[test]
    fn a_write_uses_the_reserved_space() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.json");
        replace(&path, b"a long text").unwrap();
        reserve(&path, 100_000).unwrap();
        let reserved = fs::metadata(dir.path().join("a.new")).unwrap();
        assert!(reserved.blocks() * 512 >= 100_000, "a hole reserves nothing");
        replace(&path, b"two").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().ino(), reserved.ino());
        assert_eq!(read(&path).unwrap(), Some(b"two".to_vec()));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn reserving_fails_if_writing_would_fail() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.json");
        replace(&path, b"one").unwrap();
        // Not a file, and not to be replaced by one.
        fs::create_dir(dir.path().join("a.new")).unwrap();
        for error in [reserve(&path, 10).unwrap_err(), replace(&path, b"two").unwrap_err()] {
            assert!(error.to_string().contains("Is a directory"), "{error}");
        }
        assert_eq!(read(&path).unwrap(), Some(b"one".to_vec()));
    }

    #[test]
    fn only_one_proxy_can_use_a_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        let first = StateDir::open(&path).unwrap();
        let error = StateDir::open(&path).unwrap_err();
        assert!(matches!(error, StateError::InUse { .. }), "{error}");
        drop(first);
        StateDir::open(&path).unwrap();
    }

    #[test]
    fn errors_contain_the_path() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("missing/a.json");
        let error = replace(&path, b"one").unwrap_err().to_string();
        assert!(error.contains("missing/a.json"), "{error}");
    }
}
