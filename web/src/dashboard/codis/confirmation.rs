//! The API of Codis cannot confirm a step that could destroy or hide keys. So the refusal of such a step
//! names the command that can confirm it.

use std::collections::BTreeSet;

use admin_api::SlotSet;
use dashboard::Order;
use routing::KeySpace;

/// The commands of `keyway admin` that execute an order with a confirmation.
pub(super) fn advice(order: &Order, dashboard: &str) -> String {
    let commands = match order {
        Order::Promote { addr, .. } => vec![format!("promote {addr} --force")],
        Order::Synchronize { addr } => vec![format!("group synchronize {addr} --yes")],
        Order::RemoveServer { addr, .. } => vec![format!("group remove-server {addr} --yes")],
        Order::AddServer { group, addr, .. } => {
            vec![format!("group add-replica {group} {addr} --yes")]
        }
        Order::AddProxy { addr, .. } => vec![format!("proxies add {addr} --yes")],
        Order::Assign { slots } => for_each_group("assign", slots),
        Order::Migrate { slots, .. } => for_each_group("migrate", slots),
        Order::MigrateSome { source, target, count, .. } => {
            vec![format!("migrate --from {source} --count {count} --to {target} --yes")]
        }
        Order::Rebalance { .. } => vec!["rebalance --yes --force".to_owned()],
        _ => vec!["--help".to_owned()],
    };
    let commands =
        commands.iter().map(|command| format!("`keyway admin --dashboard {dashboard} {command}`"));
    format!("The API of Codis cannot confirm this: use {}", Vec::from_iter(commands).join(" and "))
}

fn for_each_group(command: &str, slots: &[(u16, u16)]) -> Vec<String> {
    let groups: BTreeSet<u16> = slots.iter().map(|(_, group)| *group).collect();
    let command = |group| {
        let own = slots.iter().filter(|(_, target)| *target == group);
        let own = SlotSet::of(own.filter_map(|(slot, _)| KeySpace::Codis.slot(*slot)).collect());
        format!("{command} --slots {own} --to {group} --yes")
    };
    groups.into_iter().map(command).collect()
}
