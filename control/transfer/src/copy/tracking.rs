//! The feed for a source without SYNC: it scans all keys, and copies a key again when client tracking reports it.
//!
//! ```text
//! CLIENT TRACKING ON BCAST ─► SCAN, DUMP ─► for each round: two PINGs ─► take the reported names ─► DUMP them
//! ```
//!
//! A name is taken before its key is read, so a later change reports it again. Tracking names no database. It misses what
//! consumer groups do, and what a module changes in a key that it has opened for reading: streams and the values of modules are
//! copied again at the end. A flush or a lost connection ends the feed.
//!
//! Bounds: [`REPORTED_BYTES_MAX`] for names, and about [`BATCH_BYTES`] or one key at once. A large key blocks the source for at
//! most one part in [`REST_FACTOR`] of the time.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::StreamPosition;
use admin_api::moves::CopyPhase;
use net::RedisClient;
use net::client::{ClientError, within};
use resp::value::Value;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until};

use super::repair::{KEY_BYTES_MAX, ask};
use super::source::position_in;
use super::{Follower, KeyId};
use crate::error::{TransferError, failed, key_text};
use crate::server::scan::{Scan, sizes};
use crate::server::{ANSWER_TIMEOUT, Questions, ServerError};

const REPORTED_BYTES_MAX: usize = 64 << 20;
const NAME_OVERHEAD_BYTES: usize = 48;

const BATCH_KEYS: usize = 1000;
const BATCH_BYTES: u64 = 1 << 20;
const REST_FACTOR: u32 = 20;

/// How often an idle connection is pinged, so that the server does not close it.
const PING_PERIOD: Duration = Duration::from_millis(500);

/// The limit for a message, which has all names of one turn of the server.
const MESSAGE_BYTES_MAX: usize = REPORTED_BYTES_MAX;

/// What the reader of the messages shares with the follower.
#[derive(Default)]
struct Reports {
    names: RefCell<BTreeSet<Vec<u8>>>,
    bytes: Cell<usize>,
    /// When the oldest report in `names` has arrived.
    since: Cell<Option<Instant>>,
    /// How many pings have been asked for.
    pings_wanted: Cell<u64>,
    /// How many pings the source has answered.
    pings_answered: Cell<u64>,
    error: RefCell<Option<String>>,
    for_reader: Notify,
    for_follower: Notify,
}

/// The feed for a source without SYNC: it scans all keys, and copies a key again when client
/// tracking reports it. Its task ends when it is dropped.
#[derive(Default)]
pub(super) struct ScanFeed {
    /// The keys that tracking has reported. `None` if the source has no tracking either.
    reports: Option<Rc<Reports>>,
    /// The databases that have ever had keys.
    databases: BTreeSet<u32>,
    /// The names of the types of modules that were copied.
    module_types: BTreeSet<String>,
    /// Large keys that were read lately, and when they may be read again.
    resting: BTreeMap<Vec<u8>, Instant>,
    /// The resting keys that have changed since they were read, and when.
    deferred: BTreeMap<Vec<u8>, Instant>,
    /// When the oldest change of the current round was reported.
    round_since: Option<Instant>,
    /// The position of the source when keys were read last.
    pub(super) position: Option<StreamPosition>,
    tasks: JoinSet<()>,
}

impl ScanFeed {
    pub(super) async fn changed(&self) {
        let Some(reports) = &self.reports else { return std::future::pending().await };
        while reports.names.borrow().is_empty() && reports.error.borrow().is_none() {
            reports.for_follower.notified().await;
        }
    }

    pub(super) fn lag(&self) -> Duration {
        let waiting = self.reports.as_ref().and_then(|reports| reports.since.get());
        let all = self.deferred.values().copied().chain(waiting).chain(self.round_since);
        all.min().map_or(Duration::ZERO, |since| since.elapsed())
    }
}

