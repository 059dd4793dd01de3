//! WAIT: the number of replicas that have the writes of this client.
//!
//! WAIT refers to the writes of its own connection, but the writes of clients use shared ones. A server
//! notes its replication offset after every command of a connection, also after PING. All writes of the
//! client have their replies by then, so WAIT after a PING includes them.
//!
//! The client may have written to any server, so the result is the minimum over all of them.

use std::time::Duration;

use bytes::Bytes;
use command::Protocol;
use resp::value::Value;
use routing::BackendAddr;
use tokio::time::Instant;

use super::{Failure, Merged, PASSES_MAX, encoded, follow_failover, list};
use crate::blocked_clients::{Blocked, Unblock};
use crate::client_error::RequestFailure;
use crate::servers::{Conversation, Servers};
use crate::session::commands::{Call, OnDisconnect};

const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

pub(super) fn wait(call: &mut Call<'_>) {
    let (servers, mut request) = (call.servers(), call.request());
    let replicas = Bytes::copy_from_slice(call.args.get(1).unwrap_or_default());
    let limit_ms = call.args.get(2).and_then(|limit| std::str::from_utf8(limit).ok()?.parse().ok());
    // The servers refuse an invalid limit.
    let limit = match limit_ms {
        Some(0) => None,
        limit => Some(Duration::from_millis(limit.unwrap_or(0)) + servers.reply_timeout()),
    };
    let mut blocked = call.worker.shared.blocked_clients.add(call.client.record.id);
    blocked.record_blocked();
    call.merge(OnDisconnect::Cancel, async move {
        let (mut merged, started) = (Ok(Vec::new()), Instant::now());
        for _ in 0..PASSES_MAX {
            let list = list(&servers).await?;
            merged = minimum(&servers, &list.all(), &request, limit, &mut blocked).await;
            if !follow_failover(&servers, &list, &merged).await {
                break;
            }
            if let Some(limit_ms @ 1..) = limit_ms {
                let left_ms =
                    u128::from(limit_ms).saturating_sub(started.elapsed().as_millis()).max(1);
                request = encoded(&[b"WAIT", &replicas, left_ms.to_string().as_bytes()]);
            }
        }
        merged
    });
}

async fn minimum(
    servers: &Servers,
    all: &[BackendAddr],
    request: &Bytes,
    limit: Option<Duration>,
    blocked: &mut Blocked,
) -> Merged {
    let conversation = |wait: &[u8], limit| Conversation {
        requests: [&encoded(&[b"PING"]), wait].concat().into(),
        requests_len: 2,
        limit,
        protocol: Protocol::Resp2,
    };
    let waiting = conversation(request, limit);
    let replies = tokio::select! {
        replies = servers.ask_apart(all, &waiting) => replies,
        how = blocked.unblocked() => {
            if how == Unblock::Error {
                return Err(Failure::Text(UNBLOCKED));
            }
            let current = encoded(&[b"WAIT", b"0", b"0"]);
            let at_once = conversation(&current, Some(servers.reply_timeout()));
            servers.ask_apart(all, &at_once).await
        }
    };
    let mut minimum = i64::MAX;
    for reply in replies {
        let reply = reply.map_err(Failure::Proxy)?;
        match Value::decode(&reply) {
            Ok(Some((Value::Integer(replicas), _))) => minimum = minimum.min(replicas),
            Ok(Some((Value::Error(_), _))) => return Err(Failure::Server(reply)),
            _ => return Err(Failure::Proxy(RequestFailure::BackendGarbled)),
        }
    }
    let mut merged = Vec::new();
    resp::encode::integer(&mut merged, minimum);
    Ok(merged)
}
