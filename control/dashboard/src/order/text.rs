//! The texts of orders, for the event log and the command line.

use std::collections::BTreeMap;
use std::fmt;

use admin_api::backups::BackupNote;
use routing::placement::{PlacementRule, RuleReplacement};

use super::{KeysResult, Order, RESTORE_TEXT};
use crate::product::{Share, slots_text};

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::CreateGroup { group } => write!(f, "create group {group}"),
            Self::RemoveGroup { group } => write!(f, "remove group {group}"),
            Self::DrainGroup { group, .. } => write!(f, "drain group {group}"),
            Self::CancelDrain { group } => write!(f, "cancel the drain of group {group}"),
            Self::AddServer { group, addr, .. } => write!(f, "add {addr} to group {group}"),
            Self::AddReplica { group, addr, .. } => {
                write!(f, "add the replica {addr} to group {group}")
            }
            Self::RemoveServer { group, addr } => write!(f, "remove {addr} from group {group}"),
            Self::AddServers { addrs } => write!(f, "add servers: {}", addrs.join(", ")),
            Self::Import { groups, slots } => {
                write!(f, "import {} groups and {} slots", groups.len(), slots.len())
            }
            Self::CheckServers { .. } => f.write_str("check servers"),
            Self::Promote { group, addr } => write!(f, "promote {addr} in group {group}"),
            Self::Maintain { addr } => write!(f, "take {addr} out of use for its maintenance"),
            Self::ExpectRestore { group, is_expected } => {
                f.write_str(&restore(*group, *is_expected))
            }
            Self::SetDurability { mode } => write!(f, "set the durability to {mode}"),
            Self::Drill { group } => f.write_str(&drill(*group)),
            Self::SetReplicaReads { group, addr, is_enabled } => {
                f.write_str(&replica_reads(*group, addr.as_deref(), *is_enabled))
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
            Self::Migrate { slots, .. } => write!(f, "migrate {}", targets(slots)),
            Self::CheckMigrations { slots, .. } => write!(f, "check {} migrations", slots.len()),
            Self::AllowEviction => write!(f, "let the targets of all migrations evict keys"),
            Self::MigrateSome { source, target, count, .. } => {
                write!(f, "migrate {count} slots from group {source} to group {target}")
            }
            Self::CancelMigrations { slots } => {
                write!(f, "cancel the migration of slots {}", slots_text(slots))
            }
            Self::DeleteStrayKeys { slots } => {
                write!(f, "delete the stray keys of slots {}", slots_text(slots))
            }
            Self::PauseMigrations { is_paused: true } => write!(f, "pause all migrations"),
            Self::PauseMigrations { is_paused: false } => write!(f, "resume all migrations"),
            Self::LimitMigrations { keys_per_second, bytes_per_second } => {
                f.write_str(&limits(*keys_per_second, *bytes_per_second))
            }
            Self::Assign { slots } => write!(f, "assign {}", targets(slots)),
            Self::Rebalance { by: Share::Slots, .. } => write!(f, "rebalance the slots"),
            Self::Rebalance { by, .. } => write!(f, "rebalance the slots by {by}"),
            Self::AddSentinels { addrs } => write!(f, "add Sentinels: {}", addrs.join(", ")),
            Self::RemoveSentinel { addr, .. } => write!(f, "remove the Sentinel {addr}"),
            Self::ResyncSentinels => write!(f, "configure all Sentinels"),
            Self::SignOffProxy { addr } => write!(f, "sign off the proxy {addr}"),
            Self::Backup => write!(f, "save a backup"),
            Self::Restore { .. } => f.write_str(RESTORE_TEXT),
            Self::Recover { keeps_product: false } => write!(f, "take the state from the proxies"),
            Self::Recover { .. } => write!(f, "replace the newer slots of the proxies"),
            order => f.write_str(&of_rules(order).unwrap_or_else(|| of_keys(order))),
        }
    }
}

