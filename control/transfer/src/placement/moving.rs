//! Moves keys that no client uses from one server to another, and never overwrites one.
//!
//! ```text
//! source: DUMP ─► target: write under a staging name, RENAMENX ─► its replicas and its disk have it ─► source: UNLINK
//! ```
//!
//! So a key only appears whole, and after a crash both servers may have equal copies. Values are converted like those of a copy, so
//! the servers may have different versions, and need no connection to each other.
//!
//! Bounds: [`BATCH_KEYS_MAX`] keys and about [`BATCH_BYTES`] at a time; [`KEY_BYTES_MAX`] for a key.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use net::migrate::ServerMemory;
use resp::value::Value;
use routing::BackendAddr;
use slog::warn;
use tokio::time::{Instant, sleep};

use super::RuleChange;
use super::search::{Goal, Misplaced, Route};
use crate::checks::trial::staging_key;
use crate::confirm::{ReadReplicas, Replicated, Side, await_replicas};
use crate::copy::source::{ServerVersion, server_time};
use crate::copy::values::requests_for;
use crate::error::key_text;
use crate::fsync::{FsyncSettings, await_fsync, pauses_fsync};
use crate::server::scan::sizes;
use crate::server::{Questions, ServerConn, ServerError};
use crate::shared::compare::fingerprints;

const BATCH_KEYS_MAX: usize = 500;
const BATCH_BYTES: usize = 2 << 20;

/// DUMP of a larger key would block its server for seconds.
const KEY_BYTES_MAX: u64 = 200 << 20;

/// How long a server waits for its replicas.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(5);
const REPLICA_PAUSE: Duration = Duration::from_millis(10);

/// The name of the connections that write. It is the same for all drivers, so that each ends those of an earlier one.
const WRITER_NAME: &str = "keyway-placement";

/// Moves keys that no client uses to their new servers. It never overwrites a key.
pub(super) struct KeyMover<'m, 'c> {
    change: &'m RuleChange<'c>,
    servers: Vec<Server>,
}

struct Server {
    conn: ServerConn,
    version: ServerVersion,
}

/// A key that the target has under a staging name.
struct Staged<'k> {
    key: &'k Vec<u8>,
    deadline: Option<u64>,
}

/// Keys that the target of their route and its replicas have, so that the source may delete them.
struct CopiedBatch {
    keys: Vec<Vec<u8>>,
    replicated: Replicated,
}

impl<'m, 'c> KeyMover<'m, 'c> {
    /// Makes sure that no server executes a request of an earlier attempt later.
    pub(super) async fn fence(change: &RuleChange<'_>) -> Result<(), ServerError> {
        if change.primaries.are_same() {
            return Ok(());
        }
        for addr in &change.primaries.servers() {
            change.context.connect(addr, None).await?.fence(WRITER_NAME).await?;
        }
        Ok(())
    }

    /// Connects to the servers of some keys.
    pub(super) async fn connect(
        change: &'m RuleChange<'c>,
        keys: &Misplaced,
    ) -> Result<Self, ServerError> {
        let mut servers = Vec::new();
        for addr in BTreeSet::from_iter(keys.routes.keys().flat_map(|(from, to, _)| [from, to])) {
            let mut conn = change.context.connect(addr, None).await?;

            servers.push(Server { version: ServerVersion::of(&mut conn).await?, conn });
        }
        Ok(Self { change, servers })
    }

    /// The source and the target of a route, each with the database of the route selected.
    async fn ends(
        &mut self,
        (from, to, database): &Route,
    ) -> Result<[&mut Server; 2], ServerError> {
        let places = [from, to].map(|addr| {
            self.servers.iter().position(|server| server.conn.addr() == addr).unwrap_or(usize::MAX)
        });
        let mut ends = self
            .servers
            .get_disjoint_mut(places)
            .map_err(|error| ServerError::Unfit(error.to_string()))?;
        for server in &mut ends {
            server.conn.select(*database).await?;
        }
        Ok(ends)
    }

