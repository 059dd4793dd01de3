//! Compares the slot table of a proxy with a product, and finds the replicas of its servers.
//!
//! Bounds: one request at a time for each group.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::SlotForm;
use coordinator::codis3::Sentinels;
use futures_util::future::join_all;

use crate::clients::servers::{ServerInfo, Servers};
use crate::control::{Control, ProxyTable};
use crate::product::{Product, ProductChange, Refusal, key_count, slot_set};

/// What clients lose if the slots `new` replace the slots `old`; `None`: every slot that is served keeps its servers.
pub(super) async fn hidden_keys(
    control: &Control,
    old: &[SlotForm],
    new: &[SlotForm],
) -> Option<String> {
    let differs = |(old, new): &(&SlotForm, &SlotForm)| {
        !old.backend_addr.is_empty()
            && (old.backend_addr != new.backend_addr || old.migrate_from != new.migrate_from)
    };
    let lost: Vec<&SlotForm> = old.iter().zip(new).filter(differs).map(|(old, _)| old).collect();
    if lost.is_empty() {
        return None;
    }
    let addrs: BTreeSet<&String> = lost.iter().flat_map(|slot| servers_of(slot)).collect();
    let estimate = async |addr: &String| {
        let is_on = |slot: &&SlotForm| servers_of(slot).any(|server| server == addr);
        let part = lost.iter().copied().filter(is_on).count() as u64;
        let all = old.iter().filter(is_on).count().max(1) as u64;
        match control.servers.info(addr).await.map(|info| key_count(&info)) {
            Ok(keys) => format!("{addr} (about {} keys)", keys.saturating_mul(part).div_ceil(all)),
            Err(_) => format!("{addr} (does not answer)"),
        }
    };
    let estimates = join_all(addrs.into_iter().map(estimate)).await;
    let slots = slot_set(&lost.iter().map(|slot| slot.id).collect::<Vec<_>>());
    Some(format!("clients would not find the keys of slots {slots} on {}", estimates.join(", ")))
}

fn servers_of(slot: &SlotForm) -> impl Iterator<Item = &String> {
    [&slot.backend_addr, &slot.migrate_from].into_iter().filter(|addr| !addr.is_empty())
}

/// The servers of the groups of a table, the primary first. `is_own`: the table comes from this product.
pub(super) async fn groups_of(
    control: &Control,
    ProxyTable { slots: table, groups, .. }: &ProxyTable,
    is_own: bool,
) -> Result<BTreeMap<u16, Vec<String>>, Refusal> {
    let search = async |(id, primary): (u16, String)| {
        let mut known = control.servers_of(id);
        let slot =
            table.iter().find(|slot| slot.backend_addr == primary && slot.migrate_from.is_empty());
        known.extend(slot.into_iter().flat_map(|slot| slot.replica_groups.concat()));
        let kept = groups.iter().map(|group| &group.servers).find(|addrs| addrs.contains(&primary));
        let kept = kept.cloned().unwrap_or_default();
        (id, group_servers(&control.servers, primary, kept, known).await)
    };
    let primaries = control.read(|product| product.groups_for(table, is_own))?;
    Ok(join_all(primaries.into_iter().map(search)).await.into_iter().collect())
}

/// A primary and its replicas. All servers that the proxy has `kept` stay, whatever their role: a promotion
/// may be unfinished. Another `known` server stays unless it and the primary answer, and it does not follow
/// the primary: it may have another use by now.
async fn group_servers(
    servers: &Servers,
    primary: String,
    kept: Vec<String>,
    known: Vec<String>,
) -> Vec<String> {
    let field = |info: &ServerInfo, name: &str| info.get(name).cloned().unwrap_or_default();
    let of_primary = servers.info(&primary).await.ok();
    let listed = match of_primary {
        Some(_) => servers.role(&primary).await.map(|role| role.replicas).unwrap_or_default(),
        None => Vec::new(),
    };
    let mut run_ids: BTreeSet<String> =
        of_primary.iter().map(|info| field(info, "run_id")).collect();
    let mut found = vec![primary.clone()];
    for addr in kept.iter().chain(&known).chain(&listed) {
        if found.contains(addr) {
            continue;
        }
        let is_in_group = match servers.info(addr).await {
            Ok(info) => {
                let has_history = |of_primary: &ServerInfo| {
                    field(&info, "master_replid") == field(of_primary, "master_replid")
                };
                // A replica of port 0 is parked. It still belongs to its group, although it follows
                // no server.
                let follows = field(&info, "master_addr") == primary
                    || field(&info, "master_port") == "0"
                    || of_primary.as_ref().is_none_or(has_history);
                // A server can have several names, so only the first one with each run id is taken.
                (follows || kept.contains(addr)) && run_ids.insert(field(&info, "run_id"))
            }
            Err(_) => kept.contains(addr) || known.contains(addr),
        };
        if is_in_group {
            found.push(addr.clone());
        }
    }
    found
}

/// The changes that give a product the slots of a proxy, and its Sentinels if it follows some.
pub(super) fn take_over(
    product: &Product,
    table: &ProxyTable,
    groups: &BTreeMap<u16, Vec<String>>,
) -> Result<Vec<ProductChange>, Refusal> {
    let mut new = product.with_table(&table.slots, groups)?;
    new.apply(&[ProductChange::Placement(table.placement.clone())]);
    if !table.sentinels.is_empty() {
        let servers = table.sentinels.clone();
        new.apply(&[ProductChange::Sentinels(Sentinels { servers, out_of_sync: true })]);
    }
    Ok(product.changes_to(&new))
}
