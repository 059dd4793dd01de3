//! Evaluates the replies of Sentinels: the primary of each group, and the slots that must switch.
//!
//! Sentinels monitor the primary of a group under the name `<product>-<group>`; other names belong to other
//! products. Sentinels may disagree during a failover. The newest configuration, by `config-epoch`, wins.
//! The Sentinel that leads a failover has the new epoch before it has the new address, and reports a flag
//! until then; so with equal epochs a description without that flag wins.
//!
//! Pure.

use std::collections::{BTreeMap, HashSet};

use actors::topology::PrimarySwitch;
use net::sentinel::{Fields, addr_of, group_of, servers};
use resp::value::Value;
use routing::{BackendAddr, SlotTable};

/// The primary of each group.
pub type Primaries = BTreeMap<u32, BackendAddr>;

/// A primary in the reply of one Sentinel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Description {
    pub(super) group: u32,
    pub(super) addr: BackendAddr,
    pub(super) config_epoch: u64,
    /// No failover of this primary is in progress.
    pub(super) is_settled: bool,
}

/// The number of Sentinels that form a majority.
pub(super) fn majority(sentinels: usize) -> usize {
    sentinels / 2 + 1
}

/// The first `count_max` different addresses, in order.
pub(super) fn without_duplicates(addrs: Vec<BackendAddr>, count_max: usize) -> Vec<BackendAddr> {
    let mut seen = HashSet::new();
    addrs.into_iter().filter(|addr| seen.insert(addr.clone())).take(count_max).collect()
}

/// Whether a published message announces a new primary of the product. The message begins with the name.
pub(super) fn is_switch(message: &Value, product: &str) -> bool {
    let Value::Array(parts) = message else {
        return false;
    };
    let [kind, _, text] = parts.as_slice() else {
        return false;
    };
    let text = String::from_utf8_lossy(text.as_bytes().unwrap_or_default());
    let name = text.split(' ').next().unwrap_or_default();
    kind.as_bytes() == Some(b"message") && group_of(name, product).is_some()
}

/// The primaries of the product in the reply to `SENTINEL masters`; `None` if the reply is not a list.
pub(super) fn descriptions(answer: &Value, product: &str) -> Option<Vec<Description>> {
    let servers = servers(answer)?;
    Some(servers.iter().filter_map(|server| description(server, product)).collect())
}

fn description(server: &Fields, product: &str) -> Option<Description> {
    Some(Description {
        group: group_of(server.get("name")?, product)?,
        addr: addr_of(server)?.parse().ok()?,
        config_epoch: server.get("config-epoch")?.parse().ok()?,
        is_settled: !server.get("flags")?.split(',').any(|flag| flag == "failover_in_progress"),
    })
}

/// The primary of each group. If descriptions disagree, the newest one wins, and the first of equal ones.
pub(super) fn choose(descriptions: impl IntoIterator<Item = Description>) -> Primaries {
    let mut best: BTreeMap<u32, Description> = BTreeMap::new();
    for description in descriptions {
        let rank = |of: &Description| (of.config_epoch, of.is_settled);
        let is_better =
            best.get(&description.group).is_none_or(|known| rank(&description) > rank(known));
        if is_better {
            best.insert(description.group, description);
        }
    }
    best.into_iter().map(|(group, description)| (group, description.addr)).collect()
}

/// The primaries in the table that differ from those of the Sentinels, each once.
pub(super) fn switches(table: &SlotTable, primaries: &Primaries) -> Vec<PrimarySwitch> {
    let mut seen = HashSet::new();
    let named = table.assignments().flat_map(|(_, assignment)| {
        let primary = assignment.primary.as_ref().map(|primary| (assignment.group, primary));
        let source = assignment.source.as_ref().map(|source| (source.group, &source.addr));
        primary.into_iter().chain(source)
    });
    let wrong = named.filter_map(|(group, old)| {
        // Sentinels name servers without a scheme, so the new address gets that of the old one.
        let new = primaries.get(&group)?.with_tls(old.is_tls());
        (*old != new).then(|| PrimarySwitch { group, old: old.clone(), new })
    });
    wrong.filter(|switch| seen.insert(switch.clone())).collect()
}

#[cfg(test)]
mod tests;
