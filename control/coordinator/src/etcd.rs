//! etcd, version 3, through its gRPC API ([`client`]).
//!
//! etcd has a flat map of keys instead of a tree of nodes:
//!
//! | this crate         | etcd                                                                 |
//! |--------------------|----------------------------------------------------------------------|
//! | a node             | a key: its path                                                      |
//! | its version        | the key's version minus one                                          |
//! | a session          | a lease with heartbeats                                              |
//! | a session's node   | a key with that lease                                                |
//! | sequential numbers | a counter with the key `PARENT//sequence`, which is an invalid path  |
//! | a change           | a transaction that fails if the nodes have changed ([`commit`])      |
//! | a watch            | a stream of events after the revision that was read                  |
//!
//! The root always exists, without a key. One call of `multi` becomes one transaction. etcd limits
//! its size to 128 operations by default; a change takes up to three.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use tokio::time::timeout;
use tonic::Status;

use self::client::Client;
use self::client::INVALID_TOKEN;
use self::client::NO_SPACE;
use self::client::cause;
use self::messages::Compare;
use self::messages::KeyValue;
use self::messages::PutRequest;
use self::messages::RangeRequest;
use self::messages::RequestOp;
use self::messages::TxnRequest;
use crate::Change;
use crate::Children;
use crate::Coordinator;
use crate::CoordinatorError;
use crate::Lifetime;
use crate::Node;
use crate::NodePath;
use crate::PendingAnswer;
use crate::SessionEvents;
use crate::SessionState;
use crate::Stat;
use crate::Timeouts;
use crate::Version;
use crate::Watch;
use crate::session::OwnedTask;
use crate::session::Session;

mod client;
mod commit;
mod events;
mod members;
mod messages;

/// A session with etcd.
#[derive(Debug)]
pub struct EtcdSession {
    connection: Arc<Connection>,
    _upkeep: OwnedTask,
}

struct Connection {
    client: Client,
    /// The lease of the session.
    lease: i64,
    session: Session,
    /// The addresses, for error messages.
    at: String,
}

impl std::fmt::Debug for Connection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connection").field("lease", &self.lease).finish_non_exhaustive()
    }
}

impl EtcdSession {
    /// Connects to the servers `host:port,host:port`. Credentials are `user:password`. Requires a
    /// tokio runtime.
    ///
    /// The session's timeout is rounded up to whole seconds, and to the minimum of the server.
    ///
    /// # Errors
    ///
    /// No server answers in time, or the servers refuse the credentials.
    pub async fn connect(
        addrs: &str,
        credentials: Option<&str>,
        timeouts: Timeouts,
    ) -> Result<Self, CoordinatorError> {
        let unreachable =
            |cause: String| CoordinatorError::Unreachable { at: addrs.to_owned(), cause };
        let connect = async {
            let client = Client::connect(addrs, credentials, timeouts).await?;
            let sent = Instant::now();
            let lease = client.grant_lease(seconds(timeouts.session)).await?;
            Ok::<_, Status>((client, lease, sent))
        };
        let (client, lease, sent) = timeout(timeouts.connect, connect)
            .await
            .map_err(|_| unreachable(format!("no session after {:?}", timeouts.connect)))?
            .map_err(|error| {
                if is_refused_login(&error) {
                    CoordinatorError::Refused { at: addrs.to_owned() }
                } else {
                    unreachable(cause(&error))
                }
            })?;
        let session = Duration::from_secs(u64::try_from(lease.ttl).unwrap_or_default());
        let connection = Arc::new(Connection {
            client,
            lease: lease.id,
            session: Session::new(Timeouts { session, ..timeouts }, sent),
            at: addrs.to_owned(),
        });
        let kept = Arc::clone(&connection);
        let upkeep =
            OwnedTask::spawn(async move { kept.session.keep(|| kept.send_heartbeat()).await });
        Ok(Self { connection, _upkeep: upkeep })
    }
}

/// The lease's time to live in seconds.
fn seconds(timeout: Duration) -> i64 {
    let whole = timeout.as_millis().div_ceil(1000).max(1);
    i64::try_from(whole).unwrap_or(i64::MAX)
}

