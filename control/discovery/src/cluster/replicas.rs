//! Watches the replicas of a Redis Cluster: whether they are connected, and how far they are behind.
//!
//! The lag is measured in time: when did the primary last have no more data than the replica has now? Each check sets the lease
//! of the replica to `replica_lag_max` after that time (`actors::worker::ReplicaLeases`). Every replica has its own task, so a
//! node that hangs does not affect the others.
//!
//! Bounds: two connections per replica. Each answer has [`ANSWER_TIMEOUT`]. [`OFFSETS_MAX`] offsets per replica.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actors::worker::{Lease, Settings, Shared};
use net::Connector;
use net::client::{info_field, within};
use net::{ClientError, RedisClient};
use routing::BackendAddr;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use super::nodes::Group;
use super::{ANSWER_TIMEOUT, CHECK_PERIOD, REPLY_BYTES_MAX};

/// The maximum number of offsets of a primary that are kept.
const OFFSETS_MAX: usize = 3600;

/// The number of checks during `replica_lag_max`. While clients write, a lease may only be extended by the
/// check after the next one.
const CHECKS_PER_LAG: u32 = 4;

/// The minimum time between two checks.
const CHECK_PERIOD_MIN: Duration = Duration::from_millis(25);

/// The watches, by replica.
#[derive(Default)]
pub(super) struct ReplicaWatches(BTreeMap<BackendAddr, Watch>);

/// Checks one replica until it is dropped.
struct Watch {
    primary: BackendAddr,
    lease: Arc<Lease>,
    is_linked: Rc<Cell<bool>>,
    task: JoinHandle<()>,
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
        self.lease.end();
    }
}

impl ReplicaWatches {
    /// Watches the replicas of these groups, and no others.
    pub(super) fn follow(&mut self, shared: &Shared, groups: &[Group]) {
        let mut primaries = BTreeMap::new();
        for group in groups {
            let Some(primary) = &group.primary else { continue };
            primaries.extend(group.replicas.iter().map(|replica| (replica, primary)));
        }
        self.0.retain(|replica, watch| primaries.get(replica) == Some(&&watch.primary));
        for (replica, primary) in primaries {
            self.0.entry(replica.clone()).or_insert_with(|| Watch::start(shared, primary, replica));
        }
    }

    /// Whether a replica has answered its last check, and was connected to its primary.
    pub(super) fn is_linked(&self, replica: &BackendAddr) -> bool {
        self.0.get(replica).is_some_and(|watch| watch.is_linked.get())
    }
}

impl Watch {
    fn start(shared: &Shared, primary: &BackendAddr, replica: &BackendAddr) -> Self {
        let lease = shared.replica_leases.of(replica);
        let is_linked = Rc::default();
        let nodes = [primary, replica].map(|addr| Node { addr: addr.clone(), client: None });
        let settings = Arc::clone(&shared.settings);
        let task = net::spawn(watch(settings, nodes, Arc::clone(&lease), Rc::clone(&is_linked)));
        Self { primary: primary.clone(), lease, is_linked, task }
    }
}

async fn watch(
    settings: Arc<Settings>,
    [mut primary, mut replica]: [Node; 2],
    lease: Arc<Lease>,
    is_linked: Rc<Cell<bool>>,
) {
    let lag_max = Some(settings.config.replica_lag_max).filter(|limit| !limit.is_zero());
    let period = lag_max.map_or(CHECK_PERIOD, |limit| limit / CHECKS_PER_LAG);
    let mut offsets = Offsets::default();
    loop {
        let asked = Instant::now();
        // ORDER: the primary is asked first, so that a replica without lag has reached its offset.
        if lag_max.is_some()
            && let Some(offset) = primary.offset(&settings).await
        {
            offsets.add(asked, offset);
        }
        let offset = replica.offset(&settings).await;
        is_linked.set(offset.is_some());
        let complete = offset.and_then(|offset| offsets.complete_until(offset));
        match (lag_max, complete) {
            (None, _) if offset.is_some() => lease.set_endless(),
            (Some(limit), Some(time)) => match time.checked_add(limit) {
                Some(end) => lease.set_end(end),
                None => lease.set_endless(),
            },
            _ => lease.end(),
        }
        sleep(period.clamp(CHECK_PERIOD_MIN, CHECK_PERIOD)).await;
    }
}

/// A node, with the connection of the last successful request.
struct Node {
    addr: BackendAddr,
    client: Option<RedisClient>,
}

impl Node {
    /// The node's replication offset. `None` if the node does not answer, or is a replica without a
    /// connection to its primary.
    async fn offset(&mut self, settings: &Settings) -> Option<u64> {
        offset_of(&within(ANSWER_TIMEOUT, self.replication(settings)).await.ok()?)
    }

    async fn replication(&mut self, settings: &Settings) -> Result<String, ClientError> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => {
                let credentials = settings.credentials_of(&self.addr);
                Connector::new(&self.addr)
                    .with_credentials(credentials)
                    .connect(REPLY_BYTES_MAX)
                    .await?
            }
        };
        let info = client.info("replication").await?;
        self.client = Some(client);
        Ok(info)
    }
}

fn offset_of(info: &str) -> Option<u64> {
    let field = |name| info_field(info, name);
    match field("role")? {
        "slave" if field("master_link_status")? == "up" => field("slave_repl_offset")?.parse().ok(),
        "slave" => None,
        _ => field("master_repl_offset")?.parse().ok(),
    }
}

/// The offsets of a primary, each with the last time at which it had no more data.
#[derive(Debug, Default)]
struct Offsets(VecDeque<(Instant, u64)>);

impl Offsets {
    /// Adds the answer to a request that was sent at `asked` or later.
    fn add(&mut self, asked: Instant, offset: u64) {
        // A lower offset means that the primary has restarted and counts from the beginning, so the
        // old offsets cannot be compared with new ones.
        if self.0.back().is_some_and(|(_, last)| *last > offset) {
            self.0.clear();
        }
        // Of equal offsets only the latest time is kept.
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
    fn a_replica_without_its_primary_has_no_offset() {
        assert_eq!(offset_of("role:master\r\nmaster_repl_offset:7\r\n"), Some(7));
        let replica = "role:slave\r\nmaster_link_status:up\r\nslave_repl_offset:5\r\nmaster_repl_offset:9\r\n";
        assert_eq!(offset_of(replica), Some(5));
        assert_eq!(offset_of(&replica.replace("up", "down")), None);
        assert_eq!(offset_of("role:slave"), None);
    }
}
