//! A target of a copy.
//!
//! All writes use one connection, which is never replaced. So a target that restarts ends the copy, and so does a newer
//! driver (`leftovers.rs`). Other ways to lose keys of the copy show in INFO: evictions, flushes, and another role.
//!
//! The target may serve other slots, so the copy ends before the target is full.

use std::mem::{replace, take};
use std::time::Duration;

use net::client::info_field;
use net::migrate::ServerMemory;
use resp::value::Value;
use tokio::time::Instant;

use super::changes::arguments;
use super::check_reply;
use super::growth::Growth;
use super::leftovers::owner::SwitchMark;
use super::records::ValuePiece;
use super::source::ServerVersion;
use crate::checks::memory;
use crate::checks::memory::KeyLimit;
use crate::confirm::{ReadReplicas, Replicated, Side, Unconfirmed};
use crate::error::{TransferError, failed, named, unfit};
use crate::fsync::FsyncWait;
use crate::key_transfer::KeyTransfer;
use crate::server::{Questions, ServerConn, ServerError};
use crate::shared::functions;

/// The period of the checks. It also keeps the connection from being idle.
const CHECK_PERIOD: Duration = Duration::from_millis(500);

/// The commands that remove keys without naming them.
const FLUSHES: [&str; 3] = ["cmdstat_flushall", "cmdstat_flushdb", "cmdstat_swapdb"];

/// Requests whose replies are not read yet.
#[derive(Default)]
struct Posted {
    /// The requests, if they were sent in a transaction.
    queued: Option<Questions>,
    count: usize,
    /// Whether the last request is `INFO memory`.
    has_info: bool,
    copied: (u64, u64),
}

/// A server to which a copy writes, with its connection and the requests that are not sent yet.
pub(crate) struct CopyTarget {
    pub(crate) transfer: KeyTransfer,
    pub(crate) conn: ServerConn,
    pub(crate) version: ServerVersion,
    pub(crate) limit: KeyLimit,
    /// The requests that are not sent yet.
    pub(crate) requests: Questions,
    /// Whether `requests` are to be sent in a transaction.
    pub(crate) is_atomic: bool,
    /// Whether [`Self::try_transaction`] has found that the target permits transactions.
    pub(crate) has_transactions: bool,
    /// The keys and bytes of the snapshot among `requests`.
    pub(crate) copied: (u64, u64),
    /// The memory that the changes among `requests` need.
    pub(crate) growth: Growth,
    pub(crate) switch: SwitchMark,
    pub(crate) readers: ReadReplicas,
    /// The wait until the disk of the target has the snapshot.
    pub(crate) fsync: FsyncWait,
    /// The keys that a cache has evicted until the last check.
    pub(crate) evicted: u64,
    memory: ServerMemory,
    /// The numbers of evictions and of flushes on the target before the copy. `None` until the next
    /// check sets them.
    counts: Option<(u64, u64)>,
    checked_at: Instant,
    posted: Posted,
}

impl CopyTarget {
    /// `conn` has a name by which a newer driver finds it.
    pub(crate) async fn new(
        transfer: &KeyTransfer,
        mut conn: ServerConn,
    ) -> Result<Self, TransferError> {
        let mut target = Self {
            transfer: transfer.clone(),
            version: ServerVersion::of(&mut conn).await?,
            limit: KeyLimit::of(&mut conn).await?,
            switch: SwitchMark::of_process(&conn.info("server").await?),
            conn,
            requests: Questions::new("copy"),
            is_atomic: false,
            has_transactions: false,
            copied: (0, 0),
            growth: Growth::default(),
            readers: ReadReplicas::default(),
            fsync: FsyncWait::default(),
            evicted: 0,
            memory: ServerMemory::default(),
            counts: None,
            checked_at: Instant::now(),
            posted: Posted::default(),
        };
        target.check().await.map(|_| target)
    }

