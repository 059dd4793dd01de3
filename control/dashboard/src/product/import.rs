//! Takes over the groups and slots of an earlier product.

mod tables;

use std::collections::BTreeMap;

use coordinator::codis3::{Group, GroupServer, Slot, SlotAction};

use super::{Product, ProductChange, Refusal};

/// Creates groups with their servers, the primary first, and assigns slots to them. A repeated import changes
/// nothing, and an interrupted one can be repeated.
///
/// # Errors
/// The product has other groups or slots, or a group cannot exist.
pub fn plan_import(
    product: &Product,
    groups: &[(u16, Vec<String>)],
    slots: &[(u16, u16)],
) -> Result<Vec<ProductChange>, Refusal> {
    let mut new = Product::default();
    for (id, addrs) in groups {
        new.apply(&[new.create_group(*id)?]);
        for addr in addrs {
            new.apply(&[new.add_server(*id, addr, "")?]);
        }
    }
    new.apply(&new.assign(slots)?);
    check_part_of(product, &new)?;
    // ORDER: groups first. If only a part is stored, no slot has a group that does not exist.
    let groups = new.groups().filter(|group| product.group(group.id).is_none());
    let slots = new.slots.iter().zip(&product.slots).filter(|(new, old)| new != old);
    let slots = slots.map(|(new, _)| ProductChange::Slot(new.clone()));
    Ok(groups.cloned().map(ProductChange::Group).chain(slots).collect())
}

/// Checks that all groups and slots of a product are also in `new`.
fn check_part_of(product: &Product, new: &Product) -> Result<(), Refusal> {
    let addrs = |group: &Group| -> Vec<String> {
        let addr = |server: &GroupServer| server.addr.clone();
        group.servers.iter().map(addr).collect()
    };
    let known: BTreeMap<u16, Vec<String>> =
        new.groups().map(|group| (group.id, addrs(group))).collect();
    if let Some(group) = product.groups().find(|group| known.get(&group.id) != Some(&addrs(group)))
    {
        let text = format!(
            "the product is not empty: it has group {}, which the import would change; use \
             another name for the product, or remove its groups",
            group.id
        );
        return Err(Refusal::new(text));
    }
    let is_other = |(old, new): &(&Slot, &Slot)| {
        let is_empty = old.group_id == 0 && old.action == SlotAction::default();
        !is_empty && old != new
    };
    match product.slots.iter().zip(&new.slots).find(is_other) {
        Some((slot, _)) => Err(Refusal::new(format!(
            "the product is not empty: slot {} belongs to group {}, which the import would change",
            slot.id, slot.group_id
        ))),
        None => Ok(()),
    }
}
