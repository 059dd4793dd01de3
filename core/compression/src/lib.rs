//! Compressed values, in the format in which Samaritan stores them in Redis.
//!
//! ```text
//! ( P $   algorithm   CR LF   payload
//!         0 snappy            stream in the snappy framing format
//!         1 zstd              frames that record their expanded size
//! ```
//!
//! Samaritan has snappy only. The format has no mark for values that are stored unchanged, so a
//! value of a client could begin with the same bytes. [`Compressor::compress`] therefore wraps each
//! such value, and every value is read back exactly as it was written.
//!
//! Each worker owns a [`Compressor`], whose buffers are reused. This crate uses no I/O and no
//! clock.
//!
//! Bounds: a value is expanded only up to the limit of the caller. Memory for it is allocated only
//! if the payload is long enough to contain that many bytes.

mod snappy_frame;
#[cfg(test)]
mod tests;
mod zstd_frame;

use snappy_frame::SnappyEncoder;
use zstd_frame::ZstdCodec;

/// The first bytes of a compressed value.
pub const MAGIC: [u8; 3] = *b"(P$";

/// Size of magic, algorithm and CRLF.
const HEADER_BYTES: usize = 6;

/// A compression algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    /// Snappy, which Samaritan can read.
    Snappy,
    /// Zstandard: smaller values for more CPU time. Samaritan returns them compressed.
    Zstd,
}

impl Algorithm {
    /// Returns the algorithm if `value` begins with the magic and a known algorithm.
    fn of(value: &[u8]) -> Option<Self> {
        match value.strip_prefix(&MAGIC)?.first()? {
            0 => Some(Self::Snappy),
            1 => Some(Self::Zstd),
            _ => None,
        }
    }

    fn header(self) -> [u8; HEADER_BYTES] {
        let [first, second, third] = MAGIC;
        let algorithm = match self {
            Self::Snappy => 0,
            Self::Zstd => 1,
        };
        [first, second, third, algorithm, b'\r', b'\n']
    }
}

/// The result of [`Compressor::decompress`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decompressed {
    /// The value is not compressed: the client gets the stored bytes.
    Unchanged,
    /// The value as the client wrote it.
    Expanded(Vec<u8>),
    /// The expanded value would exceed the limit.
    TooLarge,
}

/// Compresses and decompresses values. Reuses its buffers, at most a few MiB.
#[derive(Default)]
pub struct Compressor {
    snappy: SnappyEncoder,
    zstd: ZstdCodec,
}

impl Compressor {
    /// Returns the bytes to store instead of `value`, or `None` to store `value` itself.
    ///
    /// A value is compressed if it has at least `threshold` bytes and becomes smaller. A value that
    /// looks compressed is always wrapped, and may grow: otherwise a reader would expand it. With a
    /// threshold of `usize::MAX` nothing else is done, for a proxy that only reads compressed
    /// values.
    ///
    /// Call this once per value of a client, not again when the request is redirected or retried:
    /// the result looks compressed, so it would be wrapped a second time.
    pub fn compress(
        &mut self,
        value: &[u8],
        algorithm: Algorithm,
        threshold: usize,
    ) -> Option<Vec<u8>> {
        let looks_compressed = Algorithm::of(value).is_some();
        if !looks_compressed && value.len() < threshold {
            return None;
        }
        // A value that looks compressed must be wrapped in any case. Snappy does that, because
        // unlike zstd it cannot fail, and Samaritan can read the result.
        let algorithm = if looks_compressed { Algorithm::Snappy } else { algorithm };
        let mut stored = algorithm.header().to_vec();
        match algorithm {
            Algorithm::Snappy => self.snappy.append(&mut stored, value),
            Algorithm::Zstd => self.zstd.append(&mut stored, value)?,
        }
        if !looks_compressed && stored.len() >= value.len() {
            return None;
        }
        stored.shrink_to_fit();
        Some(stored)
    }

    /// Restores a value that [`Self::compress`] or Samaritan stored.
    ///
    /// A value with an unknown algorithm or an invalid payload is not compressed. `expanded_max`
    /// must not be less than the size of the largest value that clients may write, or they could
    /// not read it back.
    pub fn decompress(&mut self, stored: &[u8], expanded_max: usize) -> Decompressed {
        let Some(Payload { algorithm, bytes, expanded_len }) = Payload::of(stored) else {
            return Decompressed::Unchanged;
        };
        if expanded_len > expanded_max {
            return Decompressed::TooLarge;
        }
        let expanded = match algorithm {
            Algorithm::Snappy => snappy_frame::decompress(bytes, expanded_len),
            Algorithm::Zstd => self.zstd.decompress(bytes, expanded_len),
        };
        expanded.map_or(Decompressed::Unchanged, Decompressed::Expanded)
    }
}

/// Returns the size of a stored value after decompression, without decompressing it.
///
/// The size is wrong only if the payload is corrupt in a way that its checksums alone reveal.
#[must_use]
pub fn expanded_len(stored: &[u8]) -> usize {
    Payload::of(stored).map_or(stored.len(), |payload| payload.expanded_len)
}

/// The payload of a compressed value. Its structure is valid, its content is not checked yet.
struct Payload<'a> {
    algorithm: Algorithm,
    bytes: &'a [u8],
    expanded_len: usize,
}

impl<'a> Payload<'a> {
    fn of(stored: &'a [u8]) -> Option<Self> {
        let algorithm = Algorithm::of(stored)?;
        // Samaritan does not check the CRLF either.
        let bytes = stored.get(HEADER_BYTES..)?;
        let expanded_len = match algorithm {
            Algorithm::Snappy => snappy_frame::expanded_len(bytes)?,
            Algorithm::Zstd => zstd_frame::expanded_len(bytes)?,
        };
        // An empty value never becomes smaller, so no proxy stores it compressed.
        (expanded_len > 0).then_some(Self { algorithm, bytes, expanded_len })
    }
}
