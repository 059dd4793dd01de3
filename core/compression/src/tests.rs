//! Tests of the stored format, and of values that look compressed.

use super::*;
use proptest::prelude::*;
use proptest::sample::Index;
use std::io::Read;

const ALGORITHMS: [Algorithm; 2] = [Algorithm::Snappy, Algorithm::Zstd];

/// Stored by Samaritan for 94 zeros.
const SAMARITAN_VECTOR: &[u8] = b"(P$\0\r\n\xff\x06\0\0sNaPpY\
    \0\x0d\0\0\xfa\xca\xb4\xa7\x5e\x00\x30\xfe\x01\x00\x72\x01\x00";

/// Compresses with a new `Compressor`, and returns what the proxy stores.
fn store(value: &[u8], algorithm: Algorithm, threshold: usize) -> Vec<u8> {
    let compressed = Compressor::default().compress(value, algorithm, threshold);
    compressed.unwrap_or_else(|| value.to_vec())
}

/// Returns the value that a client gets.
fn load(stored: &[u8]) -> Vec<u8> {
    match Compressor::default().decompress(stored, usize::MAX) {
        Decompressed::Unchanged => stored.to_vec(),
        Decompressed::Expanded(value) => value,
        Decompressed::TooLarge => panic!("no value exceeds the limit"),
    }
}

/// Reads a value by the rules of Samaritan, which has snappy only.
fn load_as_samaritan(stored: &[u8]) -> Vec<u8> {
    let mut value = Vec::new();
    if stored.len() >= 6 && stored.starts_with(b"(P$\0") {
        let mut decoder = snap::read::FrameDecoder::new(&stored[6..]);
        if decoder.read_to_end(&mut value).is_ok() {
            return value;
        }
    }
    stored.to_vec()
}

/// A stored zstd frame that records `len` bytes, and contains one byte repeated 100 times.
fn zstd_frame(len: u64) -> Vec<u8> {
    let mut stored = b"(P$\x01\r\n\x28\xb5\x2f\xfd\xe0".to_vec();
    stored.extend_from_slice(&len.to_le_bytes());
    // Last block, type 1, 100 bytes.
    stored.extend_from_slice(&(1_u32 | 1 << 1 | 100 << 3).to_le_bytes()[..3]);
    stored.push(b'x');
    stored
}

#[test]
fn the_format_matches_samaritan() {
    let zeros = [b'0'; 94];
    assert_eq!(store(&zeros, Algorithm::Snappy, 94), SAMARITAN_VECTOR);
    assert_eq!(load(SAMARITAN_VECTOR), zeros);
    assert_eq!(expanded_len(SAMARITAN_VECTOR), 94);
    // The line end is not checked.
    let other_line_end = [b"(P$\0xx", &SAMARITAN_VECTOR[6..]].concat();
    assert_eq!(load(&other_line_end), zeros);
}

#[test]
fn a_value_is_compressed_from_the_threshold_and_if_it_becomes_smaller() {
    let mut compressor = Compressor::default();
    let value = [b'0'; 94];
    for algorithm in ALGORITHMS {
        for (threshold, is_compressed) in [(0, true), (1, true), (94, true), (95, false)] {
            let stored = compressor.compress(&value, algorithm, threshold);
            assert_eq!(stored.is_some(), is_compressed, "{algorithm:?} {threshold}");
        }
        assert_eq!(compressor.compress(b"", algorithm, 0), None);
        for len in 1..94 {
            let stored = compressor.compress(&value[..len], algorithm, 0);
            assert!(stored.is_none_or(|stored| stored.len() < len), "{algorithm:?} {len}");
        }
    }
    // Both become 30 bytes.
    assert_eq!(compressor.compress(&value[..30], Algorithm::Snappy, 0), None);
    assert!(compressor.compress(&value[..31], Algorithm::Snappy, 0).is_some());
}

#[test]
fn a_value_that_looks_compressed_is_wrapped_at_any_size() {
    for value in
        [b"(P$\0".as_slice(), b"(P$\x01", b"(P$\0\r\n", b"(P$\x01\r\nabc", SAMARITAN_VECTOR]
    {
        for algorithm in ALGORITHMS {
            let stored = store(value, algorithm, usize::MAX);
            assert_ne!(stored, value);
            assert_eq!(load(&stored), value);
            assert_eq!(load_as_samaritan(&stored), value);
            assert_eq!(expanded_len(&stored), value.len());
        }
    }
    for value in [b"(P$".as_slice(), b"(P$\x02\r\nabc", b"(P\0\0\r\n", b" (P$\0\r\n"] {
        assert_eq!(store(value, Algorithm::Snappy, 0), value);
    }
}

