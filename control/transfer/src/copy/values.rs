//! Converts the values of a snapshot to the requests that write them.
//!
//! Bounds: a request has [`ELEMENTS_MAX`] elements or about [`REQUEST_BYTES`] bytes, so that it blocks the target briefly.

use std::mem::take;

use rdb::{KeyHeader, RdbError, RdbFormat, SPLIT_BYTES, ValuePart, Visitor};
use resp::encode;

use super::Route;
use super::records::{CopyRecord, ValueEnd, ValuePiece};
use crate::error::{TransferError, key_text, unfit};
use crate::key_transfer::KeyTransfer;

const ELEMENTS_MAX: usize = 1000;
const REQUEST_BYTES: usize = 64 << 10;

const ZEROS: &[u8] = &[0; 1024];

/// Records in the order in which they are applied.
#[derive(Debug, Default)]
pub(crate) struct Converted {
    /// The record with the consumer groups of the stream that was open before. It belongs before
    /// the entries, which are in the spool already.
    pub(crate) groups: Option<Vec<u8>>,
    pub(crate) records: Vec<u8>,
    /// The entries of an unfinished stream begin at this position. The record with its consumer
    /// groups belongs there, but a snapshot has the groups after the entries.
    pub(crate) open_stream: Option<usize>,
}

/// Converts the values of a snapshot to the requests that write them on a target.
pub(crate) struct ValueWriter {
    route: Route,
    converted: Converted,
    /// The last request. It becomes a record when it is known whether the value ends with it.
    request: Vec<u8>,
    /// For the request that is collecting elements: its command, its encoded arguments, and their number.
    command: &'static [u8],
    elements: Vec<u8>,
    count: usize,
    /// The fields among these elements that expire.
    deadlines: Vec<(Vec<u8>, u64)>,
    /// Whether the values are for a load. Then each deadline of a field gets its own request, and the
    /// metadata of keys is left out, about which the load has warned.
    pub(crate) is_for_load: bool,
}

impl ValueWriter {
    pub(crate) fn new(route: Route) -> Self {
        Self {
            route,
            converted: Default::default(),
            request: Default::default(),
            command: b"",
            elements: Default::default(),
            count: 0,
            deadlines: Default::default(),
            is_for_load: false,
        }
    }

    /// The records since the last call.
    pub(crate) fn take(&mut self) -> Converted {
        take(&mut self.converted)
    }

    fn write(&mut self, key: &KeyHeader, request: &[&[u8]]) {
        self.finish_request(key, None);
        encode::request(&mut self.request, request);
    }

    fn finish_request(&mut self, key: &KeyHeader, end: Option<ValueEnd>) {
        if !self.request.is_empty() || end.is_some() {
            CopyRecord::Value(piece(key, &self.request, end)).encode(&mut self.converted.records);
            self.request.clear();
            self.request.shrink_to(8 * REQUEST_BYTES);
        }
    }

    /// A string that grows gets up to twice the memory that it needs. So a large one is created with its final length.
    fn write_text(&mut self, key: &KeyHeader, bytes: &[u8], offset: u64, len: u64) {
        if bytes.len() as u64 == len {
            return self.write(key, &[b"SET", &key.name, bytes]);
        }
        if offset == 0 {
            let mut request = Vec::new();
            let last = len.saturating_sub(1).to_string();
            encode::request(&mut request, &[b"SETRANGE", &key.name, last.as_bytes(), b"\0"]);
            let first = ValuePiece { allocates: len, ..piece(key, &request, None) };
            CopyRecord::Value(first).encode(&mut self.converted.records);
        }
        // SETRANGE has filled the string with zeros, so a piece of only zeros need not be sent.
        if !bytes.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk)) {
            self.write(key, &[b"SETRANGE", &key.name, offset.to_string().as_bytes(), bytes]);
        }
    }

    fn collect(&mut self, key: &KeyHeader, command: &'static [u8], arguments: &[&[u8]]) {
        arguments.iter().for_each(|argument| encode::bulk(&mut self.elements, argument));
        self.command = command;
        self.count += arguments.len();
        if self.count >= ELEMENTS_MAX || self.elements.len() >= REQUEST_BYTES {
            self.write_collected(key);
        }
    }

    fn write_collected(&mut self, key: &KeyHeader) {
        if self.count == 0 {
            return;
        }
        self.finish_request(key, None);
        encode::array_header(&mut self.request, 2 + take(&mut self.count));
        encode::bulk(&mut self.request, self.command);
        encode::bulk(&mut self.request, &key.name);
        self.request.append(&mut self.elements);
        self.elements.shrink_to(2 * REQUEST_BYTES);
        for (field, deadline) in take(&mut self.deadlines) {
            let deadline = deadline.to_string();
            self.write(
                key,
                &[b"HPEXPIREAT", &key.name, deadline.as_bytes(), b"FIELDS", b"1", &field],
            );
        }
    }

    /// Puts the consumer groups of a stream before its entries, because their RESTORE replaces the
    /// whole key.
    fn write_groups(&mut self, key: &KeyHeader, payload: &[u8]) {
        let mut request = Vec::new();
        let mut record = Vec::new();
        encode::request(&mut request, &[b"RESTORE", &key.name, b"0", payload, b"REPLACE"]);
        CopyRecord::Value(piece(key, &request, None)).encode(&mut record);
        match self.converted.open_stream.take() {
            Some(at) => drop(self.converted.records.splice(at..at, record)),
            None => self.converted.groups = Some(record),
        }
    }
}

