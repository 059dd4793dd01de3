//! The cursor of SCAN over several servers: a position in one number, without state in the proxy.
//!
//! ```text
//! bits:  cursor of the server | digest of the slot table (14) | later passes (2) | pass (2) | server (5 or 13)
//! ```
//!
//! A server returns each key that it has during the whole scan. So one pass over all servers finds every
//! key, unless keys migrate meanwhile: a key can move from a server that is not scanned yet to one that
//! is. If the slot table has changed, or slots migrate, further passes follow. A pass misses a key only if
//! the key moves during this pass. So the scan finds each key that moves less than [`PASSES_MAX`] times,
//! and it always ends.
//!
//! The number of a server is its place in the sorted list. If this list changes, the current pass may skip
//! servers, and the next one does not.
//!
//! Some clients read the cursor as a floating-point number, which is exact up to 2^53. The cursor of a server
//! is less than the size of its hash table. So the whole cursor stays below 2^53 with up to 16 servers that
//! have a billion keys each. The nodes of a Redis Cluster have longer cursors, see `rounding`.
//!
//! Pure. All proxies with the same slots understand the same cursors.

#[cfg(test)]
mod tests;

/// The passes over all servers.
const PASSES_MAX: u64 = 4;

/// The bits of the digest of the slot table.
const DIGEST_BITS: u32 = 14;

/// The two possible widths of the number of the server, in bits. The lowest bit of the cursor selects one.
const SERVER_BITS: [u32; 2] = [4, 12];

/// The bits of a cursor. One of 64 is left out, because clients may read the cursor as a signed number.
const CURSOR_BITS: u32 = 63;

/// The bits that a floating-point number stores exactly.
const EXACT_BITS: u32 = 53;

/// What a scan must know about the slot table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Table {
    digest: u64,
    is_migrating: bool,
    servers: usize,
}

/// The position of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    server: u64,
    /// The current pass, from 0.
    pass: u64,
    /// The passes that must follow.
    later_passes: u64,
    /// The digest of the slot table at the last call.
    digest: u64,
    server_cursor: u64,
}

/// Parses a cursor as Redis does (`strtoul`).
pub(super) fn parse(text: &[u8]) -> Option<u64> {
    match text {
        [] => Some(0),
        [b'+', digits @ ..] => parse_digits(digits),
        [b'-', digits @ ..] => parse_digits(digits).map(u64::wrapping_neg),
        digits => parse_digits(digits),
    }
}

fn parse_digits(digits: &[u8]) -> Option<u64> {
    if !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(digits).ok()?.parse().ok()
}

/// Numbers of a few bits each, from the lowest bits on.
struct Bits(u64);

impl Bits {
    fn take(&mut self, bits: u32) -> u64 {
        let value = self.0 & ((1 << bits) - 1);
        self.0 >>= bits;
        value
    }
}

impl Table {
    /// `digest` identifies the servers of all slots.
    pub(super) fn new(digest: u64, is_migrating: bool, servers: usize) -> Self {
        // Only a few bits of the digest are kept, so two tables can collide. The lowest bit tells
        // whether slots migrate, so the begin and the end of a migration always change the result.
        let digest = (digest >> 32 << 1 | u64::from(is_migrating)) & ((1 << DIGEST_BITS) - 1);
        Self { digest, is_migrating, servers }
    }
}

impl Position {
    /// The position that a cursor encodes. Every number is a valid cursor.
    pub(super) fn at(cursor: u64, table: Table) -> Self {
        let migrating = u64::from(table.is_migrating);
        if cursor == 0 {
            let digest = table.digest;
            return Self { server: 0, pass: 0, later_passes: migrating, digest, server_cursor: 0 };
        }
        let mut bits = Bits(cursor);
        let server_bits = if bits.take(1) == 0 { SERVER_BITS[0] } else { SERVER_BITS[1] };
        let position = Self {
            server: bits.take(server_bits),
            pass: bits.take(2),
            later_passes: bits.take(2),
            digest: bits.take(DIGEST_BITS),
            server_cursor: bits.0,
        };
        position.with(table)
    }

    /// This position with the current table. Further passes follow if the table has changed.
    pub(super) fn with(self, table: Table) -> Self {
        if self.digest == table.digest {
            return self;
        }
        // During a migration, a key can move once more in the next pass.
        Self { digest: table.digest, later_passes: 1 + u64::from(table.is_migrating), ..self }
    }

    /// The place of the server in the sorted list.
    pub(super) fn server(&self) -> usize {
        usize::try_from(self.server).unwrap_or(usize::MAX)
    }

    pub(super) fn server_cursor(&self) -> u64 {
        self.server_cursor
    }

    /// The position after a reply of the server with this cursor. `None` at the end of the scan.
    pub(super) fn after(self, server_cursor: u64, table: Table) -> Option<Self> {
        if server_cursor != 0 {
            return Some(Self { server_cursor, ..self });
        }
        if self.server() + 1 < table.servers {
            return Some(Self { server: self.server + 1, server_cursor, ..self });
        }
        let later_passes = self.later_passes.checked_sub(1)?;
        let pass = Some(self.pass + 1).filter(|pass| *pass < PASSES_MAX)?;
        Some(Self { server: 0, pass, later_passes, server_cursor, ..self })
    }

    /// The values below the cursor of the server, each with its bits.
    fn parts(&self) -> [(u64, u32); 5] {
        let is_wide = self.server >> SERVER_BITS[0] != 0;
        let server_bits = if is_wide { SERVER_BITS[1] } else { SERVER_BITS[0] };
        [
            (u64::from(is_wide), 1),
            (self.server, server_bits),
            (self.pass, 2),
            (self.later_passes, 2),
            (self.digest, DIGEST_BITS),
        ]
    }

    /// The bits that the cursor of the server may have, so that the whole cursor is exact as a floating-point number.
    pub(super) fn exact_bits(&self) -> u32 {
        EXACT_BITS - self.parts().iter().map(|(_, bits)| bits).sum::<u32>()
    }

    /// The cursor for the client; `None` if it does not fit. After [`Self::after`], the server, the
    /// pass or the server's cursor is above 0, so the result is never 0, which would end the scan.
    pub(super) fn encode(&self) -> Option<u64> {
        let mut cursor = 0;
        let mut used = 0;
        for (value, bits) in self.parts() {
            if value >> bits != 0 {
                return None;
            }
            cursor |= value << used;
            used += bits;
        }
        let fits = self.server_cursor >> (CURSOR_BITS - used) == 0;
        fits.then_some(cursor | self.server_cursor << used)
    }
}
