//! Adds servers to a product: finds their roles, and gives offline slots to them.
//!
//! | keys                    | slots                                                            |
//! |-------------------------|------------------------------------------------------------------|
//! | no new server has any   | all offline slots are spread evenly over the new groups          |
//! | one new server has some | it gets all offline slots; a rebalance gives some to the others  |
//! | several have some       | refused: only the operator can know which keys belong to a slot  |
//!
//! If slots are assigned already, new groups get none. Keys that clients would not find need a confirmation.

use std::collections::BTreeSet;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use transfer::KeyCount;

use crate::control::guard::{self, Consent};
use crate::control::{Control, slots_of};
use crate::error::{DashboardError, Result};
use crate::product::fitness::Severity;
use crate::product::{PARKED, Product, ProductChange, Refusal, key_count};

/// The most servers in a chain of replicas.
const CHAIN_MAX: usize = 8;

/// Checks that a server answers and can belong to a group.
pub(crate) async fn check(control: &Control, addr: &str) -> Result<()> {
    config::check_server(addr).map_err(|error| Refusal::new(error.to_string()))?;

    // A `codis-proxy` answers INFO like one of its servers, so it can only be recognized by its
    // address.
    if control.read(|product| product.proxies().iter().any(|one| one.proxy_addr == addr)) {
        return Err(Refusal::new(format!(
            "{addr} is a proxy, not a server: name a Redis or Valkey server"
        ))
        .into());
    }
    control.refuse_flaw(addr, Severity::Unusable).await?;
    if let Some(known) = known_as(control, addr).await {
        return Err(Refusal::new(format!("{addr} is the same server as {known}")).into());
    }
    if control.read(|product| product.group_of_server(addr).is_none()) {
        refuse_other_product(control, addr).await?;
    }
    Ok(())
}

async fn refuse_other_product(control: &Control, addr: &str) -> Result<(), Refusal> {
    match control.servers.other_dashboard(addr).await {
        Ok(None) => Ok(()),
        Ok(Some(peer)) => Err(Refusal::new(format!(
            "another dashboard manages {addr}: it is connected from {peer}. Two products would \
             read and delete each other's keys: remove the server from that product, or stop its \
             dashboards and proxies"
        ))),
        Err(error) => {
            let text = format!("it is unknown whether another dashboard manages {addr} ({error})");
            control.warn(Some(text)).await;
            Ok(())
        }
    }
}

/// Another address by which the product has this server already.
pub(crate) async fn known_as(control: &Control, addr: &str) -> Option<String> {
    let own = run_id(control, addr).await?;
    let known = control.all_servers();
    let ask = async |known: &String| run_id(control, known).await.map(|id| (known.clone(), id));
    let mut answers =
        FuturesUnordered::from_iter(known.iter().filter(|known| *known != addr).map(ask));
    while let Some(answer) = answers.next().await {
        if let Some((known, _)) = answer.filter(|(_, id)| *id == own) {
            return Some(known);
        }
    }
    None
}

async fn run_id(control: &Control, addr: &str) -> Option<String> {
    control.servers.info(addr).await.ok()?.get("run_id").cloned()
}

/// The primary of a server, with the replicas that belong to the group: those of a primary, or the chain up from a replica.
async fn find_group(control: &Control, addr: &str) -> Result<(String, Vec<String>)> {
    let mut current = addr.to_owned();
    let mut chain = Vec::new();
    while chain.len() < CHAIN_MAX && !chain.contains(&current) {
        check(control, &current).await.map_err(|error| match chain.last() {
            Some(replica) => {
                Refusal::new(format!("{replica} replicates {current}: {error}")).into()
            }
            None => error,
        })?;
        let role = control.servers.role(&current).await?;
        if role.primary.is_some() || !role.replicas.is_empty() {
            control.servers.check_port(&current).await?;
        }
        // INVARIANT W-4: a parked server counts as a primary, because it gets that role as soon as it is the
        // first server of a group.
        match role.primary.filter(|primary| primary != PARKED) {
            Some(primary) => chain.push(std::mem::replace(&mut current, primary)),
            None if chain.is_empty() => return Ok((current, role.replicas)),
            None => return Ok((current, chain)),
        }
    }
    let text = format!("{addr} has no primary: {} are all replicas", chain.join(", "));
    Err(Refusal::new(text).into())
}

