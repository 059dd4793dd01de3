//! Groups and their servers. The first server of a group is its primary.

use coordinator::codis3::{Group, GroupId, GroupServer, Slot, SyncAction, SyncState};
use routing::TLS_SCHEME;

use super::{Operation, Product, ProductChange, Refusal};

/// The maximum length of the name of a data center.
const DATACENTER_CHARS_MAX: usize = 100;

impl Product {
    /// The group with this number; 0 is no group.
    #[must_use]
    pub fn group(&self, id: u16) -> Option<&Group> {
        self.groups.get(&GroupId::new(id)?)
    }

    /// The group with this number.
    ///
    /// # Errors
    /// It does not exist.
    pub fn existing_group(&self, id: u16) -> Result<&Group, Refusal> {
        self.group(id).ok_or_else(|| Refusal::new(format!("group {id} does not exist")))
    }

    /// The address of a group's primary.
    #[must_use]
    pub fn primary(&self, group: u16) -> Option<&str> {
        self.group(group)?.servers.first().map(|server| server.addr.as_str())
    }

    /// The primary of each group that has servers.
    pub fn primaries(&self) -> impl Iterator<Item = (u16, &str)> {
        self.groups().filter_map(|group| Some((group.id, group.servers.first()?.addr.as_str())))
    }

    /// Whether proxies may read from a server.
    #[must_use]
    pub fn serves_reads(&self, addr: &str) -> bool {
        self.servers().any(|server| server.addr == addr && server.replica_group)
    }

    /// The numbers of some slots.
    pub fn slots_where(&self, is_wanted: impl Fn(&Slot) -> bool) -> Vec<u16> {
        self.slots.iter().filter(|slot| is_wanted(slot)).map(|slot| slot.id).collect()
    }

    /// The servers of all groups.
    pub fn servers(&self) -> impl Iterator<Item = &GroupServer> {
        self.groups().flat_map(|group| &group.servers)
    }

    /// The group that has a server.
    #[must_use]
    pub fn group_of_server(&self, addr: &str) -> Option<&Group> {
        self.groups().find(|group| group.servers.iter().any(|server| server.addr == addr))
    }

    /// The lowest number without a group.
    #[must_use]
    pub fn free_group(&self) -> Option<GroupId> {
        (1..).map_while(GroupId::new).find(|id| !self.groups.contains_key(id))
    }

    /// Creates an empty group.
    ///
    /// # Errors
    /// The number is invalid, or the group exists.
    pub fn create_group(&self, id: u16) -> Result<ProductChange, Refusal> {
        if GroupId::new(id).is_none() {
            return Err(Refusal::new(format!("`{id}` is not a group id, these are 1 to 9999")));
        }
        if self.group(id).is_some() {
            return Err(Refusal::new(format!("group {id} already exists")));
        }
        Ok(ProductChange::Group(Group { id, ..Group::default() }))
    }

    /// Removes an empty group.
    ///
    /// # Errors
    /// It has servers or slots.
    pub fn remove_group(&self, id: u16) -> Result<ProductChange, Refusal> {
        if !self.existing_group(id)?.servers.is_empty() {
            return Err(Refusal::new(format!(
                "group {id} has servers: drain it, which migrates its slots and removes it"
            )));
        }
        check_unused(self, id)?;
        GroupId::new(id)
            .map(ProductChange::RemoveGroup)
            .ok_or_else(|| Refusal::new("invalid group id"))
    }

    /// Adds a server to a group. The first one becomes its primary.
    ///
    /// # Errors
    /// The group does not exist, or a group has the server already.
    pub fn add_server(
        &self,
        id: u16,
        addr: &str,
        datacenter: &str,
    ) -> Result<ProductChange, Refusal> {
        config::check_server(addr).map_err(|error| Refusal::new(error.to_string()))?;
        if datacenter.chars().count() > DATACENTER_CHARS_MAX {
            return Err(Refusal::new("the name of the data center is too long"));
        }
        if let Some(other) = self.group_of_server(addr) {
            return Err(Refusal::new(format!("{addr} already belongs to group {}", other.id)));
        }
        let mut group = self.idle_group(id)?.clone();
        // Servers name each other without a scheme, so a replica cannot reach its primary with
        // another scheme than its own.
        if group
            .servers
            .iter()
            .any(|server| server.addr.starts_with(TLS_SCHEME) != addr.starts_with(TLS_SCHEME))
        {
            return Err(Refusal::new(format!(
                "either all servers of group {id} begin with `{TLS_SCHEME}`, or none. With \
                 `backend_tls`, none has to"
            )));
        }
        group.servers.push(GroupServer {
            addr: addr.to_owned(),
            datacenter: datacenter.to_owned(),
            ..GroupServer::default()
        });
        Ok(ProductChange::Group(group))
    }

