//! The files of nodes, as Codis' programs read and write them. See `disk.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::thread;

use serde::{Deserialize, Serialize};

use crate::tree::Data;
use crate::{DATA_BYTES_MAX, NodePath};

/// The beginning of the names of new files, before they are renamed. A number follows it.
pub(super) const TEMPORARY: &str = "temp/keyway";

/// Threads that wait for the disk at the same time. With these threads, a transaction of 1024 nodes takes a
/// fraction of the time.
const SYNC_THREADS: usize = 8;

/// A node on the disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Form {
    Folder,
    File(Data),
}

/// What a node becomes.
#[derive(Clone, Copy)]
enum New<'f> {
    Folder,
    /// A file. This temporary file has its data, and is renamed.
    File(&'f Path),
}

/// The file of a node in the directory that Codis' programs use as a coordinator (`--filesystem`), to read
/// it without a session. [`Filesystem`](crate::Filesystem) also writes and watches nodes.
#[must_use]
pub fn filesystem_file(directory: &Path, path: &NodePath) -> PathBuf {
    directory.join("data").join(path.as_str().trim_start_matches('/'))
}

/// Writes nodes. A repeated call has the same result, so a journal can be completed after a crash.
pub(super) fn write_nodes(root: &Path, nodes: &BTreeMap<String, Option<Form>>) -> io::Result<()> {
    let files = write_temporary(root, nodes)?;
    let mut folders = BTreeSet::new();
    // Children are deleted before their parents, and created after them.
    let deleted = nodes.iter().rev().filter(|(_, form)| form.is_none());
    for (path, form) in deleted.chain(nodes.iter().filter(|(_, form)| form.is_some())) {
        let file = files.get(path.as_str()).map(|file| New::File(file));
        let new = file.or_else(|| form.as_ref().map(|_| New::Folder));
        let path = NodePath::new(path.clone()).map_err(io::Error::other)?;
        write_node(root, &path, new).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot write node `{path}`: {error}"))
        })?;
        folders.extend(path.parent());
    }
    for folder in folders {
        match sync_folder(&filesystem_file(root, &folder)) {
            // The folder was deleted in the same transaction.
            Err(error) if error.kind() == ErrorKind::NotFound => {}
            synced => synced?,
        }
    }
    Ok(())
}

/// Whether a node can contain a password. The programs of Codis read the other nodes, perhaps as another user.
fn is_private(path: &str) -> bool {
    path.ends_with("/import")
}

/// Writes the data of nodes to temporary files.
fn write_temporary<'n>(
    root: &Path,
    nodes: &'n BTreeMap<String, Option<Form>>,
) -> io::Result<BTreeMap<&'n str, PathBuf>> {
    let mut files = Vec::new();
    for (path, form) in nodes {
        if let Some(Form::File(data)) = form {
            let file = root.join(format!("{TEMPORARY}-{}", files.len()));
            if is_private(path) {
                net::files::create_private(&file)?;
            }
            fs::write(&file, data.bytes())?;
            files.push((path.as_str(), file));
        }
    }
    let sync = |files: &[(&str, PathBuf)]| {
        files.iter().try_for_each(|(_, file)| File::open(file)?.sync_all())
    };
    let per_thread = files.len().div_ceil(SYNC_THREADS).max(1);
    thread::scope(|scope| {
        let start = |part| thread::Builder::new().spawn_scoped(scope, move || sync(part));
        let threads = files.chunks(per_thread).map(start).collect::<io::Result<Vec<_>>>()?;
        let panicked = |_| Err(io::Error::other("a thread has panicked"));
        threads.into_iter().try_for_each(|thread| thread.join().unwrap_or_else(panicked))
    })?;
    Ok(files.into_iter().collect())
}

fn write_node(root: &Path, path: &NodePath, new: Option<New<'_>>) -> io::Result<()> {
    let file = filesystem_file(root, path);
    // `None`: nothing exists at this path.
    let is_folder = match fs::symlink_metadata(&file) {
        Ok(metadata) => Some(metadata.is_dir()),
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            None
        }
        Err(error) => return Err(error),
    };
    if new.is_some()
        && is_folder.is_none()
        && let Some(parent) = path.parent()
    {
        // Another program may have stored an empty parent as a file, which has to become a folder
        // before it can have a child.
        write_node(root, &parent, Some(New::Folder))?;
    }
    match (new, is_folder) {
        (Some(New::Folder), Some(true)) | (None, None) => return Ok(()),
        (Some(New::File(_)) | None, Some(true)) => fs::remove_dir(&file)?,
        (Some(New::Folder) | None, Some(false)) => fs::remove_file(&file)?,
        (Some(_), None) | (Some(New::File(_)), Some(false)) => {}
    }
    match new {
        Some(New::Folder) => fs::create_dir(&file),
        Some(New::File(temporary)) => fs::rename(temporary, &file),
        None => Ok(()),
    }
}

/// Reads all nodes. Files whose names cannot be paths of nodes are ignored.
pub(super) fn read_nodes(root: &Path) -> io::Result<BTreeMap<NodePath, Form>> {
    let mut found = BTreeMap::new();
    let mut folders = vec![NodePath::root()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(filesystem_file(root, &folder))? {
            let entry = entry?;
            let name = entry.file_name();
            let Some(path) = name.to_str().and_then(|name| folder.child(name).ok()) else {
                continue;
            };
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                folders.push(path.clone());
                found.insert(path, Form::Folder);
            } else if metadata.is_file() {
                if metadata.len() > DATA_BYTES_MAX as u64 {
                    let cause = format!("node `{path}` is larger than {DATA_BYTES_MAX} bytes");
                    return Err(io::Error::new(ErrorKind::InvalidData, cause));
                }
                if is_private(path.as_str()) {
                    net::files::make_private(&entry.path());
                }
                found.insert(path, Form::File(fs::read(entry.path())?.into()));
            }
        }
    }
    Ok(found)
}

/// Deletes what a crashed process has left. Codis has other names for its files.
pub(super) fn delete_temporary(root: &Path) -> io::Result<()> {
    for entry in fs::read_dir(root.join("temp"))? {
        let entry = entry?;
        if entry.file_name().to_string_lossy().starts_with("keyway") {
            fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

/// Makes renamed and deleted files in a folder durable.
pub(super) fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
