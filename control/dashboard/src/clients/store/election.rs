//! Chooses the leader among the dashboards of a product.
//!
//! ```text
//! /codis3/PRODUCT/topom    the leader's address; belongs to its session
//! /codis3/PRODUCT/keyway   the term: a number that increases with every new leader
//! /codis3/PRODUCT/dashboards/NUMBER   every running dashboard; belongs to its session
//! ```
//!
//! Codis' programs find the dashboard by the first node. A codis-dashboard leaves it behind when it crashes, so
//! a persistent node whose dashboard does not answer is replaced. Every write of a leader checks the second
//! node, so a leader whose session has ended without its notice cannot write any more.
//!
//! Invariants: D-5 at most one dashboard can write to the store in a term, and the leader of an earlier term
//! cannot write any more.

use std::sync::Arc;
use std::time::Duration;

use admin_api::http::url_of;
use admin_api::http::{HttpClient, Method, send};
use coordinator::codis3::{Dashboard, Paths, Stored};
use coordinator::{
    Change, Coordinator, CoordinatorError, Lifetime, Node, NodePath, Permissions, Version, Watch,
};
use slog::{Logger, info, warn};
use tokio::time::sleep;

use super::TermNode;
use crate::events::now_ms;

/// How often a codis-dashboard is asked before its node is replaced, and the pause between.
const QUESTIONS: u32 = 5;
const QUESTION_PAUSE: Duration = Duration::from_secs(1);

/// The timeout for the answer of a dashboard.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of an election.
pub(crate) enum Elected {
    /// This dashboard is the leader.
    Leader(TermNode),
    /// Another dashboard is the leader. The watch fires when its node changes.
    Follower(Box<Dashboard>, Watch),
}

/// Adds this dashboard to the running ones, which the leader asks about servers that do not answer.
pub(crate) async fn register(
    coordinator: &Arc<dyn Coordinator>,
    paths: &Paths,
    own: &Dashboard,
) -> Result<(), CoordinatorError> {
    let directory = paths.dashboards();
    coordinator.create_directory(&directory).await?;
    let lifetime = Lifetime::Session;
    let permissions = Permissions::File;
    let own = Dashboard { version: env!("CARGO_PKG_VERSION").to_owned(), ..own.clone() };
    coordinator
        .create_sequential(&directory, "", own.encode(), lifetime, permissions)
        .await
        .map(drop)
}

/// Tries to become the leader.
pub(crate) async fn elect(
    coordinator: &Arc<dyn Coordinator>,
    paths: &Paths,
    own: &Dashboard,
    http: &HttpClient,
    log: &Logger,
) -> Result<Elected, CoordinatorError> {
    let path = paths.dashboard();
    if let Some(parent) = path.parent() {
        coordinator.create_directory(&parent).await?;
    }
    loop {
        let (node, watch) = coordinator.watch(&path).await?;
        let mut changes = Vec::new();
        if let Some(node) = &node {
            let leader = Dashboard::decode(&path, &node.data)?;
            // A node of this very process is left from its earlier term: after an outage, the
            // coordinator keeps that session for some seconds. Such a node is replaced at once.
            if !is_same_process(&leader, own) {
                if node.stat.lifetime == Lifetime::Session || answers(http, &leader).await {
                    return Ok(Elected::Follower(Box::new(leader), watch));
                }
                warn!(log, "replacing the lock of a dashboard that does not answer";
                    "dashboard" => &leader.admin_addr);
            }
            changes.push(Change::Delete { path: path.clone(), version: Some(node.stat.version) });
        }
        changes.push(Change::Create {
            path: path.clone(),
            data: own.encode(),
            lifetime: Lifetime::Session,
            permissions: Permissions::File,
        });
        let (term, change) = next_term(coordinator, &path).await?;
        changes.push(change);
        match coordinator.multi(&changes).await {
            Ok(_) => {
                info!(log, "this dashboard is the leader"; "epoch" => term.number);
                return Ok(Elected::Leader(term));
            }
            // Another dashboard was faster, so the loop reads its node.
            Err(
                CoordinatorError::NodeExists { .. }
                | CoordinatorError::StaleVersion { .. }
                | CoordinatorError::NoNode { .. },
            ) => {}
            Err(error) => return Err(error),
        }
    }
}

fn is_same_process(one: &Dashboard, other: &Dashboard) -> bool {
    one.token == other.token
        && one.admin_addr == other.admin_addr
        && one.pid == other.pid
        && one.start_time == other.start_time
}

/// The term of a new leader, and the change that begins it.
async fn next_term(
    coordinator: &Arc<dyn Coordinator>,
    leader: &NodePath,
) -> Result<(TermNode, Change), CoordinatorError> {
    let path = leader.parent().unwrap_or_else(NodePath::root).child("keyway")?;
    let old = coordinator.read(&path).await?;
    let last = old.as_ref().and_then(|node| std::str::from_utf8(&node.data).ok()?.parse().ok());
    // The number is at least the current time. A product can be created again while its proxies
    // run, and they refuse updates with a lower number than they have seen.
    let number = unix_time_ms().max(last.unwrap_or(0) + 1);
    let data = number.to_string().into_bytes();
    let (version, change) = match old {
        Some(Node { stat, .. }) => {
            let change = Change::Set { path: path.clone(), data, version: Some(stat.version) };
            (Version(stat.version.0 + 1), change)
        }
        None => {
            let lifetime = Lifetime::Persistent;
            let permissions = Permissions::File;
            (Version(0), Change::Create { path: path.clone(), data, lifetime, permissions })
        }
    };
    Ok((TermNode { path, version, number }, change))
}

fn unix_time_ms() -> u64 {
    #[cfg(feature = "sim")]
    if let Some(environment) = crate::sim::environment() {
        return now_ms() + environment.clock_lead_ms();
    }
    now_ms()
}

/// Whether a dashboard without a session is alive.
async fn answers(http: &HttpClient, dashboard: &Dashboard) -> bool {
    for question in 0..QUESTIONS {
        if question > 0 {
            sleep(QUESTION_PAUSE).await;
        }
        let url = url_of(&dashboard.admin_addr, "/api/topom/model");
        let request = http.request(Method::GET, &url);
        let Ok(response) = send(request, Vec::new(), ANSWER_TIMEOUT).await else { continue };
        // Another program may listen at the address by now.
        let model: Option<Dashboard> = serde_json::from_slice(&response.body).ok();
        if let Some(model) = model.filter(|model| model.token == dashboard.token) {
            // The next process at this address has the same token, and may even be this process. So the
            // processes are compared.
            return model.pid == dashboard.pid && model.start_time == dashboard.start_time;
        }
    }
    false
}