/// Why the reports of a source have ended.
#[derive(Debug, thiserror::Error)]
enum TrackingError {
    #[error(transparent)]
    Connection(#[from] ClientError),
    /// The error reply of the source to a ping.
    #[error("{0}")]
    Refused(String),
    #[error("it has sent a reply without a request")]
    UnexpectedReply,
    #[error("it has flushed a database")]
    Flushed,
    #[error("its keys change faster than they can be copied")]
    TooManyChanges,
}

impl Reports {
    /// Returns when all changes so far are reported. It waits for two PINGs, because with I/O
    /// threads a message can follow the first PONG.
    async fn drain(&self) -> Result<(), TransferError> {
        let wanted = self.pings_wanted.get() + 2;
        self.pings_wanted.set(wanted);
        self.for_reader.notify_one();
        while self.pings_answered.get() < wanted {
            if let Some(error) = self.error.borrow().clone() {
                return Err(failed(error));
            }
            self.for_follower.notified().await;
        }
        self.error.borrow().clone().map_or(Ok(()), |error| Err(failed(error)))
    }

    /// Collects the reports of the source and sends the pings, until that fails.
    async fn read(&self, mut client: RedisClient) -> Result<!, TrackingError> {
        let mut idle_until = Instant::now() + PING_PERIOD;
        loop {
            while self.pings_answered.get() < self.pings_wanted.get() {
                client.send(b"*1\r\n$4\r\nPING\r\n").await?;
                loop {
                    let reply = within(ANSWER_TIMEOUT, client.read_reply()).await;
                    match reply? {
                        Value::Push(message) => self.note(message)?,
                        Value::Error(text) => return Err(TrackingError::Refused(text)),
                        _ => break,
                    }
                }
                self.pings_answered.set(self.pings_answered.get() + 1);
                self.for_follower.notify_one();
                idle_until = Instant::now() + PING_PERIOD;
            }
            tokio::select! {
                biased;
                () = self.for_reader.notified() => {}
                () = sleep_until(idle_until) => {
                    self.pings_wanted.set(self.pings_wanted.get() + 1);
                }
                reply = client.read_reply() => match reply? {
                    Value::Push(message) => self.note(message)?,
                    _ => return Err(TrackingError::UnexpectedReply),
                }
            }
        }
    }

    /// Records the names of the changed keys in a push message.
    fn note(&self, mut message: Vec<Value>) -> Result<(), TrackingError> {
        if message.first().and_then(Value::as_str) != Some("invalidate") {
            return Ok(());
        }
        // After a flush, the message has null instead of a list of names.
        let Some(Value::Array(names)) = message.pop() else {
            return Err(TrackingError::Flushed);
        };
        for name in names {
            if let Value::Bulk(name) = name {
                let size = name.len() + NAME_OVERHEAD_BYTES;
                let is_new = self.names.borrow_mut().insert(name);
                self.bytes.set(self.bytes.get() + if is_new { size } else { 0 });
            }
        }
        self.since.set(self.since.get().or_else(|| Some(Instant::now())));
        self.for_follower.notify_one();
        if self.bytes.get() > REPORTED_BYTES_MAX {
            Err(TrackingError::TooManyChanges)
        } else {
            Ok(())
        }
    }
}

impl Follower {
    /// Switches the follower to the scanning feed. Returns false if the source has no tracking,
    /// so that its changes are not followed.
    pub(crate) async fn use_scan(&mut self) -> Result<bool, ServerError> {
        let transfer = &self.source.transfer;
        let mut scan = ScanFeed::default();
        let mut conn = transfer.connect(&transfer.request.source).await?;
        // Some services only track in RESP3, and without a second connection.
        let subscribed = async {
            conn.expect(&[b"HELLO", b"3"]).await?;
            // The subscription only makes the server limit the output that waits for this
            // connection, as for any subscriber. A refusal is ignored, because the user may lack
            // the permission.
            conn.ask(&[b"SUBSCRIBE", b"keyway:import"], ANSWER_TIMEOUT).await?;
            conn.expect(&[b"CLIENT", b"TRACKING", b"ON", b"BCAST"]).await
        };
        match subscribed.await {
            Ok(_) => {
                let reports = Rc::<Reports>::default();
                let addr = conn.addr().clone();
                let client = conn.into_client().with_reply_limit(MESSAGE_BYTES_MAX);
                scan.reports = Some(Rc::clone(&reports));
                scan.tasks.spawn_local(async move {
                    let Err(reason) = reports.read(client).await;
                    reports.error.replace(Some(format!("{addr}: `CLIENT TRACKING`: {reason}")));
                    reports.for_follower.notify_one();
                });
            }
            Err(error @ ServerError::Refused { .. }) if !error.is_outage() => {}
            Err(error) => return Err(error),
        }
        Ok(self.scan.insert(scan).reports.is_some())
    }

