//! The files of a [`Filesystem`](crate::Filesystem), and the tree of nodes that they contain.
//!
//! Codis has files for data and folders for nodes with children, and nothing else. Our own files contain
//! the rest:
//!
//! | file                | content                                                                 |
//! |---------------------|-------------------------------------------------------------------------|
//! | `data/PATH`         | a node: a file with its data, or a folder if it has children or no data |
//! | `data.lck`          | locked by Codis' programs during each operation, and by us for changes  |
//! | `temp/`             | new files, before they are renamed                                      |
//! | `keyway.lock`       | locked while a process of Keyway uses the directory; its process id     |
//! | `keyway.extras`     | what Codis has no files for: see [`Extras`]                             |
//! | `keyway.journal`    | a transaction that is being written                                     |
//!
//! A transaction that changes several files is written to the journal first. After a crash, the next
//! process completes it, unless another program has used the directory since: the other program has worked
//! with the incomplete state, so the rest of the transaction could be wrong now.
//!
//! Every program writes to `data.lck` when it locks the directory. So if the text in that file is still ours,
//! no other program has changed a node, and the files do not have to be read again. Codis empties the file at
//! the end of each operation, and replaces files by renaming. So we can also write our text and read the
//! nodes without the lock: a change that we miss removes our text.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::files::{Form, TEMPORARY, delete_temporary, read_nodes, sync_folder, write_nodes};
use crate::tree::{Data, SessionId, Tree};
use crate::{Change, CoordinatorError, Lifetime, NodePath, Permissions};

const CODIS_LOCK: &str = "data.lck";
const LOCK: &str = "keyway.lock";
const EXTRAS: &str = "keyway.extras";
const JOURNAL: &str = "keyway.journal";

/// The format of our files. Other formats are refused.
const FORMAT: u32 = 1;

/// Numbers to reserve at once, so that most transactions do not write the extras.
const RESERVED_NUMBERS: u64 = 1000;

/// What Codis has no files for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Extras {
    format: u32,
    /// No node or sequential child has a greater number.
    numbers_max: u64,
    /// The nodes that belong to a session, with their data. If the process crashes, the next process deletes
    /// such a node unless its data has changed.
    session_data: BTreeMap<String, Data>,
    /// The data of nodes that also have children.
    parent_data: BTreeMap<String, Data>,
}

impl Extras {
    fn of(tree: &Tree, numbers_max: u64) -> Self {
        let last = tree.last_number();
        Self {
            format: FORMAT,
            numbers_max: if last <= numbers_max { numbers_max } else { last + RESERVED_NUMBERS },
            session_data: tree.session_data(),
            parent_data: tree.parent_data(),
        }
    }
}

/// A transaction.
#[derive(Debug, Serialize, Deserialize)]
struct Journal {
    format: u32,
    /// The text of `data.lck` during the transaction.
    mark: String,
    /// The changed nodes; `None`: deleted.
    nodes: BTreeMap<String, Option<Form>>,
    extras: Extras,
}

/// The result of [`Disk::look`].
pub(super) enum Look {
    /// The tree has all completed changes.
    Current,
    /// Another program is in the middle of an operation, with this text in `data.lck`.
    Busy(Vec<u8>),
    /// Files have to be changed first.
    NeedsLock,
}

/// The directory of a [`Filesystem`](crate::Filesystem), and the tree of nodes in its files.
#[derive(Debug)]
pub(super) struct Disk {
    root: PathBuf,
    tree: Arc<Tree>,
    /// The content of the file `keyway.extras`.
    extras: Extras,
    /// The text that we have written to `data.lck`. `None`: the files may differ from the tree.
    mark: Option<String>,
    /// The nodes were last read without the lock, so they are read again before a change.
    is_provisional: bool,
    /// The tree after a transaction that has failed. It becomes valid if the journal is completed.
    attempted: Option<Arc<Tree>>,
    /// The lock of this process.
    _lock: File,
}

