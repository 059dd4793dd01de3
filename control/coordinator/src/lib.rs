//! The stores for the topology of a product, behind one trait, and the formats of their data.
//!
//! ```text
//!   codis3, codis1        paths and JSON of what is stored
//!        │
//!   Coordinator           read, list, watch, multi, session: the semantics of ZooKeeper
//!        ├── ZooKeeper    the crate zookeeper-client
//!        ├── Etcd         v3, its gRPC API (feature `etcd`)
//!        ├── Directory    a local directory: one file, a lock, renames
//!        ├── Filesystem   the directory of a codis-dashboard without a coordinator
//!        └── Memory       for tests and simulations
//! ```
//!
//! A coordinator is a tree of nodes. A node has data, children, and a version that increases with
//! every change of the data. It is persistent, or it belongs to a session and is deleted with it.
//! `tests/conformance` checks the guarantees of all implementations.
//!
//! **Deadlines.** Every call ends within [`Timeouts::call`]. The error shows whether a change may
//! have been made nevertheless.
//!
//! **Watches** fire once. A value and its watch are read together, so no change between the two is
//! missed; [`follow`] repeats this. Watches survive a lost connection and end with the session.
//!
//! **Sessions** end when there has been no contact for [`Timeouts::session`] by our own clock, even
//! if the client library still tries to reconnect. Then every call returns
//! [`CoordinatorError::SessionOver`]; the user connects again and creates its nodes again. Nothing
//! in this crate is on the data path: without a coordinator the proxy serves requests with the last
//! known topology.

use std::fmt;
use std::future::Future;
use std::pin::Pin;

mod codec;
pub mod codis1;
pub mod codis3;
mod connect;
mod directory;
mod error;
#[cfg(feature = "etcd")]
mod etcd;
mod filesystem;
mod local;
mod memory;
mod path;
mod session;
mod tree;
mod watch;
#[cfg(feature = "zookeeper")]
mod zookeeper;

pub use connect::Kind;
pub use connect::connect;
pub use directory::Directory;
pub use error::CoordinatorError;
#[cfg(feature = "etcd")]
pub use etcd::EtcdSession;
pub use filesystem::Filesystem;
pub use filesystem::filesystem_file;
pub use memory::Memory;
pub use memory::MemoryStore;
pub use path::NAME_BYTES_MAX;
pub use path::NodePath;
pub use path::PATH_BYTES_MAX;
pub use session::SessionEvents;
pub use session::SessionState;
pub use session::Timeouts;
pub use watch::Watch;
pub use watch::follow;
pub use watch::follow_children;
#[cfg(feature = "zookeeper")]
pub use zookeeper::ZooKeeperSession;

/// The limit for the data of a node in bytes: ZooKeeper's default limit minus its overhead.
pub const DATA_BYTES_MAX: usize = 1_000_000;

/// A pending answer of a coordinator.
pub type PendingAnswer<'a, T> =
    Pin<Box<dyn Future<Output = Result<T, CoordinatorError>> + Send + 'a>>;

/// The version of a node's data: 0 for a new node, incremented by every change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub i64);

/// The metadata of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// The version of the data.
    pub version: Version,
    /// A unique number for each created node. Later nodes have greater numbers, so a leader can use
    /// it as an epoch.
    pub created: i64,
    /// Whether the node belongs to a session.
    pub lifetime: Lifetime,
    /// Whether the node belongs to this session.
    pub is_ours: bool,
}

/// A node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// Its data.
    pub data: Vec<u8>,
    /// Its metadata.
    pub stat: Stat,
}

/// How long a node exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// Until a client deletes it.
    Persistent,
    /// Until its session ends, or a client deletes it.
    Session,
}

/// The permissions for a node, if the coordinator has access lists (ZooKeeper).
///
/// Codis uses the same two kinds. The permissions apply to all clients; with a user and a password, only to
/// that user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permissions {
    /// All permissions: read, write, change the access list, create and delete children.
    Directory,
    /// Read, write and change the access list, but no children.
    File,
}

