//! Reads one value in steps, so that a large one is never in memory.
//!
//! A step reads an element or a node of elements. It passes them on only after it has read all their bytes, so it can be
//! repeated when more input has arrived.

use crate::cursor::{RdbCursor, RdbString, StringStart};
use crate::format::Encoding;
use crate::packed::{PackedReader, Packing};
use crate::stream::{self, StreamState};
use crate::{RdbError, RdbFormat, ValuePart, lzf};

/// The size of the pieces of a string.
const PIECE_BYTES: usize = 256 << 10;

/// The input for one piece of a compressed string.
const COMPRESSED_PIECE_BYTES: u64 = 32 << 10;

/// What an element adds to the size of its value, beyond its bytes.
const ELEMENT_OVERHEAD_BYTES: u64 = 32;

/// A node of a quicklist that is one large element.
const PLAIN_NODE: u64 = 1;

/// Receives the parts of a value.
pub(crate) struct PartSink<'s> {
    pub(crate) key: &'s [u8],
    pub(crate) destination: RdbFormat,
    /// The end of the compressed string that is being expanded.
    pub(crate) window: &'s mut Vec<u8>,
    pub(crate) visit: &'s mut dyn FnMut(ValuePart<'_>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueStep {
    Start,
    /// This many elements or nodes follow.
    Elements(u64),
    /// The tagged values of a module follow, up to the tag for their end.
    ModuleValues,
    /// This many elements of an array follow.
    ArrayElements(u64),
    /// The rest of a string of this length follows.
    Text(u64),
    /// The rest of a compressed string follows, in `stored_left` bytes.
    Compressed {
        len: u64,
        stored_left: u64,
    },
    Over,
}

/// Reads one value in steps, so that a large one is never in memory as a whole.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValueReader {
    pub(crate) encoding: Encoding,
    step: ValueStep,
    /// The earliest deadline of a field.
    earliest: u64,
    /// The approximate size of what was read.
    pub(crate) bytes: u64,
}

impl ValueReader {
    pub(crate) fn new(encoding: Encoding) -> Self {
        Self { encoding, step: ValueStep::Start, earliest: 0, bytes: 0 }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.step == ValueStep::Over
    }

    /// Takes the next step. Without a sink, nothing is decoded. After an error, the reader and the cursor are unchanged.
    pub(crate) fn read(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        sink: Option<&mut PartSink<'_>>,
    ) -> Result<(), RdbError> {
        let mut next = *self;
        let mut at = *cursor;
        next.step = match self.step {
            ValueStep::Start => next.start(&mut at, sink)?,
            ValueStep::Elements(0) => next.end(&mut at, sink).map(|()| ValueStep::Over)?,
            ValueStep::Elements(left) => {
                next.bytes += ELEMENT_OVERHEAD_BYTES;
                next.element(&mut at, sink).map(|()| ValueStep::Elements(left - 1))?
            }
            ValueStep::ModuleValues => {
                let is_last = at.skip_tagged_value()?;
                next.bytes += at.since(*cursor).len() as u64;
                if is_last { ValueStep::Over } else { self.step }
            }
            ValueStep::ArrayElements(0) | ValueStep::Over => ValueStep::Over,
            ValueStep::ArrayElements(left) => {
                skip_array_element(&mut at)?;
                next.bytes += at.since(*cursor).len() as u64;
                ValueStep::ArrayElements(left - 1)
            }
            ValueStep::Text(len) => {
                let bytes = at.bytes((len - self.bytes).min(PIECE_BYTES as u64))?;
                next.bytes += bytes.len() as u64;
                if let Some(sink) = sink {
                    (sink.visit)(ValuePart::Text { bytes, offset: self.bytes, len });
                }
                if next.bytes == len { ValueStep::Over } else { self.step }
            }
            ValueStep::Compressed { len, stored_left } => {
                next.expand(&mut at, len, stored_left, sink.ok_or(lzf::DAMAGED)?)?
            }
        };
        (*self, *cursor) = (next, at);
        Ok(())
    }