    /// Checks that the keys can move, and returns their size.
    pub(super) async fn check(&mut self, found: &Misplaced) -> Result<u64, ServerError> {
        let mut needed: BTreeMap<&BackendAddr, u64> = BTreeMap::new();
        for (route, keys) in &found.routes {
            // Two servers must not send the same key to the same target and database.
            for (other, theirs) in found
                .routes
                .range(..route.clone())
                .filter(|(other, _)| (&other.1, other.2) == (&route.1, route.2))
            {
                if let Some(key) = keys.iter().find(|key| theirs.binary_search(key).is_ok()) {
                    return Err(conflict(key, [&route.0, &other.0], route.2));
                }
            }
            let [source, target] = self.ends(route).await?;
            for keys in keys.chunks(BATCH_KEYS_MAX) {
                let own = sizes(&mut source.conn, keys).await?;
                let other = sizes(&mut target.conn, keys).await?;
                let mut doubles = Vec::new();
                let mut double_sizes = Vec::new();
                for ((key, own), other) in keys.iter().zip(own).zip(other) {
                    let Some(size) = own else { continue };
                    if size > KEY_BYTES_MAX {
                        return Err(ServerError::Unfit(format!(
                            "the key `{}` has more than {} MB: first move its new slot to {}, \
                             so that it can stay there",
                            key_text(key),
                            KEY_BYTES_MAX >> 20,
                            route.0
                        )));
                    }
                    // A key that the target has needs no room there. But its entry in `needed` lets
                    // the replicas of that target be checked.
                    let needed = needed.entry(&route.1).or_default();
                    match other {
                        None => *needed += size,
                        Some(other_size) => {
                            doubles.push(key.as_slice());
                            double_sizes.push(size.max(other_size));
                        }
                    }
                }
                for (batch, _) in batches(&doubles, double_sizes) {
                    let verdicts = source.are_redundant_with(target, batch).await?;
                    if let Some((key, _)) = batch.iter().zip(verdicts).find(|(_, is_same)| !is_same)
                    {
                        return Err(conflict(key, [&route.0, &route.1], route.2));
                    }
                }
            }
        }
        for server in &mut self.servers {
            if let Some(bytes) = needed.get(server.conn.addr()) {
                server.check_room(*bytes).await?;
                server.await_replicas(self.change, Side::Target).await?;
            }
        }
        Ok(needed.values().sum())
    }

    /// Checks that the replicas of all servers will delete their keys, too. A change that has begun does not wait for that.
    pub(super) async fn check_sources(&mut self) -> Result<(), ServerError> {
        for server in &mut self.servers {
            server.await_replicas(self.change, Side::Source).await?;
        }
        Ok(())
    }

    /// Moves the keys that exist. On the way back, one that differs from a key of its target stays where it is.
    pub(super) async fn move_all(
        &mut self,
        found: &Misplaced,
        goal: Goal,
    ) -> Result<(), ServerError> {
        let change = self.change;
        let check_driver = self.change.check_driver;
        for Server { conn, .. } in &mut self.servers {
            check_driver().map_err(ServerError::Unfit)?;
            conn.fence(WRITER_NAME).await?;
            conn.expect(&[b"CLIENT", b"SETNAME", WRITER_NAME.as_bytes()]).await?;
        }
        let mut copied = Vec::new();
        for (route, keys) in &found.routes {
            copied.push((route, self.copy_route(route, keys, goal).await?));
        }
        // ORDER: clients wait meanwhile, so all keys share one wait for the disks.
        let disks = self.targets(found).map(|target| await_fsync(&mut target.conn));
        join_all(disks).await.into_iter().collect::<Result<(), _>>()?;
        for (route, batches) in copied {
            let [source, target] = self.ends(route).await?;
            for CopiedBatch { keys, replicated } in batches {
                check_driver().map_err(ServerError::Unfit)?;
                replicated.delete(&mut source.conn, &keys).await?;
            }
            if goal == Goal::New {
                target.await_readers(change).await?;
                // A failure only causes a warning, because the way back would wait for the same replica. If
                // that replica takes over, it has stray keys, which no client sees.
                if let Err(error) = source.await_replicas(change, Side::Source).await {
                    warn!(
                        change.context.log,
                        "a replica may still have keys that have moved";
                        "error" => %error
                    );
                }
            }
        }
        Ok(())
    }