    /// Removes a server from a group.
    ///
    /// # Errors
    /// The group does not have it, or it is the primary of slots.
    pub fn remove_server(&self, id: u16, addr: &str) -> Result<ProductChange, Refusal> {
        let mut group = self.idle_group(id)?.clone();
        let place = place_of(&group, addr)?;
        if place == 0 {
            if group.servers.len() > 1 {
                let text = format!(
                    "{addr} is the primary of group {id}: promote a replica first, or drain \
                     the group"
                );
                return Err(Refusal::new(text));
            }
            check_unused(self, id)?;
        }
        let removed = group.servers.remove(place);
        group.out_of_sync |= removed.replica_group;
        Ok(ProductChange::Group(group))
    }

    /// Sets whether a server may serve reads. If `addr` is `None`, sets it for all servers of the
    /// group.
    ///
    /// # Errors
    /// The group or the server does not exist.
    pub fn set_replica_reads(
        &self,
        id: u16,
        addr: Option<&str>,
        is_enabled: bool,
    ) -> Result<ProductChange, Refusal> {
        let mut group = self.idle_group(id)?.clone();
        if let Some(addr) = addr {
            place_of(&group, addr)?;
        }
        for server in &mut group.servers {
            if addr.is_none_or(|addr| addr == server.addr) {
                group.out_of_sync |= server.replica_group != is_enabled;
                server.replica_group = is_enabled;
            }
        }
        Ok(ProductChange::Group(group))
    }

    /// Requests that a server replicates the primary of its group.
    ///
    /// # Errors
    /// No group has the server, or the request exists.
    pub fn request_sync(&self, addr: &str) -> Result<ProductChange, Refusal> {
        let group = self.group_of_server(addr);
        let group = group.ok_or_else(|| Refusal::new(format!("no group has the server {addr}")))?;
        let mut group = self.idle_group(group.id)?.clone();
        let index = last_sync_index(self) + 1;
        for server in group.servers.iter_mut().filter(|server| server.addr == addr) {
            if server.action.state == SyncState::Pending {
                return Err(Refusal::new(format!("{addr} already waits for its synchronization")));
            }
            server.action = SyncAction { index, state: SyncState::Pending };
        }
        Ok(ProductChange::Group(group))
    }

    /// Changes the state of a synchronization; `Nothing` removes the request.
    #[must_use]
    pub fn set_sync_state(&self, addr: &str, state: SyncState) -> Option<ProductChange> {
        let mut group = self.group_of_server(addr)?.clone();
        for server in group.servers.iter_mut().filter(|server| server.addr == addr) {
            let index = if state == SyncState::Nothing { 0 } else { server.action.index };
            server.action = SyncAction { index, state };
        }
        Some(ProductChange::Group(group))
    }

    /// Removes the request for the synchronization of a server.
    ///
    /// # Errors
    /// No group has the server, or its group promotes a replica. The change has a copy of the whole
    /// group, which could undo the next step of that promotion.
    pub fn cancel_synchronization(&self, addr: &str) -> Result<ProductChange, Refusal> {
        let unknown = || Refusal::new(format!("no group has the server {addr}"));
        self.idle_group(self.group_of_server(addr).ok_or_else(unknown)?.id)?;
        self.set_sync_state(addr, SyncState::Nothing).ok_or_else(unknown)
    }

    /// Notes whether proxies may have an older version of a group. A group that promotes a replica
    /// stays as it is.
    #[must_use]
    pub fn set_out_of_sync(&self, id: u16, is_out_of_sync: bool) -> Option<ProductChange> {
        let group = self.idle_group(id).ok().filter(|group| group.out_of_sync != is_out_of_sync)?;
        Some(ProductChange::Group(Group { out_of_sync: is_out_of_sync, ..group.clone() }))
    }

    /// The group with this number, unless it promotes a replica.
    pub(crate) fn idle_group(&self, id: u16) -> Result<&Group, Refusal> {
        let group = self.existing_group(id)?;

        // INVARIANT F-5. A promotion refers to its replica by the place in the group, so the group
        // must not change until it has ended.
        self.admit(Operation::GroupChange(id)).map(|()| group)
    }
}

/// The index of the latest request for a synchronization; 0 if there is none.
pub(super) fn last_sync_index(product: &Product) -> u32 {
    let servers = product.servers();
    servers.map(|server| server.action.index).max().unwrap_or(0)
}

/// Refuses a group that has or receives slots, because these slots would lose their primary.
///
/// INVARIANT D-2.
fn check_unused(product: &Product, id: u16) -> Result<(), Refusal> {
    let used = product.slots.iter().find(|slot| slot.group_id == id || slot.action.target_id == id);
    match used {
        Some(slot) => Err(Refusal::new(format!(
            "group {id} has slots, such as slot {}: drain it, which migrates its slots and \
             removes it",
            slot.id
        ))),
        None => Ok(()),
    }
}

pub(super) fn place_of(group: &Group, addr: &str) -> Result<usize, Refusal> {
    let place = group.servers.iter().position(|server| server.addr == addr);
    place.ok_or_else(|| Refusal::new(format!("group {} has no server {addr}", group.id)))
}
