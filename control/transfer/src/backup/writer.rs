//! The requests of a load, and their replies.
//!
//! A change may depend on a key whose deadline has passed since the backup. So under a staging name, all deadlines are
//! [`SHIFT_MS`] later, and nothing expires.
//!
//! Bounds: [`REQUESTS_MAX`] requests or about [`BYTES_MAX`] for each target in flight, and as many that are not sent yet.

mod repeat;

use std::collections::BTreeSet;
use std::mem::take;

use command::Args;
use resp::request::Span;
use resp::value::Value;
use serde::Serialize;
use tokio::time::Instant;

use super::changed::Stage;
use super::load::Existing;

use crate::checks::trial::staging_key;
use crate::copy::changes::{arguments, number};
use crate::copy::growth::Growth;
use crate::copy::records::ValuePiece;
use crate::copy::replay::check_piece;
use crate::copy::target::CopyTarget;
use crate::copy::{KeyId, Route, route};
use crate::error::{NamedKeys, TransferError, failed, named, unfit};
use crate::server::ServerConn;

const REQUESTS_MAX: usize = 1000;
const BYTES_MAX: usize = 128 << 10;

/// The number of refused keys that a load tolerates. One more ends the load.
const FAILED_MAX: usize = 100_000;

/// How many sends complete all work of a target: the first sends the requests, the second sends the renames,
/// and the third reads their replies.
const SENDS_TO_SETTLE: usize = 3;

/// How much later all deadlines are under a staging name, so that nothing expires there: about 557 years.
pub(super) const SHIFT_MS: u64 = 1 << 44;

/// The latest deadlines that servers accept for fields and for keys.
const FIELD_DEADLINE_MAX: u64 = (1 << 46) - 1;
const DEADLINE_MAX: u64 = i64::MAX as u64;

/// Distinguishes the staging names of loads from other keys of Keyway.
const FIRST_NUMBER: usize = 0x10ad << 48;

pub(super) fn staging_name(number: usize) -> Vec<u8> {
    staging_key(FIRST_NUMBER + number)
}

/// Matches all staging names.
pub(super) fn staging_pattern() -> Vec<u8> {
    let mut pattern = staging_name(0);
    // The low 48 bits are the number of the key: 12 hex digits. The rest comes from `FIRST_NUMBER`.
    pattern.truncate(pattern.len() - 48 / 4);
    pattern.push(b'*');
    pattern
}

/// What a load has done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Loaded {
    /// The number of keys that the load has written.
    pub keys: u64,
    /// The number of keys that the product had already, and has kept.
    pub kept: u64,
    /// The kept keys that clients have created since the check, in a load that expected no existing keys.
    pub overtaken: NamedKeys,
    /// The number of keys whose deadlines have passed.
    pub expired: u64,
    /// The number of function libraries.
    pub libraries: u64,
    /// The keys that caches have evicted meanwhile.
    pub evicted: u64,
    /// The keys that a group has refused. They are not loaded.
    pub failed: NamedKeys,
}

impl Loaded {
    /// Counts the reply to the request that gives a key its name. Returns false if that has failed.
    fn count_naming(
        &mut self,
        (database, name): &KeyId,
        reply: &Value,
        existing: Existing,
    ) -> bool {
        let is_taken = matches!(reply, Value::NullBulk | Value::Integer(0))
            || reply.as_error().is_some_and(|text| text.starts_with("BUSYKEY"));
        match reply {
            _ if is_taken => {
                self.kept += 1;
                // With `Refuse`, the check has found none of the keys. So a client has created this
                // one since.
                if existing == Existing::Refuse {
                    self.overtaken.add(|| named(*database, name));
                }
            }
            Value::Simple(_) | Value::Integer(1) => self.keys += 1,
            // The staged key got a deadline in the past just before its RENAME.
            Value::Error(text) if text == "ERR no such key" => self.expired += 1,
            _ => return false,
        }
        true
    }
}

/// Where a value is written.
#[derive(Clone, Copy)]
pub(super) enum Place {
    /// Under its own name. `is_shifted`: the deadlines of its fields are those of a staged key.
    Own { target: usize, is_shifted: bool },
    /// Under a staging name, because recorded changes of the key follow.
    Staged(Stage),
}

impl Place {
    pub(super) fn target(self) -> usize {
        let (Self::Own { target, .. } | Self::Staged(Stage { target, .. })) = self;
        target
    }
}

/// What a request does for its key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Select,
    Write,
    /// The request gives the key its real name.
    Name,
    /// The request finds out whether a cache has kept all pieces of the value.
    Check,
}

/// A request in flight.
type Awaited = (KeyId, Purpose);

