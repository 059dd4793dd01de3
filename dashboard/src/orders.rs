//! The requests that change a product, and how the leader executes them.

use std::collections::BTreeSet;
use std::fmt;

use coordinator::codis3::SyncState;
use serde::{Deserialize, Serialize};
use slog::info;

use crate::control::{Control, all_slots, slots_of};
use crate::error::DashboardError;
use crate::guard::Consent;
use crate::migrations::requests::{self, Allowed};
use crate::migrations::{Migrations, slot_set};
use crate::product::{
    Product, ProductChange, RebalancePlan, Refusal, Share, allow_eviction, plan_import,
};
use crate::proxy_orders::{add_proxy, bring_online, drain_proxy, known_proxy, remove_proxy};
use crate::replication::{self, slots_of_group};
use crate::store::Document;
use crate::{maintenance, new_servers, roles, sentinels, weights};

/// A request that changes the product. In JSON, `order` has the name of the variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "snake_case", deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields have the names of the variants' nouns")]
pub enum Order {
    /// Creates an empty group.
    CreateGroup { group: u16 },
    /// Removes an empty group.
    RemoveGroup { group: u16 },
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
}

impl Order {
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

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateGroup { group } => write!(f, "create group {group}"),
            Self::RemoveGroup { group } => write!(f, "remove group {group}"),
            Self::AddServer { group, addr, .. } => write!(f, "add {addr} to group {group}"),
            Self::AddReplica { group, addr, .. } => {
                write!(f, "add the replica {addr} to group {group}")
            }
            Self::RemoveServer { group, addr } => write!(f, "remove {addr} from group {group}"),
            Self::AddServers { addrs } => write!(f, "add servers: {}", addrs.join(", ")),
            Self::Import { groups, slots } => {
                write!(f, "import {} groups and {} slots", groups.len(), slots.len())
            }
            Self::Promote { group, addr } => write!(f, "promote {addr} in group {group}"),
            Self::Maintain { addr } => write!(f, "take {addr} out of use for its maintenance"),
            Self::Drill { group } => {
                write!(f, "simulate the death of the primary of group {group}")
            }
            Self::SetReplicaReads { group, addr, is_enabled } => {
                let verb = if *is_enabled { "enable" } else { "disable" };
                let group =
                    group.map_or_else(|| "all groups".to_owned(), |id| format!("group {id}"));
                write!(
                    f,
                    "{verb} reads of {} of {group}",
                    addr.as_deref().unwrap_or("all replicas")
                )
            }
            Self::Synchronize { addr } => write!(f, "synchronize {addr} with its primary"),
            Self::CancelSynchronization { addr } => {
                write!(f, "cancel the synchronization of {addr}")
            }
            Self::Resend { group: Some(group) } => write!(f, "send group {group} to all proxies"),
            Self::Resend { group: None } => write!(f, "send all slots to all proxies"),
            Self::AddProxy { addr, .. } => write!(f, "add the proxy {addr}"),
            Self::ReinitProxy { token } => write!(f, "send all slots to the proxy {token}"),
            Self::DrainProxy { token } => write!(f, "drain the proxy {token}"),
            Self::RemoveProxy { token, .. } => write!(f, "remove the proxy {token}"),
            Self::Migrate { slots, .. } => write!(f, "migrate {} slots", slots.len()),
            Self::CheckMigrations { slots, .. } => write!(f, "check {} migrations", slots.len()),
            Self::AllowEviction => write!(f, "let the targets of all migrations evict keys"),
            Self::MigrateSome { source, target, count, .. } => {
                write!(f, "migrate {count} slots from group {source} to group {target}")
            }
            Self::CancelMigrations { slots } => {
                write!(f, "cancel the migration of slots {}", slot_set(slots))
            }
            Self::DeleteStrayKeys { slots } => {
                write!(f, "delete the stray keys of slots {}", slot_set(slots))
            }
            Self::PauseMigrations { is_paused: true } => write!(f, "pause all migrations"),
            Self::PauseMigrations { is_paused: false } => write!(f, "resume all migrations"),
            Self::LimitMigrations { keys_per_second, bytes_per_second } => {
                match (keys_per_second, bytes_per_second) {
                    (0, 0) => write!(f, "remove the limit for migrations"),
                    (keys, 0) => write!(f, "limit migrations to {keys} keys per second"),
                    (0, bytes) => write!(f, "limit migrations to {bytes} bytes per second"),
                    (keys, bytes) => {
                        write!(f, "limit migrations to {keys} keys and {bytes} bytes per second")
                    }
                }
            }
            Self::Assign { slots } => write!(f, "assign {} slots", slots.len()),
            Self::Rebalance { by: Share::Slots, .. } => write!(f, "rebalance the slots"),
            Self::Rebalance { by, .. } => write!(f, "rebalance the slots by {by}"),
            Self::AddSentinels { addrs } => write!(f, "add Sentinels: {}", addrs.join(", ")),
            Self::RemoveSentinel { addr, .. } => write!(f, "remove the Sentinel {addr}"),
            Self::ResyncSentinels => write!(f, "configure all Sentinels"),
        }
    }
}

