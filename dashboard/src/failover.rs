//! Watches the primaries. When one is dead, the best replica takes over, or an operator is advised to promote it.
//!
//! ```text
//! all primaries ── this dashboard: PING ──► one is silent
//! silent ones   ── all dashboards and proxies: PING ──► dead: most of them had no answer for `failover_after`
//! dead one      ── choose a replica ──► advice, or a promotion (`replication.rs`)
//! ```
//!
//! `product/silence.rs` and `product/candidates.rs` have the rules. `losses.rs` reports the lost writes.
//!
//! Invariants:
//! F-4 a failover begins only while the session of this leader is connected, and its first step is a write that checks
//!     the epoch. So a leader without contact changes nothing.
//! F-5 a group has one promotion at a time, and at most one automatic failover per `failover_pause`.
//!
//! Bounds: one question at a time for each observer.

mod drill;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use config::FailoverMode;
use coordinator::codis3::{Dashboard, Group, PromotingState, Proxy};
use slog::{info, warn};
use tokio::time::{Instant, sleep};

use crate::control::Control;
use crate::events::{OWN_NAME, now};
use crate::observer::Observer;
use crate::observers::{
    ALARMED_PAUSE, Answers, CALM_PAUSE, Observers, SUSPICION_TIMEOUT, ask_observers,
};
use crate::product::{Candidate, Cause, Lost, Product, Silence, begin_promotion, choose_replica};
use crate::replication::{self, Promoted};
use crate::sentinels;
use crate::servers::ServerInfo;
use crate::standby::Silences;

/// How often the list of dashboards is read.
const DASHBOARDS_PERIOD: Duration = Duration::from_secs(3);

/// The delay after a failed attempt.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The state of a server is only used if it is not older.
const STATE_AGE_MAX: Duration = Duration::from_secs(4);

/// One dashboard cannot know whether a primary still answers the proxies of Codis.
const NO_SECOND_OBSERVER: &str = "no other dashboard, and no proxy of Keyway, can confirm it";

/// A primary that some observers do not reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SilentPrimary {
    /// The group.
    pub group: u16,
    /// The primary.
    pub addr: String,
    /// For how long it has been silent.
    pub time: Duration,
    /// The observers without an answer, and all of them.
    pub silent: usize,
    /// See `silent`.
    pub observers: usize,
    /// Whether it is dead.
    pub is_dead: bool,
    /// The replica that should take over.
    pub candidate: Option<Candidate>,
    /// Why no replica takes over by itself.
    pub obstacle: Option<String>,
}

/// A primary without an answer.
struct Suspect {
    addr: String,
    silence: Silence,
    candidate: Option<Candidate>,
    obstacle: Option<String>,
    has_advice: bool,
    next_attempt: Option<Instant>,
}

/// See the module.
#[derive(Default)]
pub(crate) struct Failover {
    suspects: RefCell<BTreeMap<u16, Suspect>>,
    dashboards: RefCell<Vec<Dashboard>>,
    /// What this dashboard has seen before it became the leader.
    earlier: RefCell<Silences>,
}

impl Failover {
    /// Continues with what this dashboard has seen before.
    pub(crate) fn inherit(&self, silences: Silences) {
        self.earlier.replace(silences);
    }

    /// The primaries without an answer.
    pub(crate) fn silent_primaries(&self, control: &Control) -> Vec<SilentPrimary> {
        let after = control.settings.failover.after;
        let suspects = self.suspects.borrow();
        let silent = suspects.iter().map(|(group, suspect)| SilentPrimary {
            group: *group,
            addr: suspect.addr.clone(),
            time: suspect.silence.time(),
            silent: suspect.silence.silent_for(Duration::ZERO),
            observers: suspect.silence.observers(),
            is_dead: suspect.silence.is_dead(after),
            candidate: suspect.candidate.clone(),
            obstacle: suspect.obstacle.clone(),
        });
        silent.collect()
    }

