//! What all workers know about the servers, besides the slot table.
//!
//! The nodes of a cluster decide which of them has which slots, and redirect requests for slots that they do
//! not have. The connections follow these redirections (`backend_conn/redirection.rs`) and report that the
//! slot table may be outdated. The crate `discovery` then queries the cluster. Other servers only report with
//! READONLY that they are the wrong ones (`backend_conn/demotions.rs`).
//!
//! Bounds: the nodes of one cluster.

pub(crate) mod demoted;
pub(crate) mod node_view;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use routing::BackendAddr;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::server_state::slot_owners::ServerList;
use demoted::Demotions;

/// How long the result of a survey is used for further calls of SCAN.
const SURVEY_AGE_MAX: Duration = Duration::from_secs(1);

/// What all workers know about the nodes of a cluster and about demoted primaries.
#[derive(Debug, Default)]
pub struct Redirects {
    /// Notified when the slot table may be outdated.
    suspicion: Notify,
    nodes: RwLock<Arc<[BackendAddr]>>,
    /// The primaries by their ids, also those without slots.
    pub(crate) primaries: watch::Sender<BTreeMap<String, BackendAddr>>,
    /// The nodes that had keys when they were last asked (`servers/survey.rs`).
    survey: RwLock<Option<(Instant, ServerList)>>,
    /// A node has refused a question of a survey.
    has_refused_survey: AtomicBool,
    pub(crate) demotions: Demotions,
    /// The nodes that replace those of the settings; empty if the settings are still valid.
    configured: RwLock<Vec<BackendAddr>>,
    /// Replies with MOVED since the start.
    pub moved_total: AtomicU64,
    /// Queries of the slots since the start that had a usable answer.
    pub queries_answered_total: AtomicU64,
    /// Queries of the slots since the start that had no usable answer.
    pub queries_failed_total: AtomicU64,
}

impl Redirects {
    /// Waits until the slot table may be outdated.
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

    /// Sets the primaries of the cluster by their ids, also those without slots.
    pub fn set_primaries(&self, primaries: BTreeMap<String, BackendAddr>) {
        // Stores the new value, and notifies the receivers only if it differs from the old one.
        self.primaries.send_if_modified(|old| std::mem::replace(old, primaries) != *old);
    }

    pub(crate) fn keep_survey(&self, list: &ServerList) {
        let survey = Some((Instant::now(), list.clone()));
        *self.survey.write().unwrap_or_else(PoisonError::into_inner) = survey;
    }

    pub(crate) fn recent_survey(&self) -> Option<ServerList> {
        let survey = self.survey.read().unwrap_or_else(PoisonError::into_inner);
        let (made, list) = survey.as_ref()?;
        (made.elapsed() < SURVEY_AGE_MAX).then(|| list.clone())
    }

    /// Records that a node has refused a survey. Returns whether this is the first refusal.
    pub(crate) fn is_first_refusal(&self) -> bool {
        !self.has_refused_survey.swap(true, Ordering::Relaxed)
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
