//! Crashes of a process that writes to a directory of Codis.

use std::ffi::OsStr;
use std::io::BufRead as _;
use std::io::BufReader;
use std::path::Path;
use std::process::Child;
use std::process::Command;
use std::process::Stdio;

use coordinator::Change;
use coordinator::Coordinator;
use coordinator::Filesystem;
use coordinator::Lifetime;
use coordinator::NodePath;
use coordinator::Permissions;
use tokio::task::spawn_blocking;

use super::CALM;
use super::path;
use super::worlds::folder;

/// The directory for a child process.
const ROOT: &str = "KEYWAY_TEST_ROOT";

/// What a child process writes after each transaction.
const WRITTEN: &str = "written";

/// Nodes in each transaction. With many, most crashes happen while they are written.
const NODES: usize = 40;

const CRASHES: usize = 20;

/// Goal: a transaction is complete or missing after a crash at any time. Method: a child process, which is
/// this program, sets many nodes to the same number, creates and deletes others, and is killed.
#[tokio::test]
async fn a_killed_process_leaves_complete_transactions() {
    if let Some(root) = std::env::var_os(ROOT) {
        return write_forever(root.as_ref()).await;
    }
    let root = folder();
    let mut last = 0;
    for crash in 0..CRASHES {
        let child = start(root.path().as_os_str());
        // A blocked runtime would not release the directory.
        spawn_blocking(move || kill_after(child, 5 + crash)).await.unwrap();

        let next = Filesystem::open(root.path(), CALM).await.unwrap();
        let mut numbers = Vec::new();
        for node in 0..NODES {
            numbers.push(number(&next, &node_path(node)).await.unwrap());
        }
        assert!(numbers.iter().all(|number| *number == numbers[0]), "{numbers:?}");
        assert!(numbers[0] > last, "{numbers:?} after {last}");
        last = numbers[0];
        // These two exist in turn.
        let odd = number(&next, &path("/odd/node")).await;
        let even = number(&next, &path("/even")).await;
        let expected = if last % 2 == 1 { (Some(last), None) } else { (None, Some(last)) };
        assert_eq!((odd, even), expected);
        assert_eq!(next.read(&path("/session")).await.unwrap(), None);
    }
}

fn start(root: &OsStr) -> Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "crashes::a_killed_process_leaves_complete_transactions", "--nocapture"])
        .env(ROOT, root)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap()
}

fn node_path(node: usize) -> NodePath {
    path(&format!("/node-{node}"))
}

/// Kills a child after some transactions.
fn kill_after(mut child: Child, transactions: usize) {
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let written = lines.map(Result::unwrap).filter(|line| line.contains(WRITTEN));
    assert_eq!(written.take(transactions).count(), transactions);
    child.kill().unwrap();
    child.wait().unwrap();
}

async fn number(filesystem: &Filesystem, path: &NodePath) -> Option<u64> {
    let node = filesystem.read(path).await.unwrap()?;
    Some(String::from_utf8(node.data).unwrap().parse().unwrap())
}

async fn write_forever(root: &Path) {
    let filesystem = Filesystem::open(root, CALM).await.unwrap();
    let create = |text: &str, data: String, lifetime| Change::Create {
        path: path(text),
        data: data.into(),
        lifetime,
        permissions: Permissions::File,
    };
    let delete = |text: &str| Change::Delete { path: path(text), version: None };
    let first = match number(&filesystem, &node_path(0)).await {
        Some(last) => last + 1,
        None => {
            let paths = (0..NODES).map(node_path).chain([path("/even")]);
            let zero = |path: NodePath| create(path.as_str(), "0".to_owned(), Lifetime::Persistent);
            filesystem.multi(&paths.map(zero).collect::<Vec<_>>()).await.unwrap();
            1
        }
    };
    filesystem.multi(&[create("/session", "own".to_owned(), Lifetime::Session)]).await.unwrap();
    for number in first..u64::MAX {
        let data = number.to_string();
        let set = |path| Change::Set { path, data: data.clone().into(), version: None };
        let mut changes: Vec<_> = (0..NODES).map(node_path).map(set).collect();
        let persistent = Lifetime::Persistent;
        changes.extend(if number % 2 == 1 {
            let folder = create("/odd", "parent".to_owned(), persistent);
            vec![delete("/even"), folder, create("/odd/node", data.clone(), persistent)]
        } else {
            vec![delete("/odd/node"), delete("/odd"), create("/even", data.clone(), persistent)]
        });
        filesystem.multi(&changes).await.unwrap();
        println!("{WRITTEN} {number}");
    }
}
