//! Waits for a `codis-proxy` that a hung server blocks.
//!
//! A `codis-proxy` cannot cut off requests. It answers a slot update when the requests in flight have ended,
//! which takes up to its `backend_recv_timeout`. Until then, it does not answer requests for its statistics
//! either. It also ignores the numbers of updates, so no update must be repeated while an earlier one waits.
//!
//! A `codis-proxy` is recognized by a request for a route that it does not have. It answers that request even
//! while it is blocked.
//!
//! Bounds: [`BLOCKED_MAX`] for a response; one probe at a time for each request.

use std::time::Duration;

use admin_api::liveness::LivenessQuery;
use coordinator::codis3::Proxy;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{Proxies, Vote};

/// The longest wait for a blocked proxy, as in `codis-dashboard`.
const BLOCKED_MAX: Duration = Duration::from_secs(60);

/// The time without a response before the first probe, and between further ones.
const PROBE_PAUSE: Duration = Duration::from_millis(500);

/// Whether a `codis-proxy` runs at the address of this proxy.
pub(crate) async fn is_codis(client: &Proxies, proxy: &Proxy) -> bool {
    matches!(client.silent_to_proxy(proxy, &LivenessQuery::about(&[])).await, Vote::Unsupported)
}

/// Waits for the response of a proxy up to `limit`, and longer while it is a `codis-proxy` that still runs.
pub(crate) async fn wait<T>(
    client: &Proxies,
    proxy: &Proxy,
    limit: Duration,
    response: impl Future<Output = T>,
) -> Option<T> {
    let start = Instant::now();
    let is_blocked = async || {
        sleep(PROBE_PAUSE).await;
        is_codis(client, proxy).await
    };
    let expired = async {
        if timeout_at(start + limit, is_blocked()).await == Ok(true) {
            while start.elapsed() < BLOCKED_MAX && is_blocked().await {}
        }
        sleep_until(start + limit).await;
    };
    tokio::select! {
        biased;
        response = response => Some(response),
        () = expired => None,
    }
}
