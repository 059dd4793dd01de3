//! The two nodes that represent the proxy in the product: its own node, which disappears with the
//! session, and its fence, which remains if the proxy dies without leaving.
//!
//! While the fence exists, no dashboard changes routes without this proxy. So the proxy creates it before
//! it serves clients and deletes it after it has stopped. The fence is named after the proxy's address,
//! the node after its id. Neither may belong to another live proxy:
//!
//! ```text
//! proxy/<id> exists, or another proxy has the address:
//!     its process ran here and has ended    ─► it is the predecessor: its node is deleted
//!     otherwise it may be alive             ─► wait until its node is deleted, or fail at a deadline
//! ```
//!
//! Invariants:
//!
//! * L-4: the node of a proxy that may be alive is never changed.
//! * L-5: a proxy that finds another one at its address gives up before it touches the fence. Otherwise it
//!   could delete the fence that protects the other proxy's routes.

use std::time::Duration;

use coordinator::codis1::{Proxy, ProxyState, Stored as _};
use coordinator::{CoordinatorError, Lifetime, Node, NodePath, Permissions};
use slog::{debug, info, warn};
use tokio::time::{Instant, timeout, timeout_at};

use super::session::{RETRY_DELAY, Session};
use super::status::AlarmSubject;
use super::task::{End, MembershipTask};

/// How much longer than a session the node of a dead proxy may exist.
const EXPIRY_MARGIN: Duration = Duration::from_secs(10);

/// The limit for leaving the product.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(6);

/// The node of another proxy with our id or our address.
struct Conflict {
    path: NodePath,
    node: Node,
    proxy: Proxy,
}

impl MembershipTask {
    /// Creates the proxy's node and then its fence.
    pub(super) async fn register(&mut self, session: &Session, me: &Proxy) -> Result<(), End> {
        let path = self.node_path.clone();
        session
            .retry_until_ok(async |coordinator| {
                coordinator.create_directory(&self.paths.proxies()).await
            })
            .await;
        let expiry = session.coordinator.session().timeout() * 2 + EXPIRY_MARGIN;
        let deadline = Instant::now() + expiry;
        loop {
            if let Some(conflict) = self.find_conflict(session, me, None).await {
                self.resolve(session, me, conflict, deadline).await?;
                continue;
            }
            let created = session.coordinator.create(
                &path,
                me.encode(),
                Lifetime::Session,
                Permissions::File,
            );
            match created.await {
                // An earlier attempt may have succeeded without an answer; `find_conflict` has
                // excluded all other owners.
                Ok(()) | Err(CoordinatorError::NodeExists { .. }) => {}
                Err(error) => {
                    session.pause_after(&error).await;
                    continue;
                }
            }
            let node =
                session.retry_until_ok(async |coordinator| coordinator.read(&path).await).await;
            let Some(node) = node.filter(|node| node.stat.is_ours) else { continue };
            // Two proxies that register at the same time see each other here. The later one gives up
            // (L-5).
            let earlier = self.find_conflict(session, me, Some(node.stat.created)).await;
            let Some(conflict) = earlier else { break };
            let _ = session.coordinator.delete(&path, None).await;
            self.resolve(session, me, conflict, deadline).await?;
        }
        self.has_registered = true;
        session.status.clear_alarm(AlarmSubject::Registration);
        self.create_fence(session, me).await;
        session.status.set_node(Some(path.to_string()));
        info!(self.deps.log, "registered with the product"; "node" => %path, "addr" => &me.addr,
            "start_at" => &me.start_at);
        Ok(())
    }

    /// Creates the fence if it does not exist.
    pub(super) async fn create_fence(&mut self, session: &Session, me: &Proxy) {
        let fence = self.fence_path.clone();
        session
            .retry_until_ok(async |coordinator| {
                coordinator.create_directory(&self.paths.fences()).await
            })
            .await;
        // From now on the fence may exist, even if the call fails.
        let had_fence = std::mem::replace(&mut self.has_fence, true);
        session
            .retry_until_ok(async |coordinator| {
                match coordinator.create(&fence, "", Lifetime::Persistent, Permissions::File).await
                {
                    Err(CoordinatorError::NodeExists { .. }) => {
                        if !had_fence {
                            info!(self.deps.log, "a fence of an earlier run exists, it is ours now";
                                "fence" => &me.addr);
                        }
                        Ok(())
                    }
                    created => created,
                }
            })
            .await;
    }

    /// Finds another proxy with our id or our address. With `before`, only one that registered earlier.
    async fn find_conflict(
        &self,
        session: &Session,
        me: &Proxy,
        before: Option<i64>,
    ) -> Option<Conflict> {
        let names = session
            .retry_until_ok(async |coordinator| coordinator.list(&self.paths.proxies()).await)
            .await;
        for name in names.unwrap_or_default() {
            let Ok(path) = self.paths.proxy(&name) else { continue };
            let node =
                session.retry_until_ok(async |coordinator| coordinator.read(&path).await).await;
            let Some(node) = node.filter(|node| !node.stat.is_ours) else { continue };
            let proxy = Proxy::decode(&path, &node.data).unwrap_or_default();
            let is_conflict = name == me.id || proxy.addr == me.addr;
            if is_conflict && before.is_none_or(|created| node.stat.created < created) {
                return Some(Conflict { path, node, proxy });
            }
        }
        None
    }

