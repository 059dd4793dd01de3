//! Reads a product of Codis 1.9, Codis 2.0 or RebornDB from ZooKeeper, to import it.
//!
//! The proxies of the old product continue to serve. Only its dashboard must be stopped: a migration or a
//! promotion that the new proxies do not know would lose writes. So a product is refused if its dashboard runs
//! or a slot migrates.
//!
//! Bounds: one node at a time, each with the timeout of the coordinator.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::http::excerpt;
use coordinator::codis1::{Family, Paths, Server, ServerType, Slot, SlotStatus, Stored};
use coordinator::codis1::{group_of_name, slot_of_name};
use coordinator::codis3::GroupId;
use coordinator::{Coordinator, CoordinatorError, Lifetime};
use thiserror::Error;

use crate::product::{KEY_SPACE, Refusal};

/// The groups and slots of an old product.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OldProduct {
    /// The groups with their servers. The first one is the primary.
    pub groups: Vec<(u16, Vec<String>)>,
    /// The slots with their groups, without offline slots.
    pub slots: Vec<(u16, u16)>,
    /// Groups whose number is not possible in Codis 3: the old and the new number.
    pub renumbered: Vec<(u32, u16)>,
}

/// Why a product cannot be imported.
#[derive(Debug, Error)]
pub enum ImportError {
    /// The state of the product does not allow an import.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The product cannot be read.
    #[error(transparent)]
    Coordinator(#[from] CoordinatorError),
}

/// Reads the product with this name.
///
/// # Errors
/// There is no such product, its dashboard runs, a slot migrates, or a group has no primary.
pub async fn read_old_product(
    coordinator: &dyn Coordinator,
    name: &str,
) -> Result<OldProduct, ImportError> {
    let paths = find(coordinator, name).await?;
    check_stopped(coordinator, &paths).await?;
    let mut slots = Vec::new();
    for child in coordinator.list(&paths.slots()).await?.unwrap_or_default() {
        let Some(id) = slot_of_name(&child) else { continue };
        let path = paths.slot(id);
        if let Some(node) = coordinator.read(&path).await? {
            slots.push((id.number(), Slot::decode(&path, &node.data)?));
        }
    }
    let mut groups = BTreeMap::new();
    for child in coordinator.list(&paths.groups()).await?.unwrap_or_default() {
        let Some(id) = group_of_name(&child) else { continue };
        let mut servers = Vec::new();
        for addr in coordinator.list(&paths.group(id)).await?.unwrap_or_default() {
            let path = paths.server(id, &addr)?;
            if let Some(node) = coordinator.read(&path).await? {
                servers.push(Server::decode(&path, &node.data)?);
            }
        }
        groups.insert(id, servers);
    }
    Ok(convert(&slots, &groups)?)
}

/// Finds the paths of the product with this name. Codis and RebornDB use different paths.
pub(crate) async fn find(coordinator: &dyn Coordinator, name: &str) -> Result<Paths, ImportError> {
    let mut found = Vec::new();
    for family in [Family::Codis, Family::Reborn] {
        let paths = Paths::new(family, name)?;
        if coordinator.read(&paths.slots()).await?.is_some() {
            found.push(paths);
        }
    }
    match (found.pop(), found.pop()) {
        (Some(paths), None) => Ok(paths),
        (None, _) => Err(Refusal::new(format!(
            "there is no product `{name}` of Codis 1.9, Codis 2.0 or RebornDB; `keyway dashboard \
             --zookeeper` opens one of Codis 3 without an import"
        ))
        .into()),
        (Some(one), Some(other)) => Err(Refusal::new(format!(
            "there are two products `{name}`: delete {} or {}, whichever is not used any more",
            other.slots(),
            one.slots()
        ))
        .into()),
    }
}

/// Checks that nothing changes the old product.
async fn check_stopped(coordinator: &dyn Coordinator, paths: &Paths) -> Result<(), ImportError> {
    for path in [paths.dashboard(), paths.migrate_manager()] {
        let node = coordinator.read(&path).await?;
        if node.is_some_and(|node| node.stat.lifetime == Lifetime::Session) {
            let text = format!(
                "the dashboard of the old product runs ({path} exists) and could change it \
                 during the change-over: stop it, its proxies continue to serve"
            );
            return Err(Refusal::new(text).into());
        }
    }
    // Codis 2.0 has a persistent node, which stays after a crash. The address in it is only a
    // setting, so a refused connection would not prove that the dashboard has ended. The operator
    // has to decide.
    let path = paths.dashboard();
    if let Some(node) = coordinator.read(&path).await? {
        let text = format!(
            "the dashboard of the old product runs or has crashed ({path} exists: {}): stop it \
             with SIGTERM, its proxies continue to serve. If its process has ended, delete this \
             node with the ZooKeeper shell",
            excerpt(&String::from_utf8_lossy(&node.data))
        );
        return Err(Refusal::new(text).into());
    }
    let tasks = coordinator.list(&paths.tasks()).await?.unwrap_or_default();
    match tasks.len() {
        0 => Ok(()),
        count => Err(Refusal::new(format!(
            "{count} slots of the old product wait for their migration: let its dashboard finish \
             them first"
        ))
        .into()),
    }
}

fn convert(
    slots: &[(u16, Slot)],
    groups: &BTreeMap<u32, Vec<Server>>,
) -> Result<OldProduct, Refusal> {
    let numbers = numbers(groups);
    let mut product = OldProduct::default();
    for (old, new) in &numbers {
        let servers = groups.get(old).map(Vec::as_slice).unwrap_or_default();
        product.groups.push((*new, in_order(*old, servers)?));
        if u32::from(*new) != *old {
            product.renumbered.push((*old, *new));
        }
    }
    let known: BTreeSet<u16> = slots.iter().map(|(id, _)| *id).collect();
    if let Some(id) = (0..KEY_SPACE.slot_count()).find(|id| !known.contains(id)) {
        return Err(Refusal::new(format!("the old product has no slot {id}: it is incomplete")));
    }
    for (id, slot) in slots {
        match slot.state.status {
            SlotStatus::Offline => {}
            SlotStatus::Online => {
                let group = u32::try_from(slot.group_id).ok();
                let group = group.and_then(|group| numbers.get(&group)).ok_or_else(|| {
                    let text = format!(
                        "slot {id} belongs to group {}, which does not exist",
                        slot.group_id
                    );
                    Refusal::new(text)
                })?;
                product.slots.push((*id, *group));
            }
            SlotStatus::PreMigrate | SlotStatus::Migrate => {
                let text = format!(
                    "slot {id} of the old product migrates to group {}: let its dashboard \
                     finish this first",
                    slot.group_id
                );
                return Err(Refusal::new(text));
            }
        }
    }
    Ok(product)
}

/// The new number of each group that has servers. It differs if the old one is 0 or above 9999.
fn numbers(groups: &BTreeMap<u32, Vec<Server>>) -> BTreeMap<u32, u16> {
    let valid = |id: u32| u16::try_from(id).ok().and_then(GroupId::new).map(GroupId::number);
    let used: BTreeSet<u16> = groups.keys().filter_map(|id| valid(*id)).collect();
    let mut free =
        (1..).map_while(GroupId::new).map(GroupId::number).filter(|id| !used.contains(id));
    let with_servers = groups.iter().filter(|(_, servers)| !servers.is_empty());
    with_servers.filter_map(|(id, _)| Some((*id, valid(*id).or_else(|| free.next())?))).collect()
}

/// The addresses of the servers, the primary first, without those that are not in use.
fn in_order(group: u32, servers: &[Server]) -> Result<Vec<String>, Refusal> {
    let of = |kind| {
        servers.iter().filter(move |server| server.kind == kind).map(|server| server.addr.clone())
    };
    let primaries = of(ServerType::Primary).count();
    if primaries != 1 {
        let text = format!(
            "group {group} of the old product has {primaries} primaries, and needs exactly \
             one: promote one of its servers there first"
        );
        return Err(Refusal::new(text));
    }
    Ok(of(ServerType::Primary).chain(of(ServerType::Replica)).collect())
}

#[cfg(test)]
mod tests;
