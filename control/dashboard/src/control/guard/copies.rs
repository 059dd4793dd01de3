//! Whether a server that leaves the product has the only copy of keys.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use transfer::KeyCount;

use super::census;
use crate::clients::servers::ServerInfo;
use crate::control::{Control, all_slots};
use crate::product::copies::leftovers_in;
use crate::product::key_count;

/// The risk of removing a server from its group.
pub(crate) async fn risk_of_server(control: &Control, group: u16, addr: &str) -> Option<String> {
    let servers = control.servers_of(group);
    let primary = servers.first()?;
    if primary == addr {
        return risk_of_group(control, group).await;
    }
    // ORDER: this server first, so that the offsets of the others are not older.
    let own = control.servers.info(addr).await.ok();
    let ask = async |other: &String| Some((other.clone(), control.servers.info(other).await.ok()?));
    let others = join_all(servers.iter().filter(|other| *other != addr).map(ask)).await;
    let others = Vec::from_iter(others.into_iter().flatten());
    let Some(own) = own else {
        let has_all_writes =
            |(other, info): &(String, ServerInfo)| is_in_sync(control, group, other, info);
        if others.is_empty() {
            return Some(format!(
                "no server of group {group} answers, so {addr} may have the only copy of its keys"
            ));
        }
        if !is_awaited(control, group, addr) || others.iter().any(has_all_writes) {
            return None;
        }
        return Some(format!(
            "{addr} does not answer, and may have the only copy of acknowledged writes of \
             group {group}"
        ));
    };
    let is_linked = own.get("master_link_status").is_some_and(|status| status == "up");
    let has_copy = |(other, info): &(String, ServerInfo)| {
        (other == primary && is_linked) || has_history_of(info, &own)
    };
    let keys = KeyCount { keys: key_count(&own), is_complete: true };
    (keys.keys > 0 && !others.iter().any(has_copy)).then(|| {
        format!(
            "{addr} has {keys}, and no other server of group {group} is known to have all of \
             them. If the group needs them, promote this server"
        )
    })
}

/// Whether durable writes have waited for a server.
fn is_awaited(control: &Control, group: u16, addr: &str) -> bool {
    control
        .read(|product| product.durability().members(group))
        .is_some_and(|members| members.contains_key(addr))
}

/// Whether the process with this INFO has all acknowledged writes.
fn is_in_sync(control: &Control, group: u16, addr: &str, info: &ServerInfo) -> bool {
    let is_member = |id| control.read(|product| product.durability().has_member(group, addr, id));
    info.get("run_id").and_then(is_member) == Some(true)
}

/// The risk of removing a group now. Its leftovers count as possible only copies: whether the group
/// that serves their slots has these keys is not checked until the leftovers are deleted.
pub(crate) async fn risk_of_group(control: &Control, group: u16) -> Option<String> {
    risk_of_keys(control, group, || served_slots(control, group)).await
}

/// The risk of removing a group after its slots have migrated, and its leftovers are deleted.
pub(crate) async fn risk_of_drain(control: &Control, group: u16) -> Option<String> {
    let known = || {
        let leftovers = control.read(|product| leftovers_in(product, group));
        served_slots(control, group).into_iter().chain(leftovers.into_values().flatten()).collect()
    };
    risk_of_keys(control, group, known).await
}

/// The risk of removing a group whose primary has keys outside of `slots`.
async fn risk_of_keys(
    control: &Control,
    group: u16,
    slots: impl Fn() -> BTreeSet<u16>,
) -> Option<String> {
    let addr = control.primary(group)?;
    // A copy may switch, or its leftovers may be deleted, while the keys are counted. So the slots
    // are read before and after the count, and both results are accepted.
    let known = slots();
    let Some(census) = census(&addr, &control.context()).await else {
        let has_offline =
            control.read(|product| product.slots().iter().any(|slot| slot.group_id == 0));
        return has_offline
            .then(|| format!("{addr} does not answer, and may have the keys of offline slots"));
    };
    let known = &known | &slots();
    let keys = census.count(all_slots().into_iter().filter(|slot| !known.contains(slot)));
    (keys.keys > 0).then(|| {
        format!(
            "{addr} has {keys} of slots that group {group} does not serve, which may be the only \
             copies. If clients need them, assign their slots to this group"
        )
    })
}

fn served_slots(control: &Control, group: u16) -> BTreeSet<u16> {
    control.read(|product| BTreeSet::from_iter(product.slots_where(|slot| slot.group_id == group)))
}

/// Whether a server has received every write that another one has.
fn has_history_of(server: &ServerInfo, other: &ServerInfo) -> bool {
    let number = |info: &ServerInfo, name: &str| info.get(name)?.parse::<u64>().ok();
    let Some((id, offset)) = other.get("master_replid").zip(number(other, "master_repl_offset"))
    else {
        return false;
    };
    // `second_repl_offset` is that of the first byte after the earlier history, so it must be
    // higher by 1.
    let has = |name, end, min| server.get(name) == Some(id) && number(server, end) >= Some(min);
    has("master_replid", "master_repl_offset", offset)
        || has("master_replid2", "second_repl_offset", offset.saturating_add(1))
}