    /// Watches until it is aborted.
    pub(crate) async fn run(self: Rc<Self>, control: Rc<Control>, observer: Rc<Observer>) {
        if control.settings.failover.mode == FailoverMode::Off {
            return;
        }
        let (failover, term) = (Rc::clone(&self), Rc::clone(&control));
        control.spawn(async move { failover.follow_dashboards(&term).await });
        loop {
            let primaries = control.read(watched);
            self.forget(&primaries);
            let (new, ()) = tokio::join!(self.search(&control, &primaries), self.ask(&control));
            let is_calm = self.suspects.borrow().is_empty() && new.is_empty();
            self.suspect(new);
            self.decide(&control, &observer).await;
            sleep(if is_calm { CALM_PAUSE } else { ALARMED_PAUSE }).await;
        }
    }

    async fn follow_dashboards(&self, control: &Control) {
        loop {
            self.read_dashboards(control).await;
            sleep(DASHBOARDS_PERIOD).await;
        }
    }

    async fn read_dashboards(&self, control: &Control) {
        if let Ok(dashboards) = control.store.dashboards().await {
            self.dashboards.replace(dashboards);
        }
    }

    /// Removes suspects that are no primaries any more.
    fn forget(&self, primaries: &BTreeMap<u16, String>) {
        self.suspects.borrow_mut().retain(|group, one| primaries.get(group) == Some(&one.addr));
    }

    /// Primaries that do not answer this dashboard, and were no suspects before.
    async fn search(
        &self,
        control: &Control,
        primaries: &BTreeMap<u16, String>,
    ) -> Vec<(u16, String)> {
        let is_new = |group: &u16| !self.suspects.borrow().contains_key(group);
        let others: Vec<_> = primaries.iter().filter(|(group, _)| is_new(group)).collect();
        let addrs: Vec<String> = others.iter().map(|(_, addr)| (*addr).clone()).collect();
        let silent = control.servers.silent(&addrs, SUSPICION_TIMEOUT).await;
        let silent = others.into_iter().filter(|(_, addr)| silent.contains_key(*addr));
        silent.map(|(group, addr)| (*group, addr.clone())).collect()
    }

    fn suspect(&self, new: Vec<(u16, String)>) {
        let suspect = |addr: String| Suspect {
            silence: self.earlier.borrow_mut().remove(&addr).unwrap_or_default(),
            addr,
            candidate: None,
            obstacle: None,
            has_advice: false,
            next_attempt: None,
        };
        let new = new.into_iter().map(|(group, addr)| (group, suspect(addr)));
        self.suspects.borrow_mut().extend(new);
    }

    /// Asks all observers about the suspects.
    async fn ask(&self, control: &Control) {
        let addrs: Vec<String> =
            self.suspects.borrow().values().map(|one| one.addr.clone()).collect();
        if addrs.is_empty() {
            return;
        }
        let sent = Instant::now();
        let answers = self.ask_all(control, &addrs).await;
        let mut suspects = self.suspects.borrow_mut();
        for suspect in suspects.values_mut() {
            let silent = answers.silent.get(&suspect.addr).into_iter().flatten();
            suspect.silence.note(sent, silent.map(String::as_str), answers.known);
        }
        suspects.retain(|group, suspect| {
            let is_over = suspect.silence.is_over();
            if is_over && suspect.has_advice {
                info!(control.log, "a primary answers again"; "group" => group,
                    "primary" => &suspect.addr);
            }
            !is_over
        });
    }

    /// Asks this dashboard, the others and all proxies about servers.
    async fn ask_all(&self, control: &Control, addrs: &[String]) -> Answers {
        let own = &control.settings.model;
        let dashboards = self.dashboards.borrow().clone().into_iter();
        let others = dashboards.filter(|one| one.token != own.token).map(|one| one.admin_addr);
        let observers = Observers {
            own: own.admin_addr.clone(),
            dashboards: others.collect(),
            proxies: control.read(|product| product.proxies().into_iter().cloned().collect()),
        };
        ask_observers(&control.servers, &control.proxies, observers, addrs).await
    }