/// The text of an order for the event log: with the address of a proxy instead of its token.
fn describe(order: &Order, product: &Product) -> String {
    let mut text = order.to_string();
    if let Order::Migrate { allow, .. }
    | Order::MigrateSome { allow, .. }
    | Order::Rebalance { allow, .. } = order
    {
        text += if allow.scripts { ", although clients use scripts" } else { "" };
        text += if allow.eviction { ", with eviction allowed" } else { "" };
    }
    let proxy = order.proxy_token().and_then(|token| product.proxy(token));
    proxy.map_or_else(|| text.clone(), |proxy| text.replace(&proxy.token, &proxy.admin_addr))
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
    let text = control.read(|product| describe(&order, product));
    let is_change = !matches!(
        order,
        Order::Rebalance { is_confirmed: false, .. } | Order::CheckMigrations { .. }
    );
    let done = execute(control, migrations, order, consent).await;
    if is_change {
        let error = done.as_ref().err().map(ToString::to_string);
        let result = error.as_deref().unwrap_or("done");
        info!(control.log, "request"; "action" => &text, "user" => user, "result" => result);
        control.note(user, text, error).await;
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
    match order {
        Order::CreateGroup { group } => one(control, |product| product.create_group(group)).await?,
        Order::RemoveGroup { group } => one(control, |product| product.remove_group(group)).await?,
        Order::AddServer { group, addr, datacenter } => {
            new_servers::check(control, &addr).await?;
            one(control, |product| product.add_server(group, &addr, &datacenter)).await?;
        }
        Order::AddReplica { group, addr, datacenter } => {
            new_servers::check(control, &addr).await?;
            roles::check_replica(control, group, &addr, consent).await?;
            one(control, |product| product.add_server(group, &addr, &datacenter)).await?;
            roles::release(control, &addr).await?;
        }
        Order::AddServers { addrs } => new_servers::add(control, &addrs).await?,
        Order::Import { groups, slots } => import(control, &groups, &slots).await?,
        Order::RemoveServer { group, addr } => {
            one(control, |product| product.remove_server(group, &addr)).await?;
            resend_group(control, group).await?;
        }
        Order::Promote { group, addr } => {
            return replication::order_promotion(control, group, &addr, consent).await;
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
        Order::Resend { group: None } => {
            let groups: Vec<u16> =
                control.read(|product| product.groups().map(|one| one.id).collect());
            control.fill(&all_slots()).await?;
            for group in groups {
                set_in_sync(control, group).await?;
            }
        }
        Order::AddProxy { addr, is_new } => add_proxy(control, &addr, is_new).await?,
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
        order => return execute_for_slots(control, migrations, order).await,
    }
    Ok(OrderResult::Done)
}

/// Executes an order that concerns slots.
async fn execute_for_slots(
    control: &Control,
    migrations: &Migrations,
    order: Order,
) -> Result<OrderResult, DashboardError> {
    match order {
        Order::Migrate { slots, allow } => requests::request(control, &slots, allow).await?,
        Order::CheckMigrations { slots, allow } => requests::check(control, &slots, allow).await?,
        Order::AllowEviction => {
            control.change(|product| Ok(allow_eviction(product, all_slots().into_iter()))).await?;
        }
        Order::MigrateSome { source, target, count, allow } => {
            let slots = control.read(|product| product.some_slots(source, count))?;
            let slots: Vec<_> = slots.into_iter().map(|slot| (slot, target)).collect();
            requests::request(control, &slots, allow).await?;
        }
        Order::CancelMigrations { slots } => {
            let withdrawn = control.change(|product| product.withdraw_migrations(&slots)).await?;
            if !migrations.cancel(&slots) && withdrawn.is_empty() {
                let text = "none of the slots has a migration that can be cancelled";
                return Err(Refusal::new(text).into());
            }
        }
        Order::DeleteStrayKeys { slots } => migrations.delete_stray_keys(control, &slots)?,
        Order::PauseMigrations { is_paused } => {
            migrations.set_paused(is_paused);
            control.store_document(Document::Migrations, migrations.encode()).await?;
        }
        Order::LimitMigrations { keys_per_second, bytes_per_second } => {
            migrations.set_rates(keys_per_second, bytes_per_second);
            control.store_document(Document::Migrations, migrations.encode()).await?;
        }
        Order::Assign { slots } => {
            let changes = control.change(|product| product.assign(&slots)).await?;
            control.fill(&slots_of(&changes)).await?;
        }
        Order::Rebalance { is_confirmed, by, allow } => {
            let plan = weights::plan(control, by).await?;
            if is_confirmed {
                let slots: Vec<_> = plan.iter().map(|(slot, group)| (*slot, *group)).collect();
                requests::request(control, &slots, allow).await?;
            }
            return Ok(OrderResult::Plan(plan));
        }
        // All others were executed before.
        _ => {}
    }
    Ok(OrderResult::Done)
}

pub(crate) async fn one(
    control: &Control,
    plan: impl FnOnce(&Product) -> Result<ProductChange, Refusal>,
) -> Result<(), DashboardError> {
    control.change(|product| Ok(vec![plan(product)?])).await.map(drop)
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
