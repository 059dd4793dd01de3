//! Removes keys from the entries of a snapshot while they pass, and keeps their length.
//!
//! A replica learns the length of a snapshot before its content. So properties without a name, which servers ignore, take the
//! place of the removed keys.
//!
//! Bounds: one element of a value, as for a [`SnapshotReader`](super::SnapshotReader).

use super::{RETRIED_BYTES_MAX, SnapshotParser, SnapshotStep, header};
use crate::cursor::RdbCursor;
use crate::{ELEMENT_BYTES_MAX, KeyHeader, RdbError, RdbFormat, ValuePart, Visitor};

/// The opcodes that describe the next key: its idle time, its frequency and its deadline.
const BEFORE_KEY: [u8; 3] = [248, 249, 252];

/// A property without a name and a value. No key is shorter.
const SHORTEST_PADDING: [u8; 3] = [250, 0, 0];

/// The usual length of a property that replaces keys. Its length has 14 bits.
const PADDING_BYTES: usize = 16_000;

/// Removes keys from a snapshot while it passes, without changing its length.
pub struct SnapshotFilter {
    /// `None` after data that the parser cannot read. The rest passes unchanged.
    parser: Option<SnapshotParser>,
    unread: Vec<u8>,
    /// The length of `unread` at which the next step is tried.
    awaited: usize,
    /// The entries that describe the next key. They are held back until the key is kept or removed.
    held: Vec<u8>,
    is_removing: bool,
    /// The bytes that were removed and are not replaced yet.
    owed: usize,
}

/// Decides about a key, and lets the parser skip its value.
struct KeyChoice<F> {
    keeps: F,
    is_removed: bool,
}

impl<F: FnMut(u32, &[u8]) -> bool> Visitor for KeyChoice<F> {
    fn destination(&mut self, database: u32, name: &[u8]) -> Option<RdbFormat> {
        self.is_removed = !(self.keeps)(database, name);
        None
    }

    fn visit(&mut self, _: &KeyHeader, _: ValuePart<'_>) {}
}

impl SnapshotFilter {
    /// A filter for the entries that follow this header.
    #[must_use]
    pub fn after(first_bytes: &[u8]) -> Self {
        let format = first_bytes.try_into().ok().and_then(|bytes| header(bytes).ok());
        let parser = format
            .map(|format| SnapshotParser::new(SnapshotStep::Entry, format, KeyHeader::default()));
        Self {
            parser,
            unread: Vec::new(),
            awaited: 0,
            held: Vec::new(),
            is_removing: false,
            owed: 0,
        }
    }

    /// Takes more entries, and returns the next bytes of the result. `is_last`: the end of the snapshot follows.
    /// `keeps` gets the database and the name of each key.
    ///
    /// # Errors
    /// The value of a removed key is invalid.
    pub fn pass(
        &mut self,
        bytes: &[u8],
        is_last: bool,
        keeps: impl FnMut(u32, &[u8]) -> bool,
    ) -> Result<Vec<u8>, RdbError> {
        self.unread.extend_from_slice(bytes);
        let mut out = Vec::new();
        if self.unread.len() < self.awaited && !is_last {
            return Ok(out);
        }
        let mut unread = std::mem::take(&mut self.unread);
        let mut cursor = RdbCursor { rest: &unread };
        let end = self.take_steps(&mut cursor, keeps, &mut out);
        let rest = cursor.rest.len();
        if end == RdbError::Incomplete && !is_last && rest <= ELEMENT_BYTES_MAX {
            self.pad(&mut out, false);
            self.awaited = if rest > RETRIED_BYTES_MAX { rest + rest / 2 } else { 0 };
            unread.drain(..unread.len() - rest);
            self.unread = unread;
        } else if self.is_removing {
            return Err(end);
        } else {
            (self.parser, self.awaited) = (None, 0);
            self.keep(cursor.rest, &mut out);
        }
        Ok(out)
    }

    /// Reads as far as possible, and returns why it has stopped.
    fn take_steps(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        keeps: impl FnMut(u32, &[u8]) -> bool,
        out: &mut Vec<u8>,
    ) -> RdbError {
        let mut choice = KeyChoice { keeps, is_removed: false };
        while let Some(parser) =
            self.parser.as_mut().filter(|parser| !matches!(parser.step, SnapshotStep::Checksum))
        {
            let start = *cursor;
            let is_entry = matches!(parser.step, SnapshotStep::Entry);
            choice.is_removed = self.is_removing;
            if let Err(error) = parser.take_step(cursor, &mut choice) {
                return error;
            }
            self.is_removing = choice.is_removed && !matches!(parser.step, SnapshotStep::Entry);
            let read = cursor.since(start);
            if choice.is_removed {
                self.owed += std::mem::take(&mut self.held).len() + read.len();
            } else if is_entry && read.first().is_some_and(|opcode| BEFORE_KEY.contains(opcode)) {
                self.held.extend_from_slice(read);
            } else {
                self.keep(read, out);
            }
        }
        RdbError::Invalid("its entries have ended")
    }

    fn keep(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        self.pad(out, true);
        out.append(&mut self.held);
        out.extend_from_slice(bytes);
    }

    /// Writes padding for the removed bytes. Without `is_all`, only paddings of the usual length
    /// are written, and enough bytes stay owed for the shortest padding.
    fn pad(&mut self, out: &mut Vec<u8>, is_all: bool) {
        loop {
            let len = match self.owed {
                owed if owed >= PADDING_BYTES + SHORTEST_PADDING.len() => PADDING_BYTES,
                owed @ 1.. if is_all => owed,
                _ => return,
            };
            debug_assert!(
                len >= SHORTEST_PADDING.len(),
                "a removed key has at least a type, a name and a value of one byte each"
            );
            let end = out.len() + len;
            match len.checked_sub(SHORTEST_PADDING.len() + 1).map(usize::to_le_bytes) {
                // The opcode of a property, an empty name, and the length of the value in 14 bits.
                Some([low, high, ..]) => out.extend([250, 0, 0x40 | high, low]),
                None => out.extend(SHORTEST_PADDING),
            }
            out.resize(end, 0);
            self.owed -= len;
        }
    }
}
