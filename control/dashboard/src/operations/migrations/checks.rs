//! Checks the servers of a batch, before and while its keys move.

use std::slice;

use transfer::{KeyTransfer, StrayAdvice, TransferError, check_clients};

use super::requests::ask_readiness;
use super::source_users;
use crate::control::{Control, codis_proxies};
use crate::error::{DashboardError, Result};
use crate::product::{Batch, BatchMethod, key_count};

/// Checks the servers of a pending batch, and chooses how its keys move.
pub(super) async fn prepare(
    control: &Control,
    batch: &Batch,
    transfer: Option<KeyTransfer>,
) -> Result<BatchMethod, TransferError> {
    let Some(transfer) = transfer else { return Ok(BatchMethod::default()) };
    let fit = codis_proxies::check_sources(control, [&transfer.request().source]).await;
    fit.map_err(|refusal| TransferError::Unfit { text: refusal.to_string() })?;
    let transfer = with_target(control, batch, transfer);
    let transfer::Prepared { forward_method, keeps_target } = transfer.prepare().await?;
    if let Some(warning) = transfer::power_failure_warning(&transfer).await {
        report_once(control, warning).await;
    }
    // Without `keeps_target`, the source is not replaced during the migration. So the target needs
    // no user by which it could refuse a replaced source (D-7).
    let has_source_user =
        keeps_target && source_users::create(control, (batch.source, batch.target)).await?;
    Ok(BatchMethod { forward_method, keeps_target, has_source_user })
}

/// Adds what the checks of the target need.
pub(super) fn with_target(control: &Control, batch: &Batch, transfer: KeyTransfer) -> KeyTransfer {
    let is_new =
        control.read(|product| product.slots().iter().all(|slot| slot.group_id != batch.target));
    let for_copies = format!(
        "delete them with `keyway admin --dashboard {} migrations delete-stray {}`",
        control.settings.model.admin_addr,
        transfer.request().slots
    );
    let for_others = "docs/operating/stray-keys.md describes how to continue".to_owned();
    transfer.with_new_target(is_new).with_stray_advice(StrayAdvice { for_copies, for_others })
}

/// Checks that the keys of a batch may move one by one although it was requested as a copy, and reports that they do.
pub(super) async fn check_fallback(
    control: &Control,
    batch: &Batch,
    transfer: &KeyTransfer,
) -> Result<()> {
    let Some(refusal) = transfer.copy_refusal() else { return Ok(()) };
    let allows_scripts = |slot: &u16| {
        control.read(|product| product.slot(*slot).is_ok_and(|slot| slot.action.allows_scripts))
    };
    if !batch.slots.iter().all(allows_scripts)
        && check_clients(slice::from_ref(transfer), &ask_readiness(control).await, false)
            .await
            .is_err()
    {
        return Err(DashboardError::Server(format!(
            "{refusal}. Clients use scripts, so keys only move one by one with a confirmation: \
             correct the cause. Or, if the scripts declare all keys, cancel the migration, set \
             `migration_method = \"migrate\"` and request it again"
        )));
    }
    let text = format!("move the keys of group {} one by one, because {refusal}", batch.source);
    report_once(control, text).await;
    Ok(())
}

/// Adds an event, unless an earlier batch has added the same one.
async fn report_once(control: &Control, text: String) {
    if control.events.all().iter().all(|event| event.action != text) {
        control.report(text).await;
    }
}

/// The share of the source's keys that belongs to a batch. 0 if the source does not answer.
pub(super) async fn estimate_keys(control: &Control, batch: &Batch) -> u64 {
    let Some(addr) = control.primary(batch.source) else { return 0 };
    let slots =
        control.read(|product| product.slots_where(|slot| slot.group_id == batch.source).len());
    let keys = control.servers.info(&addr).await.map_or(0, |info| key_count(&info));
    let part = batch.slots.len() as u64;
    let all = slots.max(1) as u64;
    keys.saturating_mul(part) / all
}
