//! The mode for durable writes, and the in-sync set of each group. `operations/in_sync.rs` changes the sets.
//!
//! A set includes the primary, so the promotion of a member does not change it.

use std::collections::BTreeMap;

use coordinator::codis3::Group;
use routing::durability::{AwaitedGroup, DurabilityForm, DurabilityMode, RunIds};
use serde::{Deserialize, Serialize};

use super::{Product, ProductChange, Refusal};

/// The most proxies that are listed in [`DurabilityForm::peers`].
const PEERS_MAX: usize = 16;

/// The mode for durable writes of a product, and the in-sync sets of its groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Durability {
    /// When writes are acknowledged.
    pub mode: DurabilityMode,
    /// By group.
    pub(crate) sets: BTreeMap<u16, InSyncSet>,
    /// Counts the changes of all sets.
    version: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InSyncSet {
    /// The processes that have all acknowledged writes.
    pub(crate) members: RunIds,
    /// The processes that are about to become members. Proxies already wait for them.
    pub(crate) joining: RunIds,
    /// See [`AwaitedGroup::refusals`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) refusals: BTreeMap<String, u64>,
    /// The joining replicas are those that protected the writes before a recovery. So the mode `strict`
    /// refuses no write while they join.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_resumed: bool,
    /// The version of the last change of this set: a replica may have left and joined again.
    version: u64,
}

impl InSyncSet {
    fn has_resumed_replica(&self) -> bool {
        self.is_resumed && !self.joining.is_empty()
    }
}

impl Durability {
    /// A mode without sets.
    pub(crate) fn of(mode: DurabilityMode) -> Self {
        Self { mode, ..Self::default() }
    }

    /// The sets of a recovered product, from those of a proxy. A proxy does not know which replicas are members, so all join again.
    pub(crate) fn resumed(
        mode: DurabilityMode,
        product: &Product,
        of_proxy: &[AwaitedGroup],
    ) -> Self {
        let set = |group: &Group| {
            let primary = product.primary(group.id)?;
            let form = of_proxy.iter().find(|form| form.primary == primary)?;
            let mut joining = form.awaited.clone();
            let members = RunIds::from([joining.remove_entry(primary)?]);
            let refusals = form.refusals.clone();
            let is_resumed = form.is_protected;
            Some((group.id, InSyncSet { members, joining, refusals, is_resumed, version: 0 }))
        };
        Self { sets: product.groups().filter_map(set).collect(), ..Self::of(mode) }
    }

    pub(crate) fn with_mode(&self, mode: DurabilityMode) -> Self {
        Self {
            mode,
            sets: if mode.is_off() { BTreeMap::new() } else { self.sets.clone() },
            ..*self
        }
    }

    pub(crate) fn set_of(&self, group: u16) -> InSyncSet {
        self.sets.get(&group).cloned().unwrap_or_default()
    }

    pub(crate) fn replace(&mut self, group: u16, set: InSyncSet) {
        self.version += 1;
        let is_resumed = set.has_resumed_replica();
        self.sets.insert(group, InSyncSet { version: self.version, is_resumed, ..set });
    }

    /// The members of a group; `None` with the mode `off`.
    pub(crate) fn members(&self, group: u16) -> Option<RunIds> {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::AnySuccessor) {
            return None;
        }
        (!self.mode.is_off()).then(|| self.set_of(group).members)
    }

    /// Whether a process has all acknowledged writes of a group; `None` with the mode `off`.
    #[must_use]
    pub fn has_member(&self, group: u16, addr: &str, run_id: &String) -> Option<bool> {
        self.members(group).map(|members| members.get(addr) == Some(run_id))
    }

    /// The replicas of a group that are in sync.
    pub fn replicas<'g>(&self, group: &'g Group) -> impl Iterator<Item = &'g String> {
        let members = self.set_of(group.id).members;
        group
            .servers
            .iter()
            .skip(1)
            .map(|server| &server.addr)
            .filter(move |addr| members.contains_key(*addr))
    }
}

impl Product {
    /// The mode and the sets.
    #[must_use]
    pub fn durability(&self) -> &Durability {
        &self.durability
    }

    /// What proxies wait for.
    pub(crate) fn durability_form(&self) -> DurabilityForm {
        let groups = self.groups().filter_map(|group| {
            let form = self.awaited(group.id)?;
            let is_resumed =
                self.durability.sets.get(&group.id).is_some_and(InSyncSet::has_resumed_replica);
            Some(AwaitedGroup { is_protected: form.is_protected || is_resumed, ..form })
        });
        let mode = self.durability.mode;
        let peers = self.proxies().into_iter().take(if mode.is_off() { 0 } else { PEERS_MAX });
        DurabilityForm {
            mode,
            groups: groups.collect(),
            access: self.access,
            peers: peers.map(|proxy| proxy.admin_addr.clone()).collect(),
        }
    }

    /// The servers that proxies wait for in a group: its members, and those that join. `None` with
    /// the mode `off`.
    pub(crate) fn awaited(&self, group: u16) -> Option<AwaitedGroup> {
        if self.durability.mode.is_off() {
            return None;
        }
        let group = self.group(group)?;
        let InSyncSet { members: mut awaited, joining, refusals, .. } =
            self.durability.set_of(group.id);
        awaited.extend(joining);
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::UnawaitedMembers) {
            awaited.clear();
        }

        let is_protected = self.durability.replicas(group).next().is_some();
        let replicas = group.servers.iter().skip(1).map(|server| &server.addr);
        let others = replicas.filter(|addr| !awaited.contains_key(*addr)).cloned().collect();
        Some(AwaitedGroup {
            primary: group.servers.first()?.addr.clone(),
            awaited,
            is_protected,
            refusals,
            others,
        })
    }

    /// With `strict`, takes a failed primary out of its set if only its successor would stay. Proxies then
    /// refuse the writes that they have held. Otherwise the successor would execute these writes, and no
    /// replica could confirm them.
    pub(crate) fn without_last_partner(
        &self,
        group: u16,
        successor: &str,
    ) -> Option<ProductChange> {
        let mut next = self.durability.clone();
        let mut set = self.durability.set_of(group);
        set.members.remove(self.primary(group)?)?;
        let is_last = next.mode == DurabilityMode::Strict && set.members.keys().eq([successor]);
        next.replace(group, set);
        is_last.then_some(ProductChange::Durability(next))
    }

    /// Refuses changes after which a failover could lose acknowledged writes, and takes removed servers out of their sets.
    pub(crate) fn keep_durable(
        &self,
        mut changes: Vec<ProductChange>,
    ) -> Result<Vec<ProductChange>, Refusal> {
        if self.durability.mode.is_off()
            && !changes.iter().any(|change| matches!(change, ProductChange::Durability(_)))
        {
            return Ok(changes);
        }
        let mut next = self.clone();
        next.apply(&changes);
        if !next.durability.mode.is_off() && !next.sentinels.servers.is_empty() {
            let remedy = if self.durability.mode.is_off() {
                "end that first"
            } else {
                "this needs `durability off`"
            };
            return Err(Refusal::new(format!(
                "a product cannot have both Sentinels and durable writes, because Sentinels \
                 may promote a replica that is not in sync: {remedy}"
            )));
        }
        let mut kept = next.durability.clone();
        for (id, set) in &mut kept.sets {
            for ids in [&mut set.members, &mut set.joining] {
                ids.retain(|addr, _| {
                    next.group(*id).is_some_and(|group| {
                        group.servers.iter().any(|server| server.addr == *addr)
                    })
                });
            }
        }
        changes.extend((kept != next.durability).then_some(ProductChange::Durability(kept)));
        Ok(changes)
    }
}
