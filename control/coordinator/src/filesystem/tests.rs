use std::fs;
use std::fs::File;
use std::io::Write as _;

use tempfile::TempDir;

use super::*;
use crate::Coordinator;
use crate::Lifetime;
use crate::Permissions;

const PATIENCE: Duration = Duration::from_secs(20);

fn folder() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

async fn open(root: &TempDir) -> Filesystem {
    let timeouts = Timeouts { connect: PATIENCE, ..Timeouts::default() };
    Filesystem::open(root.path(), timeouts).await.unwrap()
}

fn path(text: &str) -> NodePath {
    NodePath::new(text).unwrap()
}

fn create(text: &str, data: &str, lifetime: Lifetime) -> Change {
    let (path, data) = (path(text), data.into());
    Change::Create { path, data, lifetime, permissions: Permissions::File }
}

async fn data(coordinator: &dyn Coordinator, text: &str) -> Option<String> {
    let node = coordinator.read(&path(text)).await.unwrap()?;
    Some(String::from_utf8(node.data).unwrap())
}

fn file(root: &TempDir, text: &str) -> Option<String> {
    fs::read_to_string(filesystem_file(root.path(), &path(text))).ok()
}

/// What a program of Codis does during each operation: it locks the directory and describes itself in the
/// file.
fn as_codis(root: &TempDir, change: impl FnOnce(&dyn Fn(&str, &str))) {
    let mut lock = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(root.path().join("data.lck"))
        .unwrap();
    lock.lock().unwrap();
    lock.set_len(0).unwrap();
    lock.write_all(b"{\"pid\": 1}").unwrap();
    change(&|node, text| {
        let file = filesystem_file(root.path(), &path(node));
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    });
    lock.set_len(0).unwrap();
}

#[test]
fn nodes_have_the_files_of_codis() {
    let file = filesystem_file(Path::new("/tmp/codis"), &path("/codis3/demo/topom"));
    assert_eq!(file, Path::new("/tmp/codis/data/codis3/demo/topom"));
}

#[tokio::test]
async fn a_product_of_codis_is_read_and_changed_in_place() {
    let root = folder();
    as_codis(&root, |write| {
        write("/codis3/demo/slots/slot-0000", "{ \"id\": 0 }");
        write("/codis3/demo/slots/slot-0001", "{ \"id\": 1 }");
        write("/codis3/demo/group/group-0001", "{ \"id\": 1 }");
    });
    let filesystem = open(&root).await;
    let names = filesystem.list(&path("/codis3/demo/slots")).await.unwrap().unwrap();
    assert_eq!(names, ["slot-0000", "slot-0001"]);
    let changes = [
        Change::Set {
            path: path("/codis3/demo/slots/slot-0001"),
            data: "new".into(),
            version: None,
        },
        create("/codis3/demo/slots/slot-0002", "two", Lifetime::Persistent),
        create("/codis3/demo/topom", "keyway", Lifetime::Session),
        Change::Delete { path: path("/codis3/demo/group/group-0001"), version: None },
    ];
    filesystem.multi(&changes).await.unwrap();
    assert_eq!(file(&root, "/codis3/demo/slots/slot-0000").unwrap(), "{ \"id\": 0 }");
    assert_eq!(file(&root, "/codis3/demo/slots/slot-0001").unwrap(), "new");
    assert_eq!(file(&root, "/codis3/demo/slots/slot-0002").unwrap(), "two");
    assert_eq!(file(&root, "/codis3/demo/topom").unwrap(), "keyway");
    assert_eq!(file(&root, "/codis3/demo/group/group-0001"), None);
    // Codis creates files in this folder again.
    assert!(filesystem_file(root.path(), &path("/codis3/demo/group")).is_dir());
    filesystem.close().await.unwrap();
    assert_eq!(file(&root, "/codis3/demo/topom"), None, "a codis-dashboard could not start");
}

#[tokio::test]
async fn changes_of_other_programs_are_noticed() {
    let root = folder();
    let filesystem = open(&root).await;
    filesystem.multi(&[create("/topom", "keyway", Lifetime::Session)]).await.unwrap();
    filesystem.multi(&[create("/slot", "1", Lifetime::Persistent)]).await.unwrap();
    let read = filesystem.read(&path("/slot")).await.unwrap().unwrap();
    as_codis(&root, |write| {
        write("/topom", "codis");
        write("/slot", "2");
    });
    let late =
        Change::Set { path: path("/slot"), data: "3".into(), version: Some(read.stat.version) };
    let refused = filesystem.multi(&[late]).await;
    assert_eq!(refused, Err(CoordinatorError::StaleVersion { path: path("/slot") }));
    assert!(!filesystem.read(&path("/topom")).await.unwrap().unwrap().stat.is_ours);
    filesystem.close().await.unwrap();
    assert_eq!(file(&root, "/topom").unwrap(), "codis", "the dashboard of Codis keeps its lock");
}

/// Goal: reads do not take the lock, for which Codis' programs do not wait. Method: they succeed while it is taken.
#[tokio::test]
async fn reads_and_heartbeats_do_not_need_the_lock_of_codis() {
    let root = folder();
    let filesystem = open(&root).await;
    filesystem.multi(&[create("/topom", "keyway", Lifetime::Session)]).await.unwrap();
    for value in ["1", "2"] {
        as_codis(&root, |write| write("/slot", value));
        let lock = File::open(root.path().join("data.lck")).unwrap();
        lock.lock().unwrap();
        for _ in 0..2 {
            assert_eq!(data(&filesystem, "/slot").await.unwrap(), value);
        }
        tokio::time::timeout(PATIENCE, filesystem.local.store().heartbeat())
            .await
            .unwrap()
            .unwrap();
    }
    // A program that crashes leaves its text.
    as_codis(&root, |write| write("/slot", "3"));
    fs::write(root.path().join("data.lck"), "{\"pid\": 1}").unwrap();
    assert_eq!(data(&filesystem, "/slot").await.unwrap(), "3");
}

