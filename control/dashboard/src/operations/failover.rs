//! Replaces primaries that are dead, or have returned without their data.
//!
//! ```text
//! detector.rs ──► dead: most observers had no answer for `failover_after` ─┐
//! ends.rs ──────► ended: most observers are refused ────────────────────────┤
//! obstacles: the settings, leases, migrations, the pause ──────────────────┴─► compare ──► advice, or a promotion
//! ```
//!
//! Invariants:
//! F-4 a failover begins only while the session of this leader is connected, and its first step is a write that checks
//!     the term. So a leader without contact changes nothing.
//! F-5 a group has one promotion at a time. At most one dead primary is replaced per `failover_pause`, or
//!     three with durable writes.

mod dismissals;
mod drill;
pub(crate) mod ends;
pub(crate) mod power;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use admin_api::product::SilentPrimaryReport;
use config::FailoverMode;
use coordinator::codis3::{Dashboard, Group, PromotingState, Proxy};
use slog::{info, warn};
use tokio::time::{Instant, sleep};

use self::ends::Ends;
use crate::clients::detector::Detector;
use crate::clients::observer::Observer;
use crate::clients::observers::Observers;
use crate::clients::servers::LastAnswer;
use crate::control::{Control, histories};
use crate::events::now;
use crate::operations::promotions::{self, Promoted};
use crate::operations::sentinels;
use crate::product::failover::obstacle::Circumstances;
use crate::product::{
    Cause, Comparison, Policy, PrimaryState, Product, ReplicaState, Silence, check_migrations,
};

/// How often the list of dashboards is read.
const DASHBOARDS_PERIOD: Duration = Duration::from_secs(3);

/// The delay after a failed attempt.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The last attempt to replace the primary of a group.
struct Takeover {
    /// When the attempt has ended. `None` while it runs.
    ended: Option<Instant>,
    error: Option<String>,
}

/// Finds and replaces dead primaries.
pub(crate) struct Failover {
    control: Rc<Control>,
    detector: Detector,
    pub(crate) ends: Ends,
    observer: Rc<Observer>,
    dashboards: RefCell<Vec<Dashboard>>,
    /// Dead primaries that are in the event log, by group.
    advised: RefCell<BTreeMap<u16, String>>,
    /// The last takeover of each group.
    attempts: RefCell<BTreeMap<u16, Takeover>>,
}

impl Failover {
    /// `detector` holds what this dashboard has seen before it became the leader.
    pub(crate) fn new(
        control: Rc<Control>,
        (detector, dashboards): (Detector, Vec<Dashboard>),
        observer: Rc<Observer>,
    ) -> Self {
        Self {
            control,
            detector,
            ends: Ends::default(),
            observer,
            dashboards: dashboards.into(),
            advised: Default::default(),
            attempts: Default::default(),
        }
    }

    /// Watches the primaries until the task is aborted.
    pub(crate) async fn run(self: Rc<Self>) {
        let control = &self.control;
        if control.settings.failover.mode == FailoverMode::Off {
            return;
        }
        control.spawn(Rc::clone(&self).dismiss_proxies());
        if control.settings.failover.is_early() {
            control.spawn(Rc::clone(&self).watch_processes());
            control.spawn(Rc::clone(&self).confirm_ends());
        }
        let failover = Rc::clone(&self);
        control.spawn(async move {
            loop {
                failover.read_dashboards().await;
                sleep(DASHBOARDS_PERIOD).await;
            }
        });
        // INVARIANT F-23. The round that began before this term may already show a dead primary.
        self.detector.await_earlier_round().await;
        self.compare_soon_if_dead(&control.read(watched));
        loop {
            let primaries = control.read(watched);
            let pause = self.detector.round(&primaries, self.observers()).await;
            self.compare_soon_if_dead(&primaries);
            sleep(pause).await;
        }
    }

