//! A key of limited size, and the hash that identifies it.
//!
//! Two keys with the same 64-bit hash count as one key. With a million keys the probability of such a
//! pair is 3 in 10^8. Clients could choose keys with equal hashes, but would only spoil the statistics.

/// The bytes that are kept of a key.
pub const KEPT_BYTES_MAX: usize = 64;

/// Random bits: the first digits of pi and of e.
const PI: u64 = 0x243f_6a88_85a3_08d3;
const E: u64 = 0xb7e1_5162_8aed_2a6b;

/// Identifies a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyId(pub(crate) u64);

impl KeyId {
    /// The id of a whole key.
    #[inline]
    pub(crate) fn of(key: &[u8]) -> Self {
        Self(hash(key))
    }
}

/// A key, or the start of a long one.
// The order of the fields is the order of the keys: zeros follow the kept bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    start: [u8; KEPT_BYTES_MAX],
    full_len: u32,
    hash: u64,
}

impl Key {
    /// The empty key, with the hash of no key.
    pub(crate) const EMPTY: Self = Self { start: [0; KEPT_BYTES_MAX], full_len: 0, hash: 0 };

    /// Copies at most [`KEPT_BYTES_MAX`] bytes of a key.
    #[must_use]
    pub fn new(key: &[u8]) -> Self {
        let mut start = Self::EMPTY.start;
        for (to, from) in start.iter_mut().zip(key) {
            *to = *from;
        }
        let full_len = u32::try_from(key.len()).unwrap_or(u32::MAX);
        Self { start, full_len, hash: hash(key) }
    }

    /// The key; if it is longer than [`KEPT_BYTES_MAX`], only its start.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        self.start.get(..self.full_len()).unwrap_or(&self.start)
    }

    /// The length of the whole key in bytes.
    #[must_use]
    pub fn full_len(&self) -> usize {
        usize::try_from(self.full_len).unwrap_or(usize::MAX)
    }

    /// Whether [`Self::bytes`] is only the start of the key.
    #[must_use]
    pub fn is_truncated(&self) -> bool {
        self.full_len() > KEPT_BYTES_MAX
    }

    /// The key for a reply. A long key is cut off, and its length and hash follow, so different keys have different
    /// names: `START... (70 bytes, hash 0123456789abcdef)`. Such a name is longer than any whole key.
    #[must_use]
    pub fn name(&self) -> Vec<u8> {
        let bytes = self.bytes();
        if !self.is_truncated() {
            return bytes.to_vec();
        }
        // The cut may split a UTF-8 character, which would make the whole text invalid. An error
        // without `error_len` means exactly that, and the partial character is dropped.
        let error = str::from_utf8(bytes).err().filter(|error| error.error_len().is_none());
        let start = error.and_then(|error| bytes.get(..error.valid_up_to())).unwrap_or(bytes);
        let mark = format!("... ({} bytes, hash {:016x})", self.full_len, self.hash);
        [start, mark.as_bytes()].concat()
    }

    /// The hash of the whole key.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }
}

/// The hash of a whole key. It is the same in all workers, and never 0, which is the hash of
/// [`Key::EMPTY`].
#[inline]
fn hash(key: &[u8]) -> u64 {
    let mut state = E;
    let (first, last) = match key.last_chunk() {
        Some(end) => {
            // The end may overlap the last chunk. This avoids a loop over single bytes.
            let chunks = if key.len() > 16 { key.as_chunks().0 } else { &[] };
            for (first, last) in chunks.iter().map(words) {
                state = mix(first ^ PI, last ^ state);
            }
            words(end)
        }
        None => short_words(key),
    };
    mix(mix(first ^ PI, last ^ state), E ^ key.len() as u64).max(1)
}

fn words(chunk: &[u8; 16]) -> (u64, u64) {
    match chunk.as_chunks().0 {
        [first, last] => (u64::from_le_bytes(*first), u64::from_le_bytes(*last)),
        _ => (0, 0),
    }
}

/// The first and the last bytes of a key with less than 16 bytes. They may overlap.
#[inline]
fn short_words(key: &[u8]) -> (u64, u64) {
    if let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) {
        (u64::from_le_bytes(*first), u64::from_le_bytes(*last))
    } else if let (Some(first), Some(last)) = (key.first_chunk(), key.last_chunk()) {
        (u32::from_le_bytes(*first).into(), u32::from_le_bytes(*last).into())
    } else {
        (key.iter().fold(0, |word, byte| word << 8 | u64::from(*byte)), 0)
    }
}

/// Mixes two words: multiplies them to 128 bits, and combines both halves of the product, so that
/// the result depends on all bits of the factors.
#[inline]
fn mix(a: u64, b: u64) -> u64 {
    let (low, high) = a.carrying_mul(b, 0);
    low ^ high
}
