//! Whether servers answer: the view of one observer.
//!
//! A new connection and a PING. Every reply counts, also an error: a server that loads its data, runs a script or
//! requires a password is alive. If this process was suspended in the meantime, the result would only show that,
//! so the server counts as alive.
//!
//! Bounds: one connection per server, and one time limit for all of them.

use std::collections::BTreeMap;
use std::time::Duration;

use config::Secret;
use routing::BackendAddr;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::client::within;
use crate::connector::Connector;
use crate::{ClientError, Credentials};

/// The size limit for the reply to PING. An error is longer than `PONG`.
const REPLY_BYTES_MAX: usize = 4096;

/// The delay of a timer on a busy machine. After a longer one, this process was suspended.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// What listens on the addresses of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    /// Servers, which may require TLS.
    Servers,
    /// The admin servers of proxies and dashboards. They answer a plain PING with an error, also with `admin_tls`.
    Admin,
}

/// The servers that do not answer within `limit`, with the reason.
pub async fn silent_servers(addrs: &[String], limit: Duration) -> BTreeMap<String, String> {
    let silent = silent_ports(addrs, Ports::Servers, limit).await;
    silent.into_iter().map(|(addr, error)| (addr, error.to_string())).collect()
}

/// The same for any kind of port.
pub async fn silent_ports(
    addrs: &[String],
    ports: Ports,
    limit: Duration,
) -> BTreeMap<String, ClientError> {
    let mut checks = JoinSet::new();
    for addr in addrs.iter().cloned() {
        checks.spawn_local(
            async move { why_silent(&addr, ports, limit).await.map(|why| (addr, why)) },
        );
    }
    let mut silent = BTreeMap::new();
    while let Some(check) = checks.join_next().await {
        silent.extend(check.ok().flatten());
    }
    silent
}

/// Why a server does not answer; `None`: it does.
async fn why_silent(addr: &str, ports: Ports, limit: Duration) -> Option<ClientError> {
    let addr: BackendAddr = addr.parse().ok()?;
    let begun = Instant::now();
    let credentials = Credentials { user: String::new(), password: Secret::default() };
    let ping = async {
        let connector = Connector::new(&addr).with_credentials(&credentials);
        let connector = if ports == Ports::Admin { connector.without_tls() } else { connector };
        connector.connect(REPLY_BYTES_MAX).await?.request(&[b"PING"]).await.map(drop)
    };
    match within(limit, ping).await {
        Ok(()) | Err(ClientError::Protocol(_) | ClientError::ReplyTooLarge(_)) => None,
        Err(_) if begun.elapsed() > limit + DELAY_MAX => None,
        Err(error) => Some(error),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpListener;
    use tokio::task::LocalSet;

    use super::*;

    const LIMIT: Duration = Duration::from_millis(300);

    /// A listener that sends this text to every client.
    async fn server(reply: Option<&'static str>) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        tokio::spawn(async move {
            let mut clients = Vec::new();
            while let Ok((mut client, _)) = listener.accept().await {
                if let Some(reply) = reply {
                    client.write_all(reply.as_bytes()).await.unwrap();
                }
                clients.push(client);
            }
        });
        addr
    }

    #[tokio::test]
    async fn every_reply_means_that_a_server_is_alive() {
        let alive = [
            server(Some("+PONG\r\n")).await,
            server(Some("-LOADING Redis is loading the dataset in memory\r\n")).await,
            server(Some("-NOAUTH Authentication required.\r\n")).await,
        ];
        let hanging = server(None).await;
        let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let addrs: Vec<String> =
            alive.into_iter().chain([hanging.clone(), closed.to_string()]).collect();
        let silent = LocalSet::new().run_until(silent_servers(&addrs, LIMIT)).await;
        let mut expected = vec![hanging, closed.to_string()];
        expected.sort_unstable();
        assert_eq!(silent.into_keys().collect::<Vec<_>>(), expected);
    }
}
