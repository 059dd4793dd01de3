//! The order that each command sends to the dashboard.

use admin_api::SlotSet;
use anyhow::{Context as _, Result, bail};
use dashboard::product::Share;
use dashboard::{Allowed, Order};
use routing::{BackendAddr, SlotId};

use super::Client;
use crate::cli::{
    GroupCommand, MigrationsCommand, ProductCommand, ProxiesCommand, SentinelsCommand,
};

/// The accepted risks that have their own options. The risk for scripts is only accepted after a refusal.
pub(super) fn allowed(eviction: bool, broken_scripts: bool) -> Allowed {
    Allowed { eviction, broken_scripts, scripts: false }
}

/// The order for a command.
pub(super) async fn order(dashboard: &Client<'_>, command: &ProductCommand) -> Result<Order> {
    Ok(match command {
        // These commands have no order, or have their own function that reads the response, so they
        // do not get here. The placeholder is harmless: an unconfirmed rebalance only plans.
        ProductCommand::Status
        | ProductCommand::Health(_)
        | ProductCommand::Apply(_)
        | ProductCommand::Maintenance { .. }
        | ProductCommand::Drill { .. }
        | ProductCommand::Events { .. }
        | ProductCommand::Keys { .. }
        | ProductCommand::Import { .. }
        | ProductCommand::Rebalance { .. } => {
            Order::Rebalance { is_confirmed: false, by: Share::Slots, allow: Allowed::default() }
        }
        ProductCommand::Promote { server, .. } => {
            let group = group_of(dashboard, server).await?;
            let addr = server.to_string();
            Order::Promote { group, addr }
        }
        ProductCommand::Backups(command) => crate::commands::backups::order(command)?,
        ProductCommand::Durability { mode } => Order::SetDurability { mode: *mode },
        ProductCommand::Assign { to, slots, yes } => {
            if !yes {
                check_offline(dashboard, slots).await?;
            }
            Order::Assign { slots: slots.iter().map(|slot| (slot.number(), *to)).collect() }
        }
        ProductCommand::Migrate {
            to,
            slots: Some(slots),
            allow_eviction,
            allow_broken_scripts,
            ..
        } => {
            let allow = allowed(*allow_eviction, *allow_broken_scripts);
            let slots = slots.iter().map(|slot| (slot.number(), *to)).collect();
            Order::Migrate { slots, allow, options: None }
        }
        ProductCommand::Migrate {
            to,
            slots: None,
            from,
            count,
            allow_eviction,
            allow_broken_scripts,
            ..
        } => Order::MigrateSome {
            source: from.unwrap_or_default(),
            target: *to,
            count: count.unwrap_or_default(),
            allow: allowed(*allow_eviction, *allow_broken_scripts),
        },
        ProductCommand::Migrations { command } => migrations_order(command),
        ProductCommand::Group { command } => group_order(dashboard, command).await?,
        ProductCommand::Sentinels { command } => sentinels_order(command),
        ProductCommand::Proxies { command } => match command {
            ProxiesCommand::Add { proxy, .. } => {
                Order::AddProxy { addr: proxy.to_string(), is_new: false }
            }
            ProxiesCommand::Resend { proxy } => {
                Order::ReinitProxy { token: token_of(dashboard, proxy).await? }
            }
            ProxiesCommand::Drain { proxy } => {
                Order::DrainProxy { token: token_of(dashboard, proxy).await? }
            }
            ProxiesCommand::Remove { proxy, force, .. } => {
                let token = token_of(dashboard, proxy).await?;
                Order::RemoveProxy { token, is_forced: *force }
            }
        },
    })
}

fn sentinels_order(command: &SentinelsCommand) -> Order {
    match command {
        SentinelsCommand::Add { sentinels } => {
            Order::AddSentinels { addrs: sentinels.iter().map(ToString::to_string).collect() }
        }
        SentinelsCommand::Resync => Order::ResyncSentinels,
        SentinelsCommand::Remove { sentinel, force } => {
            Order::RemoveSentinel { addr: sentinel.to_string(), is_forced: *force }
        }
    }
}

