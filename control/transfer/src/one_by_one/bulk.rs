//! Moves all keys of some slots with SCAN and MIGRATE, which every Redis server has.
//!
//! ```text
//! SCAN ─► keys of the slots ─► MEMORY USAGE ─┬─► small: MIGRATE ... KEYS, many at once
//!                                            ├─► big: later, one at a time, alone
//!                                            └─► larger than the limit: reported, left
//! ```
//!
//! MIGRATE blocks its source. A batch is therefore bounded in bytes and keys and, by measuring, in
//! time (`batch_size.rs`). The target must answer a PING first, and MIGRATE fails after
//! [`TIMEOUT_MS`] without progress.
//!
//! MIGRATE deletes a key when the target has confirmed it. A failure leaves keys on the source, on
//! both servers, or on the target alone. No client has written to a key that is on both, because
//! requests move their keys first. So after a failure, all keys are searched and moved again.
//!
//! Before each MIGRATE, the target must have room for the keys (`checks/memory.rs`), and must have accepted
//! their database. If the SELECT of a MIGRATE failed, the keys would arrive in another database, where they
//! would count as newer than those of the source.
//!
//! If replicas of the target have to confirm the keys, the source copies the keys first, and deletes them
//! after the confirmation.
//!
//! Big keys are moved by [`Bulk::migrate_big`] alone. A method that does not block the source can
//! replace it.

use std::collections::VecDeque;
use std::time::Duration;

use admin_api::moves::Comparison;
use net::migrate::{Deadlines, Migrate, source_user};
use resp::value::Value;
use slog::warn;
use tokio::time::Instant;

use crate::checks::memory::{self, KeyLimit};
use crate::confirm::Side;
use crate::copy::source::ServerVersion;
use crate::error::key_text;
use crate::key_transfer::KeyTransfer;
use crate::observer::ComparedKey;
use crate::one_by_one::batch_size::BatchSize;
use crate::request::Transferred;
use crate::server::scan::{Scan, sizes};
use crate::server::{Questions, ServerConn, ServerError};
use crate::shared::compare;
use crate::shared::functions;

/// How long MIGRATE may make no progress, in milliseconds.
const TIMEOUT_MS: u64 = 1000;

/// A big key gets one more millisecond for this many bytes: the target answers when it has built
/// the whole key.
const BYTES_PER_MS: u64 = 10_000;

/// The highest time limit for a big key.
const TIMEOUT_MS_MAX: u64 = 600_000;

/// After this many refused keys in a row, the move pauses.
const REFUSED_IN_A_ROW_MAX: usize = 16;

/// Big keys to remember. The next scan finds further ones again.
const BIG_KEYS_MAX: usize = 100_000;

/// A key with its size.
type SizedKey = (Vec<u8>, u64);

/// Moves every key of the slots that is not larger than the limit.
pub(crate) async fn move_keys(transfer: &KeyTransfer) -> Result<Transferred, ServerError> {
    let mut target = transfer.connect_target().await?;
    let mut source = transfer.connect_source().await?;
    // Until the target got its first slots, proxies did not load functions on it. So those that
    // clients have loaded since the checks are copied now.
    if transfer.request.keeps_target {
        functions::copy(&mut source, &mut target, transfer, Default::default()).await?;
    }
    let options = &transfer.request.options;
    let time = Duration::from_millis(options.batch_time_ms);
    let size = BatchSize::new(options.batch_keys_max, options.batch_bytes_max, time);
    let key_limit = KeyLimit::of(&mut target).await?;
    let has_deadlines = ServerVersion::of(&mut source).await?.has_absolute_deadlines();
    let waiting = VecDeque::new();
    let big = Vec::new();
    let mut bulk = Bulk {
        transfer,
        source,
        target,
        size,
        key_limit,
        waiting,
        big,
        refusal: None,
        refused_in_a_row: 0,

        copies: false,
        has_deadlines,
        blocked_for: Duration::ZERO,
    };
    for (database, key, size) in transfer.notes.blocking.first() {
        // A key below the operator's threshold moves in a batch when the scan of its database finds
        // it. It must not wait for a batch now, because a batch only knows one database.
        if size > options.big_key_bytes {
            bulk.classify(database, key, size).await?;
        }
    }
    if bulk.move_big().await? == Transferred::Interrupted {
        return Ok(Transferred::Interrupted);
    }
    for database in bulk.source.databases().await? {
        if bulk.move_small(database).await? == Transferred::Interrupted {
            return Ok(Transferred::Interrupted);
        }
    }
    if bulk.move_big().await? == Transferred::Interrupted {
        return Ok(Transferred::Interrupted);
    }
    memory::check_eviction(transfer, &mut bulk.target, 0).await?;
    match bulk.refusal {
        Some(refusal) => Err(refusal),
        None => Ok(Transferred::Finished),
    }
}