    /// Wakes the loop that compares the groups if one of these primaries is dead. That loop would otherwise
    /// wait for the next answer of a server.
    fn compare_soon_if_dead(&self, primaries: &[String]) {
        if primaries.iter().any(|addr| self.dead_for(addr).is_some()) {
            self.control.servers.answered.notify_waiters();
        }
    }

    /// Compares the servers of the group `only`, or of all groups, under the policy of this dashboard.
    pub(crate) fn compare(&self, only: Option<u16>) -> BTreeMap<u16, Comparison> {
        let is_wanted = |group: &Group| only.is_none_or(|id| id == group.id);
        let mut all = histories::compare_groups(&self.control, |group| {
            is_wanted(group).then(|| self.policy(group, false))
        });
        // Obstacles take time to find, so the first pass leaves them out for primaries that answer.
        // Groups whose primary has lost its data need them, and are compared again.
        let lost: BTreeSet<u16> = all
            .iter()
            .filter(|(_, one)| one.primary == PrimaryState::Lost)
            .map(|(id, _)| *id)
            .collect();
        if !lost.is_empty() {
            all.extend(histories::compare_groups(&self.control, |group| {
                lost.contains(&group.id).then(|| self.policy(group, true))
            }));
        }
        all
    }

    /// The primaries that a replica would replace by itself, or whose replicas a new leader has not asked
    /// yet.
    pub(crate) fn replaceable_primaries(&self) -> BTreeSet<String> {
        let is_replaceable = |(id, one): &(u16, Comparison)| {
            (one.candidate.is_ok() || is_unasked(one))
                && one.obstacle.is_none()
                && self.circumstances(*id, None).obstacle_if_dead().is_none()
        };
        self.compare(None)
            .into_iter()
            .filter(is_replaceable)
            .map(|(_, one)| one.lineage.primary)
            .collect()
    }

    /// The primaries without an answer.
    pub(crate) fn silent_primaries(
        &self,
        all: &BTreeMap<u16, Comparison>,
    ) -> Vec<SilentPrimaryReport> {
        let silent = |(group, compared): (&u16, &Comparison)| {
            let addr = self.control.primary(*group)?;
            let silence = self.detector.silence(&addr)?;
            let is_dead = self.dead_for(&addr).is_some();
            let candidate = compared.candidate.as_ref().ok();
            let replica = candidate.map(|candidate| candidate.addr.clone());
            let obstacle = self.hindrance(*group, compared);
            Some(SilentPrimaryReport {
                group: *group,
                seconds: silence.time().as_secs(),
                silent: silence.observers_silent_for(Duration::ZERO),
                observers: silence.observers(),
                is_dead,
                replica: if is_dead { replica } else { None },
                obstacle: if is_dead { obstacle } else { None },
                addr,
            })
        };
        all.iter().filter_map(silent).collect()
    }

    /// Why the primary of a group was not replaced yet.
    pub(crate) fn hindrance(&self, group: u16, compared: &Comparison) -> Option<String> {
        let failed = || {
            Some(format!(
                "the last attempt has failed: {}",
                self.attempts.borrow().get(&group)?.error.as_ref()?
            ))
        };
        let obstacle = || compared.obstacle.as_ref().map(ToString::to_string);
        compared.candidate.as_ref().err().map(ToString::to_string).or_else(obstacle).or_else(failed)
    }

