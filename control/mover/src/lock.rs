//! The owner of a lock that all proxies of a move share while slots change their server.
//!
//! ```text
//! lock:   Lock to all ─► all are locked ─► save the phase `migrating` ─► unlock
//! unlock: Unlock to the others ─► the first one migrates ─► Advance to this proxy
//! revert: Revert to all
//! ```
//!
//! After a restart there may still be orders in flight. The owner then sends neither `Lock` nor `Unlock`
//! again, but asks for the outcome like any participant (`lease.rs`).
//!
//! Bounds: while slots are locked, the owner does not wait for a proxy that hangs (`silence.rs`). A proxy
//! with requests in flight refuses the lock after its `fill_timeout`.
//!
//! The protocol, with its invariants, is in [`routing::slot_lock`].

use std::rc::Rc;

use admin_api::moves::LockForm;
use routing::slot_lock::{ExpireResponse, LockOrder, LockState, RENEW_PAUSE, outcome};
use routing::slot_move::{MoveEvent, MovePhase};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::control::ControlError;
use crate::direction;
use crate::engine::note_error;
use crate::error::StepError;
use crate::forms::migrating_forms;
use crate::silence::unless_silent;
use crate::steps::{Named, has_turned, proxies, with_batch};
use crate::work::Work;

/// A lock and its participants; the first one is this proxy.
struct SharedLock {
    proxies: Vec<Named>,
    lock: LockForm,
}

/// The answers of the participants in their order, and the errors.
struct Answers {
    states: Vec<ExpireResponse>,
    errors: Vec<ControlError>,
}

/// Locks the slots on all proxies.
pub(crate) async fn lock(work: &Work) -> Result<MoveEvent, StepError> {
    if !with_batch(work, |batch| batch.is_lock_owner).unwrap_or_default() {
        return Ok(MoveEvent::NotAllAgreed);
    }
    // These two steps come before the lock, so that no client waits for an unreachable server or a full disk.
    fence(work).await?;
    work.moves.reserve_space().await?;
    take_ownership(work);
    let shared = SharedLock::of(work)?;
    let renewing = net::spawn(renew(shared.proxies.clone(), shared.lock.id.clone()));
    let mut answers = shared.order_all(LockOrder::Lock).await;
    renewing.abort();
    if answers.are_all(LockState::Locked, shared.proxies.len()) {
        // `Unlock` follows when the next phase is saved.
        return Ok(MoveEvent::AllAgreed);
    }
    if answers.errors.is_empty() || !direction::is_refused(work, &answers.errors) {
        answers.note(work, "locked");
    }
    Ok(MoveEvent::NotAllAgreed)
}

/// Unlocks the slots on all proxies: they migrate.
pub(crate) async fn unlock(work: &Work) -> Result<MoveEvent, StepError> {
    debug_assert_eq!(
        work.phase(),
        Some(MovePhase::Migrating),
        "slots are only unlocked in the phase that says that they may migrate"
    );
    // The fence is repeated, because the proxies have sent requests to the old source until they were locked.
    fence(work).await?;
    let shared = SharedLock::of(work)?;
    // INVARIANT K-2.
    let mut answers = if take_ownership(work) {
        shared.unlock().await
    } else {
        let answers = shared.order_all(LockOrder::Expire).await;
        match outcome(&answers.states) {
            Some(LockOrder::Advance) => shared.order_all(LockOrder::Advance).await,
            _ => answers,
        }
    };
    if answers.are_all(LockState::Migrating, shared.proxies.len()) {
        return Ok(MoveEvent::AllAgreed);
    }
    let is_reverted = outcome(&answers.states) == Some(LockOrder::Revert);
    answers.note(work, "migrating");
    Ok(if is_reverted { MoveEvent::LockReverted } else { MoveEvent::NotAllAgreed })
}

/// Restores the previous assignments on all proxies.
pub(crate) async fn revert(work: &Work) -> MoveEvent {
    let Ok(shared) = SharedLock::of(work) else { return MoveEvent::NotAllAgreed };
    let mut answers = shared.order_all(LockOrder::Revert).await;
    if answers.are_all(LockState::Reverted, shared.proxies.len()) {
        return MoveEvent::AllAgreed;
    }
    answers.note(work, "reverted");
    MoveEvent::NotAllAgreed
}

/// Takes the permission for the next step of the lock, and returns whether this process had it.
/// Each new phase grants it once. So an order is never sent twice, and none is sent after a
/// restart, when the earlier one may still be in flight.
fn take_ownership(work: &Work) -> bool {
    with_batch(work, |batch| std::mem::take(&mut batch.is_lock_owner)).unwrap_or_default()
}

/// Before keys move back, waits until the old source has executed all earlier commands. A late `MIGRATE`
/// could otherwise move keys in the wrong direction.
async fn fence(work: &Work) -> Result<(), StepError> {
    if has_turned(work) {
        work.transfer().fence_target().await?;
    }
    Ok(())
}