#[tokio::test]
async fn only_one_process_uses_a_directory() {
    let root = folder();
    let first = open(&root).await;
    let hasty = Timeouts { connect: Duration::from_millis(50), ..Timeouts::default() };
    let error = Filesystem::open(root.path(), hasty).await.unwrap_err().to_string();
    let expected = format!(
        "another process of keyway uses this directory (process {}): stop it first. Each product needs its own \
         directory",
        std::process::id()
    );
    assert!(error.ends_with(&expected), "{error}");
    drop(first);
    open(&root).await;
}

/// Copies the files of a directory, as they are when a process crashes.
fn crashed_copy(root: &TempDir) -> TempDir {
    let copy = folder();
    let mut folders = vec![std::path::PathBuf::new()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(root.path().join(&folder)).unwrap() {
            let name = folder.join(entry.unwrap().file_name());
            if root.path().join(&name).is_dir() {
                fs::create_dir_all(copy.path().join(&name)).unwrap();
                folders.push(name);
            } else {
                fs::copy(root.path().join(&name), copy.path().join(&name)).unwrap();
            }
        }
    }
    copy
}

#[tokio::test]
async fn the_next_process_deletes_the_nodes_of_a_crashed_one() {
    let root = folder();
    let filesystem = open(&root).await;
    let changes = [
        create("/topom", "keyway", Lifetime::Session),
        create("/parent", "data", Lifetime::Persistent),
        create("/parent/child", "more", Lifetime::Persistent),
    ];
    filesystem.multi(&changes).await.unwrap();
    let epoch = filesystem.read(&path("/topom")).await.unwrap().unwrap().stat.created;
    let number = |path: NodePath| path.name().parse::<u64>().unwrap();
    let (session, file_only) = (Lifetime::Persistent, Permissions::File);
    let coordinator: &dyn Coordinator = &filesystem;
    let parent = path("/parent");
    let node = coordinator.create_sequential(&parent, "", "", session, file_only).await.unwrap();
    coordinator.delete(&node, None).await.unwrap();

    let copy = crashed_copy(&root);
    assert_eq!(file(&copy, "/topom").unwrap(), "keyway");
    let next = open(&copy).await;
    assert_eq!(data(&next, "/topom").await, None);
    assert_eq!(file(&copy, "/topom"), None);
    assert_eq!(data(&next, "/parent").await.unwrap(), "data");
    next.multi(&[create("/topom", "next", Lifetime::Session)]).await.unwrap();
    assert!(next.read(&path("/topom")).await.unwrap().unwrap().stat.created > epoch);
    let coordinator: &dyn Coordinator = &next;
    let later = coordinator.create_sequential(&parent, "", "", session, file_only).await.unwrap();
    assert!(number(later) > number(node));

    // Another program has replaced the node since the crash.
    let copy = crashed_copy(&root);
    as_codis(&copy, |write| write("/topom", "codis"));
    assert_eq!(data(&open(&copy).await, "/topom").await.unwrap(), "codis");
}

/// Goal: a transaction is complete or missing after a crash at any time. Method: the transaction fails
/// because a file is in the way, which leaves its journal.
#[tokio::test]
async fn an_interrupted_transaction_is_completed_unless_codis_has_used_the_directory() {
    let root = folder();
    let filesystem = open(&root).await;
    filesystem.multi(&[create("/z", "", Lifetime::Persistent)]).await.unwrap();
    // Its name is not a valid path, so there is no node.
    let hidden = filesystem_file(root.path(), &path("/z")).join("\u{7}");
    fs::write(&hidden, "").unwrap();
    let changes = [
        create("/a", "new", Lifetime::Persistent),
        create("/topom", "keyway", Lifetime::Session),
        Change::Set { path: path("/z"), data: "new".into(), version: None },
    ];
    let error = filesystem.multi(&changes).await.unwrap_err();
    assert!(matches!(error, CoordinatorError::Broken { .. }), "{error}");
    assert!(error.to_string().contains("cannot write node `/z`"), "{error}");
    assert_eq!(file(&root, "/a").unwrap(), "new");

    let copy = crashed_copy(&root);
    fs::remove_file(filesystem_file(copy.path(), &path("/z")).join("\u{7}")).unwrap();
    let used = crashed_copy(&copy);
    let next = open(&copy).await;
    assert_eq!(data(&next, "/z").await.unwrap(), "new");
    assert_eq!(data(&next, "/topom").await, None, "its session has ended");

    as_codis(&used, |_| {});
    assert_eq!(data(&open(&used).await, "/z").await.unwrap(), "");

    // The same process completes it as well, when the cause has been removed.
    fs::remove_file(hidden).unwrap();
    assert_eq!(data(&filesystem, "/z").await.unwrap(), "new");
    assert!(filesystem.read(&path("/topom")).await.unwrap().unwrap().stat.is_ours);
}

#[tokio::test]
async fn unreadable_files_are_reported_and_not_changed() {
    for wrong in ["", "{\"format\":2}", "{\"format\":1}"] {
        let root = folder();
        fs::write(root.path().join("keyway.extras"), wrong).unwrap();
        let error = Filesystem::open(root.path(), Timeouts::default()).await.unwrap_err();
        assert!(error.to_string().contains("`keyway.extras` cannot be read"), "{error}");
        assert_eq!(fs::read_to_string(root.path().join("keyway.extras")).unwrap(), wrong);
    }
}
