//! The difference between a product and a list of groups. Pure.
//!
//! A list of the file is matched with a group by its servers, whichever of them is the primary, so
//! a failover causes no change. Slots are only spread if a group comes or goes. Otherwise each run
//! would undo a rebalance by memory or load.

use std::collections::BTreeMap;
use std::fmt;

use admin_api::product::{GroupReport, ProductReport};
use anyhow::{Result, ensure};
use dashboard::product::slot_set;
use routing::BackendAddr;

use super::places::{self, Transfer};
use crate::start::Listed;

/// What the product should have.
pub(crate) struct Wanted {
    pub(super) groups: Vec<Vec<BackendAddr>>,
    /// The pattern of the servers that may be removed. `None`: all.
    pub(super) within: Option<String>,
    /// The first server of each group should be its primary.
    pub(super) has_primaries: bool,
}

impl Wanted {
    pub(super) fn lists(&self, addr: &str) -> bool {
        self.groups.iter().flatten().any(|listed| listed.as_str() == addr)
    }

    fn may_remove(&self, addr: &str) -> bool {
        self.within
            .as_ref()
            .is_none_or(|pattern| command::glob_matches(pattern.as_bytes(), addr.as_bytes()))
    }

    pub(super) fn may_remove_group(&self, group: &GroupReport) -> bool {
        let are_within = group.servers.iter().all(|server| self.may_remove(&server.addr));
        self.within.is_none() || (are_within && !group.servers.is_empty())
    }
}

/// One step of a plan. The variants are in the order of execution: nothing is removed before its replacement
/// is there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Change {
    KeepGroup(u16),
    AddGroup(String),
    AddReplica(u16, String),
    AwaitMigrations,
    /// Moves a replica. The fields are its present group, its address, and a server of its new group.
    MoveReplica(u16, String, String),
    Promote(u16, String),
    RemoveServer(u16, String),
    Spread(usize),
    RemoveGroup(u16),
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KeepGroup(id) => write!(f, "cancel the drain of group {id}"),
            Self::AddGroup(servers) => write!(f, "add a group with {servers}"),
            Self::AddReplica(id, addr) => write!(f, "add the replica {addr} to group {id}"),
            Self::AwaitMigrations => write!(f, "wait for the running migrations"),
            Self::MoveReplica(id, addr, to) => {
                write!(f, "move the replica {addr} from group {id} to the group of {to}")
            }
            Self::Promote(id, addr) => write!(f, "make {addr} the primary of group {id}"),
            Self::RemoveServer(id, addr) => write!(f, "remove {addr} from group {id}"),
            Self::Spread(1) => write!(f, "move all slots to the listed group"),
            Self::Spread(count) => write!(f, "spread the slots evenly over {count} groups"),
            Self::RemoveGroup(id) => write!(f, "remove group {id} with its servers"),
        }
    }
}

pub(super) struct Plan<'w> {
    pub(super) changes: Vec<Change>,
    /// The lists of the file, without the servers that still belong to another group.
    pub(super) settled: Vec<Vec<BackendAddr>>,
    /// The listed servers of the groups that exist.
    kept: BTreeMap<u16, &'w [BackendAddr]>,
    wanted: &'w Wanted,
}

impl<'w> Plan<'w> {
    pub(super) fn of(report: &ProductReport, wanted: &'w Wanted) -> Result<Self> {
        ensure!(report.outdated_for.is_none(), "the dashboard has no contact with its coordinator");
        ensure!(
            report.offline.is_empty() || report.groups.is_empty(),
            "slots {} are offline: assign them first",
            report.offline
        );
        let ids = places::matched(report, &wanted.groups)?;
        let mut kept = BTreeMap::new();
        let mut settled = Vec::new();
        let mut changes = Vec::new();
        for (id, servers) in ids.iter().zip(&wanted.groups) {
            let is_settled = |addr: &&BackendAddr| {
                report.group_of(addr.as_str()).is_none_or(|group| Some(group.id) == *id)
            };
            let own = Vec::from_iter(servers.iter().filter(is_settled).cloned());
            match id {
                Some(id) => {
                    kept.insert(*id, servers.as_slice());
                }
                None => changes.push(Change::AddGroup(Listed(&own, ", ").to_string())),
            }
            settled.push(own);
        }
        let plan = Self { changes: Vec::new(), settled, kept, wanted };
        // A listed group has no slots, or a group that has to go still has some.
        let is_uneven =
            |group: &GroupReport| plan.kept.contains_key(&group.id) == group.slots.is_empty();
        let spreads = plan.managed_groups(report).any(is_uneven) && !plan.moves(report).is_empty();
        let adds_group = !changes.is_empty();
        if adds_group || spreads {
            changes.push(Change::Spread(wanted.groups.len()));
        }
        if !report.moving_slots().is_empty() {
            changes.push(Change::AwaitMigrations);
        }
        let transfers = places::transfers(report, wanted, &ids)?;
        let mut later = Vec::new();
        for group in plan.managed_groups(report) {
            let is_target = |transfer: &Transfer<'_>| ids.get(transfer.to) == Some(&Some(group.id));
            let awaits_transfer = transfers.iter().any(|one| one.is_late && is_target(one));
            plan.change_group(report, group, awaits_transfer, &mut changes, &mut later);
        }
        for (list, is_late) in [(&mut changes, false), (&mut later, true)] {
            list.sort();
            // Transfers already have a safe order, so they are inserted after the sort, at the
            // place of `MoveReplica`.
            let place = list.partition_point(|change| *change <= Change::AwaitMigrations);
            let own = transfers.iter().filter(|transfer| transfer.is_late == is_late);
            list.splice(place..place, own.flat_map(|transfer| plan.changes_of(transfer)));
        }
        changes.extend(later);
        if wanted.has_primaries {
            for group in &report.groups {
                let promotion =
                    plan.listed_primary(group).filter(|promotion| !changes.contains(promotion));
                changes.extend(promotion);
            }
        }
        Ok(Self { changes, ..plan })
    }

