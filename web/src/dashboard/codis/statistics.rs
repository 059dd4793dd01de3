//! `/topom` and the statistics, which `codis-ha` acts on.
//!
//! For `codis-ha`, a proxy or a server without statistics is dead, and is stopped at once. A refused request
//! ends the process of `codis-ha` itself. So these requests wait while the leader changes, and until the
//! leader has asked every proxy and server. Without the coordinator, the requests return the last state:
//! nothing can be removed then.
//!
//! Bounds: [`WAIT_MAX`] per request.

use std::time::Duration;

use actix_web::http::StatusCode;
use actix_web::{HttpRequest, HttpResponse};
use dashboard::{DashboardError, DashboardRole, LastTerm, ProductOverview, QueryOverview};
use tokio::time::{Instant, sleep};

use crate::dashboard::leader::{is_passed_on, pass_on};
use crate::dashboard::{ACTOR_TIMEOUT, DashboardAdmin, refused};
use crate::shared::reply::{Refusal, Response};

/// How long a request waits for the complete state: longer than an election after a crash. Codis' tools wait
/// for one minute.
const WAIT_MAX: Duration = Duration::from_secs(50);

const RETRY_DELAY: Duration = Duration::from_millis(200);

/// An election that takes longer is not waited for, if this dashboard has the last state.
const ELECTION_TIME: Duration = Duration::from_secs(3);

/// The result of one attempt.
enum Attempt {
    Final(Response),
    /// The next attempt may be better.
    Early(Response),
}

/// Responds with the complete state of the product in this form.
pub(super) async fn respond(
    request: &HttpRequest,
    admin: &DashboardAdmin,
    form: impl Fn(&ProductOverview) -> HttpResponse,
) -> Response {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        match attempt(request, admin, &form).await {
            Attempt::Final(response) => return response,
            // A request that another dashboard has passed on does not wait here: that dashboard has
            // a short timeout for it, and runs this loop itself.
            Attempt::Early(response) if is_passed_on(request) || Instant::now() >= deadline => {
                return response;
            }
            Attempt::Early(_) => sleep(RETRY_DELAY).await,
        }
    }
}

async fn attempt(
    request: &HttpRequest,
    admin: &DashboardAdmin,
    form: impl Fn(&ProductOverview) -> HttpResponse,
) -> Attempt {
    let no_leader = || Attempt::Early(Err(refused(&DashboardError::NoLeader)));
    let Ok(role) = admin.dashboard.send(QueryOverview).timeout(ACTOR_TIMEOUT).await else {
        return Attempt::Early(Err(Refusal::new("the dashboard did not respond in time")));
    };
    let overview = match role {
        DashboardRole::Leading(overview) => overview,
        DashboardRole::Searching(error, Some(LastTerm::Own(overview, term_end)))
            if error.is_some() || term_end.elapsed() >= ELECTION_TIME =>
        {
            overview
        }
        DashboardRole::Searching(Some(error), None) => {
            let cause = format!("no contact with the coordinator: {error}");
            return Attempt::Final(Err(Refusal::new(cause)));
        }
        _ => {
            let is_final = |status| matches!(status, StatusCode::OK | StatusCode::UNAUTHORIZED);
            return match pass_on(request, admin, Vec::new()).await.transpose() {
                Some(Ok(response)) if is_final(response.status()) => Attempt::Final(Ok(response)),
                Some(response) => Attempt::Early(response),
                None => no_leader(),
            };
        }
    };
    match first_unobserved(&overview) {
        None => Attempt::Final(Ok(form(&overview))),
        Some(addr) => Attempt::Early(Err(Refusal::new(format!(
            "the state of {addr} is not known yet: try again in some seconds"
        )))),
    }
}

/// A proxy or a server that has neither answered nor timed out yet.
fn first_unobserved(overview: &ProductOverview) -> Option<&str> {
    let ProductOverview { product, observations, .. } = overview;
    let mut proxies = product.proxies().into_iter();
    let proxy = proxies.find(|proxy| !observations.proxies.contains_key(&proxy.token));
    let mut servers = product.groups().flat_map(|group| &group.servers);
    let server = servers.find(|server| !observations.servers.contains_key(&server.addr));
    proxy.map(|proxy| proxy.admin_addr.as_str()).or(server.map(|server| server.addr.as_str()))
}
