//! Asks the servers of all groups what a gate would ask them, also while no client writes.
//!
//! The dashboard uses the answers for servers that it does not reach itself (I-6), and `/readyz` shows whether this proxy could
//! confirm writes. Without durable writes, nothing is asked.
//!
//! Bounds: one connection per server, and one question per [`PERIOD`], for [`ANSWER_TIMEOUT`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use net::client::{info_field, within};
use net::{ClientError, RedisClient};
use routing::durability::Sighting;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use super::confirmer::{has_refusals, identify};
use crate::worker::Shared;

const PERIOD: Duration = Duration::from_secs(1);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two questions to a replica that is behind.
const OFFSET_PAUSE: Duration = Duration::from_millis(20);

/// The age at which a probe replaces its connection. Gates need new connections, which a firewall may drop
/// while old ones still work.
const CONN_AGE_MAX: Duration = Duration::from_secs(10);

struct ProbeConn {
    client: RedisClient,
    run_id: String,
    opened: Instant,
}

/// Asks the servers of all groups once per period, until the task is aborted.
pub async fn probe_groups(shared: Arc<Shared>) {
    let mut conns = BTreeMap::<String, ProbeConn>::new();
    loop {
        let asked = Instant::now();
        let mut questions = JoinSet::new();
        for group in shared.in_sync.form().groups {
            let replicas = group.awaited.keys().filter(|addr| **addr != group.primary);
            for addr in replicas.chain([&group.primary]).chain(&group.others).cloned() {
                let conn = conns.remove(&addr).filter(|conn| conn.opened.elapsed() < CONN_AGE_MAX);
                let refusals = group.refusals.get(&addr).copied();
                let shared = Arc::clone(&shared);
                questions.spawn_local(async move {
                    let answer =
                        within(ANSWER_TIMEOUT, probe(&shared, &addr, conn, refusals)).await;
                    (addr, answer.ok().unzip())
                });
            }
        }
        conns.clear();
        let mut sightings = BTreeMap::new();
        for (addr, (sighting, conn)) in questions.join_all().await {
            conns.extend(conn.map(|conn| (addr.clone(), conn)));
            sightings.insert(addr, sighting);
        }
        shared.in_sync.probes.note(asked, sightings);
        sleep_until(asked + PERIOD).await;
        // Without durable writes there is no server to ask, so the task sleeps until they are on.
        if conns.is_empty() {
            shared.in_sync.until_on().await;
        }
    }
}

/// An awaited replica that is not seen to get the current writes of its primary in time. Replies may wait until it has left its set.
pub async fn stalled_replica(shared: &Arc<Shared>) -> Option<String> {
    let mut questions = JoinSet::new();
    for group in shared.in_sync.form().groups {
        for (addr, run_id) in group.awaited.into_iter().filter(|(addr, _)| *addr != group.primary) {
            let refusals = group.refusals.get(&addr).copied();
            let primary = group.primary.clone();
            let shared = Arc::clone(shared);
            questions.spawn_local(async move {
                let caught_up = async {
                    let (goal, _) = probe(&shared, &primary, None, None).await?;
                    let mut kept = None;
                    loop {
                        let (seen, conn) = probe(&shared, &addr, kept, refusals).await?;
                        if seen.run_id == run_id && seen.has_reached(&goal.history, goal.offset) {
                            return Ok(());
                        }
                        kept = Some(conn);
                        sleep(OFFSET_PAUSE).await;
                    }
                };
                within(ANSWER_TIMEOUT, caught_up).await.is_err().then_some(addr)
            });
        }
    }
    questions.join_all().await.into_iter().flatten().min()
}

async fn probe(
    shared: &Shared,
    addr: &str,
    conn: Option<ProbeConn>,
    refusals: Option<u64>,
) -> Result<(Sighting, ProbeConn), ClientError> {
    let mut conn = match conn {
        Some(conn) => conn,
        None => {
            let addr =
                addr.parse().map_err(|error| ClientError::Io(std::io::Error::other(error)))?;
            let (client, run_id) = identify(&addr, shared).await?;
            ProbeConn { client, run_id, opened: Instant::now() }
        }
    };
    let info = conn.client.info("replication").await?;
    let field = |name| info_field(&info, name).unwrap_or_default();
    let has_refused = match refusals {
        Some(count) => !has_refusals(&conn.client.info("stats").await?, count),
        None => false,
    };
    let sighting = Sighting {
        run_id: conn.run_id.clone(),
        history: field("master_replid").to_owned(),
        offset: field("master_repl_offset").parse().unwrap_or(0),
        is_primary: field("role") == "master",
        is_following: field("master_link_status") == "up" && !has_refused,
        age_ms: 0,
    };
    Ok((sighting, conn))
}
