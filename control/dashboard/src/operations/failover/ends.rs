//! Finds primaries and in-sync replicas whose process has ended: docs/internals/decisions/0023-short-outages.md.
//!
//! ```text
//! the leader's connection is closed ─► a new one is refused ─► most observers are refused, twice ─► the group is asked again
//! ```
//!
//! A refusal proves nothing, because a firewall sends it, too. It only shortens a timer: `product/failover/decide/ended.rs` and
//! `product/failover/in_sync.rs` decide from the later answers of the other servers.
//!
//! Bounds: one task and one connection per server; one question per observer at a time.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use coordinator::codis3::{Group, PromotingState};
use tokio::sync::Notify;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, timeout};

use super::Failover;
use crate::clients::detector::ALARMED_PAUSE;
use crate::clients::observers::ask_for_refusals;
use crate::control::histories;
use crate::product::Product;

/// The first attempts to connect, and the first rounds of questions, follow each other quickly. An
/// ending process closes its sockets one by one, so its port may accept connections for another
/// moment.
const QUICK_TRIES: u32 = 5;
const QUICK_PAUSE: Duration = Duration::from_millis(20);
const CALM_PAUSE: Duration = Duration::from_millis(500);

/// The result of an older round does not count, because this process may have been suspended.
const ROUND_AGE_MAX: Duration = Duration::from_secs(2);

/// The evidence that a server's process has ended: most observers were refused in two consecutive rounds, and
/// in all later ones.
#[derive(Clone, Copy)]
pub(crate) struct End {
    /// When the second round was over.
    pub(crate) since: Instant,
    /// The number of all known observers.
    pub(crate) observers: usize,
}

/// A server that refuses the connections of the leader.
#[derive(Default)]
struct Refusing {
    rounds: u32,
    /// When the last round was sent, if most observers were refused in it.
    refused: Option<Instant>,
    end: Option<End>,
}

impl Refusing {
    fn is_confirmed(&self) -> bool {
        self.refused.is_some_and(|sent| sent.elapsed() <= ROUND_AGE_MAX)
    }

    fn note(&mut self, sent: Instant, refuses_most: bool, observers: usize) {
        let since = self.end.map_or_else(Instant::now, |end| end.since);
        self.end = (refuses_most && self.is_confirmed()).then_some(End { since, observers });
        self.rounds = self.rounds.saturating_add(1);
        self.refused = refuses_most.then_some(sent);
    }
}

/// Finds the primaries and in-sync replicas whose process has ended.
#[derive(Default)]
pub(crate) struct Ends {
    /// The servers that refuse connections, by address.
    refusing: RefCell<BTreeMap<String, Refusing>>,
    /// Notified when a server begins to refuse.
    added: Notify,
}

impl Ends {
    pub(crate) fn of(&self, addr: &str) -> Option<End> {
        self.refusing.borrow().get(addr).filter(|server| server.is_confirmed())?.end
    }

    fn set_refusing(&self, addr: &str, is_refusing: bool) {
        let mut all = self.refusing.borrow_mut();
        if !is_refusing {
            all.remove(addr);
        } else if !all.contains_key(addr) {
            all.insert(addr.to_owned(), Refusing::default());
            self.added.notify_one();
        }
    }
}

impl Failover {
    /// The end of a group's primary, if each replica that answers has been asked since.
    pub(super) fn end_of_primary(&self, group: &Group) -> Option<End> {
        let (primary, replicas) = group.servers.split_first()?;
        let end = self.ends.of(&primary.addr)?;
        let last = self.control.servers.last();
        let mut answers = replicas.iter().filter_map(|replica| last.get(&replica.addr));
        answers.all(|one| one.state.is_none() || one.observed.seen >= end.since).then_some(end)
    }

    /// Keeps a connection to each server whose end would stop writes, until it is aborted.
    pub(super) async fn watch_processes(self: Rc<Self>) {
        let mut tasks = JoinSet::new();
        let mut running = BTreeMap::<String, AbortHandle>::new();
        loop {
            let changed = self.control.changed.notified();
            let needed = self.control.read(needed_servers);
            for (addr, task) in running.extract_if(.., |addr, _| !needed.contains(addr)) {
                task.abort();
                self.ends.set_refusing(&addr, false);
            }
            for addr in needed {
                running.entry(addr).or_insert_with_key(|addr| {
                    tasks.spawn_local(Rc::clone(&self).watch_process(addr.clone()))
                });
            }
            // Removes the tasks that have ended, so that the set does not grow.
            while tasks.try_join_next().is_some() {}
            changed.await;
            sleep(QUICK_PAUSE).await;
        }
    }

