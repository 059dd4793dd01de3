//! Checks a request for migrations before it is stored.
//!
//! A proxy or a server that does not answer is no reason to refuse: the migration waits for it, and its servers are
//! checked again before each batch.
//!
//! Bounds: [`CHECK_TIMEOUT`] for all servers.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use admin_api::moves::MoveOptions;
use admin_api::readiness::{ReadinessReport, connection_name};
use coordinator::codis3::Slot;
use futures_util::future::join_all;
use tokio::time::{Instant, timeout, timeout_at};
use transfer::{
    KeyTransfer, OtherClients, TransferError, TransferRequest, check_clients, check_request,
};

use super::grace::Checked;
use crate::control::guard::{self, Consent};
use crate::control::{Control, codis_proxies};
use crate::error::Result;
use crate::operations::placement;
use crate::order::Allowed;
use crate::product::{Product, ProductChange, Refusal, slot_set};

/// The time limit for the checks of the servers.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);

/// The time limit for choosing the methods of the requested migrations.
const CHOICE_TIMEOUT: Duration = Duration::from_secs(5);

/// The changes that request migrations: slots with their new groups.
pub(crate) fn changes(
    product: &Product,
    slots: &[(u16, u16)],
    allow: Allowed,
) -> Result<Vec<ProductChange>, Refusal> {
    let mut changes = product.request_migrations(slots)?;
    for change in &mut changes {
        if let ProductChange::Slot(Slot { action, .. }) = change {
            action.allows_eviction = allow.eviction;
            action.allows_scripts = allow.scripts;
        }
    }
    Ok(changes)
}

/// Refuses migrations that would fail or lose keys. Returns the accepted risks that apply while they run.
pub(crate) async fn check(
    control: &Control,
    slots: &[(u16, u16)],
    allow: Allowed,
    options: &MoveOptions,
    consent: Consent,
) -> Result<Allowed> {
    let product = control.read(Product::clone);
    product.request_migrations(slots)?;
    // No key moves for an offline slot: it is only assigned. So it has the risk of an assignment,
    // which may hide keys.
    let is_offline =
        |(slot, _): &(u16, u16)| product.slot(*slot).is_ok_and(|slot| slot.group_id == 0);
    let offline: Vec<_> = slots.iter().copied().filter(is_offline).collect();
    guard::check(consent, guard::slots::risk(control, &product, &offline).await)?;
    let routes = slots
        .iter()
        .filter_map(|(slot, target)| Some((product.slot(*slot).ok()?.group_id, *target)));
    let routes = BTreeSet::from_iter(routes);
    let mut transfers = transfers(control, slots, allow, options);
    if options.stray == admin_api::moves::StrayKeys::Delete {
        for transfer in &transfers {
            let risk = transfer::StrayDeletion::risk(transfer, guard::COUNT_TIME).await;
            guard::check(consent, risk?)?;
        }
    }
    if super::options::may_copy(control, options) {
        transfers = with_methods(transfers).await?;
    }
    // Consent to a copy does not extend to moving keys one by one, if the copy fails later.
    let is_copy =
        super::options::may_copy(control, options) && transfers.iter().all(KeyTransfer::is_copy);
    let allow = Allowed { scripts: allow.scripts && !is_copy, ..allow };
    if transfers.is_empty() {
        return Ok(allow);
    }
    let moved = transfers.iter().filter(|one| !one.is_copy());
    codis_proxies::check_sources(control, moved.map(|one| &one.request().source)).await?;
    let reports = ask_readiness(control).await;
    let (stored, is_ready) = placement::stored_readiness(control, &reports).await?;
    let recorded = [reports.clone(), vec![stored]].concat();
    if !allow.broken_scripts {
        let targets = BTreeSet::from_iter(slots.iter().map(|(_, target)| target));
        transfer::check_scripts(slots.len(), targets.len(), &recorded).map_err(Refusal::new)?;
    }
    guard::check(consent, placement::risk_of_growth(control, slots.len(), &recorded).await)?;
    if let Ok(Err(TransferError::Unfit { text })) =
        timeout(CHECK_TIMEOUT, check_request(&transfers, &reports)).await
    {
        return Err(Refusal::new(text).into());
    }
    check_clients(&transfers, &recorded, is_ready)
        .await
        .map_err(|error| Refusal::new(error.to_string()))?;
    guard::check(consent, risk_of_other_clients(control, &transfers, reports).await)?;
    control.warn_of_targets(routes.into_iter()).await;
    Ok(allow)
}

/// The risk of programs that use the sources without the proxies of the product. What is uncertain becomes an event.
async fn risk_of_other_clients(
    control: &Control,
    transfers: &[KeyTransfer],
    mut reports: Vec<ReadinessReport>,
) -> Option<String> {
    let proxies = control.all_proxies();
    // A proxy without a report may have connections with its name, or without any. So each missing
    // report is replaced by one without a name, and each proxy gets one with its name.
    reports.resize_with(proxies.len().max(reports.len()), ReadinessReport::default);
    reports.extend(proxies.iter().map(|proxy| ReadinessReport {
        connection_name: connection_name(&proxy.admin_addr, &proxy.token),
        ..ReadinessReport::default()
    }));
    let sources = transfers.iter().map(|one| one.request().source.clone());
    let others = OtherClients::find(sources, &reports, &control.context()).await;
    control.warn(others.warning()).await;
    others.risk()
}

/// Chooses the methods of transfers. Transfers whose servers do not answer are left out: their batches choose
/// later.
async fn with_methods(transfers: Vec<KeyTransfer>) -> Result<Vec<KeyTransfer>, Refusal> {
    let deadline = Instant::now() + CHOICE_TIMEOUT;
    let mut chosen = Vec::new();
    for transfer in transfers {
        match timeout_at(deadline, transfer.with_chosen_method()).await {
            Ok(Ok(transfer)) => chosen.push(transfer),
            Ok(Err(TransferError::Unfit { text })) => return Err(Refusal::new(text)),
            Ok(Err(TransferError::Failed { .. })) | Err(_) => {}
        }
    }
    Ok(chosen)
}

/// One transfer for each pair of groups. Offline slots have none.
fn transfers(
    control: &Control,
    slots: &[(u16, u16)],
    allow: Allowed,
    options: &MoveOptions,
) -> Vec<KeyTransfer> {
    let mut pairs: BTreeMap<(u16, u16), Vec<u16>> = BTreeMap::new();
    for (slot, target) in slots {
        if let Ok(source) = control.read(|product| product.slot(*slot).map(|slot| slot.group_id)) {
            pairs.entry((source, *target)).or_default().push(*slot);
        }
    }
    let transfer = |((source, target), slots): ((u16, u16), Vec<u16>)| {
        let allow_scripts = allow.scripts;
        let allow_eviction = allow.eviction;
        let request = TransferRequest {
            source: control.primary_addr(source)?,
            target: control.primary_addr(target)?,
            slots: slot_set(&slots),
            options: MoveOptions { allow_eviction, allow_scripts, ..options.clone() },
            keeps_target: false,
        };
        let observer = Rc::new(Checked(Rc::clone(&control.graces)));
        Some(KeyTransfer::new(request, control.context_between(source, target), observer))
    };
    pairs.into_iter().filter_map(transfer).collect()
}

/// What the clients of the proxies use, from the proxies that answer.
pub(super) async fn ask_readiness(control: &Control) -> Vec<ReadinessReport> {
    let proxies = control.all_proxies();
    join_all(proxies.iter().map(|proxy| control.proxies.readiness(proxy)))
        .await
        .into_iter()
        .flatten()
        .collect()
}