    /// Adds a dead primary to the event log, once.
    pub(crate) fn advise(&self, group: u16, compared: &Comparison) {
        let control = &self.control;
        let addr = &compared.lineage.primary;
        let silence = match self.detector.silence(addr) {
            Some(silence) if self.dead_for(addr).is_some() => Some(silence),
            _ => None,
        };
        if silence.is_none() && !compared.has_ended {
            if compared.primary == PrimaryState::Serving && self.detector.silence(addr).is_none() {
                self.attempts.borrow_mut().retain(|id, last| *id != group || last.ended.is_none());
                if self.advised.borrow_mut().remove(&group).as_ref() == Some(addr) {
                    info!(
                        control.log,
                        "a primary answers again";
                        "group" => group,
                        "primary" => addr
                    );
                }
            }
            return;
        }
        if is_unasked(compared)
            || self.advised.borrow_mut().insert(group, addr.clone()).as_ref() == Some(addr)
        {
            return;
        }
        let candidate = compared.candidate.as_ref().ok();
        let obstacle = self.hindrance(group, compared);
        let observers = silence.map_or_else(
            || "most are refused".to_owned(),
            |silence| {
                format!(
                    "{} of {}",
                    silence.observers_silent_for(Duration::ZERO),
                    silence.observers()
                )
            },
        );
        warn!(
            control.log,
            "a primary is dead";
            "group" => group,
            "primary" => addr,
            "observers" => observers,
            "replica" => candidate.map(|one| &one.addr),
            "obstacle" => &obstacle
        );
        let advice = match candidate {
            Some(candidate) if obstacle.is_some() => format!(": promote {}", candidate.addr),
            _ => String::new(),
        };
        let event = format!("group {group}: the primary {addr} is dead{advice}");
        // The event is stored by a task of its own, because the next round must not wait for the
        // coordinator.
        let term = Rc::clone(control);
        control.spawn(async move { term.report_result(event, obstacle).await });
    }

    /// Whether the next attempt to replace the primary of a group may begin.
    pub(crate) fn is_due(&self, group: u16) -> bool {
        let attempts = self.attempts.borrow();
        attempts
            .get(&group)
            .is_none_or(|last| last.ended.is_some_and(|at| at.elapsed() >= RETRY_DELAY))
    }

    /// Begins to replace the primary of a group.
    pub(crate) fn replace(self: &Rc<Self>, group: u16, new: &str, cause: Cause) {
        let last = self.attempts.borrow_mut().remove(&group).and_then(|last| last.error);
        self.attempts.borrow_mut().insert(group, Takeover { ended: None, error: last.clone() });
        let failover = Rc::clone(self);
        let term = Rc::clone(&self.control);
        let new = new.to_owned();
        self.control.spawn(async move {
            let primary = || term.primary(group).unwrap_or_default();
            let old = primary();
            let done = promotions::promote(&term, group, &new, cause).await;
            // If the replica is the primary already, the failover has succeeded despite the error:
            // its last step is repeated until all proxies have the new slots.
            let error = match &done {
                Err(error) if primary() != new => Some(error.to_string()),
                _ => None,
            };
            match &error {
                Some(_) => failover
                    .attempts
                    .borrow_mut()
                    .insert(group, Takeover { ended: Some(Instant::now()), error: error.clone() }),
                None => failover.attempts.borrow_mut().remove(&group),
            };
            let action = match done {
                Ok(Promoted::Complete) => format!("without loss: {old} has answered again"),
                Err(_) if error.is_some() && error != last => format!("{old} stays the primary"),
                // `losses.rs` reports a failover without the old primary.
                Ok(Promoted::WithoutPrimary) | Err(_) => return,
            };
            warn!(
                term.log, "failover";
                "group" => group, "old" => old, "new" => &new,
                "result" => error.as_ref().unwrap_or(&action)
            );
            term.report_result(format!("failover of group {group} to {new}: {action}"), error)
                .await;
        });
    }

    async fn read_dashboards(&self) {
        if let Ok(dashboards) = self.control.store.dashboards().await {
            self.dashboards.replace(dashboards);
        }
    }

    /// This dashboard, the others and all proxies.
    pub(crate) fn observers(&self) -> Observers {
        let proxies = self.control.all_proxies();
        Observers::of(&self.control.settings.model, &self.dashboards.borrow(), proxies)
    }

    /// For how long a primary has been silent, if it is dead.
    fn dead_for(&self, addr: &str) -> Option<Duration> {
        let silence = self.detector.silence(addr)?;
        silence
            .is_dead(self.control.settings.failover.after + self.control.graces.of(addr))
            .then(|| silence.time())
    }

