//! Copies suspect keys, or parts of them, again.
//!
//! ```text
//! source:  marker ─► read the keys ─► marker          one pipeline
//! copy:    apply up to the first ─► watch ─► apply up to the second ─► write those without a change
//! ```
//!
//! If a key has no change between the markers, the value that was read is also its value at the second
//! marker. A server executes a small pipeline without a break, so this also works for keys that are written
//! all the time.
//!
//! Bounds: [`READS_MAX`] suspects and about [`BYTES_MAX`] at once. A key has at most [`KEY_BYTES_MAX`], and one above
//! [`BYTES_MAX`] is read [`LARGE_READS_MAX`] times. Then the attempt ends.

use std::rc::Rc;

use admin_api::moves::CopyPhase;
use rdb::{KeyHeader, RdbError, SPLIT_BYTES};
use resp::value::Value;

use super::changes::{Change, Effect};
use super::expiry::{Suspect, Suspicion, ValuePart};
use super::follower::Goal;
use super::records::{CopyRecord, ValuePiece};
use super::replay::Replay;
use super::source::{CopySource, Series, time_of};
use super::values::{ValueWriter, refusal};
use super::{Follower, KeyId, check_reply};
use crate::checks::trial::staging_key;
use crate::error::{TransferError, failed, key_text, unfit};
use crate::server::Questions;
use crate::server::scan::sizes;

const READS_MAX: usize = 100;
const BYTES_MAX: u64 = 1 << 20;

/// Reading a larger key would block the source for too long.
pub(super) const KEY_BYTES_MAX: u64 = 16 << 20;

const LARGE_READS_MAX: u32 = 16;

impl Follower {
    /// Tries once to copy each suspect again.
    pub(crate) async fn repair(&mut self) -> Result<(), TransferError> {
        let last = self.replay.suspects.last();
        let mut cursor = None;
        while cursor < last {
            let mut suspects = self.next_suspects(cursor.as_ref()).await?;
            self.copy_again(&suspects).await?;
            cursor = suspects.pop().or_else(|| last.clone());
        }
        Ok(())
    }

    async fn copy_again(&mut self, suspects: &[Suspect]) -> Result<(), TransferError> {
        let Some(((database, _), _)) = suspects.first() else { return Ok(()) };
        debug_assert!(
            suspects.iter().all(|(key, _)| key.0 == *database),
            "a key that is read in another database would get a wrong value on the target"
        );
        let source = &mut self.source;
        source.conn.select(*database).await?;
        let first = source.next_marker();
        let second = source.next_marker();
        let mut questions = Questions::new("DUMP");
        source.markers.request(&mut questions, Series::Marker, first);
        suspects.iter().for_each(|suspect| ask(&mut questions, suspect, source));
        source.markers.request(&mut questions, Series::Marker, second);
        let replies = source.conn.ask_all(&questions).await?;
        let first = source.markers.number(&source.conn, first, replies.first())?;
        let second = source.markers.number(&source.conn, second, replies.last())?;
        self.apply_until(Goal::Marker(first)).await?;
        self.replay.watched = suspects.iter().map(|(key, _)| (key.clone(), false)).collect();
        self.apply_until(Goal::Marker(second)).await?;
        let watched = std::mem::take(&mut self.replay.watched);
        // After the reply to the first marker, each suspect has the three replies of `ask`.
        let (triples, _) = replies.get(1..).unwrap_or_default().as_chunks();
        for (suspect, replies) in suspects.iter().zip(triples) {
            if watched.get(&suspect.0) == Some(&false) {
                self.rewrite(suspect, replies)?;
            }
        }
        self.replay.flush().await
    }

    /// The next suspects of one database.
    async fn next_suspects(
        &mut self,
        cursor: Option<&Suspect>,
    ) -> Result<Vec<Suspect>, TransferError> {
        let mut suspects: Vec<_> = self.replay.suspects.after(cursor).take(READS_MAX).collect();
        let Some(database) = suspects.first().map(|(key, _)| key.0) else { return Ok(suspects) };
        suspects.retain(|(key, _)| key.0 == database);
        self.source.conn.select(database).await?;
        let names: Vec<Vec<u8>> = suspects.iter().map(|(key, _)| key.1.clone()).collect();
        let sizes = sizes(&mut self.source.conn, &names).await?;
        let mut bytes = 0;
        let mut count = 0;
        for ((key, part), size) in suspects.iter().zip(sizes) {
            let size = if part.is_none() { size.unwrap_or(0) } else { 0 };
            if bytes >= BYTES_MAX {
                break;
            }
            if size > BYTES_MAX {
                let reads = self.large_reads.entry(key.clone()).or_default();
                *reads += 1;
                if size > KEY_BYTES_MAX || *reads > LARGE_READS_MAX {
                    self.failed_key = Some(key.clone());
                    return Err(self.too_large(key));
                }
            }
            count += 1;
            bytes += size;
        }
        suspects.truncate(count);
        Ok(suspects)
    }

