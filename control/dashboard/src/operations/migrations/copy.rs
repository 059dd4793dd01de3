//! Copies all pending slots of a source, from one snapshot: `product/copies.rs` has their states.
//!
//! Slots stay pending until their switch. So promotions, failovers and a cancel are possible at any time.
//! Each of these events ends the copy, and what is still pending starts again.

use std::rc::Rc;

use admin_api::moves::CopyPhase;
use slog::{info, warn};
use tokio::time::{Instant, sleep};
use transfer::{KeyTransfer, Replicated, SlotCopy, TransferError};

use super::checks::{check_fallback, estimate_keys, with_target};
use super::running::Running;
use super::{Migrations, of_server, slot_set};
use crate::clients::store::Document;
use crate::control::Control;
use crate::control::primaries::CheckedPrimaries;
use crate::error::Result;
use crate::product::copies::{can_begin, leftovers_in, pending_batches, switched, with_copy};
use crate::product::{Batch, Product};

/// The slots of a copy that have the same target.
struct CopyPart<'c> {
    primaries: CheckedPrimaries<'c>,
    batch: Batch,
    running: Rc<Running>,
    transfer: KeyTransfer,
}

/// What has happened to a pending batch.
pub(super) enum Copied {
    /// The batch was not copied: its keys have to move one by one.
    No,
    /// The batch's slots have switched, or some of them are no longer pending.
    Ended,
    /// The copy has failed, and may start again.
    Failed,
}

impl Migrations {
    /// Copies the slots of a pending batch, and all other pending slots of its source.
    pub(super) async fn copy(&self, batch: &Batch, running: &Rc<Running>) -> Result<Copied> {
        let control = &self.control;
        let mut batches = control.read(|product| pending_batches(product, batch));
        let Some(all) = batches.extract_if(.., |one| one.target == batch.target).next() else {
            return Ok(Copied::Ended);
        };
        let first = self.choose(all, running).await?;
        if !first.transfer.is_copy() {
            running.restart(batch, None);
            return check_fallback(control, batch, &first.transfer).await.map(|()| Copied::No);
        }
        self.prepare_part(&first).await?;
        let mut parts = vec![first];
        // After a failed copy, the first target is copied alone, so that a target that fails does
        // not stop the others again.
        if !running.has_failed_copy.get() {
            self.add_parts(batches, &mut parts).await;
        }
        running.set_error(None);
        let copied = Box::pin(self.switch(&parts)).await;
        running.set_error(copied.as_ref().err().map(ToString::to_string));
        self.end_copy(&parts, matches!(copied, Ok(true))).await;
        let Err(error) = copied else { return Ok(Copied::Ended) };
        warn!(
            control.log,
            "a copy has failed, and starts again later";
            "source" => batch.source,
            "error" => %error
        );
        running.report_evictions().await;
        running.has_failed_copy.set(true);
        parts.truncate(1);
        // Each attempt makes the source write a snapshot, so the delay between attempts grows.
        let delay = running.copy_delays.borrow_mut().next_delay();
        tokio::select! {
            biased;
            () = outdated(control, &parts) => {}
            () = running.retried.notified() => {}
            () = sleep(delay) => {}
        }
        Ok(Copied::Failed)
    }

