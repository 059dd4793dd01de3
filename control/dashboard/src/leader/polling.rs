//! Asks all proxies and servers for their state, each in its own task, so that a dead process does not delay
//! the others.
//!
//! Bounds: one question at a time for each proxy and server, every [`PERIOD`]. A proxy that is not online
//! gets its slots and is started; the slots of all proxies are compared every [`COMPARE_ROUNDS`] rounds.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;

use coordinator::codis3::Proxy;
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::clients::observer::{Observer, PERIOD};
use crate::clients::servers::Observed;
use crate::control::Control;
use crate::events::now;
use crate::operations::registry::ProxyRegistry;
use crate::product::Product;

const COMPARE_ROUNDS: u64 = 5;

/// The questions of a leader.
pub(super) struct Polling {
    control: Rc<Control>,
    observer: Rc<Observer>,
    registry: Rc<ProxyRegistry>,
    /// The tokens of the proxies and the addresses of the servers whose answer is still awaited.
    asked: RefCell<BTreeSet<String>>,
    /// Checks of writes and certificates without an answer yet. They are kept apart, because they
    /// must not delay the next INFO.
    checked: RefCell<BTreeSet<String>>,
}

impl Polling {
    pub(super) fn new(
        control: Rc<Control>,
        observer: Rc<Observer>,
        registry: Rc<ProxyRegistry>,
    ) -> Self {
        Self { control, observer, registry, asked: RefCell::default(), checked: RefCell::default() }
    }

    /// Polls all proxies and servers until the task is aborted.
    pub(crate) async fn run(self: Rc<Self>) {
        let control = &self.control;
        let mut ticks = interval(PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut round = 0;
        loop {
            ticks.tick().await;
            let proxies = control.all_proxies();
            let servers = control.all_servers();
            let is_known = |token: &String| proxies.iter().any(|proxy| proxy.token == *token);
            self.observer.begin_round(is_known);
            self.registry.retain(is_known);
            control.servers.retain(&servers);

            for proxy in proxies {
                if self.asked.borrow_mut().insert(proxy.token.clone()) {
                    let polling = Rc::clone(&self);
                    let must_compare = round % COMPARE_ROUNDS == 0;
                    control.spawn(async move {
                        polling.ask_proxy(&proxy, must_compare).await;
                        polling.asked.borrow_mut().remove(&proxy.token);
                    });
                }
            }
            for addr in servers {
                if self.asked.borrow_mut().insert(addr.clone()) {
                    let polling = Rc::clone(&self);
                    control.spawn(async move { polling.ask_server(&addr).await });
                }
            }
            round += 1;
        }
    }

    async fn ask_server(&self, addr: &str) {
        let servers = &self.control.servers;
        let answer = servers.info(addr).await;
        self.asked.borrow_mut().remove(addr);
        let Ok(info) = answer else { return };
        self.observer.note_answer_of_server();
        // The growth of a replica may come from a synchronization, and that of a target from its
        // migration, which has its own check of the memory. Neither predicts a full primary.
        let is_growth_temporary = |product: &Product| {
            let group = product.group_of_server(addr).map(|group| group.id).unwrap_or_default();
            product.primary(group) != Some(addr)
                || product.slots().iter().any(|slot| slot.action.target_id == group)
        };
        servers.note_memory(addr, &info, || self.control.read(is_growth_temporary));
        if self.checked.borrow_mut().insert(addr.to_owned()) {
            servers.check_writes(addr, &info).await;
            servers.check_certificate(addr).await;
            self.checked.borrow_mut().remove(addr);
        }
    }

    async fn ask_proxy(&self, proxy: &Proxy, must_compare: bool) {
        let seen = Instant::now();
        let answer = self.control.proxies.stats(proxy).await;

        let observed = Observed { answer: answer.clone(), at: now(), seen };
        self.observer.note_proxy(&proxy.token, observed);
        if let Ok(stats) = &answer {
            self.registry.attend(proxy, stats, must_compare).await;
        }
    }
}
