//! The snappy framing format: a stream identifier, then chunks of at most 64 KiB with checksums.
//!
//! ```text
//! chunk:  type   length (3 bytes, little endian)   data
//! data:   checksum of the expanded block (4 bytes, little endian)   block
//! ```
//!
//! The types `snap::read::FrameDecoder` and `snap::write::FrameEncoder` implement the same format,
//! but allocate and clear large buffers for each value, which takes longer than the compression of
//! 1 KiB. Here the buffer is reused, and the size of a value is known before it is expanded. The
//! tests compare the two implementations.

#[cfg(test)]
mod tests;

use snap::raw::Decoder;
use snap::raw::Encoder;

/// The first chunk of a stream. It may be repeated, so that streams can be joined.
const STREAM_IDENTIFIER: &[u8] = b"\xff\x06\x00\x00sNaPpY";

/// Maximum size of an expanded block.
const BLOCK_BYTES_MAX: usize = 64 * 1024;

/// Maximum ratio of expanded to compressed size, rounded up: 3 bytes can stand for 64.
const EXPANSION_MAX: usize = 22;

/// Chunk types.
const COMPRESSED: u8 = 0x00;
const UNCOMPRESSED: u8 = 0x01;
const SKIPPABLE_FIRST: u8 = 0x80;
const SKIPPABLE_LAST: u8 = 0xfe;
const IDENTIFIER: u8 = 0xff;

/// Compresses values. Owns the buffer for a compressed block.
pub(crate) struct SnappyEncoder {
    encoder: Encoder,
    block: Vec<u8>,
}

impl Default for SnappyEncoder {
    fn default() -> Self {
        let block = vec![0; snap::raw::max_compress_len(BLOCK_BYTES_MAX)];
        Self { encoder: Encoder::new(), block }
    }
}

impl SnappyEncoder {
    /// Appends `value` as a stream.
    pub(crate) fn append(&mut self, out: &mut Vec<u8>, value: &[u8]) {
        out.extend_from_slice(STREAM_IDENTIFIER);
        for source in value.chunks(BLOCK_BYTES_MAX) {
            let compressed = self.compress_block(source);
            let (chunk_type, block) = match compressed {
                Some(block) => (COMPRESSED, block),
                None => (UNCOMPRESSED, source),
            };
            let checksum = masked_checksum(source).to_le_bytes();
            let [low, middle, high, ..] = (checksum.len() + block.len()).to_le_bytes();
            out.reserve(4 + checksum.len() + block.len());
            out.extend_from_slice(&[chunk_type, low, middle, high]);
            out.extend_from_slice(&checksum);
            out.extend_from_slice(block);
        }
    }

    /// Returns the compressed block, if it saves more than an eighth. Go's encoder has the same
    /// rule.
    fn compress_block(&mut self, source: &[u8]) -> Option<&[u8]> {
        let len = self.encoder.compress(source, &mut self.block).ok()?;
        if len < source.len() - source.len() / 8 { self.block.get(..len) } else { None }
    }
}

/// Returns the expanded size of a stream. `None` if its structure is invalid, or if a block is too
/// short to contain as many bytes as it records.
pub(crate) fn expanded_len(stream: &[u8]) -> Option<usize> {
    let mut len = 0;
    for_each_block(stream, |block| {
        len += block.expanded_len;
        Some(())
    })?;
    Some(len)
}

/// Expands a stream for which [`expanded_len`] returned `len`. `None` if a block is invalid.
pub(crate) fn decompress(stream: &[u8], len: usize) -> Option<Vec<u8>> {
    let mut expanded = vec![0; len];
    let mut unused = expanded.as_mut_slice();
    for_each_block(stream, |block| {
        // `take` moves the slice out of the closure's borrow, so that its rest can be stored back.
        let (target, rest) =
            std::mem::take(&mut unused).split_at_mut_checked(block.expanded_len)?;
        unused = rest;
        block.expand(target)
    })?;
    Some(expanded)
}

/// A chunk that contains a part of the value.
struct Block<'a> {
    is_compressed: bool,
    checksum: u32,
    bytes: &'a [u8],
    expanded_len: usize,
}

impl<'a> Block<'a> {
    fn parse(is_compressed: bool, data: &'a [u8]) -> Option<Self> {
        let (checksum, bytes) = data.split_first_chunk()?;
        let expanded_len =
            if is_compressed { snap::raw::decompress_len(bytes).ok()? } else { bytes.len() };
        let len_max = BLOCK_BYTES_MAX.min(bytes.len() * EXPANSION_MAX);
        let checksum = u32::from_le_bytes(*checksum);
        (expanded_len <= len_max).then_some(Self { is_compressed, checksum, bytes, expanded_len })
    }

    /// Writes the block to `target`, which has its expanded size.
    fn expand(&self, target: &mut [u8]) -> Option<()> {
        if self.is_compressed {
            Decoder::new().decompress(self.bytes, target).ok()?;
        } else {
            target.copy_from_slice(self.bytes);
        }
        (masked_checksum(target) == self.checksum).then_some(())
    }
}

/// Calls `visit` for each block until it returns `None`. Returns `None` if it did, or if the
/// structure of the stream is invalid.
fn for_each_block<'a>(
    stream: &'a [u8],
    mut visit: impl FnMut(Block<'a>) -> Option<()>,
) -> Option<()> {
    let mut rest = stream.strip_prefix(STREAM_IDENTIFIER)?;
    while !rest.is_empty() {
        let (&[chunk_type, low, middle, high], after) = rest.split_first_chunk()?;
        let len = u32::from_le_bytes([low, middle, high, 0]) as usize;
        let (data, next) = after.split_at_checked(len)?;
        match chunk_type {
            COMPRESSED | UNCOMPRESSED => visit(Block::parse(chunk_type == COMPRESSED, data)?)?,
            SKIPPABLE_FIRST..=SKIPPABLE_LAST => {}
            IDENTIFIER if data == b"sNaPpY" => {}
            _ => return None,
        }
        rest = next;
    }
    Some(())
}

/// The checksum of the format: CRC-32C, rotated and with a constant added.
fn masked_checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c(bytes).rotate_right(15).wrapping_add(0xa282_ead8)
}
