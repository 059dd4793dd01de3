//! Reads a snapshot while it arrives, and the payload of one key.
//!
//! ```text
//! header ─► (database | deadline | other data | type, key, value)* ─► end, checksum
//! ```
//!
//! The data of modules that belongs to no key is skipped, and noted in [`Extras`].

pub(crate) mod filter;

use crc::{Digest, Table};

use crate::cursor::RdbCursor;
use crate::format::{CHECKSUM, Encoding};
use crate::value::{PartSink, ValueReader, unsupported};
use crate::{
    ELEMENT_BYTES_MAX, INDIVISIBLE_BYTES_MAX, KeyHeader, RdbError, RdbFormat, SPLIT_BYTES,
    ValuePart, Visitor,
};

/// An incomplete element above this size is only read again when the input has grown by half. Each
/// attempt starts at its beginning, so one per piece of input could take quadratic time.
const RETRIED_BYTES_MAX: usize = 1 << 20;

/// A buffer above this size is freed after use.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The format and the checksum after a payload.
const FOOTER_BYTES: usize = 10;

#[derive(Clone, Copy, Debug)]
enum SnapshotStep {
    Header,
    /// A key, or other data.
    Entry,
    /// The value of a chosen key, with the number of its type.
    Choice {
        number: u8,
        destination: RdbFormat,
    },
    /// The rest of a value. Without a destination it is skipped.
    Value {
        reader: ValueReader,
        destination: Option<RdbFormat>,
    },
    Checksum,
    Over,
}

/// What a snapshot has beside its keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extras {
    /// The snapshot is the base of an append-only directory, whose other files have the later writes.
    pub is_aof_base: bool,
    /// A module has written data that belongs to no key.
    pub has_module_data: bool,
    /// A key has the type of a module.
    pub has_module_values: bool,
    /// The keys to which modules have attached data. That data is skipped, if the visitor permits that.
    pub keys_with_metadata: u64,
    /// A node of a cluster was receiving slots, whose keys may be incomplete or outdated.
    pub has_slot_import: bool,
    /// The first byte after the snapshot's end that is not 0.
    pub trailer: Option<u8>,
}

/// The state between two steps.
struct SnapshotParser {
    step: SnapshotStep,
    format: RdbFormat,
    key: KeyHeader,
    payload: Vec<u8>,
    window: Vec<u8>,
    stream_database: Option<u32>,
    extras: Extras,
}

/// Reads a snapshot in pieces of any size.
pub struct SnapshotReader {
    parser: SnapshotParser,
    /// The input that no step has used yet.
    unread: Vec<u8>,
    /// The length of `unread` at which the next step is tried.
    awaited: usize,
    digest: Digest<'static, u64, Table<16>>,
    position: u64,
}

impl Default for SnapshotReader {
    fn default() -> Self {
        let parser = SnapshotParser::new(SnapshotStep::Header, RdbFormat(0), KeyHeader::default());
        Self { parser, unread: Vec::new(), awaited: 0, digest: CHECKSUM.digest(), position: 0 }
    }
}

impl SnapshotReader {
    /// Reads more of the snapshot. `is_last`: no input follows. Bytes after its end are ignored.
    ///
    /// # Errors
    /// See [`RdbError`]. The visitor may have received damaged values before a wrong checksum is found.
    pub fn read(
        &mut self,
        bytes: &[u8],
        is_last: bool,
        visitor: &mut impl Visitor,
    ) -> Result<(), RdbError> {
        let trailer_of = |rest: &[u8]| rest.iter().copied().find(|byte| *byte != 0);
        if matches!(self.parser.step, SnapshotStep::Over) {
            self.parser.extras.trailer = self.parser.extras.trailer.or_else(|| trailer_of(bytes));
            return Ok(());
        }
        self.unread.extend_from_slice(bytes);
        if self.unread.len() < self.awaited && !is_last {
            return Ok(());
        }
        let start = RdbCursor { rest: &self.unread };
        let mut cursor = start;
        let read = self.parser.read(&mut cursor, visitor);
        self.digest.update(cursor.since(start));
        let used = cursor.since(start).len();
        self.position += used as u64;
        let checked = read.and_then(|()| Ok(u64::from_le_bytes(cursor.array()?)));
        match checked {
            Err(RdbError::Incomplete) if !is_last => self.keep_rest(used),
            Err(error) => Err(error),
            // A server with `rdbchecksum no` writes 0 instead of a checksum.
            Ok(checksum) if checksum == 0 || checksum == self.digest.clone().finalize() => {
                self.parser.step = SnapshotStep::Over;
                self.parser.extras.trailer = trailer_of(cursor.rest);
                self.position += size_of_val(&checksum) as u64;
                Ok(())
            }
            Ok(_) => Err(RdbError::Invalid("its checksum is wrong")),
        }
    }

    /// The number of bytes read. After an error, this is the position of the element that has caused it. At
    /// the end, it is the length of the snapshot.
    #[must_use]
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The database of the changes that follow the snapshot, until the first SELECT. Servers record it since Redis 4.
    #[must_use]
    pub fn stream_database(&self) -> Option<u32> {
        self.parser.stream_database
    }

