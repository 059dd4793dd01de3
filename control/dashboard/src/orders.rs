//! Executes the requests that change a product.

pub(crate) mod durability;
pub(crate) mod form;
pub(crate) mod new_servers;
pub(crate) mod old_product;
pub(crate) mod order;
pub(crate) mod placement;
mod record;
mod slots;
pub(crate) mod source_url;
mod text;

use std::collections::BTreeSet;

use coordinator::codis3::SyncState;
use routing::placement::RuleEdit;

use crate::control::{Control, all_slots};
use crate::error::DashboardError;
use crate::guard::{self, Consent, copies};
use crate::keys::imports::Imports;
use crate::migrations::Migrations;
use crate::orders::order::{Order, OrderResult};
use crate::product::{Product, ProductChange, Refusal, plan_import};
use crate::proxies::proxy_orders::{
    add_proxy, bring_online, drain_proxy, known_proxy, remove_proxy,
};
use crate::roles::{self, maintenance};
use crate::sentinels;
use record::Record;

/// Executes an order, and adds it to the event log if it is a change.
pub(crate) async fn execute_and_note(
    control: &Control,
    (migrations, imports): (&Migrations, &Imports),
    order: Order,
    user: &str,
    consent: Consent,
) -> Result<OrderResult, DashboardError> {
    order.check_form()?;
    let record = Record::begin(control, migrations, &order);
    let executed = Box::pin(async {
        match crate::keys::execute(control, imports, &order, consent).await {
            Some(result) => result,
            None => execute(control, migrations, order, consent).await,
        }
    });
    let (done, risks) = guard::with_accepted_risks(executed).await;
    if let Some(record) = record {
        record.end(control, user, &done, &risks).await;
    }
    done
}

/// Executes an order.
async fn execute(
    control: &Control,
    migrations: &Migrations,
    order: Order,
    consent: Consent,
) -> Result<OrderResult, DashboardError> {
    crate::proxies::proxy_orders::check_order(control, &order)?;
    match order {
        Order::CreateGroup { group } => one(control, |product| product.create_group(group)).await?,
        Order::RemoveGroup { group } => one(control, |product| product.remove_group(group)).await?,
        Order::AddServer { group, addr, datacenter } => {
            new_servers::check(control, &addr).await?;
            one(control, |product| product.add_server(group, &addr, &datacenter)).await?;
        }
        Order::AddReplica { group, addr, datacenter } => {
            add_replica(control, group, &addr, &datacenter, consent).await?;
        }
        Order::AddServers { addrs } => new_servers::add(control, &addrs, consent).await?,
        Order::Import { groups, slots } => import(control, &groups, &slots).await?,
        Order::RemoveServer { group, addr } => {
            remove_server(control, group, &addr, consent).await?;
        }
        Order::Promote { group, addr } => {
            return roles::promote(control, group, &addr, consent).await;
        }
        Order::Maintain { addr } => {
            return maintenance::begin(control, &addr).await.map(OrderResult::Text);
        }
        Order::SetReplicaReads { group, addr, is_enabled } => {
            set_replica_reads(control, group, addr.as_deref(), is_enabled).await?;
        }
        Order::Synchronize { addr } => roles::synchronize(control, &addr, consent).await?,
        Order::CancelSynchronization { addr } => cancel_synchronization(control, &addr).await?,
        Order::ExpectRestore { group, is_expected } => {
            return maintenance::expect_restore(control, group, is_expected).await;
        }
        Order::Resend { group: Some(group) } => resend_group(control, group).await?,
        Order::Resend { group: None } => resend_all(control).await?,
        Order::AddProxy { addr, is_new } => add_proxy(control, &addr, is_new, consent).await?,
        Order::ReinitProxy { token } => {
            let proxy = known_proxy(control, &token)?;
            bring_online(control, &proxy).await.map_err(DashboardError::Unfinished)?;
        }
        Order::DrainProxy { token } => drain_proxy(control, &token).await?,
        Order::RemoveProxy { token, is_forced } => remove_proxy(control, &token, is_forced).await?,
        Order::AddSentinels { addrs } => sentinels::add(control, &addrs).await?,
        Order::RemoveSentinel { addr, is_forced } => {
            sentinels::remove(control, &addr, is_forced).await?;
        }
        Order::ResyncSentinels => sentinels::configure_all(control).await?,
        Order::ChangePlacement { add, remove, before, replace } => {
            let edit = RuleEdit { add, remove, before, replace };
            return placement::change(control, &edit, Some(consent)).await;
        }
        Order::PlanPlacement { edit } => return placement::change(control, &edit, None).await,
        Order::SetDurability { mode } => return durability::set(control, mode).await,
        Order::SuggestPlacement => return placement::advise(control).await,
        Order::SignOffProxy { .. } | Order::Backup => {
            return crate::proxies::proxy_orders::execute(control, order, consent).await;
        }
        Order::Restore { .. } | Order::Recover { .. } => {
            let result = crate::proxies::proxy_orders::execute(control, order, consent).await?;
            migrations.forget_drains(control).await;
            return Ok(result);
        }
        order => return slots::execute(control, migrations, order, consent).await,
    }
    Ok(OrderResult::Done)
}