    fn changes_of(&self, Transfer { addr, from, to, .. }: &Transfer<'_>) -> Vec<Change> {
        let mut changes = Vec::new();
        if from.servers.first().is_some_and(|primary| primary.addr == *addr) {
            changes.extend(self.promotion(from));
        }
        if let Some(mate) = self.settled.get(*to).and_then(|own| own.first()) {
            changes.push(Change::MoveReplica(from.id, addr.clone(), mate.to_string()));
        }
        changes
    }

    /// Adds the changes of one group to `changes`, or to `later` if they have to wait for the removal of a
    /// group. `awaits_transfer` means that a replica which moves to this group has to wait for such a
    /// removal.
    fn change_group(
        &self,
        report: &ProductReport,
        group: &GroupReport,
        awaits_transfer: bool,
        changes: &mut Vec<Change>,
        later: &mut Vec<Change>,
    ) {
        let id = group.id;
        let Some(listed) = self.kept.get(&id) else {
            return changes.push(Change::RemoveGroup(id));
        };
        if group.is_draining {
            changes.push(Change::KeepGroup(id));
        }
        let later_len_before = later.len();
        for addr in *listed {
            let change = Change::AddReplica(id, addr.to_string());
            match report.group_of(addr.as_str()) {
                None => changes.push(change),
                Some(other) if !self.kept.contains_key(&other.id) => later.push(change),
                Some(_) => {}
            }
        }
        let is_late = awaits_transfer || later.len() > later_len_before;
        let is_surplus = |addr: &str| !self.wanted.lists(addr) && self.wanted.may_remove(addr);
        for (place, server) in group.servers.iter().enumerate() {
            if !is_surplus(&server.addr) {
                continue;
            }
            // A replica that is down protects nothing, and the keys that move to its group would wait for it.
            let is_lost = place > 0 && server.error.is_some();
            let list = if is_late && !is_lost { &mut *later } else { &mut *changes };
            if place == 0 {
                list.extend(self.promotion(group));
            }
            list.push(Change::RemoveServer(id, server.addr.clone()));
        }
    }

    /// The promotion of the first listed server that is or can be in the group. Servers with the
    /// `replica-priority` 0 come last.
    fn promotion(&self, group: &GroupReport) -> Option<Change> {
        let listed = self.kept.get(&group.id)?;
        let own = self.settled.iter().find(|own| own.iter().any(|addr| listed.contains(addr)))?;
        let heir = own.iter().min_by_key(|addr| has_priority_zero(group, addr))?;
        Some(Change::Promote(group.id, heir.to_string()))
    }

    /// The promotion of the first listed server, if it is not the primary.
    fn listed_primary(&self, group: &GroupReport) -> Option<Change> {
        let first =
            self.kept.get(&group.id)?.iter().min_by_key(|addr| has_priority_zero(group, addr))?;
        (group.servers.first()?.addr != first.as_str())
            .then(|| Change::Promote(group.id, first.to_string()))
    }

