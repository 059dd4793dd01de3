//! Tests reading the snapshots of servers.
//!
//! Properties:
//! * no input causes a panic or an allocation that only a length has announced;
//! * the result does not depend on how the input is split;
//! * a payload that the reader produces can be read again;
//! * a filter keeps the length of the entries.
#![no_main]

use std::hash::{DefaultHasher, Hash, Hasher};

use libfuzzer_sys::fuzz_target;
use rdb::{
    KeyHeader, RdbError, RdbFormat, SnapshotFilter, SnapshotReader, ValuePart, Visitor,
    read_payload,
};

/// Hashes the keys with a name of an odd length.
struct Hashed {
    destination: RdbFormat,
    hasher: DefaultHasher,
    checks_payloads: bool,
}

impl Visitor for Hashed {
    fn destination(&mut self, _: u32, name: &[u8]) -> Option<RdbFormat> {
        (name.len() % 2 == 1).then_some(self.destination)
    }

    fn visit(&mut self, key: &KeyHeader, part: ValuePart<'_>) {
        (&key.name, key.database, key.deadline, size_of_part(part)).hash(&mut self.hasher);
        if let ValuePart::Payload(payload) | ValuePart::StreamEnd { groups: payload, .. } = part
            && self.checks_payloads
        {
            let mut again = Self { hasher: DefaultHasher::new(), checks_payloads: false, ..*self };
            assert_eq!(read_payload(key.clone(), payload, &mut again), Ok(()));
        }
    }
}

fn size_of_part(part: ValuePart<'_>) -> usize {
    match part {
        ValuePart::Payload(bytes)
        | ValuePart::Text { bytes, .. }
        | ValuePart::Item(bytes)
        | ValuePart::Member(bytes)
        | ValuePart::Scored { member: bytes, .. }
        | ValuePart::Field { value: bytes, .. }
        | ValuePart::StreamEnd { groups: bytes, .. } => bytes.len(),
        ValuePart::Entry { fields, .. } => fields.len(),
        ValuePart::StreamStart | ValuePart::End { .. } => 0,
    }
}

fn read(input: &[u8], piece: usize, destination: RdbFormat) -> (Result<(), RdbError>, u64) {
    let mut hashed = Hashed { destination, hasher: DefaultHasher::new(), checks_payloads: true };
    let mut reader = SnapshotReader::default();
    let read = input.chunks(piece).try_for_each(|piece| reader.read(piece, false, &mut hashed));
    (read.and_then(|()| reader.read(b"", true, &mut hashed)), hashed.hasher.finish())
}

fuzz_target!(|input: &[u8]| {
    assert!(rdb::SnapshotLimit::read(input).0 <= input.len());
    assert!(!rdb::preamble_len(input).is_ok_and(|len| len >= input.len()));
    let Some((&[server, piece], snapshot)) = input.split_first_chunk() else {
        return;
    };
    let destination = match u32::from(server % 10) {
        9 => RdbFormat::of_valkey((9, 0)),
        major => RdbFormat::of_redis((major, 8)),
    };
    let whole = read(snapshot, usize::MAX, destination);
    assert_eq!(read(snapshot, usize::from(piece) + 16, destination), whole);
    let (header, entries) = snapshot.split_at(snapshot.len().min(9));
    let mut filter = SnapshotFilter::after(header);
    let pieces = entries.chunks(usize::from(piece) + 1).chain([&[][..]]);
    let passed = pieces.map(|it| filter.pass(it, it.is_empty(), |_, name| name.len() % 2 == 1));
    if let Ok(passed) = passed.collect::<Result<Vec<_>, _>>() {
        assert_eq!(passed.concat().len(), entries.len());
    }
});
