//! The name of the connections to servers. A move uses this name to distinguish the proxies that take part
//! from other clients of its source.
//!
//! A server may refuse the name, and another kind of proxy may close the connection. The proxy then uses a
//! connection without a name.
//!
//! Bounds: one entry for each server that has refused the name.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use net::{ClientError, RedisClient};
use routing::BackendAddr;

/// The name that the proxy gives its connections to servers, and the servers that have refused it.
#[derive(Debug, Default)]
pub struct ConnectionName {
    name: OnceLock<String>,
    /// The servers with connections that lack the name, and whether each server would refuse the name again.
    unnamed: Mutex<BTreeMap<BackendAddr, bool>>,
}

impl ConnectionName {
    /// Sets the name, before the first connection.
    pub fn set(&self, name: String) {
        self.name.get_or_init(|| name);
    }

    /// The name.
    #[must_use]
    pub fn get(&self) -> &str {
        self.name.get().map_or("", String::as_str)
    }

    /// The servers on which a connection has not got the name.
    #[must_use]
    pub fn unnamed_on(&self) -> Vec<String> {
        self.unnamed().keys().map(ToString::to_string).collect()
    }

    /// Whether a connection to this server has not got the name.
    pub(crate) fn is_refused_by(&self, addr: &BackendAddr) -> bool {
        self.unnamed().contains_key(addr)
    }

    fn unnamed(&self) -> MutexGuard<'_, BTreeMap<BackendAddr, bool>> {
        self.unnamed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens a connection, and names it if the server allows that.
    pub(crate) async fn open(
        &self,
        addr: &BackendAddr,
        connect: impl AsyncFn() -> Result<RedisClient, ClientError>,
    ) -> Result<RedisClient, ClientError> {
        let mut client = connect().await?;
        if self.get().is_empty() || self.unnamed().get(addr) == Some(&true) {
            return Ok(client);
        }
        let name = self.get().as_bytes();
        let request = [b"CLIENT", &b"SETNAME"[..], name];
        let mut answer = client.execute(&request).await;
        // A promotion closes all connections once. So one lost connection does not prove that the
        // name was refused, and it is tried again.
        if matches!(answer, Err(ClientError::Io(_) | ClientError::Closed)) {
            client = connect().await?;
            answer = client.execute(&request).await;
        }
        let is_lasting = match answer {
            Ok(_) => return Ok(client),
            Err(error) if error.is_server_full() => return Err(error),
            // A server accepts HELLO while a script blocks it.
            Err(ClientError::Refused { reply, .. }) if reply.starts_with("BUSY ") => {
                if client.execute(&[b"HELLO", b"2", b"SETNAME", name]).await.is_ok() {
                    return Ok(client);
                }
                false
            }
            Err(ClientError::Refused { reply, .. }) => {
                reply.starts_with("NOPERM") || reply.starts_with("ERR unknown")
            }
            Err(_) => false,
        };
        // The server may have closed this connection. If the server refuses all clients, the caller needs its
        // reason.
        drop(client);
        connect().await.inspect(|_| _ = self.unnamed().insert(addr.clone(), is_lasting))
    }
}
