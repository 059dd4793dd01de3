//! A participant of a shared lock: what happens when the owner stops renewing the lease.
//!
//! When the lease has expired, this proxy asks the other participants and applies the outcome (K-5
//! of [`routing::slot_lock`]). It asks again until enough of them answer.
//!
//! Bounds: one lock per slot; [`QUESTION_TIMEOUT`] per answer; one round of questions per
//! [`ASK_PAUSE`].

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::SlotForm;
use admin_api::moves::LockForm;
use routing::slot_lock::{ExpireResponse, LEASE, LockOrder, LockState, outcome};
use routing::{KeySpace, SlotAssignment, SlotId, SlotLock, SlotTable};
use slog::{Logger, info, warn};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::control::{ControlError, Fleet};

/// Time limit for the answer of another participant.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before the participants are asked again.
const ASK_PAUSE: Duration = Duration::from_millis(500);

/// Why a lock whose lease has expired has no outcome yet.
#[derive(Debug, thiserror::Error)]
enum SettleError {
    /// This proxy could not change its own lock.
    #[error(transparent)]
    Own(#[from] ControlError),
    /// The answers do not decide the outcome. Has the errors of the other participants.
    #[error("{}", .0.join("; "))]
    Undecided(Vec<String>),
}

/// The shared locks in which this proxy takes part. It settles those whose owner stops renewing
/// the lease.
pub(crate) struct Leases {
    fleet: Rc<dyn Fleet>,
    /// The most open locks: one for each slot.
    locks_max: usize,
    log: Logger,
    /// The watched locks, by their id.
    watched: RefCell<BTreeMap<String, Watched>>,
}

/// An open lock.
struct Watched {
    /// When the lease of the lock expires.
    end: Instant,
    /// Participants that an operator has declared lost.
    lost: Vec<String>,
}

impl Leases {
    pub(crate) fn new(fleet: Rc<dyn Fleet>, key_space: KeySpace, log: Logger) -> Rc<Self> {
        let locks_max = usize::from(key_space.slot_count());
        Rc::new(Self { fleet, locks_max, log, watched: RefCell::default() })
    }

    /// Starts the lease of a lock. Returns false if too many locks are open.
    pub(crate) fn watch(self: &Rc<Self>, lock: LockForm) -> bool {
        let mut watched = self.watched.borrow_mut();
        if watched.len() >= self.locks_max && !watched.contains_key(&lock.id) {
            return false;
        }
        let new = Watched { end: Instant::now() + LEASE, lost: Vec::new() };
        if watched.insert(lock.id.clone(), new).is_none() {
            net::spawn(Rc::clone(self).keep_watch(lock));
        }
        true
    }

    /// Ends the lease of a lock whose outcome is known.
    pub(crate) fn end(&self, id: &str) {
        self.watched.borrow_mut().remove(id);
    }

    /// Renews the lease of a lock.
    pub(crate) fn renew(&self, id: &str) {
        if let Some(watched) = self.watched.borrow_mut().get_mut(id) {
            watched.end = Instant::now() + LEASE;
        }
    }

    /// Stops waiting for a lost proxy.
    pub(crate) fn forget_proxy(&self, addr: &str) {
        for watched in self.watched.borrow_mut().values_mut() {
            watched.lost.push(addr.to_owned());
        }
    }

    async fn keep_watch(self: Rc<Self>, lock: LockForm) {
        // A defect that the simulation must find.
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::EndlessLease) {
            return;
        }
        loop {
            let end = self.watched.borrow().get(&lock.id).map(|watched| watched.end);
            match end {
                Some(end) if end > Instant::now() => sleep_until(end).await,
                Some(_) => break,
                None => return,
            }
        }
        let mut last_logged_error = String::new();
        loop {
            match self.settle(&lock).await.map_err(|error| error.to_string()) {
                Ok(_) => break,
                Err(error) if error == last_logged_error => {}
                Err(error) => {
                    warn!(self.log, "slots stay locked until their proxies agree, retrying";
                        "lock" => &lock.id, "error" => &error);
                    last_logged_error = error;
                }
            }
            sleep(ASK_PAUSE).await;
        }
        self.end(&lock.id);
    }

