//! Checks all nodes of a Redis Cluster, so that reads use only suitable replicas.
//!
//! Every node reports its replication, and the primaries the slots that migrate. The time of a PING is its
//! latency. A replica is usable while it is connected to its primary and at most `replica_lag_max` behind.
//! The lag is measured in time: when did the primary last have no more data than the replica has now? Each check sets the
//! lease of a replica to `replica_lag_max` after that time (`actors::worker::ReplicaLeases`).
//!
//! Bounds: one connection per node. Each check has [`ANSWER_TIMEOUT`]. [`OFFSETS_MAX`] offsets per primary.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actors::worker::{Lease, Settings, Shared};
use net::client::{info_field, within};
use net::{ClientError, RedisClient};
use routing::{BackendAddr, SlotId};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::nodes::{Group, migrating};
use super::reads::{Readers, Suitability, readers};
use super::resharding::Resharding;
use super::{ANSWER_TIMEOUT, REPLY_BYTES_MAX};

/// The most offsets of a primary that are kept.
const OFFSETS_MAX: usize = 3600;

/// The checks during `replica_lag_max`. While clients write, a lease is extended by the check after the next one.
const CHECKS_PER_LAG: u32 = 4;

/// The least time between two checks.
const CHECK_PERIOD_MIN: Duration = Duration::from_millis(25);

/// A node is near up to this multiple of the lowest latency, plus [`NEAR_MARGIN`].
const NEAR_FACTOR: u32 = 2;
const NEAR_MARGIN: Duration = Duration::from_micros(100);

/// A near node stays so up to this multiple of the limit, so that slots do not change all the time.
const STAY_FACTOR: u32 = 2;

/// The part of a new measurement in the latency is one of this number.
const LATENCY_WEIGHT: u32 = 8;

/// The same for a lower measurement. A single slow answer, such as the first one, must not count for long.
const LOWER_LATENCY_WEIGHT: u32 = 2;

/// See the module.
pub(super) struct Checks {
    shared: Arc<Shared>,
    nodes: BTreeMap<BackendAddr, Node>,
    offsets: BTreeMap<BackendAddr, Offsets>,
    reshardings: BTreeMap<BackendAddr, Resharding>,
    /// Those of the replicas that are usable.
    leases: BTreeMap<BackendAddr, Arc<Lease>>,
}

/// What is known about a node.
#[derive(Default)]
struct Node {
    client: Option<RedisClient>,
    latency: Option<Duration>,
    is_near: bool,
    /// `None` if the last check has failed.
    report: Option<Report>,
}

/// The answers of a node.
#[derive(Debug, Default, PartialEq, Eq)]
struct Report {
    /// How much of the data of its primary it has.
    offset: u64,
    /// A primary, or a replica that is connected to its primary.
    is_linked: bool,
    /// The slots that it is giving to, or getting from, another node.
    migrating: Vec<SlotId>,
}

