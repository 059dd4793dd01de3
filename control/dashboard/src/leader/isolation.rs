//! Lets a leader resign if it has lost all proxies or all servers.
//!
//! Such a leader can neither unlock slots nor replace a primary, and its session would prevent an election.
//!
//! ```text
//! no proxy answers for a session timeout ──► do they answer the other dashboards? ──► yes, or no response: resign
//! (or no server)                                                                  └─► no: they are down, so stay
//! ```
//!
//! Proxies are checked like servers, at their admin address: an HTTP server answers a PING with an error, which counts.
//!
//! Invariants:
//! F-10 a leader that reaches no proxy, or no server, resigns, unless all other dashboards confirm that they
//!      reach none of them either. So the leader does not change while all proxies are stopped.
//!
//! Bounds: one question at a time for each dashboard, about at most [`SERVERS_MAX`] addresses.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use admin_api::liveness::{LivenessQuery, SERVERS_MAX};
use net::liveness::LIVENESS_TIMEOUT;
use slog::warn;
use tokio::time::sleep;

use crate::clients::observer::{Observer, PERIOD};
use crate::control::Control;
use crate::product::Product;

/// Checks until the leader resigns.
pub(crate) async fn run(control: Rc<Control>, observer: Rc<Observer>) {
    loop {
        sleep(PERIOD).await;
        let kinds = [
            ("proxy", observer.proxies_silent_for(), control.read(proxy_addrs)),
            ("server", observer.servers_silent_for(), control.read(server_addrs)),
        ];
        for (kind, silent_for, addrs) in kinds {
            if has_lost(&control, &addrs, silent_for).await {
                warn!(control.log, "this dashboard resigns as the leader: no {kind} answers it");
                return control.resign();
            }
        }
    }
}

/// Whether this leader has lost all of `addrs` (INVARIANT F-10). The time limit is the session timeout, as
/// for a leader that has crashed.
async fn has_lost(control: &Control, addrs: &[String], silent_for: Duration) -> bool {
    // ORDER: the servers are asked last, because they may have just returned. An error counts as an
    // answer: a server that refuses requests refuses those of every leader.
    silent_for >= control.settings.timeouts.session
        && !addrs.is_empty()
        && may_answer_others(control, addrs).await
        && control.servers.silent(addrs, LIVENESS_TIMEOUT).await.len() == addrs.len()
}

/// Whether another dashboard does not confirm that all these addresses are silent.
async fn may_answer_others(control: &Control, addrs: &[String]) -> bool {
    let query = LivenessQuery::about(addrs);
    let dashboards = control.store.dashboards().await.unwrap_or_default();
    let own = &control.settings.model.admin_addr;
    for other in dashboards.iter().filter(|one| one.admin_addr != *own) {
        let report = control.proxies.silent_to_dashboard(&other.admin_addr, &query).await;
        if report.is_none_or(|report| report.silent.len() < addrs.len()) {
            return true;
        }
    }
    false
}

fn proxy_addrs(product: &Product) -> Vec<String> {
    distinct(product.proxies().into_iter().map(|proxy| &proxy.admin_addr))
}

fn server_addrs(product: &Product) -> Vec<String> {
    distinct(product.servers().map(|server| &server.addr))
}

fn distinct<'a>(addrs: impl Iterator<Item = &'a String>) -> Vec<String> {
    let addrs: BTreeSet<&String> = addrs.collect();
    addrs.into_iter().take(SERVERS_MAX).cloned().collect()
}
