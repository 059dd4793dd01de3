//! What all workers know about a Redis Cluster, besides the slot table.
//!
//! The nodes of a cluster decide which of them has which slots, and redirect requests for others. The
//! connections follow these redirections (`backend_conn/redirection.rs`) and report that the slot table may
//! be outdated. The crate `discovery` then queries the cluster.
//!
//! Bounds: the nodes of one cluster.

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, PoisonError, RwLock};

use routing::BackendAddr;
use tokio::sync::Notify;

/// See the module.
#[derive(Debug, Default)]
pub struct Redirects {
    /// The slot table may be outdated.
    suspicion: Notify,
    nodes: RwLock<Arc<[BackendAddr]>>,
    /// Replace the nodes of the settings; empty if these are still valid.
    configured: RwLock<Vec<BackendAddr>>,
    /// Replies with MOVED since the start.
    pub moved_total: AtomicU64,
    /// Queries of the slots since the start that had a usable answer.
    pub queries_answered_total: AtomicU64,
    /// Those that had none.
    pub queries_failed_total: AtomicU64,
}

impl Redirects {
    /// Returns when the slot table may be outdated.
    pub async fn suspected(&self) {
        self.suspicion.notified().await;
    }

    /// Reports that the slot table may be outdated.
    pub(crate) fn suspect(&self) {
        self.suspicion.notify_one();
    }

    /// Sets the nodes of the cluster. Requests are only redirected to these.
    pub fn set_nodes(&self, nodes: Vec<BackendAddr>) {
        *self.nodes.write().unwrap_or_else(PoisonError::into_inner) = nodes.into();
    }

    /// Replaces the nodes of the settings, which are asked when no other node answers.
    pub fn configure(&self, nodes: Vec<BackendAddr>) {
        *self.configured.write().unwrap_or_else(PoisonError::into_inner) = nodes;
    }

    /// The nodes that replace those of the settings, if there are any.
    #[must_use]
    pub fn configured(&self) -> Vec<BackendAddr> {
        self.configured.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn nodes(&self) -> Arc<[BackendAddr]> {
        Arc::clone(&self.nodes.read().unwrap_or_else(PoisonError::into_inner))
    }
}