    /// Copies the keys of one route to its target, in batches.
    async fn copy_route(
        &mut self,
        route: &Route,
        keys: &[Vec<u8>],
        goal: Goal,
    ) -> Result<Vec<CopiedBatch>, ServerError> {
        let change = self.change;
        let [source, target] = self.ends(route).await?;
        source.discard_staged().await?;
        target.discard_staged().await?;
        let mut all_copied = Vec::new();
        for keys in keys.chunks(BATCH_KEYS_MAX) {
            let sizes = sizes(&mut source.conn, keys).await?;
            for (batch, bytes) in batches(keys, sizes.into_iter().map(Option::unwrap_or_default)) {
                if goal == Goal::New {
                    target.check_room(bytes).await?;
                }
                (change.check_driver)().map_err(ServerError::Unfit)?;
                let copied = source.copy_to(target, batch, goal).await?;
                if !copied.is_empty() {
                    let replicated = target.await_replicas(change, Side::Target).await?;
                    all_copied.push(CopiedBatch { keys: copied, replicated });
                }
            }
        }
        Ok(all_copied)
    }

    /// Whether the move of these keys may have to wait for the disk of a target.
    pub(super) async fn awaits_fsync(&mut self, found: &Misplaced) -> Result<bool, ServerError> {
        for target in self.targets(found) {
            if FsyncSettings::of(&mut target.conn).await?.delay_writes() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The risk that requests wait for the disk of a target until its snapshot or rewrite has ended.
    pub(super) async fn risk_of_paused_fsync(
        &mut self,
        found: &Misplaced,
    ) -> Result<Option<String>, ServerError> {
        for target in self.targets(found) {
            if pauses_fsync(&mut target.conn).await? {
                return Ok(Some(format!(
                    "{} saves a file and has `no-appendfsync-on-rewrite yes`, so requests for the \
                     keys of these rules will wait until it has finished, or fail",
                    target.conn.addr()
                )));
            }
        }
        Ok(None)
    }

    /// The servers that receive some of these keys.
    fn targets(&mut self, found: &Misplaced) -> impl Iterator<Item = &mut Server> {
        self.servers
            .iter_mut()
            .filter(|server| found.routes.keys().any(|(_, to, _)| to == server.conn.addr()))
    }
}

impl Server {
    /// Sends requests that must all succeed.
    async fn expect_all(
        &mut self,
        questions: &Questions,
        command: &[u8],
    ) -> Result<Vec<Value>, ServerError> {
        let replies = self.conn.ask_all(questions).await?;
        match replies.iter().find_map(Value::as_error) {
            Some(error) => Err(self.conn.refused(&[command], error)),
            None => Ok(replies),
        }
    }

    /// Deletes leftover staging keys. It only writes if there are any, because a server that refuses writes
    /// must not prevent the way back.
    async fn discard_staged(&mut self) -> Result<(), ServerError> {
        let names = Vec::from_iter((0..BATCH_KEYS_MAX).map(staging_key));
        let request =
            Vec::from_iter([&b"EXISTS"[..]].into_iter().chain(names.iter().map(Vec::as_slice)));
        match self.conn.expect(&request).await?.as_integer() {
            Some(0) => Ok(()),
            _ => self.conn.delete(&names).await,
        }
    }

    async fn check_room(&mut self, bytes: u64) -> Result<(), ServerError> {
        match ServerMemory::parse(&self.conn.info("memory").await?).room() {
            Some(room) if room < bytes => Err(ServerError::Unfit(format!(
                "{} has no room for {} MB of keys: raise its `maxmemory`, or move slots away \
                 from it",
                self.conn.addr(),
                bytes.div_ceil(1 << 20)
            ))),
            _ => Ok(()),
        }
    }

    async fn await_replicas(
        &mut self,
        change: &RuleChange<'_>,
        side: Side,
    ) -> Result<Replicated, ServerError> {
        let addr = self.conn.addr().clone();
        let awaited = || (change.replicas)(&addr, side);
        let confirmed = await_replicas(&mut self.conn, change.context, awaited, |time, _| {
            time < REPLICA_TIMEOUT
        });
        confirmed.await?.map_err(|unconfirmed| refusal(&unconfirmed.reason))
    }

    /// Waits until the replicas that serve reads have the keys. Before that, they would tell clients that the
    /// keys are missing.
    async fn await_readers(&mut self, change: &RuleChange<'_>) -> Result<(), ServerError> {
        let deadline = Instant::now() + REPLICA_TIMEOUT;
        let mut readers = ReadReplicas::default();
        let named = (change.replicas)(self.conn.addr(), Side::Target).readers;
        while let Some(reason) =
            readers.awaited(&mut self.conn, named.clone(), change.context).await?
        {
            if Instant::now() >= deadline {
                return Err(refusal(&reason));
            }
            sleep(REPLICA_PAUSE).await;
        }
        Ok(())
    }

    /// Copies keys to `target`, and returns those that this server may delete afterwards. It writes no key
    /// that the target has, so keys can return to a server that has refused to delete them.
    async fn copy_to(
        &mut self,
        target: &mut Self,
        keys: &[Vec<u8>],
        goal: Goal,
    ) -> Result<Vec<Vec<u8>>, ServerError> {
        let mut questions = Questions::new("EXISTS");
        let mut missing = Vec::new();
        let mut doubles = Vec::new();
        let mut copied = Vec::new();
        keys.iter().for_each(|key| questions.push(&[b"EXISTS", key]));
        let own = self.expect_all(&questions, b"EXISTS").await?;
        for ((key, own), other) in
            keys.iter().zip(own).zip(target.expect_all(&questions, b"EXISTS").await?)
        {
            match [own, other].map(|reply| reply.as_integer() != Some(0)) {
                [false, _] => {}
                [true, false] => missing.push(key.clone()),
                [true, true] => doubles.push(key.as_slice()),
            }
        }
        for (key, is_redundant) in
            doubles.iter().zip(self.are_redundant_with(target, &doubles).await?)
        {
            if is_redundant {
                copied.push(key.to_vec());
            } else if goal == Goal::New {
                let servers = [self.conn.addr(), target.conn.addr()];
                return Err(conflict(key, servers, self.conn.database()));
            }
        }
        let staged = self.stage(target, &missing).await?;
        copied.extend(self.rename(target, &staged).await?);
        Ok(copied)
    }

    /// Writes the keys that exist to the target, each under the staging name of its place in the result.
    async fn stage<'k>(
        &mut self,
        target: &mut Self,
        keys: &'k [Vec<u8>],
    ) -> Result<Vec<Staged<'k>>, ServerError> {
        debug_assert!(
            keys.len() <= BATCH_KEYS_MAX,
            "`discard_staged` would not delete the staging names of further keys"
        );
        let is_absolute = self.version.has_absolute_deadlines();
        let now = if is_absolute { 0 } else { server_time(&mut self.conn).await? };
        let mut reads = Questions::new("DUMP");
        for key in keys {
            // ORDER: the deadline is read before the value, so that a key that expires in between does not
            // lose its deadline.
            reads.push(&[if is_absolute { b"PEXPIRETIME" } else { b"PTTL" }, key]);
            reads.push(&[b"DUMP", key]);
        }
        let replies = self.expect_all(&reads, b"DUMP").await?;
        let mut writes = Questions::new("RESTORE");
        let mut staged = Vec::new();
        for (key, [expiry, value]) in keys.iter().zip(replies.as_chunks().0) {
            let (name, Some(payload)) = (staging_key(staged.len()), value.as_bytes()) else {
                continue;
            };
            let unfit = |error| {
                ServerError::Unfit(format!(
                    "the key `{}` cannot move to {}: {error}",
                    key_text(key),
                    target.conn.addr()
                ))
            };
            for request in requests_for(&name, payload, target.version.format()).map_err(unfit)? {
                writes.push_encoded(&request);
                if writes.bytes() >= BATCH_BYTES {
                    target
                        .expect_all(
                            &std::mem::replace(&mut writes, Questions::new("RESTORE")),
                            b"RESTORE",
                        )
                        .await?;
                }
            }
            let deadline = expiry
                .as_integer()
                .and_then(|time| u64::try_from(time).ok())
                .map(|time| time.saturating_add(now));
            if let Some(deadline) = deadline {
                writes.push(&[b"PEXPIREAT", &name, deadline.to_string().as_bytes()]);
            }
            staged.push(Staged { key, deadline });
        }
        target.expect_all(&writes, b"RESTORE").await.map(|_| staged)
    }