    fn start(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        sink: Option<&mut PartSink<'_>>,
    ) -> Result<ValueStep, RdbError> {
        match self.encoding {
            Encoding::Text => self.start_text(cursor, sink),
            Encoding::Module => {
                let _module_type = cursor.length()?;
                Ok(ValueStep::ModuleValues)
            }
            Encoding::Array => {
                let count = cursor.length()?;
                if cursor.length()? == 1 {
                    let _insertion_index = cursor.length()?;
                }
                Ok(ValueStep::ArrayElements(count))
            }
            encoding => {
                if matches!(
                    encoding,
                    Encoding::RedisHashWithDeadlines | Encoding::ListpackHashWithDeadlines
                ) {
                    self.earliest = cursor.time()?.unwrap_or(0);
                }
                let count = if packing(encoding).is_some() { 1 } else { cursor.length()? };
                if let (Encoding::Stream(_), Some(sink)) = (encoding, sink) {
                    // Only a check: fails at once if the destination has no streams.
                    stream_type(sink, 1)?;
                    (sink.visit)(ValuePart::StreamStart);
                }
                Ok(ValueStep::Elements(count))
            }
        }
    }

    fn start_text(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        sink: Option<&mut PartSink<'_>>,
    ) -> Result<ValueStep, RdbError> {
        let start = *cursor;
        match (cursor.string_start()?, sink) {
            // Without a sink, a compressed string is skipped like a plain one of its stored length.
            (StringStart::Plain(len), _)
            | (StringStart::Compressed { stored_len: len, .. }, None) => Ok(ValueStep::Text(len)),
            (StringStart::Compressed { stored_len, len }, Some(sink))
                if len > PIECE_BYTES as u64 =>
            {
                sink.window.clear();
                Ok(ValueStep::Compressed { len, stored_left: stored_len })
            }
            (_, sink) => {
                *cursor = start;
                let bytes = &*self.string(cursor)?.text()?;
                if let Some(sink) = sink {
                    (sink.visit)(ValuePart::Text { bytes, offset: 0, len: bytes.len() as u64 });
                }
                Ok(ValueStep::Over)
            }
        }
    }

    fn expand(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        len: u64,
        stored_left: u64,
        sink: &mut PartSink<'_>,
    ) -> Result<ValueStep, RdbError> {
        // `{ *cursor }` is a copy: the cursor itself only advances by the bytes that are used.
        let start = RdbCursor { rest: { *cursor }.bytes(stored_left.min(COMPRESSED_PIECE_BYTES))? };
        let mut input = start;
        let offset = self.bytes;
        let bytes = lzf::expand(&mut input, PIECE_BYTES, sink.window)?;
        let used = input.since(start).len() as u64;
        cursor.bytes(used)?;
        self.bytes += bytes.len() as u64;
        let next = match stored_left - used {
            0 if self.bytes == len => ValueStep::Over,
            stored_left @ 1.. if self.bytes < len => ValueStep::Compressed { len, stored_left },
            _ => return Err(lzf::DAMAGED),
        };
        (sink.visit)(ValuePart::Text { bytes, offset, len });
        Ok(next)
    }

    fn element(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        sink: Option<&mut PartSink<'_>>,
    ) -> Result<(), RdbError> {
        let encoding = self.encoding;
        // The number before the element: the kind of a quicklist node, or the deadline of a field.
        let prefix = match encoding {
            Encoding::Quicklist | Encoding::RedisHashWithDeadlines => cursor.length()?,
            _ => 0,
        };
        let first = self.string(cursor)?;
        let mut second = RdbString::Plain(b"");
        let mut score = None;
        let mut deadline = None;
        match encoding {
            Encoding::SortedSet => score = Some(f64::from_le_bytes(cursor.array()?)),
            Encoding::OldSortedSet => second = RdbString::Plain(text_score(cursor)?),
            Encoding::Hash | Encoding::Stream(_) => second = self.string(cursor)?,
            Encoding::RedisHashWithDeadlines => {
                second = self.string(cursor)?;
                // 0 means no deadline. Otherwise it is the distance from the earliest one, plus 1.
                deadline = prefix.checked_sub(1).map(|later| self.earliest.saturating_add(later));
            }
            Encoding::ValkeyHashWithDeadlines => {
                (second, deadline) = (self.string(cursor)?, cursor.time()?);
            }
            _ => {}
        }
        let Some(visit) = sink.map(|sink| &mut sink.visit) else { return Ok(()) };
        let first = first.text()?;
        let second = second.text()?;
        match encoding {
            Encoding::List => visit(ValuePart::Item(&first)),
            Encoding::Quicklist if prefix == PLAIN_NODE => visit(ValuePart::Item(&first)),
            Encoding::Set => visit(ValuePart::Member(&first)),
            Encoding::SortedSet | Encoding::OldSortedSet => {
                // `{:?}` gives the shortest text that is parsed to the same number.
                let exact = score.map(|score| format!("{score:?}"));
                let score = exact.as_ref().map_or(&*second, String::as_bytes);
                visit(ValuePart::Scored { member: &first, score });
            }
            Encoding::Hash
            | Encoding::RedisHashWithDeadlines
            | Encoding::ValkeyHashWithDeadlines => {
                visit(ValuePart::Field { name: &first, value: &second, deadline });
            }
            Encoding::Stream(_) => stream::read_node(&first, &second, visit)?,
            Encoding::OldQuicklist => unpack(encoding, Packing::Ziplist, &first, visit)?,
            _ => unpack(encoding, packing(encoding).unwrap_or(Packing::Listpack), &first, visit)?,
        }
        Ok(())
    }

