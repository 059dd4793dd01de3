//! Follows a Redis or Valkey Cluster: the nodes decide which of them has which slots.
//!
//! ```text
//! CLUSTER INFO, SHARDS, SLOTS ◄── query ◄── trigger: a redirection, a lost connection, or time
//!              │
//!              ▼ only the slots that have changed
//!          FillSlots ──► TopologyActor
//! ```
//!
//! Any reachable node is asked, not only the configured ones. The answer of a node that lags behind is not
//! used, unless the cluster was created again (`Query::is_replaced`). If no node answers, the last slots stay in effect. Until the next query, the workers follow the
//! redirections of the nodes (`actors::redirects`).
//!
//! Bounds: one query at a time, at most one per [`QUERY_PERIOD_MIN`]. Each node has [`ANSWER_TIMEOUT`].

mod checks;
pub mod nodes;
mod reads;
mod replicas;
mod resharding;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use actix::Addr;
use actors::topology::{FillSlots, QuerySlots, TopologyActor};
use actors::worker::{Settings, Shared};
use config::ClusterReads;
use net::Connector;
use net::client::{info_field, within};
use net::{ClientError, RedisClient};
use resp::value::Value;
use routing::{BackendAddr, KeySpace, SlotAssignment, SlotId, SlotTable};
use slog::{Logger, debug, info, warn};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout_at};

use self::checks::Checks;
use self::nodes::Group;
use self::reads::Readers;

/// The time limit for all answers of one node.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// The minimum time between two queries.
const QUERY_PERIOD_MIN: Duration = Duration::from_millis(500);

/// The time between two queries if nothing triggers one earlier.
const QUERY_PERIOD: Duration = Duration::from_secs(10);

/// The time until the next query after one without an answer, and while slots have no owner.
const RETRY_PERIOD: Duration = Duration::from_secs(1);

/// The time between two queries if reads depend on the state of the replicas.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// How long requests in flight to a replaced primary may delay the new one.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A cluster whose nodes have not answered for this long may be replaced by one with a lower epoch.
const GONE_AFTER: Duration = Duration::from_mins(2);

/// The maximum size of a reply. The description of a thousand nodes has less than 1 MB.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// What a node knows about its cluster.
struct View {
    groups: Vec<Group>,
    /// Increases with every change. A node that lags behind has a lower epoch.
    epoch: i64,
}

impl View {
    fn nodes(&self) -> impl Iterator<Item = &BackendAddr> {
        self.groups.iter().flat_map(|group| group.primary.iter().chain(&group.replicas))
    }

    /// The primaries that have slots.
    fn primaries(&self) -> impl Iterator<Item = &BackendAddr> {
        let with_slots = self.groups.iter().filter(|group| !group.ranges.is_empty());
        with_slots.filter_map(|group| group.primary.as_ref())
    }
}

/// Asks the nodes, and remembers them.
struct Query {
    settings: Arc<Settings>,
    configured: Vec<BackendAddr>,
    known: Vec<BackendAddr>,
    /// The primaries with slots in the last accepted view.
    primaries: Vec<BackendAddr>,
    /// The epoch of the last accepted view. `None` before a view is accepted.
    epoch: Option<i64>,
    /// When the last view was accepted.
    accepted: Instant,
    log: Logger,
}

/// Follows the cluster until it is dropped.
pub struct ClusterWatch(JoinHandle<()>);

