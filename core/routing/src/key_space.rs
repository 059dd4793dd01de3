//! The key space: how many slots there are, and the slot of each key.
//!
//! | key space | slots | hash                   | `{}` in a key                |
//! |-----------|------:|------------------------|------------------------------|
//! | `Codis`   |  1024 | CRC-32 (IEEE)          | an empty tag: its hash is 0  |
//! | `Cluster` | 16384 | CRC-16 (XMODEM)        | no tag: the key is hashed    |
//!
//! The hash tag of a key is the part between the first `{` and the next `}`. If a key has one, only the
//! tag is hashed, so keys with the same tag share a slot.
//!
//! Sources, for behaviour only: Codis 3.2 `pkg/proxy/mapper.go`; the Redis Cluster specification.
//!
//! Invariant H-1: a key has the same slot on every machine and in every version.

mod crc;
mod notification;

use memchr::memchr;

use crate::SlotId;
use crc::{crc16, crc32};
pub(crate) use notification::notified_key;

/// How many slots there are, and which hash gives the slot of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KeySpace {
    /// The key space of Codis and of servers that Keyway shards itself.
    #[default]
    Codis,
    /// The key space of Redis Cluster.
    Cluster,
}

impl KeySpace {
    /// The number of slots.
    #[must_use]
    pub const fn slot_count(self) -> u16 {
        match self {
            Self::Codis => 1024,
            Self::Cluster => 16384,
        }
    }

    /// The number of the last slot.
    #[must_use]
    pub const fn last_slot(self) -> u16 {
        self.slot_count() - 1
    }

    /// The slot with this number; `None` if there is none.
    #[must_use]
    pub const fn slot(self, number: u16) -> Option<SlotId> {
        if number < self.slot_count() { Some(SlotId::from_hash(number)) } else { None }
    }

    /// Every slot, in order.
    pub fn slots(self) -> impl DoubleEndedIterator<Item = SlotId> + ExactSizeIterator {
        (0..self.slot_count()).map(SlotId::from_hash)
    }

    /// The slot of a key.
    #[must_use]
    #[inline(always)]
    pub fn slot_of(self, key: &[u8]) -> SlotId {
        if contains(key, b'{') { self.slot_of_tagged(key) } else { self.slot_of_hashed(key) }
    }

    #[inline(never)]
    fn slot_of_tagged(self, key: &[u8]) -> SlotId {
        self.slot_of_hashed(self.hash_tag(key).unwrap_or(key))
    }

    #[inline(always)]
    fn slot_of_hashed(self, hashed: &[u8]) -> SlotId {
        SlotId::from_hash(match self {
            Self::Codis => (crc32(hashed) % 1024) as u16,
            Self::Cluster => crc16(hashed) % 16384,
        })
    }

    /// The hash tag of a key; `None` if the whole key is hashed.
    #[must_use]
    #[inline]
    pub fn hash_tag(self, key: &[u8]) -> Option<&[u8]> {
        let start = memchr(b'{', key)? + 1;
        let rest = key.get(start..)?;
        let tag = rest.get(..memchr(b'}', rest)?)?;
        (self == Self::Codis || !tag.is_empty()).then_some(tag)
    }
}

/// The number of slots of [`KeySpace::Codis`], for tests and tools.
pub const SLOTS: usize = KeySpace::Codis.slot_count() as usize;

/// The slot of a key in [`KeySpace::Codis`], for tests and tools.
#[must_use]
pub fn slot_of(key: &[u8]) -> SlotId {
    KeySpace::Codis.slot_of(key)
}

/// Whether a key contains a byte. For keys of the usual length, this is cheaper than a call of `memchr`.
#[inline(always)]
pub(crate) fn contains(key: &[u8], byte: u8) -> bool {
    let at = |start| equal_bytes(key, start, byte);
    match key.len() {
        0..8 => key.contains(&byte),
        // Words of eight bytes from both ends. They may overlap, and together cover the key.
        len @ 8..=16 => at(0) | at(len - 8) != 0,
        len @ 17..=32 => at(0) | at(8) | at(len - 16) | at(len - 8) != 0,
        _ => memchr(byte, key).is_some(),
    }
}

/// Compares eight bytes at once: returns 0 unless one of the eight bytes from `start` on is `byte`.
#[inline(always)]
fn equal_bytes(key: &[u8], start: usize, byte: u8) -> u64 {
    const ONES: u64 = u64::from_ne_bytes([1; 8]);
    let bytes = key.get(start..).and_then(<[u8]>::first_chunk).copied().unwrap_or_default();
    let word = u64::from_ne_bytes(bytes) ^ (ONES * u64::from(byte));
    // After the XOR, a byte that equals `byte` is zero. Subtracting 1 turns it into 0xff, which
    // sets its highest bit. `!word` removes the highest bits that were set before.
    word.wrapping_sub(ONES) & !word & (ONES << 7)
}

#[cfg(test)]
mod tests;
