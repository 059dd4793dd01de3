//! WAIT and WAITAOF: how many replicas have the writes of this client.
//!
//! On a server, these commands refer to the writes of their own connection, but the writes of clients use
//! shared ones. All writes of the client have their replies when the command begins, so the proxy waits for
//! everything that each primary has executed until then. The result is the minimum over all primaries.
//!
//! | file         | method                                         | for                                   |
//! |--------------|------------------------------------------------|---------------------------------------|
//! | `offsets.rs` | compares the replication offsets in INFO       | WAIT                                  |
//! | `marker.rs`  | sends a replicated request before the command  | WAITAOF, and WAIT if INFO is refused  |
//!
//! If neither is possible, the client gets an error, never a count that may be too high.

mod marker;
mod offsets;

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use command::Protocol;
use resp::value::Value;
use routing::BackendAddr;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::{Failure, Merged, PASSES_MAX, encoded, follow_failover};
use crate::client::blocked_clients::Unblock;
use crate::client::record::ClientRecord;
use crate::message::client_error::RequestFailure;
use crate::servers::survey::survey;
use crate::servers::{Conversation, Servers};
use crate::session::commands::{Call, OnDisconnect, parse_integer};
use crate::worker::Shared;

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";
const MAY_BE_LOST: &str =
    "ERR a primary has failed since an earlier write of this connection, which may be lost";

/// Longer time limits are treated like none.
const LIMIT_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

/// What a client waits for.
#[derive(Clone, Copy, Debug)]
struct Goal {
    /// The first argument of WAITAOF. `None` for WAIT.
    local: Option<i64>,
    replicas: i64,
    /// `None` without a time limit.
    deadline: Option<Instant>,
}

/// The numbers in a reply: one for WAIT, two for WAITAOF.
type Counts = Vec<i64>;

pub(super) fn wait(call: &mut Call<'_>) {
    let goal = match Goal::of(call) {
        Ok(goal) => goal,
        Err(text) => return call.merge(OnDisconnect::Finish, async { Err(Failure::Text(text)) }),
    };
    let waiter = Waiter {
        servers: call.servers(),
        record: Rc::clone(&call.client.record),
        shared: Arc::clone(&call.worker.shared),
    };
    // If the client's last command is not this one, EXEC runs it as a part of a transaction. As in
    // Redis, it must not block there.
    if call.client.record.last_command.get() != Some(call.command.id()) {
        let counted = async move { waiter.reply(goal.at_once()).await };
        return call.merge(OnDisconnect::Finish, counted);
    }
    let mut blocked = call.worker.shared.blocked_clients.add(call.client.record.id);
    blocked.record_blocked();
    call.merge(OnDisconnect::Cancel, async move {
        tokio::select! {
            merged = waiter.reply(goal) => merged,
            how = blocked.unblocked() => {
                if how == Unblock::Error {
                    Err(Failure::Text(UNBLOCKED))
                } else {
                    waiter.reply(goal.at_once()).await
                }
            }
        }
    });
}

/// A client that waits.
struct Waiter {
    servers: Servers,
    record: Rc<ClientRecord>,
    shared: Arc<Shared>,
}

impl Waiter {
    /// The reply with the counts. If a primary has failed since an unconfirmed write of the client, the
    /// counts may lack this write, so the reply is an error. Each such failure is reported once.
    async fn reply(&self, goal: Goal) -> Merged {
        let counts = count(&self.servers, goal).await?;
        let since = &self.record.unconfirmed_since;
        let has_failed = since.get().is_some_and(|mark| mark != self.shared.primary_losses.mark());
        // Durable writes survive the failure of a primary.
        if has_failed && !self.shared.in_sync.is_on() {
            since.take();
            return Err(Failure::Text(MAY_BE_LOST));
        }
        if goal.confirms_writes(&counts) {
            since.take();
        }
        let mut merged = Vec::new();
        if goal.local.is_some() {
            resp::encode::array_header(&mut merged, counts.len());
        }
        for count in counts {
            resp::encode::integer(&mut merged, count);
        }
        Ok(merged)
    }
}