struct Bulk<'t> {
    transfer: &'t KeyTransfer,
    source: ServerConn,
    target: ServerConn,
    size: BatchSize,
    key_limit: KeyLimit,
    /// Keys to move. BOUND: less than a batch, and the result of one SCAN.
    waiting: VecDeque<SizedKey>,
    /// The big keys of all databases, each with its database and its size.
    big: Vec<(u32, Vec<u8>, u64)>,
    /// The error of a key that the target refused. The other keys are moved.
    refusal: Option<ServerError>,
    refused_in_a_row: usize,

    /// Whether MIGRATE has the option COPY. The keys then stay on the source until the replicas of
    /// the target have confirmed them.
    copies: bool,
    /// The source can report deadlines.
    has_deadlines: bool,
    /// How long the last MIGRATE has blocked the source.
    blocked_for: Duration,
}

impl Bulk<'_> {
    async fn move_small(&mut self, database: u32) -> Result<Transferred, ServerError> {
        self.source.select(database).await?;
        self.target.select(database).await?;
        let mut scan = Scan::new(&self.transfer.context.placement);
        while !scan.is_over() {
            if self.transfer.must_stop() {
                return Ok(Transferred::Interrupted);
            }
            let keys = scan.next_of(&mut self.source, &self.transfer.request.slots).await?;
            let sizes = sizes(&mut self.source, &keys).await?;
            for (key, size) in keys.into_iter().zip(sizes) {
                // A key without a size no longer exists.
                if let Some(size) = size {
                    self.classify(database, key, size).await?;
                }
            }
            if self.migrate_waiting(database, scan.is_over()).await? == Transferred::Interrupted {
                return Ok(Transferred::Interrupted);
            }
        }
        Ok(Transferred::Finished)
    }

    async fn classify(
        &mut self,
        database: u32,
        key: Vec<u8>,
        size: u64,
    ) -> Result<(), ServerError> {
        let options = &self.transfer.request.options;
        if options.max_key_bytes > 0 && size > options.max_key_bytes {
            self.transfer.note_big_key(database, &key, size, false);
        } else if let Some(refusal) =
            memory::key_refusal(self.transfer, database, &key, size, self.key_limit).await?
        {
            self.refusal = Some(refusal);
        } else if size > options.big_key_bytes {
            self.transfer.note_big_key(database, &key, size, false);
            if self.big.len() < BIG_KEYS_MAX {
                self.big.push((database, key, size));
            }
        } else {
            self.waiting.push_back((key, size));
        }
        Ok(())
    }

    /// Moves whole batches, or all remaining keys.
    async fn migrate_waiting(
        &mut self,
        database: u32,
        is_everything: bool,
    ) -> Result<Transferred, ServerError> {
        loop {
            let bytes = self.waiting.iter().map(|(_, size)| size).sum();
            let is_full = self.size.is_full(self.waiting.len(), bytes);
            if self.waiting.is_empty() || (!is_full && !is_everything) {
                return Ok(Transferred::Finished);
            }
            self.transfer.wait_for_rate_limit().await;
            if self.transfer.must_stop() {
                return Ok(Transferred::Interrupted);
            }
            let count = self.size.take(self.waiting.iter().map(|(_, size)| *size));
            let batch: Vec<SizedKey> =
                self.waiting.drain(..count.min(self.waiting.len())).collect();
            self.migrate(database, &batch).await?;
        }
    }

    /// Moves keys by one MIGRATE. If the target refuses one of them, moves each on its own.
    async fn migrate(&mut self, database: u32, batch: &[SizedKey]) -> Result<(), ServerError> {
        self.choose_whether_to_copy();
        let bytes = batch.iter().map(|(_, size)| size).sum();
        memory::check_eviction(self.transfer, &mut self.target, bytes).await?;
        let before = self.fingerprints(batch).await?;
        match self.ask_migrate(database, batch, TIMEOUT_MS).await? {
            Migrated::Yes => {
                self.size.adjust(batch.len(), bytes, self.blocked_for);
                self.refused_in_a_row = 0;
                if self.copies && !self.delete_on_source(batch).await? {
                    return Ok(());
                }
                self.transfer.note_moved(batch.len() as u64, bytes);
                self.compare(database, &before).await
            }
            Migrated::Gone => Ok(()),
            Migrated::TargetHasIt | Migrated::Refused(_) if batch.len() > 1 => {
                for single in batch {
                    // Boxed because of the recursion.
                    let alone = std::slice::from_ref(single);
                    Box::pin(self.migrate(database, alone)).await?;
                }
                Ok(())
            }
            Migrated::TargetHasIt => {
                if self.delete_on_source(batch).await? {
                    self.transfer.note_moved(batch.len() as u64, bytes);
                }
                Ok(())
            }
            Migrated::Refused(refusal) => batch
                .iter()
                .try_for_each(|(key, _)| self.note_refused(database, key, refusal.clone())),
        }
    }

    fn choose_whether_to_copy(&mut self) {
        self.copies = self.transfer.observer.replicas(Side::Target).are_named();
    }

    /// Deletes keys at the source: the target's copies are newer or equal. False if the transfer must stop while it
    /// waits for a replica of the target.
    async fn delete_on_source(&mut self, batch: &[SizedKey]) -> Result<bool, ServerError> {
        let confirmed = self.transfer.await_replicas(&mut self.target, Side::Target).await?;
        let Some(replicated) = confirmed else { return Ok(false) };
        replicated
            .delete(&mut self.source, &Vec::from_iter(batch.iter().map(|(key, _)| key.clone())))
            .await?;
        Ok(true)
    }

    fn note_refused(
        &mut self,
        database: u32,
        key: &[u8],
        refusal: ServerError,
    ) -> Result<(), ServerError> {
        let key = key_text(key);
        warn!(self.transfer.context.log, "the target does not take a key"; "database" => database,
            "key" => key, "target" => %self.transfer.request.target, "error" => %refusal);
        self.refused_in_a_row += 1;
        if self.refused_in_a_row >= REFUSED_IN_A_ROW_MAX {
            return Err(refusal);
        }
        self.refusal = Some(refusal);
        Ok(())
    }

    async fn ask_migrate(
        &mut self,
        database: u32,
        batch: &[SizedKey],
        timeout_ms: u64,
    ) -> Result<Migrated, ServerError> {
        debug_assert_eq!(
            [self.source.database(), self.target.database()],
            [database; 2],
            "both servers must have accepted the database, or keys would arrive in another one"
        );
        let target = &self.transfer.request.target;
        let mut credentials = (self.transfer.context.credentials_of)(target);
        if self.transfer.has_source_user {
            credentials = source_user(&self.transfer.request.source, &credentials);
        }
        let migrate = Migrate {
            target,
            credentials: &credentials,
            database,
            timeout: Duration::from_millis(timeout_ms),
            replaces: !self.transfer.request.keeps_target,
            copies: self.copies,
        };
        let head = migrate.args();
        let mut request: Vec<&[u8]> = head.iter().map(Vec::as_slice).collect();
        request.extend(batch.iter().map(|(key, _)| key.as_slice()));
        // The time limit can apply several times: to the connection, to each part, and to the
        // answer.
        let limit = Duration::from_millis(timeout_ms * 3) + Duration::from_secs(10);
        let deadlines = self.deadlines(batch).await?;
        let begun = Instant::now();
        let answer = self.source.ask(&request, limit).await?;
        self.blocked_for = begun.elapsed();
        // The deadlines on the target are only corrected if keys have arrived. That is also the
        // case after an error of the target, which only concerns one of the keys.
        let has_arrivals = answer
            .as_error()
            .map_or(answer.as_str() == Some("OK"), |reply| reply.starts_with(OF_TARGET));
        if let Some(request) = deadlines.correction(self.blocked_for)
            && has_arrivals
        {
            let mut questions = Questions::new("EVAL");
            questions.push_encoded(&request);
            let replies = self.target.ask_all(&questions).await?;
            let error = replies.first().and_then(Value::as_error);
            if let Some(error) = error.filter(|error| Deadlines::is_postponed(error.as_bytes())) {
                return Err(self.target.refused(&[b"EVAL"], error));
            }
        }
        match &answer {
            Value::Simple(text) if text == "OK" => Ok(Migrated::Yes),
            Value::Simple(text) if text == "NOKEY" => Ok(Migrated::Gone),
            Value::Error(reply) => {
                let refusal = self.source.refused(&[b"MIGRATE"], reply);
                // A target closes the connection after a value that is too long. The source may read its error first.
                if reply.starts_with("IOERR") || reply.contains("Protocol error") {
                    let source = &mut self.source;
                    let limit = self.key_limit;
                    let found =
                        memory::find_refused_key(self.transfer, source, database, batch, limit)
                            .await;
                    return Err(found.ok().flatten().unwrap_or(refusal));
                }
                // Only per-key errors of the target justify trying the other keys.
                let is_of_target = reply.starts_with(OF_TARGET);
                if self.transfer.request.keeps_target && reply.contains("BUSYKEY") {
                    return Ok(Migrated::TargetHasIt);
                }
                let is_of_all = OF_ALL_KEYS.iter().any(|word| reply.contains(word));
                if is_of_target && !is_of_all {
                    Ok(Migrated::Refused(refusal))
                } else {
                    Err(refusal)
                }
            }
            _ => Err(self.source.odd("MIGRATE")),
        }
    }

    async fn deadlines(&mut self, batch: &[SizedKey]) -> Result<Deadlines, ServerError> {
        let mut questions = Questions::new(Deadlines::COMMAND);
        if self.has_deadlines {
            for (key, _) in batch {
                questions.push(&[Deadlines::COMMAND.as_bytes(), key]);
            }
        }
        let mut deadlines = Deadlines::default();
        for ((key, _), reply) in batch.iter().zip(self.source.ask_all(&questions).await?) {
            deadlines.add(key, &reply);
        }
        Ok(deadlines)
    }

    async fn move_big(&mut self) -> Result<Transferred, ServerError> {
        let mut big = std::mem::take(&mut self.big);
        big.sort_by_key(|(_, _, size)| *size);
        for (database, key, size) in big {
            self.transfer.wait_for_rate_limit().await;
            let _alone = self.transfer.limits.big_key().await;
            if self.transfer.must_stop() {
                return Ok(Transferred::Interrupted);
            }
            self.source.select(database).await?;
            self.target.select(database).await?;
            self.migrate_big(database, (key, size)).await?;
        }
        Ok(Transferred::Finished)
    }

    async fn migrate_big(&mut self, database: u32, key: SizedKey) -> Result<(), ServerError> {
        let (key, size) = key;
        let timeout_ms = (TIMEOUT_MS + size / BYTES_PER_MS).min(TIMEOUT_MS_MAX);
        memory::check_eviction(self.transfer, &mut self.target, size).await?;
        let batch = [(key, size)];
        let [(key, _)] = &batch;
        self.choose_whether_to_copy();
        let migrated = self.ask_migrate(database, &batch, timeout_ms).await?;
        let has_copy = matches!(migrated, Migrated::TargetHasIt)
            || (matches!(migrated, Migrated::Yes) && self.copies);
        if has_copy && !self.delete_on_source(&batch).await? {
            return Ok(());
        }
        match migrated {
            Migrated::Yes | Migrated::TargetHasIt => {
                self.transfer.note_moved(1, size);
                self.transfer.note_big_key(database, key, size, true);
                Ok(())
            }
            // A request has moved the key, or a client has deleted it.
            Migrated::Gone => {
                self.transfer.note_big_key(database, key, size, true);
                Ok(())
            }
            Migrated::Refused(refusal) => self.note_refused(database, key, refusal),
        }
    }

    /// The fingerprints of the keys to compare.
    async fn fingerprints(
        &mut self,
        batch: &[SizedKey],
    ) -> Result<Vec<(Vec<u8>, Option<u64>)>, ServerError> {
        let is_wanted = |(key, size): &&SizedKey| match self.transfer.request.options.verify {
            Comparison::None => false,
            Comparison::Sample => compare::is_in_sample(key) && *size <= compare::BYTES_MAX,
            Comparison::All => *size <= compare::BYTES_MAX,
        };
        let keys: Vec<&[u8]> =
            batch.iter().filter(is_wanted).map(|(key, _)| key.as_slice()).collect();
        let fingerprints = compare::fingerprints(&mut self.source, &keys).await?;
        let keys = keys.into_iter().map(<[u8]>::to_vec);
        // Keys that no longer exist are not compared.
        Ok(keys.zip(fingerprints).filter(|(_, before)| before.is_some()).collect())
    }

    async fn compare(
        &mut self,
        database: u32,
        before: &[(Vec<u8>, Option<u64>)],
    ) -> Result<(), ServerError> {
        let keys: Vec<&[u8]> = before.iter().map(|(key, _)| key.as_slice()).collect();
        let after = compare::fingerprints(&mut self.target, &keys).await?;
        for ((key, before), after) in before.iter().zip(after) {
            let result = match after {
                None => ComparedKey::Missing,
                after if after == *before => ComparedKey::Equal,
                Some(_) => ComparedKey::Changed,
            };
            self.transfer.note_compared(database, key, result);
        }
        Ok(())
    }
}

/// The result of MIGRATE.
enum Migrated {
    /// The keys are on the target.
    Yes,
    /// The source has none of the keys.
    Gone,
    /// The target has one of the keys already, and must not replace it.
    TargetHasIt,
    /// The target refused one of the keys.
    Refused(ServerError),
}

/// The start of an error that the source passes on.
const OF_TARGET: &str = "ERR Target instance replied with error";

/// Errors of a target that refuses every key.
const OF_ALL_KEYS: [&str; 10] = [
    "DB index",
    "NOAUTH",
    "WRONGPASS",
    "NOPERM",
    "READONLY",
    "LOADING",
    "OOM",
    "MISCONF",
    "MASTERDOWN",
    "NOREPLICAS",
];
