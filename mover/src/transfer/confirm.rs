//! Waits until a replica has all changes of its primary: the keys that a target has received, or a source has deleted.
//!
//! Without this, keys that the target has received in its last moment would be lost with it, however old they are:
//! the source has deleted them already. And the replica of a source would take over with keys of slots that have left.
//!
//! A replica that has had no connection to its primary for longer than [`MISSING_MAX`] takes over only if an operator
//! requests it. So keys move without a replica then.

use std::cell::Cell;
use std::time::Duration;

use net::client::info_field;
use resp::value::Value;
use slog::warn;
use tokio::time::Instant;

use super::KeyTransfer;
use super::server::{ServerConn, ServerError};

/// Longer than a replica may have had no connection when it takes over by itself.
const MISSING_MAX: Duration = Duration::from_secs(75);

/// How long one `WAIT` may last, in milliseconds. Then the transfer checks whether it must stop.
const WAIT_MS: &[u8] = b"500";

/// The replicas of a group. The driver keeps this for all transfers from and to the group.
#[derive(Debug, Default)]
pub struct Replicas {
    /// Since when none is connected.
    missing_since: Cell<Option<Instant>>,
}

impl Replicas {
    /// Returns when a replica has all changes of the primary, or none is expected. False if the transfer must stop before.
    pub(super) async fn have_all(
        &self,
        primary: &mut ServerConn,
        transfer: &KeyTransfer,
        is_expected: impl Fn() -> bool,
    ) -> Result<bool, ServerError> {
        while is_expected() {
            let missing = self.missing_since.get().map(|since| since.elapsed());
            if missing.is_some_and(|missing| missing >= MISSING_MAX)
                && !has_replica(primary).await?
            {
                return Ok(true);
            }
            // WAIT is about the last command of its connection that was replicated. PUBLISH is, and changes nothing.
            primary.expect(&[b"PUBLISH", b"keyway:moved", b""]).await?;
            let answer = primary.expect(&[b"WAIT", b"1", WAIT_MS]).await?;
            if matches!(answer, Value::Integer(1..)) {
                self.missing_since.set(None);
                return Ok(true);
            }
            if has_replica(primary).await? {
                self.missing_since.set(None);
            } else if self.missing_since.get().is_none() {
                self.missing_since.set(Some(Instant::now()));
                warn!(transfer.context.log, "a migration waits for a replica"; "primary" => %primary.addr(),
                    "timeout" => ?MISSING_MAX);
            }
            if transfer.must_stop() {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

async fn has_replica(primary: &mut ServerConn) -> Result<bool, ServerError> {
    let info = primary.info("replication").await?;
    Ok(info_field(&info, "connected_slaves") != Some("0"))
}