/// The requests of a pipeline.
#[derive(Default)]
struct Pipeline {
    awaited: Vec<Awaited>,
    /// The values that this pipeline completes, with their staging numbers and deadlines. They get their real
    /// names only after its replies are checked, so that a refused piece does not leave a partial value.
    completed: Vec<(KeyId, usize, Option<u64>)>,
}

/// Sends the requests of a load to the targets, and checks their replies.
pub(super) struct LoadWriter {
    pub(super) targets: Vec<CopyTarget>,
    /// For each target: the requests that are not sent yet, and those in flight.
    awaited: Vec<(Pipeline, Pipeline)>,
    pub(super) loaded: Loaded,
    existing: Existing,
    /// The time of a server in milliseconds, and the local instant at which it was read.
    clock: (u64, Instant),
    /// The number of the staging name for the next value without changes that needs several requests.
    next_staging_number: usize,
    /// Whether the current value is incomplete, so that more pieces follow.
    is_open: bool,
    /// Whether the current hash has a placeholder field, which keeps it from becoming empty.
    has_placeholder: bool,
    /// The families in which fields have deadlines.
    with_fields: BTreeSet<usize>,
    /// The keys of which a request was refused.
    failed: BTreeSet<KeyId>,
    spans: Vec<Span>,
}

impl LoadWriter {
    pub(super) fn new(targets: Vec<CopyTarget>, existing: Existing, now: u64) -> Self {
        let awaited = targets.iter().map(|_| Default::default()).collect();
        let clock = (now, Instant::now());
        Self {
            targets,
            awaited,
            loaded: Default::default(),
            existing,
            clock,
            next_staging_number: 0,
            is_open: false,
            has_placeholder: false,
            with_fields: Default::default(),
            failed: BTreeSet::new(),
            spans: Default::default(),
        }
    }

    fn replaces(&self) -> bool {
        self.existing == Existing::Replace
    }

    pub(super) fn now(&self) -> u64 {
        self.clock.0.saturating_add(self.clock.1.elapsed().as_millis().try_into().unwrap_or(0))
    }

    /// The changed keys of the next snapshot have the numbers below `count`.
    pub(super) fn begin_part(&mut self, count: usize) {
        self.next_staging_number = count;
        self.with_fields = BTreeSet::new();
    }

    pub(super) fn has_failed(&self, database: u32, name: &[u8]) -> bool {
        !self.failed.is_empty() && self.failed.contains(&(database, name.to_vec()))
    }

    /// Gives up a key before a group has refused it.
    pub(super) fn refuse(&mut self, key: KeyId, reason: &str) -> Result<(), TransferError> {
        let text = format!("{}: {reason}", named(key.0, &key.1));
        if self.failed.len() >= FAILED_MAX {
            return Err(unfit(format!(
                "the groups cannot take more than {FAILED_MAX} of the keys, such as {text}"
            )));
        }
        if self.failed.insert(key) {
            self.loaded.failed.add(|| text);
        }
        Ok(())
    }

    /// A route without the keys that have failed so far.
    pub(super) fn without_failed(&self, route: Route) -> Route {
        let failed = self.failed.clone();
        if failed.is_empty() {
            route
        } else {
            route::only(route, move |database, name| !failed.contains(&(database, name.to_vec())))
        }
    }

    pub(super) fn has_field_deadlines(&self, stage: Stage) -> bool {
        self.with_fields.contains(&stage.family)
    }

    fn push(
        &mut self,
        (index, database): (usize, u32),
        name: &[u8],
        request: &[&[u8]],
        is_naming: bool,
    ) {
        let Some((target, (unsent, _))) =
            self.targets.get_mut(index).zip(self.awaited.get_mut(index))
        else {
            return;
        };
        if target.conn.select_in(&mut target.requests, database) {
            unsent.awaited.push(((database, name.to_vec()), Purpose::Select));
        }
        target.requests.push(request);
        unsent.awaited.push((
            (database, name.to_vec()),
            if is_naming { Purpose::Name } else { Purpose::Write },
        ));
    }

