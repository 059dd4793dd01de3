//! Executes the requests that change a product.

mod record;
mod slots;

use routing::placement::RuleEdit;

use self::record::Record;
use crate::control::Control;
use crate::control::guard::{self, Consent};
use crate::error::Result;
use crate::operations::migrations::Migrations;
use crate::operations::registry;
use crate::operations::{
    Operations, durability, groups, maintenance, new_servers, placement, planned_groups, roles,
    sentinels,
};
use crate::order::{Order, OrderResult};

/// Executes an order, and adds it to the event log if it is a change.
pub(crate) async fn execute_and_note(
    control: &Control,
    operations: &Operations,
    order: Order,
    user: &str,
    consent: Consent,
) -> Result<OrderResult> {
    order.check_form()?;
    let record = Record::begin(control, &operations.migrations, &order);
    let executed = Box::pin(async {
        match crate::operations::keys::execute(operations, &order, consent).await {
            Some(result) => result,
            None => execute(control, operations, order, consent).await,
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
    operations: &Operations,
    order: Order,
    consent: Consent,
) -> Result<OrderResult> {
    let Operations { migrations, registry, rule_turn, .. } = operations;
    registry::check_order(control, &order)?;
    match order {
        Order::AddSentinels { addrs } => sentinels::add(control, &addrs).await?,
        Order::RemoveSentinel { addr, is_forced } => {
            sentinels::remove(control, &addr, is_forced).await?;
        }
        Order::ResyncSentinels => sentinels::configure_all(control).await?,
        Order::ChangePlacement { add, remove, before, replace } => {
            let edit = RuleEdit { add, remove, before, replace };
            return placement::change(control, rule_turn, &edit, Some(consent)).await;
        }
        Order::PlanPlacement { edit } => {
            return placement::change(control, rule_turn, &edit, None).await;
        }
        Order::SetDurability { mode } => return durability::set(control, mode).await,
        Order::SuggestPlacement { spread } => return placement::advise(control, &spread).await,
        Order::DismissRecords { records } => {
            return Ok(OrderResult::Text(
                operations.records.dismiss(control, &records).await?.to_string(),
            ));
        }
        Order::VouchForScript { digest, is_withdrawn } => {
            operations.records.vouch(control, &digest, is_withdrawn).await?;
        }
        Order::FindCrowdedSlots => {
            return Ok(OrderResult::Text(operations.crowding.measure(control).await.join("\n")));
        }
        Order::AddProxy { .. }
        | Order::ReinitProxy { .. }
        | Order::DrainProxy { .. }
        | Order::RemoveProxy { .. }
        | Order::SignOffProxy { .. }
        | Order::Backup => {
            return registry::execute(registry, order, consent).await;
        }
        Order::Restore { .. } | Order::Recover { .. } => {
            let result = registry::execute(registry, order, consent).await?;
            migrations.forget_drains().await;
            return Ok(result);
        }
        order => return execute_on_groups(control, migrations, order, consent).await,
    }
    Ok(OrderResult::Done)
}

/// Executes an order that concerns the servers of groups, or their slots.
async fn execute_on_groups(
    control: &Control,
    migrations: &Migrations,
    order: Order,
    consent: Consent,
) -> Result<OrderResult> {
    match order {
        Order::CreateGroup { group } => {
            control.change_one(|product| product.create_group(group)).await?;
        }
        Order::RemoveGroup { group } => {
            control.change_one(|product| product.remove_group(group)).await?;
        }
        Order::AddServer { group, addr, datacenter } => {
            new_servers::check(control, &addr).await?;
            control.change_one(|product| product.add_server(group, &addr, &datacenter)).await?;
            control.warn_of_members(&[addr]).await;
        }
        Order::AddReplica { group, addr, datacenter } => {
            groups::add_replica(control, group, &addr, &datacenter, consent).await?;
        }
        Order::AddServers { addrs } => new_servers::add(control, &addrs, consent).await?,
        Order::CheckServers { groups } => {
            return Ok(OrderResult::Flaws(planned_groups::check(control, &groups).await));
        }
        Order::Import { groups, slots } => groups::import(control, &groups, &slots).await?,
        Order::RemoveServer { group, addr } => {
            groups::remove_server(control, group, &addr, consent).await?;
        }
        Order::Promote { group, addr } => {
            return roles::promote(control, group, &addr, consent).await;
        }
        Order::Maintain { addr } => {
            return maintenance::begin(control, &addr).await.map(OrderResult::Text);
        }
        Order::SetReplicaReads { group, addr, is_enabled } => {
            groups::set_replica_reads(control, group, addr.as_deref(), is_enabled).await?;
        }
        Order::Synchronize { addr } => roles::synchronize(control, &addr, consent).await?,
        Order::CancelSynchronization { addr } => {
            groups::cancel_synchronization(control, &addr).await?;
        }
        Order::ExpectRestore { group, is_expected } => {
            return maintenance::expect_restore(control, group, is_expected).await;
        }
        Order::Resend { group: Some(group) } => groups::resend_group(control, group).await?,
        Order::Resend { group: None } => groups::resend_all(control).await?,
        order => return slots::execute(migrations, order, consent).await,
    }
    Ok(OrderResult::Done)
}
