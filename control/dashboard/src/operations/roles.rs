//! The loop that keeps each group as the product describes it.
//!
//! ```text
//! answers of servers ──► compare ─┬─► park, and delay the snapshot of the primary
//!                                 └─► ask again ──► compare ──► store the lineage ──► other steps
//! ```
//!
//! `product/failover.rs` decides; this file only executes. `roles/requests.rs` has the orders of operators.
//!
//! Bounds: one task for each group, and one for each replica that is parked or snapshot that is delayed; besides that, a server gets
//! at most one role per [`RETRY_DELAY`].

pub(crate) mod min_replicas;
mod requests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use coordinator::codis3::{PromotingState, SyncState};
use slog::{info, warn};
use tokio::time::{Instant, sleep, timeout};

pub(crate) use self::requests::{check_replica, promote, release, request, synchronize};
use crate::clients::servers::NewRole;
use crate::control::{Control, histories, losses};
use crate::error::Result;
use crate::operations::failover::Failover;
use crate::product::{Cause, Comparison, PARKED, Product, RoleStep, ServerState};

/// Answers that arrive within this time are compared together.
const MERGE_TIME: Duration = Duration::from_millis(20);

/// How often the groups are compared without a new answer.
const IDLE_PERIOD: Duration = Duration::from_secs(1);

/// The time between two changes of a server's role.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The time that a replica usually needs to connect.
const CONNECT_TIME: Duration = Duration::from_millis(100);

/// The last change of a server's role.
#[derive(Clone, Debug)]
pub(crate) struct RoleAttempt {
    /// When the role was last changed. `None`: the server has only been parked, after which it may follow a
    /// new primary at once.
    at: Option<Instant>,
    /// When the server has first got this role. The role is set repeatedly while the server has no connection
    /// to its primary.
    pub(crate) first_at: Instant,
    /// Why the change has failed.
    pub(crate) error: Option<String>,
    /// Why the server has not saved its role.
    pub(crate) unsaved: Option<String>,
}

impl RoleAttempt {
    fn is_recent(&self) -> bool {
        self.at.is_some_and(|at| at.elapsed() < RETRY_DELAY)
    }
}

/// Repairs the roles of servers.
pub(crate) struct Roles {
    control: Rc<Control>,
    failover: Rc<Failover>,
    /// The groups that have a task.
    busy: RefCell<BTreeSet<u16>>,
    /// The replicas that are being parked.
    parking: RefCell<BTreeSet<String>>,
    /// The primaries that have just disconnected their replicas.
    delaying: RefCell<BTreeSet<String>>,
    /// The last change of each server's role, by its address.
    attempts: RefCell<BTreeMap<String, RoleAttempt>>,
}

impl Roles {
    pub(crate) fn new(control: Rc<Control>, failover: Rc<Failover>) -> Self {
        Self {
            control,
            failover,
            busy: Default::default(),
            parking: Default::default(),
            delaying: Default::default(),
            attempts: Default::default(),
        }
    }

    /// The last change of a server's role.
    pub(crate) fn attempt(&self, addr: &str) -> Option<RoleAttempt> {
        self.attempts.borrow().get(addr).cloned()
    }

    /// Compares the groups and repairs their roles, until the task is aborted.
    pub(crate) async fn run(self: Rc<Self>) {
        let control = &self.control;
        loop {
            let changed = control.changed.notified();
            let answered = control.servers.answered.notified();
            let begun = Instant::now();
            if control.may_act() {
                self.start_tasks();
            }
            // The pause is eight times as long as the comparison took. So with hundreds of groups,
            // the other tasks still get most of the time.
            let pause = (begun.elapsed() * 8).clamp(MERGE_TIME, IDLE_PERIOD / 2);
            let woken = async {
                tokio::select! {
                    biased;
                    () = changed => {}
                    () = answered => {}
                }
            };
            let _ = timeout(IDLE_PERIOD, woken).await;
            sleep(pause).await;
        }
    }

    fn start_tasks(self: &Rc<Self>) {
        let control = &self.control;
        let all = self.failover.compare(None);
        self.attempts.borrow_mut().retain(|addr, _| control.servers.last().contains_key(addr));
        let removed = control.histories.groups().into_iter().filter(|id| !all.contains_key(id));
        let needs_task = |(id, compared): &(&u16, &Comparison)| {
            self.failover.advise(**id, compared);
            self.park(**id, compared);
            self.delay_snapshot(compared);
            compared.lineage != control.histories.of(**id)
                || compared.steps.iter().any(|step| self.is_due(**id, compared, step))
        };
        for id in all.iter().filter(needs_task).map(|(id, _)| *id).chain(removed) {
            if self.busy.borrow_mut().insert(id) {
                let roles = Rc::clone(self);
                control.spawn(async move {
                    if let Err(error) = roles.reconcile(id).await {
                        warn!(
                            roles.control.log, "cannot store the state of a group";
                            "group" => id, "error" => %error
                        );
                        sleep(RETRY_DELAY).await;
                    }
                    roles.busy.borrow_mut().remove(&id);
                });
            }
        }
    }

