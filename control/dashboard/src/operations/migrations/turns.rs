//! Changes the direction of a batch whose keys are on both servers.
//!
//! A cancelled batch returns to its source, unless its keys cannot return. If that only shows on the way
//! back, the batch turns once more. The product does not store that a batch returns, so every batch whose
//! target had keys at its start is treated as one that returns.

use coordinator::codis3::ActionState;
use slog::info;
use transfer::{KeyTransfer, TransferError};

use super::running::Running;
use super::{of_server, slot_set};
use crate::control::Control;
use crate::control::primaries::CheckedPrimaries;
use crate::error::Result;
use crate::product::Batch;

/// Whether the keys of a cancelled batch can return. Otherwise, withdraws the cancellation.
pub(super) async fn check_cancellation(
    control: &Control,
    batch: &Batch,
    transfer: &KeyTransfer,
    running: &Running,
) -> bool {
    let Some(reason) = transfer::rollback_refusal(transfer).await else { return true };
    running.is_cancelled.set(false);
    note(control, batch, batch.target, reason).await;
    false
}

/// Turns a batch that has failed, if only the other direction is possible. Otherwise returns the error.
pub(super) async fn after_failure(
    control: &Control,
    batch: &Batch,
    (primaries, transfer): (&CheckedPrimaries<'_>, &KeyTransfer),
    running: &Running,
    error: TransferError,
) -> Result<Batch> {
    if running.has_turned_again.get() || transfer.request().keeps_target {
        return Err(of_server(error));
    }
    let reason = transfer::reason_to_turn(transfer).await;
    // ORDER: this check comes after the requests above, because a promotion can begin during them.
    let may_turn = !running.waits_for_promotion() && !primaries.is_replaced();
    let reason = match reason {
        Some(reason) if may_turn => reason,
        _ => return Err(of_server(error)),
    };
    let turned = turn(control, batch, running).await?;
    running.has_turned_again.set(true);
    note(control, batch, turned.target, reason).await;
    Ok(turned)
}

/// Swaps source and target. All proxies lock the slots again (INVARIANT D-3).
pub(super) async fn turn(control: &Control, batch: &Batch, running: &Running) -> Result<Batch> {
    debug_assert!(
        batch.state == ActionState::Migrating && batch.source != 0,
        "keys can only return to a source from which they are migrating"
    );
    let (new, old) = control.read(|product| {
        (batch.reversed(product), batch.with_state(product, ActionState::Migrating))
    });
    control.lock(&batch.slots, &new, &old, None).await?;
    running.notes.blocking.clear();
    running.is_cancelled.set(false);
    running.is_final.set(true);
    let source = batch.target;
    let target = batch.source;
    {
        let mut progress = running.progress.borrow_mut();
        progress.source = source;
        progress.target = target;
    }
    info!(
        control.log,
        "a migration changes its direction, its keys return";
        "slots" => %slot_set(&batch.slots),
        "source" => source,
        "target" => target
    );
    Ok(Batch { source, target, state: ActionState::Prepared, slots: batch.slots.clone() })
}

async fn note(control: &Control, batch: &Batch, group: u16, reason: String) {
    let slots = slot_set(&batch.slots);
    let text = format!("slots {slots} cannot roll back and are finished in group {group}");
    control.report_result(text, Some(reason)).await;
}