/// Creates a group for each primary, with its replicas.
pub(crate) async fn add(control: &Control, addrs: &[String], consent: Consent) -> Result<()> {
    if addrs.is_empty() {
        return Err(Refusal::new("there are no addresses: enter at least one server").into());
    }
    // In the order of the request, so that the numbers of the groups are as expected.
    let mut primaries: Vec<(String, BTreeSet<String>)> = Vec::new();
    for addr in addrs {
        let (primary, replicas) = find_group(control, addr).await?;
        match primaries.iter_mut().find(|(known, _)| *known == primary) {
            Some((_, known)) => known.extend(replicas),
            None => primaries.push((primary, replicas.into_iter().collect())),
        }
    }
    let known_addr = control.read(|product| {
        let mut addrs = primaries.iter().map(|(addr, _)| addr);
        addrs.find(|addr| product.group_of_server(addr).is_some()).cloned()
    });
    if let Some(addr) = known_addr {
        return Err(Refusal::new(format!("{addr} already belongs to a group")).into());
    }
    let mut with_keys = Vec::new();
    let mut ids = BTreeSet::new();
    let mut counts = Vec::new();
    for (addr, _) in &primaries {
        let info = control.servers.info(addr).await;
        let info = info.map_err(|_| DashboardError::Server(format!("{addr} does not answer")))?;
        if info.get("run_id").is_some_and(|id| !ids.insert(id.clone())) {
            return Err(Refusal::new(format!("{addr} is given twice, with different names")).into());
        }
        let keys = KeyCount { keys: key_count(&info), is_complete: true };
        if keys.keys > 0 {
            with_keys.push(addr.clone());
            counts.push(format!("{addr} has {keys}"));
        }
    }
    let before = control.read(Product::clone);
    let changes = plan(&before, &primaries, &with_keys)?;
    guard::check(consent, risk(control, &before, &changes, &counts).await?)?;
    // In one change: after an error, the product has all servers with their slots, or none.
    let added = |product: &Product| {
        if has_slots(product) == has_slots(&before) {
            plan(product, &primaries, &with_keys)
        } else {
            Err(Refusal::new("the slots have just changed: try again"))
        }
    };
    let changes = control.change(added).await?;
    let filled = control.fill(&slots_of(&changes)).await;
    let servers = primaries.iter().flat_map(|(primary, replicas)| replicas.iter().chain([primary]));
    control.warn_of_members(&Vec::from_iter(servers.cloned())).await;
    filled
        .map_err(|error| DashboardError::Unfinished(format!("the servers were added, but {error}")))
}

/// The keys that clients would not find after these changes. `counts` has a text for each new primary with keys.
async fn risk(
    control: &Control,
    before: &Product,
    changes: &[ProductChange],
    counts: &[String],
) -> Result<Option<String>, Refusal> {
    let keys = counts.join(" and ");
    if has_slots(before) {
        let text = format!(
            "{keys}, which clients would not find, because a new group gets no slots. If these \
             are the keys of some slots, create a group for the server and assign these slots to \
             it"
        );
        return Ok((!counts.is_empty()).then_some(text));
    }
    if counts.len() > 1 {
        return Err(Refusal::new(format!(
            "{keys}, and their slots are not known. If a proxy serves them, add this proxy: it \
             brings its slots. Otherwise create a group for each server, and assign its slots to \
             it"
        )));
    }
    let mut with_groups = before.clone();
    let mut slots = Vec::new();
    for change in changes {
        match change {
            ProductChange::Slot(slot) => slots.push((slot.id, slot.group_id)),
            change => with_groups.apply(std::slice::from_ref(change)),
        }
    }
    // Only groups that exist already can have keys that the new slots would hide. Without any, no
    // search is needed.
    if before.groups().all(|group| group.servers.is_empty()) {
        return Ok(None);
    }
    Ok(guard::slots::risk(control, &with_groups, &slots).await)
}

/// Plans a group for each primary with its replicas. If no slot has a group yet, the new groups get all slots.
fn plan(
    product: &Product,
    primaries: &[(String, BTreeSet<String>)],
    with_keys: &[String],
) -> Result<Vec<ProductChange>, Refusal> {
    let mut copy = product.clone();
    let mut groups = Vec::new();
    let mut owner = None;
    for (primary, replicas) in primaries {
        let id = copy.free_group().ok_or_else(|| Refusal::new("there are too many groups"))?;
        let id = id.number();
        copy.apply(&[copy.create_group(id)?]);
        for addr in std::iter::once(primary).chain(replicas) {
            copy.apply(&[copy.add_server(id, addr, "")?]);
        }
        if with_keys.contains(primary) {
            owner = Some(id);
        }
        groups.push(id);
    }
    let new = groups.iter().filter_map(|id| copy.group(*id).cloned().map(ProductChange::Group));
    let mut changes: Vec<ProductChange> = new.collect();
    if !has_slots(product) {
        let receivers = owner.map_or(groups, |id| vec![id]);
        changes.extend(copy.assign(&spread(&copy, &receivers))?);
    }
    Ok(changes)
}

fn has_slots(product: &Product) -> bool {
    product.slots().iter().any(|slot| slot.group_id != 0)
}

/// Offline slots in even ranges.
fn spread(product: &Product, groups: &[u16]) -> Vec<(u16, u16)> {
    // The index 0 means that no migration of the slot is requested.
    let slots = product.slots_where(|slot| slot.group_id == 0 && slot.action.index == 0);
    let len = slots.len();
    let group = |place: usize| groups.get(place * groups.len() / len.max(1)).copied();
    slots.iter().enumerate().filter_map(|(place, slot)| Some((*slot, group(place)?))).collect()
}

#[cfg(test)]
mod tests;
