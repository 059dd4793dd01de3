//! Takes over the slot table of a proxy, and replaces a product by another one.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::SlotForm;
use coordinator::codis3::{ActionState, Group, GroupId, GroupServer, Slot, SlotAction, SyncAction};

use crate::product::{Product, ProductChange, Refusal};

impl Product {
    /// Whether a slot has a group, or is migrating to one.
    pub(crate) fn has_assigned_slots(&self) -> bool {
        self.slots.iter().any(|slot| slot.group_id != 0 || slot.action.target_id != 0)
    }

    /// The group for each primary of a table: the group that has the server, else the number in the table, else a
    /// free one. `is_own`: the table comes from this product, so its numbers are those of existing groups.
    pub(crate) fn groups_for(
        &self,
        table: &[SlotForm],
        is_own: bool,
    ) -> Result<BTreeMap<u16, String>, Refusal> {
        let mut open: Vec<(&String, u16)> = Vec::new();
        for slot in table {
            let source = (&slot.migrate_from, slot.migrate_from_group_id);
            for (addr, label) in [source, (&slot.backend_addr, slot.backend_addr_group_id)] {
                if !addr.is_empty() && open.iter().all(|(known, _)| *known != addr) {
                    open.push((addr, u16::try_from(label).unwrap_or_default()));
                }
            }
        }
        let mut groups = BTreeMap::new();
        // Gives a number to a primary, and returns false if the number is invalid or taken. Each of
        // the three passes below removes from `open` the primaries that have got a number.
        let mut take = |id: u16, addr: &String| {
            let is_free = GroupId::new(id).is_some() && !groups.contains_key(&id);
            is_free && groups.insert(id, addr.clone()).is_none()
        };
        let is_unused = |id: u16| self.primary(id).is_none();
        open.retain(|(addr, _)| {
            !self.group_of_server(addr).is_some_and(|group| take(group.id, addr))
        });
        open.retain(|(addr, label)| !((is_own || is_unused(*label)) && take(*label, addr)));
        let mut free =
            (1..).map_while(GroupId::new).map(GroupId::number).filter(|id| is_unused(*id));
        for (addr, _) in open {
            free.find(|id| take(*id, addr))
                .ok_or_else(|| Refusal::new("there are too many groups"))?;
        }
        Ok(groups)
    }

    /// This product with the slots of a table and its unfinished migrations. `groups` has the servers of the groups with
    /// slots, and maybe of others, the primary first. Other groups stay, without these servers.
    pub(crate) fn with_table(
        &self,
        table: &[SlotForm],
        groups: &BTreeMap<u16, Vec<String>>,
    ) -> Result<Self, Refusal> {
        let primaries: BTreeMap<&String, u16> =
            groups.iter().filter_map(|(id, addrs)| Some((addrs.first()?, *id))).collect();
        let readers: BTreeSet<&String> =
            table.iter().flat_map(|slot| slot.replica_groups.iter().flatten()).collect();
        let mut new = Self { proxies: self.proxies.clone(), ..Self::default() };
        new.sentinels = self.sentinels.clone();
        for (id, addrs) in groups {
            let is_free = |addr: &&String| {
                primaries.get(addr).is_none_or(|group| group == id)
                    && new.group_of_server(addr).is_none()
            };
            let server = |addr: &String| {
                let mut known = self.groups().flat_map(|group| &group.servers);
                let datacenter = known
                    .find(|server| server.addr == *addr)
                    .map(|server| server.datacenter.clone());
                GroupServer {
                    addr: addr.clone(),
                    datacenter: datacenter.unwrap_or_default(),
                    replica_group: readers.contains(addr),
                    ..GroupServer::default()
                }
            };
            let servers = addrs.iter().filter(is_free).map(server).collect();
            new.apply(&[ProductChange::Group(Group { id: *id, servers, ..Group::default() })]);
        }
        for group in self.groups().filter(|group| !groups.contains_key(&group.id)) {
            let mut servers = group.servers.clone();
            servers.retain(|server| new.group_of_server(&server.addr).is_none());
            servers.iter_mut().for_each(|server| server.action = SyncAction::default());
            new.apply(&[ProductChange::Group(Group { id: group.id, servers, ..Group::default() })]);
        }
        for form in table {
            new.slot(form.id)?;
            new.apply(&[ProductChange::Slot(slot_of(form, &primaries))]);
        }
        Ok(new)
    }