fn of_rules(order: &Order) -> Option<String> {
    Some(match order {
        Order::ChangePlacement { replace: Some(all), .. } => replaced(all),
        Order::ChangePlacement { add, remove, .. } => rules(add, remove),
        Order::DismissRecords { records } => {
            format!(
                "dismiss the records of {:.64}",
                records.command.as_deref().unwrap_or("all commands")
            )
        }
        Order::VouchForScript { digest, is_withdrawn: false } => {
            format!("vouch for the script {digest:.40}")
        }
        Order::VouchForScript { digest, is_withdrawn: true } => {
            format!("no longer vouch for the script {digest:.40}")
        }
        Order::SuggestPlacement { .. } | Order::PlanPlacement { .. } | Order::FindCrowdedSlots => {
            "examine the rules".to_owned()
        }
        _ => return None,
    })
}

fn of_keys(order: &Order) -> String {
    match order {
        Order::ReleaseKeys { result: Some(KeysResult::Saved(_)), .. } => "save all keys".to_owned(),
        Order::ReleaseKeys { result: Some(KeysResult::Loaded(keys)), .. } => {
            format!("load {keys} keys")
        }
        Order::CloseKeys { .. } => "close the product for a load".to_owned(),
        Order::OpenKeys { .. } => "open the product after a load".to_owned(),
        Order::NoteBackup { note: BackupNote::Restored } => {
            "prove the restore of a backup".to_owned()
        }
        Order::NoteBackup { note: BackupNote::RestoreFailed(_) } => {
            "report a failed trial restore".to_owned()
        }
        Order::NoteBackup { .. } => "report a failed backup".to_owned(),
        Order::StartImport { sources, .. } => {
            format!("import {}", Vec::from_iter(sources.iter().map(ToString::to_string)).join(", "))
        }
        Order::VerifyImport => "verify the import".to_owned(),
        Order::FinishImport { is_forced: false } => "finish the import".to_owned(),
        Order::FinishImport { .. } => "finish the import, forced".to_owned(),
        Order::CancelImport => "cancel the import".to_owned(),
        Order::MeasureKeys { .. } => "measure the memory of the keys".to_owned(),
        Order::StopMeasuring => "stop measuring the memory of the keys".to_owned(),
        _ => "reserve the keys".to_owned(),
    }
}

fn drill(group: u16) -> String {
    format!("simulate the death of the primary of group {group}")
}

fn restore(group: u16, is_expected: bool) -> String {
    format!("expect {} restore of group {group}", if is_expected { "a" } else { "no" })
}

fn replaced(RuleReplacement { old, new }: &RuleReplacement) -> String {
    let [add, remove] = [(new, old), (old, new)].map(|(all, others)| {
        Vec::from_iter(all.iter().filter(|rule| !others.contains(rule)).cloned())
    });
    rules(&add, &remove)
}

fn rules(add: &[PlacementRule], remove: &[PlacementRule]) -> String {
    let changes = [("add", add), ("remove", remove)].into_iter();
    let texts =
        changes.flat_map(|(verb, rules)| rules.iter().map(move |rule| format!("{verb} `{rule}`")));
    format!("change the placement rules: {}", Vec::from_iter(texts).join(", "))
}

fn replica_reads(group: Option<u16>, addr: Option<&str>, is_enabled: bool) -> String {
    let verb = if is_enabled { "enable" } else { "disable" };
    let group = group.map_or_else(|| "all groups".to_owned(), |id| format!("group {id}"));
    format!("{verb} reads of {} of {group}", addr.unwrap_or("all replicas"))
}

fn limits(keys_per_second: u64, bytes_per_second: u64) -> String {
    match (keys_per_second, bytes_per_second) {
        (0, 0) => "remove the limit for migrations".to_owned(),
        (keys, 0) => format!("limit migrations to {keys} keys per second"),
        (0, bytes) => format!("limit migrations to {bytes} bytes per second"),
        (keys, bytes) => format!("limit migrations to {keys} keys and {bytes} bytes per second"),
    }
}

/// The slots by their targets, such as `slots 0-9 to group 2; slots 10 to offline`.
fn targets(slots: &[(u16, u16)]) -> String {
    let mut by_group: BTreeMap<u16, Vec<u16>> = BTreeMap::new();
    for (slot, group) in slots {
        by_group.entry(*group).or_default().push(*slot);
    }
    let texts = by_group.iter().map(|(group, slots)| match group {
        0 => format!("slots {} to offline", slots_text(slots)),
        group => format!("slots {} to group {group}", slots_text(slots)),
    });
    if slots.is_empty() { "no slots".to_owned() } else { texts.collect::<Vec<_>>().join("; ") }
}
