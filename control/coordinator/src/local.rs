//! A coordinator that stores its [`Tree`] in this process or on this machine: the common part of
//! [`Memory`](crate::Memory), [`Directory`](crate::Directory) and [`Filesystem`](crate::Filesystem).

use std::fmt;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::sync::Arc;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::Change;
use crate::Coordinator;
use crate::CoordinatorError;
use crate::Node;
use crate::NodePath;
use crate::PendingAnswer;
use crate::SessionEvents;
use crate::SessionState;
use crate::Timeouts;
use crate::Watch;
use crate::session::OwnedTask;
use crate::session::Session;
use crate::tree::Aspect;
use crate::tree::SessionId;
use crate::tree::Tree;

/// The file that shows whether the disk of a directory works.
const CHECK_FILE: &str = "keyway.check";

/// The store of a tree, as seen by one session.
pub(crate) trait Store: fmt::Debug + Send + Sync + 'static {
    /// The id of the session.
    fn session_id(&self) -> SessionId;

    /// Returns the current tree.
    fn view(&self) -> PendingAnswer<'_, Arc<Tree>>;

    /// Returns the last known tree without reading it. Never older than the result of an earlier
    /// [`view`](Self::view).
    fn seen(&self) -> Arc<Tree>;

    /// Receives the revision of each tree that [`seen`](Self::seen) returns.
    fn revisions(&self) -> watch::Receiver<i64>;

    /// Makes the changes.
    fn apply<'a>(&'a self, changes: &'a [Change]) -> PendingAnswer<'a, Vec<NodePath>>;

    /// The directory of the store's files. `None`: the store has no files.
    fn root(&self) -> Option<&Path> {
        None
    }

    /// Sends a heartbeat.
    fn heartbeat(&self) -> PendingAnswer<'_, ()>;

    /// Ends the session and deletes its nodes.
    fn end(&self) -> PendingAnswer<'_, ()>;

    /// Ends the session without waiting. Its nodes are deleted later.
    fn abandon(&self);
}

/// A session with a store.
#[derive(Debug)]
pub(crate) struct Local<S: Store> {
    store: Arc<S>,
    session: Arc<Session>,
    _heartbeats: OwnedTask,
}

impl<S: Store> Local<S> {
    /// Keeps a new session alive.
    pub(crate) fn new(store: S, timeouts: Timeouts) -> Self {
        let store = Arc::new(store);
        let session = Arc::new(Session::new(timeouts, Instant::now()));
        let kept_session = Arc::clone(&session);
        let kept_store = Arc::clone(&store);
        let heartbeats = OwnedTask::spawn(async move {
            kept_session.keep(|| kept_store.heartbeat()).await;
            // The session is over by our clock, so its nodes must be deleted.
            kept_store.abandon();
        });
        Self { store, session, _heartbeats: heartbeats }
    }

    pub(crate) fn store(&self) -> &S {
        &self.store
    }

    /// Reads the tree and watches a node in it.
    async fn look<T>(
        &self,
        path: &NodePath,
        aspect: Aspect,
        look: impl FnOnce(&Tree) -> T,
    ) -> Result<(T, Watch), CoordinatorError> {
        let mut revisions = self.store.revisions();
        let tree = self.store.view().await?;
        let mark = tree.mark(path, aspect);
        let store = Arc::clone(&self.store);
        let path = path.clone();
        let fired = async move {
            // ORDER: the subscription precedes the read, so no change is missed.
            while store.seen().mark(&path, aspect) == mark {
                if revisions.changed().await.is_err() {
                    // The store is gone, so the node never changes. The watch ends with its
                    // session.
                    return std::future::pending().await;
                }
            }
        };
        Ok((look(&tree), Watch::new(fired, self.session.events())))
    }
}

impl<S: Store> Coordinator for Local<S> {
    fn read<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Node>> {
        let id = self.store.session_id();
        let read = async move { Ok(self.store.view().await?.read(path, id)) };
        Box::pin(self.session.call("read", path, read))
    }

    fn list<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Vec<String>>> {
        let list = async move { Ok(self.store.view().await?.list(path)) };
        Box::pin(self.session.call("list", path, list))
    }

    fn watch<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, (Option<Node>, Watch)> {
        let id = self.store.session_id();
        let look = self.look(path, Aspect::Data, move |tree| tree.read(path, id));
        Box::pin(self.session.call("watch", path, look))
    }

    fn watch_children<'a>(
        &'a self,
        path: &'a NodePath,
    ) -> PendingAnswer<'a, (Option<Vec<String>>, Watch)> {
        let look = self.look(path, Aspect::Children, move |tree| tree.list(path));
        Box::pin(self.session.call("watch the children of", path, look))
    }

    fn multi<'a>(&'a self, changes: &'a [Change]) -> PendingAnswer<'a, Vec<NodePath>> {
        Box::pin(async move {
            let Some(first) = changes.first() else {
                return Ok(Vec::new());
            };
            changes.iter().try_for_each(Change::check)?;
            self.session.call(first.action(), first.path(), self.store.apply(changes)).await
        })
    }

    fn session(&self) -> SessionEvents {
        self.session.events()
    }

    fn close(&self) -> PendingAnswer<'_, ()> {
        Box::pin(async move {
            if self.session.events().state().is_over() {
                return Ok(());
            }
            self.session.begin_close();
            let ended = self.session.call("close", &NodePath::root(), self.store.end()).await;
            self.session.end(SessionState::Closed);
            self.store.abandon();
            ended
        })
    }
}

/// A coordinator that consists of a [`Local`] session.
pub(crate) trait HasLocal: fmt::Debug + Send + Sync + 'static {
    type Store: Store;

    fn local(&self) -> &Local<Self::Store>;
}

impl<C: HasLocal> Coordinator for C {
    fn read<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Node>> {
        self.local().read(path)
    }

    fn list<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Vec<String>>> {
        self.local().list(path)
    }

    fn watch<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, (Option<Node>, Watch)> {
        self.local().watch(path)
    }

    fn watch_children<'a>(
        &'a self,
        path: &'a NodePath,
    ) -> PendingAnswer<'a, (Option<Vec<String>>, Watch)> {
        self.local().watch_children(path)
    }

    fn multi<'a>(&'a self, changes: &'a [Change]) -> PendingAnswer<'a, Vec<NodePath>> {
        self.local().multi(changes)
    }

    fn check_space<'a>(&'a self, _path: &'a NodePath) -> PendingAnswer<'a, ()> {
        Box::pin(async {
            let Some(path) = self.local().store.root().map(|root| root.join(CHECK_FILE)) else {
                return Ok(());
            };
            let write = move || {
                let mut file = File::create(path)?;
                file.write_all(&[b'\n'; 4096]).and_then(|()| file.sync_data())?;
                // Release the space. Otherwise the next check would reuse it, and succeed on a full disk.
                file.set_len(0)
            };
            let written =
                tokio::task::spawn_blocking(write).await.unwrap_or_else(|error| Err(error.into()));
            written.map_err(|error| CoordinatorError::Broken {
                cause: format!("its directory: {error}"),
            })
        })
    }

    fn session(&self) -> SessionEvents {
        self.local().session()
    }

    fn close(&self) -> PendingAnswer<'_, ()> {
        self.local().close()
    }
}

impl<S: Store> Drop for Local<S> {
    fn drop(&mut self) {
        self.session.end(SessionState::Closed);
        self.store.abandon();
    }
}