    /// Deletes the node of a predecessor, or waits until the other proxy's node is deleted.
    async fn resolve(
        &mut self,
        session: &Session,
        me: &Proxy,
        conflict: Conflict,
        deadline: Instant,
    ) -> Result<(), End> {
        let Conflict { path, node, proxy } = conflict;
        if self.may_replace(&proxy) {
            self.log_predecessor(&path, &proxy);
            // If the node was changed or deleted, the caller reads it again.
            let _ = session.coordinator.delete(&path, Some(node.stat.version)).await;
            return Ok(());
        }
        // Dashboards send slot updates only to the other proxy, so the routes of this one would
        // become outdated.
        self.stop_serving().await;
        let text = format!(
            "`{path}` is another proxy with the id or the address of this one (address {}, process \
             {}, started {}): if it is running, give this one another `proxy_id` and address",
            proxy.addr, proxy.pid, proxy.start_at
        );
        let alarm = format!("{text}; waiting until its node is deleted");
        session.status.raise_alarm(AlarmSubject::Registration, alarm);
        let (now, watch) =
            session.retry_until_ok(async |coordinator| coordinator.watch(&path).await).await;
        if now.is_none_or(|now| now.stat.created != node.stat.created) {
            return Ok(());
        }
        match timeout_at(deadline, watch.changed()).await {
            Ok(Ok(())) => Ok(()),
            // The session is over: the caller cancels this task.
            Ok(Err(_)) => std::future::pending().await,
            Err(_) => Err(End::Failed { text, is_fence_theirs: proxy.addr == me.addr }),
        }
    }

    /// Deletes the node of our previous incarnation or of our predecessor, whose session may still exist:
    /// a coordinator that restarts gives every session its full timeout again. The state that a dashboard
    /// has written into that node was meant for this proxy.
    pub(super) async fn delete_previous_node(&mut self, session: &Session) {
        loop {
            let node = session
                .retry_until_ok(async |coordinator| coordinator.read(&self.node_path).await)
                .await;
            let Some(node) = node else { return };
            let Ok(proxy) = Proxy::decode(&self.node_path, &node.data) else { return };
            let is_predecessor = self.may_replace(&proxy);
            if !is_predecessor && !self.incarnations.contains(&proxy) {
                return;
            }
            match proxy.state {
                ProxyState::Online => self.resumes_online |= is_predecessor,
                ProxyState::Offline => self.resumes_online = false,
                ProxyState::MarkOffline => {
                    self.resumes_online = false;
                    // A predecessor has already ended, as requested.
                    if !is_predecessor {
                        info!(self.deps.log, "marked offline by the dashboard: the proxy ends");
                        self.deps.shared.lifecycle.stop();
                    }
                }
            }
            if is_predecessor {
                self.log_predecessor(&self.node_path, &proxy);
            }
            match session.coordinator.delete(&self.node_path, Some(node.stat.version)).await {
                Ok(()) | Err(CoordinatorError::NoNode { .. }) => return,
                // A dashboard has changed the node: read it again.
                Err(CoordinatorError::StaleVersion { .. }) => {}
                Err(error) => session.pause_after(&error).await,
            }
        }
    }

    /// Whether a proxy is our predecessor (L-4) and may be replaced. Only the first registration of a
    /// process may do that: otherwise two machines with the same name would replace each other forever.
    fn may_replace(&self, other: &Proxy) -> bool {
        !self.has_registered && self.incarnations.is_predecessor(other)
    }

    fn log_predecessor(&self, path: &NodePath, proxy: &Proxy) {
        warn!(self.deps.log, "the node of an earlier run is deleted"; "node" => %path,
            "pid" => proxy.pid, "start_at" => &proxy.start_at, "state" => %proxy.state);
    }

    /// Leaves the product: deletes the fence, then the node, and closes the session. Afterwards
    /// `has_fence` shows whether the fence may still exist.
    pub(super) async fn deregister(&mut self, session: &Session) {
        let log = self.deps.log.clone();
        let path = self.node_path.clone();
        let fence = self.fence_path.clone();
        let deregistered = async {
            if self.has_fence {
                delete(session, &fence).await?;
                self.has_fence = false;
            }
            if let Some(node) = session.coordinator.read(&path).await? {
                let proxy = Proxy::decode(&path, &node.data).unwrap_or_default();
                if node.stat.is_ours || self.incarnations.contains(&proxy) {
                    delete(session, &path).await?;
                }
            }
            session.coordinator.close().await
        };
        match timeout(LEAVE_TIMEOUT, deregistered).await {
            Ok(Ok(())) => info!(log, "signed off from the product"; "node" => %path),
            // The node disappears with the session. The caller tries again to delete the fence.
            Ok(Err(error)) => debug!(log, "could not sign off from the product"; "error" => %error),
            Err(_) => warn_about_fence(&log, &fence),
        }
    }
}

/// Logs that the fence remains, and what to do about it.
pub(super) fn warn_about_fence(log: &slog::Logger, fence: &NodePath) {
    warn!(
        log,
        "the coordinator does not answer, the fence remains: dashboards refuse changes while it \
         exists; the next run of this proxy deletes it, or delete it manually";
        "fence" => %fence
    );
}

/// Deletes a node. Repeats failed attempts until the session ends.
async fn delete(session: &Session, path: &NodePath) -> Result<(), CoordinatorError> {
    loop {
        match session.coordinator.delete(path, None).await {
            Ok(()) | Err(CoordinatorError::NoNode { .. }) => return Ok(()),
            Err(CoordinatorError::SessionOver) => return Err(CoordinatorError::SessionOver),
            Err(_) => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
}