fn piece<'a>(key: &'a KeyHeader, request: &'a [u8], end: Option<ValueEnd>) -> ValuePiece<'a> {
    ValuePiece { database: key.database, key: &key.name, request, allocates: 0, end }
}

impl Visitor for ValueWriter {
    fn destination(&mut self, database: u32, name: &[u8]) -> Option<RdbFormat> {
        (self.route)(database, name).map(|(_, format)| format)
    }

    fn needs_field_deadlines(&self) -> bool {
        self.is_for_load
    }

    fn may_lose_metadata(&self) -> bool {
        self.is_for_load
    }

    fn visit(&mut self, key: &KeyHeader, part: ValuePart<'_>) {
        let name = key.name.as_slice();
        match part {
            ValuePart::Payload(payload) => {
                self.write(key, &[b"RESTORE", name, b"0", payload, b"REPLACE"]);
            }
            ValuePart::Text { bytes, offset, len } => self.write_text(key, bytes, offset, len),
            ValuePart::Item(item) => self.collect(key, b"RPUSH", &[item]),
            ValuePart::Member(member) => self.collect(key, b"SADD", &[member]),
            ValuePart::Scored { member, score } => self.collect(key, b"ZADD", &[score, member]),
            ValuePart::Field { name, value, deadline } => {
                self.deadlines.extend(deadline.map(|deadline| (name.to_vec(), deadline)));
                // Redis 3.2 has no HSET with several fields.
                self.collect(key, b"HMSET", &[name, value]);
            }
            ValuePart::StreamStart => {
                self.converted.open_stream = Some(self.converted.records.len());
            }
            ValuePart::Entry { id, fields } => {
                let id = id.to_string();
                let head = [b"XADD", name, id.as_bytes()].into_iter();
                self.write(
                    key,
                    &head.chain(fields.iter().map(|field| &**field)).collect::<Vec<_>>(),
                );
            }
            ValuePart::StreamEnd { groups, last_id, history } => {
                self.write_groups(key, groups);
                let history = history.map(|(added, deleted)| {
                    format!(" ENTRIESADDED {added} MAXDELETEDID {deleted}")
                });
                let words = format!("{last_id}{}", history.unwrap_or_default());
                let head = [b"XSETID", name].into_iter();
                self.write(
                    key,
                    &head.chain(words.split(' ').map(str::as_bytes)).collect::<Vec<_>>(),
                );
            }
            ValuePart::End { bytes, has_field_deadlines } => {
                self.write_collected(key);
                let deadline = key.deadline;
                let is_large = bytes > SPLIT_BYTES;
                self.finish_request(
                    key,
                    Some(ValueEnd { deadline, is_large, has_field_deadlines }),
                );
            }
        }
    }
}

/// The encoded requests that write the reply to `DUMP` to a new key, on a server with this format.
pub(crate) fn requests_for(
    key: &[u8],
    payload: &[u8],
    format: RdbFormat,
) -> Result<Vec<Vec<u8>>, RdbError> {
    let mut writer = ValueWriter::new(std::rc::Rc::new(move |_, _| Some((0, format))));
    rdb::read_payload(
        KeyHeader { name: key.to_vec(), ..KeyHeader::default() },
        payload,
        &mut writer,
    )?;
    let records = writer.take().records;
    let mut requests = Vec::new();
    let mut rest = records.as_slice();
    while let Ok((CopyRecord::Value(piece), len)) = CopyRecord::decode(rest) {
        if !piece.request.is_empty() {
            requests.push(piece.request.to_vec());
        }
        rest = rest.get(len..).unwrap_or_default();
    }
    Ok(requests)
}

/// The error for a snapshot or a value that cannot be converted.
pub(crate) fn refusal(transfer: &KeyTransfer, error: &RdbError) -> TransferError {
    let source = &transfer.request.source;
    match error {
        RdbError::Unsupported { key, .. } => TransferError::Unfit {
            text: format!(
                "the key `{}` of {source} cannot {}: {error}. Choose another target, or \
                 delete the key",
                key_text(key),
                transfer.verb()
            ),
        },
        RdbError::Indivisible { key } => transfer.cannot_copy(format!(
            "the key `{}` of {source} cannot be copied: {error}. Make it smaller, or delete it",
            key_text(key)
        )),
        RdbError::UnknownType { .. } | RdbError::TooLarge => {
            transfer.cannot_copy(format!("Keyway cannot read the snapshot of {source}: {error}"))
        }
        RdbError::Incomplete | RdbError::Invalid(_) => {
            unfit(format!("cannot read the snapshot of {source}: {error}"))
        }
    }
}
