//! Asks all observers about servers: this dashboard, the others, and all proxies.
//!
//! Bounds: one question per observer, with a timeout.

use std::collections::BTreeMap;
use std::rc::Rc;

use admin_api::liveness::{LIVENESS_TIMEOUT, LivenessQuery, SERVERS_MAX};
use coordinator::codis3::{Dashboard, Proxy};
use tokio::task::JoinSet;

use crate::proxies::{Proxies, Vote};
use crate::servers::Servers;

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

/// Asks about these servers. A question has at most [`SERVERS_MAX`] of them.
pub(crate) async fn ask_observers(
    servers: &Rc<Servers>,
    client: &Rc<Proxies>,
    observers: Observers,
    addrs: &[String],
) -> Answers {
    let mut parts = JoinSet::new();
    for part in addrs.chunks(SERVERS_MAX).map(<[String]>::to_vec) {
        let (servers, client, observers) =
            (Rc::clone(servers), Rc::clone(client), observers.clone());
        parts.spawn_local(async move { ask_about(&servers, &client, observers, &part).await });
    }
    let joined = parts.join_all().await.into_iter().reduce(|mut all, part| {
        all.silent.extend(part.silent);
        Answers {
            known: all.known.max(part.known),
            responding: all.responding.min(part.responding),
            ..all
        }
    });
    joined.unwrap_or_default()
}

async fn ask_about(
    servers: &Rc<Servers>,
    client: &Rc<Proxies>,
    observers: Observers,
    addrs: &[String],
) -> Answers {
    let mut questions = JoinSet::new();
    let (servers, about) = (Rc::clone(servers), addrs.to_vec());
    questions.spawn_local(async move {
        let silent = servers.silent(&about, LIVENESS_TIMEOUT).await;
        (observers.own, Vote::Silent(silent))
    });
    for addr in observers.dashboards {
        let (client, query) = (Rc::clone(client), LivenessQuery::about(addrs));
        questions.spawn_local(async move {
            let silent = client.silent_to_dashboard(&addr, &query).await;
            (addr, silent.map_or(Vote::Missing, Vote::Silent))
        });
    }
    for proxy in observers.proxies {
        let (client, query) = (Rc::clone(client), LivenessQuery::about(addrs));
        questions.spawn_local(async move {
            let silent = client.silent_to_proxy(&proxy, &query).await;
            (proxy.admin_addr, silent)
        });
    }
    let mut answers = Answers { known: questions.len(), ..Answers::default() };
    while let Some(answer) = questions.join_next().await {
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
