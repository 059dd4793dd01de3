//! Chooses one of several dashboards. Each passes requests on to the leader, so any that answers will do.
//!
//! Bounds: one request for each, with [`ANSWER_TIMEOUT`].

use std::time::Duration;

use admin_api::http::{HttpClient, Method, send, url_of};
use tokio::task::JoinSet;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

/// The dashboard that answers first; one without a leader delays its answer. If none does, the first of the list.
pub(crate) async fn choose_dashboard(addrs: &[String]) -> Option<String> {
    // With one dashboard there is nothing to choose, so it is not asked.
    let candidates = if addrs.len() > 1 { addrs } else { &[] };
    let mut questions = JoinSet::new();
    for addr in candidates.iter().cloned() {
        questions.spawn_local(async move {
            let request = HttpClient::new(ANSWER_TIMEOUT)
                .request(Method::GET, &url_of(&addr, "/api/keyway/events?limit=0"));
            // A demand to sign in (401) also counts as an answer.
            send(request, Vec::new(), ANSWER_TIMEOUT)
                .await
                .map(|response| (addr, matches!(response.status, 200 | 401)))
        });
    }
    let mut chosen = addrs.first().cloned();
    while let Some(answer) = questions.join_next().await {
        match answer {
            Ok(Ok((addr, true))) => return Some(addr),
            // A dashboard that answers with an error is still better than one that is silent.
            Ok(Ok((addr, false))) => chosen = Some(addr),
            _ => {}
        }
    }
    chosen
}

/// The name of the product, if a dashboard listens on an address. This request has no login.
pub(crate) async fn product_at(addr: &str) -> Option<String> {
    let request =
        HttpClient::new(ANSWER_TIMEOUT).request(Method::GET, &url_of(addr, "/api/topom/model"));
    let response = send(request, Vec::new(), ANSWER_TIMEOUT).await.ok()?;
    let model: serde_json::Value = serde_json::from_slice(response.body.as_ref()).ok()?;
    Some(model.get("product_name")?.as_str()?.to_owned())
}