    /// The changes that give this product the groups, slots, Sentinels and rules of another one.
    pub(crate) fn changes_to(&self, new: &Self) -> Vec<ProductChange> {
        // ORDER: if only a part is stored, no slot has a group that does not exist.
        let groups = new.groups().filter(|group| self.group(group.id) != Some(group));
        let slots = new.slots.iter().zip(&self.slots).filter(|(new, old)| new != old);
        let removed = self.groups.keys().filter(|id| !new.groups.contains_key(id));
        let sentinels = Some(&new.sentinels).filter(|new| new.servers != self.sentinels.servers);
        (groups.cloned().map(ProductChange::Group))
            .chain(slots.map(|(new, _)| ProductChange::Slot(new.clone())))
            .chain(removed.copied().map(ProductChange::RemoveGroup))
            .chain(
                (new.durability.mode > self.durability.mode)
                    .then(|| ProductChange::Durability(new.durability.clone())),
            )
            .chain(sentinels.cloned().map(ProductChange::Sentinels))
            .chain(
                (new.placement != self.placement)
                    .then(|| ProductChange::Placement(new.placement.clone())),
            )
            .collect()
    }
}

/// The stored slot for the form that a proxy has. A slot with a source is migrating, also if it is locked:
/// other proxies may have moved keys already.
fn slot_of(form: &SlotForm, primaries: &BTreeMap<&String, u16>) -> Slot {
    let group = primaries.get(&form.backend_addr).copied().unwrap_or_default();
    let Some(source) = primaries.get(&form.migrate_from) else {
        return Slot { id: form.id, group_id: group, ..Slot::default() };
    };
    let action = SlotAction {
        options: Default::default(),
        index: u32::from(form.id) + 1,
        state: ActionState::Migrating,
        target_id: group,
        forward_method: form.forward_method,
        keeps_target: form.migrate_keeps_target,
        has_source_user: form.migrate_source_user,
        allows_eviction: form.migrate_allows_eviction,
        allows_scripts: false,
    };
    Slot { id: form.id, group_id: *source, action, ..Slot::default() }
}

#[cfg(test)]
mod tests {
    use coordinator::codis3::Proxy;

    use super::*;
    use crate::product::plan_import;

    fn form(id: u16, addr: &str, group: i64) -> SlotForm {
        let backend_addr = addr.to_owned();
        SlotForm { id, backend_addr, backend_addr_group_id: group, ..SlotForm::default() }
    }

    fn stored() -> Product {
        let groups = [(1, vec!["h:1".to_owned(), "h:2".to_owned()]), (2, vec!["h:3".to_owned()])];
        let mut product = Product::default();
        product.apply(&plan_import(&product, &groups, &[(0, 1), (1, 2), (2, 2)]).unwrap());
        product
    }

    #[test]
    fn primaries_keep_their_groups_and_others_get_free_ones() {
        let table = [form(0, "h:9", 0), form(1, "h:2", 7), form(2, "h:8", 2), form(3, "h:7", 3)];
        let groups = |is_own| {
            let groups = stored().groups_for(&table, is_own).unwrap();
            groups.iter().map(|(id, addr)| format!("{id}={addr}")).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(groups(true), "1=h:2 2=h:8 3=h:7 4=h:9");
        assert_eq!(groups(false), "1=h:2 3=h:7 4=h:9 5=h:8");
    }

    #[test]
    fn a_product_sends_the_table_that_it_has_taken_over() {
        let migrating = SlotForm {
            migrate_from: "h:2".to_owned(),
            migrate_from_group_id: 1,
            migrate_keeps_target: true,
            ..form(1, "h:3", 3)
        };
        let reading =
            SlotForm { replica_groups: vec![vec!["h:1".to_owned()]], ..form(0, "h:2", 1) };
        let table = [reading, migrating, form(2, "", 0)];
        let servers = |addrs: &[&str]| addrs.iter().map(ToString::to_string).collect();
        let groups = [(1, servers(&["h:2", "h:1", "h:3"])), (3, servers(&["h:3"]))].into();
        let mut product = stored();
        product.apply(&product.changes_to(&product.with_table(&table, &groups).unwrap()));
        assert_eq!(product.forms(&[0, 1, 2], &Proxy::default()), table);
        let sizes: Vec<usize> = product.groups().map(|group| group.servers.len()).collect();
        assert_eq!(sizes, [2, 0, 1]);
        assert!(product.with_table(&[form(1024, "h:2", 1)], &groups).is_err());
    }
}
