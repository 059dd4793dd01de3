//! The directory that Codis 3 uses as a coordinator (`--filesystem`), for a dashboard that takes over a
//! product of a codis-dashboard. A codis-dashboard can open the directory again afterwards.
//!
//! The format has no sessions, watches and versions. So only one process of Keyway can use the directory at a
//! time, and all sessions belong to that process: [`Filesystem::open`] opens the first one, and
//! [`Filesystem::open_session`] further ones. The kernel releases the lock of a dead process, so nobody has
//! to remove the lock by hand. `disk.rs` describes the files.
//!
//! Codis' programs can use the directory at the same time. Their changes are noticed before our next
//! operation, so a change of an older version is refused. Watches notice them with the next heartbeat. A
//! program that changes the files without Codis' lock is not noticed.
//!
//! Codis' programs fail if their lock is taken. So only changes take Codis' lock; reads and heartbeats do not.
//!
//! Compared with the other coordinators:
//!
//! * Versions begin at 0 again when the directory is opened.
//! * An empty node without children is a folder, which Codis cannot read as a node.
//! * The nodes of a session exist until its process or the next one deletes them, so a codis-dashboard can
//!   see the nodes of a process that has crashed.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout_at};

use crate::local::{HasLocal, Local, Store};
use crate::tree::{SessionId, Tree};
use crate::{Change, CoordinatorError, NodePath, PendingAnswer, Timeouts};
use disk::{Disk, Look};
pub use files::filesystem_file;

mod disk;
mod files;

/// The delay before a busy lock is tried again. Operations of Codis take a few milliseconds.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(2);

/// If the same operation of another program seems to last longer, that program may have crashed. Only an
/// attempt to take the lock shows whether it has.
const OPERATION_TIME_MAX: Duration = Duration::from_millis(500);

/// A session with a directory of Codis 3.
#[derive(Debug)]
pub struct Filesystem {
    local: Local<FilesystemSession>,
}

impl Filesystem {
    /// Opens a directory, and creates it if it does not exist. Requires a tokio runtime.
    ///
    /// # Errors
    ///
    /// Another process of Keyway uses the directory, or its files cannot be read or written.
    pub async fn open(root: &Path, timeouts: Timeouts) -> Result<Self, CoordinatorError> {
        let deadline = Instant::now() + timeouts.connect;
        let unreachable = |cause: String| {
            let at = root.display().to_string();
            CoordinatorError::Unreachable { at, cause }
        };
        let opened = timeout_at(deadline, open_disk(root)).await;
        let disk = opened
            .map_err(|_| {
                let process = disk::owner(root);
                unreachable(format!(
                    "another process of keyway uses this directory (process {process}): stop it \
                     first. Each product needs its own directory"
                ))
            })?
            .map_err(|error| unreachable(error.to_string()))?;
        let shared = Arc::new(Shared {
            root: root.to_owned(),
            disk: Arc::new(tokio::sync::Mutex::new(disk)),
            seen: Mutex::default(),
            revision: watch::Sender::new(0),
            sessions: Mutex::default(),
        });
        let read = timeout_at(deadline, shared.with(|_| Ok(()))).await;
        read.map_err(|_| {
            let held = format!(
                "the disk is slow, or a program of Codis still holds its lock after {:?}",
                timeouts.connect
            );
            unreachable(held)
        })?
        .map_err(|error| unreachable(error.to_string()))?;
        Ok(Self { local: Local::new(FilesystemSession::new(shared), timeouts) })
    }

    /// Opens another session with the same directory. Requires a tokio runtime.
    #[must_use]
    pub fn open_session(&self, timeouts: Timeouts) -> Self {
        let shared = Arc::clone(&self.local.store().shared);
        Self { local: Local::new(FilesystemSession::new(shared), timeouts) }
    }
}

/// Waits until no other process uses the directory.
async fn open_disk(root: &Path) -> io::Result<Disk> {
    loop {
        let opened = root.to_owned();
        match run(move || Disk::open(&opened)).await? {
            Some(disk) => return Ok(disk),
            None => sleep(LOCK_RETRY_DELAY).await,
        }
    }
}

/// Runs blocking file operations on a separate thread.
async fn run<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    spawn_blocking(work).await.map_err(io::Error::other)?
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // The value is always valid, even after a panic.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What all sessions of this process share.
#[derive(Debug)]
struct Shared {
    root: PathBuf,
    /// Held during an operation.
    disk: Arc<tokio::sync::Mutex<Disk>>,
    /// The tree after the last operation. It can be read while `disk` is held.
    seen: Mutex<Arc<Tree>>,
    revision: watch::Sender<i64>,
    sessions: Mutex<Sessions>,
}

#[derive(Debug, Default)]
struct Sessions {
    open: BTreeSet<SessionId>,
    last: SessionId,
}

