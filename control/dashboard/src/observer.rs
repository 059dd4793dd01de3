//! Asks all proxies and servers for their state, each on its own, so that a dead one delays no other.
//!
//! Bounds: one question at a time for each of them, every [`PERIOD`]. A proxy that is not online gets its slots
//! and is started; the slots of all proxies are compared every [`COMPARE_ROUNDS`] rounds.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use admin_api::stats::Stats;
use coordinator::codis3::Proxy;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::control::Control;
use crate::events::now;
use crate::proxies::proxy_orders::ProxyCare;
use crate::sentinels::SentinelState;
pub use crate::servers::Observed;
use crate::servers::{ServerInfo, Servers};

pub(crate) const PERIOD: Duration = Duration::from_secs(1);
const COMPARE_ROUNDS: u64 = 5;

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

/// See the module.
#[derive(Default)]
pub(crate) struct Observer {
    last: RefCell<Observations>,
    /// Questions without an answer yet.
    asked: RefCell<BTreeSet<String>>,
    /// The same for the checks of writes, which must not delay the next INFO.
    checked: RefCell<BTreeSet<String>>,
    proxy_care: ProxyCare,
    /// The rounds since the last answer of any proxy, and of any server.
    rounds_without_proxies: Cell<u32>,
    rounds_without_servers: Cell<u32>,
}

impl Observer {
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

    /// Stores the last answers of the Sentinels.
    pub(crate) fn note_sentinels(&self, states: BTreeMap<String, Observed<SentinelState>>) {
        self.last.borrow_mut().sentinels = states;
    }

    /// Asks until it is aborted.
    pub(crate) async fn run(self: Rc<Self>, control: Rc<Control>) {
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for round in 0.. {
            ticks.tick().await;
            let (proxies, servers) = control.read(|product| {
                let proxies: Vec<Proxy> = product.proxies().into_iter().cloned().collect();
                let servers = product.groups().flat_map(|group| &group.servers);
                (proxies, servers.map(|server| server.addr.clone()).collect::<Vec<_>>())
            });
            self.forget(&proxies);
            control.servers.retain(&servers);
            for rounds in [&self.rounds_without_proxies, &self.rounds_without_servers] {
                rounds.set(rounds.get().saturating_add(1));
            }
            for proxy in proxies {
                if self.asked.borrow_mut().insert(proxy.token.clone()) {
                    let (observer, task) = (Rc::clone(&self), Rc::clone(&control));
                    let must_compare = round % COMPARE_ROUNDS == 0;
                    control.spawn(async move {
                        observer.ask_proxy(&task, &proxy, must_compare).await;
                        observer.asked.borrow_mut().remove(&proxy.token);
                    });
                }
            }
            for addr in servers {
                if self.asked.borrow_mut().insert(addr.clone()) {
                    let (observer, task) = (Rc::clone(&self), Rc::clone(&control));
                    control.spawn(async move { observer.ask_server(&task.servers, &addr).await });
                }
            }
        }
    }

    /// Removes the answers of proxies that do not belong to the product any more.
    fn forget(&self, proxies: &[Proxy]) {
        let mut last = self.last.borrow_mut();
        let is_known = |token: &String| proxies.iter().any(|one| one.token == *token);
        last.proxies.retain(|token, _| is_known(token));
        self.proxy_care.retain(is_known);
    }

    async fn ask_server(&self, servers: &Servers, addr: &str) {
        let answer = servers.info(addr).await;
        self.asked.borrow_mut().remove(addr);
        let Ok(info) = answer else { return };
        self.rounds_without_servers.set(0);
        if self.checked.borrow_mut().insert(addr.to_owned()) {
            servers.check_writes(addr, &info).await;
            self.checked.borrow_mut().remove(addr);
        }
    }

    async fn ask_proxy(&self, control: &Control, proxy: &Proxy, must_compare: bool) {
        let seen = Instant::now();
        let answer = control.proxies.stats(proxy).await;
        if answer.is_ok() {
            self.rounds_without_proxies.set(0);
        }
        let observed = Observed { answer: answer.clone(), at: now(), seen };
        self.last.borrow_mut().proxies.insert(proxy.token.clone(), observed);
        self.proxy_care.attend(control, proxy, answer.as_ref(), must_compare).await;
    }
}