    /// Finds out whether the target permits MULTI and EXEC.
    pub(crate) async fn try_transaction(&mut self) -> Result<(), ServerError> {
        let replies = self.conn.ask_all(&Questions::new("MULTI").in_transaction()).await?;
        self.has_transactions = replies.iter().all(|reply| reply.as_error().is_none());
        Ok(())
    }

    /// Fails if a piece has a string so long that the target would close the connection. Repeating the copy
    /// cannot help then.
    pub(crate) fn check_length(&self, piece: &ValuePiece<'_>) -> Result<(), TransferError> {
        if !self.limit.is_exceeded_by(piece.request.len()) {
            return Ok(());
        }
        let mut spans = Vec::new();
        let longest =
            arguments(piece.request, &mut spans)?.iter().map(<[u8]>::len).max().unwrap_or(0);
        if !self.limit.is_exceeded_by(longest) {
            return Ok(());
        }
        Err(unfit(format!(
            "{} cannot {}: {}",
            named(piece.database, piece.key),
            self.transfer.verb(),
            self.limit.refusal(self.conn.addr(), longest)
        )))
    }

    /// Whether the target may evict keys to make room for the keys of an import or a load.
    pub(crate) fn is_cache(&self) -> bool {
        self.transfer.is_inbound
            && self.transfer.request.options.allow_eviction
            && self.memory.evicts
    }

    /// Whether the memory of the target must be checked before it gets further requests.
    pub(crate) fn may_fill_up(&self) -> bool {
        !self.is_cache()
            && memory::room_for_copy(self.memory)
                .is_some_and(|room| self.growth.is_enough_for(room))
    }

    /// Whether [`Self::post`] would check the target first.
    pub(crate) fn needs_check(&self) -> bool {
        self.checked_at.elapsed() >= CHECK_PERIOD
    }

    /// Sends the requests, and returns their replies.
    pub(crate) async fn send(&mut self) -> Result<Vec<Value>, TransferError> {
        self.post().await?;
        self.collect().await
    }

    /// Sends the requests. Nothing else may use the connection before [`Self::collect`].
    pub(crate) async fn post(&mut self) -> Result<(), TransferError> {
        if self.needs_check() {
            self.check().await?;
        }
        let mut requests = replace(&mut self.requests, Questions::new("copy"));
        let is_atomic = take(&mut self.is_atomic);
        if requests.count() == 0 {
            return Ok(());
        }
        // For a moment, the target holds both the requests and their values.
        let needed = take(&mut self.growth).named.saturating_add(2 * requests.bytes() as u64);
        if !self.is_cache() {
            memory::check_room(&self.transfer, self.memory, needed)?;
        }
        let has_info = self.memory.limit > 0;
        if has_info {
            requests.push(&[b"INFO", b"memory"]);
        }
        let count = requests.count();
        let transaction = is_atomic.then(|| requests.in_transaction());
        self.conn.post(transaction.as_ref().unwrap_or(&requests)).await?;
        self.posted = Posted {
            queued: transaction.map(|_| requests),
            count,
            has_info,
            copied: take(&mut self.copied),
        };
        Ok(())
    }

    /// The replies to the requests that were posted, if any.
    pub(crate) async fn collect(&mut self) -> Result<Vec<Value>, TransferError> {
        let Posted { queued, count, has_info, copied: (keys, bytes) } = take(&mut self.posted);
        let mut replies = match queued {
            Some(requests) => self.replies_of_transaction(&requests).await?,
            None => self.conn.replies("copy", count).await?,
        };
        if has_info && let Some(info) = replies.pop() {
            let info = check_reply(&self.conn, "INFO", Some(&info))?;
            self.memory = ServerMemory::parse(info.as_str().unwrap_or_default());
        }
        if keys > 0 || bytes > 0 {
            self.transfer.note_moved(keys, bytes);
        }
        Ok(replies)
    }