impl Shared {
    /// Runs `work` with the locked directory, after reading its current nodes and deleting those of
    /// sessions that have ended. Callers that only need these two steps pass an empty `work`.
    async fn with<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&mut Disk) -> io::Result<T> + Send + 'static,
    ) -> Result<T, CoordinatorError> {
        let mut disk = Arc::clone(&self.disk).lock_owned().await;
        let done = async {
            let mut nodes_lock = loop {
                let root = self.root.clone();
                match run(move || disk::lock_nodes(&root)).await? {
                    Some(lock) => break lock,
                    None => sleep(LOCK_RETRY_DELAY).await,
                }
            };
            let shared = Arc::clone(self);
            run(move || {
                let open = lock(&shared.sessions).open.clone();
                let done = disk
                    .refresh(&mut nodes_lock)
                    .and_then(|()| disk.keep_sessions(&open))
                    .and_then(|()| work(&mut disk));
                shared.publish(disk.tree());
                done
            })
            .await
        };
        done.await.map_err(|error| CoordinatorError::Broken {
            cause: format!("directory `{}`: {error}", self.root.display()),
        })
    }

    /// Returns the current tree, without the lock if possible. While another program is in an
    /// operation, it waits. If the same operation lasts for [`OPERATION_TIME_MAX`], it takes the
    /// lock.
    async fn look(self: &Arc<Self>) -> Result<Arc<Tree>, CoordinatorError> {
        let mut operation = Vec::new();
        let mut since = Instant::now();
        while since.elapsed() < OPERATION_TIME_MAX {
            let shared = Arc::clone(self);
            let mut disk = Arc::clone(&self.disk).lock_owned().await;
            let looked = run(move || {
                let open = lock(&shared.sessions).open.clone();
                let look = disk.look(&open)?;
                shared.publish(disk.tree());
                Ok(look)
            });
            match looked.await {
                Ok(Look::Current) => return Ok(Arc::clone(&lock(&self.seen))),
                Ok(Look::Busy(text)) if text == operation => {}
                Ok(Look::Busy(text)) => {
                    operation = text;
                    since = Instant::now();
                }
                // An error may result from a concurrent change. Any other error happens again with the lock,
                // and is reported then.
                Ok(Look::NeedsLock) | Err(_) => break,
            }
            sleep(LOCK_RETRY_DELAY).await;
        }
        self.with(|disk| Ok(Arc::clone(disk.tree()))).await
    }

    fn publish(&self, tree: &Arc<Tree>) {
        *lock(&self.seen) = Arc::clone(tree);
        self.revision.send_if_modified(|revision| {
            let is_new = *revision != tree.revision();
            *revision = tree.revision();
            is_new
        });
    }
}

/// The store as seen by one session.
#[derive(Debug)]
pub(crate) struct FilesystemSession {
    shared: Arc<Shared>,
    id: SessionId,
}

impl FilesystemSession {
    fn new(shared: Arc<Shared>) -> Self {
        let id = {
            let mut sessions = lock(&shared.sessions);
            sessions.last += 1;
            let id = sessions.last;
            sessions.open.insert(id);
            id
        };
        Self { shared, id }
    }

    /// The directory, unless the session is over.
    fn directory(&self) -> Result<&Arc<Shared>, CoordinatorError> {
        let is_open = lock(&self.shared.sessions).open.contains(&self.id);
        is_open.then_some(&self.shared).ok_or(CoordinatorError::SessionOver)
    }
}

impl Store for FilesystemSession {
    fn session_id(&self) -> SessionId {
        self.id
    }

    fn view(&self) -> PendingAnswer<'_, Arc<Tree>> {
        Box::pin(async { self.directory()?.look().await })
    }

    fn seen(&self) -> Arc<Tree> {
        Arc::clone(&lock(&self.shared.seen))
    }

    fn revisions(&self) -> watch::Receiver<i64> {
        self.shared.revision.subscribe()
    }

    fn apply<'a>(&'a self, changes: &'a [Change]) -> PendingAnswer<'a, Vec<NodePath>> {
        let changes = changes.to_vec();
        let id = self.id;
        Box::pin(
            async move { self.directory()?.with(move |disk| disk.commit(&changes, id)).await? },
        )
    }

    fn root(&self) -> Option<&Path> {
        Some(&self.shared.root)
    }

    fn heartbeat(&self) -> PendingAnswer<'_, ()> {
        Box::pin(async { self.view().await.map(drop) })
    }

    fn end(&self) -> PendingAnswer<'_, ()> {
        Box::pin(async move {
            lock(&self.shared.sessions).open.remove(&self.id);
            self.shared.with(|_| Ok(())).await
        })
    }

    fn abandon(&self) {
        let was_open = lock(&self.shared.sessions).open.remove(&self.id);
        // Without a runtime, or after an error, the next operation deletes the nodes, in this process or
        // in the next one.
        if was_open && let Ok(runtime) = Handle::try_current() {
            let shared = Arc::clone(&self.shared);
            runtime.spawn(async move { shared.with(|_| Ok(())).await });
        }
    }
}

impl HasLocal for Filesystem {
    type Store = FilesystemSession;

    fn local(&self) -> &Local<FilesystemSession> {
        &self.local
    }
}

#[cfg(test)]
mod tests;
