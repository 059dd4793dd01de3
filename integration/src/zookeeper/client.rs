//! A ZooKeeper client for tests, which write nodes like a dashboard and check the nodes of proxies.
//!
//! It only uses the client library, because a black-box test must not read nodes with the code that
//! it tests. All calls are blocking. The session runs on its own runtime, and has a timeout of two
//! minutes.
//!
//! Calls are retried after connection errors, so an earlier attempt may already have succeeded. All
//! other errors fail the test, except for calls that start with `try_`.

mod many;

use std::fmt;
use std::future::Future;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use zookeeper_client as zk;

use crate::wait::{DEADLINE, Deadline, wait_until};

/// The maximum that the servers allow, which is longer than any test.
const SESSION: Duration = Duration::from_secs(120);

/// Timeout for a server, after which another connection is tried.
const SILENCE: Duration = Duration::from_secs(10);

/// Timeout for closing a session.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The access list of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeAcl {
    /// All permissions for everyone: 31.
    Directory,
    /// Read, write and administer, but not create or delete children: 19.
    File,
    /// The same, but only with the credentials of the session that creates the node.
    Private,
}

/// The type of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Persistent.
    Persistent,
    /// Persistent and sequential: the server appends a number of ten digits to the name.
    Sequential,
    /// Ephemeral.
    Session,
}

/// A node with its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The data, which is always text in these tests.
    pub data: String,
    /// The metadata.
    pub stat: Stat,
}

/// The metadata of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// The session of an ephemeral node.
    pub owner: Option<i64>,
    /// The transaction that created it. It changes if the node is deleted and created again.
    pub czxid: i64,
    /// The number of changes of its data.
    pub version: i32,
    /// The last transaction that created or deleted a child.
    pub pzxid: i64,
}

impl Stat {
    fn new(stat: &zk::Stat) -> Self {
        let owner = (stat.ephemeral_owner != 0).then_some(stat.ephemeral_owner);
        Self { owner, czxid: stat.czxid, version: stat.version, pzxid: stat.pzxid }
    }
}

/// See the module.
pub struct ZooKeeperClient {
    // Dropped before the runtime, which notifies the server.
    client: zk::Client,
    runtime: ClosingRuntime,
}

/// A runtime that waits until the session is closed when it is dropped. Otherwise the server would
/// keep the session for minutes.
struct ClosingRuntime {
    runtime: Runtime,
    state: zk::StateWatcher,
}

impl Drop for ClosingRuntime {
    fn drop(&mut self) {
        let mut state = self.state.clone();
        let closed = async move {
            while !state.state().is_terminated() {
                state.changed().await;
            }
        };
        // This fails if the server is not running.
        let timed = async { tokio::time::timeout(CLOSE_TIMEOUT, closed).await };
        let _ = self.runtime.block_on(timed);
    }
}

impl fmt::Debug for ZooKeeperClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ZooKeeperClient").field("session", &self.session()).finish()
    }
}

impl ZooKeeperClient {
    /// Opens a session with one of these servers, separated by commas.
    ///
    /// # Panics
    /// When none answers.
    #[must_use]
    pub fn connect(addrs: &str) -> Self {
        Self::connect_as(addrs, None)
    }