#[test]
fn values_that_are_not_compressed_are_returned_unchanged() {
    let identifier_only = &SAMARITAN_VECTOR[..16];
    let unknown_algorithm = [b"(P$\x02\r\n", &SAMARITAN_VECTOR[6..]].concat();
    let other_algorithm = [b"(P$\x01\r\n", &SAMARITAN_VECTOR[6..]].concat();
    let trailing_byte = [SAMARITAN_VECTOR, b"x"].concat();
    for stored in [
        b"".as_slice(),
        b"(P$",
        b"(P$\0",
        b"(P$\0\r",
        b"(P$\0\r\n",
        b"(P$\x01\r\n",
        b"plain text",
        identifier_only,
        &unknown_algorithm,
        &other_algorithm,
        &trailing_byte,
    ] {
        let result = Compressor::default().decompress(stored, 0);
        assert_eq!(result, Decompressed::Unchanged, "{stored:?}");
        assert_eq!(expanded_len(stored), stored.len());
    }
}

#[test]
fn values_beyond_the_limit_are_refused() {
    let mut compressor = Compressor::default();
    let value = vec![0; 4 << 20];
    for algorithm in ALGORITHMS {
        let stored = compressor.compress(&value, algorithm, 0).unwrap();
        assert_eq!(expanded_len(&stored), value.len());
        let refused = compressor.decompress(&stored, value.len() - 1);
        assert_eq!(refused, Decompressed::TooLarge);
        let expanded = compressor.decompress(&stored, value.len());
        assert!(expanded == Decompressed::Expanded(value.clone()));
    }
}

/// The recorded size alone neither allocates memory nor refuses a value.
#[test]
fn a_frame_that_records_an_impossible_size_is_invalid() {
    assert_eq!(load(&zstd_frame(100)), [b'x'; 100]);
    for len in [0, 99, 101, 500_000, 1 << 40, u64::MAX - 2, u64::MAX] {
        let stored = zstd_frame(len);
        assert_eq!(load(&stored), stored, "{len}");
    }
}

#[test]
fn several_zstd_frames_are_joined() {
    let first = zstd_frame(100);
    let stored = [&first, &first[6..]].concat();
    assert_eq!(load(&stored), [b'x'; 200]);
}

/// Values of clients: any bytes, text that compresses well, and values that look compressed.
fn values() -> impl Strategy<Value = Vec<u8>> {
    let any_bytes = prop::collection::vec(any::<u8>(), 0..200);
    let repeated = (prop::collection::vec(any::<u8>(), 1..20), 1..200_usize);
    let repeated = repeated.prop_map(|(part, count)| part.repeat(count)).boxed();
    let with_magic = (0..3_u8, prop::collection::vec(any::<u8>(), 0..60))
        .prop_map(|(algorithm, rest)| [b"(P$", [algorithm].as_slice(), &rest].concat());
    let nested = (repeated.clone(), prop::sample::select(&ALGORITHMS), 1..4).prop_map(
        |(value, algorithm, depth)| (0..depth).fold(value, |v, _| store(&v, algorithm, 0)),
    );
    prop_oneof![any_bytes, repeated, with_magic, nested]
}

proptest! {
    #[test]
    fn every_value_is_read_back(
        value in values(),
        algorithm in prop::sample::select(&ALGORITHMS),
        threshold in any::<Index>(),
    ) {
        for threshold in [0, 1, threshold.index(200), value.len(), value.len() + 1, usize::MAX] {
            let stored = store(&value, algorithm, threshold);
            prop_assert_eq!(&load(&stored), &value);
            prop_assert_eq!(expanded_len(&stored), value.len());
            if algorithm == Algorithm::Snappy {
                prop_assert_eq!(&load_as_samaritan(&stored), &value);
            }
        }
    }

    #[test]
    fn a_truncated_value_is_returned_unchanged(
        value in values(),
        algorithm in prop::sample::select(&ALGORITHMS),
        end in any::<Index>(),
    ) {
        if let Some(stored) = Compressor::default().compress(&value, algorithm, 0) {
            let truncated = &stored[..end.index(stored.len())];
            prop_assert_eq!(load(truncated), truncated);
        }
    }

    /// Some bits have no meaning, for example the line end. The value is then still correct.
    #[test]
    fn a_corrupt_value_is_never_expanded_to_another_one(
        value in values(),
        algorithm in prop::sample::select(&ALGORITHMS),
        index in any::<Index>(),
        mask in 1..=u8::MAX,
    ) {
        if let Some(mut stored) = Compressor::default().compress(&value, algorithm, 0) {
            let index = index.index(stored.len());
            stored[index] ^= mask;
            let loaded = load(&stored);
            prop_assert!(loaded == stored || loaded == value);
        }
    }

    /// A result does not depend on earlier values or errors.
    #[test]
    fn a_compressor_can_be_reused(
        steps in prop::collection::vec((values(), any::<Index>()), 1..8),
    ) {
        let mut compressor = Compressor::default();
        for (value, index) in steps {
            for algorithm in ALGORITHMS {
                let stored = compressor.compress(&value, algorithm, 0);
                let mut stored = stored.unwrap_or_else(|| value.clone());
                prop_assert_eq!(&stored, &store(&value, algorithm, 0));
                if !stored.is_empty() {
                    let index = index.index(stored.len());
                    stored[index] ^= 1;
                }
                let expected = Compressor::default().decompress(&stored, 1000);
                prop_assert_eq!(compressor.decompress(&stored, 1000), expected);
            }
        }
    }
}