/// A change of the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Creates a node. Its parent must exist.
    Create {
        /// The node.
        path: NodePath,
        /// Its data.
        data: Vec<u8>,
        /// How long it exists.
        lifetime: Lifetime,
        /// Its permissions.
        permissions: Permissions,
    },
    /// Creates a node whose name consists of a prefix and a number of ten digits. The number is
    /// greater than that of all children that were ever created this way below the parent. There
    /// may be gaps.
    CreateSequential {
        /// The parent, which must exist.
        parent: NodePath,
        /// The prefix of the name; may be empty.
        prefix: String,
        /// Its data.
        data: Vec<u8>,
        /// How long it exists.
        lifetime: Lifetime,
        /// Its permissions.
        permissions: Permissions,
    },
    /// Sets the data of a node. The node still belongs to the same session.
    Set {
        /// The node.
        path: NodePath,
        /// The new data.
        data: Vec<u8>,
        /// The required version of the data, if any.
        version: Option<Version>,
    },
    /// Deletes a node, which must not have children.
    Delete {
        /// The node.
        path: NodePath,
        /// The required version of the data, if any.
        version: Option<Version>,
    },
    /// Changes nothing, but fails if the data does not have this version.
    Check {
        /// The node.
        path: NodePath,
        /// The required version.
        version: Version,
    },
}

impl Change {
    /// The node, or the parent of a node that gets its name from the coordinator.
    #[must_use]
    pub fn path(&self) -> &NodePath {
        match self {
            Self::CreateSequential { parent, .. } => parent,
            Self::Create { path, .. }
            | Self::Set { path, .. }
            | Self::Delete { path, .. }
            | Self::Check { path, .. } => path,
        }
    }

    /// The verb for error messages: "asked to _create_ node".
    fn action(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create",
            Self::CreateSequential { .. } => "create a numbered child of",
            Self::Set { .. } => "set",
            Self::Delete { .. } => "delete",
            Self::Check { .. } => "check",
        }
    }

    /// Checks the limits of all coordinators.
    fn check(&self) -> Result<(), CoordinatorError> {
        let (path, data) = match self {
            Self::CreateSequential { parent, prefix, data, .. } => {
                // Checks that the path is valid even with the longest number, which has 20 digits.
                parent.child(&format!("{prefix}{:020}", 0))?;
                (parent, data)
            }
            Self::Create { path, data, .. } | Self::Set { path, data, .. } => (path, data),
            Self::Delete { .. } | Self::Check { .. } => return Ok(()),
        };
        if data.len() <= DATA_BYTES_MAX {
            return Ok(());
        }
        Err(CoordinatorError::TooLarge { path: path.clone(), bytes: data.len() })
    }
}

/// Nodes with their names.
pub type Children = Vec<(String, Node)>;

/// A session with a coordinator.
///
/// [`multi`](Self::multi) and its short forms write. Dropping a coordinator closes its session
/// without waiting for the result.
pub trait Coordinator: fmt::Debug + Send + Sync {
    /// Reads a node; `None` if it does not exist.
    fn read<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Node>>;

    /// Returns the sorted names of a node's children; `None` if the node does not exist.
    fn list<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Vec<String>>>;

    /// Reads all children of a node in one call, with their names. `None`: this coordinator has no such call.
    fn read_children<'a>(&'a self, _path: &'a NodePath) -> PendingAnswer<'a, Option<Children>> {
        Box::pin(async { Ok(None) })
    }

    /// Reads a node and watches it: its creation, its deletion, and every write of its data, even
    /// with the same contents.
    fn watch<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, (Option<Node>, Watch)>;