    async fn replies_of_transaction(
        &mut self,
        requests: &Questions,
    ) -> Result<Vec<Value>, ServerError> {
        // MULTI and EXEC have replies, too.
        let mut replies = self.conn.replies("copy", requests.count() + 2).await?;
        match replies.pop() {
            Some(Value::Array(executed)) => Ok(executed),
            // Without a permission for MULTI, each request has been executed by itself.
            _ if replies.first().and_then(Value::as_error).is_some() => Ok(replies.split_off(1)),
            // The target has refused a request, and so executed none. They are sent again without a
            // transaction, so that the keys of the other requests need no repair.
            _ => self.conn.ask_all(requests).await,
        }
    }

    /// Accepts the flushes and evictions so far. Call it while the target has no keys of the copy yet.
    pub(crate) async fn begin(&mut self) -> Result<(), TransferError> {
        self.counts = None;
        self.check().await.map(drop)
    }

    /// Gives the target the current function libraries of the source. They are read from the source, not from
    /// the snapshot or the changes.
    pub(crate) async fn copy_functions(
        &mut self,
        source: &mut ServerConn,
    ) -> Result<(), ServerError> {
        let earlier = self.transfer.attempts(|attempts| take(&mut attempts.libraries));
        let libraries = functions::copy(source, &mut self.conn, &self.transfer, earlier).await?;
        self.transfer.attempts(|attempts| attempts.libraries = libraries);
        Ok(())
    }

    /// Fails if the target may have lost keys of the copy. Returns its INFO.
    pub(crate) async fn check(&mut self) -> Result<String, TransferError> {
        let mut questions = Questions::new("INFO");
        for section in ["memory", "stats", "replication", "commandstats"] {
            questions.push(&[b"INFO", section.as_bytes()]);
        }
        let mut info = String::new();
        for reply in self.conn.ask_all(&questions).await? {
            info.push_str(
                check_reply(&self.conn, "INFO", Some(&reply))?.as_str().unwrap_or_default(),
            );
        }
        self.memory = ServerMemory::parse(&info);
        self.checked_at = Instant::now();
        let number = |text: &str| text.parse::<u64>().ok();
        let calls =
            |name| number(info_field(&info, name)?.strip_prefix("calls=")?.split(',').next()?);
        let evictions = match info_field(&info, "evicted_keys").and_then(number) {
            Some(count) => count,
            None if !self.memory.evicts => 0,
            None => {
                return Err(unfit(format!(
                    "{} may evict keys, and its INFO does not count them: set its \
                     `maxmemory-policy` to `noeviction` until the keys are copied",
                    self.conn.addr()
                )));
            }
        };
        let flushes = FLUSHES.into_iter().filter_map(calls).sum();
        let mut before = *self.counts.get_or_insert((evictions, flushes));
        if self.is_cache() {
            self.evicted = evictions.saturating_sub(before.0);
            // A cache may evict, so its evictions are counted and do not fail the checks below.
            before.0 = evictions;
        }
        let addr = self.conn.addr();
        if info_field(&info, "role") != Some("master") {
            return Err(failed(format!("the target {addr} has become a replica")));
        }
        if evictions > before.0 {
            self.transfer.observer.evicted(evictions - before.0);
            return Err(memory::no_room(&self.transfer, true, "has evicted keys").into());
        }
        if (evictions, flushes) != before {
            let text = format!(
                "{addr} has flushed a database or reset its statistics, so it may have lost \
                 keys of the copy"
            );
            return Err(unfit(text));
        }
        Ok(info)
    }

    /// Asks once whether a replica that takes over from this target has all writes of the copy
    /// (INVARIANT M-2). If not, the inner error says why.
    pub(crate) async fn confirm(&mut self) -> Result<Result<Replicated, Unconfirmed>, ServerError> {
        let KeyTransfer { observer, context, .. } = &self.transfer;
        let goal = self.conn.info("replication").await?;
        observer.replicas(Side::Target).confirm(&mut self.conn, &goal, context).await
    }
}