fn is_refused_login(error: &Status) -> bool {
    let text = error.message();
    // Wrong credentials, or none where the server requires them.
    text.contains("authentication failed") || text.contains("user name is empty")
}

impl Drop for EtcdSession {
    fn drop(&mut self) {
        let is_over = self.connection.session.events().state().is_over();
        self.connection.session.end(SessionState::Closed);
        // Revoke the lease in the background if there is a runtime; otherwise it expires.
        if !is_over && let Ok(runtime) = tokio::runtime::Handle::try_current() {
            let client = self.connection.client.clone();
            let lease = self.connection.lease;
            runtime.spawn(async move {
                let _ = timeout(Duration::from_secs(5), client.revoke_lease(lease)).await;
            });
        }
    }
}

impl Connection {
    async fn send_heartbeat(&self) -> Result<(), CoordinatorError> {
        match self.client.keep_lease(self.lease).await {
            Ok(lease) if lease.ttl > 0 => Ok(()),
            Ok(_) => Err(CoordinatorError::SessionOver),
            Err(error) => Err(self.fault(&error, "reach", &NodePath::root())),
        }
    }

    /// Converts the error of a call about this node.
    fn fault(&self, error: &Status, action: &'static str, path: &NodePath) -> CoordinatorError {
        let path = path.clone();
        let cause = cause(error);
        if cause.contains("lease not found") {
            CoordinatorError::SessionOver
        } else if cause.contains("permission denied") {
            CoordinatorError::Denied { path }
        } else if is_refused_login(error) || cause.contains(INVALID_TOKEN) {
            CoordinatorError::Refused { at: self.at.clone() }
        } else if cause.contains(NO_SPACE) {
            CoordinatorError::Broken { cause }
        } else if cause.contains("too many operations") {
            CoordinatorError::Broken { cause: "too many changes for one transaction".to_owned() }
        } else {
            CoordinatorError::Interrupted { action, path, cause }
        }
    }

    fn node(&self, kv: &KeyValue) -> Node {
        let is_bound = kv.lease != 0;
        let stat = Stat {
            // etcd gives a new key the version 1, and this crate gives a new node the version 0.
            version: Version(kv.version - 1),
            created: kv.create_revision,
            lifetime: if is_bound { Lifetime::Session } else { Lifetime::Persistent },
            is_ours: kv.lease == self.lease,
        };
        Node { data: kv.value.clone(), stat }
    }

    /// Reads several ranges of keys at the same revision. Returns the revision first.
    async fn ranges(
        &self,
        ranges: Vec<RangeRequest>,
        action: &'static str,
        path: &NodePath,
    ) -> Result<(i64, Vec<Vec<KeyValue>>), CoordinatorError> {
        let success = ranges.into_iter().map(RequestOp::range).collect();
        let answer = self.client.read(TxnRequest { compare: Vec::new(), success }).await;
        let answer = answer.map_err(|error| self.fault(&error, action, path))?;
        let revision = answer.header.map_or(0, |header| header.revision);
        let found = answer.responses.into_iter().map(|op| op.range.unwrap_or_default().kvs);
        Ok((revision, found.collect()))
    }

    async fn read(&self, path: &NodePath) -> Result<(i64, Option<Node>), CoordinatorError> {
        let (revision, found) =
            self.ranges(vec![RangeRequest::key(path.as_str())], "read", path).await?;
        let node = found.first().and_then(|kvs| kvs.first()).map(|kv| self.node(kv));
        let root = || Node {
            data: Vec::new(),
            stat: Stat {
                version: Version(0),
                created: 0,
                lifetime: Lifetime::Persistent,
                is_ours: false,
            },
        };
        Ok((revision, node.or_else(|| (*path == NodePath::root()).then(root))))
    }

