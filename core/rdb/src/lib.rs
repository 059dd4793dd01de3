//! Reads the snapshots (RDB) and the `DUMP` payloads of Redis 2.8 to 8.8 and Valkey 7.2 to 9.1.
//!
//! A [`Visitor`] chooses keys, and receives each value in a form that its destination accepts: as one payload for
//! `RESTORE` if it is small and the destination has its encoding, otherwise element by element.
//!
//! | file          | content                                             |
//! |---------------|-----------------------------------------------------|
//! | `snapshot.rs` | the header, the keys and the checksum of a snapshot |
//! | `sync.rs`     | what precedes the keys in the reply to SYNC         |
//! | `value.rs`    | the encodings of values                             |
//! | `stream.rs`   | the entries and the groups of a stream              |
//! | `packed.rs`   | ziplists, listpacks and sets of integers            |
//! | `cursor.rs`   | lengths and strings; `lzf.rs` expands large ones    |
//! | `format.rs`   | which servers have which encodings                  |
//!
//! Pure. Bounds: the reader holds one element, or one value that cannot be split: that of a module, an array, or the groups
//! of a stream. Each has at most [`ELEMENT_BYTES_MAX`] bytes. No memory is allocated for lengths that are only announced.

mod cursor;
mod format;
mod lzf;
mod packed;
mod snapshot;
mod stream;
mod sync;
#[cfg(test)]
mod tests;
mod value;

use std::borrow::Cow;

use thiserror::Error;

pub use format::{Checksum, RdbFormat};
pub use snapshot::filter::SnapshotFilter;
pub use snapshot::{Extras, SnapshotReader, module_type, read_payload, type_name};
pub use stream::StreamId;
pub use sync::{SnapshotLimit, preamble_len};

/// The limit for an element.
pub const ELEMENT_BYTES_MAX: usize = 1 << 30;

/// The limit for a value that cannot be split. It is below [`ELEMENT_BYTES_MAX`], so that the error can name
/// the key. Larger values can be skipped.
pub const INDIVISIBLE_BYTES_MAX: u64 = 1000 << 20;

/// A value above this size is split into its elements. A server restores a smaller one in a few milliseconds.
pub const SPLIT_BYTES: u64 = 256 << 10;

/// Why a snapshot or a payload cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum RdbError {
    /// The input ends too early.
    #[error("it is incomplete")]
    Incomplete,
    /// The input is damaged.
    #[error("it is damaged: {0}")]
    Invalid(&'static str),
    /// The input has a type of a newer server, so the rest cannot be read.
    #[error("it has the unknown type {number} of format {format}")]
    UnknownType {
        /// The number of the type.
        number: u8,
        /// The format of the input.
        format: RdbFormat,
    },
    /// An element is larger than [`ELEMENT_BYTES_MAX`].
    #[error("it has an element of more than {ELEMENT_BYTES_MAX} bytes")]
    TooLarge,
    /// A value of a module or an array is larger than [`INDIVISIBLE_BYTES_MAX`].
    #[error("its value cannot be split, and has more than {} MB", INDIVISIBLE_BYTES_MAX >> 20)]
    Indivisible {
        /// The key.
        key: Vec<u8>,
    },
    /// The destination of a key cannot store its value.
    #[error("the target does not support {feature}")]
    Unsupported {
        /// The key.
        key: Vec<u8>,
        /// What its value needs.
        feature: &'static str,
    },
}

/// A key without its value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyHeader {
    /// The database of the key.
    pub database: u32,
    /// The name of the key.
    pub name: Vec<u8>,
    /// When the key expires, in milliseconds since 1970.
    pub deadline: Option<u64>,
}

/// A part of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValuePart<'a> {
    /// The whole value, for `RESTORE`.
    Payload(&'a [u8]),
    /// A piece of a string.
    Text {
        /// The bytes.
        bytes: &'a [u8],
        /// Their position in the string.
        offset: u64,
        /// The length of the whole string.
        len: u64,
    },
    /// The next element of a list.
    Item(&'a [u8]),
    /// A member of a set.
    Member(&'a [u8]),
    /// A member of a sorted set.
    Scored {
        /// The member.
        member: &'a [u8],
        /// Its score as text.
        score: &'a [u8],
    },
    /// A field of a hash.
    Field {
        /// The field.
        name: &'a [u8],
        /// Its value.
        value: &'a [u8],
        /// When the field expires, in milliseconds since 1970.
        deadline: Option<u64>,
    },
    /// A stream begins. Entries and [`Self::StreamEnd`] follow.
    StreamStart,
    /// The next entry of a stream.
    Entry {
        /// Its id.
        id: StreamId,
        /// Its fields, each followed by its value.
        fields: &'a [Cow<'a, [u8]>],
    },
    /// The end of a stream.
    StreamEnd {
        /// The stream without entries, for a `RESTORE` *before* the first entry is added. Commands could not create
        /// pending entries that were deleted from the stream.
        groups: &'a [u8],
        /// The highest id that the stream has ever had.
        last_id: StreamId,
        /// The number of entries that were ever added, and the highest deleted id, if the destination has these.
        history: Option<(u64, StreamId)>,
    },
    /// The end of the value.
    End {
        /// The approximate size of the value.
        bytes: u64,
        /// The value is a hash whose fields may expire.
        has_field_deadlines: bool,
    },
}

impl ValuePart<'_> {
    /// The length of its longest string. A server only accepts strings up to its `proto-max-bulk-len`.
    #[must_use]
    pub fn longest_string(&self) -> usize {
        match self {
            Self::Payload(bytes)
            | Self::Text { bytes, .. }
            | Self::Item(bytes)
            | Self::Member(bytes)
            | Self::Scored { member: bytes, .. }
            | Self::StreamEnd { groups: bytes, .. } => bytes.len(),
            Self::Field { name, value, .. } => name.len().max(value.len()),
            Self::Entry { fields, .. } => fields.iter().map(|field| field.len()).max().unwrap_or(0),
            Self::StreamStart | Self::End { .. } => 0,
        }
    }
}

/// Receives keys.
pub trait Visitor {
    /// The format of the server that receives this key. `None` skips it.
    fn destination(&mut self, database: u32, name: &[u8]) -> Option<RdbFormat>;

    /// Receives the next part of a key.
    fn visit(&mut self, key: &KeyHeader, part: ValuePart<'_>);

    /// Receives the code of a function library.
    fn library(&mut self, code: &[u8]) {
        let _ = code;
    }

    /// Whether the visitor skips a key of a snapshot that the destination cannot store, instead of failing.
    /// The visitor may already have received parts of the value.
    fn gives_up(&mut self, key: &KeyHeader, reason: &RdbError) -> bool {
        let _ = (key, reason);
        false
    }

    /// Whether the visitor takes the keys of a snapshot without the data that modules have attached to them.
    fn may_lose_metadata(&self) -> bool {
        false
    }

    /// Whether the visitor receives each value that can be split element by element, even if it is small.
    fn needs_elements(&self) -> bool {
        false
    }

    /// Whether the visitor receives hashes whose fields expire field by field, even if they are small.
    fn needs_field_deadlines(&self) -> bool {
        false
    }
}
