//! The steps of a batch. Each one can be repeated, also by another leader.
//!
//! | state     | step                                                        |
//! |-----------|-------------------------------------------------------------|
//! | pending   | the slots are copied (`copy.rs`), or both servers are checked |
//! | preparing | all proxies lock the slots                                  |
//! | prepared  | all proxies unlock them: requests move their keys first     |
//! | migrating | all other keys move; then the source is searched again      |
//! | finished  | all proxies forget the source                               |

use std::rc::Rc;
use std::time::Duration;

use admin_api::moves::{LARGE_KEYS_ADVICE, MoveOptions};
use coordinator::codis3::ActionState;
use slog::{info, warn};
use tokio::time::timeout;
use transfer::{KeyTransfer, Remaining, TransferError, TransferObserver, Transferred};

use super::checks::{estimate_keys, prepare};
use super::copy::Copied;
use super::running::Running;
use super::{Migrations, SEARCH_PERIOD, of_server, slot_set, source_users, turns};
use crate::control::primaries::CheckedPrimaries;
use crate::control::{Control, strict};
use crate::error::{DashboardError, Result};
use crate::product::copies::can_begin;
use crate::product::{Batch, batch_with_source_user};

/// The timeout for a server before its slots are locked.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

impl Migrations {
    /// Takes the next step of a batch. Returns the batch in its next state, or `None` if it has ended.
    pub(super) async fn step(&self, batch: &Batch, running: &Rc<Running>) -> Result<Option<Batch>> {
        let control = &self.control;
        if running.waits_for_promotion() {
            let _ = timeout(SEARCH_PERIOD, control.changed.notified()).await;
            return Ok(Some(batch.clone()));
        }
        let next = |state| Some(Batch { state, ..batch.clone() });
        let is_cancelled = running.is_cancelled.get();
        match batch.state {
            ActionState::Nothing => Ok(None),
            ActionState::Pending | ActionState::Preparing if is_cancelled => {
                control.change(|product| Ok(batch.cancelled(product))).await?;
                update_proxies(control, batch).await;
                Ok(None)
            }
            ActionState::Pending => self.start(batch, running).await,
            ActionState::Preparing => {
                self.check_servers(&[batch.source, batch.target]).await?;
                // INVARIANT D-3. `lock` only stores `Prepared` after all proxies have locked the
                // slots, so none serves a slot from the source while another one uses the target.
                let (new, old) = control.read(|product| {
                    let new = batch.with_state(product, ActionState::Prepared);
                    (new, batch.with_state(product, ActionState::Preparing))
                });
                control.lock(&batch.slots, &new, &old, None).await?;
                Ok(next(ActionState::Prepared))
            }
            ActionState::Prepared => {
                // After a cancellation, the target is the old source, and may not have executed all
                // commands that move keys away. The fence waits for them while the slots are still
                // locked.
                let context = control.context_between(batch.source, batch.target);
                if batch.source != 0
                    && let Some(target) = control.primary_addr(batch.target)
                    && let Err(error) = transfer::fence(&target, &context).await.map_err(of_server)
                {
                    return self.give_back(batch, error).await.map(Some);
                }
                control
                    .change(|product| Ok(batch.with_state(product, ActionState::Migrating)))
                    .await?;
                update_proxies(control, batch).await;
                Ok(next(ActionState::Migrating))
            }
            ActionState::Migrating => {
                self.check_servers(&[batch.source, batch.target]).await?;
                // After a crash, some proxies may still have locked the slots, so all get the
                // current state again.
                control.fill(&batch.slots).await?;
                match batch.source {
                    0 => store_finished(control, batch, running).await,
                    _ => self.move_keys(batch, running).await,
                }
            }
            ActionState::Finished => {
                self.finish(batch, running).await?;
                Ok(None)
            }
        }
    }