    /// Adds a piece of a value.
    pub(super) fn write(
        &mut self,
        piece: &ValuePiece<'_>,
        place: Place,
    ) -> Result<(), TransferError> {
        let at = (place.target(), piece.database);
        let mut spans = take(&mut self.spans);
        let deadline = piece.end.and_then(|end| end.deadline);
        let number =
            if let Place::Staged(stage) = place { stage.number } else { self.next_staging_number };
        if let Some(target) = self.targets.get_mut(at.0) {
            target.growth += Growth::of_piece(piece);
        }
        if !piece.request.is_empty() {
            let args = arguments(piece.request, &mut spans)?;
            if matches!(place, Place::Own { .. })
                && !self.is_open
                && piece.end.is_some()
                && self.write_whole(at, &args, deadline)
            {
                self.spans = spans;
                return Ok(());
            }
            let name = staging_name(number);
            let time = self.field_deadline(&args, place);
            // A hash disappears with its last field, which `guard_pieces` would take for an
            // eviction. So a placeholder field without a deadline keeps it until the last piece.
            if self.is_open
                && !self.has_placeholder
                && args.is_word(0, "hpexpireat")
                && self.targets.get(at.0).is_some_and(CopyTarget::is_cache)
            {
                self.has_placeholder = true;
                self.push(at, piece.key, &[b"HSET", &name, &name, b""], false);
            }
            let mut words = Vec::from_iter(args.iter());
            if let Some(key) = words.get_mut(1) {
                *key = &name;
            }
            if let Some(time) = &time
                && let Some(word) = words.get_mut(2)
            {
                *word = time.as_bytes();
            }
            self.push(at, piece.key, &words, false);
        }
        self.guard_pieces(at, piece, number);
        self.spans = spans;
        self.is_open = piece.end.is_none();
        match (place, deadline) {
            _ if self.is_open => {}
            (Place::Own { .. }, _) => {
                self.next_staging_number += 1;
                if let Some((unsent, _)) = self.awaited.get_mut(at.0) {
                    unsent.completed.push(((at.1, piece.key.to_vec()), number, deadline));
                }
            }
            (Place::Staged(_), Some(deadline)) => {
                self.shift_deadline(at, number, piece.key, deadline);
            }
            (Place::Staged(_), None) => {}
        }
        Ok(())
    }

    /// Detects the eviction of an incomplete value by a cache, after which the next piece would create the
    /// key again with a part of its value. The first piece gets a deadline, and PERSIST after the last piece
    /// shows whether the key still has it.
    fn guard_pieces(&mut self, at: (usize, u32), piece: &ValuePiece<'_>, number: usize) {
        let is_first_of_several = !self.is_open && piece.end.is_none();
        let is_last_of_several = self.is_open && piece.end.is_some();
        if !(is_first_of_several || is_last_of_several)
            || !self.targets.get(at.0).is_some_and(CopyTarget::is_cache)
        {
            return;
        }
        if is_first_of_several {
            return self.shift_deadline(at, number, piece.key, self.now());
        }
        self.push(at, piece.key, &[b"PERSIST", &staging_name(number)], false);
        if let Some((_, purpose)) =
            self.awaited.get_mut(at.0).and_then(|queues| queues.0.awaited.last_mut())
        {
            *purpose = Purpose::Check;
        }
        if take(&mut self.has_placeholder) {
            let name = staging_name(number);
            self.push(at, piece.key, &[b"HDEL", &name, &name], false);
        }
    }

    /// The deadline that a request gives to fields, if it has to change.
    fn field_deadline(&mut self, args: &Args<'_>, place: Place) -> Option<String> {
        let time = number(args, 2)?;
        if !args.is_word(0, "hpexpireat") {
            return None;
        }
        match place {
            Place::Own { is_shifted, .. } => {
                is_shifted.then(|| time.saturating_sub(SHIFT_MS).to_string())
            }
            Place::Staged(stage) => {
                self.with_fields.insert(stage.family);
                Some(time.saturating_add(SHIFT_MS).min(FIELD_DEADLINE_MAX).to_string())
            }
        }
    }

    fn shift_deadline(&mut self, at: (usize, u32), number: usize, name: &[u8], deadline: u64) {
        let time = deadline.saturating_add(SHIFT_MS).min(DEADLINE_MAX).to_string();
        self.push(at, name, &[b"PEXPIREAT", &staging_name(number), time.as_bytes()], false);
    }

    /// Writes a value under its real name with one request, or skips it if it has expired. Returns false if
    /// one request is not enough.
    fn write_whole(&mut self, at: (usize, u32), args: &Args<'_>, deadline: Option<u64>) -> bool {
        let is_text = args.is_word(0, "set");
        let word = |index| args.get(index).unwrap_or_default();
        let accepts_deadline =
            self.targets.get(at.0).is_some_and(|target| target.version.redis >= (6, 2));
        if !(is_text || args.is_word(0, "restore")) || (deadline.is_some() && !accepts_deadline) {
            return false;
        }
        if deadline.is_some_and(|deadline| deadline <= self.now()) {
            self.loaded.expired += 1;
            return true;
        }
        let time = deadline.map(|deadline| deadline.to_string());
        let time = time.as_ref().map(String::as_bytes);
        let mut words = Vec::with_capacity(6);
        if is_text {
            words.extend(
                [word(0), word(1), word(2)]
                    .into_iter()
                    .chain(time.into_iter().flat_map(|time| [b"PXAT", time])),
            );
            words.extend((!self.replaces()).then_some(&b"NX"[..]));
        } else {
            words.extend([word(0), word(1), time.unwrap_or(b"0"), word(3)]);
            words.extend(
                time.map(|_| &b"ABSTTL"[..])
                    .into_iter()
                    .chain(self.replaces().then_some(&b"REPLACE"[..])),
            );
        }
        self.push(at, word(1), &words, true);
        true
    }

