//! Keeps the cursor of a node of a Redis Cluster short enough for clients that read it as a floating-point number.
//!
//! Since Redis 7.4 and Valkey 8, the cursor of a node has the slot in its lowest 14 bits. So it is too long if one slot has
//! more than about 50,000 keys. A server counts its buckets in reverse bit order: the highest bits of a cursor change first. A
//! cursor without them is therefore valid, and points to a position shortly before.
//!
//! ```text
//! buckets:  start ─────────────────── rounded ─────── next
//! reply:    └── these keys ──────────┘└─ with the next call
//! ```
//!
//! Bounds: at most [`ROUNDED_BITS_MAX`] bits are removed, so a call reads about as many buckets as the
//! removed bits can count.

use routing::BackendAddr;

use super::{Failure, Page, Scan};
use crate::servers::Servers;

/// The most bits that are removed from a cursor. A cursor that would have to lose more stays as it is.
const ROUNDED_BITS_MAX: u32 = 14;

/// Reads keys from `start` on, up to a cursor that has at most this number of bits.
pub(super) async fn read(
    servers: &Servers,
    node: &BackendAddr,
    scan: &Scan,
    start: u64,
    bits: u32,
) -> Result<Page, Failure> {
    let rounded = |cursor: u64| cursor & ((1 << bits) - 1);
    let needs_rounding = |cursor: u64| (1..1 << ROUNDED_BITS_MAX).contains(&(cursor >> bits));
    let mut page = scan.read(servers, node, start, None).await?;
    let mut count = scan.count;
    // A rounded cursor that equals the rounded start would make no progress. In that case, read on
    // with twice the count until they differ.
    for _ in 0..=ROUNDED_BITS_MAX {
        if !needs_rounding(page.next) {
            break;
        }
        if rounded(page.next) != rounded(start) {
            page.next = rounded(page.next);
            // The next call returns the keys from the rounded cursor on, so they are left out here.
            page.keys.remove_all(&scan.read(servers, node, page.next, Some(count)).await?.keys);
            break;
        }
        count = count.saturating_mul(2);
        let more = scan.read(servers, node, page.next, Some(count)).await?;
        page.keys.append(&more.keys);
        page.next = more.next;
    }
    Ok(page)
}