    /// Finds the outcome of a lock and applies it.
    async fn settle(&self, lock: &LockForm) -> Result<LockState, SettleError> {
        let own = self.fleet.own();
        // INVARIANT K-4: the state of this proxy counts as an answer, so it is saved before the
        // others are asked.
        let state = own.change_lock(LockOrder::Expire, lock.clone()).await?;
        if !state.holds_requests() {
            return Ok(state);
        }
        let (answers, errors) = self.ask_others(lock, state).await;
        let Some(order) = outcome(&answers) else { return Err(SettleError::Undecided(errors)) };
        info!(self.log, "the lease of a lock has expired, the proxies have agreed on the outcome";
            "lock" => &lock.id, "outcome" => order.name());
        Ok(own.change_lock(order, lock.clone()).await?)
    }

    /// The answers of all participants in their order, and the errors.
    async fn ask_others(
        &self,
        lock: &LockForm,
        own: LockState,
    ) -> (Vec<ExpireResponse>, Vec<String>) {
        let mut answers = vec![ExpireResponse::Missing; lock.participants.len()];
        let lost = self.watched.borrow().get(&lock.id).map(|watched| watched.lost.clone());
        let lost = lost.unwrap_or_default();
        let mut questions = JoinSet::new();
        for ((index, addr), answer) in lock.participants.iter().enumerate().zip(&mut answers) {
            if index == lock.own_index {
                *answer = ExpireResponse::State(own);
            } else if lost.contains(addr) {
                *answer = ExpireResponse::Gone;
            } else {
                let proxy = self.fleet.proxy(addr);
                let lock = lock.clone();
                questions.spawn_local(async move {
                    let lock = LockForm { own_index: index, ..lock };
                    let asked = proxy.change_lock(LockOrder::Expire, lock);
                    let state = timeout(QUESTION_TIMEOUT, asked).await;
                    let late = |_| format!("no answer within {QUESTION_TIMEOUT:?}");
                    let state = state.map_err(late).and_then(|state| state.map_err(text));
                    (index, state.map_err(|error| format!("{}: {error}", proxy.name())))
                });
            }
        }
        let mut errors = Vec::new();
        while let Some(answer) = questions.join_next().await {
            match answer {
                Ok((index, Ok(state))) => {
                    if let Some(place) = answers.get_mut(index) {
                        *place = ExpireResponse::State(state);
                    }
                }
                Ok((_, Err(error))) => errors.push(error),
                Err(error) => errors.push(error.to_string()),
            }
        }
        // Sorted, so that equal errors are logged once.
        errors.sort_unstable();
        (answers, errors)
    }
}

/// The open locks of a table.
pub(crate) fn open_locks(table: &SlotTable) -> Vec<LockForm> {
    let of_lock = |lock: &SlotLock| {
        let unlocked = |(slot, _): &(SlotId, SlotAssignment)| SlotForm {
            locked: false,
            ..SlotForm::new(*slot, table.assignment(*slot))
        };
        // Slots that are copied switch without migrating. So a locked slot that does not migrate
        // belongs to a copy, whose source is its primary from before the lock.
        let copied =
            lock.before.first().filter(|(slot, _)| !table.assignment(*slot).is_migrating());
        LockForm {
            copied_from: copied
                .and_then(|(_, before)| before.primary.as_ref())
                .map(ToString::to_string),
            id: lock.id.clone(),
            participants: lock.participants.clone(),
            own_index: lock.own_index,
            sequence: lock.sequence,
            slots: lock.before.iter().map(unlocked).collect(),
        }
    };
    table.locks().iter().filter(|lock| lock.is_open()).map(of_lock).collect()
}

#[expect(clippy::needless_pass_by_value, reason = "the signature is that of `map_err`")]
fn text(error: ControlError) -> String {
    error.to_string()
}
