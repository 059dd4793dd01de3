//! Whether servers answer: the view of one observer.
//!
//! A check opens a new connection and sends a PING. Every reply counts, also an error: a server that loads
//! its data, runs a script or requires a password is alive. If this process was suspended in the meantime,
//! a missing reply would only show the suspension, so the server counts as alive.
//!
//! [`silent_servers`] asks once; an [`Observer`] answers repeated questions.
//!
//! Bounds: one connection per server, and one time limit for all of them.

mod observer;

use std::collections::BTreeMap;
use std::time::Duration;

use routing::BackendAddr;
use tokio::task::JoinSet;
use tokio::time::Instant;

pub use self::observer::{LIVENESS_TIMEOUT, Observer, Unanswered};
use crate::ClientError;
use crate::client::within;
use crate::connector::Connector;

/// The size limit for the reply to PING. An error is longer than `PONG`.
const REPLY_BYTES_MAX: usize = 4096;

/// The delay of a timer on a busy machine. After a longer one, this process was suspended.
const DELAY_MAX: Duration = Duration::from_millis(500);

/// What listens on the addresses of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ports {
    /// Servers, which may require TLS.
    Servers,
    /// The admin servers of proxies and dashboards. They answer a plain PING with an error, also with `admin_tls`.
    Admin,
}

/// The servers that do not answer within `limit`, with the reason.
pub async fn silent_servers(addrs: &[String], limit: Duration) -> BTreeMap<String, String> {
    let ask = |addr: String| async move {
        let answer = within(limit, ping(&addr, Ports::Servers)).await;
        answer.map_err(|error| error.to_string())
    };
    failures(addrs, limit, ask).await
}

/// Asks about all addresses at the same time.
async fn failures<E: 'static, F: Future<Output = Result<(), E>> + 'static>(
    addrs: &[String],
    limit: Duration,
    ask: impl Fn(String) -> F,
) -> BTreeMap<String, E> {
    let begun = Instant::now();
    let mut checks = JoinSet::new();
    for addr in addrs.iter().cloned() {
        let answer = ask(addr.clone());
        checks.spawn_local(async move {
            let error = answer.await.err()?;
            // A failure that comes much too late only shows that this process was suspended.
            (begun.elapsed() <= limit + DELAY_MAX).then_some((addr, error))
        });
    }
    let mut silent = BTreeMap::new();
    while let Some(check) = checks.join_next().await {
        silent.extend(check.ok().flatten());
    }
    silent
}

/// Succeeds with any reply. A TLS handshake does not count as a reply, because a tunnel can complete it for a
/// server that hangs.
async fn ping(addr: &str, ports: Ports) -> Result<(), ClientError> {
    let Ok(addr) = addr.parse::<BackendAddr>() else { return Ok(()) };
    let connector = Connector::new(&addr);
    let connector = if ports == Ports::Admin { connector.without_tls() } else { connector };
    match connector.connect(REPLY_BYTES_MAX).await?.request(&[b"PING"]).await {
        Ok(_) | Err(ClientError::Protocol(_) | ClientError::ReplyTooLarge(_)) => Ok(()),
        Err(error) => Err(error),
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