/// Renews the lease at all proxies until the task is aborted.
async fn renew(proxies: Vec<Named>, id: String) {
    let mut renewals = JoinSet::new();
    loop {
        sleep(RENEW_PAUSE).await;
        // BOUND: one renewal per proxy. A slow one is replaced by the next.
        renewals.abort_all();
        for (_, proxy) in &proxies {
            let proxy = Rc::clone(proxy);
            let id = id.clone();
            renewals.spawn_local(async move { proxy.renew_lock(id).await });
        }
        // Removes the ended tasks, so that the set does not grow.
        while renewals.try_join_next().is_some() {}
    }
}

impl SharedLock {
    fn of(work: &Work) -> Result<Self, StepError> {
        let record = work.run.record.borrow();
        let batch = record.batches.get(work.index).ok_or(StepError::NoBatch)?;
        let deps = &work.moves.deps;
        let id = format!("{}-{}-{}", record.key(&deps.name), work.index, batch.attempt);
        let participants = std::iter::once(deps.fleet.own_addr());
        let participants = participants.chain(record.request.proxies.iter().cloned()).collect();
        let sequence = work.moves.peers.borrow().sequence() + 1;
        let slots = migrating_forms(&record, batch);
        let copied_from = batch.is_copy.then(|| batch.source.to_string());
        let lock = LockForm { id, participants, own_index: 0, sequence, slots, copied_from };
        Ok(Self { proxies: proxies(&work.moves, &record.request.proxies), lock })
    }

    /// Sends an order to one proxy.
    fn order(
        &self,
        index: usize,
        order: LockOrder,
    ) -> impl Future<Output = (usize, Result<LockState, ControlError>)> + use<> {
        let proxy = self.proxies.get(index).map(|(_, proxy)| Rc::clone(proxy));
        let lock = LockForm { own_index: index, ..self.lock.clone() };
        async move {
            let Some(proxy) = proxy else {
                return (index, Err(ControlError::Refused("no such proxy".to_owned())));
            };
            let changed = proxy.change_lock(order, lock);
            let state = match order {
                LockOrder::Lock => unless_silent(&*proxy, changed).await,
                _ => changed.await,
            };
            (
                index,
                state.map_err(|error| match error {
                    ControlError::Refused(text) => {
                        ControlError::Refused(format!("{}: {text}", proxy.name()))
                    }
                    ControlError::Failed(text) => {
                        ControlError::Failed(format!("{}: {text}", proxy.name()))
                    }
                }),
            )
        }
    }

    async fn order_all(&self, order: LockOrder) -> Answers {
        let mut orders = JoinSet::new();
        for index in 0..self.proxies.len() {
            orders.spawn_local(self.order(index, order));
        }
        let mut answers = Answers::none(self.proxies.len());
        while let Some(answer) = orders.join_next().await {
            answers.add(answer);
        }
        answers
    }

    /// Sends `Unlock` to the other proxies, and `Advance` to this one as soon as one of them
    /// migrates. If this proxy is the only participant, it gets `Unlock` itself.
    async fn unlock(&self) -> Answers {
        let mut orders = JoinSet::new();
        // INVARIANT K-3: this proxy migrates after another one, unless it is the only participant.
        let is_alone = self.proxies.len() == 1;
        for index in usize::from(!is_alone)..self.proxies.len() {
            orders.spawn_local(self.order(index, LockOrder::Unlock));
        }
        let mut answers = Answers::none(self.proxies.len());
        let mut may_advance = !is_alone;
        while let Some(answer) = orders.join_next().await {
            let is_migrating = matches!(answer, Ok((_, Ok(LockState::Migrating))));
            if is_migrating && std::mem::take(&mut may_advance) {
                orders.spawn_local(self.order(0, LockOrder::Advance));
            }
            answers.add(answer);
        }
        answers
    }
}

impl Answers {
    fn none(count: usize) -> Self {
        Self { states: vec![ExpireResponse::Missing; count], errors: Vec::new() }
    }

    fn add(
        &mut self,
        answer: Result<(usize, Result<LockState, ControlError>), tokio::task::JoinError>,
    ) {
        match answer {
            Ok((index, Ok(state))) => {
                if let Some(place) = self.states.get_mut(index) {
                    *place = ExpireResponse::State(state);
                }
            }
            Ok((_, Err(error))) => self.errors.push(error),
            Err(error) => self.errors.push(ControlError::Failed(error.to_string())),
        }
    }

    fn are_all(&self, state: LockState, count: usize) -> bool {
        self.states.len() == count
            && self.states.iter().all(|one| *one == ExpireResponse::State(state))
    }

    /// Records why not all participants have reached a state.
    fn note(&mut self, work: &Work, wanted: &str) {
        if self.errors.is_empty() {
            let text = format!("the lock of the slots has expired before all were {wanted}");
            self.errors.push(ControlError::Refused(text));
        }
        let texts = Vec::from_iter(self.errors.iter().map(ToString::to_string));
        note_error(&work.moves, &work.run, work.index, &texts.join("; "));
    }
}
