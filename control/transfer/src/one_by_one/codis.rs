//! Moves all keys of some slots between Codis servers. The servers choose the keys.
//!
//! ```text
//! SLOTSMGRTTAGSLOT host port timeout slot                                 -> [moved, left]
//! SLOTSMGRTTAGSLOT-ASYNC host port timeout bulks bytes slot keys          -> [moved, left]
//! ```
//! Each command is repeated, per database and slot, until no key remains. The first one moves one
//! key with all keys of its tag, and blocks the server meanwhile. The second one moves many keys
//! and does not block. Neither reports sizes: keys are counted, and big keys are not reported.

use std::time::Duration;

use resp::value::Value;
use tokio::time::Instant;

use crate::checks::memory;
use crate::key_transfer::KeyTransfer;
use crate::request::Transferred;
use crate::server::{ServerConn, ServerError};

/// How long a server may wait for the other one, in milliseconds.
const TIMEOUT_MS: u64 = 3000;

/// Elements of a key to send at once.
const BULKS_MAX: &str = "200";

/// Bytes to send at once.
const BYTES_MAX: &str = "33554432";

/// Keys per command.
const KEYS_MAX: &str = "500";

/// How long to wait beyond the time limit of the server.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Moves every key of the slots.
pub(crate) async fn move_keys(
    transfer: &KeyTransfer,
    is_async: bool,
) -> Result<Transferred, ServerError> {
    let mut target = transfer.connect_target().await?;
    let mut source = transfer.connect_source().await?;
    for database in source.databases().await? {
        source.select(database).await?;
        for slot in slots_with_keys(&mut source, transfer).await? {
            let moved = move_slot(transfer, (&mut source, &mut target), slot, is_async).await?;
            if moved == Transferred::Interrupted {
                return Ok(Transferred::Interrupted);
            }
        }
    }
    memory::check_eviction(transfer, &mut target, 0).await?;
    Ok(Transferred::Finished)
}

/// The slots of the transfer that have keys in the selected database.
async fn slots_with_keys(
    source: &mut ServerConn,
    transfer: &KeyTransfer,
) -> Result<Vec<u16>, ServerError> {
    let numbers = transfer.request.slots.iter().map(routing::SlotId::number);
    let answer = source.expect(&[b"SLOTSINFO", b"0", b"1024"]).await?;
    let Some(counts) = answer.as_array() else {
        return Err(source.odd("SLOTSINFO"));
    };
    let slot = |count: &Value| match count.as_array() {
        Some([slot, keys]) if keys.as_integer() != Some(0) => slot.as_integer(),
        _ => None,
    };
    let has_keys: Vec<i64> = counts.iter().filter_map(slot).collect();
    Ok(numbers.filter(|number| has_keys.contains(&i64::from(*number))).collect())
}

async fn move_slot(
    transfer: &KeyTransfer,
    (source, target_conn): (&mut ServerConn, &mut ServerConn),
    slot: u16,
    is_async: bool,
) -> Result<Transferred, ServerError> {
    let target = &transfer.request.target;
    let port = target.port().to_string();
    let slot = slot.to_string();
    let timeout = TIMEOUT_MS.to_string();
    let host = target.host().as_bytes();
    let port = port.as_bytes();
    let slot = slot.as_bytes();
    let timeout = timeout.as_bytes();
    let request: Vec<&[u8]> = if is_async {
        let bulks = BULKS_MAX.as_bytes();
        let bytes = BYTES_MAX.as_bytes();
        let keys = KEYS_MAX;
        vec![b"SLOTSMGRTTAGSLOT-ASYNC", host, port, timeout, bulks, bytes, slot, keys.as_bytes()]
    } else {
        vec![b"SLOTSMGRTTAGSLOT", host, port, timeout, slot]
    };
    let time = Duration::from_millis(transfer.request.options.batch_time_ms);
    loop {
        transfer.wait_for_rate_limit().await;
        if transfer.must_stop() {
            return Ok(Transferred::Interrupted);
        }
        // The source chooses the next keys, so their size is unknown. 1 is the smallest size that
        // still finds a full target. 0 would never find one, and would also ask the target before
        // each command, even if it is known not to evict keys.
        memory::check_eviction(transfer, target_conn, 1).await?;
        let begun = Instant::now();
        let answer = source.ask(&request, ANSWER_TIMEOUT).await?;
        if let Some(reply) = answer.as_error() {
            return Err(source.refused(&request, reply));
        }
        let counts = answer.as_array().map(|counts| counts.iter().map(Value::as_integer));
        let counts: Option<Vec<i64>> = counts.and_then(Iterator::collect);
        let Some([moved, left]) = counts.as_deref() else {
            return Err(source.odd("SLOTSMGRTTAGSLOT"));
        };
        transfer.note_moved(u64::try_from(*moved).unwrap_or(0), 0);
        if *left == 0 {
            return Ok(Transferred::Finished);
        }
        // After a slow command, clients get as much time before the next one.
        let taken = begun.elapsed();
        if taken > time {
            transfer.pause(taken.min(Duration::from_secs(1))).await;
        }
    }
}