    /// Copies a pending batch, or prepares it for moving keys one by one. Slots that still wait afterwards are chosen again.
    async fn start(&self, batch: &Batch, running: &Rc<Running>) -> Result<Option<Batch>> {
        let control = &self.control;
        if !control.read(|product| can_begin(product, batch)) {
            return Ok(None);
        }
        let primaries = control.check_primaries([batch.source, batch.target]).await?;
        control.check_no_other_copy(batch.target).await?;
        let transfer = self.transfer(&primaries, batch, running);
        // INVARIANT D-11. The leftovers of an earlier copy are deleted first. Once the target has
        // live keys of these slots, their deletion would remove those, too.
        self.delete_leftovers(batch.target, Some(batch.source)).await?;
        if transfer
            .as_ref()
            .is_some_and(|transfer| super::options::may_copy(control, &transfer.request().options))
        {
            match Box::pin(self.copy(batch, running)).await? {
                Copied::No => {}
                Copied::Ended => return Ok(None),
                Copied::Failed => return Ok(Some(batch.clone())),
            }
        }
        if let Some(transfer) = &transfer {
            strict::check_target(control, batch.target)?;
            self.handle_stray_keys(transfer, running).await?;
            self.find_blocking_keys(transfer, running).await;
        }
        self.user_deletions.cancel((batch.source, batch.target)).await;
        let method = prepare(control, batch, transfer).await?;
        let begun = control.change(|product| Ok(batch.begun(product, method))).await?;
        if begun.is_empty() && method.has_source_user {
            self.user_deletions.delete(control, (batch.source, batch.target)).await;
        }
        let next = Batch { state: ActionState::Preparing, ..batch.clone() };
        Ok(if begun.is_empty() { None } else { Some(next) })
    }

    /// All keys have arrived: the slots belong to the target.
    async fn finish(&self, batch: &Batch, running: &Running) -> Result<()> {
        let control = &self.control;
        self.check_servers(&[batch.target]).await?;
        control.fill(&batch.slots).await?;
        // ORDER: the user is deleted first. The next change removes the action that records it, so
        // no other leader would know of the user afterwards.
        if let Some(ends) = control.read(|product| batch_with_source_user(product, batch.target)) {
            self.user_deletions.delete(control, ends).await;
        }
        control.change(|product| Ok(batch.arrived(product))).await?;
        self.add_arrival(batch);
        // This update also names the replicas of the target.
        update_proxies(control, batch).await;
        info!(
            control.log,
            "slots have migrated";
            "slots" => %slot_set(&batch.slots),
            "source" => batch.source,
            "target" => batch.target,
            "keys" => running.progress.borrow().keys
        );
        Ok(())
    }

    /// Checks that the primaries of groups answer. Otherwise, proxies wait for them during an update of the
    /// slots, and no other update is possible, such as one for a failover.
    pub(super) async fn check_servers(&self, groups: &[u16]) -> Result<()> {
        let addrs = Vec::from_iter(groups.iter().filter_map(|group| self.control.primary(*group)));
        let silent = self.control.servers.silent(&addrs, CHECK_TIMEOUT).await;
        match silent.into_iter().next() {
            Some((addr, error)) => Err(of_server(format!("{addr}: {error}"))),
            None => Ok(()),
        }
    }

    /// Lets the source serve locked slots again, because the target does not answer. No proxy has used the
    /// target yet.
    async fn give_back(&self, batch: &Batch, error: DashboardError) -> Result<Batch> {
        debug_assert_eq!(
            batch.state,
            ActionState::Prepared,
            "the source may only serve again while no proxy has used the target (D-3)"
        );
        let control = &self.control;
        // Without `keeps_target`, as after a cancelled migration, both servers may have keys. The
        // source alone could not serve the slots then.
        if !control.read(|product| batch.keeps_target(product)) {
            return Err(error);
        }
        let state = ActionState::Preparing;
        control.change(|product| Ok(batch.with_state(product, state))).await?;
        warn!(control.log, "the source serves slots again, because their target does not answer";
            "slots" => %slot_set(&batch.slots), "target" => batch.target, "error" => %error);
        update_proxies(control, batch).await;
        Ok(Batch { state, ..batch.clone() })
    }