    /// Gives a complete value its name and its deadline.
    pub(super) fn rename(
        &mut self,
        at: (usize, u32),
        number: usize,
        name: &[u8],
        deadline: Option<u64>,
    ) {
        let staged = staging_name(number);
        if let Some(deadline) = deadline {
            self.push(at, name, &[b"PEXPIREAT", &staged, deadline.to_string().as_bytes()], false);
        }
        self.push(
            at,
            name,
            &[if self.replaces() { b"RENAME" } else { b"RENAMENX" }, &staged, name],
            true,
        );
        if !self.replaces() {
            // RENAMENX leaves the staged key if the name exists already.
            self.push(at, name, &[b"DEL", &staged], false);
        }
    }

    pub(super) fn discard(&mut self, database: u32, stage: Stage) {
        let name = staging_name(stage.number);
        self.push((stage.target, database), &name, &[b"DEL", &name], false);
    }

    /// Sends the pipeline of each target for which enough requests are collected. The next requests are
    /// prepared while the target executes these.
    pub(super) async fn send_if_full(&mut self) -> Result<(), TransferError> {
        let is_full = |target: &CopyTarget| {
            target.requests.count() >= REQUESTS_MAX
                || target.requests.bytes() >= BYTES_MAX
                || target.may_fill_up()
        };
        while let Some(index) =
            self.targets.iter().position(|target| target.requests.count() > 0 && is_full(target))
        {
            self.send(index).await?;
        }
        Ok(())
    }

    /// Uses each connection that has been idle for a while, so that its server does not close it.
    pub(super) async fn keep_busy(&mut self) -> Result<(), TransferError> {
        for index in 0..self.targets.len() {
            if self.targets.get(index).is_some_and(CopyTarget::needs_check) {
                self.send(index).await?;
            }
        }
        Ok(())
    }

    async fn send(&mut self, index: usize) -> Result<(), TransferError> {
        for ((database, name), number, deadline) in self.collect(index).await?.completed {
            if self.has_failed(database, &name) {
                self.push((index, database), &name, &[b"DEL", &staging_name(number)], false);
            } else {
                self.rename((index, database), number, &name, deadline);
            }
        }
        let Some((target, (unsent, in_flight))) =
            self.targets.get_mut(index).zip(self.awaited.get_mut(index))
        else {
            return Ok(());
        };
        *in_flight = take(unsent);
        target.post().await
    }

    /// Checks the replies to the pipeline in flight, and returns it.
    async fn collect(&mut self, index: usize) -> Result<Pipeline, TransferError> {
        let Some((target, (_, in_flight))) =
            self.targets.get_mut(index).zip(self.awaited.get_mut(index))
        else {
            return Ok(Pipeline::default());
        };
        let replies = target.collect().await?;
        for ((key, purpose), reply) in in_flight.awaited.drain(..).zip(replies) {
            // PERSIST has found no deadline, so the cache has evicted the first pieces.
            if purpose == Purpose::Check && reply.as_integer() == Some(0) {
                self.failed.insert(key);
                continue;
            }
            if purpose == Purpose::Name && self.loaded.count_naming(&key, &reply, self.existing) {
                continue;
            }
            match check_piece(target, &key, Some(&reply)) {
                Err(TransferError::Unfit { text })
                    if purpose != Purpose::Select && self.failed.len() < FAILED_MAX =>
                {
                    if self.failed.insert(key) {
                        self.loaded.failed.add(|| text);
                    }
                }
                checked => checked?,
            }
        }
        Ok(take(in_flight))
    }

    /// Returns when all requests are executed.
    pub(super) async fn settle(&mut self) -> Result<(), TransferError> {
        for index in (0..self.targets.len()).cycle().take(SENDS_TO_SETTLE * self.targets.len()) {
            self.send(index).await?;
        }
        Ok(())
    }

    /// The connection to a target, when all its requests are executed.
    pub(super) async fn idle_conn(
        &mut self,
        index: usize,
        database: u32,
    ) -> Result<&mut ServerConn, TransferError> {
        for _ in 0..SENDS_TO_SETTLE {
            self.send(index).await?;
        }
        let conn = &mut self
            .targets
            .get_mut(index)
            .ok_or_else(|| failed("the load has no group".to_owned()))?
            .conn;
        conn.select(database).await?;
        Ok(conn)
    }
}
