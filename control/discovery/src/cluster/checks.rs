//! Checks all nodes of a Redis Cluster, so that reads use only suitable replicas.
//!
//! The primaries report the slots that migrate. The time of a PING is the latency of a node. A replica is usable while it is
//! connected to its primary; how long it serves reads depends on its lag (`replicas`).
//!
//! Bounds: one connection per node. Each check has [`ANSWER_TIMEOUT`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actors::worker::{Settings, Shared};
use net::Connector;
use net::client::within;
use net::{ClientError, RedisClient};
use routing::{BackendAddr, SlotId};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::nodes::{Group, migrating};
use super::reads::{Readers, Suitability, readers};
use super::replicas::ReplicaWatches;
use super::resharding::Resharding;
use super::{ANSWER_TIMEOUT, REPLY_BYTES_MAX};

/// A node is near up to this multiple of the lowest latency, plus [`NEAR_MARGIN`].
const NEAR_FACTOR: u32 = 2;
const NEAR_MARGIN: Duration = Duration::from_micros(100);

/// A near node stays near up to this multiple of the limit, so that slots do not change all the time.
const STAY_FACTOR: u32 = 2;

/// The latency is a moving average, in which a new measurement has the weight `1 / LATENCY_WEIGHT`.
const LATENCY_WEIGHT: u32 = 8;

/// Replaces [`LATENCY_WEIGHT`] for a measurement below the latency. A single slow answer, such as
/// the first one, must not count for long.
const LOWER_LATENCY_WEIGHT: u32 = 2;

/// Checks all nodes of a Redis Cluster, so that reads use only suitable replicas.
pub(super) struct Checks {
    shared: Arc<Shared>,
    nodes: BTreeMap<BackendAddr, Node>,
    reshardings: BTreeMap<BackendAddr, Resharding>,
    replicas: ReplicaWatches,
}

/// What is known about a node.
#[derive(Default)]
struct Node {
    client: Option<RedisClient>,
    latency: Option<Duration>,
    is_near: bool,
    /// The slots that the node is giving to, or getting from, another node. `None` if the last check has
    /// failed.
    migrating: Option<Vec<SlotId>>,
}

impl Checks {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            replicas: ReplicaWatches::default(),
            nodes: BTreeMap::new(),
            reshardings: BTreeMap::new(),
        }
    }

    /// Checks all nodes, and returns the nodes that serve reads.
    pub(super) async fn run(&mut self, groups: &[Group]) -> Readers {
        self.replicas.follow(&self.shared, groups);
        let mut running = JoinSet::new();
        for group in groups {
            let replicas = group.replicas.iter().map(|addr| (addr, false));
            for (addr, is_primary) in group.primary.iter().map(|addr| (addr, true)).chain(replicas)
            {
                let mut node = self.nodes.remove(addr).unwrap_or_default();
                let addr = addr.clone();
                let settings = Arc::clone(&self.shared.settings);
                running.spawn(async move {
                    node.check(&settings, &addr, is_primary).await;
                    (addr, node)
                });
            }
        }
        self.nodes = running.join_all().await.into_iter().collect();
        let primaries = groups.iter().filter_map(|group| group.primary.as_ref());
        self.reshardings.retain(|addr, _| primaries.clone().any(|primary| primary == addr));
        let now = Instant::now();
        let by_primary = groups.iter().filter_map(|group| {
            let primary = group.primary.as_ref()?;
            Some((primary.clone(), self.readers_of(group, primary, now)))
        });
        let by_primary = by_primary.collect();
        let migrating = self.nodes.values().filter_map(|node| node.migrating.as_ref());
        let migrating = migrating.flatten().copied().collect();
        Readers { by_primary, migrating }
    }

    fn readers_of(
        &mut self,
        group: &Group,
        primary: &BackendAddr,
        now: Instant,
    ) -> Vec<Vec<BackendAddr>> {
        let migrating = self.nodes.get(primary).and_then(|node| node.migrating.as_ref());
        let resharding = self.reshardings.entry(primary.clone());
        let resharding = resharding.or_insert_with(|| Resharding::new(&group.ranges));
        // During a resharding only the primary serves reads: its replicas would miss moved keys.
        if migrating.is_some_and(|slots| resharding.update(&group.ranges, slots, now)) {
            return Vec::new();
        }
        let members: Vec<&BackendAddr> = group.replicas.iter().chain([primary]).collect();
        update_near(&mut self.nodes, &members);
        readers(&self.shared.settings.config, group, |addr| Suitability {
            is_usable: self.replicas.is_linked(addr),
            is_near: self.nodes.get(addr).is_some_and(|node| node.is_near),
        })
    }
}

/// Decides which members of a group are near.
fn update_near(nodes: &mut BTreeMap<BackendAddr, Node>, members: &[&BackendAddr]) {
    let latencies = members.iter().filter_map(|addr| nodes.get(*addr)?.latency);
    let Some(lowest) = latencies.min() else { return };
    let limit = lowest * NEAR_FACTOR + NEAR_MARGIN;
    for addr in members {
        if let Some(node) = nodes.get_mut(*addr) {
            let limit = if node.is_near { limit * STAY_FACTOR } else { limit };
            node.is_near = node.latency.is_some_and(|latency| latency <= limit);
        }
    }
}

impl Node {
    async fn check(&mut self, settings: &Settings, addr: &BackendAddr, is_primary: bool) {
        let answers = self.ask(settings, addr, is_primary);
        match within(ANSWER_TIMEOUT, answers).await {
            Ok((migrating, latency)) => {
                let old = self.latency.unwrap_or(latency);
                let weight = if latency < old { LOWER_LATENCY_WEIGHT } else { LATENCY_WEIGHT };
                self.latency = Some((old * (weight - 1) + latency) / weight);
                self.migrating = Some(migrating);
            }
            // Forgets the latency and the migrating slots. The next check connects again.
            Err(_) => *self = Self::default(),
        }
    }

    async fn ask(
        &mut self,
        settings: &Settings,
        addr: &BackendAddr,
        is_primary: bool,
    ) -> Result<(Vec<SlotId>, Duration), ClientError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                let credentials = settings.credentials_of(addr);
                Connector::new(addr).with_credentials(credentials).connect(REPLY_BYTES_MAX).await?
            }
        };
        let mut slots = Vec::new();
        if is_primary {
            let nodes = client.execute(&[b"CLUSTER", b"NODES"]).await?;
            slots = migrating(nodes.as_str().unwrap_or_default());
        }
        let sent = Instant::now();
        client.execute(&[b"PING"]).await?;
        let latency = sent.elapsed();
        self.client = Some(client);
        Ok((slots, latency))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn near_nodes_stay_near_if_their_latency_varies() {
        let addrs = ["a:1", "b:1"].map(|addr| addr.parse::<BackendAddr>().unwrap());
        let members: Vec<&BackendAddr> = addrs.iter().collect();
        let mut nodes = BTreeMap::new();
        let mut is_near = |latency_us| {
            for (addr, latency_us) in addrs.iter().zip([100, latency_us]) {
                let node: &mut Node = nodes.entry(addr.clone()).or_default();
                node.latency = Some(Duration::from_micros(latency_us));
            }
            update_near(&mut nodes, &members);
            assert!(nodes[&addrs[0]].is_near);
            nodes[&addrs[1]].is_near
        };
        assert_eq!([400, 300, 500, 700, 400].map(&mut is_near), [false, true, true, false, false]);
    }
}
