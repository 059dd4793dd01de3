//! The addresses of servers that have a name, for the time in which the name server is silent.
//!
//! An old address may belong to another server by now. So it is only used while a dashboard [vouches](vouch) for it, and never
//! if the name server says that the name does not exist.
//!
//! Bounds: [`NAMES_MAX`] names.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use routing::BackendAddr;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};

const NAMES_MAX: usize = 1 << 14;
/// How long to wait for the name server if an earlier address may be used instead.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(200);
/// How long an address may be used after a dashboard has vouched for it. Dashboards vouch every two seconds.
const VOUCHED_FOR: Duration = Duration::from_secs(10);
/// The texts of glibc and musl for a name server that is not reachable.
const TEMPORARY_ERRORS: [&str; 2] = ["Temporary failure", "Try again"];

/// The last address of each `name:port`, and until when it may be used.
type Known = BTreeMap<String, (SocketAddr, Instant)>;

fn known() -> MutexGuard<'static, Known> {
    static KNOWN: Mutex<Known> = Mutex::new(BTreeMap::new());
    let mut known = KNOWN.lock().unwrap_or_else(PoisonError::into_inner);
    if known.len() >= NAMES_MAX {
        known.clear();
    }
    known
}

/// The address of the last connection to a server. `None`: none is known, as for a server without a name.
#[must_use]
pub fn last_addr(server: &str) -> Option<SocketAddr> {
    known().get(server).map(|(addr, _)| *addr)
}

/// Notes that a server has just answered at this address.
pub fn vouch(server: &str, addr: SocketAddr) {
    known().insert(server.to_owned(), (addr, Instant::now() + VOUCHED_FOR));
}

pub(crate) async fn connect(server: &BackendAddr) -> io::Result<TcpStream> {
    if let Ok(ip) = server.host().parse::<IpAddr>() {
        return TcpStream::connect((ip, server.port())).await;
    }
    let lookup = async { Ok(lookup_host((server.host(), server.port())).await?.collect()) };
    let io = TcpStream::connect(&*Box::pin(resolve(server.as_str(), lookup)).await?).await?;
    let addr = io.peer_addr()?;
    if last_addr(server.as_str()) != Some(addr) {
        // The new address is noted as expired already: it is no fallback until a dashboard has
        // vouched for it.
        known().insert(server.to_string(), (addr, Instant::now()));
    }
    Ok(io)
}

async fn resolve(
    server: &str,
    lookup: impl Future<Output = io::Result<Vec<SocketAddr>>>,
) -> io::Result<Vec<SocketAddr>> {
    let last = known().get(server).copied().filter(|(_, until)| Instant::now() < *until);
    let Some((addr, _)) = last else { return lookup.await };
    match timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Err(error)) if TEMPORARY_ERRORS.iter().any(|text| error.to_string().contains(text)) => {
            Ok(vec![addr])
        }
        Ok(answer) => answer,
        Err(_) => Ok(vec![addr]),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_old_address_only_replaces_a_silent_name_server() {
        let [old, new] = [1, 2].map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let failing = |text| resolve("a:1", ready(Err(io::Error::other(text))));
        vouch("a:1", old);
        assert_eq!(resolve("a:1", pending()).await.unwrap(), [old]);
        assert_eq!(failing("Try again").await.unwrap(), [old]);
        assert_eq!(resolve("a:1", ready(Ok(vec![new]))).await.unwrap(), [new]);
        assert!(failing("Name or service not known").await.is_err());
        tokio::time::advance(VOUCHED_FOR).await;
        assert!(failing("Try again").await.is_err());
    }
}
