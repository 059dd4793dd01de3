//! Which nodes of a Redis Cluster serve reads.
//!
//! | `cluster_reads` | first choice | second choice |
//! |---|---|---|
//! | `primary` | the primary | |
//! | `replica` | replicas | the primary |
//! | `both` | all nodes | |
//! | `nearest` | the nodes with the lowest latency | the others |
//! | `datacenter` | the nodes in the data centre of the proxy | the others |
//!
//! Only replicas that the last check has found usable are included (`checks`). Slots that migrate are read
//! on their primary: a replica would miss keys that are already on the new node. So are all slots of a primary
//! during its resharding (`resharding`).
//!
//! Pure.

use std::collections::{BTreeMap, BTreeSet};

use config::{ClusterReads, Config};
use routing::{BackendAddr, SlotId};

use super::nodes::Group;

/// The nodes that serve reads, besides the primaries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Readers {
    /// The nodes by the primary of their slots, in the order of preference.
    pub(super) by_primary: BTreeMap<BackendAddr, Vec<Vec<BackendAddr>>>,
    /// The slots that only their primary can read.
    pub(super) migrating: BTreeSet<SlotId>,
}

impl Readers {
    /// The nodes for one slot of this primary.
    pub(super) fn of(&self, primary: &BackendAddr, slot: SlotId) -> &[Vec<BackendAddr>] {
        if self.migrating.contains(&slot) {
            return &[];
        }
        self.by_primary.get(primary).map_or(&[], Vec::as_slice)
    }
}

/// What the checks know about a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Suitability {
    /// The node is a replica that answers and is connected to its primary. Primaries serve reads
    /// regardless of this field.
    pub(super) is_usable: bool,
    /// The node is among those with the lowest latency.
    pub(super) is_near: bool,
}

/// The nodes for the reads of a group, in the order of preference. Empty: only the primary.
pub(super) fn readers(
    config: &Config,
    group: &Group,
    suitability: impl Fn(&BackendAddr) -> Suitability,
) -> Vec<Vec<BackendAddr>> {
    let replicas = group.replicas.iter().filter(|addr| suitability(addr).is_usable);
    let all = group.primary.iter().chain(replicas.clone());
    let (first, second): (Vec<_>, Vec<_>) = match config.cluster_reads {
        ClusterReads::Primary => return Vec::new(),
        ClusterReads::Replica => (replicas.collect(), Vec::new()),
        ClusterReads::Both => (all.collect(), Vec::new()),
        ClusterReads::Nearest => all.partition(|addr| suitability(addr).is_near),
        ClusterReads::Datacenter => {
            let own = config.proxy_datacenter.as_str();
            all.partition(|addr| datacenter_of(config, group, addr) == Some(own))
        }
    };
    let choices = [first, second].into_iter().filter(|nodes| !nodes.is_empty());
    let choices: Vec<Vec<BackendAddr>> =
        choices.map(|nodes| nodes.into_iter().cloned().collect()).collect();
    let has_replicas = choices.iter().flatten().any(|addr| Some(addr) != group.primary.as_ref());
    if has_replicas { choices } else { Vec::new() }
}

/// The data centre of a node: from the settings, or as the node itself has reported it.
fn datacenter_of<'n>(config: &'n Config, group: &'n Group, addr: &BackendAddr) -> Option<&'n str> {
    let host = addr.host().to_ascii_lowercase();
    let configured = config::datacenters(&config.cluster_datacenters).find(|(pattern, _)| {
        command::glob_matches(pattern.to_ascii_lowercase().as_bytes(), host.as_bytes())
    });
    configured.map(|(_, name)| name).or_else(|| group.zones.get(addr).map(String::as_str))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(text: &str) -> BackendAddr {
        text.parse().unwrap()
    }

    /// The choices for a primary `a:1` and the replicas `b:1` to `e:1`, of which `e:1` is not usable.
    #[track_caller]
    fn check(reads: ClusterReads, expected: &[&str]) {
        let config = Config {
            cluster_reads: reads,
            cluster_datacenters: "b=east, c=west".to_owned(),
            proxy_datacenter: "east".to_owned(),
            ..Config::default()
        };
        let group = Group {
            primary: Some(addr("a:1")),
            replicas: ["b:1", "c:1", "d:1", "e:1"].map(addr).into(),
            zones: [(addr("c:1"), "east".to_owned()), (addr("d:1"), "east".to_owned())].into(),
            ..Group::default()
        };
        let suitability = |addr: &BackendAddr| Suitability {
            is_usable: addr.host() != "e",
            is_near: addr.host() == "c",
        };
        let choices = readers(&config, &group, suitability);
        let shown = choices.iter().map(|nodes| {
            let hosts: Vec<&str> = nodes.iter().map(BackendAddr::host).collect();
            hosts.join(" ")
        });
        assert_eq!(shown.collect::<Vec<_>>(), expected, "{reads}");
    }

    #[test]
    fn every_setting_has_its_order() {
        check(ClusterReads::Primary, &[]);
        check(ClusterReads::Replica, &["b c d"]);
        check(ClusterReads::Both, &["a b c d"]);
        check(ClusterReads::Nearest, &["c", "a b d"]);
        check(ClusterReads::Datacenter, &["b d", "a c"]);
    }

    #[test]
    fn a_group_without_usable_replicas_has_no_other_readers() {
        let group = Group { primary: Some(addr("a:1")), ..Group::default() };
        for cluster_reads in [ClusterReads::Both, ClusterReads::Nearest, ClusterReads::Replica] {
            let config = Config { cluster_reads, ..Config::default() };
            assert!(readers(&config, &group, |_| Suitability::default()).is_empty());
        }
    }

    #[test]
    fn slots_that_migrate_are_read_on_their_primary() {
        let [first, second] = [1, 2].map(|slot| routing::KeySpace::Cluster.slot(slot).unwrap());
        let readers = Readers {
            by_primary: [(addr("a:1"), vec![vec![addr("b:1")]])].into(),
            migrating: [first].into(),
        };
        assert_eq!(readers.of(&addr("a:1"), first).len(), 0);
        assert_eq!(readers.of(&addr("a:1"), second).len(), 1);
        assert_eq!(readers.of(&addr("b:1"), second).len(), 0);
    }
}
