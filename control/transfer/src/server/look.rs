//! Counts the keys of slots on a server, and checks whether a source has any left.

use std::time::Duration;

use admin_api::SlotSet;
use routing::BackendAddr;
use tokio::time::Instant;

use crate::error::TransferError;
use crate::key_transfer::KeyTransfer;
use crate::request::{Remaining, TransferContext};
use crate::server::ServerError;
use crate::server::scan::{Scan, extrapolate, sizes};

/// Searches the source for keys of the slots, in all databases.
pub(crate) async fn check_source(transfer: &KeyTransfer) -> Result<Remaining, ServerError> {
    let mut conn = transfer.connect(&transfer.request.source).await?;
    let max = transfer.request.options.max_key_bytes;
    let placement = &transfer.context.placement;
    let mut skipped = Vec::new();
    for database in conn.databases().await? {
        conn.select(database).await?;
        let mut scan = Scan::new(placement);
        while !scan.is_over() {
            if transfer.must_stop() {
                return Ok(Remaining::Interrupted);
            }
            let keys = scan.next_of(&mut conn, &transfer.request.slots).await?;
            let sizes = sizes(&mut conn, &keys).await?;
            for (key, size) in keys.iter().zip(sizes) {
                match size {
                    // The key has expired in the meantime.
                    None => {}
                    Some(size) if max > 0 && size > max => {
                        transfer.note_big_key(database, key, size, false);
                        skipped.push(placement.of(database).slot_of(key));
                    }
                    Some(_) => return Ok(Remaining::Keys),
                }
            }
        }
    }
    Ok(if skipped.is_empty() {
        Remaining::Nothing
    } else {
        Remaining::OnlySkipped(SlotSet::of(skipped))
    })
}

/// The number of keys of some slots on a server. After `time`, the rest is estimated. `None` if it was interrupted.
///
/// # Errors
/// The server does not answer or refuses a request.
pub async fn count_keys(
    addr: &BackendAddr,
    context: &TransferContext,
    slots: &SlotSet,
    time: Option<Duration>,
    must_stop: impl Fn() -> bool,
) -> Result<Option<u64>, TransferError> {
    let mut conn = context.connect(addr, None).await?;
    let databases = conn.keyspace().await?;
    let begun = Instant::now();
    let mut keys = 0;
    let mut seen = 0;
    for database in &databases {
        conn.select(database.index).await?;
        let mut scan = Scan::new(&context.placement);
        while !scan.is_over() {
            if must_stop() {
                return Ok(None);
            }
            if time.is_some_and(|time| begun.elapsed() > time) {
                return Ok(Some(extrapolate(keys, seen + scan.seen, &databases)));
            }
            keys += scan.next_of(&mut conn, slots).await?.len() as u64;
        }
        seen += scan.seen;
    }
    Ok(Some(keys))
}