    /// Parks replicas at once, because a restarted primary sends its snapshot after some seconds. The task of the group may
    /// wait for the coordinator meanwhile.
    fn park(self: &Rc<Self>, id: u16, compared: &Comparison) {
        for step in &compared.steps {
            let RoleStep::Park(addr) = step else { continue };
            let has_failed =
                self.attempt(addr).is_some_and(|last| last.error.is_some() && last.is_recent());
            if has_failed || !self.parking.borrow_mut().insert(addr.clone()) {
                continue;
            }
            // Parking during a failover gets no event of its own, because that of the failover is
            // enough.
            let is_noted = !compared.steps.iter().any(|step| matches!(step, RoleStep::TakeOver(_)));
            let roles = Rc::clone(self);
            let addr = addr.clone();
            self.control.spawn(async move {
                let action = roles.change(id, &addr, NewRole::Parked).await;
                roles.parking.borrow_mut().remove(&addr);
                note(&roles.control, id, if is_noted { action } else { None });
            });
        }
    }

    /// Keeps the primary from overwriting a replica that is slow to be parked, or does not answer.
    fn delay_snapshot(self: &Rc<Self>, compared: &Comparison) {
        let Some(addr) = &compared.harmful_sender else { return };
        if !self.delaying.borrow_mut().insert(addr.clone()) {
            return;
        }
        let roles = Rc::clone(self);
        let addr = addr.clone();
        self.control.spawn(async move {
            if let Err(error) = roles.control.servers.disconnect_replicas(&addr).await {
                warn!(
                    roles.control.log, "cannot delay the snapshot of a primary";
                    "server" => &addr, "error" => %error
                );
            }
            sleep(RETRY_DELAY).await;
            roles.delaying.borrow_mut().remove(&addr);
        });
    }

    fn is_due(&self, id: u16, compared: &Comparison, step: &RoleStep) -> bool {
        let addr = match step {
            RoleStep::Park(_) => return false,
            RoleStep::Follow(permit) => permit.addr(),
            RoleStep::Refill(addr) => addr,
            RoleStep::Lead => &compared.lineage.primary,
            RoleStep::Mark(..) => return true,
            RoleStep::TakeOver(_) | RoleStep::Adopt(_) => return self.failover.is_due(id),
        };
        self.attempt(addr).is_none_or(|last| !last.is_recent())
    }

    /// Takes the steps of a group.
    async fn reconcile(&self, id: u16) -> Result<()> {
        let control = &self.control;
        let due = || {
            let Some(compared) = self.failover.compare(Some(id)).remove(&id) else {
                return Vec::new();
            };
            if !control.may_act() {
                return Vec::new();
            }
            let steps = compared.steps.iter().filter(|step| self.is_due(id, &compared, step));
            steps.cloned().collect::<Vec<_>>()
        };
        histories::refresh(control, id).await;
        if !control.may_act() {
            return Ok(());
        }
        // ORDER: the lineage is stored before any step relies on it. The empty edit stores just
        // what the last answers show.
        histories::update(control, id, |_| {}).await?;
        losses::correct(control, id).await?;
        let steps = due();
        for step in &steps {
            // Each step takes time, in which the group can change. So the group is compared again
            // before each one.
            if due().contains(step) {
                self.take(id, step).await?;
            }
        }
        if steps.iter().any(|step| matches!(step, RoleStep::Follow(_))) {
            sleep(CONNECT_TIME).await;
            histories::refresh(control, id).await;
        }
        Ok(())
    }

    async fn take(&self, id: u16, step: &RoleStep) -> Result<()> {
        let control = &self.control;
        let primary = control.primary(id).unwrap_or_default();
        match step {
            // `park` takes this step at once, outside the task of the group.
            RoleStep::Park(_) => {}
            RoleStep::Follow(permit) => {
                let role = NewRole::Replica(&primary, permit);
                note(control, id, self.change(id, permit.addr(), role).await);
            }
            RoleStep::Refill(addr) => {
                requests::refill(control, addr).await?;
                note(
                    control,
                    id,
                    Some(format!(
                        "{addr} gets a full synchronization, because it may have refused \
                         commands before its restart"
                    )),
                );
            }
            RoleStep::Lead => {
                note(control, id, self.change(id, &primary, NewRole::Primary).await);
                // Proxies may use the primary now, so the task that sends them the expected run ids
                // is woken.
                control.changed.notify_waiters();
            }
            RoleStep::Mark(addr, state) => return mark(control, id, addr, *state).await,
            RoleStep::TakeOver(addr) => self.failover.replace(id, addr, Cause::Dead),
            RoleStep::Adopt(addr) => self.failover.replace(id, addr, Cause::Swapped),
        }
        Ok(())
    }

