//! Asks a server about one key.
//!
//! These commands neither read the value nor count as a use of the key, so they do not change what a cache evicts.

use admin_api::servers::StoredKey;
use net::ClientError;

use super::{Servers, name};

/// The reply to PTTL for a key that does not exist. The reply for a key without a deadline is -1.
const MISSING_KEY: i64 = -2;

impl Servers {
    /// The type, size and time to live of a key. `None` if the server does not have the key. The caller
    /// limits the time.
    pub(crate) async fn stored_key(
        &self,
        addr: &str,
        database: u16,
        key: &[u8],
    ) -> Result<Option<StoredKey>, ClientError> {
        // A connection of its own, because the kept ones must stay in database 0.
        let mut client = self.connect(addr).await?;
        name(&mut client).await;
        if database != 0 {
            client.execute(&[b"SELECT", database.to_string().as_bytes()]).await?;
        }
        let kind = client.execute(&[b"TYPE", key]).await?;
        let kind = kind.as_str().unwrap_or_default().to_owned();
        // Servers before Redis 4 do not have this command, so an error only leaves the size
        // unknown.
        let bytes = client.request(&[b"MEMORY", b"USAGE", key]).await?.as_integer();
        let ttl_ms = client.execute(&[b"PTTL", key]).await?.as_integer();
        if kind == "none" || ttl_ms == Some(MISSING_KEY) {
            return Ok(None);
        }
        let if_positive = |number: Option<i64>| u64::try_from(number?).ok();
        Ok(Some(StoredKey {
            server: addr.to_owned(),
            kind,
            bytes: if_positive(bytes),
            ttl_ms: if_positive(ttl_ms),
        }))
    }
}
