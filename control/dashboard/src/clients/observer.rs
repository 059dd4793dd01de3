//! The last answers of all proxies and Sentinels. `leader/polling.rs` asks them.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::stats::Stats;
use config::KeyNames;
use coordinator::codis3::Proxy;

use crate::clients::sentinels::SentinelState;
use crate::clients::servers::{Observed, ServerInfo, Servers};

pub(crate) const PERIOD: Duration = Duration::from_secs(1);

/// The last answers.
#[derive(Clone, Debug, Default)]
pub struct Observations {
    /// The statistics of the proxies, by token.
    pub proxies: BTreeMap<String, Observed<Stats>>,
    /// The state of the servers, by address.
    pub servers: BTreeMap<String, Observed<ServerInfo>>,
    /// The state of the Sentinels, by address.
    pub sentinels: BTreeMap<String, Observed<SentinelState>>,
}

/// What the leader has heard last, and for how long it has heard nothing.
#[derive(Default)]
pub(crate) struct Observer {
    last: RefCell<Observations>,
    /// The rounds since the last answer of any proxy, and of any server.
    rounds_without_proxies: Cell<u32>,
    rounds_without_servers: Cell<u32>,
}

impl Observer {
    /// The strictest setting `key_names` of some proxies. `None` if a proxy does not report the setting, and
    /// so may have any value.
    pub(crate) fn key_names(&self, proxies: &[Proxy]) -> Option<KeyNames> {
        let last = self.last.borrow();
        let mut strictest = None;
        for proxy in proxies {
            let stats = last.proxies.get(&proxy.token)?.answer.as_ref().ok()?;
            let names = match &stats.registration {
                // A codis-proxy has no such setting, and so hides no names.
                None => KeyNames::Show,
                Some(report) => [KeyNames::Show, KeyNames::Hash, KeyNames::Hide]
                    .into_iter()
                    .find(|names| report.key_names == Some(names.to_string()))?,
            };
            strictest = strictest.max(Some(names));
        }
        strictest
    }

    /// The last answers, with those of the servers.
    pub(crate) fn observations(&self, servers: &Servers) -> Observations {
        let servers = servers
            .last()
            .iter()
            .map(|(addr, last)| (addr.clone(), last.observed.clone()))
            .collect();
        Observations { servers, ..self.last.borrow().clone() }
    }

    /// Reads the last answers of proxies and Sentinels.
    pub(crate) fn read<T>(&self, read: impl FnOnce(&Observations) -> T) -> T {
        read(&self.last.borrow())
    }

    /// For how long no proxy has answered, at least.
    pub(crate) fn proxies_silent_for(&self) -> Duration {
        PERIOD * self.rounds_without_proxies.get().saturating_sub(1)
    }

    /// For how long no server has answered, at least.
    pub(crate) fn servers_silent_for(&self) -> Duration {
        PERIOD * self.rounds_without_servers.get().saturating_sub(1)
    }

    /// Counts a round of questions, and forgets each proxy whose token `is_known` rejects.
    pub(crate) fn begin_round(&self, is_known: impl Fn(&String) -> bool) {
        self.last.borrow_mut().proxies.retain(|token, _| is_known(token));
        for rounds in [&self.rounds_without_proxies, &self.rounds_without_servers] {
            rounds.set(rounds.get().saturating_add(1));
        }
    }

    pub(crate) fn note_proxy(&self, token: &str, observed: Observed<Stats>) {
        if observed.answer.is_ok() {
            self.rounds_without_proxies.set(0);
        }
        self.last.borrow_mut().proxies.insert(token.to_owned(), observed);
    }

    pub(crate) fn note_answer_of_server(&self) {
        self.rounds_without_servers.set(0);
    }

    /// Stores the last answers of the Sentinels.
    pub(crate) fn note_sentinels(&self, states: BTreeMap<String, Observed<SentinelState>>) {
        self.last.borrow_mut().sentinels = states;
    }
}
