//! Checks the form of an order, before anything executes, describes or records it.
//!
//! The leader has one thread, so the time of an oversized order would be missing for failovers. Viewers read
//! the event of an order, so it must not contain a password.

use routing::placement::RuleEdit;

use super::Order;
use crate::product::Refusal;

/// The most slots, groups or addresses in an order or a backup.
const ITEMS_MAX: usize = 4096;

impl Order {
    /// Checks what needs no product.
    ///
    /// # Errors
    /// The order exceeds a limit, or an address may contain a password.
    pub(crate) fn check_form(&self) -> Result<(), Refusal> {
        let addrs = self.addrs();
        check_count("addresses", addrs.len())?;
        if addrs.iter().any(|addr| routing::quotable(addr) != addr.as_str()) {
            let text = "this is not an address, use host:port. The password of a server belongs in \
                        `server_logins`";
            return Err(Refusal::new(text));
        }
        let check_rules =
            |edit: &RuleEdit| edit.check_count().map_err(|error| Refusal::new(error.to_string()));
        match self {
            Self::Import { groups, slots } => {
                check_count("groups", groups.len()).and(check_count("slots", slots.len()))
            }
            Self::Migrate { slots, .. }
            | Self::CheckMigrations { slots, .. }
            | Self::Assign { slots } => check_count("slots", slots.len()),
            Self::CancelMigrations { slots } | Self::DeleteStrayKeys { slots } => {
                check_count("slots", slots.len())
            }
            Self::CheckServers { groups } => check_count("groups", groups.len()),
            Self::PlanPlacement { edit } => check_rules(edit),
            Self::ChangePlacement { add, remove, replace, .. } => check_rules(&RuleEdit {
                add: add.clone(),
                remove: remove.clone(),
                replace: replace.clone(),
                before: None,
            }),
            _ => Ok(()),
        }
    }

    /// The servers, proxies and Sentinels that the order names.
    fn addrs(&self) -> Vec<&String> {
        match self {
            Self::AddServer { addr, .. }
            | Self::AddReplica { addr, .. }
            | Self::RemoveServer { addr, .. }
            | Self::Promote { addr, .. }
            | Self::Maintain { addr }
            | Self::SetReplicaReads { addr: Some(addr), .. }
            | Self::Synchronize { addr }
            | Self::CancelSynchronization { addr }
            | Self::AddProxy { addr, .. }
            | Self::SignOffProxy { addr }
            | Self::RemoveSentinel { addr, .. } => vec![addr],
            Self::AddServers { addrs } | Self::AddSentinels { addrs } => addrs.iter().collect(),
            Self::CheckServers { groups } => groups.iter().flatten().collect(),
            Self::Import { groups, .. } => groups.iter().flat_map(|(_, addrs)| addrs).collect(),
            _ => Vec::new(),
        }
    }
}

pub(crate) fn check_count(items: &str, count: usize) -> Result<(), Refusal> {
    if count > ITEMS_MAX {
        return Err(Refusal::new(format!("a request can have {ITEMS_MAX} {items}, not {count}")));
    }
    Ok(())
}
