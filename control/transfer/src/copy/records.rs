//! The records in the spool. They never outlive their process, so their form may change.
//!
//! ```text
//! kind (1 byte) │ database (4) │ number (8) │ length of the key (4) │ length of the request (4) │ key │ request
//! ```

use crate::error::{TransferError, failed};

const PIECE: u8 = 0;
const CHANGE: u8 = 1;
const SNAPSHOT_END: u8 = 2;
const MARKER: u8 = 3;
const TICK: u8 = 4;
const TRANSACTION: u8 = 5;

/// The flags in the kind of the last piece of a value.
const IS_LAST: u8 = 0x80;
const HAS_DEADLINE: u8 = 0x40;
const IS_LARGE: u8 = 0x20;
const HAS_FIELD_DEADLINES: u8 = 0x10;

/// One record in the spool, on its way from the feed to the targets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CopyRecord<'a> {
    Value(ValuePiece<'a>),
    SnapshotEnd,
    /// A request that the source has replicated.
    Change {
        database: u32,
        request: &'a [u8],
    },
    Marker(u64),
    Tick(u64),
    /// The beginning or the end of a transaction.
    Transaction {
        is_open: bool,
    },
}

/// A request that writes a value or a part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValuePiece<'a> {
    pub(crate) database: u32,
    pub(crate) key: &'a [u8],
    /// The encoded request. It is empty if the earlier pieces contain the whole value.
    pub(crate) request: &'a [u8],
    /// The length of the string that the request creates. Always 0 in the last piece.
    pub(crate) allocates: u64,
    /// What is known of the whole value. Only the last piece has it.
    pub(crate) end: Option<ValueEnd>,
}

/// What is known of a whole value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValueEnd {
    pub(crate) deadline: Option<u64>,
    /// Whether the value is so large that reading it again would block the source.
    pub(crate) is_large: bool,
    pub(crate) has_field_deadlines: bool,
}

impl<'a> CopyRecord<'a> {
    /// Appends the record. Its key and its request have less than 4 GB each.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        let (kind, database, number, key, request): (_, _, _, &[u8], &[u8]) = match *self {
            Self::Value(ValuePiece { database, key, request, allocates, end }) => {
                let flags = end.map_or(0, |end| {
                    IS_LAST
                        | (u8::from(end.deadline.is_some()) * HAS_DEADLINE)
                        | (u8::from(end.is_large) * IS_LARGE)
                        | (u8::from(end.has_field_deadlines) * HAS_FIELD_DEADLINES)
                });
                // One field serves both: only the last piece has a deadline, and it allocates
                // nothing.
                let number = end.and_then(|end| end.deadline).unwrap_or(allocates);
                (PIECE | flags, database, number, key, request)
            }
            Self::Change { database, request } => (CHANGE, database, 0, b"", request),
            Self::SnapshotEnd => (SNAPSHOT_END, 0, 0, b"", b""),
            Self::Marker(number) => (MARKER, 0, number, b"", b""),
            Self::Tick(number) => (TICK, 0, number, b"", b""),
            Self::Transaction { is_open } => (TRANSACTION, 0, is_open.into(), b"", b""),
        };
        out.push(kind);
        out.extend_from_slice(&database.to_le_bytes());
        out.extend_from_slice(&number.to_le_bytes());
        for bytes in [key, request] {
            out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
        }
        out.extend_from_slice(key);
        out.extend_from_slice(request);
    }

    /// The first record, and its length.
    pub(crate) fn decode(bytes: &'a [u8]) -> Result<(Self, usize), TransferError> {
        Self::parse(bytes).ok_or_else(|| failed("the spool of the copy is damaged".to_owned()))
    }

    fn parse(bytes: &'a [u8]) -> Option<(Self, usize)> {
        let (&kind, rest) = bytes.split_first()?;
        let (database, rest) = rest.split_first_chunk()?;
        let (number, rest) = rest.split_first_chunk()?;
        let (key_len, rest) = rest.split_first_chunk()?;
        let (request_len, rest) = rest.split_first_chunk()?;
        let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_len) as usize)?;
        let (request, rest) = rest.split_at_checked(u32::from_le_bytes(*request_len) as usize)?;
        let database = u32::from_le_bytes(*database);
        let number = u64::from_le_bytes(*number);
        // The upper four bits are the flags.
        let record = match kind & 0x0f {
            PIECE => {
                let end = (kind & IS_LAST != 0).then_some(ValueEnd {
                    deadline: (kind & HAS_DEADLINE != 0).then_some(number),
                    is_large: kind & IS_LARGE != 0,
                    has_field_deadlines: kind & HAS_FIELD_DEADLINES != 0,
                });
                let allocates = if end.is_none() { number } else { 0 };
                Self::Value(ValuePiece { database, key, request, allocates, end })
            }
            CHANGE => Self::Change { database, request },
            SNAPSHOT_END => Self::SnapshotEnd,
            MARKER => Self::Marker(number),
            TICK => Self::Tick(number),
            TRANSACTION => Self::Transaction { is_open: number > 0 },
            _ => return None,
        };
        Some((record, bytes.len() - rest.len()))
    }
}
