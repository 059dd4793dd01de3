//! Makes a proxy unready while it cannot confirm durable writes, but another one can.
//!
//! The proxy asks `/readyz` of the other proxies directly, because a failed link may also separate it from
//! the leader. If no proxy can confirm all writes, all stay ready, so that clients can still use the other
//! groups.
//!
//! Bounds: one question per peer and [`PERIOD`], and only while some group is unconfirmed.

use std::time::Duration;

use actix_web::http::StatusCode;
use admin_api::http::{HttpClient, Method, send, url_of};
use serde::Deserialize;
use slog::{info, warn};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::proxy::admin::Admin;

const PERIOD: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The rounds in a row after which a proxy counts as cut off. Proxies notice the failure and the
/// return of a server some seconds apart, so a shorter difference says nothing about this proxy.
const ROUNDS_MIN: u32 = 4;

/// The part of `/readyz` that only proxies with durable writes have.
#[derive(Deserialize)]
struct PeerReadiness {
    groups_unconfirmed: usize,
}

/// Compares this proxy with its peers, until the task is aborted.
pub async fn compare_with_peers(admin: Admin) {
    let in_sync = &admin.shared.in_sync;
    in_sync.until_on().await;
    let http = HttpClient::new(ANSWER_TIMEOUT);
    let mut rounds = 0;
    loop {
        // `None`, which means no durable writes, is less than `Some(0)`.
        let is_worse_than_peer = in_sync.unconfirmed_groups() > Some(0)
            && can_any_confirm(&http, in_sync.form().peers).await;
        rounds = if is_worse_than_peer { ROUNDS_MIN.min(rounds + 1) } else { 0 };
        if admin.registration.set_cut_off(rounds == ROUNDS_MIN) {
            if is_worse_than_peer {
                warn!(
                    admin.log,
                    "the proxy is not ready: it cannot confirm writes that another proxy can"
                );
            } else {
                info!(admin.log, "the proxy is no longer the only one that cannot confirm writes");
            }
        }
        sleep(PERIOD).await;
    }
}

/// Whether one of these proxies is ready, and can confirm the writes of all groups.
async fn can_any_confirm(http: &HttpClient, peers: Vec<String>) -> bool {
    let mut questions = JoinSet::new();
    for addr in peers {
        questions.spawn_local(send(
            http.request(Method::GET, &url_of(addr, "/readyz")),
            Vec::new(),
            ANSWER_TIMEOUT,
        ));
    }
    while let Some(answer) = questions.join_next().await {
        if let Ok(Ok(response)) = answer
            && response.status == StatusCode::OK
            && let Ok(PeerReadiness { groups_unconfirmed: 0 }) =
                serde_json::from_slice(&response.body)
        {
            return true;
        }
    }
    false
}