    /// The line of a change, with the servers and keys that it concerns.
    pub(super) fn line(&self, report: &ProductReport, change: &Change) -> String {
        let keys = |group: &GroupReport| {
            let known = group.servers.first().filter(|primary| primary.error.is_none());
            known.map(|primary| primary.keys)
        };
        let amount = |keys: Option<u64>| {
            keys.map_or_else(
                || "an unknown number of keys".to_owned(),
                |count| format!("about {count} keys"),
            )
        };
        match change {
            Change::RemoveGroup(id) => {
                let group = report.groups.iter().filter(|group| group.id == *id);
                let servers = group.clone().flat_map(|group| &group.servers);
                let addrs = Vec::from_iter(servers.map(|server| server.addr.as_str()));
                let keys = amount(group.filter(|group| !group.slots.is_empty()).map(keys).sum());
                format!("{change} {}, which have {keys} now", addrs.join(", "))
            }
            Change::Spread(count) => {
                let total: usize = self.managed_groups(report).map(|group| group.slots.len()).sum();
                let leaving = |group: &GroupReport| {
                    let share = if self.kept.contains_key(&group.id) { total / count } else { 0 };
                    let all = group.slots.len();
                    let rest = group.slots.len().saturating_sub(share);
                    if rest == 0 { Some(0) } else { Some(keys(group)? * rest as u64 / all as u64) }
                };
                format!(
                    "{change}, which moves {}",
                    amount(self.managed_groups(report).map(leaving).sum())
                )
            }
            _ => change.to_string(),
        }
    }

    /// The plan for a later state.
    pub(super) fn renewed(&self, report: &ProductReport) -> Result<Self> {
        Self::of(report, self.wanted)
    }

    /// The groups that are listed or have to go. The others keep their servers and their slots.
    fn managed_groups<'r>(
        &self,
        report: &'r ProductReport,
    ) -> impl Iterator<Item = &'r GroupReport> {
        let groups = report.groups.iter();
        groups.filter(|group| {
            self.kept.contains_key(&group.id) || self.wanted.may_remove_group(group)
        })
    }

    pub(super) fn lists(&self, group: u16, addr: &str) -> bool {
        self.kept
            .get(&group)
            .is_some_and(|listed| listed.iter().any(|server| server.as_str() == addr))
    }

    /// The commands that make a change with a confirmation.
    pub(super) fn confirmations(&self, report: &ProductReport, change: &Change) -> Vec<String> {
        let command = match change {
            // The refusal of a new server already has its command.
            Change::KeepGroup(_)
            | Change::AddGroup(_)
            | Change::AddReplica(..)
            | Change::AwaitMigrations => return Vec::new(),
            Change::Promote(_, addr) => format!("promote {addr} --force"),
            Change::RemoveServer(_, addr) | Change::MoveReplica(_, addr, _) => {
                format!("group remove-server {addr} --yes")
            }
            Change::RemoveGroup(id) => format!("group drain {id} --yes"),
            Change::Spread(_) => {
                let moves = self.moves(report);
                let command = |group: &GroupReport| {
                    let arriving = moves.iter().filter(|(_, target)| **target == group.id);
                    let slots = slot_set(&Vec::from_iter(arriving.map(|(slot, _)| *slot)));
                    if slots.is_empty() {
                        return None;
                    }
                    let primary = group.servers.first()?;
                    Some(format!("slots move --slots {slots} --to {} --yes", primary.addr))
                };
                return report.groups.iter().filter_map(command).collect();
            }
        };
        vec![command]
    }

    /// The new group of each slot that has to move. One request fills and empties all groups, so no key moves
    /// twice.
    pub(super) fn moves(&self, report: &ProductReport) -> BTreeMap<u16, u16> {
        let mut groups = Vec::from_iter(self.managed_groups(report));
        let count = self.kept.len();
        let total: usize = groups.iter().map(|group| group.slots.len()).sum();
        // Groups that stay come first, the largest one in front. If the slots do not divide evenly,
        // the first groups get one more, so the fewest slots move. Groups that go get none.
        groups.sort_by_key(|group| {
            (!self.kept.contains_key(&group.id), std::cmp::Reverse(group.slots.len()))
        });
        let mut spare = Vec::new();
        let mut receivers = Vec::new();
        for (place, group) in groups.into_iter().enumerate() {
            let share = if place < count { total.saturating_sub(place).div_ceil(count) } else { 0 };
            spare.extend(group.slots.iter().skip(share).map(routing::SlotId::number));
            receivers
                .extend(std::iter::repeat_n(group.id, share.saturating_sub(group.slots.len())));
        }
        spare.into_iter().zip(receivers).collect()
    }
}

/// Whether a server has the `replica-priority` 0.
fn has_priority_zero(group: &GroupReport, addr: &BackendAddr) -> bool {
    group.servers.iter().any(|server| server.addr == addr.as_str() && server.priority == Some(0))
}