impl Drop for ClusterWatch {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl ClusterWatch {
    /// Starts to follow the cluster of the settings.
    #[must_use]
    pub fn start(shared: Arc<Shared>, topology: Addr<TopologyActor>, log: Logger) -> Self {
        Self(net::spawn(async move {
            let settings = &shared.settings;
            let mut query = Query::new(Arc::clone(settings), log);
            // The nodes of the current slots are asked first, because the configured nodes may not
            // exist any more.
            if let Ok(table) = topology.send(QuerySlots).await {
                query.known = nodes_of(&table);
            }
            let has_checks = settings.config.cluster_reads != ClusterReads::Primary;
            let mut checks = has_checks.then(|| Checks::new(Arc::clone(&shared)));
            let period = if has_checks { CHECK_PERIOD } else { QUERY_PERIOD };
            loop {
                let started = Instant::now();
                let configured = shared.redirects.configured();
                if !configured.is_empty() {
                    query.configured = configured;
                }
                let groups = query.run().await;
                let (mut period, queries) = match groups {
                    Some(_) => (period, &shared.redirects.queries_answered_total),
                    None => (RETRY_PERIOD, &shared.redirects.queries_failed_total),
                };
                queries.fetch_add(1, Ordering::Relaxed);
                if let Some(groups) = &groups {
                    shared.redirects.set_nodes(query.known.clone());
                    let readers = match &mut checks {
                        Some(checks) => checks.run(groups).await,
                        None => Readers::default(),
                    };
                    let changes = nodes::assignments(groups, &readers);
                    // Requests for an offline slot reach no node, so no redirection triggers a
                    // query. The next query must therefore come soon by time.
                    if changes.iter().any(|(_, slot)| slot.primary.is_none()) {
                        period = RETRY_PERIOD;
                    }
                    apply(&topology, changes, &query).await;
                    // ORDER: the primaries are published after the slots are applied. Otherwise subscribers
                    // would count both primaries of a failover for its slots.
                    let by_id = groups
                        .iter()
                        .filter_map(|group| group.id.clone().zip(group.primary.clone()));
                    shared.redirects.set_primaries(by_id.collect());
                }
                sleep_until(started + QUERY_PERIOD_MIN).await;
                let _ = timeout_at(started + period, shared.redirects.suspected()).await;
            }
        }))
    }
}

/// All nodes that have slots.
fn nodes_of(table: &SlotTable) -> Vec<BackendAddr> {
    let mut nodes: Vec<BackendAddr> = Vec::new();
    for (_, assignment) in table.assignments() {
        for node in assignment.primary.iter().chain(assignment.replica_groups.iter().flatten()) {
            if nodes.last() != Some(node) && !nodes.contains(node) {
                nodes.push(node.clone());
            }
        }
    }
    nodes
}

/// Returns the slots at the start of the proxy. If no node answers, all slots are offline until one does.
pub async fn first_slots(settings: &Settings, log: &Logger) -> SlotTable {
    let mut query = Query::new(Arc::new(settings.clone()), log.clone());
    let mut table = SlotTable::offline_in(KeySpace::Cluster);
    if let Some(groups) = query.run().await {
        // A fill fails if its epoch is too low. 1 is higher than the epoch of a new table, so the
        // result can be ignored.
        let _ = table.fill(1, nodes::assignments(&groups, &Readers::default()));
    }
    table
}

/// Sends the slots that have changed. A slot without an owner stays on its node, which replies CLUSTERDOWN, so
/// that requests wait for the next owner.
async fn apply(
    topology: &Addr<TopologyActor>,
    mut changes: Vec<(SlotId, SlotAssignment)>,
    Query { known, log, .. }: &Query,
) {
    let Ok(table) = topology.send(QuerySlots).await else { return };
    changes.retain(|(slot, new)| {
        let old = table.assignment(*slot);
        let is_without_owner =
            new.primary.is_none() && old.primary.as_ref().is_some_and(|old| known.contains(old));
        !is_without_owner
            && (&old.primary, &old.replica_groups) != (&new.primary, &new.replica_groups)
    });
    if changes.is_empty() {
        return;
    }
    let slots = changes.len();
    let fill = FillSlots { changes, cut_off_after: Some(DRAIN_TIMEOUT) };
    match topology.send(fill).await {
        Ok(Ok(_)) => info!(log, "the cluster has changed"; "slots" => slots),
        Ok(Err(error)) => warn!(log, "slots not updated yet"; "error" => %error),
        Err(_) => {}
    }
}

impl Query {
    fn new(settings: Arc<Settings>, log: Logger) -> Self {
        let nodes = settings.config.cluster.iter();
        let configured = nodes.filter_map(|node| node.addr.parse().ok()).collect();
        let known = Vec::new();
        let primaries = Vec::new();
        Self { settings, configured, known, primaries, epoch: None, accepted: Instant::now(), log }
    }

    /// Asks one node after the other, the known ones first, until one has an answer.
    async fn run(&mut self) -> Option<Vec<Group>> {
        let others = self.configured.iter().filter(|addr| !self.known.contains(addr));
        let all: Vec<BackendAddr> = self.known.iter().chain(others).cloned().collect();
        let mut answered = Vec::new();
        let mut older = None::<View>;
        for addr in all {
            match within(ANSWER_TIMEOUT, self.ask(&addr)).await {
                Ok(Some(view)) if self.is_current(&addr, &view) => return Some(self.accept(view)),
                Ok(view) => {
                    debug!(self.log, "node lags behind its cluster"; "backend" => %addr);
                    answered.push(addr);
                    older = older.into_iter().chain(view).max_by_key(|view| view.epoch);
                }
                Err(error) => {
                    warn!(self.log, "node of the cluster does not answer"; "backend" => %addr,
                        "error" => %error);
                    // The next query begins with another node.
                    let position = self.known.iter().position(|known| *known == addr);
                    if let Some(position) = position {
                        let last = self.known.remove(position);
                        self.known.push(last);
                    }
                }
            }
        }
        if let Some(older) = older
            && self.is_replaced(&answered)
            && let Some(view) = self.ask_majority(&older).await
        {
            info!(self.log, "the cluster was created again with a lower epoch, using its slots";
                "epoch" => view.epoch, "before" => self.epoch);
            return Some(self.accept(view));
        }
        if answered.is_empty() {
            warn!(self.log, "no node of the cluster answers: the slots stay as they are");
        } else {
            warn!(self.log, "no node of the cluster has current slots: they stay as they are");
        }
        None
    }

