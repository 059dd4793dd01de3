//! What a copy of slots needs of a server: `SYNC`, markers, `DUMP` and `RESTORE`.
//!
//! The format is written here independently of the crate `rdb`. Each character of a text is one byte.

use std::rc::Rc;

use super::{Cut, Server};
use crate::store::{Journal, Place, Value, is_trial_key, is_write};
use crate::wire::{Reply, bytes_of, request, text_of};
use crate::world::pause;

/// How often a reader gets new changes.
const POLL_MS: u64 = 5;

/// How often a target refuses a change that a copy replays, like a server of another version.
const REFUSED_PERCENT: u64 = 10;

const MARK: &str = "0123456789012345678901234567890123456789";

impl Server {
    /// Executes a request that only a copy sends. `None`: it is another one.
    pub(super) fn execute_for_copy(
        &self,
        conn: u64,
        database: u16,
        request: &[String],
    ) -> Option<Reply> {
        let place = |key: &String| (database, key.clone());
        Some(match (request[0].as_str(), &request[1..]) {
            ("REPLCONF", _) => Reply::ok(),
            ("TIME", []) => {
                let ms = self.world.elapsed_ms();
                let parts =
                    [ms / 1000, ms % 1000 * 1000].map(|part| Reply::bulk(&part.to_string()));
                Reply::Array(Some(parts.to_vec()))
            }
            ("SPUBLISH", _) if !self.is_replica() => {
                let mut state = self.state.borrow_mut();
                state.store.journal.add(database, request);
                state.lineage.add_ping();
                Reply::count(0)
            }
            ("SPUBLISH", _) => Reply::count(0),
            ("PEXPIRETIME", [key]) => Reply::Integer(if self.has(&place(key)) { -1 } else { -2 }),
            ("DUMP", [key]) if !is_trial_key(key) => {
                Reply::Bulk(self.look(|store| store.get(&place(key)).map(payload)))
            }
            ("RESTORE", [key, _, payload, _]) => {
                self.look(|store| store.put(place(key), value_of(payload)));
                Reply::ok()
            }
            (name, _) if is_write(name) && self.refuses_change(conn, name) => {
                Reply::error("ERR unknown command")
            }
            _ => return None,
        })
    }

    /// Values of a snapshot are written with other commands than RPUSH.
    fn refuses_change(&self, conn: u64, name: &str) -> bool {
        let is_copy = |state: &super::State| {
            state.conns.get(&conn).is_some_and(|conn| conn.name.starts_with("keyway-copy"))
        };
        name == "RPUSH"
            && is_copy(&self.state.borrow())
            && self.world.random.percent(REFUSED_PERCENT)
    }

    /// `SYNC`: sends a snapshot, and the changes after an acknowledgement.
    pub(super) fn feed(self: &Rc<Self>, conn: u64) -> Option<Reply> {
        if !self.has_stream() {
            return Some(Reply::error(
                "NOMASTERLINK Can't SYNC while not connected with my master",
            ));
        }
        let (id, changes) = (self.new_id(), self.look(|store| store.changes()));
        let mut state = self.state.borrow_mut();
        let stream = state.replication.stream;
        if !state.conns.get(&conn)?.replies.is_empty() {
            return Some(Reply::error("ERR SYNC and PSYNC are invalid with pending output"));
        }
        state.lineage.begin_backlog(id, changes);
        let entry = state.conns.get_mut(&conn)?;
        entry.is_acknowledged = Some(false);
        entry.tasks.push(self.world.spawn(Rc::clone(self).send_changes(conn, stream)));
        None
    }

    /// Notes `REPLCONF ACK`, which has no reply. False for other requests.
    pub(super) fn note_acknowledgement(&self, conn: u64) -> bool {
        let mut state = self.state.borrow_mut();
        let acknowledged =
            state.conns.get_mut(&conn).and_then(|conn| conn.is_acknowledged.as_mut());
        acknowledged.map(|is_acknowledged| *is_acknowledged = true).is_some()
    }

    async fn send_changes(self: Rc<Self>, conn: u64, stream: u64) {
        pause(self.world.random.below(400)).await;
        let mut sent: Option<Journal> = None;
        while self.state.borrow().replication.stream == stream {
            if !self.is_frozen.get() {
                let state = &mut *self.state.borrow_mut();
                let Some(entry) = state.conns.get_mut(&conn) else { return };
                match &sent {
                    None => entry.replies.extend(snapshot(state.store.values())),
                    Some(_) if entry.is_acknowledged != Some(true) => {}
                    Some(sent) => {
                        for (database, change) in state.store.journal.since(sent) {
                            entry.replies.extend(request(&["SELECT", &database.to_string()]));
                            entry.replies.extend(request(&change));
                        }
                    }
                }
                if sent.is_none() || entry.is_acknowledged == Some(true) {
                    sent = Some(state.store.journal.clone());
                }
                entry.has_replies.notify_one();
            }
            pause(POLL_MS).await;
        }
        self.cut(conn, Cut::BeforeExecution);
    }
}

fn write_length(out: &mut Vec<u8>, length: usize) {
    out.extend((0x4000 | u16::try_from(length).unwrap()).to_be_bytes());
}

fn write_text(out: &mut Vec<u8>, text: &str) {
    write_length(out, text.len());
    out.extend(text.bytes());
}

fn write_value(out: &mut Vec<u8>, key: Option<&str>, value: &Value) {
    out.push(u8::from(matches!(value, Value::List(_))));
    key.inspect(|key| write_text(out, key));
    match value {
        Value::Text(text) => write_text(out, text),
        Value::List(items) => {
            write_length(out, items.len());
            items.iter().for_each(|item| write_text(out, item));
        }
    }
}

fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    let bit = |crc: u64, _| (crc >> 1) ^ ((crc & 1) * 0x95ac_9329_ac4b_c9b5);
    let checksum = bytes.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u64::from(*byte), bit));
    bytes.extend(checksum.to_le_bytes());
    bytes
}

fn snapshot<'s>(values: impl Iterator<Item = (&'s Place, &'s Value)>) -> Vec<u8> {
    let mut out = b"REDIS0010".to_vec();
    for ((database, key), value) in values {
        out.push(0xfe);
        write_length(&mut out, usize::from(*database));
        write_value(&mut out, Some(key), value);
    }
    out.push(0xff);
    [format!("\n$EOF:{MARK}\r\n").into_bytes(), with_checksum(out), MARK.into()].concat()
}

fn payload(value: &Value) -> String {
    let mut out = Vec::new();
    write_value(&mut out, None, value);
    out.extend([10, 0]);
    text_of(&with_checksum(out))
}

/// Only lists are restored.
fn value_of(payload: &str) -> Value {
    let bytes = bytes_of(payload);
    let (mut rest, mut items) = (&bytes[3..bytes.len() - 10], Vec::new());
    while let [high, low, after @ ..] = rest {
        let (item, next) = after.split_at(usize::from(u16::from_be_bytes([high & 0x3f, *low])));
        items.push(text_of(item));
        rest = next;
    }
    Value::List(items)
}
