//! Reads some keys of a server, to find out which slots it has.
//!
//! Bounds: [`SCANS_MAX`] short SCANs and [`KEYS_MAX`] keys per database, so a large data set takes as
//! long as a small one. The caller sets the deadline.

use std::time::Duration;

use resp::value::Value;
use routing::BackendAddr;

use crate::client::{ClientError, Credentials};
use crate::connector::Connector;
use crate::probe::Database;

/// Elements per SCAN. The server is busy with them for less than a millisecond.
const SCAN_COUNT: &[u8] = b"500";

/// The sample of a database ends when it has this number of keys.
const KEYS_MAX: usize = 1000;

/// The maximum number of SCANs per database. After many deletions, a SCAN may return few keys.
const SCANS_MAX: usize = 10;

/// The maximum size of the reply to one SCAN.
const REPLY_BYTES_MAX: usize = 16 << 20;

/// Calls `visit` for some keys of each database. A key may occur twice.
///
/// # Errors
/// The server is not reachable or refuses a command. `visit` may have received keys before.
pub async fn sample(
    addr: &BackendAddr,
    credentials: &Credentials,
    databases: &[Database],
    mut visit: impl FnMut(u32, &[u8]),
) -> Result<(), ClientError> {
    let keepalive = Duration::ZERO;
    let mut client = Connector::new(addr)
        .with_credentials(credentials)
        .with_keepalive(keepalive)
        .connect(REPLY_BYTES_MAX)
        .await?;
    for database in databases {
        client.execute(&[b"SELECT", database.index.to_string().as_bytes()]).await?;
        let mut cursor = b"0".to_vec();
        let mut count = 0;
        for _ in 0..SCANS_MAX {
            let reply = client.execute(&[b"SCAN", &cursor, b"COUNT", SCAN_COUNT]).await?;
            let Some([next, keys]) = reply.as_array() else { break };
            for key in keys.as_array().into_iter().flatten().filter_map(Value::as_bytes) {
                visit(database.index, key);
                count += 1;
            }
            cursor = next.as_bytes().unwrap_or(b"0").to_vec();
            if cursor == b"0" || count >= KEYS_MAX {
                break;
            }
        }
    }
    Ok(())
}