    /// Whether the view of a node may be used. Until there is an epoch, the known nodes identify the cluster.
    fn is_current(&self, asked: &BackendAddr, view: &View) -> bool {
        let is_known = |node| self.known.contains(node);
        match self.epoch {
            Some(epoch) => view.epoch >= epoch,
            None => self.known.is_empty() || is_known(asked) || view.nodes().any(is_known),
        }
    }

    /// Whether the known cluster does not exist any more. `answered` are the nodes that have a lower epoch now, or no cluster. A node
    /// that does not answer proves nothing: it may hang for a moment, while a former primary or a node of another cluster answers.
    fn is_replaced(&self, answered: &[BackendAddr]) -> bool {
        let reset = self.primaries.iter().filter(|primary| answered.contains(primary)).count();
        2 * reset > self.primaries.len() || self.accepted.elapsed() >= GONE_AFTER
    }

    fn accept(&mut self, view: View) -> Vec<Group> {
        (self.epoch, self.accepted) = (Some(view.epoch), Instant::now());
        self.primaries = view.primaries().cloned().collect();
        self.known = view.nodes().cloned().collect();
        view.groups
    }

    /// Returns the newest view of the primaries in `older`, if most of them answer. The majority ensures that
    /// the view does not come from an isolated node.
    async fn ask_majority(&self, older: &View) -> Option<View> {
        let mut views = Vec::new();
        for addr in older.primaries() {
            views.extend(within(ANSWER_TIMEOUT, self.ask(addr)).await.ok().flatten());
        }
        let is_majority = 2 * views.len() > older.primaries().count();
        if is_majority { views.into_iter().max_by_key(|view| view.epoch) } else { None }
    }

    /// Returns the view of a node. `None` if it is not usable.
    async fn ask(&self, addr: &BackendAddr) -> Result<Option<View>, ClientError> {
        let credentials = self.settings.credentials_of(addr);
        let mut client =
            Connector::new(addr).with_credentials(credentials).connect(REPLY_BYTES_MAX).await?;
        let info = client.execute(&[b"CLUSTER", b"INFO"]).await?;
        let info = info.as_str().unwrap_or_default();
        let field = |name| info_field(info, name).unwrap_or_default();
        let epoch = field("cluster_current_epoch").parse().unwrap_or(0);
        // A node that knows only itself and has no slots is new, or has been reset.
        let is_in_cluster =
            field("cluster_known_nodes") != "1" || field("cluster_slots_assigned") != "0";
        let groups = client.request(&[b"CLUSTER", b"SHARDS"]).await?;
        let slots = client.execute(&[b"CLUSTER", b"SLOTS"]).await?;
        let groups = match groups {
            // Before Redis 7.0.
            Value::Error(_) => nodes::from_slots(&slots, addr),
            groups => nodes::from_groups(&groups, &slots, addr),
        };
        if is_in_cluster && self.settings.cluster_databases.get().is_none() {
            let limit = self.settings.config.backend_number_databases;
            let databases = count_databases(&mut client, limit).await?;
            self.settings.cluster_databases.get_or_init(|| databases);
        }
        if !is_in_cluster {
            return Ok(None);
        }
        Ok(groups.map(|groups| View { groups, epoch }))
    }
}

/// The number of databases of a node, at most `limit`. Only Valkey 9 and later can have more than one.
async fn count_databases(client: &mut RedisClient, limit: usize) -> Result<usize, ClientError> {
    // A binary search with SELECT: database `exists` is known to exist, and `missing` is the lowest
    // number that is known not to exist or is beyond the limit.
    let mut exists = 0;
    let mut missing = limit;
    while exists + 1 < missing {
        // Most clusters have only database 0, so trying 1 first ends the search after one request.
        let database = if exists == 0 { 1 } else { exists.midpoint(missing) };
        let number = database.to_string();
        match client.request(&[b"SELECT", number.as_bytes()]).await? {
            // A node that runs a long script refuses every SELECT. That says nothing about the
            // database.
            Value::Error(reply) if reply.starts_with("BUSY ") => {
                return Err(ClientError::Refused { command: "SELECT".to_owned(), reply });
            }
            Value::Error(_) => missing = database,
            _ => exists = database,
        }
    }
    Ok(exists + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_view_must_be_of_the_cluster_that_has_the_slots() {
        let [own, other] = ["a:1", "b:1"].map(|addr| addr.parse::<BackendAddr>().unwrap());
        let log = Logger::root(slog::Discard, slog::o!());
        let mut query = Query::new(Arc::new(Settings::default()), log);
        let view = View { groups: Vec::new(), epoch: 7 };
        assert!(query.is_current(&other, &view));
        query.known = vec![own.clone()];
        assert!(query.is_current(&own, &view) && !query.is_current(&other, &view));
    }
}