    /// The format in the snapshot's header, once that is read.
    #[must_use]
    pub fn format(&self) -> RdbFormat {
        self.parser.format
    }

    /// The [`Extras`] of the input so far.
    #[must_use]
    pub fn extras(&self) -> Extras {
        self.parser.extras
    }

    fn keep_rest(&mut self, used: usize) -> Result<(), RdbError> {
        self.unread.drain(..used);
        let len = self.unread.len();
        if len > ELEMENT_BYTES_MAX {
            return Err(RdbError::TooLarge);
        }
        self.awaited = if len > RETRIED_BYTES_MAX { len + len / 2 } else { 0 };
        if used > KEPT_BYTES_MAX {
            self.unread.shrink_to_fit();
            self.parser.payload = Vec::new();
        }
        Ok(())
    }
}

/// Passes the reply to `DUMP` to a visitor, as the value of a key.
///
/// # Errors
/// See [`RdbError`].
pub fn read_payload(
    key: KeyHeader,
    payload: &[u8],
    visitor: &mut impl Visitor,
) -> Result<(), RdbError> {
    let (value, &[low, high, ref checksum @ ..]) =
        payload.split_last_chunk::<FOOTER_BYTES>().ok_or(RdbError::Incomplete)?;
    let covered = payload.get(..payload.len() - checksum.len()).unwrap_or_default();
    if CHECKSUM.checksum(covered) != u64::from_le_bytes(*checksum) {
        return Err(RdbError::Invalid("its checksum is wrong"));
    }
    let Some(destination) = visitor.destination(key.database, &key.name) else { return Ok(()) };
    let mut cursor = RdbCursor { rest: value };
    let step = SnapshotStep::Choice { number: cursor.byte()?, destination };
    let mut parser = SnapshotParser::new(step, RdbFormat(u16::from_le_bytes([low, high])), key);
    while !matches!(parser.step, SnapshotStep::Entry) {
        parser.take_step(&mut cursor, visitor)?;
    }
    cursor.rest.is_empty().then_some(()).ok_or(RdbError::Invalid("bytes follow its value"))
}

/// What TYPE answers for a [`module_type`]. The number has nine letters of six bits, and then a version of ten bits.
#[must_use]
pub fn type_name(module_type: u64) -> String {
    let letters = ('A'..='Z').chain('a'..='z').chain('0'..='9').chain(['-', '_']);
    let letter = |at: u64| letters.clone().nth(((module_type >> (58 - 6 * at)) & 63) as usize);
    (0..9).filter_map(letter).collect()
}

/// The number by which a module names the type of a payload. `None` if the payload is not a module's value.
#[must_use]
pub fn module_type(payload: &[u8]) -> Option<u64> {
    // 7 is the type number of a module's value.
    RdbCursor { rest: payload.strip_prefix(&[7])? }.length().ok()
}

impl SnapshotParser {
    fn new(step: SnapshotStep, format: RdbFormat, key: KeyHeader) -> Self {
        Self {
            step,
            format,
            key,
            payload: Vec::new(),
            window: Vec::new(),
            stream_database: None,
            extras: Extras::default(),
        }
    }

    /// Reads up to the checksum. After an error, the cursor is at the step that has failed.
    fn read(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        visitor: &mut impl Visitor,
    ) -> Result<(), RdbError> {
        while !matches!(self.step, SnapshotStep::Checksum) {
            match self.take_step(cursor, visitor) {
                Err(error @ (RdbError::Unsupported { .. } | RdbError::Indivisible { .. }))
                    if visitor.gives_up(&self.key, &error) =>
                {
                    let reader = match self.step {
                        SnapshotStep::Choice { number, .. } => {
                            ValueReader::new(self.format.encoding(number)?)
                        }
                        SnapshotStep::Value { reader, .. } => reader,
                        _ => return Err(error),
                    };
                    self.step = SnapshotStep::Value { reader, destination: None };
                }
                result => result?,
            }
        }
        Ok(())
    }

    fn take_step(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        visitor: &mut impl Visitor,
    ) -> Result<(), RdbError> {
        // Reads from a copy, so that a step that fails can be repeated when more input has arrived.
        let mut at = *cursor;
        self.step = match self.step {
            SnapshotStep::Header => {
                self.format = header(at.array()?)?;
                SnapshotStep::Entry
            }
            SnapshotStep::Entry => self.entry(&mut at, visitor)?,
            SnapshotStep::Choice { number, destination } => {
                self.choose(&mut at, number, destination, visitor)?
            }
            SnapshotStep::Value { mut reader, destination } => {
                let key = &self.key;
                let window = &mut self.window;
                let visit = &mut |part: ValuePart<'_>| visitor.visit(key, part);
                let mut sink = destination.map(|destination| PartSink {
                    key: &key.name,
                    destination,
                    window,
                    visit,
                });
                reader.read(&mut at, sink.as_mut())?;
                if reader.is_over() {
                    self.end_value(destination.map(|_| reader), visitor)
                } else {
                    SnapshotStep::Value { reader, destination }
                }
            }
            step @ (SnapshotStep::Checksum | SnapshotStep::Over) => step,
        };
        *cursor = at;
        Ok(())
    }

