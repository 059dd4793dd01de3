//! Sends WAIT or WAITAOF after a request that gives the connection the current replication offset.
//!
//! | server                        | request                                                             |
//! |-------------------------------|---------------------------------------------------------------------|
//! | up to Redis 7.0               | PING: every request sets the offset                                 |
//! | Redis 7.2 and later, Valkey   | SPUBLISH: only replicated requests do. No pattern matches its channel |
//! | the same in cluster mode      | none: messages are not replicated there, so the command is refused  |
//!
//! The version comes from HELLO, which no ACL can forbid.

use resp::value::Value;
use routing::BackendAddr;

use super::{Counts, Failure, Goal, encoded, talk};
use crate::servers::Servers;

const CHANNEL: &[u8] = b"keyway:wait";

const AOF_IN_CLUSTER: &str = "ERR command 'waitaof' is not allowed through this proxy (a node of a \
                              Redis Cluster cannot confirm the writes of another connection)";

const WAIT_NEEDS_INFO: &str =
    "ERR WAIT needs the command INFO, which a server refuses for the user of the proxy";

const AOF_NEEDS_CHANNEL: &str = "ERR WAITAOF needs `+spublish &keyway:wait`, which a server \
    refuses for the user of the proxy";

pub(super) async fn wait(
    servers: &Servers,
    server: &BackendAddr,
    goal: Goal,
) -> Result<Counts, Failure> {
    let hello = encoded(&[b"HELLO", b"2"]);
    let limit = Some(servers.reply_timeout());
    let hello = match talk(servers, server, &[hello], limit).await {
        Ok(hello) => hello,
        // The server is older than 6.0, or the command is renamed. So the version is unknown.
        Err(Failure::Server(error)) if error.starts_with(b"-ERR unknown command") => Value::Null,
        Err(failure) => return Err(failure),
    };
    let field = |name| {
        let (pairs, _) = hello.as_array()?.as_chunks::<2>();
        pairs
            .iter()
            .find(|[key, _]| key.as_str() == Some(name))
            .and_then(|[_, value]| value.as_str())
    };
    if field("version")
        .is_some_and(|version| version.starts_with("6.") || version.starts_with("7.0."))
    {
        return goal.ask(servers, server, Some(encoded(&[b"PING"]))).await;
    }
    // WAIT only gets here if INFO has failed, so its errors name INFO as the remedy.
    let is_aof = goal.local.is_some();
    match field("mode") {
        Some("standalone") => {}
        Some(_) if is_aof => return Err(Failure::Text(AOF_IN_CLUSTER)),
        None if is_aof => {
            return Err(Failure::Text("ERR WAITAOF needs the command HELLO on the servers"));
        }
        _ => return Err(Failure::Text(WAIT_NEEDS_INFO)),
    }
    match goal.ask(servers, server, Some(encoded(&[b"SPUBLISH", CHANNEL, b""]))).await {
        Err(Failure::Server(error)) if is_about_marker(&error) => {
            Err(Failure::Text(if is_aof { AOF_NEEDS_CHANNEL } else { WAIT_NEEDS_INFO }))
        }
        counts => counts,
    }
}

/// Whether an error concerns SPUBLISH or its channel.
fn is_about_marker(error: &[u8]) -> bool {
    let error = String::from_utf8_lossy(error).to_lowercase();
    error.contains("spublish") || error.contains("channel")
}