/// Locks a file; returns `None` if another process holds the lock.
fn try_lock(path: &Path) -> io::Result<Option<File>> {
    let file = File::options().read(true).write(true).create(true).truncate(false).open(path)?;
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Ok(None),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Locks the directory against Codis' programs, for one operation.
pub(super) fn lock_nodes(root: &Path) -> io::Result<Option<File>> {
    try_lock(&root.join(CODIS_LOCK))
}

/// The process that uses the directory.
pub(super) fn owner(root: &Path) -> String {
    fs::read_to_string(root.join(LOCK)).unwrap_or_default()
}

fn rewrite(file: &mut File, text: &str) -> io::Result<()> {
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

impl Disk {
    /// Takes the directory for this process, and creates it if it does not exist. `None` if another
    /// process uses it. The nodes are read by [`Self::refresh`].
    pub(super) fn open(root: &Path) -> io::Result<Option<Self>> {
        fs::create_dir_all(root.join("data"))?;
        fs::create_dir_all(root.join("temp"))?;
        let Some(mut lock) = try_lock(&root.join(LOCK))? else {
            return Ok(None);
        };
        rewrite(&mut lock, &std::process::id().to_string())?;
        delete_temporary(root)?;
        Ok(Some(Self {
            root: root.to_owned(),
            tree: Arc::default(),
            extras: Extras::default(),
            mark: None,
            is_provisional: false,
            attempted: None,
            _lock: lock,
        }))
    }

    pub(super) fn tree(&self) -> &Arc<Tree> {
        &self.tree
    }

    /// Reads the nodes again without the lock, if another program has used the directory.
    pub(super) fn look(&mut self, sessions: &BTreeSet<SessionId>) -> io::Result<Look> {
        let has_ended_owner = self.tree.owners().iter().any(|id| !sessions.contains(id));
        if has_ended_owner {
            return Ok(Look::NeedsLock);
        }
        let Some(mark) = self.mark.clone() else {
            return Ok(Look::NeedsLock);
        };
        let path = self.root.join(CODIS_LOCK);
        let text = fs::read(&path)?;
        if text == mark.as_bytes() {
            return Ok(Look::Current);
        }
        if !text.is_empty() {
            return Ok(Look::Busy(text));
        }
        self.is_provisional = true;
        // ORDER: our text is written before the nodes are read, so that a change which the read misses
        // removes the text. `mark` stays `None` if a step fails.
        self.mark = None;
        fs::write(&path, &mark)?;
        self.read_changes()?;
        self.mark = Some(mark);
        Ok(Look::Current)
    }

    /// Applies the changes of other programs to the tree.
    fn read_changes(&mut self) -> io::Result<()> {
        let changes = self.changes_of_others()?;
        if !changes.is_empty() {
            let applied = Arc::make_mut(&mut self.tree).apply(&changes, SessionId::default());
            applied.map_err(io::Error::other)?;
        }
        Ok(())
    }

    /// Reads the nodes again if another program has used the directory. `lock` is the file that
    /// [`lock_nodes`] returns. The caller also holds this lock for all following functions.
    pub(super) fn refresh(&mut self, lock: &mut File) -> io::Result<()> {
        let mut text = Vec::new();
        lock.rewind()?;
        lock.read_to_end(&mut text)?;
        let text = String::from_utf8_lossy(&text);
        if self.mark.as_deref() == Some(&*text) && !self.is_provisional {
            return Ok(());
        }
        self.mark = None;
        if self.complete_journal(&text)?
            && let Some(tree) = self.attempted.take()
        {
            self.tree = tree;
        }
        self.attempted = None;
        self.extras = self.read_own(EXTRAS)?.unwrap_or_default();
        let is_first = self.tree.revision() == 0;
        if is_first {
            Arc::make_mut(&mut self.tree).continue_after(self.extras.numbers_max);
        }
        self.read_changes()?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mark = format!("{{\"pid\":{},\"now\":\"{now:?}\"}}", std::process::id());
        rewrite(lock, &mark)?;
        self.mark = Some(mark);
        self.is_provisional = false;
        if is_first {
            Arc::make_mut(&mut self.tree).continue_after(self.extras.numbers_max);
            self.restore_extras()?;
        }
        Ok(())
    }

    /// Completes or drops the transaction of a process that has crashed, or a transaction that has failed.
    /// Returns whether a transaction was completed.
    fn complete_journal(&self, text: &str) -> io::Result<bool> {
        let Some(journal) = self.read_own::<Journal>(JOURNAL)? else {
            return Ok(false);
        };
        // If `data.lck` still has the text of the transaction, no other program has used the
        // directory since, so the transaction can be completed.
        let is_ours = journal.mark == text;
        if is_ours {
            write_nodes(&self.root, &journal.nodes)?;
            self.write_own(EXTRAS, &journal.extras)?;
        }
        fs::remove_file(self.root.join(JOURNAL))?;
        sync_folder(&self.root)?;
        Ok(is_ours)
    }

    /// Deletes the nodes of sessions that have ended with their process, and restores the data of nodes
    /// with children.
    fn restore_extras(&mut self) -> io::Result<()> {
        let data_of = |path: &NodePath| self.tree.read(path, SessionId::default());
        let mut changes = Vec::new();
        for (path, data) in &self.extras.session_data {
            let path = NodePath::new(path.clone()).map_err(io::Error::other)?;
            if data_of(&path).is_some_and(|node| node.data == data.bytes()) {
                changes.push(Change::Delete { path, version: None });
            }
        }
        for (path, data) in &self.extras.parent_data {
            let path = NodePath::new(path.clone()).map_err(io::Error::other)?;
            if data_of(&path).is_some_and(|node| node.data.is_empty()) {
                changes.push(Change::Set { path, data: data.bytes(), version: None });
            }
        }
        if changes.is_empty() {
            return Ok(());
        }
        self.commit(&changes, SessionId::default())?.map(|_| ()).map_err(io::Error::other)
    }

    /// Deletes the nodes of all sessions that are not in `sessions`.
    pub(super) fn keep_sessions(&mut self, sessions: &BTreeSet<SessionId>) -> io::Result<()> {
        let ended = self.tree.owners().into_iter().filter(|id| !sessions.contains(id));
        let changes: Vec<_> = ended.flat_map(|id| self.tree.end_of_session(id)).collect();
        if changes.is_empty() {
            return Ok(());
        }
        self.commit(&changes, SessionId::default())?.map(|_| ()).map_err(io::Error::other)
    }

    /// Makes all changes, or none.
    pub(super) fn commit(
        &mut self,
        changes: &[Change],
        session: SessionId,
    ) -> io::Result<Result<Vec<NodePath>, CoordinatorError>> {
        let mut tree = Tree::clone(&self.tree);
        let paths = match tree.apply(changes, session) {
            Ok(paths) => paths,
            Err(error) => return Ok(Err(error)),
        };
        let mut nodes = BTreeMap::new();
        // A parent can change from a file to a folder.
        for path in paths.iter().cloned().chain(paths.iter().filter_map(NodePath::parent)) {
            let new = form(&tree, &path);
            if new != form(&self.tree, &path) {
                nodes.insert(path.as_str().to_owned(), new);
            }
        }
        let extras = Extras::of(&tree, self.extras.numbers_max);
        let tree = Arc::new(tree);
        // The mark is only put back after a success. So after an error, `refresh` reads the files
        // again and finds out what was written.
        let mark =
            self.mark.take().ok_or_else(|| io::Error::other("the directory is not locked"))?;
        self.attempted = Some(Arc::clone(&tree));
        let journal = Journal { format: FORMAT, mark, nodes, extras };
        self.write(&journal)?;
        self.extras = journal.extras;
        self.mark = Some(journal.mark);
        self.tree = tree;
        self.attempted = None;
        Ok(Ok(paths))
    }

    fn write(&self, journal: &Journal) -> io::Result<()> {
        let have_extras_changed = journal.extras != self.extras;
        let has_same_type = |(path, new): (&String, &Option<Form>)| {
            let old = NodePath::new(path.clone()).ok().and_then(|path| form(&self.tree, &path));
            !matches!(
                (old, new),
                (Some(Form::Folder), Some(Form::File(_)))
                    | (Some(Form::File(_)), Some(Form::Folder))
            )
        };
        let files = journal.nodes.len() + usize::from(have_extras_changed);
        // One file that is replaced, created or deleted changes atomically, and needs no journal. A
        // change between a file and a folder takes two steps.
        let is_atomic = files <= 1 && journal.nodes.iter().all(has_same_type);
        if !is_atomic {
            self.write_own(JOURNAL, journal)?;
        }
        write_nodes(&self.root, &journal.nodes)?;
        if have_extras_changed {
            self.write_own(EXTRAS, &journal.extras)?;
        }
        if !is_atomic {
            fs::remove_file(self.root.join(JOURNAL))?;
            sync_folder(&self.root)?;
        }
        Ok(())
    }

    /// Replaces one of our own files.
    fn write_own(&self, name: &str, content: &impl Serialize) -> io::Result<()> {
        let temporary = self.root.join(TEMPORARY);
        let file = net::files::create_private(&temporary)?;
        let bytes = serde_json::to_vec(content)?;
        net::files::replace(&file, &temporary, &self.root.join(name), &bytes)
    }

    fn read_own<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        #[derive(Deserialize)]
        struct Head {
            format: u32,
        }
        let text = match fs::read(self.root.join(name)) {
            Ok(text) => text,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let invalid = |cause: String| {
            let cause = format!("`{name}` cannot be read: {cause}; restore it from a backup");
            io::Error::new(ErrorKind::InvalidData, cause)
        };
        let head: Head =
            serde_json::from_slice(&text).map_err(|error| invalid(error.to_string()))?;
        if head.format != FORMAT {
            return Err(invalid(format!("it has format {}, not {FORMAT}", head.format)));
        }
        serde_json::from_slice(&text).map(Some).map_err(|error| invalid(error.to_string()))
    }

    /// The changes that turn the tree into the one on the disk.
    fn changes_of_others(&self) -> io::Result<Vec<Change>> {
        let found = read_nodes(&self.root)?;
        let is_missing = |path: &NodePath| !found.contains_key(path);
        let deleted = self.tree.paths().rev().filter(is_missing);
        let delete = |path| Change::Delete { path, version: None };
        let mut changes: Vec<_> = deleted.map(delete).collect();
        for (path, form) in found {
            let known = self.tree.read(&path, SessionId::default());
            let data = match (form, &known) {
                // The extras contain the data of a node with children.
                (Form::Folder, Some(_)) if self.tree.has_children(&path) => continue,
                (Form::Folder, _) => Vec::new(),
                (Form::File(data), _) => data.bytes(),
            };
            match known {
                Some(node) if node.data == data => continue,
                Some(node) if node.stat.lifetime == Lifetime::Persistent => {
                    changes.push(Change::Set { path, data, version: None });
                    continue;
                }
                // Another program has replaced the node, which no longer belongs to our session.
                Some(_) => changes.push(delete(path.clone())),
                None => {}
            }
            let lifetime = Lifetime::Persistent;
            let permissions = Permissions::Directory;
            changes.push(Change::Create { path, data, lifetime, permissions });
        }
        Ok(changes)
    }
}

/// How a node of a tree is stored; `None` if it does not exist.
fn form(tree: &Tree, path: &NodePath) -> Option<Form> {
    let node = tree.read(path, SessionId::default())?;
    let is_folder = node.data.is_empty() || path.parent().is_none() || tree.has_children(path);
    Some(if is_folder { Form::Folder } else { Form::File(node.data.into()) })
}
