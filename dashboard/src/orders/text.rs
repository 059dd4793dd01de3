//! The texts of orders, for the event log and the command line.

use std::fmt;

use super::Order;
use crate::migrations::slot_set;
use crate::product::{Product, Share};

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
            Self::SignOffProxy { addr } => write!(f, "sign off the proxy {addr}"),
            Self::Backup => write!(f, "save a backup"),
            Self::Restore { .. } => write!(f, "restore a backup"),
            Self::Recover { keeps_product: false } => write!(f, "take the state from the proxies"),
            Self::Recover { .. } => write!(f, "replace the newer slots of the proxies"),
        }
    }
}

/// The text of an order for the event log: with the address of a proxy instead of its token.
pub(super) fn describe(order: &Order, product: &Product) -> String {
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
