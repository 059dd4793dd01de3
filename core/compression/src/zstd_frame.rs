//! Zstandard frames that record their expanded size and a checksum.
//!
//! The contexts of the library are created on first use and then reused: creating one takes longer
//! than compressing a small value.

use std::io::Cursor;
use zstd::bulk::Compressor;
use zstd::bulk::Decompressor;
use zstd::zstd_safe;

/// Compression level. For JSON of 1 and 64 KiB, level 3 takes 1.5 times as long and saves nothing.
const LEVEL: i32 = 1;

/// Maximum ratio of expanded to compressed size: a block of 4 bytes can contain 128 KiB.
const EXPANSION_MAX: usize = 128 * 1024 / 4;

/// The contexts for both directions.
#[derive(Default)]
pub(crate) struct ZstdCodec {
    compressor: Option<Compressor<'static>>,
    decompressor: Option<Decompressor<'static>>,
}

impl ZstdCodec {
    /// Appends `value` as a frame. `None` if the library has no memory for it.
    pub(crate) fn append(&mut self, out: &mut Vec<u8>, value: &[u8]) -> Option<()> {
        let compressor = match &mut self.compressor {
            Some(compressor) => compressor,
            none => {
                let mut compressor = Compressor::new(LEVEL).ok()?;
                compressor.include_checksum(true).ok()?;
                none.insert(compressor)
            }
        };
        out.reserve(zstd_safe::compress_bound(value.len()));
        // The library writes at the start of a `Vec`. A cursor at its end makes it append.
        let position = out.len() as u64;
        let mut end = Cursor::new(out);
        end.set_position(position);
        compressor.compress_to_buffer(value, &mut end).ok()?;
        Some(())
    }

    /// Expands frames for which [`expanded_len`] returned `len`. `None` if they are invalid.
    pub(crate) fn decompress(&mut self, payload: &[u8], len: usize) -> Option<Vec<u8>> {
        let decompressor = match &mut self.decompressor {
            Some(decompressor) => decompressor,
            none => none.insert(Decompressor::new().ok()?),
        };
        let mut expanded = Vec::with_capacity(len);
        decompressor.decompress_to_buffer(payload, &mut expanded).ok()?;
        (expanded.len() == len).then_some(expanded)
    }
}

/// Returns the expanded size that the frames record. `None` if they are incomplete, or too short to
/// contain that many bytes.
pub(crate) fn expanded_len(payload: &[u8]) -> Option<usize> {
    let len = Decompressor::upper_bound(payload)?;
    (len <= payload.len().saturating_mul(EXPANSION_MAX)).then_some(len)
}
