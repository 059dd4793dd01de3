//! Finds primaries that do not answer, for the leader, for the other dashboards and for `keyway ha`.
//!
//! ```text
//! all primaries ── this process: PING ──► one is silent
//! silent ones   ── all dashboards and proxies: PING ──► `product/failover/silence.rs` decides whether it is dead
//! ```
//!
//! Bounds: one question at a time for each observer; an entry for each primary.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use net::liveness::Ports;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::clients::observers::{Answers, Observers, ask_observers};
use crate::clients::proxies::Proxies;
use crate::clients::servers::Servers;
use crate::product::Silence;

/// The pause between two rounds, while all primaries answer and while one does not.
const CALM_PAUSE: Duration = Duration::from_millis(500);
pub(crate) const ALARMED_PAUSE: Duration = Duration::from_millis(100);

/// A primary without an answer for this time is a suspect: all observers are asked about it.
const SUSPICION_TIMEOUT: Duration = Duration::from_millis(300);

/// Finds the primaries that do not answer.
pub(crate) struct Detector {
    servers: Rc<Servers>,
    proxies: Rc<Proxies>,
    /// The silence of each suspect, by address.
    suspects: Rc<RefCell<BTreeMap<String, Silence>>>,
    /// Held during a round.
    turn: Rc<Mutex<()>>,
}

impl Detector {
    pub(crate) fn new(servers: Rc<Servers>, proxies: Rc<Proxies>) -> Self {
        Self { servers, proxies, suspects: Rc::default(), turn: Rc::default() }
    }

    /// A detector that uses other connections, but shares the suspects with this one, so that their
    /// times of silence are kept. Both also share the lock `turn`, so the first round of the new
    /// detector waits for a round that this one is still running.
    pub(crate) fn continue_with(&self, servers: Rc<Servers>, proxies: Rc<Proxies>) -> Self {
        Self { servers, proxies, suspects: Rc::clone(&self.suspects), turn: Rc::clone(&self.turn) }
    }

    /// Looks for new suspects, and asks the observers about the known ones. Returns the pause until the next round.
    pub(crate) async fn round(&self, primaries: &[String], observers: Observers) -> Duration {
        let _turn = self.turn.lock().await;
        self.suspects.borrow_mut().retain(|addr, _| primaries.contains(addr));
        let (suspects, others): (Vec<String>, Vec<String>) =
            primaries.iter().cloned().partition(|addr| self.suspects.borrow().contains_key(addr));
        let (new, ()) = tokio::join!(
            self.servers.suspects(others, SUSPICION_TIMEOUT),
            self.confirm(&suspects, observers)
        );
        let mut suspects = self.suspects.borrow_mut();
        suspects.extend(new.into_iter().map(|addr| (addr, Silence::default())));
        if suspects.is_empty() { CALM_PAUSE } else { ALARMED_PAUSE }
    }

    /// Waits for the end of a round that an earlier detector is still running.
    pub(crate) async fn await_earlier_round(&self) {
        drop(self.turn.lock().await);
    }

    /// The silence of a suspect.
    pub(crate) fn silence(&self, addr: &str) -> Option<Silence> {
        self.suspects.borrow().get(addr).cloned()
    }

    /// Asks all observers about servers.
    pub(crate) async fn ask(&self, addrs: &[String], observers: Observers) -> Answers {
        ask_observers(&self.proxies, observers, addrs, Ports::Servers).await
    }

    async fn confirm(&self, addrs: &[String], observers: Observers) {
        if addrs.is_empty() {
            return;
        }
        let sent = Instant::now();
        let answers = self.ask(addrs, observers).await;
        self.suspects.borrow_mut().retain(|addr, silence| {
            let silent = answers.silent.get(addr).into_iter().flatten();
            silence.note(sent, silent.map(String::as_str), answers.known);
            !silence.is_over()
        });
    }
}