    /// The same with credentials, `user:password`.
    ///
    /// # Panics
    /// When none answers.
    #[must_use]
    pub fn connect_as(addrs: &str, credentials: Option<&str>) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
        let runtime = runtime.unwrap_or_else(|error| panic!("make a runtime: {error}"));
        let client = wait_until(&format!("a session with {addrs}"), DEADLINE, || {
            let connector = zk::Client::connector()
                .with_session_timeout(SESSION)
                .with_connection_timeout(SILENCE)
                .with_fail_eagerly();
            let connector = match credentials {
                Some(credentials) => connector.with_auth("digest", credentials.as_bytes()),
                None => connector,
            };
            runtime.block_on(connector.connect(addrs))
        });
        let state = client.state_watcher();
        Self { client, runtime: ClosingRuntime { runtime, state } }
    }

    /// Returns the id of the session.
    #[must_use]
    pub fn session(&self) -> i64 {
        self.client.session_id().0
    }

    /// Reads a node. `None` if it does not exist.
    ///
    /// # Panics
    /// When it cannot be read.
    #[must_use]
    pub fn get(&self, path: &str) -> Option<Node> {
        match self.call(|| self.client.get_data(path)) {
            Ok((data, stat)) => {
                let data = String::from_utf8_lossy(&data).into_owned();
                Some(Node { data, stat: Stat::new(&stat) })
            }
            Err(zk::Error::NoNode) => None,
            Err(error) => panic!("read {path}: {error}"),
        }
    }

    /// Returns the data of a node.
    ///
    /// # Panics
    /// When it is not there.
    #[must_use]
    pub fn data(&self, path: &str) -> String {
        self.get(path).unwrap_or_else(|| panic!("{path} does not exist")).data
    }

    /// Whether a node exists.
    ///
    /// # Panics
    /// When the server does not respond.
    #[must_use]
    pub fn exists(&self, path: &str) -> bool {
        self.stat(path).is_some()
    }

    /// Returns the metadata of a node. `None` if it does not exist.
    ///
    /// # Panics
    /// When the server does not respond.
    #[must_use]
    pub fn stat(&self, path: &str) -> Option<Stat> {
        let stat = self.call(|| self.client.check_stat(path));
        stat.unwrap_or_else(|error| panic!("look for {path}: {error}")).as_ref().map(Stat::new)
    }

    /// Returns the names of the children in order. Empty if the node does not exist.
    ///
    /// # Panics
    /// When they cannot be read.
    #[must_use]
    pub fn children(&self, path: &str) -> Vec<String> {
        match self.call(|| self.client.list_children(path)) {
            Ok(mut names) => {
                names.sort_unstable();
                names
            }
            Err(zk::Error::NoNode) => Vec::new(),
            Err(error) => panic!("list {path}: {error}"),
        }
    }

    /// Returns the access list of a node as a string, such as `19 world:anyone`.
    ///
    /// # Panics
    /// When the node does not exist.
    #[must_use]
    pub fn access(&self, path: &str) -> String {
        let acls = self.call(|| self.client.get_acl(path));
        let (acls, _) = acls.unwrap_or_else(|error| panic!("access list of {path}: {error}"));
        let entry = |acl: &zk::Acl| {
            let rights = [
                (zk::Permission::READ, 1),
                (zk::Permission::WRITE, 2),
                (zk::Permission::CREATE, 4),
                (zk::Permission::DELETE, 8),
                (zk::Permission::ADMIN, 16),
            ];
            let granted = rights.iter().filter(|(right, _)| acl.permission().has(*right));
            let sum: u32 = granted.map(|(_, value)| value).sum();
            format!("{sum} {}:{}", acl.scheme(), acl.id())
        };
        acls.iter().map(entry).collect::<Vec<_>>().join(", ")
    }

    /// Creates a node and returns its path, which ends with a number where the server gives one.
    ///
    /// # Errors
    /// What the server says: the node is there already, the one above is not.
    ///
    /// # Panics
    /// When the server does not answer.
    pub fn try_create(
        &self,
        path: &str,
        data: &str,
        lifetime: Lifetime,
        access: NodeAcl,
    ) -> Result<String, zk::Error> {
        let acls = [acl_of(access)];
        let mode = match lifetime {
            Lifetime::Persistent => zk::CreateMode::Persistent,
            Lifetime::Sequential => zk::CreateMode::PersistentSequential,
            Lifetime::Session => zk::CreateMode::Ephemeral,
        };
        let options = mode.with_acls(zk::Acls::new(&acls));
        let (_, sequence) = self.call(|| self.client.create(path, data.as_bytes(), &options))?;
        match lifetime {
            Lifetime::Sequential => Ok(format!("{path}{sequence}")),
            Lifetime::Persistent | Lifetime::Session => Ok(path.to_owned()),
        }
    }

    /// Creates a node and returns its path, which ends with a number where the server gives one.
    ///
    /// # Panics
    /// When that fails.
    pub fn create(&self, path: &str, data: &str, lifetime: Lifetime, access: NodeAcl) -> String {
        self.try_create(path, data, lifetime, access)
            .unwrap_or_else(|error| panic!("create {path}: {error}"))
    }

    /// Creates an empty directory and its missing parents.
    ///
    /// # Panics
    /// When that fails.
    pub fn create_directory(&self, path: &str) {
        let ends = path.char_indices().skip(1).filter(|(_, symbol)| *symbol == '/');
        let above = ends.filter_map(|(end, _)| path.get(..end));
        for directory in above.chain([path]) {
            match self.try_create(directory, "", Lifetime::Persistent, NodeAcl::Directory) {
                Ok(_) | Err(zk::Error::NodeExists) => {}
                Err(error) => panic!("create {directory}: {error}"),
            }
        }
    }

    /// Gives a node other data, whatever its version.
    ///
    /// # Errors
    /// What the server says: the node is not there.
    ///
    /// # Panics
    /// When the server does not answer.
    pub fn try_set(&self, path: &str, data: &str) -> Result<(), zk::Error> {
        self.call(|| self.client.set_data(path, data.as_bytes(), None)).map(drop)
    }

    /// Gives a node other data, whatever its version.
    ///
    /// # Panics
    /// When it is not there.
    pub fn set(&self, path: &str, data: &str) {
        self.try_set(path, data).unwrap_or_else(|error| panic!("write {path}: {error}"));
    }

    /// Writes the data of a node, and creates a persistent one if it does not exist.
    ///
    /// # Panics
    /// When that fails.
    pub fn put(&self, path: &str, data: &str) {
        match self.try_set(path, data) {
            Err(zk::Error::NoNode) => {
                self.create(path, data, Lifetime::Persistent, NodeAcl::File);
            }
            outcome => outcome.unwrap_or_else(|error| panic!("write {path}: {error}")),
        }
    }

    /// Deletes a node if it exists.
    ///
    /// # Panics
    /// When it cannot be deleted.
    pub fn delete(&self, path: &str) {
        match self.call(|| self.client.delete(path, None)) {
            Ok(()) | Err(zk::Error::NoNode) => {}
            Err(error) => panic!("delete {path}: {error}"),
        }
    }

    /// Deletes a node and its children, including those that are created in the meantime.
    ///
    /// # Panics
    /// When they cannot be deleted.
    pub fn delete_directory(&self, path: &str) {
        wait_until(&format!("{path} is deleted"), DEADLINE, || {
            for name in self.children(path) {
                self.delete(&format!("{path}/{name}"));
            }
            match self.call(|| self.client.delete(path, None)) {
                Ok(()) | Err(zk::Error::NoNode) => Ok(()),
                Err(error) => Err(error),
            }
        });
    }

    /// Removes the permission to create, change or delete the children of a node.
    ///
    /// # Panics
    /// When ZooKeeper refuses, except if the node does not exist.
    pub fn close(&self, path: &str) {
        let rights = zk::Permission::READ | zk::Permission::DELETE | zk::Permission::ADMIN;
        let acls = [zk::Acl::new(rights, zk::AuthId::anyone())];
        match self.call(|| self.client.set_acl(path, &acls, None)) {
            Ok(_) | Err(zk::Error::NoNode) => {}
            Err(error) => panic!("close {path}: {error}"),
        }
    }

    /// Waits until the children satisfy a condition.
    ///
    /// # Errors
    /// The children when the time is over.
    ///
    /// # Panics
    /// When they cannot be read.
    pub fn wait_children(
        &self,
        path: &str,
        deadline: Duration,
        is_wanted: impl Fn(&[String]) -> bool,
    ) -> Result<Vec<String>, Vec<String>> {
        let deadline = Deadline::after(deadline);
        loop {
            let read = self.call(|| self.client.list_and_watch_children(path));
            let (mut names, watcher) = read.unwrap_or_else(|error| panic!("list {path}: {error}"));
            names.sort_unstable();
            if is_wanted(&names) {
                return Ok(names);
            }
            let Some(left) = deadline.remaining() else {
                return Err(names);
            };
            let changed = async { tokio::time::timeout(left, watcher.changed()).await };
            // They are read once more when the time is over.
            let _ = self.runtime.runtime.block_on(changed);
        }
    }

    /// Waits until a node exists and returns it.
    ///
    /// # Panics
    /// When it is not at the deadline.
    #[must_use]
    pub fn wait_node(&self, path: &str, deadline: Duration) -> Node {
        wait_until(&format!("{path} exists"), deadline, || self.get(path).ok_or("nothing"))
    }

    /// Waits until a node is deleted.
    ///
    /// # Panics
    /// When it still exists when the time is over.
    pub fn wait_gone(&self, path: &str, deadline: Duration) {
        wait_until(&format!("{path} was deleted"), deadline, || self.get(path).map_or(Ok(()), Err));
    }

    /// Waits until `wanted` accepts the data of a node, and returns its result.
    ///
    /// # Panics
    /// When it is not at the deadline.
    pub fn wait_data<T>(
        &self,
        path: &str,
        what: &str,
        deadline: Duration,
        mut wanted: impl FnMut(&str) -> Option<T>,
    ) -> T {
        wait_until(&format!("{path}: {what}"), deadline, || {
            let node = self.get(path);
            let seen = node.as_ref().and_then(|node| wanted(&node.data));
            seen.ok_or_else(|| node.map(|node| node.data))
        })
    }

    /// Retries a call after connection errors.
    fn call<T, F>(&self, call: impl Fn() -> F) -> Result<T, zk::Error>
    where
        F: Future<Output = Result<T, zk::Error>>,
    {
        let deadline = Deadline::after(DEADLINE);
        loop {
            match self.timed(async { call().await }) {
                Err(error) if is_of_connection(&error) && deadline.remaining().is_some() => {}
                outcome => return outcome,
            }
        }
    }

    /// Runs a future on the runtime, with a timeout.
    fn timed<T>(&self, work: impl Future<Output = T>) -> T {
        let timed = async { tokio::time::timeout(DEADLINE, work).await };
        self.runtime
            .runtime
            .block_on(timed)
            .unwrap_or_else(|_| panic!("no response from ZooKeeper within {DEADLINE:?}"))
    }
}

fn acl_of(access: NodeAcl) -> zk::Acl {
    let file = zk::Permission::READ | zk::Permission::WRITE | zk::Permission::ADMIN;
    match access {
        NodeAcl::Directory => zk::Acl::new(zk::Permission::ALL, zk::AuthId::anyone()),
        NodeAcl::File => zk::Acl::new(file, zk::AuthId::anyone()),
        NodeAcl::Private => zk::Acl::new(file, zk::AuthId::authed()),
    }
}

/// Whether a call failed because of the connection. `Custom` contains errors of the system.
fn is_of_connection(error: &zk::Error) -> bool {
    matches!(error, zk::Error::ConnectionLoss | zk::Error::Custom(_))
}