    /// The error for a suspect that cannot be read again (INVARIANT M-8).
    fn too_large(&self, key: &KeyId) -> TransferError {
        let Suspicion { command, expired } =
            self.replay.suspects.suspicion(key).cloned().unwrap_or_default();
        let text = format!(
            "`{}` on the key `{}` of database {} cannot be repeated on the target, and the \
             key is too large to read it again",
            command.to_uppercase(),
            key_text(&key.1),
            key.0
        );
        match expired {
            _ if self.source.transfer.is_inbound => failed(text),
            Some(shape) if self.source.transfer.attempts(|attempts| attempts.withhold(shape)) => {
                failed(format!(
                    "{text}. A key has expired too early there, which the next attempt prevents"
                ))
            }
            _ => unfit(format!(
                "{text}: avoid this command during the move, choose a target that has it, or \
                 move all its keys together"
            )),
        }
    }

    /// Writes what [`ask`] has read.
    pub(super) fn rewrite(
        &mut self,
        (key, part): &Suspect,
        replies: &[Value; 3],
    ) -> Result<(), TransferError> {
        let conn = &self.source.conn;
        let [value, expiry, extra] = replies;
        if part.as_ref().is_some_and(|part| !self.replay.suspects.remove_part(key, part)) {
            return Ok(());
        }
        if let Some(ValuePart::Group(group)) = part
            && value.as_error().is_none_or(|error| error.contains("no such key"))
        {
            self.rewrite_count(key, group, value);
            return Ok(());
        }
        // The key has another type by now, so the whole key is copied instead of the part.
        if value.as_error().is_some_and(|error| error.starts_with("WRONGTYPE")) {
            self.replay
                .suspects
                .add_key(key.clone(), Suspicion { command: "hget".into(), expired: None });
            return Ok(());
        }
        replies.iter().try_for_each(|reply| check_reply(conn, "DUMP", Some(reply)).map(drop))?;
        let deadline = |reply: &Value| reply.as_integer().and_then(|time| u64::try_from(time).ok());
        let name = key.1.as_slice();
        if let Some(ValuePart::Field(field)) = part {
            let Some(value) = value.as_bytes() else {
                self.replay.write_request(key, &[b"HDEL", name, field]);
                return Ok(());
            };
            self.replay.write_request(key, &[b"HSET", name, field, value]);
            // The hash may have expired on the target together with its last field.
            if let Some(deadline) = deadline(expiry) {
                self.replay.write_deadline(key, deadline);
            }
            if let Some(deadline) = extra.as_array().and_then(<[_]>::first).and_then(deadline) {
                let deadline = deadline.to_string();
                let request = [b"HPEXPIREAT", name, deadline.as_bytes(), b"FIELDS", b"1", field];
                self.replay.write_request(key, &request);
            }
            return Ok(());
        }
        let now = if self.source.version.has_absolute_deadlines() {
            0
        } else {
            time_of(extra).ok_or_else(|| conn.odd("TIME"))?
        };
        let deadline = deadline(expiry).map(|time| time.saturating_add(now));
        if *part == Some(ValuePart::Deadline) {
            if let Some(deadline) = deadline {
                self.replay.write_deadline(key, deadline);
            }
            return Ok(());
        }
        self.replay.suspects.remove(key);
        self.replay.expiring.note_write(key, value.is_null());
        // -2: the key has expired between the two requests.
        let has_expired = expiry.as_integer() == Some(-2);
        let payload = if has_expired { None } else { value.as_bytes() };
        let Some(payload) = payload else {
            self.replay.write_request(key, &[b"DEL", name]);
            return Ok(());
        };
        self.write_payload(key, payload, deadline)
    }

