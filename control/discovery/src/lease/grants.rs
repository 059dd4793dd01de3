//! Asks the dashboards to extend the lease while the coordinator does not.
//!
//! Bounds: one request per dashboard at a time, for a quarter of the time of a grant.

use std::time::Duration;

use admin_api::http::HttpClient;
use admin_api::lease::{Grantors, majority};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::EXTENSION_PERIOD;
use super::tenure::Tenure;

/// The timeout for a connection. The timeout of the whole request is usually shorter.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the dashboards for a grant whenever the lease needs one. Runs until the future is dropped.
pub(super) async fn extend(tenure: &Tenure) {
    let mut http = None;
    loop {
        let mut pause = EXTENSION_PERIOD;
        if let Some(grantors) = tenure.needed_grantors() {
            let http = http.get_or_insert_with(|| HttpClient::new(CONNECT_TIMEOUT));
            let sent = Instant::now();
            let length = Duration::from_millis(grantors.grant_ms);
            if is_granted(http, &grantors, length / 4).await {
                tenure.note_grant(&grantors, sent);
                // The grant is renewed after a tenth of its length, so several attempts can fail
                // before it ends.
                pause = pause.max(length / 10);
            }
        }
        tenure.check_grant();
        sleep(pause).await;
    }
}

/// Whether a majority of the dashboards extends the lease.
async fn is_granted(http: &HttpClient, grantors: &Grantors, limit: Duration) -> bool {
    let mut answers = JoinSet::new();
    for dashboard in &grantors.dashboards {
        let dashboard = dashboard.clone();
        let http = http.clone();
        answers.spawn_local(async move { dashboard.extend(&http, limit).await });
    }
    let mut missing = majority(grantors.dashboards.len());
    while missing > 0
        && let Some(answer) = answers.join_next().await
    {
        missing -= usize::from(matches!(answer, Ok(Ok(()))));
    }
    missing == 0
}
