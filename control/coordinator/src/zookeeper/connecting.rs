//! Opens a session of the library, with or without TLS.
//!
//! A session must survive a member that stops answering. The library shuffles the addresses when it
//! loses a connection, so it can wait for that member twice. Both waits ([`silence_limit`]) and the
//! age of the last heartbeat ([`heartbeat_interval`]) add up to four fifths of the granted session
//! timeout at most, provided that no member is listed twice ([`repeated`]).

use std::time::Duration;

use net::tls::{Tls, TlsClient};
use routing::BackendAddr;
use thiserror::Error;
use tokio::net::TcpStream;
use tokio::time::timeout;
use zookeeper_client as zk;

use crate::Timeouts;

/// The number of addresses that the library tries before its delay increases.
const ADDRS_MIN: usize = 40;

/// The upper limit for [`silence_limit`]. Servers reduce long session timeouts, to 40 seconds by default.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// Why no session could be opened.
#[derive(Debug, Error)]
pub(super) enum ConnectError {
    #[error("no session after {0:?}")]
    Timeout(Duration),
    #[error(transparent)]
    Library(#[from] zk::Error),
    /// An address or the certificates cannot be used for TLS.
    #[error("{reason}")]
    TlsSettings { reason: String },
    /// The TLS handshake with a server has failed.
    #[error("{server}: {reason}")]
    Handshake { server: BackendAddr, reason: String },
}

impl ConnectError {
    fn tls_settings(reason: impl std::fmt::Display) -> Self {
        Self::TlsSettings { reason: reason.to_string() }
    }
}

/// The time without an answer after which the library tries the next address.
fn silence_limit(session: Duration) -> Duration {
    SILENCE_MAX.min(session / 3)
}

/// The time between two heartbeats of a session with this timeout.
pub(super) fn heartbeat_interval(session: Duration) -> Duration {
    session / 12
}

/// Opens a session. If the server reduces the session timeout so far that the silence limit has to shrink,
/// the session is replaced by a second one, because the library cannot change that limit.
pub(super) async fn connect(
    addrs: &str,
    credentials: Option<&str>,
    timeouts: Timeouts,
) -> Result<zk::Client, ConnectError> {
    let client = open(addrs, credentials, timeouts).await?;
    let granted = client.session_timeout();
    if silence_limit(granted) >= silence_limit(timeouts.session) {
        return Ok(client);
    }
    drop(client);
    open(addrs, credentials, Timeouts { session: granted, ..timeouts }).await
}

async fn open(
    addrs: &str,
    credentials: Option<&str>,
    timeouts: Timeouts,
) -> Result<zk::Client, ConnectError> {
    let mut connector = zk::Client::connector()
        .with_session_timeout(timeouts.session)
        .with_connection_timeout(silence_limit(timeouts.session))
        .with_fail_eagerly()
        // Use requests that every server supports; a newer `create` only returns more data.
        .with_server_version(3, 4, 0);
    if let Some(credentials) = credentials {
        connector = connector.with_auth("digest", credentials.as_bytes());
    }
    let tls = &Tls::installed().coordinator;
    let cluster = repeated(addrs);
    let late = |_| ConnectError::Timeout(timeouts.connect);
    if !tls.is_enabled() {
        let client = timeout(timeouts.connect, connector.connect(&cluster)).await;
        return Ok(client.map_err(late)??);
    }
    let hosts = addrs.split('/').next().unwrap_or_default().split(',');
    let servers = hosts
        .map(str::parse)
        .collect::<Result<Vec<BackendAddr>, _>>()
        .map_err(ConnectError::tls_settings)?;
    // The library panics for a host name that is not valid for TLS, so the names are checked first.
    servers
        .iter()
        .try_for_each(|server| TlsClient::check_name(server.host()))
        .map_err(ConnectError::tls_settings)?;
    let client =
        timeout(timeouts.connect, connector.with_tls(options(tls)?).secure_connect(&cluster)).await;
    let error = match client {
        Ok(Ok(client)) => return Ok(client),
        Ok(Err(error)) => ConnectError::Library(error),
        Err(elapsed) => late(elapsed),
    };
    // A failed handshake says more than the error of the library.
    let handshake_error =
        timeout(timeouts.connect, handshake_failure(tls, &servers)).await.ok().flatten();
    Err(handshake_error.unwrap_or(error))
}

/// The current certificates, which stay in use until the session ends.
fn options(tls: &TlsClient) -> Result<zk::TlsOptions, ConnectError> {
    let authorities = tls.authorities_pem().map_err(ConnectError::tls_settings)?;
    let options = zk::TlsOptions::new().with_pem_ca(&authorities);
    let options = match tls.identity_pem() {
        Some((cert, key)) => options.and_then(|options| options.with_pem_identity(&cert, &key)),
        None => options,
    };
    options.map_err(ConnectError::tls_settings)
}

/// Why the handshake with the first reachable server fails. The library does not report the reason.
async fn handshake_failure(tls: &TlsClient, servers: &[BackendAddr]) -> Option<ConnectError> {
    for server in servers {
        if let Ok(io) = TcpStream::connect((server.host(), server.port())).await {
            let error = tls.connect(io, server.host()).await.err()?;
            return Some(ConnectError::Handshake {
                server: server.clone(),
                reason: error.to_string(),
            });
        }
    }
    None
}

/// Repeats a single address, so that the library reconnects soon.
///
/// The library doubles its delay after it has tried all addresses, without a limit, and could miss
/// a coordinator that becomes reachable before the session is over. The delay between two addresses
/// increases by at most 50 ms: with [`ADDRS_MIN`] addresses it stays near two seconds for longer
/// than sessions last. Several addresses stay as they are: if a member that does not
/// answer were listed twice, the waits for it could outlast the session.
fn repeated(addrs: &str) -> String {
    let (hosts, root) = addrs.find('/').map_or((addrs, ""), |at| addrs.split_at(at));
    let times = if hosts.contains(',') { 1 } else { ADDRS_MIN };
    vec![hosts; times].join(",") + root
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_address_is_repeated_before_the_root_path() {
        let many = repeated("a:1/root/of,all");
        assert!(many.starts_with("a:1,a:1,") && many.ends_with(",a:1/root/of,all"), "{many}");
        assert_eq!(many.matches("a:1").count(), ADDRS_MIN);
        assert_eq!(repeated("a:1,b:2/root"), "a:1,b:2/root");
        assert_eq!(repeated("a:1").split(',').count(), ADDRS_MIN);
    }
}
