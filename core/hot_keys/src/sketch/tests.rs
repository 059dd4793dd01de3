//! The limits of the counts, and keys of any length.

use std::collections::HashMap;

use proptest::prelude::*;

use super::*;
use crate::KEPT_BYTES_MAX;

const READ: Hit = Hit { access: KeyUse::Read, slot: 7 };
const WRITE: Hit = Hit { access: KeyUse::Write, slot: 7 };

#[test]
fn counts_reads_writes_bytes_and_time() {
    let mut sketch = Sketch::new(HOT_KEYS);
    let measured = [READ, READ, READ, WRITE].map(|hit| sketch.record(b"a", hit, 1).unwrap());
    // One of four requests is measured.
    sketch.measure(measured[0], Cost { bytes: 100, server_us: 5 });
    let unknown = Measurement { key: KeyId::of(b"unknown"), weight: 1 };
    sketch.measure(unknown, Cost { bytes: 1, server_us: 1 });
    sketch.record(b"", READ, 1);
    let [a, empty] = sketch.take().try_into().unwrap();
    assert_eq!((a.key.bytes(), a.reads, a.writes), (&b"a"[..], 3, 1));
    assert_eq!((a.slot, a.cost), (7, Cost { bytes: 400, server_us: 20 }));
    assert_eq!((empty.key.bytes(), empty.requests()), (&b""[..], 1));
    assert!(sketch.take().is_empty());
}

#[test]
fn few_requests_of_a_hot_key_are_measured() {
    let (mut sketch, mut measured) = (Sketch::new(HOT_KEYS), 0);
    for request in 1..=16_000 {
        if let Some(id) = sketch.record(b"a", READ, 16) {
            sketch.measure(id, Cost { bytes: 100, server_us: 5 });
            measured += 1;
        }
        assert!(measured >= request.min(MEASURED_MIN));
    }
    assert!((700..1300).contains(&measured), "{measured}");
    assert_eq!(sketch.take()[0].cost, Cost { bytes: 1_600_000, server_us: 80_000 });
}

/// The longest key of Redis has 512 MB. Without optimization, its hash would take seconds.
#[test]
fn long_keys_are_truncated_but_not_confused() {
    let mut sketch = Sketch::new(HOT_KEYS);
    let mut long = vec![b'k'; 1 << 20];
    sketch.record(&long, READ, 1);
    sketch.record(&long, READ, 1);
    *long.last_mut().unwrap() = b'l';
    sketch.record(&long, READ, 1);
    let found = sketch.take();
    assert_eq!(found.iter().map(HotKey::requests).collect::<Vec<_>>(), [2, 1]);
    for hot in found {
        assert_eq!(hot.key.bytes(), [b'k'; KEPT_BYTES_MAX]);
        assert_eq!((hot.key.full_len(), hot.key.is_truncated()), (1 << 20, true));
    }
}

#[test]
fn every_byte_and_the_length_change_the_hash() {
    let mut hashes = HashMap::new();
    for len in 0..100 {
        let mut key = vec![0; len];
        assert_eq!(hashes.insert(Key::new(&key).hash(), key.clone()), None);
        for index in 0..len {
            key[index] = 1;
            assert_eq!(hashes.insert(Key::new(&key).hash(), key.clone()), None);
            key[index] = 0;
        }
    }
}

#[test]
fn the_size_is_limited() {
    assert_eq!(Sketch::new(0).sets.summaries.len(), 1);
    assert_eq!(Sketch::new(usize::MAX).sets.summaries.len(), HOT_KEYS_MAX / 2);
    let candidates =
        size_of::<(Summary, [Candidate; SET_LEN])>() * Sketch::new(HOT_KEYS).sets.summaries.len();
    assert!(size_of::<Cells>() + candidates < 130_000);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn counts_are_never_too_high(
        keys in prop::collection::vec((0_u16..500, 0_u16..500, any::<bool>()), 0..2000),
    ) {
        // With one set there are only eight candidates, which often change.
        let mut sketch = Sketch::new(1);
        let mut exact: HashMap<Vec<u8>, u32> = HashMap::new();
        for (a, b, is_write) in &keys {
            let key = a.min(b).to_string().into_bytes();
            sketch.record(&key, if *is_write { WRITE } else { READ }, 1);
            *exact.entry(key).or_default() += 1;
        }
        let found = sketch.take();
        prop_assert_eq!(found.len(), exact.len().min(SET_LEN));
        prop_assert!(found.is_sorted_by_key(|hot| Reverse(hot.requests())));
        for hot in found {
            prop_assert!((1..=exact[hot.key.bytes()]).contains(&hot.requests()));
        }
    }

    #[test]
    fn counts_are_exact_for_few_keys(keys in prop::collection::vec(any::<Vec<u8>>(), 0..40)) {
        let mut sketch = Sketch::new(HOT_KEYS);
        let mut exact: HashMap<&[u8], u32> = HashMap::new();
        for key in keys.iter().chain(&keys) {
            sketch.record(key, READ, 1);
            *exact.entry(key).or_default() += 1;
        }
        let found = sketch.take();
        prop_assert_eq!(found.len(), exact.len());
        for (key, requests) in exact {
            let found = found.iter().find(|hot| hot.key == Key::new(key));
            prop_assert_eq!(found.map(HotKey::requests), Some(requests));
        }
    }
}