    /// The policy for the comparison of a group. Obstacles take time to find, so they are only included if
    /// the primary is dead or refuses connections, or if `needs_obstacles` is set.
    fn policy(&self, group: &Group, needs_obstacles: bool) -> Policy {
        let control = &self.control;
        let addr = group.servers.first().map_or("", |server| &server.addr);
        let dead_for = self.dead_for(addr).or_else(|| loading_for(control, group.id, addr));
        let repairs_roles = control.settings.failover.mode != FailoverMode::Off
            && sentinels::failover_obstacle(control).is_none();
        let end = self.end_of_primary(group);
        let is_refusing = end.is_some();
        let mut policy = Policy { repairs_roles, dead_for, is_refusing, ..Policy::default() };
        policy.may_be_full = control.servers.last().get(addr).is_some_and(LastAnswer::may_be_full);
        if needs_obstacles || dead_for.is_some() || is_refusing {
            let observers = self.detector.silence(addr).as_ref().map(Silence::observers);
            let observers = end.map(|end| end.observers).or(observers);
            let circumstances = self.circumstances(group.id, observers);
            policy.obstacle_if_lost = circumstances.obstacle_if_lost();
            policy.obstacle_if_dead = circumstances.obstacle_if_dead();
        }
        policy
    }

    /// What may prevent the failover of a group. `observers` is the number of dashboards and proxies that
    /// watch the group's primary, if it is known.
    fn circumstances(&self, group: u16, observers: Option<usize>) -> Circumstances {
        let control = &self.control;
        let proxies = control.all_proxies();
        let own_proxy = &control.settings.model.own_proxy;
        let has_other_proxy = proxies.iter().any(|proxy| proxy.admin_addr != *own_proxy);
        let without_lease = proxies
            .into_iter()
            .find(|proxy| !self.answers(proxy) && !control.leases.is_bound(&proxy.token));
        let records = control.losses.records().into_iter();
        let failovers = records.filter(|record| record.group == group && !record.is_manual);
        Circumstances {
            has_sentinels: sentinels::failover_obstacle(control).is_some(),
            mode: control.settings.failover.mode,
            lacks_second_observer: has_other_proxy && observers.is_some_and(|count| count < 2),
            is_durable: control.is_durable(),
            failovers: failovers.map(|record| record.time).collect(),
            pause: control.settings.failover.pause,
            now: now(),
            has_coordinator: control.store.is_connected(),
            may_act: control.may_act(),
            migration: control.read(|product| check_migrations(product, group, Cause::Dead)).err(),
            proxy_without_lease: without_lease.map(|proxy| proxy.admin_addr),
        }
    }

    fn answers(&self, proxy: &Proxy) -> bool {
        self.observer.read(|last| {
            last.proxies.get(&proxy.token).is_some_and(|observed| observed.answer.is_ok())
        })
    }
}

/// For how long a restarted primary has been loading its files, once that has lasted `failover_after`. With
/// durable writes and early failovers there is no such wait, because the primary would yield to a replica
/// afterwards anyway.
fn loading_for(control: &Control, group: u16, addr: &str) -> Option<Duration> {
    let last = control.servers.last();
    let state = last.get(addr)?.state.as_ref().filter(|state| state.is_loading)?;
    let failover = control.settings.failover;
    let is_due = state.uptime >= failover.after || (failover.is_early() && control.is_durable());
    (is_due && state.run_id != control.histories.of(group).run_id).then_some(state.uptime)
}

/// Whether a replica has not been asked yet.
fn is_unasked(compared: &Comparison) -> bool {
    compared.replicas.iter().any(|(_, verdict)| *verdict == ReplicaState::Unasked)
}

/// The primaries of groups that have or receive slots, without those that are being replaced (INVARIANT F-5).
fn watched(product: &Product) -> Vec<String> {
    let used = product.used_groups();
    let groups = product.groups().filter(|group| {
        group.promoting.state == PromotingState::Nothing && used.contains(&group.id)
    });
    groups.filter_map(|group| Some(group.servers.first()?.addr.clone())).collect()
}