    /// Replaces a key. If clients can read it, that is one transaction, and a large value is prepared under another name.
    fn write_payload(
        &mut self,
        key: &KeyId,
        payload: &[u8],
        deadline: Option<u64>,
    ) -> Result<(), TransferError> {
        let has_readers = self.source.transfer.is_inbound && self.phase == CopyPhase::Following;
        let staged = (has_readers && payload.len() as u64 > SPLIT_BYTES)
            .then(|| staging_key(fastrand::usize(..)));
        let replay = &mut self.replay;
        let name = &key.1;
        let target = (replay.route)(key.0, name);
        let is_atomic = has_readers
            && target
                .and_then(|(at, _)| replay.targets.get(at))
                .is_some_and(|target| target.has_transactions);
        let mut writer = ValueWriter::new(Rc::new(move |_, _| target));
        let header =
            KeyHeader { database: key.0, name: staged.as_ref().unwrap_or(name).clone(), deadline };
        rdb::read_payload(header, payload, &mut writer)
            .map_err(|error| match error {
                RdbError::Unsupported { feature, .. } => {
                    RdbError::Unsupported { key: name.clone(), feature }
                }
                error => error,
            })
            .map_err(|error| refusal(&self.source.transfer, &error))?;
        let begin = |replay: &mut Replay| {
            if is_atomic {
                replay.write_request(key, &[b"MULTI"]);
            }
            replay.write_request(key, &[b"DEL", name]);
        };
        if staged.is_none() {
            begin(replay);
        }
        let records = writer.take().records;
        let mut rest = records.as_slice();
        while let Ok((CopyRecord::Value(piece), len)) = CopyRecord::decode(rest) {
            let mut piece = ValuePiece { key: name, ..piece };
            if let Some(staged) = &staged
                && piece.end.is_some()
            {
                replay.write(&ValuePiece { end: None, ..piece }, false)?;
                begin(replay);
                replay.write_request(key, &[b"RENAME", staged, name]);
                piece.request = &[];
            }
            replay.write(&piece, false)?;
            rest = rest.get(len..).unwrap_or_default();
        }
        if is_atomic {
            replay.write_request(key, &[b"EXEC"]);
        }
        Ok(())
    }

    /// Gives a group the count that a reply of `XINFO GROUPS` has for it, if both servers count.
    fn rewrite_count(&mut self, key: &KeyId, group: &[u8], groups: &Value) {
        let target =
            (self.replay.route)(key.0, &key.1).and_then(|(at, _)| self.replay.targets.get(at));
        let has_counts = target.is_some_and(|target| target.version.redis.0 >= 7);
        let groups = if has_counts { groups.as_array().unwrap_or_default() } else { &[] };
        for info in groups {
            let (pairs, _) = info.as_array().unwrap_or_default().as_chunks();
            let field = |name| {
                let found = pairs.iter().find(|[field, _]| field.as_str() == Some(name));
                found.map(|[_, value]| value)
            };
            if field("name").and_then(Value::as_bytes) == Some(group)
                && let Some(id) = field("last-delivered-id").and_then(Value::as_bytes)
                && let Some(count) = field("entries-read")
            {
                let count = count.as_integer().unwrap_or(-1).to_string();
                let mut request = Vec::new();
                let words = [
                    b"XGROUP",
                    b"SETID".as_slice(),
                    &key.1,
                    group,
                    id,
                    b"ENTRIESREAD",
                    count.as_bytes(),
                ];
                resp::encode::request(&mut request, &words);
                let keys = vec![(key.clone(), true)];
                let effect = Effect::Edits;
                let change = Change {
                    database: key.0,
                    command: "xgroup|setid".into(),
                    request: request.into(),
                    keys,
                    effect,
                    ..Change::default()
                };
                self.replay.change(change, 0, false);
            }
        }
    }
}

/// Adds three requests for a suspect: for its value, for the deadline of its key, and for the deadline of its
/// field or else the time of the source.
pub(super) fn ask(questions: &mut Questions, ((_, name), part): &Suspect, source: &CopySource) {
    match part {
        Some(ValuePart::Field(field)) => questions.push(&[b"HGET", name, field]),
        Some(ValuePart::Group(_)) => questions.push(&[b"XINFO", b"GROUPS", name]),
        Some(ValuePart::Deadline) => questions.push(&[b"EXISTS", name]),
        None => questions.push(&[b"DUMP", name]),
    }
    if source.version.has_absolute_deadlines() {
        questions.push(&[b"PEXPIRETIME", name]);
    } else {
        questions.push(&[b"PTTL", name]);
    }
    match part {
        Some(ValuePart::Field(field)) => {
            questions.push(&[b"HPEXPIRETIME", name, b"FIELDS", b"1", field]);
        }
        _ => questions.push(&[b"TIME"]),
    }
}
