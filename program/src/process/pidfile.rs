//! The pidfile: contains the process id while the proxy runs.

use std::fs::{File, OpenOptions, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};

/// Readable for all users, such as service managers and monitoring.
const MODE: u32 = 0o644;

/// The file. It is removed when this value is dropped.
#[derive(Debug)]
pub(crate) struct PidFile {
    path: PathBuf,
    pid: String,
    /// Locked while the proxy runs.
    _file: File,
}

impl PidFile {
    /// Writes the process id, without a newline. It overwrites the file of a killed proxy, but not that of a
    /// running proxy. Symbolic links are refused: another user could create one to make the proxy overwrite
    /// one of its files.
    pub(crate) fn create(path: &Path) -> anyhow::Result<Self> {
        let pid = std::process::id().to_string();
        let cause = || {
            let why = if path.is_symlink() { ": it is a symbolic link, remove it" } else { "" };
            format!("write pidfile `{}`{why}", path.display())
        };
        let file = OpenOptions::new()
            .create(true)
            .write(true)
            .truncate(false)
            .mode(MODE)
            .custom_flags(libc::O_NOFOLLOW)
            .open(path);
        let mut file = file.with_context(cause)?;
        if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
            bail!("pidfile `{}` belongs to a running proxy: use another file", path.display());
        }
        file.set_len(0).and_then(|()| file.write_all(pid.as_bytes())).with_context(cause)?;
        // The working directory may change before the file is removed.
        let path = std::path::absolute(path)
            .with_context(|| format!("resolve pidfile `{}`", path.display()))?;
        Ok(Self { path, pid, _file: file })
    }
}

impl PidFile {
    /// Replaces the file of the proxy that this process replaces.
    ///
    /// The old process still locks its file, so a new file is created under the same name.
    pub(crate) fn replace(path: &Path) -> anyhow::Result<Self> {
        match std::fs::remove_file(path) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(error).with_context(|| format!("replace pidfile `{}`", path.display()))
            }
            Ok(()) | Err(_) => Self::create(path),
        }
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // After a hot restart, the file has the id of the new process, and must stay.
        if std::fs::read_to_string(&self.path).is_ok_and(|pid| pid == self.pid) {
            // The file may already be removed.
            let _ = std::fs::remove_file(&self.path);
        }
    }
}

#[cfg(test)]
mod tests;
