//! The versions of the format, and the encodings that each one has.

use std::fmt;

use crc::{CRC_64_REDIS, CRC_64_XZ, Crc, Digest, Table};

use crate::RdbError;

/// The checksum of snapshots and payloads.
pub(crate) static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

static FILE_CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_XZ);

/// The checksum of a whole file: CRC-64/XZ. The CRC of Redis cannot be used: a snapshot ends with
/// that CRC of its content, and the same CRC over both is always 0.
#[derive(Clone)]
pub struct Checksum(Digest<'static, u64, Table<16>>);

impl Default for Checksum {
    fn default() -> Self {
        Self(FILE_CHECKSUM.digest())
    }
}

impl Checksum {
    /// Adds bytes.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// The checksum of the bytes so far.
    #[must_use]
    pub fn value(&self) -> u64 {
        self.0.clone().finalize()
    }
}

/// The first format of Valkey alone. It continues format 11, so types above 21 differ from those of Redis.
const VALKEY: u16 = 80;

/// The first version of Redis with each format.
const REDIS_FORMATS: [((u32, u32), u16); 8] = [
    ((8, 8), 14),
    ((8, 6), 13),
    ((7, 4), 12),
    ((7, 2), 11),
    ((7, 0), 10),
    ((5, 0), 9),
    ((4, 0), 8),
    ((3, 2), 7),
];

/// A version of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RdbFormat(pub(crate) u16);

/// How a value is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Text,
    List,
    Set,
    /// With scores as text.
    OldSortedSet,
    SortedSet,
    Hash,
    /// Each field has its deadline, relative to the earliest one.
    RedisHashWithDeadlines,
    /// Each field has its deadline.
    ValkeyHashWithDeadlines,
    ZiplistList,
    ZiplistSortedSet,
    ZiplistHash,
    IntegerSet,
    ListpackSet,
    ListpackSortedSet,
    ListpackHash,
    ListpackHashWithDeadlines,
    /// A list of ziplists.
    OldQuicklist,
    /// A list of listpacks and large elements.
    Quicklist,
    /// Each revision, from 1 to 5, adds fields.
    Stream(u8),
    Module,
    Array,
}

impl RdbFormat {
    /// The newest known format that a version of Redis reads.
    #[must_use]
    pub fn of_redis(version: (u32, u32)) -> Self {
        let found = REDIS_FORMATS.into_iter().find(|(since, _)| version >= *since);
        Self(found.map_or(6, |(_, format)| format))
    }

    /// The newest known format that a version of Valkey reads.
    #[must_use]
    pub fn of_valkey(version: (u32, u32)) -> Self {
        Self(if version >= (9, 0) { VALKEY } else { 11 })
    }

    pub(crate) fn is_valkey(self) -> bool {
        self.0 >= VALKEY
    }

    /// The encoding with this number.
    pub(crate) fn encoding(self, number: u8) -> Result<Encoding, RdbError> {
        let is_valkey = self.is_valkey();
        let (encoding, since) = match number {
            0 => (Encoding::Text, 1),
            1 => (Encoding::List, 1),
            2 => (Encoding::Set, 1),
            3 => (Encoding::OldSortedSet, 1),
            4 => (Encoding::Hash, 1),
            5 => (Encoding::SortedSet, 8),
            7 => (Encoding::Module, 8),
            10 => (Encoding::ZiplistList, 2),
            11 => (Encoding::IntegerSet, 2),
            12 => (Encoding::ZiplistSortedSet, 2),
            13 => (Encoding::ZiplistHash, 4),
            14 => (Encoding::OldQuicklist, 7),
            15 => (Encoding::Stream(1), 9),
            16 => (Encoding::ListpackHash, 10),
            17 => (Encoding::ListpackSortedSet, 10),
            18 => (Encoding::Quicklist, 10),
            19 => (Encoding::Stream(2), 10),
            20 => (Encoding::ListpackSet, 11),
            21 => (Encoding::Stream(3), 11),
            22 => (Encoding::ValkeyHashWithDeadlines, VALKEY),
            24 if !is_valkey => (Encoding::RedisHashWithDeadlines, 12),
            25 if !is_valkey => (Encoding::ListpackHashWithDeadlines, 12),
            26 if !is_valkey => (Encoding::Stream(4), 13),
            27 if !is_valkey => (Encoding::Stream(5), 14),
            28 if !is_valkey => (Encoding::Array, 14),
            _ => return Err(RdbError::UnknownType { number, format: self }),
        };
        (self.0 >= since).then_some(encoding).ok_or(RdbError::UnknownType { number, format: self })
    }

    /// The number and the revision of this format's newest encoding of streams, up to a revision.
    pub(crate) fn stream_type(self, revision_max: u8) -> Option<(u8, u8)> {
        // The type numbers of streams, the newest revision first.
        [27, 26, 21, 19, 15].into_iter().find_map(|number| match self.encoding(number) {
            Ok(Encoding::Stream(revision)) if revision <= revision_max => Some((number, revision)),
            _ => None,
        })
    }

    /// Replaces the content of `payload` with a value as `RESTORE` expects it.
    pub(crate) fn write_payload(self, number: u8, value: &[u8], payload: &mut Vec<u8>) {
        payload.clear();
        payload.push(number);
        payload.extend_from_slice(value);
        payload.extend_from_slice(&self.0.to_le_bytes());
        let checksum = CHECKSUM.checksum(payload);
        payload.extend_from_slice(&checksum.to_le_bytes());
    }
}

impl fmt::Display for RdbFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Encoding {
    pub(crate) fn has_field_deadlines(self) -> bool {
        matches!(
            self,
            Self::RedisHashWithDeadlines
                | Self::ValkeyHashWithDeadlines
                | Self::ListpackHashWithDeadlines
        )
    }

    /// The name of a type that can only be restored as a whole.
    pub(crate) fn indivisible_type(self) -> Option<&'static str> {
        match self {
            Self::Module => Some("the values of modules"),
            Self::Array => Some("arrays"),
            _ => None,
        }
    }
}
