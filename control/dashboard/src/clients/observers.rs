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
    /// The number of observers that have responded.
    pub(crate) responding: usize,
    /// For each server, the observers that it does not answer.
    pub(crate) silent: BTreeMap<String, Vec<String>>,
    /// For each server, the number of observers whose connections it refuses.
    refused: BTreeMap<String, usize>,
}

impl Answers {
    /// The number of observers that an address does not answer.
    pub(crate) fn silent_to(&self, addr: &str) -> usize {
        self.silent.get(addr).map_or(0, Vec::len)
    }

    /// Whether a server refuses the connections of most observers.
    pub(crate) fn refuses_most(&self, addr: &str) -> bool {
        self.refused_to(addr) * 2 > self.known
    }

    fn refused_to(&self, addr: &str) -> usize {
        self.refused.get(addr).copied().unwrap_or_default()
    }

    /// The number of observers that a server answers.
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
            dashboards.iter().chain([own]).all(|dashboard| dashboard.own_proxy != proxy.admin_addr)
        });
        // The addresses are compared, because dashboards on machines with equal hardware addresses
        // can have the same token.
        let others = dashboards.iter().filter(|dashboard| dashboard.admin_addr != own.admin_addr);
        Self {
            own: own.admin_addr.clone(),
            dashboards: others.map(|dashboard| dashboard.admin_addr.clone()).collect(),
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
    ask_until(client, observers, addrs, ports, |_, _| false).await
}

/// Like [`ask_observers`], but waits for no observer that cannot change the result of
/// [`Answers::refuses_most`].
pub(crate) async fn ask_for_refusals(
    client: &Rc<Proxies>,
    observers: Observers,
    addrs: &[String],
) -> Answers {
    let is_decided = |answers: &Answers, addr: &str| {
        let others = answers.responding.saturating_sub(answers.refused_to(addr));
        answers.refuses_most(addr) || others * 2 >= answers.known
    };
    ask_until(client, observers, addrs, Ports::Servers, is_decided).await
}

async fn ask_until(
    client: &Rc<Proxies>,
    observers: Observers,
    addrs: &[String],
    ports: Ports,
    is_decided: impl Fn(&Answers, &str) -> bool,
) -> Answers {
    let ask = async |part: &[String]| {
        let are_decided = |answers: &Answers| part.iter().all(|addr| is_decided(answers, addr));
        let query = LivenessQuery::about_ports(part, ports);
        ask_about(client, observers.clone(), &query, are_decided).await
    };
    let joined =
        join_all(addrs.chunks(SERVERS_MAX).map(ask)).await.into_iter().reduce(|mut all, part| {
            all.silent.extend(part.silent);
            all.refused.extend(part.refused);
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
    let observer = client.observer.clone();
    questions
        .spawn_local(async move { (observers.own, Vote::Silent(own.answer(&observer).await)) });
    for addr in observers.dashboards {
        let client = Rc::clone(client);
        let query = query.clone();
        questions.spawn_local(async move {
            let silent = client.silent_to_dashboard(&addr, &query).await;
            (addr, silent.map_or(Vote::Missing, Vote::Silent))
        });
    }
    for proxy in observers.proxies {
        let client = Rc::clone(client);
        let query = query.clone();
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
        let Ok((observer, Vote::Silent(report))) = answer else { continue };
        answers.responding += 1;
        report.refused.into_iter().for_each(|addr| *answers.refused.entry(addr).or_default() += 1);
        for addr in report.silent.into_keys() {
            answers.silent.entry(addr).or_default().push(observer.clone());
        }
    }
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::MajorityOfResponses) {
        answers.known = answers.responding;
    }
    answers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dashboards_with_equal_tokens_are_separate_observers() {
        let dashboards = ["a:1", "b:1", "c:1"].map(|addr| Dashboard {
            token: "equal".to_owned(),
            admin_addr: addr.to_owned(),
            ..Dashboard::default()
        });
        let observers = Observers::of(&dashboards[0], &dashboards, Vec::new());
        assert_eq!(observers.dashboards, ["b:1", "c:1"]);
    }
}