    fn end(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        sink: Option<&mut PartSink<'_>>,
    ) -> Result<(), RdbError> {
        let Encoding::Stream(revision) = self.encoding else { return Ok(()) };
        let start = *cursor;
        match sink {
            None => drop(StreamState::read(cursor, revision, revision)?),
            Some(sink) => {
                // Revision 1 has no history, so a server would derive it from the entries. But the
                // stream is restored empty, and gets its entries later. So at least revision 2 is
                // written, if the destination has it.
                let (type_number, new_revision) = stream_type(sink, revision.max(2))?;
                let state = StreamState::read(cursor, revision, new_revision)?;
                let finished = state.finish(sink.destination, type_number, sink.visit);
                finished.map_err(|feature| unsupported(sink.key, feature))?;
            }
        }
        self.bytes += cursor.since(start).len() as u64;
        Ok(())
    }

    fn string<'a>(&mut self, cursor: &mut RdbCursor<'a>) -> Result<RdbString<'a>, RdbError> {
        cursor.string().inspect(|string| self.bytes += string.len() as u64)
    }
}

pub(crate) fn unsupported(key: &[u8], feature: &'static str) -> RdbError {
    RdbError::Unsupported { key: key.to_vec(), feature }
}

fn stream_type(sink: &PartSink<'_>, revision_max: u8) -> Result<(u8, u8), RdbError> {
    sink.destination.stream_type(revision_max).ok_or_else(|| unsupported(sink.key, "streams"))
}

/// The form of a value that is one packed string.
fn packing(encoding: Encoding) -> Option<Packing> {
    match encoding {
        Encoding::ZiplistList | Encoding::ZiplistSortedSet | Encoding::ZiplistHash => {
            Some(Packing::Ziplist)
        }
        Encoding::ListpackSet
        | Encoding::ListpackSortedSet
        | Encoding::ListpackHash
        | Encoding::ListpackHashWithDeadlines => Some(Packing::Listpack),
        Encoding::IntegerSet => Some(Packing::Integers),
        _ => None,
    }
}

fn unpack(
    encoding: Encoding,
    packing: Packing,
    bytes: &[u8],
    visit: &mut dyn FnMut(ValuePart<'_>),
) -> Result<(), RdbError> {
    let mut packed = PackedReader::new(packing, bytes)?;
    while !packed.is_over() {
        let first = packed.text()?;
        match encoding {
            Encoding::IntegerSet | Encoding::ListpackSet => visit(ValuePart::Member(&first)),
            Encoding::ZiplistSortedSet | Encoding::ListpackSortedSet => {
                visit(ValuePart::Scored { member: &first, score: &packed.text()? });
            }
            Encoding::ZiplistHash | Encoding::ListpackHash => {
                visit(ValuePart::Field { name: &first, value: &packed.text()?, deadline: None });
            }
            Encoding::ListpackHashWithDeadlines => {
                let value = packed.text()?;
                let deadline = u64::try_from(packed.number()?).ok().filter(|time| *time > 0);
                visit(ValuePart::Field { name: &first, value: &value, deadline });
            }
            _ => visit(ValuePart::Item(&first)),
        }
    }
    Ok(())
}

/// Reads a score that is stored as text after a length of one byte. The three highest lengths stand
/// for NaN and the infinities.
fn text_score<'a>(cursor: &mut RdbCursor<'a>) -> Result<&'a [u8], RdbError> {
    match cursor.byte()? {
        253 => Err(RdbError::Invalid("a score is not a number")),
        254 => Ok(b"inf"),
        255 => Ok(b"-inf"),
        len => cursor.bytes(len.into()),
    }
}

fn skip_array_element(cursor: &mut RdbCursor<'_>) -> Result<(), RdbError> {
    let _index = cursor.length()?;
    match cursor.length()? {
        0 | 3 => cursor.string().map(drop),
        1 | 2 => cursor.bytes(8).map(drop),
        _ => Err(RdbError::Invalid("an element of an array has an unknown tag")),
    }
}
