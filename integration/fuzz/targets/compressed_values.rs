//! Tests compressing and decompressing random values.
//!
//! Properties:
//! * decompressing any stored value does not panic, and the result does not exceed the limit;
//! * `expanded_len` returns the size of the result;
//! * a compressed value is decompressed to the same value, for each algorithm and threshold.
#![no_main]

use compression::Algorithm;
use compression::Compressor;
use compression::Decompressed;
use compression::expanded_len;
use libfuzzer_sys::fuzz_target;

/// The limit for expanded values.
const EXPANDED_MAX: usize = 1 << 20;

fuzz_target!(|input: &[u8]| {
    let Some((&[choice, low, high], value)) = input.split_first_chunk() else {
        return;
    };
    let algorithm = if choice % 2 == 0 { Algorithm::Snappy } else { Algorithm::Zstd };
    let threshold = usize::from(u16::from_le_bytes([low, high]));
    let mut compressor = Compressor::default();
    match compressor.decompress(value, EXPANDED_MAX) {
        Decompressed::Unchanged => {}
        Decompressed::Expanded(expanded) => {
            assert!(expanded.len() <= EXPANDED_MAX, "the limit is exceeded");
            assert_eq!(expanded.len(), expanded_len(value));
        }
        Decompressed::TooLarge => assert!(expanded_len(value) > EXPANDED_MAX),
    }
    let compressed = compressor.compress(value, algorithm, threshold);
    let stored = compressed.as_deref().unwrap_or(value);
    assert_eq!(expanded_len(stored), value.len(), "another size");
    match compressor.decompress(stored, EXPANDED_MAX) {
        Decompressed::Unchanged => assert_eq!(stored, value),
        Decompressed::Expanded(expanded) => assert_eq!(expanded, value),
        Decompressed::TooLarge => panic!("a value below the limit is refused"),
    }
});
