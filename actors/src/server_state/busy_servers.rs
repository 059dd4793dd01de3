//! The servers that a script or a function blocks.
//!
//! Such a server answers every request with BUSY. That includes requests that the proxy answers itself, such
//! as PING, and requests between MULTI and EXEC, which the proxy only queues. So the proxy has to know which
//! servers are busy.
//!
//! ```text
//! a reply is late (BackendConnActor) ─► a task: PING on a new connection ─► BUSY: again after a moment
//!                                                                       └─► another answer: ends
//! ```
//!
//! Bounds: one task per server, and one start per [`CHECK_PERIOD_MS`]. Without late replies, the cost is one load
//! per PING and per queued request.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use net::Connector;
use net::client::within;
use net::{ClientError, Credentials, RedisClient};
use routing::BackendAddr;
use tokio::time::sleep;

/// A reply that takes this long may be late because of a script.
pub(crate) const LATE_MS: u64 = 50;

/// The least time between two tasks for the same server.
const CHECK_PERIOD_MS: u64 = 1000;

/// The pause before a busy server is asked again.
const BUSY_PAUSE: Duration = Duration::from_millis(50);

/// How long a server may take to answer. A server does not answer until its script has run for
/// `busy-reply-threshold`.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// The limit for the answer to PING.
const REPLY_BYTES_MAX: usize = 64 * 1024;

/// What is known about a server.
#[derive(Debug)]
struct Server {
    addr: BackendAddr,
    is_checking: bool,
    /// When the next task may start, in milliseconds since the start of the proxy.
    next_ms: u64,
    /// The answer of the server, if it is busy.
    refusal: Option<Box<str>>,
}

/// The servers that answer every request with BUSY, because a script or a function blocks them.
#[derive(Debug, Default)]
pub(crate) struct BusyServers {
    is_any: AtomicBool,
    /// The servers that were ever late.
    list: Mutex<Vec<Server>>,
}

impl BusyServers {
    fn list(&self) -> MutexGuard<'_, Vec<Server>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether any server is busy.
    #[inline]
    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(Ordering::Relaxed)
    }

    /// What a busy server answers to requests.
    #[cold]
    pub(crate) fn refusal_of(&self, addr: &BackendAddr) -> Option<Box<str>> {
        self.list().iter().find(|server| server.addr == *addr)?.refusal.clone()
    }

    /// What the servers answer if all of them are busy.
    #[cold]
    pub(crate) fn refusal_of_all(&self, servers: &[BackendAddr]) -> Option<Box<str>> {
        let mut refusals = servers.iter().map(|addr| self.refusal_of(addr));
        let first = refusals.next()??;
        refusals.all(|refusal| refusal.is_some()).then_some(first)
    }

    /// Whether a task may start for a server. If so, the task counts as running.
    fn begin(&self, addr: &BackendAddr, now_ms: u64) -> bool {
        let mut list = self.list();
        let Some(server) = list.iter_mut().find(|server| server.addr == *addr) else {
            let addr = addr.clone();
            let next_ms = now_ms + CHECK_PERIOD_MS;
            list.push(Server { addr, is_checking: true, next_ms, refusal: None });
            return true;
        };
        let may_begin = !server.is_checking && now_ms >= server.next_ms;
        if may_begin {
            server.is_checking = true;
            server.next_ms = now_ms + CHECK_PERIOD_MS;
        }
        may_begin
    }

    /// Stores the answer of a server; `None` if it is not busy, which ends its task.
    fn update(&self, addr: &BackendAddr, refusal: Option<Box<str>>) {
        let mut list = self.list();
        if let Some(server) = list.iter_mut().find(|server| server.addr == *addr) {
            server.is_checking = refusal.is_some();
            if server.refusal.is_some() {
                // The server was busy, and its next script may begin at once. So the next check
                // need not wait for the period.
                server.next_ms = 0;
            }
            server.refusal = refusal;
        }
        self.update_is_any(&list);
    }

    /// Notes that a server has answered a late request, so its script has ended.
    #[cold]
    pub(crate) fn clear(&self, addr: &BackendAddr) {
        let mut list = self.list();
        if let Some(server) = list.iter_mut().find(|server| server.addr == *addr)
            && server.refusal.take().is_some()
        {
            server.next_ms = 0;
        }
        self.update_is_any(&list);
    }

    fn update_is_any(&self, list: &[Server]) {
        let is_any = list.iter().any(|server| server.refusal.is_some());
        self.is_any.store(is_any, Ordering::Relaxed);
    }
}

/// Starts the task for a server whose replies are late, unless it runs already.
#[cold]
pub(crate) fn check(
    busy_servers: &Arc<BusyServers>,
    addr: &BackendAddr,
    credentials: &Credentials,
    now_ms: u64,
) {
    if !busy_servers.begin(addr, now_ms) {
        return;
    }
    let busy_servers = Arc::clone(busy_servers);
    let addr = addr.clone();
    let credentials = credentials.clone();
    net::spawn(async move {
        let connecting =
            Connector::new(&addr).with_credentials(&credentials).connect(REPLY_BYTES_MAX);
        if let Ok(mut client) = within(ANSWER_TIMEOUT, connecting).await {
            while let Ok(Some(refusal)) = within(ANSWER_TIMEOUT, refusal(&mut client)).await {
                busy_servers.update(&addr, Some(refusal));
                sleep(BUSY_PAUSE).await;
            }
        }
        busy_servers.update(&addr, None);
    });
}

/// Asks a server. Returns its answer if it is busy.
async fn refusal(client: &mut RedisClient) -> Result<Option<Box<str>>, ClientError> {
    let answer = client.request(&[b"PING"]).await?;
    Ok(answer.as_error().filter(|error| error.starts_with("BUSY ")).map(Box::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_task_at_a_time_checks_a_server() {
        let (servers, addr): (_, BackendAddr) =
            (BusyServers::default(), "127.0.0.1:1".parse().unwrap());
        assert!(servers.begin(&addr, 0));
        assert!(!servers.begin(&addr, 5000), "the task runs");
        servers.update(&addr, None);
        assert!(!servers.begin(&addr, CHECK_PERIOD_MS - 1));
        assert!(servers.begin(&addr, CHECK_PERIOD_MS));
        servers.update(&addr, Some("BUSY".into()));
        servers.update(&addr, None);
        assert!(servers.begin(&addr, CHECK_PERIOD_MS), "another script may begin at once");
    }

    #[test]
    fn ping_fails_if_all_servers_are_busy() {
        let servers = BusyServers::default();
        let addrs = ["127.0.0.1:1", "127.0.0.1:2"].map(|addr| addr.parse().unwrap());
        for addr in &addrs {
            assert_eq!(servers.refusal_of_all(&addrs), None);
            assert!(servers.begin(addr, 0));
            servers.update(addr, Some("BUSY".into()));
            assert!(servers.is_any());
        }
        assert_eq!(servers.refusal_of_all(&addrs).as_deref(), Some("BUSY"));
    }
}