    async fn list(&self, path: &NodePath) -> Result<(i64, Option<Vec<String>>), CoordinatorError> {
        let node = RangeRequest { keys_only: true, ..RangeRequest::key(path.as_str()) };
        let ranges = vec![node, RangeRequest::keys_below(&path.prefix())];
        let (revision, found) = self.ranges(ranges, "list", path).await?;
        let [node, below] = found.as_slice() else {
            return Err(CoordinatorError::Broken {
                cause: "an answer of etcd is missing".to_owned(),
            });
        };
        if node.is_empty() && *path != NodePath::root() {
            return Ok((revision, None));
        }
        let names = below.iter().filter_map(|kv| path.child_name(kv.key_text()?));
        Ok((revision, Some(names.map(str::to_owned).collect())))
    }

    fn call<'a, T: Send + 'a>(
        &'a self,
        action: &'static str,
        path: &'a NodePath,
        call: impl Future<Output = Result<T, CoordinatorError>> + Send + 'a,
    ) -> PendingAnswer<'a, T> {
        Box::pin(self.session.call(action, path, call))
    }
}

impl Coordinator for EtcdSession {
    fn read<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Node>> {
        let read = async move { Ok(self.connection.read(path).await?.1) };
        self.connection.call("read", path, read)
    }

    fn list<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Vec<String>>> {
        let list = async move { Ok(self.connection.list(path).await?.1) };
        self.connection.call("list", path, list)
    }

    fn read_children<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, Option<Children>> {
        let connection = &self.connection;
        connection.call("read", path, async move {
            let below =
                RangeRequest { keys_only: false, ..RangeRequest::keys_below(&path.prefix()) };
            let (_, found) = connection.ranges(vec![below], "read", path).await?;
            let child = |kv: &KeyValue| {
                Some((path.child_name(kv.key_text()?)?.to_owned(), connection.node(kv)))
            };
            Ok(Some(found.iter().flatten().filter_map(child).collect()))
        })
    }

    fn watch<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, (Option<Node>, Watch)> {
        let watch = async move {
            let (revision, node) = self.connection.read(path).await?;
            let fired = events::data(self.connection.client.clone(), path.clone(), revision);
            Ok((node, Watch::new(fired, self.session())))
        };
        self.connection.call("watch", path, watch)
    }

    fn watch_children<'a>(
        &'a self,
        path: &'a NodePath,
    ) -> PendingAnswer<'a, (Option<Vec<String>>, Watch)> {
        let watch = async move {
            let (revision, names) = self.connection.list(path).await?;
            let fired = events::children(self.connection.client.clone(), path.clone(), revision);
            Ok((names, Watch::new(fired, self.session())))
        };
        self.connection.call("watch the children of", path, watch)
    }

    fn multi<'a>(&'a self, changes: &'a [Change]) -> PendingAnswer<'a, Vec<NodePath>> {
        Box::pin(async move {
            let Some(first) = changes.first() else {
                return Ok(Vec::new());
            };
            changes.iter().try_for_each(Change::check)?;
            let commit = self.connection.commit(changes);
            self.connection.call(first.action(), first.path(), commit).await
        })
    }

    fn check_space<'a>(&'a self, path: &'a NodePath) -> PendingAnswer<'a, ()> {
        // The condition never holds, so nothing is written. But etcd checks its quota before the
        // condition, so the request still fails if there is no space.
        let request = TxnRequest {
            compare: vec![Compare::changed_at(path.as_str(), i64::MAX)],
            success: vec![RequestOp::put(PutRequest::new(path.as_str(), Vec::new()))],
        };
        let connection = &self.connection;
        connection.call("check", path, async move {
            connection
                .client
                .read(request)
                .await
                .map(drop)
                .map_err(|error| connection.fault(&error, "check", path))
        })
    }

    fn session(&self) -> SessionEvents {
        self.connection.session.events()
    }

    fn close(&self) -> PendingAnswer<'_, ()> {
        Box::pin(async move {
            let connection = &self.connection;
            if connection.session.events().state().is_over() {
                return Ok(());
            }
            connection.session.begin_close();
            let root = NodePath::root();
            let revoke = async {
                let revoked = connection.client.revoke_lease(connection.lease).await;
                revoked.map(|_| ()).map_err(|error| connection.fault(&error, "close", &root))
            };
            let closed = connection.session.call("close", &root, revoke).await;
            connection.session.end(SessionState::Closed);
            closed
        })
    }
}