impl Goal {
    /// Parses the arguments, with the error texts of Redis. The servers check the ranges of the counts.
    fn of(call: &Call<'_>) -> Result<Self, &'static str> {
        let number = |index| call.args.get(index).and_then(parse_integer);
        let count = |index| number(index).ok_or("ERR value is not an integer or out of range");
        let last = call.args.len().saturating_sub(1);
        let local = (call.command.name() == "waitaof").then(|| count(1)).transpose()?;
        let replicas = count(last.saturating_sub(1))?;
        let limit_ms = number(last).ok_or("ERR timeout is not an integer or out of range")?;
        let limit_ms = u64::try_from(limit_ms).map_err(|_| "ERR timeout is negative")?;
        let now_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        i64::try_from(now_ms + u128::from(limit_ms)).map_err(|_| "ERR timeout is out of range")?;
        let limit = Some(Duration::from_millis(limit_ms));
        let limit = limit.filter(|limit| !limit.is_zero() && *limit <= LIMIT_MAX);
        Ok(Self { local, replicas, deadline: limit.map(|limit| Instant::now() + limit) })
    }

    fn at_once(self) -> Self {
        Self { deadline: Some(Instant::now()), ..self }
    }

    /// Whether these counts meet the goal, and at least one replica has the writes. `WAIT 0` and `WAITAOF 1 0` ask for no
    /// replica, so their success alone does not show that the writes survive the loss of a primary.
    fn confirms_writes(self, counts: &[i64]) -> bool {
        let wanted = self.local.into_iter().chain([self.replicas.max(1)]);
        counts.iter().zip(wanted).all(|(count, wanted)| *count >= wanted)
    }

    fn is_over(self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }

    /// Sends the command with the remaining time on a new connection, after the request `first`.
    async fn ask(
        self,
        servers: &Servers,
        server: &BackendAddr,
        first: Option<Bytes>,
    ) -> Result<Counts, Failure> {
        let remaining = self.deadline.map(|end| end.saturating_duration_since(Instant::now()));
        // 0 means no limit for the server, so a remaining time is rounded up to at least 1.
        let limit_ms = remaining.map_or(0, |remaining| remaining.as_millis() + 1).to_string();
        let replicas = self.replicas.to_string();
        let limit_ms = limit_ms.as_bytes();
        let request = match self.local.map(|local| local.to_string()) {
            Some(local) => encoded(&[b"WAITAOF", local.as_bytes(), replicas.as_bytes(), limit_ms]),
            None => encoded(&[b"WAIT", replicas.as_bytes(), limit_ms]),
        };
        let limit = remaining.map(|remaining| remaining + servers.reply_timeout());
        let requests: Vec<Bytes> = first.into_iter().chain([request]).collect();
        let counts = match talk(servers, server, &requests, limit).await? {
            Value::Array(counts) => counts.iter().map(Value::as_integer).collect(),
            count => count.as_integer().map(|count| vec![count]),
        };
        counts.ok_or(Failure::Proxy(RequestFailure::BackendGarbled))
    }
}

/// Sends requests on a new connection. Returns the last reply, or the first error.
async fn talk(
    servers: &Servers,
    server: &BackendAddr,
    requests: &[Bytes],
    limit: Option<Duration>,
) -> Result<Value, Failure> {
    let requests_len = requests.len();
    let requests = requests.concat().into();
    let conversation = Conversation { requests, requests_len, limit, protocol: Protocol::Resp2 };
    let reply = servers.ask_apart(std::slice::from_ref(server), &conversation).await.pop();
    decoded(reply.unwrap_or(Err(RequestFailure::NoReply)).map_err(Failure::Proxy)?)
}

fn decoded(reply: Bytes) -> Result<Value, Failure> {
    match Value::decode(&reply) {
        Ok(Some((Value::Error(_), _))) => Err(Failure::Server(reply)),
        Ok(Some((value, _))) => Ok(value),
        _ => Err(Failure::Proxy(RequestFailure::BackendGarbled)),
    }
}

/// The smallest counts of all servers. The command is repeated after a failover in a Redis Cluster.
async fn count(servers: &Servers, goal: Goal) -> Result<Counts, Failure> {
    let mut passes = 1;
    loop {
        // A node that imports its first slot has writes too, but is not in the slot table.
        let list = survey(servers).await?;
        let merged = minimum(servers, list.all(), goal).await;
        if passes == PASSES_MAX || !follow_failover(servers, &list, &merged).await {
            return merged;
        }
        passes += 1;
    }
}

async fn minimum(servers: &Servers, all: Vec<BackendAddr>, goal: Goal) -> Result<Counts, Failure> {
    let mut running = JoinSet::new();
    for server in all {
        let servers = servers.clone();
        running.spawn_local(async move {
            if goal.local.is_none()
                && let Ok(offsets) = offsets::read(&servers, &server).await
            {
                return offsets::wait(&servers, &server, offsets, goal).await;
            }
            marker::wait(&servers, &server, goal).await
        });
    }
    let mut least: Option<Counts> = None;
    while let Some(counts) = running.join_next().await {
        let counts = counts.map_err(|_| Failure::Proxy(RequestFailure::NoReply))??;
        least = Some(match least {
            Some(least) => least.into_iter().zip(counts).map(|(a, b)| a.min(b)).collect(),
            None => counts,
        });
    }
    least.ok_or(Failure::Proxy(RequestFailure::SlotOffline))
}