fn migrations_order(command: &MigrationsCommand) -> Order {
    match command {
        MigrationsCommand::Pause => Order::PauseMigrations { is_paused: true },
        MigrationsCommand::Resume { .. } => Order::PauseMigrations { is_paused: false },
        MigrationsCommand::Cancel { slots } => {
            Order::CancelMigrations { slots: slots.iter().map(SlotId::number).collect() }
        }
        MigrationsCommand::DeleteStray { slots, .. } => {
            Order::DeleteStrayKeys { slots: slots.iter().map(SlotId::number).collect() }
        }
        MigrationsCommand::Limit { keys_per_second, bytes_per_second } => {
            let keys_per_second = *keys_per_second;
            let bytes_per_second = *bytes_per_second;
            Order::LimitMigrations { keys_per_second, bytes_per_second }
        }
    }
}

/// Refuses to assign slots that are still served, whose keys would be left behind. Only earlier versions of
/// the dashboard need this check: they assign slots without a look at their keys, and do not report
/// `failover`.
async fn check_offline(dashboard: &Client<'_>, slots: &SlotSet) -> Result<()> {
    let report = dashboard.product().await?;
    let served = slots.iter().find(|slot| !report.offline.contains(*slot));
    if report.failover.is_empty()
        && let Some(slot) = served
    {
        bail!("slot {slot} is not offline: `migrate` moves its keys, --force leaves them behind");
    }
    Ok(())
}

async fn token_of(dashboard: &Client<'_>, proxy: &BackendAddr) -> Result<String> {
    let report = dashboard.product().await?;
    let known = report.proxies.into_iter().find(|one| one.admin_addr == proxy.as_str());
    let known = known.with_context(|| format!("no proxy has the admin address {proxy}"))?;
    Ok(known.token)
}

async fn group_order(dashboard: &Client<'_>, command: &GroupCommand) -> Result<Order> {
    Ok(match command {
        GroupCommand::Add { servers, .. } => {
            Order::AddServers { addrs: servers.iter().map(ToString::to_string).collect() }
        }
        GroupCommand::Ensure { .. }
        | GroupCommand::Synchronize { .. }
        | GroupCommand::CheckServer { .. } => bail!("this command is not one order"),
        GroupCommand::Create { group, server, datacenter } => {
            // An empty group remains if its server was refused.
            let groups = dashboard.product().await?.groups;
            if !groups.iter().any(|one| one.id == *group && one.servers.is_empty()) {
                dashboard.order(&Order::CreateGroup { group: *group }).await?;
            }
            Order::AddServer {
                group: *group,
                addr: server.to_string(),
                datacenter: datacenter.clone(),
            }
        }
        GroupCommand::AddReplica { group, server, datacenter, .. } => Order::AddReplica {
            group: *group,
            addr: server.to_string(),
            datacenter: datacenter.clone(),
        },
        GroupCommand::ReplicaReads { is_enabled, server, group } => {
            let group = match server {
                Some(server) => Some(group_of(dashboard, server).await?),
                None => *group,
            };
            let addr = server.as_ref().map(ToString::to_string);
            Order::SetReplicaReads { group, addr, is_enabled: *is_enabled }
        }

        GroupCommand::RemoveServer { server, .. } => {
            let group = group_of(dashboard, server).await?;
            Order::RemoveServer { group, addr: server.to_string() }
        }
        GroupCommand::Drain { group, cancel: true, .. } => Order::CancelDrain { group: *group },
        GroupCommand::Drain { group, allow_eviction, allow_broken_scripts, .. } => {
            let allow = allowed(*allow_eviction, *allow_broken_scripts);
            Order::DrainGroup { group: *group, allow }
        }
        GroupCommand::ExpectRestore { group, cancel } => {
            Order::ExpectRestore { group: *group, is_expected: !cancel }
        }
        GroupCommand::Remove { group } => Order::RemoveGroup { group: *group },
    })
}

async fn group_of(dashboard: &Client<'_>, server: &BackendAddr) -> Result<u16> {
    let group = dashboard.product().await?.group_of(server.as_str()).map(|group| group.id);
    group.with_context(|| format!("no group has the server {server}"))
}
