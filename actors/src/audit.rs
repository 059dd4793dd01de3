//! The audit log: who has requested what, from where, and the result. One JSON object per line.
//!
//! The file is only appended to, and opened for each line, so it can be rotated at any time.
//!
//! Bounds: anyone can cause refusals, so each kind has at most [`REFUSALS_PER_SECOND`] lines per second. The
//! next line has the number of omitted lines. Workers never wait for the disk: their lines wait in a queue of
//! [`QUEUED_MAX`].

pub(crate) mod replies;

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;
use time::OffsetDateTime;

use crate::stats::log_limit::LinesPerSecond;

const REFUSALS_PER_SECOND: u32 = 100;
const QUEUED_MAX: usize = 4096;

/// One request.
#[derive(Debug, Default, Serialize)]
pub struct AuditEntry {
    /// The user that has sent the request; empty if it is not known.
    pub user: String,
    /// The address of the connection.
    pub from: String,
    /// The route or the command.
    pub action: String,
    /// The body or the arguments, without secrets.
    #[serde(skip_serializing_if = "serde_json::Value::is_null")]
    pub details: serde_json::Value,
    /// `ok`, `queued`, `sent` or `refused`.
    pub result: &'static str,
    /// Why the request was refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl AuditEntry {
    /// This entry with the result of its request: refused if there is an `error`, otherwise ok.
    #[must_use]
    pub fn ended(self, error: Option<String>) -> Self {
        Self { result: if error.is_some() { "refused" } else { "ok" }, error, ..self }
    }
}

/// Refusals with a common limit.
#[derive(Clone, Copy, Debug)]
pub enum RefusalKind {
    /// Requests to the admin API without a valid password.
    Admin,
    /// Handshakes and logins of clients.
    Login,
    /// Requests of clients.
    Request,
}

/// The audit log: a file with one line for each audited request.
#[derive(Debug)]
pub struct AuditLog {
    file: Arc<AuditFile>,
    queue: SyncSender<Vec<u8>>,
    /// The rate limit of each [`RefusalKind`], at the index of its discriminant.
    refusals: Mutex<[LinesPerSecond; 3]>,
}

#[derive(Debug)]
struct AuditFile {
    path: PathBuf,
    lost: AtomicU64,
    /// The error of the last attempt to write a line.
    error: Mutex<Option<String>>,
}

impl AuditFile {
    fn open(&self) -> io::Result<File> {
        OpenOptions::new().append(true).create(true).mode(0o600).open(&self.path)
    }

    fn append(&self, line: &[u8]) {
        let error = self.open().and_then(|mut file| file.write_all(line)).err();
        self.lost.fetch_add(u64::from(error.is_some()), Ordering::Relaxed);
        *self.error.lock().unwrap_or_else(PoisonError::into_inner) =
            error.map(|error| error.to_string());
    }
}

impl AuditLog {
    /// Creates the file if it does not exist.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = Arc::new(AuditFile {
            path: path.to_owned(),
            lost: AtomicU64::new(0),
            error: Mutex::default(),
        });
        file.open()?;
        let (queue, lines) = sync_channel::<Vec<u8>>(QUEUED_MAX);
        let thread_file = Arc::clone(&file);
        std::thread::Builder::new()
            .name("audit".to_owned())
            .spawn(move || lines.iter().for_each(|line| thread_file.append(&line)))?;
        Ok(Self { file, queue, refusals: Mutex::default() })
    }

    /// Writes a line before it returns. With a `kind`, the line is omitted if there are too many refusals of
    /// this kind.
    pub fn write(&self, entry: &AuditEntry, kind: Option<RefusalKind>) {
        if let Some(line) = self.line(entry, kind) {
            self.file.append(&line);
        }
    }

    /// Like [`Self::write`], but does not wait. A line that does not fit into the queue is counted
    /// as lost.
    pub(crate) fn queue(&self, entry: &AuditEntry, kind: Option<RefusalKind>) {
        if self.line(entry, kind).is_some_and(|line| self.queue.try_send(line).is_err()) {
            self.file.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The number of lines that could not be written.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.file.lost.load(Ordering::Relaxed)
    }

    /// Why the last line could not be written.
    #[must_use]
    pub fn problem(&self) -> Option<String> {
        let error = self.file.error.lock().unwrap_or_else(PoisonError::into_inner);
        error.as_ref().map(|error| {
            format!("`audit_log_file` ({}) cannot be written: {error}", self.file.path.display())
        })
    }

    /// Encodes an entry as a line. `None` if the rate limit of its `kind` omits it.
    fn line(&self, entry: &AuditEntry, kind: Option<RefusalKind>) -> Option<Vec<u8>> {
        #[derive(Serialize)]
        struct Line<'a> {
            time: String,
            #[serde(flatten)]
            entry: &'a AuditEntry,
            #[serde(skip_serializing_if = "Option::is_none")]
            omitted_before: Option<u64>,
        }
        let admit = |kind| {
            self.refusals
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .get_mut(kind as usize)?
                .admit(REFUSALS_PER_SECOND)
        };
        let omitted: u64 = kind.map_or(Some(0), |kind: RefusalKind| admit(kind))?;
        let now = OffsetDateTime::now_utc();
        let (hour, minute, second, ms) = now.to_hms_milli();
        let time = format!("{}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z", now.date());
        let mut line = serde_json::to_vec(&Line {
            time,
            entry,
            omitted_before: Some(omitted).filter(|count| *count > 0),
        })
        .ok()?;
        line.push(b'\n');
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn refusals_push_nothing_out_and_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let (path, entry) = (
            dir.path().join("audit"),
            AuditEntry { user: "a\nb".to_owned(), ..AuditEntry::default() },
        );
        let log = AuditLog::open(&path).unwrap();
        (0..REFUSALS_PER_SECOND + 7).for_each(|_| log.write(&entry, Some(RefusalKind::Admin)));
        log.write(&entry, None);
        tokio::time::advance(std::time::Duration::from_secs(1)).await;
        log.write(&entry, Some(RefusalKind::Admin));
        let text = std::fs::read_to_string(&path).unwrap();
        assert_eq!(text.lines().count(), REFUSALS_PER_SECOND as usize + 2);
        assert!(text.ends_with("\"omitted_before\":7}\n"), "{text}");
        drop(dir);
        log.write(&entry, None);
        assert!(log.lost() == 1 && log.problem().is_some());
    }
}
