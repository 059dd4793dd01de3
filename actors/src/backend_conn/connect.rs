//! Connects to a backend: TCP, AUTH, a name, HELLO for RESP3, SELECT, and a PING that proves that it serves
//! requests.
//!
//! The server may answer the PING with an error that describes its state, such as `MISCONF`. Such a
//! connection is usable, and each request gets the server's own answer. A replica without the data of its
//! primary, such as one that was just restarted, is not usable: reads go to the primary. A primary that has
//! restarted is not usable either (`expected_primaries.rs`).
//!
//! A task beside the actor connects, within one deadline. Host names are resolved at each attempt, so
//! a backend that moved to another address is found again.

use command::Protocol;
use net::Connector;
use net::client::check_replica;
use net::{ClientError, RedisClient, Socket};
use resp::value::Value;

use super::tracking::{Messages, track};
use super::{BackendRole, Target};
use crate::tracking::TrackingOptions;
use crate::worker::Shared;

/// The limit for a reply of the handshake, which is a status or an error.
const REPLY_BYTES_MAX: usize = 64 * 1024;

/// A connection that is ready for requests.
pub(crate) struct Connected {
    pub(crate) io: Socket,
    /// The server refuses reads at the moment, so it is not used for replica reads.
    pub(crate) is_stale: bool,
    /// The server refuses RESP3, so its replies must be converted.
    pub(crate) is_converting: bool,
    /// Receives the messages about changed keys if the connection itself cannot, because it uses RESP2.
    pub(super) messages: Option<Messages>,
}

/// The server's error from the handshake if it also concerns the requests of this connection: a
/// refusal of CLIENT TRACKING, or of SELECT for their database. Clients then get this error,
/// although the connection cannot be used.
pub(super) fn answer_to_requests(error: &ClientError) -> Option<Box<str>> {
    match error {
        ClientError::Refused { command, reply }
            if command == "CLIENT"
                || (command == "SELECT"
                    && (is_server_state(reply)
                        || reply.contains("DB index")
                        || reply.contains("cluster mode"))) =>
        {
            Some(reply.as_str().into())
        }
        _ => None,
    }
}

/// Whether a script or a function blocks the server, which then refuses SELECT.
pub(crate) fn is_script_running(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { reply, .. } if reply.starts_with("BUSY "))
}

/// Whether an error reply describes the state of the server (`MISCONF`, `BUSY`, `LOADING`...) instead
/// of refusing the connection.
fn is_server_state(reply: &str) -> bool {
    let code = reply.split(' ').next().unwrap_or_default();
    !matches!(code, "ERR" | "NOAUTH" | "WRONGPASS" | "DENIED")
}

/// Whether an error reply, without its `-`, means that the server cannot serve reads at the moment.
pub(super) fn refuses_reads(reply: &[u8]) -> bool {
    [&b"LOADING "[..], b"MASTERDOWN ", b"BUSY "].iter().any(|code| reply.starts_with(code))
}

/// Connects, authenticates, and selects the protocol version and the database. Returns whether the server
/// refuses RESP3.
pub(crate) async fn open(
    target: &Target,
    shared: &Shared,
) -> Result<(RedisClient, bool), ClientError> {
    let connector = Connector::new(&target.addr)
        .with_credentials(shared.settings.credentials_of(&target.addr))
        .with_keepalive(shared.settings.config.backend_keepalive_period);
    let mut client =
        shared.connection_name.open(&target.addr, || connector.connect(REPLY_BYTES_MAX)).await?;
    // Redis 5 and the servers of Codis do not know HELLO.
    let is_converting = target.mode.protocol == Protocol::Resp3
        && client.request(&[b"HELLO", b"3"]).await?.as_error().is_some();
    if target.mode.database > 0 {
        let database = target.mode.database.to_string();
        client.execute(&[b"SELECT", database.as_bytes()]).await?;
    }
    Ok((client, is_converting))
}

/// Opens a connection for requests. The caller sets the time limit.
pub(super) async fn connect(
    target: &Target,
    shared: &Shared,
    tracking: Option<&TrackingOptions>,
    is_cluster: bool,
) -> Result<Connected, ClientError> {
    let (mut client, is_converting) = open(target, shared).await?;
    shared.expected_primaries.check(&target.addr, &mut client).await?;
    if target.role == BackendRole::Replica {
        match client.info("replication").await {
            // Not every user may execute INFO.
            Err(ClientError::Refused { .. }) => {}
            info => check_replica(&info?)?,
        }
        if is_cluster {
            // Without READONLY, the replica redirects all reads to its primary.
            client.execute(&[b"READONLY"]).await?;
        }
    }
    let messages = match tracking {
        Some(options) => track(&mut client, target, shared, options).await?,
        None => None,
    };
    let is_stale = match client.request(&[b"PING"]).await? {
        // INVARIANT V-6: only the session knows whether its client may get LOADING.
        Value::Error(reply)
            if reply.starts_with("LOADING ")
                && target.role == BackendRole::Primary
                && shared.disconnects_on_failure() =>
        {
            return Err(ClientError::Restarted);
        }
        Value::Error(reply) if is_server_state(&reply) => refuses_reads(reply.as_bytes()),
        Value::Error(reply) => {
            return Err(ClientError::Refused { command: "PING".to_owned(), reply });
        }
        _ => false,
    };
    Ok(Connected { io: client.into_socket(), is_stale, is_converting, messages })
}