    async fn watch_process(self: Rc<Self>, addr: String) {
        let servers = &self.control.servers;
        let mut tries = 0_u32;
        loop {
            let begun = Instant::now();
            let opened = servers.open_presence(&addr).await;
            let is_refusing = opened.as_ref().is_err_and(net::ClientError::is_connection_refused);
            self.ends.set_refusing(&addr, is_refusing);
            if let Ok(presence) = opened {
                // The server may have restarted at once. It is asked now, because the next regular
                // question would only show that up to a second later.
                if tries > 0 {
                    let _ = servers.info(&addr).await;
                }
                presence.ended().await;
                // Only a connection that has lasted resets the count. So a server that closes each
                // one at once is not asked at the quick rate forever.
                tries = if begun.elapsed() >= CALM_PAUSE { 0 } else { tries };
            }
            tries = tries.saturating_add(1);
            let later = if is_refusing { ALARMED_PAUSE } else { CALM_PAUSE };
            sleep(if tries <= QUICK_TRIES { QUICK_PAUSE } else { later }).await;
        }
    }

    /// Asks the observers about the servers that refuse the leader, until it is aborted.
    pub(super) async fn confirm_ends(self: Rc<Self>) {
        let control = &self.control;
        let ends = &self.ends;
        loop {
            let addrs = Vec::from_iter(ends.refusing.borrow().keys().cloned());
            if addrs.is_empty() {
                ends.added.notified().await;
                continue;
            }
            let sent = Instant::now();
            let answers = ask_for_refusals(&control.proxies, self.observers(), &addrs).await;
            let mut is_quick = false;
            for (addr, server) in ends.refusing.borrow_mut().iter_mut() {
                let had_ended = server.end.is_some();
                server.note(sent, answers.refuses_most(addr), answers.known);
                let is_new = server.rounds < QUICK_TRIES;
                is_quick |= is_new;
                if server.end.is_some() && (is_new || !had_ended) {
                    self.ask_group_of(addr);
                }
            }
            let _ = timeout(if is_quick { QUICK_PAUSE } else { CALM_PAUSE }, ends.added.notified())
                .await;
        }
    }

    fn ask_group_of(&self, addr: &str) {
        let control = Rc::clone(&self.control);
        let Some(group) = control.read(|product| Some(product.group_of_server(addr)?.id)) else {
            return;
        };
        self.control.spawn(async move {
            histories::refresh(&control, group).await;
            control.changed.notify_waiters();
        });
    }
}

/// The primaries that have slots and a replica, and the replicas for which writes wait.
fn needed_servers(product: &Product) -> BTreeSet<String> {
    let used = product.used_groups();
    let is_needed = |group: &&Group| {
        group.servers.len() > 1
            && used.contains(&group.id)
            && group.promoting.state == PromotingState::Nothing
    };
    let servers = |group: &Group| {
        let awaited =
            product.awaited(group.id).into_iter().flat_map(|replicas| replicas.awaited.into_keys());
        awaited.chain(product.primary(group.id).map(str::to_owned))
    };
    product.groups().filter(is_needed).flat_map(servers).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_process_has_ended_after_two_consecutive_rounds() {
        let ends = Ends::default();
        ends.set_refusing("a:1", true);
        for (pause_s, refuses_most, has_ended) in [
            (0, true, false),
            (0, false, false),
            (0, true, false),
            (1, true, true),
            (3, true, false),
            (0, true, true),
        ] {
            tokio::time::advance(Duration::from_secs(pause_s)).await;
            ends.refusing.borrow_mut().get_mut("a:1").unwrap().note(
                Instant::now(),
                refuses_most,
                3,
            );
            assert_eq!(ends.of("a:1").is_some(), has_ended, "{pause_s} {refuses_most}");
        }
        tokio::time::advance(ROUND_AGE_MAX * 2).await;
        assert!(ends.of("a:1").is_none());
    }
}