    /// Begins the failovers of dead primaries, or advises an operator.
    async fn decide(self: &Rc<Self>, control: &Rc<Control>, observer: &Observer) {
        let after = control.settings.failover.after;
        let dead: Vec<(u16, Lost)> = {
            let suspects = self.suspects.borrow();
            let dead = suspects.iter().filter(|(_, one)| one.silence.is_dead(after));
            let lost = |one: &Suspect| Lost {
                silent_for: one.silence.time(),
                is_known: control.losses.is_known(&one.addr),
            };
            dead.map(|(group, one)| (*group, lost(one))).collect()
        };
        for (group, lost) in dead {
            if !has_asked_replicas(control, observer, group) {
                continue;
            }
            let info = recent_info(control, observer);
            let chosen = control.read(|product| {
                let group = product.group(group).cloned().unwrap_or_default();
                choose_replica(&group, &info, lost)
            });
            let obstacle = match &chosen {
                Ok(one) => sentinels::responsible(control)
                    .or_else(|| self.obstacle(control, observer, group, &one.addr)),
                Err(reason) => Some(reason.clone()),
            };
            let candidate = chosen.ok();
            self.advise(control, group, candidate.as_ref(), obstacle.as_ref());
            if let (Some(candidate), None) = (candidate, obstacle) {
                self.delay_attempt(group);
                let (failover, term) = (Rc::clone(self), Rc::clone(control));
                // The group is not watched while it promotes a replica.
                control.spawn(async move { failover.execute(&term, group, candidate).await });
            }
        }
    }

    /// Delays the next attempt to replace a primary.
    fn delay_attempt(&self, group: u16) {
        if let Some(suspect) = self.suspects.borrow_mut().get_mut(&group) {
            suspect.next_attempt = Some(Instant::now() + RETRY_DELAY);
        }
    }

    /// Why a failover must not begin now.
    fn obstacle(
        &self,
        control: &Control,
        observer: &Observer,
        group: u16,
        replica: &str,
    ) -> Option<String> {
        let settings = &control.settings.failover;
        if settings.mode != FailoverMode::On {
            return Some(format!("`failover` is `{}`", settings.mode));
        }
        if self.suspects.borrow().get(&group).is_some_and(|one| one.silence.observers() < 2)
            && control.read(|product| !product.proxies().is_empty())
        {
            return Some(NO_SECOND_OBSERVER.to_owned());
        }
        if !control.store.is_connected() {
            return Some("this dashboard has no contact with the coordinator".to_owned());
        }
        let begun =
            control.read(|product| begin_promotion(product, group, replica, Cause::Dead).map(drop));
        if let Err(refusal) = begun {
            return Some(refusal.to_string());
        }
        let is_waiting =
            |suspect: &Suspect| suspect.next_attempt.is_some_and(|at| at > Instant::now());
        if self.suspects.borrow().get(&group).is_some_and(is_waiting) {
            return Some("the last attempt has failed, or has not ended".to_owned());
        }
        let mut records = control.losses.records().into_iter();
        let last = records.rfind(|one| one.group == group && !one.is_manual).map(|one| one.time);
        let pause = last.map(|last| (last + settings.pause.as_secs()).saturating_sub(now()));
        if let Some(seconds @ 1..) = pause {
            return Some(format!("the last failover of the group is too recent: {seconds} s left"));
        }
        let proxies: Vec<Proxy> =
            control.read(|product| product.proxies().into_iter().cloned().collect());
        let lost = observer.read(|last| {
            let answers = |proxy: &Proxy| {
                last.proxies.get(&proxy.token).is_some_and(|observed| observed.answer.is_ok())
            };
            proxies
                .into_iter()
                .find(|proxy| !answers(proxy) && !control.leases.is_bound(&proxy.token))
        });
        lost.map(|proxy| {
            format!(
                "the proxy {} does not answer and has no lease, so it may still use the old primary: \
                 remove it if its process has ended",
                proxy.admin_addr
            )
        })
    }