    /// Lists the children of a node and watches them: created and deleted children, and the
    /// creation and deletion of the node itself.
    fn watch_children<'a>(
        &'a self,
        path: &'a NodePath,
    ) -> PendingAnswer<'a, (Option<Vec<String>>, Watch)>;

    /// Makes all changes in one transaction, or none. The error belongs to the first change that is
    /// impossible. Returns the path of each change's node.
    fn multi<'a>(&'a self, changes: &'a [Change]) -> PendingAnswer<'a, Vec<NodePath>>;

    /// Returns the events of the session.
    fn session(&self) -> SessionEvents;

    /// Fails if a change of this node would fail for lack of space. Changes no node.
    fn check_space<'a>(&'a self, _path: &'a NodePath) -> PendingAnswer<'a, ()> {
        // By default there is nothing to check: a ZooKeeper without space stops, and the
        // coordinator in memory has no limit.
        Box::pin(async { Ok(()) })
    }

    /// Closes the session. Afterwards its nodes are deleted.
    fn close(&self) -> PendingAnswer<'_, ()>;
}

impl dyn Coordinator + '_ {
    /// Makes one change.
    async fn change(&self, change: Change) -> Result<NodePath, CoordinatorError> {
        let path = change.path().clone();
        let paths = self.multi(std::slice::from_ref(&change)).await?;
        Ok(paths.into_iter().next().unwrap_or(path))
    }

    /// Creates a node; see [`Change::Create`].
    ///
    /// # Errors
    ///
    /// The node exists, its parent does not exist, or the coordinator is not reachable.
    pub async fn create(
        &self,
        path: &NodePath,
        data: impl Into<Vec<u8>>,
        lifetime: Lifetime,
        permissions: Permissions,
    ) -> Result<(), CoordinatorError> {
        let path = path.clone();
        let data = data.into();
        self.change(Change::Create { path, data, lifetime, permissions }).await.map(|_| ())
    }

    /// Creates a node with a number and returns its path; see [`Change::CreateSequential`].
    ///
    /// # Errors
    ///
    /// The parent does not exist, or the coordinator is not reachable.
    pub async fn create_sequential(
        &self,
        parent: &NodePath,
        prefix: &str,
        data: impl Into<Vec<u8>>,
        lifetime: Lifetime,
        permissions: Permissions,
    ) -> Result<NodePath, CoordinatorError> {
        let parent = parent.clone();
        let prefix = prefix.to_owned();
        let data = data.into();
        self.change(Change::CreateSequential { parent, prefix, data, lifetime, permissions }).await
    }

    /// Creates a node and its missing parents, persistent and empty. Existing nodes do not change.
    ///
    /// # Errors
    ///
    /// A parent cannot have children, or the coordinator is not reachable.
    pub async fn create_directory(&self, path: &NodePath) -> Result<(), CoordinatorError> {
        let mut missing = Vec::new();
        let mut next = Some(path.clone());
        while let Some(path) = next.filter(|path| *path != NodePath::root()) {
            if self.read(&path).await?.is_some() {
                break;
            }
            next = path.parent();
            missing.push(path);
        }
        for path in missing.iter().rev() {
            match self.create(path, "", Lifetime::Persistent, Permissions::Directory).await {
                // Another client has created it in the meantime.
                Ok(()) | Err(CoordinatorError::NodeExists { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Sets the data of a node, optionally only if it has this version; see [`Change::Set`].
    ///
    /// # Errors
    ///
    /// The node does not exist, it has another version, or the coordinator is not reachable.
    pub async fn set(
        &self,
        path: &NodePath,
        data: impl Into<Vec<u8>>,
        version: Option<Version>,
    ) -> Result<(), CoordinatorError> {
        let path = path.clone();
        let data = data.into();
        self.change(Change::Set { path, data, version }).await.map(|_| ())
    }

    /// Deletes a node, optionally only if it has this version; see [`Change::Delete`].
    ///
    /// # Errors
    ///
    /// The node does not exist, has children or another version, or the coordinator is not
    /// reachable.
    pub async fn delete(
        &self,
        path: &NodePath,
        version: Option<Version>,
    ) -> Result<(), CoordinatorError> {
        self.change(Change::Delete { path: path.clone(), version }).await.map(|_| ())
    }
}
