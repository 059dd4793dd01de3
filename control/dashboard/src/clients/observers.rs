//! Asks all observers about servers: this dashboard, the others, and all proxies.
//!
//! Bounds: one question per observer, with a timeout.

use std::collections::BTreeMap;
use std::rc::Rc;

use admin_api::liveness::{LivenessQuery, SERVERS_MAX};
use coordinator::codis3::{Dashboard, Proxy};
use futures_util::future::join_all;
use net::liveness::Ports;
use tokio::task::JoinSet;

use crate::clients::proxies::{Proxies, Vote};

/// The answers of all observers.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    /// The number of observers, without proxies that cannot check servers.
    pub(crate) known: usize,
    /// Those that have responded.
    pub(crate) responding: usize,
    /// For each server, the observers that it does not answer.
    pub(crate) silent: BTreeMap<String, Vec<String>>,
}

impl Answers {
    /// The number of observers that an address does not answer.
    pub(crate) fn silent_to(&self, addr: &str) -> usize {
        self.silent.get(addr).map_or(0, Vec::len)
    }

    /// The number of observers that it answers.
    pub(crate) fn reached_by(&self, addr: &str) -> usize {
        self.responding.saturating_sub(self.silent_to(addr))
    }
}

/// Who is asked.
#[derive(Clone)]
pub(crate) struct Observers {
    /// The name of this process.
    pub(crate) own: String,
    /// The addresses of the other dashboards.
    pub(crate) dashboards: Vec<String>,
    /// The proxies.
    pub(crate) proxies: Vec<Proxy>,
}

impl Observers {
    /// This dashboard, all running ones, and the proxies. A dashboard votes for its own proxy, because both have the same network.
    pub(crate) fn of(own: &Dashboard, dashboards: &[Dashboard], mut proxies: Vec<Proxy>) -> Self {
        proxies.retain(|proxy| {
            dashboards.iter().chain([own]).all(|one| one.own_proxy != proxy.admin_addr)
        });
        let others = dashboards.iter().filter(|one| one.token != own.token);
        Self {
            own: own.admin_addr.clone(),
            dashboards: others.map(|one| one.admin_addr.clone()).collect(),
            proxies,
        }
    }
}

/// Asks about these addresses. A question has at most [`SERVERS_MAX`] of them.
pub(crate) async fn ask_observers(
    client: &Rc<Proxies>,
    observers: Observers,
    addrs: &[String],
    ports: Ports,
) -> Answers {
    let ask = async |part| {
        ask_about(client, observers.clone(), &LivenessQuery::about_ports(part, ports), |_| false)
            .await
    };
    let joined =
        join_all(addrs.chunks(SERVERS_MAX).map(ask)).await.into_iter().reduce(|mut all, part| {
            all.silent.extend(part.silent);
            Answers {
                known: all.known.max(part.known),
                responding: all.responding.min(part.responding),
                ..all
            }
        });
    joined.unwrap_or_default()
}

/// The servers that most responding observers report silent. It waits for no observer that cannot change the result.
pub(crate) async fn silent_to_most(
    client: &Rc<Proxies>,
    observers: &Observers,
    addrs: &[String],
) -> Vec<String> {
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::LoneLeave) {
        return Vec::new();
    }
    let mut silent = Vec::new();
    for part in addrs.chunks(SERVERS_MAX) {
        let are_reached = |answers: &Answers| {
            part.iter().all(|addr| answers.reached_by(addr) * 2 >= answers.known)
        };
        let answers =
            ask_about(client, observers.clone(), &LivenessQuery::about(part), are_reached).await;
        silent.extend(
            part.iter().filter(|addr| answers.silent_to(addr) > answers.reached_by(addr)).cloned(),
        );
    }
    silent
}

async fn ask_about(
    client: &Rc<Proxies>,
    observers: Observers,
    query: &LivenessQuery,
    is_decided: impl Fn(&Answers) -> bool,
) -> Answers {
    let mut questions = JoinSet::new();
    let own = query.clone();
    questions.spawn_local(async move { (observers.own, Vote::Silent(own.answer().await.silent)) });
    for addr in observers.dashboards {
        let (client, query) = (Rc::clone(client), query.clone());
        questions.spawn_local(async move {
            let silent = client.silent_to_dashboard(&addr, &query).await;
            (addr, silent.map_or(Vote::Missing, Vote::Silent))
        });
    }
    for proxy in observers.proxies {
        let (client, query) = (Rc::clone(client), query.clone());
        questions.spawn_local(async move {
            let silent = client.silent_to_proxy(&proxy, &query).await;
            (proxy.admin_addr, silent)
        });
    }
    let mut answers = Answers { known: questions.len(), ..Answers::default() };
    while !is_decided(&answers)
        && let Some(answer) = questions.join_next().await
    {
        if let Ok((_, Vote::Unsupported)) = answer {
            answers.known -= 1;
        }
        let Ok((observer, Vote::Silent(silent))) = answer else { continue };
        answers.responding += 1;
        for addr in silent.into_keys() {
            answers.silent.entry(addr).or_default().push(observer.clone());
        }
    }
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::MajorityOfResponses) {
        answers.known = answers.responding;
    }
    answers
}