    /// Updates the position if the source has a new replication id, which it gets when it begins or stops
    /// keeping a backlog. `info` is its `INFO replication`.
    pub(crate) fn note_history(&mut self, info: &str) {
        let Some((scan, now)) = self.scan.as_mut().zip(position_in(info)) else { return };
        if scan.position.as_ref().is_none_or(|old| old.history != now.history) {
            scan.position = Some(now);
        }
    }

    /// The large key whose changes are copied least often.
    pub(crate) fn deferral(&self) -> Option<String> {
        let (name, _) = self.scan.as_ref()?.deferred.iter().min_by_key(|(_, since)| **since)?;
        Some(format!(
            "the large key `{}` keeps changing. Each copy of it blocks {}, so it is copied \
             less often",
            key_text(name),
            self.source.conn.addr()
        ))
    }

    /// Copies what this feed cannot follow.
    pub(crate) async fn copy_unfollowed(&mut self) -> Result<(), TransferError> {
        if self.scan.as_ref().is_none_or(|scan| scan.reports.is_none()) {
            return Ok(());
        }
        // The reported keys come first, because they may include the first value of a module type.
        self.copy_reported(true).await?;
        let of_modules =
            Vec::from_iter(self.scan.iter().flat_map(|scan| scan.module_types.clone()));
        for kind in of_modules.iter().map(String::as_str).chain(["stream"]) {
            self.copy_by_scan(Some(kind)).await?;
        }
        Ok(())
    }

    /// Copies all keys, or those of a type.
    pub(super) async fn copy_by_scan(&mut self, kind: Option<&str>) -> Result<(), TransferError> {
        if kind.is_none() {
            self.phase = CopyPhase::Copying;
        }
        for database in self.used_databases().await? {
            let mut scan = Scan::new(&self.source.transfer.context.placement).of_type(kind);
            while !scan.is_over() {
                self.source.conn.select(database).await?;
                let names = scan.next_keys(&mut self.source.conn).await?;
                self.copy_keys(database, names, kind.is_none()).await?;
                let reports = self.scan.as_ref().and_then(|scan| scan.reports.as_ref());
                if reports.is_some_and(|reports| {
                    reports.bytes.get() > REPORTED_BYTES_MAX / 4 || reports.error.borrow().is_some()
                }) {
                    self.copy_reported(false).await?;
                }
            }
        }
        Ok(())
    }

    /// Copies the keys that have changed so far. `is_urgent`: also large ones that were read lately.
    pub(super) async fn copy_reported(&mut self, is_urgent: bool) -> Result<(), TransferError> {
        let Some((scan, reports)) =
            self.scan.as_mut().and_then(|scan| scan.reports.clone().map(|reports| (scan, reports)))
        else {
            return self.flush().await;
        };
        reports.drain().await?;
        let mut names = reports.names.take();
        let now = Instant::now();
        scan.round_since = reports.since.take();
        reports.bytes.set(0);
        self.changes_seen += names.len() as u64;
        for ((_, name), is_written) in &mut self.replay.watched {
            *is_written |= names.contains(name);
        }
        scan.resting.retain(|_, until| *until > now && !is_urgent);
        for name in names.extract_if(.., |name| scan.resting.contains_key(name)) {
            scan.deferred.entry(name).or_insert(now);
        }
        let rested = scan.deferred.extract_if(.., |name, _| !scan.resting.contains_key(name));
        names.extend(rested.map(|(name, _)| name));
        let names = Vec::from_iter(names);
        for database in if names.is_empty() { Vec::new() } else { self.used_databases().await? } {
            for names in names.chunks(BATCH_KEYS) {
                self.copy_keys(database, names.to_vec(), false).await?;
            }
        }
        if let Some(scan) = &mut self.scan {
            scan.round_since = None;
        }
        self.flush().await
    }