    fn entry(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        visitor: &mut impl Visitor,
    ) -> Result<SnapshotStep, RdbError> {
        match cursor.byte()? {
            243 if self.format.is_valkey() => {
                cursor.skip_slot_import()?;
                self.extras.has_slot_import = true;
            }
            243 if visitor.may_lose_metadata() => {
                cursor.skip_key_metadata()?;
                self.extras.keys_with_metadata += 1;
            }
            // The sizes of a slot of Redis Cluster.
            244 => cursor.skip_lengths(3)?,
            // A function library.
            245 => visitor.library(&cursor.string()?.text()?),
            247 => {
                cursor.skip_module_data()?;
                self.extras.has_module_data = true;
            }
            // The idle time and the frequency of the next key.
            248 => cursor.skip_lengths(1)?,
            249 => drop(cursor.byte()?),
            // A property of the server.
            250 => {
                let name = cursor.string()?;
                let value = cursor.string()?;
                self.extras.is_aof_base |= *name.text()? == *b"aof-base" && *value.text()? == *b"1";
                if *name.text()? == *b"repl-stream-db" {
                    self.stream_database = String::from_utf8_lossy(&value.text()?).parse().ok();
                }
            }
            // The size of a database.
            251 => cursor.skip_lengths(2)?,
            // The deadline of the next key. A negative one becomes 0, which is in the past, too.
            252 => self.key.deadline = Some(cursor.time()?.unwrap_or(0)),
            254 => {
                let database = u32::try_from(cursor.length()?);
                self.key.database = database.map_err(|_| RdbError::Invalid("a wrong database"))?;
            }
            255 => return Ok(SnapshotStep::Checksum),
            number => {
                let reader = ValueReader::new(self.format.encoding(number)?);
                let name = cursor.string()?.text()?;
                self.extras.has_module_values |= reader.encoding == Encoding::Module;
                let Some(destination) = visitor.destination(self.key.database, &name) else {
                    return Ok(SnapshotStep::Value { reader, destination: None });
                };
                self.key.name.clear();
                self.key.name.extend_from_slice(&name);
                return Ok(SnapshotStep::Choice { number, destination });
            }
        }
        Ok(SnapshotStep::Entry)
    }

    /// Passes a value on as a whole if that is possible. Otherwise its elements follow.
    fn choose(
        &mut self,
        cursor: &mut RdbCursor<'_>,
        number: u8,
        destination: RdbFormat,
        visitor: &mut impl Visitor,
    ) -> Result<SnapshotStep, RdbError> {
        let encoding = self.format.encoding(number)?;
        let mut reader = ValueReader::new(encoding);
        let in_elements = SnapshotStep::Value { reader, destination: Some(destination) };
        let is_known = destination.encoding(number) == Ok(encoding);
        match encoding.indivisible_type() {
            Some(feature) if !is_known => return Err(unsupported(&self.key.name, feature)),
            None if !is_known || encoding == Encoding::Text || visitor.needs_elements() => {
                return Ok(in_elements);
            }
            None if encoding.has_field_deadlines() && visitor.needs_field_deadlines() => {
                return Ok(in_elements);
            }
            _ => {}
        }
        // Finds the end of the value with a copy of the cursor. If the value turns out to be too
        // large for one payload, it is read again from its start, element by element.
        let mut end = *cursor;
        let is_divisible = encoding.indivisible_type().is_none();
        while !reader.is_over() {
            if is_divisible && reader.bytes > SPLIT_BYTES {
                return Ok(in_elements);
            }
            if reader.bytes > INDIVISIBLE_BYTES_MAX {
                return Err(RdbError::Indivisible { key: self.key.name.clone() });
            }
            reader.read(&mut end, None)?;
        }
        destination.write_payload(number, end.since(*cursor), &mut self.payload);
        visitor.visit(&self.key, ValuePart::Payload(&self.payload));
        *cursor = end;
        Ok(self.end_value(Some(reader), visitor))
    }

    fn end_value(
        &mut self,
        visited: Option<ValueReader>,
        visitor: &mut impl Visitor,
    ) -> SnapshotStep {
        if let Some(ValueReader { bytes, encoding, .. }) = visited {
            let has_field_deadlines = encoding.has_field_deadlines();
            visitor.visit(&self.key, ValuePart::End { bytes, has_field_deadlines });
        }
        self.key.deadline = None;
        SnapshotStep::Entry
    }
}

fn header(bytes: [u8; 9]) -> Result<RdbFormat, RdbError> {
    let digits = bytes.strip_prefix(b"REDIS").or_else(|| bytes.strip_prefix(b"VALKEY"));
    let version = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
    version.map(RdbFormat).ok_or(RdbError::Invalid("it has no header"))
}
