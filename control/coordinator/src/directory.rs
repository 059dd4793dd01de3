//! A coordinator in a local directory, for installations without another one.
//!
//! ```text
//!   keyway.tree        all nodes as JSON, for its owner alone; replaced by an atomic rename
//!   keyway.lock        locked by readers (shared) and writers (exclusive) of the tree
//!   keyway.sessions/N  locked by the process of session N while it is alive
//! ```
//!
//! A change is on the disk before the call returns, and is complete or missing after a crash. The
//! kernel releases the locks of a dead process immediately, so no manual cleanup is needed. A
//! session ends with its process, and the next process that reads the directory deletes its nodes.
//!
//! All processes of a user can share a directory. They notice changes within [`POLL_PERIOD`].
//! The directory must be on a file system that supports locks, so not on an old NFS. Restore
//! `keyway.tree` from a backup only while no process uses the directory: a process ignores an older
//! tree than the one that it knows.

use std::fs;
use std::fs::File;
use std::fs::TryLockError;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::Mutex;
use std::sync::MutexGuard;
use std::sync::PoisonError;
use std::time::Duration;

use serde::Deserialize;
use serde::Serialize;
use serde::de::IgnoredAny;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::MissedTickBehavior;
use tokio::time::interval;
use tokio::time::sleep;
use tokio::time::timeout;

use crate::Change;
use crate::CoordinatorError;
use crate::NodePath;
use crate::PendingAnswer;
use crate::Timeouts;
use crate::local::HasLocal;
use crate::local::Local;
use crate::local::Store;
use crate::session::OwnedTask;
use crate::tree::SessionId;
use crate::tree::Tree;

/// How often a session reads the changes of other processes.
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// The delay before a busy lock is tried again. Changes take a few milliseconds.
const LOCK_RETRY_DELAY: Duration = Duration::from_millis(2);

const TREE: &str = "keyway.tree";
const TREE_NEW: &str = "keyway.tree.new";
const LOCK: &str = "keyway.lock";
const SESSIONS: &str = "keyway.sessions";

/// The format of the tree file. Newer formats are refused.
const FORMAT: u64 = 1;

/// The tree file.
#[derive(Serialize, Deserialize)]
struct TreeFile<T> {
    format: u64,
    tree: T,
}

/// A session with a directory.
#[derive(Debug)]
pub struct Directory {
    local: Local<DirectorySession>,
    _follower: OwnedTask,
}

impl Directory {
    /// Opens a directory, and creates it if it does not exist. Requires a tokio runtime.
    ///
    /// # Errors
    ///
    /// The directory cannot be used, or its lock is held for too long.
    pub async fn open(root: &Path, timeouts: Timeouts) -> Result<Self, CoordinatorError> {
        let unreachable = |cause: String| {
            let at = root.display().to_string();
            CoordinatorError::Unreachable { at, cause }
        };
        let begin = DirectorySession::begin(root.to_owned());
        let session = timeout(timeouts.connect, begin)
            .await
            .map_err(|_| {
                unreachable(format!("its lock is still held after {:?}", timeouts.connect))
            })?
            .map_err(|error| unreachable(error.to_string()))?;
        let files = Arc::clone(&session.files);
        let local = Local::new(session, timeouts);
        Ok(Self { local, _follower: OwnedTask::spawn(files.follow_changes()) })
    }
}

/// The files, and their last known contents.
#[derive(Debug)]
struct Files {
    root: PathBuf,
    id: SessionId,
    /// The file of the session. Its lock shows other processes that the session is alive. `None`
    /// when the session is over.
    life: Mutex<Option<File>>,
    seen: Mutex<Seen>,
    revision: watch::Sender<i64>,
}

#[derive(Debug, Default)]
struct Seen {
    tree: Arc<Tree>,
    /// The file that contains the tree. It stays open, so that no other file gets its inode.
    file: Option<File>,
}

/// The result of an attempt to use the tree.
enum Attempt<T> {
    Done(T),
    /// Another process holds the lock.
    Busy,
}

#[derive(Clone, Copy)]
enum LockMode {
    Shared,
    Exclusive,
}

/// The store as seen by one session.
#[derive(Debug)]
pub(crate) struct DirectorySession {
    files: Arc<Files>,
}

impl DirectorySession {
    async fn begin(root: PathBuf) -> io::Result<Self> {
        let (id, life) = loop {
            let root = root.clone();
            match run(move || new_session(&root)).await? {
                Attempt::Done(session) => break session,
                Attempt::Busy => sleep(LOCK_RETRY_DELAY).await,
            }
        };
        let files = Arc::new(Files {
            root,
            id,
            life: Mutex::new(Some(life)),
            seen: Mutex::default(),
            revision: watch::Sender::new(0),
        });
        files.with(LockMode::Shared, |_| Ok(())).await?;
        Ok(Self { files })
    }

