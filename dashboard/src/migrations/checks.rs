//! Checks the servers of a batch, before and while its keys move.

use mover::{KeyTransfer, StrayAdvice, TransferError, TransferRequest};

use crate::arrivals::primary_of;
use crate::codis_proxies;
use crate::control::Control;
use crate::error::DashboardError;
use crate::new_servers::key_count;
use crate::product::{Batch, BatchMethod};
use crate::{histories, source_users};

/// Checks the servers of a pending batch, and chooses how its keys move.
pub(super) async fn prepare(
    control: &Control,
    batch: &Batch,
    transfer: Option<KeyTransfer>,
) -> Result<BatchMethod, TransferError> {
    let Some(transfer) = transfer else { return Ok(BatchMethod::default()) };
    let fit = codis_proxies::check_sources(control, [&transfer.request().source]).await;
    fit.map_err(|refusal| TransferError::Unfit { text: refusal.to_string() })?;
    let is_new =
        control.read(|product| product.slots().iter().all(|slot| slot.group_id != batch.target));
    let for_copies = format!(
        "delete them with `keyway admin --dashboard {} migrations delete-stray {}`",
        control.settings.model.admin_addr,
        transfer.request().slots
    );
    let for_others = "docs/dashboard.md describes how to continue".to_owned();
    let advice = StrayAdvice { for_copies, for_others };
    let mover::Prepared { forward_method, keeps_target } =
        transfer.with_new_target(is_new).with_stray_advice(advice).prepare().await?;
    // Other sources are not replaced during a migration.
    let has_source_user =
        keeps_target && source_users::create(control, (batch.source, batch.target)).await?;
    Ok(BatchMethod { forward_method, keeps_target, has_source_user })
}

/// Fails while the source or the target has returned without its data. Its replica has keys that would not move, or could
/// not take over without losing those that have.
pub(super) async fn check_data(control: &Control, batch: &Batch) -> Result<(), DashboardError> {
    histories::check_primary(control, batch.source).await?;
    histories::check_primary(control, batch.target).await
}

/// Whether a transfer still connects the primaries of its batch.
pub(super) fn is_current(control: &Control, batch: &Batch, transfer: &KeyTransfer) -> bool {
    let TransferRequest { source, target, .. } = transfer.request();
    let primary = |group| primary_of(control, group);
    primary(batch.source).as_ref() == Some(source) && primary(batch.target).as_ref() == Some(target)
}

/// Returns when one of the servers of a transfer has been replaced.
pub(super) async fn replaced(control: &Control, batch: &Batch, transfer: &KeyTransfer) {
    while is_current(control, batch, transfer) {
        control.changed.notified().await;
    }
}

/// The share of the source's keys that belongs to a batch. 0 if the source does not answer.
pub(super) async fn estimate_keys(control: &Control, batch: &Batch) -> u64 {
    let addr = control.read(|product| product.primary(batch.source).map(str::to_owned));
    let slots = control.read(|product| {
        product.slots().iter().filter(|slot| slot.group_id == batch.source).count()
    });
    let Some(addr) = addr else { return 0 };
    let keys = control.servers.info(&addr).await.map_or(0, |info| key_count(&info));
    let (part, all) = (batch.slots.len() as u64, slots.max(1) as u64);
    keys.saturating_mul(part) / all
}
