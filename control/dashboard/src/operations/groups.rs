//! The orders that change the servers of a group, or what the proxies know of them.

use std::collections::BTreeSet;

use crate::control::guard::{self, Consent, copies};
use crate::control::{Control, all_slots, strict};
use crate::error::Result;
use crate::operations::{new_servers, roles};
use crate::product::{Refusal, plan_import};

pub(crate) async fn cancel_synchronization(control: &Control, addr: &str) -> Result<()> {
    control.change_one(|product| product.cancel_synchronization(addr)).await
}

pub(crate) async fn add_replica(
    control: &Control,
    group: u16,
    addr: &str,
    datacenter: &str,
    consent: Consent,
) -> Result<()> {
    new_servers::check(control, addr).await?;
    // A dry run, so that an invalid request is refused before the data of the server is checked.
    control.read(|product| product.add_server(group, addr, datacenter))?;
    roles::check_replica(control, group, addr, consent).await?;
    control.change_one(|product| product.add_server(group, addr, datacenter)).await?;
    roles::release(control, addr).await?;
    control.warn_of_members(&[addr.to_owned()]).await;
    Ok(())
}

pub(crate) async fn remove_server(
    control: &Control,
    group: u16,
    addr: &str,
    consent: Consent,
) -> Result<()> {
    control.read(|product| product.remove_server(group, addr))?;
    strict::check_spare(control, group, addr).await?;
    guard::check(consent, copies::risk_of_server(control, group, addr).await)?;
    control.change_one(|product| product.remove_server(group, addr)).await?;
    resend_group(control, group).await
}

pub(crate) async fn resend_all(control: &Control) -> Result<()> {
    let groups: Vec<u16> = control.read(|product| product.groups().map(|one| one.id).collect());
    control.fill(&all_slots()).await?;
    for group in groups {
        clear_out_of_sync(control, group).await?;
    }
    Ok(())
}

pub(crate) async fn import(
    control: &Control,
    groups: &[(u16, Vec<String>)],
    slots: &[(u16, u16)],
) -> Result<()> {
    if !control.read(|product| product.placement().is_empty()) {
        return Err(Refusal::new(
            "the keys of the old product do not lie where the placement rules say: remove the \
             rules first",
        )
        .into());
    }
    // The old product may name a server by a host that has no meaning on this machine. So each
    // primary is checked from here first.
    for addr in groups.iter().filter_map(|(_, addrs)| addrs.first()) {
        new_servers::check(control, addr).await?;
    }
    control.change(|product| plan_import(product, groups, slots)).await?;
    control.fill(&all_slots()).await
}

pub(crate) async fn resend_group(control: &Control, group: u16) -> Result<()> {
    control.read(|product| product.existing_group(group).map(drop))?;
    control.fill_group(group).await?;
    clear_out_of_sync(control, group).await
}

/// Notes that all proxies have the current version of a group.
async fn clear_out_of_sync(control: &Control, group: u16) -> Result<()> {
    control.change_if(|product| product.set_out_of_sync(group, false)).await.map(drop)
}

pub(crate) async fn set_replica_reads(
    control: &Control,
    group: Option<u16>,
    addr: Option<&str>,
    is_enabled: bool,
) -> Result<()> {
    let all = || control.read(|product| product.groups().map(|group| group.id).collect());
    let groups: BTreeSet<u16> = group.map_or_else(all, |group| BTreeSet::from([group]));
    for group in groups {
        control.change_one(|product| product.set_replica_reads(group, addr, is_enabled)).await?;
        resend_group(control, group).await?;
    }
    Ok(())
}
