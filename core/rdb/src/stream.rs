//! Reads streams: the nodes with their entries, and the state that follows them.
//!
//! | revision | since     | adds                                                          |
//! |----------|-----------|---------------------------------------------------------------|
//! | 1        | Redis 5.0 |                                                               |
//! | 2        | Redis 7.0 | the history of the stream, and the entries that a group has read |
//! | 3        | Redis 7.2 | the time at which a consumer was active                       |
//! | 4        | Redis 8.6 | idempotent producers                                          |
//! | 5        | Redis 8.8 | pending entries without a consumer (`XNACK`)                  |

use std::borrow::Cow;
use std::fmt;

use crate::cursor::{RdbCursor, write_length};
use crate::packed::{PackedReader, Packing};
use crate::{RdbError, RdbFormat, ValuePart};

/// The flags of an entry.
const IS_DELETED: i64 = 1;
const HAS_FIELDS_OF_NODE: i64 = 2;

/// The size of an id in a list of pending entries.
const ID_BYTES: u64 = 16;

/// The number of entries that a group has read, if it is unknown.
const UNKNOWN: u64 = u64::MAX;

/// The id of an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamId(u64, u64);

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.0, self.1)
    }
}

fn id(cursor: &mut RdbCursor<'_>) -> Result<StreamId, RdbError> {
    Ok(StreamId(cursor.length()?, cursor.length()?))
}

/// Passes the entries of a node to `sink`. Their ids are relative to `first_id`.
pub(crate) fn read_node(
    first_id: &[u8],
    listpack: &[u8],
    sink: &mut dyn FnMut(ValuePart<'_>),
) -> Result<(), RdbError> {
    let ([time, sequence], []) = first_id.as_chunks() else {
        return Err(RdbError::Invalid("a stream has an id of a wrong size"));
    };
    let time = u64::from_be_bytes(*time);
    let sequence = u64::from_be_bytes(*sequence);
    let mut node = PackedReader::new(Packing::Listpack, listpack)?;
    let _valid = node.number()?;
    let _deleted = node.number()?;
    let names = (0..node.number()?).map(|_| node.text()).collect::<Result<Vec<_>, _>>()?;
    let _end_of_names = node.number()?;
    let mut fields = Vec::new();
    while !node.is_over() {
        let flags = node.number()?;
        // The differences to the first id are stored as signed numbers, which wrap around.
        let time = time.wrapping_add_signed(node.number()?);
        let id = StreamId(time, sequence.wrapping_add_signed(node.number()?));
        fields.clear();
        if flags & HAS_FIELDS_OF_NODE == 0 {
            for _ in 0..node.number()? {
                fields.extend([node.text()?, node.text()?]);
            }
        } else {
            for name in &names {
                fields.extend([Cow::Borrowed(&**name), node.text()?]);
            }
        }
        let _elements = node.number()?;
        if flags & IS_DELETED == 0 {
            sink(ValuePart::Entry { id, fields: &fields });
        }
    }
    Ok(())
}

/// Converts the state after the entries to another revision, as a stream without entries.
pub(crate) struct StreamState {
    from: u8,
    to: u8,
    out: Vec<u8>,
    last_id: StreamId,
    history: (u64, StreamId),
    /// What the stream uses, and the new revision lacks.
    missing: Option<&'static str>,
}

impl StreamState {
    /// Reads the state of a stream with the revision `from`.
    pub(crate) fn read(cursor: &mut RdbCursor<'_>, from: u8, to: u8) -> Result<Self, RdbError> {
        let len = cursor.length()?;
        let last_id = id(cursor)?;
        let mut history = (len, StreamId::default());
        if from >= 2 {
            let _first_id = id(cursor)?;
            let deleted = id(cursor)?;
            history = (cursor.length()?, deleted);
        }
        // No nodes, no entries, and the last id 0-0.
        let mut state = Self { from, to, out: vec![0; 4], last_id, history, missing: None };
        if to >= 2 {
            // The first id and the highest deleted id, both 0-0.
            state.out.extend_from_slice(&[0; 4]);
            write_length(&mut state.out, history.0);
        }
        let groups = cursor.length()?;
        write_length(&mut state.out, groups);
        for _ in 0..groups {
            state.read_group(cursor)?;
        }
        if from >= 4 {
            state.read_producers(cursor)?;
        }
        Ok(state)
    }

    fn read_group(&mut self, cursor: &mut RdbCursor<'_>) -> Result<(), RdbError> {
        self.copy(cursor, true, |cursor| cursor.string().and_then(|_| id(cursor)))?;
        let entries_read = if self.from >= 2 { cursor.length()? } else { UNKNOWN };
        if self.to >= 2 {
            write_length(&mut self.out, entries_read);
        }
        let consumers = self.copy(cursor, true, |cursor| {
            for _ in 0..cursor.length()? {
                let _id_and_time = cursor.bytes(ID_BYTES + 8)?;
                let _deliveries = cursor.length()?;
            }
            cursor.length()
        })?;
        for _ in 0..consumers {
            self.copy(cursor, true, |cursor| cursor.string().and_then(|_| cursor.time()))?;
            if self.from >= 3 {
                self.copy(cursor, self.to >= 3, RdbCursor::time)?;
            }
            self.copy(cursor, true, skip_ids)?;
        }
        if self.from >= 5 && self.copy(cursor, self.to >= 5, skip_ids)? > 0 && self.to < 5 {
            self.missing = Some("pending entries that XNACK has released");
        }
        Ok(())
    }

    fn read_producers(&mut self, cursor: &mut RdbCursor<'_>) -> Result<(), RdbError> {
        let producers = self.copy(cursor, self.to >= 4, |cursor| {
            cursor.skip_lengths(2)?;
            let producers = cursor.length()?;
            for _ in 0..producers {
                cursor.string()?;
                for _ in 0..cursor.length()? {
                    cursor.string().and_then(|_| id(cursor))?;
                }
            }
            cursor.skip_lengths(2).map(|()| producers)
        })?;
        if producers > 0 && self.to < 4 {
            self.missing = Some("streams with idempotent producers");
        }
        Ok(())
    }

    /// Reads fields that are the same in all revisions that have them. If `is_kept`, their bytes
    /// are also appended to the converted state.
    fn copy<'a, T>(
        &mut self,
        cursor: &mut RdbCursor<'a>,
        is_kept: bool,
        read: impl FnOnce(&mut RdbCursor<'a>) -> Result<T, RdbError>,
    ) -> Result<T, RdbError> {
        let start = *cursor;
        let result = read(cursor)?;
        if is_kept {
            self.out.extend_from_slice(cursor.since(start));
        }
        Ok(result)
    }

    /// Passes the end of the stream to `sink`. Fails with the name of a feature that the destination lacks.
    pub(crate) fn finish(
        self,
        destination: RdbFormat,
        number: u8,
        sink: &mut dyn FnMut(ValuePart<'_>),
    ) -> Result<(), &'static str> {
        self.missing.map_or(Ok(()), Err)?;
        let mut groups = Vec::new();
        destination.write_payload(number, &self.out, &mut groups);
        let history = (self.to >= 2).then_some(self.history);
        sink(ValuePart::StreamEnd { groups: &groups, last_id: self.last_id, history });
        Ok(())
    }
}

/// Skips a list of ids, and returns their number.
fn skip_ids(cursor: &mut RdbCursor<'_>) -> Result<u64, RdbError> {
    let count = cursor.length()?;
    cursor.bytes(count.saturating_mul(ID_BYTES)).map(|_| count)
}