impl Checks {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            leases: BTreeMap::new(),
            nodes: BTreeMap::new(),
            offsets: BTreeMap::new(),
            reshardings: BTreeMap::new(),
        }
    }

    /// Checks all nodes, and returns those that serve reads.
    pub(super) async fn run(&mut self, groups: &[Group]) -> Readers {
        let (started, mut running) = (Instant::now(), JoinSet::new());
        for group in groups {
            let replicas = group.replicas.iter().map(|addr| (addr, false));
            for (addr, is_primary) in group.primary.iter().map(|addr| (addr, true)).chain(replicas)
            {
                let (mut node, addr) = (self.nodes.remove(addr).unwrap_or_default(), addr.clone());
                let settings = Arc::clone(&self.shared.settings);
                running.spawn(async move {
                    node.check(&settings, &addr, is_primary).await;
                    (addr, node)
                });
            }
        }
        self.nodes = running.join_all().await.into_iter().collect();
        let primaries = groups.iter().filter_map(|group| group.primary.as_ref());
        self.offsets.retain(|addr, _| primaries.clone().any(|primary| primary == addr));
        self.reshardings.retain(|addr, _| self.offsets.contains_key(addr));
        let now = Instant::now();
        self.renew_leases(groups, started, now);
        let by_primary = groups.iter().filter_map(|group| {
            let primary = group.primary.as_ref()?;
            Some((primary.clone(), self.readers_of(group, primary, now)))
        });
        let by_primary = by_primary.collect();
        let reports = self.nodes.values().filter_map(|node| node.report.as_ref());
        let migrating = reports.flat_map(|report| report.migrating.iter().copied()).collect();
        Readers { by_primary, migrating }
    }

    /// Checks the nodes often enough for a short `replica_lag_max`, until `end` is ready.
    pub(super) async fn repeat_until(&mut self, end: impl Future<Output = ()>, groups: &[Group]) {
        let lag_max = self.shared.settings.config.replica_lag_max;
        if lag_max.is_zero() {
            return end.await;
        }
        let period = (lag_max / CHECKS_PER_LAG).max(CHECK_PERIOD_MIN);
        let mut end = pin!(end);
        while timeout(period, &mut end).await.is_err() {
            self.run(groups).await;
        }
    }

    /// Sets the leases of all replicas from the answers to the check that began at `asked`.
    fn renew_leases(&mut self, groups: &[Group], asked: Instant, now: Instant) {
        let lag_max = self.shared.settings.config.replica_lag_max;
        let report = |addr| self.nodes.get(addr).and_then(|node: &Node| node.report.as_ref());
        let mut old = std::mem::take(&mut self.leases);
        for group in groups {
            let Some(primary) = &group.primary else { continue };
            let offsets = self.offsets.entry(primary.clone()).or_default();
            if let Some(report) = report(primary) {
                offsets.add(asked, report.offset);
            }
            for addr in &group.replicas {
                let Some(report) = report(addr).filter(|report| report.is_linked) else { continue };
                let lease = self.shared.replica_leases.of(addr);
                match offsets.complete_until(report.offset).map(|time| time.checked_add(lag_max)) {
                    _ if lag_max.is_zero() => lease.set_endless(),
                    Some(None) => lease.set_endless(),
                    Some(Some(end)) if end > now => lease.set_end(end),
                    _ => continue,
                }
                old.remove(addr);
                self.leases.insert(addr.clone(), lease);
            }
        }
        old.values().for_each(|lease| lease.end());
    }

    fn readers_of(
        &mut self,
        group: &Group,
        primary: &BackendAddr,
        now: Instant,
    ) -> Vec<Vec<BackendAddr>> {
        let report = self.nodes.get(primary).and_then(|node| node.report.as_ref());
        let resharding = self.reshardings.entry(primary.clone());
        let resharding = resharding.or_insert_with(|| Resharding::new(&group.ranges));
        if report.is_some_and(|report| resharding.update(&group.ranges, &report.migrating, now)) {
            return Vec::new();
        }
        let members: Vec<&BackendAddr> = group.replicas.iter().chain([primary]).collect();
        update_near(&mut self.nodes, &members);
        readers(&self.shared.settings.config, group, |addr| Suitability {
            is_usable: self.leases.contains_key(addr),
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
            Ok((report, latency)) => {
                let old = self.latency.unwrap_or(latency);
                let weight = if latency < old { LOWER_LATENCY_WEIGHT } else { LATENCY_WEIGHT };
                self.latency = Some((old * (weight - 1) + latency) / weight);
                self.report = Some(report);
            }
            Err(_) => *self = Self::default(),
        }
    }

    async fn ask(
        &mut self,
        settings: &Settings,
        addr: &BackendAddr,
        is_primary: bool,
    ) -> Result<(Report, Duration), ClientError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                let credentials = settings.credentials_of(addr);
                RedisClient::connect(addr, credentials, Duration::ZERO, REPLY_BYTES_MAX).await?
            }
        };
        let mut report = Report::of_replication(&client.info("replication").await?);
        if is_primary {
            let nodes = client.execute(&[b"CLUSTER", b"NODES"]).await?;
            report.migrating = migrating(nodes.as_str().unwrap_or_default());
        }
        let sent = Instant::now();
        client.execute(&[b"PING"]).await?;
        let latency = sent.elapsed();
        self.client = Some(client);
        Ok((report, latency))
    }
}

impl Report {
    fn of_replication(info: &str) -> Self {
        let field = |name| info_field(info, name).unwrap_or_default();
        let is_replica = field("role") == "slave";
        let offset = if is_replica { "slave_repl_offset" } else { "master_repl_offset" };
        Self {
            offset: field(offset).parse().unwrap_or(0),
            is_linked: !is_replica || field("master_link_status") == "up",
            migrating: Vec::new(),
        }
    }
}

/// The offsets of a primary, each with the last time at which it had no more data.
#[derive(Debug, Default)]
struct Offsets(VecDeque<(Instant, u64)>);

impl Offsets {
    /// Adds the answer to a request that was sent at `asked` or later.
    fn add(&mut self, asked: Instant, offset: u64) {
        // After a restart, the primary counts from the beginning.
        if self.0.back().is_some_and(|(_, last)| *last > offset) {
            self.0.clear();
        }
        self.0.pop_back_if(|(_, last)| *last == offset);
        self.0.push_back((asked, offset));
        if self.0.len() > OFFSETS_MAX {
            self.0.pop_front();
        }
    }

    /// The time until which a replica with this offset certainly has all writes.
    fn complete_until(&self, offset: u64) -> Option<Instant> {
        self.0.iter().rfind(|(_, known)| *known <= offset).map(|(time, _)| *time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lag_is_measured_in_time() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut offsets = Offsets::default();
        assert_eq!(offsets.complete_until(0), None);
        for (seconds, offset) in [(0, 100), (1, 100), (2, 200), (3, 300)] {
            offsets.add(at(seconds), offset);
        }
        let times = [350, 300, 250, 150, 50].map(|offset| offsets.complete_until(offset));
        assert_eq!(times, [Some(at(3)), Some(at(3)), Some(at(2)), Some(at(1)), None]);
        offsets.add(at(5), 10);
        assert_eq!(offsets.complete_until(10), Some(at(5)), "the primary has restarted");
    }

    #[test]
    fn only_linked_replicas_are_usable() {
        let report = |info: &str| {
            let report = Report::of_replication(info);
            (report.offset, report.is_linked)
        };
        assert_eq!(report("role:master\r\nmaster_repl_offset:7\r\n"), (7, true));
        let replica = "role:slave\r\nmaster_link_status:up\r\nslave_repl_offset:5\r\nmaster_repl_offset:9\r\n";
        assert_eq!(report(replica), (5, true));
        assert_eq!(report(&replica.replace("up", "down")), (5, false));
        assert_eq!(report("role:slave"), (0, false));
    }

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
