//! What most tasks of a leader look up in the product.

use std::rc::Rc;

use coordinator::codis3::{Proxy, Slot};
use routing::BackendAddr;
use routing::placement::Placement;
use transfer::TransferContext;

use super::Control;
use crate::product::KEY_SPACE;

impl Control {
    /// The current primary of a group.
    pub(crate) fn primary(&self, group: u16) -> Option<String> {
        self.read(|product| product.primary(group).map(str::to_owned))
    }

    /// The current primary of a group, as a parsed address.
    pub(crate) fn primary_addr(&self, group: u16) -> Option<BackendAddr> {
        self.read(|product| product.primary(group)?.parse().ok())
    }

    /// The addresses of the servers of a group, the primary first.
    pub(crate) fn servers_of(&self, group: u16) -> Vec<String> {
        self.read(|product| {
            let servers = product.group(group).into_iter().flat_map(|group| &group.servers);
            servers.map(|server| server.addr.clone()).collect()
        })
    }

    /// Whether writes wait for replicas.
    pub(crate) fn is_durable(&self) -> bool {
        self.read(|product| !product.durability().mode.is_off())
    }

    /// The addresses of the servers of all groups.
    pub(crate) fn all_servers(&self) -> Vec<String> {
        self.read(|product| product.servers().map(|server| server.addr.clone()).collect())
    }

    pub(crate) fn all_proxies(&self) -> Vec<Proxy> {
        self.read(|product| product.proxies().into_iter().cloned().collect())
    }

    /// The slots whose requests go to a group.
    pub(crate) fn slots_of_group(&self, group: u16) -> Vec<u16> {
        let is_own = |slot: &Slot| slot.group_id == group || slot.action.target_id == group;
        self.read(|product| product.slots_where(is_own))
    }

    /// What a search of servers needs.
    pub(crate) fn context(&self) -> TransferContext {
        self.context_between(0, 0)
    }

    /// Like [`Self::context`], with the name of the connections that move keys between two groups.
    pub(crate) fn context_between(&self, source: u16, target: u16) -> TransferContext {
        let product_name = &self.settings.model.product_name;
        let logins = self.settings.logins.clone();
        let low = source.min(target);
        let high = source.max(target);
        TransferContext {
            run_ids: transfer::RunIds::new(),
            placement: self.read(|product| Placement::new(KEY_SPACE, &product.placement().rules)),
            credentials_of: Rc::new(move |addr| logins.of(addr.as_str())),
            // The name is equal for every leader and both directions, so that a new transfer ends the
            // connections of an old one.
            name: format!("keyway-dashboard-{product_name}-{low}-{high}"),
            log: self.log.clone(),
        }
    }
}