    /// Gives staged keys their real names. Returns the keys that this server may delete.
    async fn rename(
        &mut self,
        target: &mut Self,
        staged: &[Staged<'_>],
    ) -> Result<Vec<Vec<u8>>, ServerError> {
        let mut renames = Questions::new("RENAMENX");
        let mut copied = Vec::new();
        staged
            .iter()
            .enumerate()
            .for_each(|(place, one)| renames.push(&[b"RENAMENX", &staging_key(place), one.key]));
        let replies = target.conn.ask_all(&renames).await?;
        target.discard_staged().await?;
        let now = server_time(&mut target.conn).await?;
        for (Staged { key, deadline }, reply) in staged.iter().zip(replies) {
            let has_expired = deadline.is_some_and(|deadline| deadline <= now);
            if reply.as_integer() == Some(1)
                || has_expired
                || self.are_redundant_with(target, &[key.as_slice()]).await? == [true]
            {
                copied.push((*key).clone());
            } else if let Some(error) = reply.as_error() {
                return Err(target.conn.refused(&[b"RENAMENX"], error));
            } else {
                return Err(conflict(
                    key,
                    [self.conn.addr(), target.conn.addr()],
                    self.conn.database(),
                ));
            }
        }
        Ok(copied)
    }

    /// For each key, whether deleting it here loses nothing, because the other server has the same value, or
    /// the key has expired. After an interruption, both servers may have all keys of a change.
    async fn are_redundant_with(
        &mut self,
        other: &mut Self,
        keys: &[&[u8]],
    ) -> Result<Vec<bool>, ServerError> {
        debug_assert_eq!(
            self.conn.database(),
            other.conn.database(),
            "a key of another database is no copy"
        );
        let their_prints = fingerprints(&mut other.conn, keys).await?;
        let own_prints = fingerprints(&mut self.conn, keys).await?;
        let mut questions = Questions::new("TYPE");
        keys.iter().for_each(|key| questions.push(&[b"TYPE", key]));
        // A fingerprint leaves out the content of module types, and has only the registers of a
        // HyperLogLog. So for these types and for strings, the bytes are compared, too. For the
        // other types, TYPE stands in for a read.
        let mut reads = Questions::new("read for comparison");
        for (key, kind) in keys.iter().zip(self.expect_all(&questions, b"TYPE").await?) {
            let command: &[u8] = match kind.as_str() {
                Some("none" | "hash" | "list" | "set" | "zset" | "stream") => b"TYPE",
                Some("string") => b"GET",
                _ => b"DUMP",
            };
            reads.push(&[command, key]);
        }
        let their_bytes = other.conn.ask_all(&reads).await?;
        let own_bytes = self.expect_all(&reads, b"read for comparison").await?;
        // ORDER: this is asked last, so that it covers a key that has expired during the comparison.
        let kinds = self.expect_all(&questions, b"TYPE").await?;
        let is_redundant = |(index, kind): (usize, &Value)| {
            kind.as_str() == Some("none")
                || (own_prints.get(index) == their_prints.get(index)
                    && own_bytes.get(index) == their_bytes.get(index))
        };
        Ok(kinds.iter().enumerate().map(is_redundant).collect())
    }
}

/// Splits keys with these sizes into batches of about [`BATCH_BYTES`]. Returns each with its size.
fn batches<K>(mut keys: &[K], sizes: impl IntoIterator<Item = u64>) -> Vec<(&[K], u64)> {
    let mut sizes = sizes.into_iter();
    let mut all = Vec::new();
    while !keys.is_empty() {
        let mut bytes = 0;
        let last = sizes.position(|size| {
            bytes += size;
            bytes >= BATCH_BYTES as u64
        });
        let length = last.map_or(keys.len(), |last| last + 1);
        all.push((keys.split_off(..length).unwrap_or_default(), bytes));
    }
    all
}

fn conflict(key: &[u8], [one, other]: [&BackendAddr; 2], database: u32) -> ServerError {
    ServerError::Unfit(format!(
        "the key `{}` of database {database} exists on both {one} and {other}, and Keyway \
         overwrites neither. Both may have accepted data: merge them into one, and delete the \
         other on its server",
        key_text(key)
    ))
}

fn refusal(reason: &str) -> ServerError {
    ServerError::Unfit(format!("the change cannot continue, because {reason}"))
}
