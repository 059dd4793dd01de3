//! Finds the servers that have keys now, for commands over all keys. This search is called a
//! *survey*.
//!
//! Without a Redis Cluster, these are the servers of the slot table. The nodes of a cluster exchange slots without
//! notifying the proxy, and never redirect such commands. So the proxy asks the primaries of its table, and then the nodes
//! that these name (`redirects/node_view.rs`).
//!
//! Bounds: one request per node and attempt, and [`PAUSES_MAX`] further attempts.

use std::time::Duration;

use bytes::Bytes;
use routing::BackendAddr;
use tokio::time::sleep;

use super::{ServerList, Servers};
use crate::message::client_error::RequestFailure;
use crate::redirects::node_view::{CLUSTER_NODES, Claims, NodeView, combine};

/// The pause before the nodes are asked again.
const PAUSE: Duration = Duration::from_millis(50);

/// How many pauses a command waits for the address of a node that the proxy has not seen yet.
const PAUSES_MAX: usize = 100;

/// How many pauses a command waits while two nodes claim a slot. After that, both nodes count.
const DOUBLE_CLAIM_PAUSES_MAX: usize = 6;

/// The errors of a node that never answers CLUSTER NODES to the proxy.
const REFUSALS: [&[u8]; 2] = [b"-NOPERM ", b"-ERR unknown "];

/// Why the servers are not known.
#[derive(Debug)]
pub(crate) enum SurveyError {
    Proxy(RequestFailure),
    /// The encoded error in place of the reply of a node.
    Node(Bytes),
    /// A node that may have keys has no known address.
    UnknownNode,
}

/// The servers that had keys at most a second ago. Usually needs no request.
///
/// # Errors
/// As [`survey`].
pub(crate) async fn recent_survey(servers: &Servers) -> Result<ServerList, SurveyError> {
    let table = servers.list_for_keys().await.map_err(SurveyError::Proxy)?;
    if !servers.worker.servers.is_cluster {
        return Ok(table);
    }
    match servers.worker.shared.redirects.recent_survey() {
        Some(list) if list.epoch == table.epoch => Ok(list),
        _ => survey(servers).await,
    }
}

/// The servers that have keys now.
///
/// # Errors
/// Slots are held for too long, or a node does not answer.
pub(crate) async fn survey(servers: &Servers) -> Result<ServerList, SurveyError> {
    let redirects = &servers.worker.shared.redirects;
    let mut pauses = 0;
    loop {
        let table = servers.list_for_keys().await.map_err(SurveyError::Proxy)?;
        if !servers.worker.servers.is_cluster || table.primaries.is_empty() {
            return Ok(table);
        }
        match ask_nodes(servers, table.primaries.clone()).await {
            Ok(claims) if claims.has_double_claim && pauses < DOUBLE_CLAIM_PAUSES_MAX => {}
            Ok(Claims { layout, epochs, .. }) => {
                let list = ServerList::new(table.epoch, layout, &epochs.to_le_bytes());
                if !list.is_migrating() && list.layout != table.layout {
                    redirects.suspect();
                }
                redirects.keep_survey(&list);
                return Ok(list);
            }
            Err(SurveyError::Node(error))
                if REFUSALS.iter().any(|refusal| error.starts_with(refusal)) =>
            {
                log_refusal(servers, &error);
                redirects.keep_survey(&table);
                return Ok(table);
            }
            Err(error) if pauses == PAUSES_MAX => return Err(error),
            Err(SurveyError::UnknownNode) => redirects.suspect(),
            // The slot table has changed meanwhile. The proxy disconnects from nodes that have lost
            // their slots, which may have caused the error, so the survey is repeated.
            Err(_) if servers.list_for_keys().await.is_ok_and(|now| now.epoch != table.epoch) => {}
            Err(error) => return Err(error),
        }
        pauses += 1;
        sleep(PAUSE).await;
    }
}

/// Asks some nodes, and all others that may have keys according to their replies.
async fn ask_nodes(servers: &Servers, mut next: Vec<BackendAddr>) -> Result<Claims, SurveyError> {
    let mut views: Vec<(BackendAddr, NodeView)> = Vec::new();
    // BOUND: no node is asked twice.
    loop {
        let replies = servers.ask_all(&next, &CLUSTER_NODES).await;
        for (addr, reply) in next.into_iter().zip(replies) {
            match NodeView::decode(&reply) {
                Some(view) => views.push((addr, view)),
                None if reply.starts_with(b"-") => return Err(SurveyError::Node(reply)),
                None => return Err(SurveyError::Proxy(RequestFailure::BackendGarbled)),
            }
        }
        let missing = match combine(&views) {
            Ok(claims) => return Ok(claims),
            Err(missing) => missing,
        };
        let primaries = servers.worker.shared.redirects.primaries.borrow();
        let is_new = |addr: &&BackendAddr| views.iter().all(|(asked, _)| asked != *addr);
        next = missing.iter().filter_map(|id| primaries.get(*id)).filter(is_new).cloned().collect();
        if next.is_empty() {
            return Err(SurveyError::UnknownNode);
        }
    }
}

fn log_refusal(servers: &Servers, error: &[u8]) {
    if servers.worker.shared.redirects.is_first_refusal() {
        slog::warn!(servers.worker.log,
            "node refuses CLUSTER NODES, so SCAN, KEYS, DBSIZE and FLUSHALL can miss keys \
             that migrate";
                "error" => String::from_utf8_lossy(error).trim_end(),
                "hint" => "allow cluster|nodes for the user of the proxy");
    }
}
