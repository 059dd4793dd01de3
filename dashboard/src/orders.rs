//! The requests that change a product, and how the leader executes them.

mod record;
mod slots;
mod text;

use std::collections::BTreeSet;

use coordinator::codis3::SyncState;
use serde::{Deserialize, Serialize};

use crate::control::{Control, all_slots};
use crate::error::DashboardError;
use crate::guard::{self, Consent, copies};
use crate::migrations::Migrations;
use crate::migrations::requests::Allowed;
use crate::product::{Product, ProductChange, RebalancePlan, Refusal, Share, plan_import};
use crate::proxy_orders::{add_proxy, bring_online, drain_proxy, known_proxy, remove_proxy};
use crate::replication::slots_of_group;
use crate::{maintenance, new_servers, roles, sentinels};
use record::Record;

/// A request that changes the product. In JSON, `order` has the name of the variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "snake_case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields have the names of the variants' nouns")]
pub enum Order {
    /// Creates an empty group.
    CreateGroup { group: u16 },
    /// Removes an empty group.
    RemoveGroup { group: u16 },
    /// Spreads the slots of a group over the other groups, and then removes it with its servers.
    DrainGroup {
        group: u16,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Ends that, and cancels the migrations of the group.
    CancelDrain { group: u16 },
    /// Adds a server to a group.
    AddServer {
        group: u16,
        addr: String,
        #[serde(default)]
        datacenter: String,
    },
    /// Adds a server to a group and lets it replicate the primary.
    AddReplica {
        group: u16,
        addr: String,
        #[serde(default)]
        datacenter: String,
    },
    /// Removes a server from a group.
    RemoveServer { group: u16, addr: String },
    /// Adds primaries with their replicas, one group each, and assigns offline slots to them.
    AddServers { addrs: Vec<String> },
    /// Takes over the groups of an earlier product, with their servers, and its slots with their groups.
    Import { groups: Vec<(u16, Vec<String>)>, slots: Vec<(u16, u16)> },
    /// Makes a replica the primary of its group.
    Promote { group: u16, addr: String },
    /// Takes a server out of use, so that it can be restarted. If it is a primary, a replica is promoted first.
    Maintain { addr: String },
    /// Returns what would happen if the primary of a group died. Changes nothing.
    Drill { group: u16 },
    /// Lets a server serve reads; without an address, all servers of the group; without a group, all.
    SetReplicaReads { group: Option<u16>, addr: Option<String>, is_enabled: bool },
    /// Lets a server replicate the primary of its group.
    Synchronize { addr: String },
    /// Withdraws that request.
    CancelSynchronization { addr: String },
    /// Sends the slots of a group to all proxies again; without a group, all slots.
    Resend { group: Option<u16> },
    /// Registers the proxy with this admin address, and starts it.
    AddProxy { addr: String, is_new: bool },
    /// Sends all slots to a proxy and starts it.
    ReinitProxy { token: String },
    /// Lets the clients of a proxy find other ones. It is stopped and removed when the last client has left.
    DrainProxy { token: String },
    /// Stops a proxy and removes it. With `is_forced`, also if it does not answer.
    RemoveProxy { token: String, is_forced: bool },
    /// Requests migrations: slots with their new groups.
    Migrate {
        slots: Vec<(u16, u16)>,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Fails if these migrations would be refused. Changes nothing.
    CheckMigrations {
        slots: Vec<(u16, u16)>,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Requests the migration of some slots of a group.
    MigrateSome {
        source: u16,
        target: u16,
        count: usize,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Cancels the migrations of slots. If they have begun, their keys return, also those of slots that migrate
    /// together with them.
    CancelMigrations { slots: Vec<u16> },
    /// Lets a migration that waits because of stray keys delete them: the keys that its target has in these slots.
    DeleteStrayKeys { slots: Vec<u16> },
    /// Lets all requested migrations continue if their targets evict keys.
    AllowEviction,
    /// Pauses or resumes all migrations.
    PauseMigrations { is_paused: bool },
    /// Limits the keys and bytes per second of each migration; 0: no limit.
    LimitMigrations { keys_per_second: u64, bytes_per_second: u64 },
    /// Assigns slots without moving keys; group 0: offline.
    Assign { slots: Vec<(u16, u16)> },
    /// Plans an even distribution; with `is_confirmed`, the migrations are requested.
    Rebalance {
        is_confirmed: bool,
        #[serde(default)]
        by: Share,
        #[serde(default, skip_serializing_if = "Allowed::is_nothing")]
        allow: Allowed,
    },
    /// Adds Sentinels, which monitor all groups from then on.
    AddSentinels { addrs: Vec<String> },
    /// Removes a Sentinel. With `is_forced`, also if it does not answer.
    RemoveSentinel { addr: String, is_forced: bool },
    /// Configures all Sentinels again, and sends them to all proxies.
    ResyncSentinels,
    /// Removes the proxy with this admin address, if it confirms that it has stopped.
    SignOffProxy { addr: String },
    /// Returns a backup of the product, as a JSON text.
    Backup,
    /// Replaces the product by a backup.
    Restore { backup: serde_json::Value },
    /// Lets an outdated dashboard take the state from the proxies; with `keeps_product`, they get its state instead.
    Recover {
        #[serde(default)]
        keeps_product: bool,
    },
}

impl Order {
    /// Whether the order has only been accepted when it returns.
    #[must_use]
    pub fn is_queued(&self) -> bool {
        matches!(
            self,
            Self::Migrate { .. }
                | Self::MigrateSome { .. }
                | Self::Rebalance { .. }
                | Self::DrainGroup { .. }
                | Self::DeleteStrayKeys { .. }
        )
    }

    /// The accepted risks of an order that starts migrations.
    pub fn allowed_mut(&mut self) -> Option<&mut Allowed> {
        match self {
            Self::Migrate { allow, .. }
            | Self::MigrateSome { allow, .. }
            | Self::Rebalance { allow, .. }
            | Self::DrainGroup { allow, .. } => Some(allow),
            _ => None,
        }
    }

    /// The proxy that the order concerns.
    #[must_use]
    pub fn proxy_token(&self) -> Option<&str> {
        match self {
            Self::ReinitProxy { token }
            | Self::DrainProxy { token }
            | Self::RemoveProxy { token, .. } => Some(token),
            _ => None,
        }
    }
}

/// The result of an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OrderResult {
    /// It was executed.
    Done,
    /// The new groups of slots, planned or requested.
    Plan(RebalancePlan),
    /// A message for the operator.
    Text(String),
}

/// Executes an order, and adds it to the event log if it is a change.
pub(crate) async fn execute_and_note(
    control: &Control,
    migrations: &Migrations,
    order: Order,
    user: &str,
    consent: Consent,
) -> Result<OrderResult, DashboardError> {
    let record = Record::begin(control, migrations, &order);
    let executed = Box::pin(execute(control, migrations, order, consent));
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
    crate::proxy_orders::check_order(control, &order)?;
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
            remove_server(control, group, &addr, consent).await?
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
        Order::CancelSynchronization { addr } => {
            let unknown = || Refusal::new(format!("no group has the server {addr}"));
            one(control, |product| {
                product.set_sync_state(&addr, SyncState::Nothing).ok_or_else(unknown)
            })
            .await?;
        }
        Order::Resend { group: Some(group) } => resend_group(control, group).await?,
        Order::Resend { group: None } => resend_all(control).await?,
        Order::AddProxy { addr, is_new } => add_proxy(control, &addr, is_new, consent).await?,
        Order::ReinitProxy { token } => {
            let proxy = known_proxy(control, &token)?;
            bring_online(control, &proxy).await.map_err(DashboardError::Proxies)?;
        }
        Order::DrainProxy { token } => drain_proxy(control, &token).await?,
        Order::RemoveProxy { token, is_forced } => remove_proxy(control, &token, is_forced).await?,
        Order::AddSentinels { addrs } => sentinels::add(control, &addrs).await?,
        Order::RemoveSentinel { addr, is_forced } => {
            sentinels::remove(control, &addr, is_forced).await?;
        }
        Order::ResyncSentinels => sentinels::configure_all(control).await?,
        Order::SignOffProxy { .. } | Order::Backup => {
            return crate::proxy_orders::execute(control, order, consent).await;
        }
        Order::Restore { .. } | Order::Recover { .. } => {
            let result = crate::proxy_orders::execute(control, order, consent).await?;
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
    // A name of the old product may have no meaning on this machine.
    for addr in groups.iter().filter_map(|(_, addrs)| addrs.first()) {
        new_servers::check(control, addr).await?;
    }
    control.change(|product| plan_import(product, groups, slots)).await?;
    control.fill(&all_slots()).await
}

async fn resend_group(control: &Control, group: u16) -> Result<(), DashboardError> {
    control.read(|product| product.existing_group(group).map(drop))?;
    control.fill(&slots_of_group(control, group)).await?;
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