    /// Shows the advice, and adds it to the event log once.
    fn advise(
        &self,
        control: &Rc<Control>,
        group: u16,
        candidate: Option<&Candidate>,
        obstacle: Option<&String>,
    ) {
        let event = {
            let mut suspects = self.suspects.borrow_mut();
            let Some(suspect) = suspects.get_mut(&group) else { return };
            suspect.candidate = candidate.cloned();
            suspect.obstacle = obstacle.cloned();
            if std::mem::replace(&mut suspect.has_advice, true) {
                return;
            }
            let (silent, all) =
                (suspect.silence.silent_for(Duration::ZERO), suspect.silence.observers());
            warn!(control.log, "a primary is dead"; "group" => group, "primary" => &suspect.addr,
                "observers" => format!("{silent} of {all}"),
                "replica" => candidate.map(|one| &one.addr), "obstacle" => obstacle);
            let advice = match (candidate, obstacle) {
                (Some(candidate), Some(_)) => format!(": promote {}", candidate.addr),
                _ => String::new(),
            };
            format!("group {group}: the primary {} is dead{advice}", suspect.addr)
        };
        // The next round must not wait for the coordinator.
        let (term, obstacle) = (Rc::clone(control), obstacle.cloned());
        control.spawn(async move { term.note(OWN_NAME, event, obstacle).await });
    }

    async fn execute(&self, control: &Control, group: u16, candidate: Candidate) {
        let Some(old) = control.read(|product| product.primary(group).map(str::to_owned)) else {
            return;
        };
        let done = replication::take_over(control, group, &candidate.addr).await;
        let is_replaced =
            || control.read(|product| product.primary(group) == Some(candidate.addr.as_str()));
        let (action, error) = match done {
            // The last step is repeated until all proxies have the new slots.
            Err(error) if !is_replaced() => {
                self.delay_attempt(group);
                (format!("{old} is dead"), Some(error.to_string()))
            }
            Ok(Promoted::Complete) => (format!("without loss: {old} has answered again"), None),
            // `losses.rs` reports it.
            Ok(Promoted::WithoutPrimary) | Err(_) => return,
        };
        let event = format!("failover of group {group} to {}: {action}", candidate.addr);
        warn!(control.log, "failover"; "group" => group, "old" => old, "new" => candidate.addr,
            "result" => error.as_ref().unwrap_or(&action));
        control.note(OWN_NAME, event, error).await;
    }
}

/// Whether all replicas of a group have answered or timed out. Before, a new leader would choose the fastest one.
fn has_asked_replicas(control: &Control, observer: &Observer, group: u16) -> bool {
    let group = control.read(|product| product.group(group).cloned().unwrap_or_default());
    observer
        .read(|last| group.servers.iter().skip(1).all(|one| last.servers.contains_key(&one.addr)))
}

/// The state of the servers that have answered in the last seconds. Those in maintenance get the worst priority.
fn recent_info(control: &Control, observer: &Observer) -> BTreeMap<String, ServerInfo> {
    let mut all: BTreeMap<String, ServerInfo> = observer.read(|last| {
        let recent = last.servers.iter().filter(|(_, one)| one.seen.elapsed() <= STATE_AGE_MAX);
        let answers = recent.filter_map(|(addr, one)| Some((addr, one.answer.as_ref().ok()?)));
        answers.map(|(addr, info)| (addr.clone(), info.clone())).collect()
    });
    for addr in control.maintained.borrow().keys() {
        let priority = all.get_mut(addr).and_then(|info| info.get_mut("slave_priority"));
        if let Some(priority) = priority.filter(|priority| *priority != "0") {
            *priority = u64::MAX.to_string();
        }
    }
    all
}

/// The primaries of groups that have or receive slots, without those that are being replaced (INVARIANT F-5).
fn watched(product: &Product) -> BTreeMap<u16, String> {
    let used: BTreeSet<u16> =
        product.slots().iter().flat_map(|slot| [slot.group_id, slot.action.target_id]).collect();
    let is_watched = |group: &&Group| {
        group.promoting.state == PromotingState::Nothing && used.contains(&group.id)
    };
    let groups = product.groups().filter(is_watched);
    groups.filter_map(|group| Some((group.id, group.servers.first()?.addr.clone()))).collect()
}