    async fn move_keys(&self, batch: &Batch, running: &Rc<Running>) -> Result<Option<Batch>> {
        let control = &self.control;
        let groups = [batch.source, batch.target];
        let addrs = groups.map(|group| control.primary(group));
        // The step begins again with the new primary.
        let must_restart =
            || running.waits_for_promotion() || groups.map(|group| control.primary(group)) != addrs;
        running.progress.borrow_mut().keys_total = estimate_keys(control, batch).await;
        loop {
            // The user is admitted in each round, also during a pause, because a target loses it
            // when it restarts.
            let admitted = source_users::admit(control, batch.target).await;
            let is_cancelled = running.is_cancelled.get();
            if must_restart() {
                return Ok(Some(batch.clone()));
            }
            if running.is_paused.get() && !is_cancelled {
                let _ = timeout(SEARCH_PERIOD, control.changed.notified()).await;
                continue;
            }
            if is_cancelled {
                self.check_servers(&groups).await?;
            }
            let primaries = control.check_primaries(groups).await?;
            // A cancellation waits, too: it would only return the keys that the primary has.
            control.check_no_other_copy(batch.target).await?;
            running.has_new_rates.set(false);
            let transfer = self.transfer(&primaries, batch, running);
            let transfer = transfer.ok_or_else(|| of_server("the slots are offline"))?;
            let must_turn =
                is_cancelled && turns::check_cancellation(control, batch, &transfer, running).await;
            // ORDER: this check comes after the requests above, because a promotion can begin during them.
            if must_restart() || (is_cancelled && !must_turn) {
                continue;
            }
            if must_turn {
                return turns::turn(control, batch, running).await.map(Some);
            }
            let transfer = with_admission(control, transfer, admitted)?;
            let left = tokio::select! {
                biased;
                left = self.move_and_check(&transfer, running) => left,
                // A replaced primary ends the transfer at once. Otherwise a server that hangs would
                // delay the batch until its request times out.
                () = primaries.replaced() => continue,
            };
            match left {
                Ok(Remaining::OnlySkipped(slots)) => return Err(large_keys_error(&slots)),
                Ok(Remaining::Nothing) if !must_restart() => primaries.confirm().await?,
                Ok(_) => continue,
                Err(error) => {
                    return turns::after_failure(
                        control,
                        batch,
                        (&primaries, &transfer),
                        running,
                        error,
                    )
                    .await
                    .map(Some);
                }
            }
            // If the source gets another primary, that one may still have keys which the old one
            // has sent. So the batch only finishes without a promotion, and is searched again
            // otherwise.
            if !running.is_cancelled.get() && !must_restart() {
                return store_finished(control, batch, running).await;
            }
        }
    }

    /// The transfer of a batch; `None`: there are no keys.
    pub(super) fn transfer(
        &self,
        primaries: &CheckedPrimaries<'_>,
        batch: &Batch,
        running: &Rc<Running>,
    ) -> Option<KeyTransfer> {
        let allow_eviction = self.control.read(|product| batch.allows_eviction(product));
        let options = MoveOptions { allow_eviction, ..self.options_of(&batch.slots) };
        let has_user =
            self.control.read(|product| batch_with_source_user(product, batch.target)).is_some();
        let transfer =
            primaries.transfer(batch, options, Rc::clone(running) as Rc<dyn TransferObserver>)?;
        Some(transfer.with_source_user(has_user).with_notes(Rc::clone(&running.notes)))
    }

    /// Moves the keys, and returns what the source still has.
    async fn move_and_check(
        &self,
        transfer: &KeyTransfer,
        running: &Running,
    ) -> Result<Remaining, TransferError> {
        self.find_blocking_keys(transfer, running).await;
        let left = match transfer.move_keys().await? {
            Transferred::Interrupted => Remaining::Interrupted,
            Transferred::Finished => transfer.check_source().await?,
        };
        // INVARIANT D-8. A replica of the source that still had the keys would bring them back in a
        // failover, so the batch waits until it has deleted them.
        if left == Remaining::Nothing && !transfer.confirm_deletions().await? {
            return Ok(Remaining::Interrupted);
        }
        Ok(left)
    }
}

/// The transfer without a source user, if its target has refused that.
fn with_admission(
    control: &Control,
    transfer: KeyTransfer,
    admitted: Result<(), TransferError>,
) -> Result<KeyTransfer> {
    let Err(TransferError::Unfit { text }) = admitted else {
        return admitted.map(|()| transfer).map_err(of_server);
    };
    warn!(control.log, "keys migrate without a user for their source"; "error" => text);
    Ok(transfer.with_source_user(false))
}

/// Stores that the source of a batch has no more keys.
async fn store_finished(
    control: &Control,
    batch: &Batch,
    running: &Running,
) -> Result<Option<Batch>> {
    debug_assert_eq!(
        batch.state,
        ActionState::Migrating,
        "only a batch whose keys were moved may make the proxies forget its source"
    );
    running.is_final.set(true);
    control.change(|product| Ok(batch.with_state(product, ActionState::Finished))).await?;
    Ok(Some(Batch { state: ActionState::Finished, ..batch.clone() }))
}

/// Called after the state of a batch has changed. An error must not repeat the earlier step: some proxies use the new state
/// already, and keys have moved. A proxy that does not accept the update gets it as soon as it answers.
async fn update_proxies(control: &Control, batch: &Batch) {
    if let Err(error) = control.fill(&batch.slots).await {
        warn!(control.log, "a proxy does not know the state of a migration yet";
            "slots" => %slot_set(&batch.slots), "error" => %error);
    }
}

fn large_keys_error(slots: &admin_api::SlotSet) -> DashboardError {
    of_server(format!("slots {slots} still have large keys: {LARGE_KEYS_ADVICE}"))
}
