//! The slots as a proxy receives them.
//!
//! Invariants: F-11 proxies read from an old primary only after it has become a replica.

use std::collections::BTreeSet;

use admin_api::SlotForm;
use coordinator::codis3::{
    ActionState, Group, GroupServer, PromotingState, Proxy, Slot, SyncState,
};

use super::Product;

impl Product {
    /// The forms of some slots for a proxy. Slots with invalid numbers are ignored.
    #[must_use]
    pub fn forms(&self, slots: &[u16], proxy: &Proxy) -> Vec<SlotForm> {
        let slots = slots.iter().filter_map(|id| self.slots.get(usize::from(*id)));
        slots.map(|slot| form(self, slot, proxy)).collect()
    }

    /// The forms of all slots for a proxy.
    #[must_use]
    pub fn all_forms(&self, proxy: &Proxy) -> Vec<SlotForm> {
        self.slots.iter().map(|slot| form(self, slot, proxy)).collect()
    }

    /// The primaries to which locked slots are about to switch.
    pub(crate) fn switching_targets(&self) -> Vec<String> {
        let is_switching = |slot: &&Slot| {
            self.held.contains(&slot.id) || slot.action.state == ActionState::Prepared
        };
        let groups = self.slots.iter().filter(is_switching).map(|slot| slot.action.target_id);
        let groups = BTreeSet::from_iter(groups).into_iter();
        groups.filter_map(|id| self.primary(id)).map(str::to_owned).collect()
    }
}

fn form(product: &Product, slot: &Slot, proxy: &Proxy) -> SlotForm {
    let source = slot.group_id;
    let target = slot.action.target_id;
    let on_primary = |group: u16| SlotForm {
        locked: is_switching_primary(product, group),
        ..served_by(product, slot.id, group)
    };
    match slot.action.state {
        _ if product.held.contains(&slot.id) => SlotForm { locked: true, ..on_primary(source) },
        ActionState::Nothing | ActionState::Pending => SlotForm {
            replica_groups: replica_groups(product, source, proxy),
            ..on_primary(source)
        },
        ActionState::Preparing => on_primary(source),
        ActionState::Finished => on_primary(target),
        ActionState::Prepared | ActionState::Migrating => {
            let is_locked = slot.action.state == ActionState::Prepared;
            let form = SlotForm {
                locked: is_locked
                    || is_switching_primary(product, source)
                    || is_switching_primary(product, target),
                forward_method: slot.action.forward_method,
                ..served_by(product, slot.id, target)
            };
            match product.primary(source) {
                Some(primary) => SlotForm {
                    migrate_from: primary.to_owned(),
                    migrate_from_group_id: source.into(),
                    migrate_keeps_target: slot.action.keeps_target,
                    migrate_source_user: slot.action.has_source_user,
                    migrate_allows_eviction: slot.action.allows_eviction,
                    ..form
                },
                None => form,
            }
        }
    }
}

/// A slot on the primary of a group; offline without one.
fn served_by(product: &Product, id: u16, group: u16) -> SlotForm {
    match product.primary(group) {
        Some(primary) => SlotForm {
            id,
            backend_addr: primary.to_owned(),
            backend_addr_group_id: group.into(),
            ..SlotForm::default()
        },
        None => SlotForm { id, ..SlotForm::default() },
    }
}

/// Whether requests to a group wait, because its primary changes.
fn is_switching_primary(product: &Product, group: u16) -> bool {
    product.group(group).is_some_and(|group| group.promoting.state == PromotingState::Prepared)
}

/// The servers for reads, the nearest ones first: on the proxy's machine, in its data center, and others.
/// Servers that do not follow the primary yet are left out, such as an old primary that has returned.
fn replica_groups(product: &Product, group: u16, proxy: &Proxy) -> Vec<Vec<String>> {
    let is_idle = |group: &&Group| group.promoting.state == PromotingState::Nothing;
    let Some(group) = product.group(group).filter(is_idle).filter(|group| group.servers.len() > 1)
    else {
        return Vec::new();
    };
    let host =
        |addr: &str| routing::host_and_port(addr).rsplit_once(':').map(|(host, _)| host.to_owned());
    let mut nearest = [Vec::new(), Vec::new(), Vec::new()];
    let can_read = |(place, server): &(usize, &GroupServer)| {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::EarlyReads) {
            return server.replica_group;
        }
        // INVARIANT F-11. A server that does not follow the primary would return outdated values.
        let follows = matches!(server.action.state, SyncState::Nothing | SyncState::Synced);
        server.replica_group && (*place == 0 || follows)
    };
    for (_, server) in group.servers.iter().enumerate().filter(can_read) {
        let is_near = server.datacenter == proxy.datacenter;
        let is_here = is_near && host(&server.addr) == host(&proxy.admin_addr);
        // 0: the same machine, 1: the same data center, 2: any other server.
        let place = usize::from(!is_here) + usize::from(!is_near);
        if let Some(servers) = nearest.get_mut(place) {
            servers.push(server.addr.clone());
        }
    }
    nearest.into_iter().filter(|servers| !servers.is_empty()).collect()
}
