//! The log file. SIGHUP reopens it, for logrotate.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Context as _;
use slog::{Logger, info, warn};
use tokio::signal::unix::Signal;

/// Not readable for all users: the log contains addresses and keys of clients.
const MODE: u32 = 0o640;

/// A log file. Clones share the file, also after it was reopened.
#[derive(Clone, Debug)]
pub(crate) struct LogFile {
    path: Arc<Path>,
    file: Arc<Mutex<File>>,
}

impl LogFile {
    /// Opens or creates the file.
    pub(super) fn open(path: &Path) -> anyhow::Result<Self> {
        let file = Arc::new(Mutex::new(append_to(path)?));
        Ok(Self { path: path.into(), file })
    }

    /// Reopens the path. On failure, the old file is still used.
    fn reopen(&self) -> anyhow::Result<()> {
        let file = append_to(&self.path)?;
        *self.file.lock().unwrap_or_else(PoisonError::into_inner) = file;
        Ok(())
    }
}

fn append_to(path: &Path) -> anyhow::Result<File> {
    OpenOptions::new()
        .create(true)
        .append(true)
        .mode(MODE)
        .open(path)
        .with_context(|| format!("open log file `{}`", path.display()))
}

impl Write for LogFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Reopens the log file at every SIGHUP.
pub(crate) async fn reopen_on_hangup(mut hangup: Signal, file: Option<LogFile>, log: Logger) {
    while hangup.recv().await.is_some() {
        let Some(file) = file.clone() else {
            info!(log, "SIGHUP: nothing to reopen, the log is written to standard error");
            continue;
        };
        // On another thread, because the disk may be slow.
        match actix_rt::task::spawn_blocking(move || file.reopen()).await {
            Ok(Ok(())) => info!(log, "SIGHUP: log file reopened"),
            Ok(Err(error)) => warn!(log, "SIGHUP: cannot reopen the log file, still using the \
                old one"; "error" => format!("{error:#}")),
            // The runtime is shutting down.
            Err(_) => return,
        }
    }
}