    /// Runs `work` with the locked tree, unless the session is over.
    async fn with<T: Send + 'static>(
        &self,
        mode: LockMode,
        work: impl Fn(&Files) -> io::Result<T> + Clone + Send + 'static,
    ) -> Result<T, CoordinatorError> {
        if lock(&self.files.life).is_none() {
            return Err(CoordinatorError::SessionOver);
        }
        let done = self.files.with(mode, work).await;
        done.map_err(|error| CoordinatorError::Broken {
            cause: format!("directory `{}`: {error}", self.files.root.display()),
        })
    }
}

/// Chooses an unused session id and locks its file.
fn new_session(root: &Path) -> io::Result<Attempt<(SessionId, File)>> {
    let sessions = root.join(SESSIONS);
    fs::create_dir_all(&sessions)?;
    let Some(_lock) = try_lock(&root.join(LOCK), LockMode::Exclusive)? else {
        return Ok(Attempt::Busy);
    };
    for name in [TREE, TREE_NEW] {
        net::files::make_private(&root.join(name));
    }
    let taken: Vec<SessionId> = fs::read_dir(&sessions)?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .collect();
    // The nodes of a dead session may exist without its file. Their ids count as used, too, or the
    // new session would own these nodes.
    let owners = load(root)?.map(|(tree, _)| tree.owners()).unwrap_or_default();
    let last = taken.iter().chain(&owners).max().copied().unwrap_or(0);
    // Delete the files of dead sessions without nodes. The file with the highest id stays, so that no id is
    // used twice.
    for id in taken.iter().filter(|id| **id != last && !owners.contains(id)) {
        let path = sessions.join(id.to_string());
        if try_lock(&path, LockMode::Shared)?.is_some() {
            remove_if_exists(&path)?;
        }
    }
    let id = last + 1;
    let path = sessions.join(id.to_string());
    match try_lock(&path, LockMode::Exclusive)? {
        Some(life) => Ok(Attempt::Done((id, life))),
        None => Ok(Attempt::Busy),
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

/// Locks a file; returns `None` if another process holds the lock.
fn try_lock(path: &Path, mode: LockMode) -> io::Result<Option<File>> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
    let locked = match mode {
        LockMode::Shared => file.try_lock_shared(),
        LockMode::Exclusive => file.try_lock(),
    };
    match locked {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Reads the tree; `None` if there is none yet.
fn load(root: &Path) -> io::Result<Option<(Tree, File)>> {
    let mut file = match File::open(root.join(TREE)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let text = io::read_to_string(&mut file)?;
    // The format is read first, because the tree of a newer format may not parse.
    let TreeFile::<Option<IgnoredAny>> { format, .. } = serde_json::from_str(&text)?;
    if format > FORMAT {
        let newer = CoordinatorError::Newer { what: format!("`{TREE}`"), format, known: FORMAT };
        return Err(io::Error::new(io::ErrorKind::InvalidData, newer));
    }
    let parsed: TreeFile<Tree> = serde_json::from_str(&text)?;
    Ok(Some((parsed.tree, file)))
}

impl Files {
    /// Runs `work` with the locked tree, as soon as the lock is free.
    async fn with<T: Send + 'static>(
        self: &Arc<Self>,
        mode: LockMode,
        work: impl Fn(&Self) -> io::Result<T> + Clone + Send + 'static,
    ) -> io::Result<T> {
        loop {
            let files = Arc::clone(self);
            let work = work.clone();
            let attempt = run(move || {
                let Some(_lock) = try_lock(&files.root.join(LOCK), mode)? else {
                    return Ok(Attempt::Busy);
                };
                files.refresh()?;
                work(&files).map(Attempt::Done)
            });
            match attempt.await? {
                Attempt::Done(done) => return Ok(done),
                Attempt::Busy => sleep(LOCK_RETRY_DELAY).await,
            }
        }
    }

    /// Reads the tree again if the file has changed.
    fn refresh(&self) -> io::Result<()> {
        let inode = match fs::metadata(self.root.join(TREE)) {
            Ok(metadata) => Some(metadata.ino()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(error),
        };
        let seen_inode = {
            let seen = lock(&self.seen);
            seen.file.as_ref().and_then(|file| file.metadata().ok()).map(|metadata| metadata.ino())
        };
        // Each change replaces the file by a rename, so the same inode means the same tree.
        if inode == seen_inode {
            return Ok(());
        }
        if let Some((tree, file)) = load(&self.root)? {
            self.see(tree, file);
        }
        Ok(())
    }

    /// Stores a tree, unless a newer one is known.
    fn see(&self, tree: Tree, file: File) {
        let mut seen = lock(&self.seen);
        if tree.revision() >= seen.tree.revision() {
            let revision = tree.revision();
            *seen = Seen { tree: Arc::new(tree), file: Some(file) };
            self.revision.send_replace(revision);
        }
    }

    fn seen(&self) -> Arc<Tree> {
        Arc::clone(&lock(&self.seen).tree)
    }

    /// Replaces the tree. The caller holds the exclusive lock.
    fn store(&self, tree: Tree) -> io::Result<()> {
        let new = self.root.join(TREE_NEW);
        let file = net::files::create_private(&new)?;
        let bytes = serde_json::to_vec(&TreeFile { format: FORMAT, tree: &tree })?;
        net::files::replace(&file, &new, &self.root.join(TREE), &bytes)?;
        self.see(tree, file);
        Ok(())
    }

    /// Deletes the nodes of dead sessions. The caller holds the exclusive lock.
    fn delete_sessions(&self, dead: &[SessionId]) -> io::Result<()> {
        let mut tree = Tree::clone(&self.seen());
        let mut is_changed = false;
        for id in dead {
            is_changed |= tree.end_session(*id);
            remove_if_exists(&self.session_file(*id))?;
        }
        if is_changed { self.store(tree) } else { Ok(()) }
    }

    /// The dead sessions that own nodes.
    fn dead(&self) -> io::Result<Vec<SessionId>> {
        let mut dead = Vec::new();
        for id in self.seen().owners() {
            if id == self.id && lock(&self.life).is_some() {
                continue;
            }
            let path = self.session_file(id);
            // If the file of a session is missing, no process can hold its lock.
            if !path.exists() || try_lock(&path, LockMode::Shared)?.is_some() {
                dead.push(id);
            }
        }
        Ok(dead)
    }

    fn session_file(&self, id: SessionId) -> PathBuf {
        self.root.join(SESSIONS).join(id.to_string())
    }

    /// Reads the changes of other processes, and deletes the nodes of dead sessions.
    async fn follow_changes(self: Arc<Self>) {
        let mut ticks = interval(POLL_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            let files = Arc::clone(&self);
            let read = run(move || {
                // A rename is atomic, so reading needs no lock.
                files.refresh()?;
                files.dead()
            });
            // After an error the next tick reads again; the heartbeats report a permanent error.
            if let Ok(dead) = read.await
                && !dead.is_empty()
            {
                // Checked again with the lock held: another process may have been faster.
                let delete = |files: &Self| files.delete_sessions(&files.dead()?);
                let _ = self.with(LockMode::Exclusive, delete).await;
            }
        }
    }
}

fn remove_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

impl Store for DirectorySession {
    fn session_id(&self) -> SessionId {
        self.files.id
    }

    fn view(&self) -> PendingAnswer<'_, Arc<Tree>> {
        Box::pin(self.with(LockMode::Shared, |files| Ok(files.seen())))
    }

    fn seen(&self) -> Arc<Tree> {
        self.files.seen()
    }

    fn revisions(&self) -> watch::Receiver<i64> {
        self.files.revision.subscribe()
    }

    fn apply<'a>(&'a self, changes: &'a [Change]) -> PendingAnswer<'a, Vec<NodePath>> {
        let changes: Arc<[Change]> = changes.into();
        Box::pin(async move {
            let work = move |files: &Files| {
                let mut tree = Tree::clone(&files.seen());
                let applied = tree.apply(&changes, files.id);
                if applied.is_ok() {
                    files.store(tree)?;
                }
                Ok(applied)
            };
            self.with(LockMode::Exclusive, work).await?
        })
    }

    fn root(&self) -> Option<&Path> {
        Some(&self.files.root)
    }

    fn heartbeat(&self) -> PendingAnswer<'_, ()> {
        let mut revisions = self.revisions();
        Box::pin(async move {
            tokio::select! {
                biased;
                locked = self.with(LockMode::Shared, |_| Ok(())) => locked,
                // On a slow disk, one change after the other can hold the lock for longer than the
                // session's timeout. So a new revision also counts as an answer: it shows that the
                // directory works.
                Ok(()) = revisions.changed() => Ok(()),
            }
        })
    }

    fn end(&self) -> PendingAnswer<'_, ()> {
        Box::pin(self.with(LockMode::Exclusive, |files| files.delete_sessions(&[files.id])))
    }

    fn abandon(&self) {
        // Closing the file releases the lock, which marks the session as dead.
        lock(&self.files.life).take();
    }
}

impl HasLocal for Directory {
    type Store = DirectorySession;

    fn local(&self) -> &Local<DirectorySession> {
        &self.local
    }
}

#[cfg(test)]
mod tests;
