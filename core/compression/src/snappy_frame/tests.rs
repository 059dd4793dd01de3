//! Comparison with the framing format of the crate `snap`, and streams of other encoders.

use super::*;
use proptest::prelude::*;
use proptest::sample::Index;
use std::io::Read;
use std::io::Write;

fn encode(value: &[u8]) -> Vec<u8> {
    let mut stream = Vec::new();
    SnappyEncoder::default().append(&mut stream, value);
    stream
}

fn decode(stream: &[u8]) -> Option<Vec<u8>> {
    decompress(stream, expanded_len(stream)?)
}

fn encode_with_snap(value: &[u8]) -> Vec<u8> {
    let mut encoder = snap::write::FrameEncoder::new(Vec::new());
    encoder.write_all(value).unwrap();
    encoder.into_inner().unwrap()
}

fn decode_with_snap(stream: &[u8]) -> Option<Vec<u8>> {
    let mut value = Vec::new();
    snap::read::FrameDecoder::new(stream).read_to_end(&mut value).ok()?;
    Some(value)
}

fn chunk(chunk_type: u8, data: &[u8]) -> Vec<u8> {
    let [low, middle, high, ..] = data.len().to_le_bytes();
    [&[chunk_type, low, middle, high], data].concat()
}

fn uncompressed(block: &[u8]) -> Vec<u8> {
    chunk(UNCOMPRESSED, &[&masked_checksum(block).to_le_bytes(), block].concat())
}

/// Half of the blocks compress well, the others not at all.
#[test]
fn large_values_are_split_into_blocks_as_by_snap() {
    let mut state = 1_u32;
    let mut noise = || {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    };
    let mut value = Vec::new();
    for _ in 0..3 {
        value.extend(std::iter::repeat_with(&mut noise).take(BLOCK_BYTES_MAX));
        value.extend(std::iter::repeat_n(b'x', BLOCK_BYTES_MAX));
    }
    for len in [0, 1, BLOCK_BYTES_MAX - 1, BLOCK_BYTES_MAX, BLOCK_BYTES_MAX + 1, value.len()] {
        let stream = encode(&value[..len]);
        if len > 0 {
            assert!(stream == encode_with_snap(&value[..len]), "{len}");
        }
        assert!(decode(&stream).unwrap() == value[..len], "{len}");
    }
}

#[test]
fn joined_streams_and_skippable_chunks_are_accepted() {
    let parts = [
        encode(b"first "),
        encode(&[b'x'; 100]),
        STREAM_IDENTIFIER.to_vec(),
        uncompressed(b" last"),
        uncompressed(b""),
        chunk(SKIPPABLE_FIRST, b"skipped"),
        chunk(SKIPPABLE_LAST, b""),
    ];
    let stream = parts.concat();
    let expected = format!("first {} last", "x".repeat(100)).into_bytes();
    assert_eq!(decode(&stream), Some(expected));
    assert_eq!(decode(&stream), decode_with_snap(&stream));
}

#[test]
fn invalid_chunks_are_refused() {
    let too_large = uncompressed(&[0; BLOCK_BYTES_MAX + 1]);
    // Records 64 KiB in a block of 4 bytes.
    let impossible_size = chunk(COMPRESSED, b"\0\0\0\0\x80\x80\x04\0");
    for invalid in [
        too_large,
        impossible_size,
        chunk(COMPRESSED, b""),
        chunk(COMPRESSED, b"\0\0\0\0"),
        chunk(UNCOMPRESSED, b"\0\0\0"),
        chunk(UNCOMPRESSED, b"\0\0\0\0wrong checksum"),
        chunk(0x02, b""),
        chunk(0x7f, b""),
        chunk(IDENTIFIER, b"snappy"),
        chunk(IDENTIFIER, b""),
        b"\x01\x05\0".to_vec(),
    ] {
        let stream = [encode(b"value"), invalid].concat();
        assert_eq!(decode(&stream), None);
        assert_eq!(decode_with_snap(&stream), None);
    }
    assert_eq!(decode(&uncompressed(b"no identifier")), None);
}

proptest! {
    #[test]
    fn streams_are_the_same_as_by_snap(
        part in prop::collection::vec(any::<u8>(), 1..50),
        count in 1..50_usize,
    ) {
        let value = part.repeat(count);
        prop_assert_eq!(encode(&value), encode_with_snap(&value));
    }

    /// Both decoders accept the same streams, and return the same value.
    #[test]
    fn changed_streams_are_decoded_as_by_snap(
        part in prop::collection::vec(any::<u8>(), 1..30),
        count in 1..20_usize,
        changes in prop::collection::vec((any::<Index>(), any::<u8>()), 0..3),
        end in any::<Index>(),
        is_truncated in any::<bool>(),
    ) {
        let mut stream = [encode(&part.repeat(count)), encode(&part)].concat();
        for (index, byte) in changes {
            let index = index.index(stream.len());
            stream[index] = byte;
        }
        if is_truncated {
            stream.truncate(1 + end.index(stream.len()));
        }
        prop_assert_eq!(decode(&stream), decode_with_snap(&stream));
    }
}