    async fn used_databases(&mut self) -> Result<Vec<u32>, ServerError> {
        self.source.keep_connected().await?;
        let Some(scan) = &mut self.scan else { return Ok(Vec::new()) };
        scan.databases.extend(self.source.conn.databases().await?);
        Ok(scan.databases.iter().copied().collect())
    }

    /// Reads keys and writes them. `is_counted`: they belong to the first copy.
    pub(crate) async fn copy_keys(
        &mut self,
        database: u32,
        mut names: Vec<Vec<u8>>,
        is_counted: bool,
    ) -> Result<(), TransferError> {
        names.retain(|name| (self.replay.route)(database, name).is_some());
        self.source.conn.select(database).await?;
        let sizes = sizes(&mut self.source.conn, &names).await?;
        let mut sized =
            names.into_iter().zip(sizes.into_iter().map(Option::unwrap_or_default)).peekable();
        while sized.peek().is_some() {
            let mut keys = Vec::new();
            let mut bytes = 0;
            let mut large = None;
            while bytes < BATCH_BYTES
                && let Some((name, size)) = sized.next()
            {
                large = large.or_else(|| (size > BATCH_BYTES).then(|| name.clone()));
                keys.push((database, name));
                bytes += size;
            }
            let begun = Instant::now();
            let count = keys.len() as u64;
            let huge = if bytes > KEY_BYTES_MAX { keys.last().cloned() } else { None };
            self.copy_batch(keys, huge).await?;
            if let Some((scan, name)) = self.scan.as_mut().zip(large) {
                scan.resting.insert(name, Instant::now() + begun.elapsed() * REST_FACTOR);
            }
            if is_counted {
                self.source.transfer.observer.moved(count, bytes);
            }
        }
        Ok(())
    }

    /// Reads some keys with DUMP, and writes them. `huge` is the key whose reply may be too large or too
    /// late; an error names it.
    async fn copy_batch(
        &mut self,
        keys: Vec<KeyId>,
        huge: Option<KeyId>,
    ) -> Result<(), TransferError> {
        let keys = Vec::from_iter(keys.into_iter().map(|key| (key, None)));
        let mut questions = Questions::new("DUMP");
        keys.iter().for_each(|key| ask(&mut questions, key, &self.source));
        questions.push(&[b"INFO", b"replication"]);
        let mut replies = match (self.source.conn.ask_all(&questions).await, huge) {
            (Err(error), Some((database, name))) => {
                let text = format!(
                    "the large key `{}` of database {database} cannot be read: {error}",
                    key_text(&name)
                );
                self.failed_key = Some((database, name));
                return Err(failed(text));
            }
            (replies, _) => replies?,
        };
        let position = replies.pop().and_then(|info| position_in(info.as_str()?));
        if let Some(scan) = &mut self.scan {
            scan.position = position;
            let payloads = replies.as_chunks().0.iter().filter_map(|[dump, _, _]| dump.as_bytes());
            scan.module_types.extend(payloads.filter_map(rdb::module_type).map(rdb::type_name));
        }
        for (key, replies) in keys.iter().zip(replies.as_chunks().0) {
            self.rewrite(key, replies)?;
        }
        self.flush().await?;
        self.replay.release_deadlines().await
    }
}
