//! Opens a session of the library, with or without TLS.
//!
//! A session must survive a member that stops answering. The library shuffles the addresses when it
//! loses a connection, so it can wait for that member twice. Both waits ([`silence_limit`]) and the
//! age of the last heartbeat ([`heartbeat_interval`]) add up to four fifths of the granted session
//! timeout at most, provided that no member is listed twice ([`repeated`]).

use std::time::Duration;

use net::tls::{Tls, TlsClient};
use routing::BackendAddr;
use tokio::net::TcpStream;
use tokio::time::timeout;
use zookeeper_client as zk;

use crate::Timeouts;

/// The number of addresses that the library tries before its delay increases.
const ADDRS_MIN: usize = 40;

/// The upper limit for [`silence_limit`]. Servers reduce long session timeouts, to 40 seconds by default.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// The time without an answer after which the library tries the next address.
fn silence_limit(session: Duration) -> Duration {
    SILENCE_MAX.min(session / 3)
}

/// The time between two heartbeats of a session with this timeout.
pub(super) fn heartbeat_interval(session: Duration) -> Duration {
    session / 12
}

/// Opens a second session if the server reduces the timeout too far for the silence limit of the
/// first, because the library cannot change that limit.
pub(super) async fn connect(
    addrs: &str,
    credentials: Option<&str>,
    timeouts: Timeouts,
) -> Result<zk::Client, String> {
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
) -> Result<zk::Client, String> {
    let mut connector = zk::Client::connector()
        .with_session_timeout(timeouts.session)
        .with_connection_timeout(silence_limit(timeouts.session))
        .with_fail_eagerly()
        // Use requests that every server supports; a newer `create` only returns more data.
        .with_server_version(3, 4, 0);
    if let Some(credentials) = credentials {
        connector = connector.with_auth("digest", credentials.as_bytes());
    }
    let (tls, cluster) = (&Tls::installed().coordinator, repeated(addrs));
    let late = |_| format!("no session after {:?}", timeouts.connect);
    if !tls.is_enabled() {
        let client = timeout(timeouts.connect, connector.connect(&cluster)).await;
        return client.map_err(late)?.map_err(|error| error.to_string());
    }
    let hosts = addrs.split('/').next().unwrap_or_default().split(',');
    let servers = hosts
        .map(str::parse)
        .collect::<Result<Vec<BackendAddr>, _>>()
        .map_err(|error| error.to_string())?;
    // The library panics for other names.
    servers
        .iter()
        .try_for_each(|server| TlsClient::check_name(server.host()))
        .map_err(|error| error.to_string())?;
    let client =
        timeout(timeouts.connect, connector.with_tls(options(tls)?).secure_connect(&cluster)).await;
    match client.map_err(late).and_then(|client| client.map_err(|error| error.to_string())) {
        Ok(client) => Ok(client),
        Err(error) => Err(timeout(timeouts.connect, refusal(tls, &servers))
            .await
            .ok()
            .flatten()
            .unwrap_or(error)),
    }
}

/// The current certificates, which stay in use until the session ends.
fn options(tls: &TlsClient) -> Result<zk::TlsOptions, String> {
    let authorities = tls.authorities_pem().map_err(|error| error.to_string())?;
    let options = zk::TlsOptions::new().with_pem_ca(&authorities);
    let options = match tls.identity_pem() {
        Some((cert, key)) => options.and_then(|options| options.with_pem_identity(&cert, &key)),
        None => options,
    };
    options.map_err(|error| error.to_string())
}

/// Why the handshake with the first reachable server fails. The library does not report that.
async fn refusal(tls: &TlsClient, servers: &[BackendAddr]) -> Option<String> {
    for server in servers {
        if let Ok(io) = TcpStream::connect((server.host(), server.port())).await {
            return tls
                .connect(io, server.host())
                .await
                .err()
                .map(|error| format!("{server}: {error}"));
        }
    }
    None
}

/// Repeats a single address, so that the library reconnects soon.
///
/// The library doubles its delay after it has tried all addresses, without a limit, and could miss
/// a coordinator that becomes reachable before the session is over. The delay between two addresses
/// increases by at most 50 ms: with [`ADDRS_MIN`] addresses it stays near two seconds for longer
/// than sessions last. Several addresses stay as they are, see the module.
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