    async fn choose<'c>(&'c self, batch: Batch, running: &Rc<Running>) -> Result<CopyPart<'c>> {
        let primaries = self.control.check_primaries([batch.source, batch.target]).await?;
        self.control.check_no_other_copy(batch.target).await?;
        let transfer = self
            .transfer(&primaries, &batch, running)
            .ok_or_else(|| of_server("the slots are offline"))?;
        let transfer =
            transfer.with_limits(Rc::clone(&running.limits)).with_chosen_method().await?;
        Ok(CopyPart { primaries, batch, running: Rc::clone(running), transfer })
    }

    async fn prepare_part(&self, part: &CopyPart<'_>) -> Result<()> {
        let control = &self.control;
        let CopyPart { batch, running, transfer, .. } = part;
        // The mark of this switch would also apply to an unfinished copy in the other direction,
        // and could keep its keys. So the leftovers of that copy are deleted first.
        if control.read(|product| leftovers_in(product, batch.source).contains_key(&batch.target)) {
            let _ = self.delete_leftovers(batch.source, Some(batch.target)).await;
        }
        running.restart(batch, Some(estimate_keys(control, batch).await));

        self.handle_stray_keys(transfer, running).await?;
        self.note_processes(transfer).await?;
        with_target(control, batch, transfer.clone()).prepare_copy().await.map_err(of_server)
    }

    /// Adds the batches whose targets are free and ready. The others begin later, on their own.
    async fn add_parts<'c>(&'c self, batches: Vec<Batch>, parts: &mut Vec<CopyPart<'c>>) {
        for batch in batches {
            if self.busy_groups().contains(&batch.target)
                || !self.control.read(|product| can_begin(product, &batch))
            {
                continue;
            }
            let running = self.begin(&batch);
            let target = batch.target;
            let prepared = async {
                self.delete_leftovers(target, Some(batch.source)).await?;
                let part = self.choose(batch, &running).await?;
                if part.transfer.is_copy() {
                    self.prepare_part(&part).await.map(|()| Some(part))
                } else {
                    Ok(None)
                }
            };
            match prepared.await {
                Ok(Some(part)) => parts.push(part),
                Ok(None) | Err(_) => drop(self.running.borrow_mut().remove(&target)),
            }
        }
    }

    /// Copies the slots and switches them. False if the product has changed meanwhile.
    async fn switch(&self, parts: &[CopyPart<'_>]) -> Result<bool> {
        let control = &self.control;
        let transfers: Vec<KeyTransfer> = parts.iter().map(|part| part.transfer.clone()).collect();
        let slots: Vec<u16> = parts.iter().flat_map(|part| part.batch.slots.clone()).collect();
        let set_hold_error = |error: Option<String>| {
            parts.iter().for_each(|part| drop(part.running.hold_error.replace(error.clone())));
        };
        set_hold_error(None);
        let mut copy = SlotCopy::connect(&transfers, std::env::temp_dir()).await?;
        // ORDER: from now on, the copy fails if one of its servers restarts.
        for part in parts {
            part.primaries.confirm().await?;
        }
        // ORDER: the write checks the term. So every later leader finds the connections, and closes them.
        if !self.store_step((parts, &copy), Step::Begin).await? {
            return Ok(false);
        }
        loop {
            let Some(()) = while_valid(control, parts, copy.catch_up()).await? else {
                return Ok(false);
            };

            let begun = Instant::now();
            if let Err(error) = control.hold(&slots).await {
                warn!(control.log, "copied slots cannot switch yet"; "error" => %error);
                set_hold_error(Some(error.to_string()));
                continue;
            }
            set_hold_error(None);
            let switched =
                match while_valid(control, parts, copy.settle(control.release(&slots))).await {
                    Ok(Some(None)) => continue,
                    Ok(Some(Some(proofs))) => {
                        #[cfg(feature = "sim")]
                        clean_up_early(parts).await;
                        self.store_step((parts, &copy), Step::Switch(proofs)).await
                    }
                    ended => ended.map(|_| false),
                };
            // After a failed write, the leader has resigned, and it is not known which group has
            // the slots. So they stay locked until the next leader has read the store.
            if !control.has_resigned() {
                control.release(&slots).await;
            }
            info!(control.log, "slots were held for a switch"; "ms" => begun.elapsed().as_millis());
            return switched;
        }
    }

    /// Stores a step of all parts, and the marks of the copy with it: the next leader needs them to delete the leftovers
    /// (INVARIANT M-7). False if the product has changed meanwhile.
    async fn store_step(
        &self,
        (parts, copy): (&[CopyPart<'_>], &SlotCopy),
        step: Step,
    ) -> Result<bool> {
        for (CopyPart { batch, .. }, mark) in parts.iter().zip(copy.switch_marks()) {
            self.note_switch((batch.source, batch.target), mark);
        }
        let step = match step {
            Step::Begin => with_copy,
            Step::Switch(proofs) => {
                debug_assert_eq!(proofs.len(), parts.len(), "O-3");
                switched
            }
        };
        let plan = |product: &Product| {
            if !is_valid(&self.control, parts) {
                return Ok(Vec::new());
            }
            Ok(parts.iter().flat_map(|part| step(product, &part.batch)).collect())
        };
        let marks =
            [(Document::Migrations, Some(serde_json::to_vec(&self.stored()).unwrap_or_default()))];
        Ok(!self.control.change_with(&marks, plan).await?.is_empty())
    }

    /// Deletes what a copy has left. If that fails, `leftovers.rs` repeats it.
    async fn end_copy(&self, parts: &[CopyPart<'_>], has_switched: bool) {
        let phase = if has_switched { CopyPhase::Cleaning } else { CopyPhase::Discarding };
        for CopyPart { batch, running, .. } in parts {
            running.is_final.set(has_switched);
            running.progress.borrow_mut().copy = Some(phase.into());
            if has_switched {
                self.add_arrival(batch);
                info!(
                    self.control.log,
                    "slots have migrated";
                    "slots" => %slot_set(&batch.slots),
                    "source" => batch.source,
                    "target" => batch.target,
                    "keys" => running.progress.borrow().keys
                );
            }
        }
        for (index, CopyPart { batch, .. }) in parts.iter().enumerate() {
            // Without a switch, each target has leftovers. After one, only the common source has,
            // so they are deleted once.
            let _ = if !has_switched {
                self.delete_leftovers(batch.target, Some(batch.source)).await
            } else if index == 0 {
                self.delete_leftovers(batch.source, None).await
            } else {
                Ok(())
            };
            if index > 0 {
                self.running.borrow_mut().remove(&batch.target);
            }
        }
    }
}

enum Step {
    Begin,
    /// The slots switch to their targets, with one proof of replication for each part. Only this step turns
    /// the keys of the source into leftovers, which are deleted (INVARIANT O-3).
    Switch(Vec<Replicated>),
}

/// Whether the slots are pending, and their groups have the same primaries.
fn is_valid(control: &Control, parts: &[CopyPart<'_>]) -> bool {
    parts.iter().all(|CopyPart { batch, primaries, .. }| {
        control.read(|product| can_begin(product, batch)) && !primaries.is_replaced()
    })
}

/// Returns when the copy is no longer valid: see [`is_valid`].
async fn outdated(control: &Control, parts: &[CopyPart<'_>]) {
    while is_valid(control, parts) {
        control.changed.notified().await;
    }
}

/// Runs `step`. Returns `None` if the copy becomes invalid first.
async fn while_valid<T>(
    control: &Control,
    parts: &[CopyPart<'_>],
    step: impl Future<Output = Result<T, TransferError>>,
) -> Result<Option<T>> {
    tokio::select! {
        biased;
        () = outdated(control, parts) => Ok(None),
        result = step => result.map(Some).map_err(of_server),
    }
}

/// A defect that the simulation must find.
#[cfg(feature = "sim")]
async fn clean_up_early(parts: &[CopyPart<'_>]) {
    use transfer::sim::{CopyDefect, has_defect};
    if !has_defect(CopyDefect::EarlyCleanUp) {
        return;
    }
    for part in parts {
        if let Ok(leftovers) = transfer::Leftovers::connect(part.transfer.clone()).await {
            let _ = leftovers.delete(&part.transfer.request().slots).await;
            // The coordinator is slow, so that many faults occur before the switch is stored.
            sleep(std::time::Duration::from_secs(5)).await;
        }
    }
}