pub(crate) async fn one(
    control: &Control,
    plan: impl FnOnce(&Product) -> Result<ProductChange, Refusal>,
) -> Result<(), DashboardError> {
    control.change(|product| Ok(vec![plan(product)?])).await.map(drop)
}

async fn cancel_synchronization(control: &Control, addr: &str) -> Result<(), DashboardError> {
    let unknown = || Refusal::new(format!("no group has the server {addr}"));
    one(control, |product| product.set_sync_state(addr, SyncState::Nothing).ok_or_else(unknown))
        .await
}

async fn add_replica(
    control: &Control,
    group: u16,
    addr: &str,
    datacenter: &str,
    consent: Consent,
) -> Result<(), DashboardError> {
    new_servers::check(control, addr).await?;
    control.read(|product| product.add_server(group, addr, datacenter))?;
    roles::check_replica(control, group, addr, consent).await?;
    one(control, |product| product.add_server(group, addr, datacenter)).await?;
    roles::release(control, addr).await
}

async fn remove_server(
    control: &Control,
    group: u16,
    addr: &str,
    consent: Consent,
) -> Result<(), DashboardError> {
    control.read(|product| product.remove_server(group, addr))?;
    roles::strict::check_spare(control, group, addr).await?;
    guard::check(consent, copies::risk_of_server(control, group, addr).await)?;
    one(control, |product| product.remove_server(group, addr)).await?;
    resend_group(control, group).await
}

async fn resend_all(control: &Control) -> Result<(), DashboardError> {
    let groups: Vec<u16> = control.read(|product| product.groups().map(|one| one.id).collect());
    control.fill(&all_slots()).await?;
    for group in groups {
        set_in_sync(control, group).await?;
    }
    Ok(())
}

async fn import(
    control: &Control,
    groups: &[(u16, Vec<String>)],
    slots: &[(u16, u16)],
) -> Result<(), DashboardError> {
    if !control.read(|product| product.placement().is_empty()) {
        return Err(Refusal::new("the keys of the old product do not lie where the placement rules say: remove the rules first").into());
    }
    // A name of the old product may have no meaning on this machine.
    for addr in groups.iter().filter_map(|(_, addrs)| addrs.first()) {
        new_servers::check(control, addr).await?;
    }
    control.change(|product| plan_import(product, groups, slots)).await?;
    control.fill(&all_slots()).await
}

async fn resend_group(control: &Control, group: u16) -> Result<(), DashboardError> {
    control.read(|product| product.existing_group(group).map(drop))?;
    control.fill_group(group).await?;
    set_in_sync(control, group).await
}

/// Notes that all proxies have the current version of a group.
async fn set_in_sync(control: &Control, group: u16) -> Result<(), DashboardError> {
    let changes =
        |product: &Product| Ok(product.set_out_of_sync(group, false).into_iter().collect());
    control.change(changes).await.map(drop)
}

pub(crate) async fn set_replica_reads(
    control: &Control,
    group: Option<u16>,
    addr: Option<&str>,
    is_enabled: bool,
) -> Result<(), DashboardError> {
    let all = || control.read(|product| product.groups().map(|group| group.id).collect());
    let groups: BTreeSet<u16> = group.map_or_else(all, |group| BTreeSet::from([group]));
    for group in groups {
        one(control, |product| product.set_replica_reads(group, addr, is_enabled)).await?;
        resend_group(control, group).await?;
    }
    Ok(())
}
