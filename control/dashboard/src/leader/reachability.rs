//! Lets a leader resign whose machine accepts no connections. Its own connections work, so it notices no fault by itself.
//!
//! Dashboards are checked like servers: an HTTP server answers a PING with an error, which counts.
//!
//! The leader resigns if, for `failover_after`, most observers reach another dashboard but not this one
//! (INVARIANT I-6).
//!
//! Bounds: one question to one observer per [`PERIOD`], as long as the observers reach the leader.

use std::rc::Rc;

use admin_api::liveness::LivenessQuery;
use net::liveness::Ports;
use slog::warn;
use tokio::time::{Instant, sleep};

use crate::clients::detector::ALARMED_PAUSE;
use crate::clients::observer::PERIOD;
use crate::clients::observers::{Observers, ask_observers};
use crate::clients::proxies::Vote;
use crate::control::Control;
use crate::operations::failover::Failover;

/// Checks until the leader resigns.
pub(crate) async fn run(control: Rc<Control>, failover: Rc<Failover>) {
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::UnreachableLeader) {
        return;
    }
    for turn in 0.. {
        sleep(PERIOD).await;
        let observers = failover.observers();
        let since = Instant::now();
        if observers.dashboards.is_empty() || !is_silent_to_one(&control, &observers, turn).await {
            continue;
        }
        while has_better_dashboard(&control, failover.observers()).await {
            if since.elapsed() >= control.settings.failover.after {
                warn!(
                    control.log,
                    "this dashboard resigns as the leader: most dashboards and proxies cannot \
                     connect to it"
                );
                return control.resign();
            }
            sleep(ALARMED_PAUSE).await;
        }
    }
}

/// Whether the observer whose turn it is gets no answer from this dashboard.
async fn is_silent_to_one(control: &Control, observers: &Observers, turn: usize) -> bool {
    let Observers { own, dashboards, proxies } = observers;
    let query = LivenessQuery::about_ports(std::slice::from_ref(own), Ports::Admin);
    let place = turn % (dashboards.len() + proxies.len());
    if let Some(addr) = dashboards.get(place) {
        return control
            .proxies
            .silent_to_dashboard(addr, &query)
            .await
            .is_some_and(|report| !report.silent.is_empty());
    }
    let Some(proxy) = proxies.get(place - dashboards.len()) else { return false };
    let vote = control.proxies.silent_to_proxy(proxy, &query).await;
    matches!(vote, Vote::Silent(report) if !report.silent.is_empty())
}

/// Whether most observers get no answer from this dashboard, but reach another one (INVARIANT I-6).
async fn has_better_dashboard(control: &Control, observers: Observers) -> bool {
    let own = observers.own.clone();
    let addrs = Vec::from_iter(observers.dashboards.iter().chain([&own]).cloned());
    let answers = ask_observers(&control.proxies, observers, &addrs, Ports::Admin).await;
    answers.silent_to(&own) * 2 > answers.known
        && addrs.iter().any(|addr| answers.reached_by(addr) * 2 > answers.known)
}