    /// Gives a server a role, unless it or its group has changed since the comparison. Returns the text for the event log.
    async fn change(&self, id: u16, addr: &str, role: NewRole<'_>) -> Option<String> {
        let control = &self.control;
        let seen = control.servers.last_state(addr)?;
        let group = || control.read(|product| product.group(id).cloned()).unwrap_or_default();
        let before = group();
        let is_expected = |state: &ServerState| {
            let now = group();
            let is_idle = role == NewRole::Parked || now.promoting.state == PromotingState::Nothing;
            let is_same_group = now
                .servers
                .iter()
                .map(|one| &one.addr)
                .eq(before.servers.iter().map(|one| &one.addr));
            let is_same = (&state.run_id, &state.history) == (&seen.run_id, &seen.history);
            is_idle
                && is_same_group
                && is_same
                && state.link.is_some() == seen.link.is_some()
                && control.may_act()
        };
        let is_repetition = matches!(role, NewRole::Replica(primary, _) if seen.follows(primary));
        let changed = control.servers.set_role(addr, role, is_expected).await;
        let error = changed.as_ref().err().map(ToString::to_string);
        let unsaved = changed.ok().flatten();
        let at = if role == NewRole::Parked && error.is_none() {
            self.attempt(addr).and_then(|last| last.at)
        } else {
            Some(Instant::now())
        };
        let first_at = match self.attempt(addr) {
            Some(last) if is_repetition => last.first_at,
            _ => Instant::now(),
        };
        let attempt = RoleAttempt { at, first_at, error: error.clone(), unsaved };
        let last = self.attempts.borrow_mut().insert(addr.to_owned(), attempt);
        if let Some(error) = error {
            if last.is_none_or(|last| last.error.as_ref() != Some(&error)) {
                warn!(
                    control.log,
                    "cannot set the role of a server, trying again";
                    "server" => addr,
                    "error" => error
                );
            }
            return None;
        }
        let is_requested = before
            .servers
            .iter()
            .any(|one| one.addr == addr && one.action.state == SyncState::Pending);
        let action = match role {
            NewRole::Replica(primary, _) if seen.follows(primary) => return None,
            NewRole::Replica(primary, _) => format!("{addr} follows the primary {primary}"),
            NewRole::Primary if seen.follows(PARKED) => {
                format!("{addr} was parked, and serves now")
            }
            NewRole::Primary => format!("{addr} was a replica, and is the primary again"),
            NewRole::Parked => {
                format!("{addr} has stopped replicating, to keep its {} keys safe", seen.keys)
            }
        };
        info!(control.log, "a server has its role"; "server" => addr, "result" => &action);
        (role == NewRole::Parked || !is_requested).then_some(action)
    }
}

/// Adds an event. The next step must not wait for the coordinator.
fn note(control: &Rc<Control>, id: u16, action: Option<String>) {
    if let Some(action) = action {
        let term = Rc::clone(control);
        control.spawn(async move { term.report(format!("group {id}: {action}")).await });
    }
}

/// Stores whether a server has the data of its primary, and updates the proxies if it serves reads.
async fn mark(control: &Rc<Control>, id: u16, addr: &str, state: SyncState) -> Result<()> {
    let sync_state = |product: &Product| {
        product
            .group(id)?
            .servers
            .iter()
            .find(|server| server.addr == addr)
            .map(|server| server.action.state)
    };
    let primary = control.primary(id);
    let state_before = control.read(sync_state);
    let marked = |product: &Product| {
        let is_idle =
            product.group(id).is_some_and(|group| group.promoting.state == PromotingState::Nothing);
        let is_same = is_idle && product.primary(id) == primary.as_deref();
        // An operator may just have requested the synchronization of the server. The mark must not
        // overwrite that, so it is only stored if the state is unchanged.
        let change = product.set_sync_state(addr, state)?;
        (is_same && sync_state(product) == state_before).then_some(change)
    };
    control.change_if(marked).await?;
    if control.read(|product| product.serves_reads(addr)) {
        // The update has a task of its own, because a proxy that does not answer must not delay the
        // repair of the group.
        let term = Rc::clone(control);
        control.spawn(async move {
            if let Err(error) = term.fill_group(id).await {
                warn!(
                    term.log, "a proxy does not know yet which replicas serve reads";
                    "group" => id, "error" => %error
                );
            }
        });
    }
    Ok(())
}
