//! Copies foreign servers into the groups of a product, and follows them like a replica (decision 21).
//!
//! ```text
//! driver: Origins::find() ─► connect() ─► epoch ───► copy() ─► keep_up() ... ─► finish() ─► open the product
//!               ▲                                       │ any error   │ verify()     │ refused
//!               └───────────────────────────────────────┴─────────────┴──────────────┘
//! ```
//!
//! | file         | content                                                       |
//! |--------------|---------------------------------------------------------------|
//! | `origins.rs` | finds the primaries behind the given addresses; `cluster.rs`  |
//! | `mark.rs`    | shows on the groups that their keys belong to the import      |
//! | `verify.rs`  | compares all keys; `duplicates.rs`: those on two sources      |
//! | `finish.rs`  | takes the last changes if the sources have stopped changing   |
//! | `warnings.rs`| what is left out, and what may harm a source                  |
//!
//! Each primary has a [`Follower`]. An event that it cannot follow, such as a flush, a failover or a
//! resharding, ends the import, and the driver begins a new one. Sources are only read (INVARIANT M-9).
//!
//! Bounds: the followers share the memory of one copy. Each has one connection to each group.

mod cluster;
mod duplicates;
mod finish;
mod mark;
mod origins;
mod verify;
mod warnings;

use std::cell::Cell;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::{ImportFeed, KeyGroup};
use admin_api::moves::CopyPhase;
use futures_util::future::{select_all, try_join_all};
use net::client::info_field;
use net::migrate::ServerMemory;
use routing::{BackendAddr, KeySpace};
use tokio::time::{Instant, sleep, timeout};

pub use self::cluster::ClusterView;
use self::duplicates::Excluded;
pub use self::finish::Finish;
pub use self::origins::{FollowedSource, ImportSource, Origins, SourceNotes};
use crate::checks::check_databases;
use crate::checks::memory::{CACHE_ADVICE, megabytes, room_for_copy};
use crate::copy::choice::check_clocks;
use crate::copy::follower::Follower;
use crate::copy::source::{CopySource, Marking};
use crate::copy::target::CopyTarget;
use crate::copy::{leftovers, route};
use crate::error::{TransferError, failed, key_text, unfit};
use crate::key_transfer::KeyTransfer;
use crate::observer::{TransferObserver, Unobserved};
use crate::request::TransferContext;
use crate::server::command_calls::CommandCalls;
use crate::server::scan::Scan;
use crate::server::{ANSWER_TIMEOUT, ServerConn, ServerError};
use crate::shared::functions::libraries;

/// The shortest and the longest pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(5);
const IDLE_PAUSE: Duration = Duration::from_millis(250);

/// The period in which sources and functions are examined.
const WATCH_PERIOD: Duration = Duration::from_secs(1);

/// The only connections that may write to the groups of a product.
pub struct ImportTargets(Vec<(KeyGroup, ServerConn)>);

impl ImportTargets {
    /// Connects, and closes the connections of earlier imports. A driver that can be replaced checks afterwards that it is still
    /// responsible.
    ///
    /// # Errors
    /// A primary does not answer.
    pub async fn connect(
        groups: &[KeyGroup],
        context: &TransferContext,
    ) -> Result<Self, TransferError> {
        let mut all = Vec::new();
        for group in groups {
            let transfer = KeyTransfer::inbound(None, group, context, Rc::new(Unobserved))?;
            all.push((
                group.clone(),
                leftovers::connect(&transfer, &transfer.request.target).await?,
            ));
        }
        Ok(Self(all))
    }

    /// The number of keys in all groups.
    ///
    /// # Errors
    /// A primary does not answer.
    pub async fn keys(&mut self) -> Result<u64, TransferError> {
        let mut keys = 0;
        for (_, conn) in &mut self.0 {
            keys += conn.key_count().await?;
        }
        Ok(keys)
    }

    /// Deletes all keys and functions.
    ///
    /// # Errors
    /// A primary does not answer, or another driver has taken over.
    pub async fn clear(&mut self, context: &TransferContext) -> Result<(), TransferError> {
        for (_, conn) in &mut self.0 {
            clear(conn, context).await?;
            if libraries(conn, &context.log).await?.is_some_and(|all| !all.is_empty()) {
                conn.expect(&[b"FUNCTION", b"FLUSH"]).await?;
            }
        }
        Ok(())
    }
}

async fn clear(conn: &mut ServerConn, context: &TransferContext) -> Result<(), ServerError> {
    if conn.databases().await?.is_empty() {
        return Ok(());
    }
    // FLUSHALL may be forbidden, or the server may be too old for ASYNC. The scan deletes what is left.
    conn.ask(&[b"FLUSHALL", b"ASYNC"], ANSWER_TIMEOUT).await?;
    for database in conn.databases().await? {
        conn.select(database).await?;
        let mut scan = Scan::new(&context.placement);
        while !scan.is_over() {
            let keys = scan.next_keys(conn).await?;
            conn.delete(&keys).await?;
        }
    }
    Ok(())
}

/// One primary of the sources.
struct Source {
    follower: Follower,
    feed: ImportFeed,
    origin: origins::Origin,
    /// The statistics of SWAPDB, which tracking does not report.
    swaps: CommandCalls,
    warnings: Vec<String>,
    excluded: Excluded,
}

/// Copies foreign servers into the groups of a product, and then follows their changes.
pub struct KeyImport {
    sources: Vec<Source>,
    /// The sources are independent servers, which can have the same key.
    is_pool: bool,
    watched_at: Instant,
    /// A comparison has found a difference.
    has_differed: bool,
}

impl KeyImport {
    /// Checks that the keys can be copied. Writes nothing. `observer` returns the observer for a source and a group.
    ///
    /// # Errors
    /// A server does not answer, or the keys do not fit.
    pub async fn connect(
        origins: &Origins,
        targets: &mut ImportTargets,
        directory: &Path,
        allows_eviction: bool,
        observer: impl Fn(usize, u16) -> Rc<dyn TransferObserver>,
    ) -> Result<Self, TransferError> {
        let mut sources = Vec::new();
        let mut bytes = 0;
        for (index, origin) in origins.all.iter().enumerate() {
            let mut copies = Vec::new();
            let mut first = None;
            for (group, _) in &targets.0 {
                let observer = observer(index, group.id);
                let mut transfer =
                    KeyTransfer::inbound(Some(&origin.addr), group, &origins.context, observer)?;
                transfer.request.options.allow_eviction = allows_eviction;
                let conn = leftovers::connect_beside(&transfer, &transfer.request.target).await?;
                copies.push(CopyTarget::new(&transfer, conn).await?);
                first.get_or_insert(transfer);
            }
            let first = first.ok_or_else(|| unfit("the product has no slots".to_owned()))?;
            let mut source = CopySource::connect(&first, Marking::Offsets).await?;
            for (_, conn) in &mut targets.0 {
                check_pair(origin, &mut source.conn, conn).await?;
            }
            let info = source.conn.info("memory").await?;
            // If the source does not report its size, the groups are only checked while they fill.
            bytes += number(&info, "used_memory_dataset").unwrap_or(0);
            let mut route = route::by_slots(&origins.context.placement, &copies);
            if let Some(slots) = origin.cluster.as_ref().map(|view| view.slots_of(&origin.addr)) {
                route = route::only(route, move |_, key| {
                    slots.get(KeySpace::Cluster.slot_of(key).index()) == Some(&true)
                });
            }
            let excluded = Excluded::default();
            if origins.is_pool {
                route = excluded.applied_to(route);
            }
            let follower =
                Follower::new(source, copies, route, directory.to_owned(), origins.all.len());
            sources.push(Source::new(follower, origin.clone(), excluded).await?);
        }
        for (group, conn) in &mut targets.0 {
            let all = u64::from(origins.context.placement.key_space().slot_count());
            check_fit(conn, bytes / all * group.slots.len() as u64, allows_eviction).await?;
        }
        Ok(Self {
            sources,
            is_pool: origins.is_pool,
            watched_at: Instant::now(),
            has_differed: false,
        })
    }

    /// The primaries, and how each is followed.
    #[must_use]
    pub fn feeds(&self) -> Vec<(String, ImportFeed)> {
        self.sources.iter().map(|source| (source.origin.addr.to_string(), source.feed)).collect()
    }

    /// What is left out, and what may harm a source.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        self.sources.iter().flat_map(|source| source.warnings.clone()).collect()
    }

    /// The processes and histories from which the keys of the groups come.
    #[must_use]
    pub fn followed(&self) -> Vec<FollowedSource> {
        let of_source = |Source { follower, origin, .. }: &Source| {
            let (history, offset) =
                follower.position().map(|position| (position.history, position.offset)).unzip();
            FollowedSource { run_id: origin.run_id.clone(), history, offset }
        };
        self.sources.iter().map(of_source).collect()
    }

    /// Checks that the sources are still the processes that were found.
    ///
    /// # Errors
    /// A source has restarted, was replaced or resharded, or does not answer.
    pub async fn check_sources(&mut self) -> Result<(), TransferError> {
        for Source { follower, origin, .. } in &mut self.sources {
            follower.source.keep_connected().await?;
            origin.check(&mut follower.source.conn).await?;
        }
        Ok(())
    }

    /// Replaces all keys and functions of the groups. Returns when clients may read.
    ///
    /// # Errors
    /// A server has failed, or a key cannot be copied.
    pub async fn copy(&mut self) -> Result<(), TransferError> {
        let extra = self.extra_libraries().await?;
        for (index, source) in self.sources.iter_mut().enumerate() {
            for target in &mut source.follower.replay.targets {
                // All sources write to the same groups, so only the first one clears them.
                if index == 0 {
                    for name in &extra {
                        // This request fails if only another group has the library, so its reply is ignored.
                        let request: &[&[u8]] = &[b"FUNCTION", b"DELETE", name.as_bytes()];
                        target.conn.ask(request, ANSWER_TIMEOUT).await?;
                    }
                    clear(&mut target.conn, &target.transfer.context).await?;
                }
                target.begin().await?;
            }
        }
        let copying = Cell::new(self.sources.len());
        let copies = self.sources.iter_mut().map(async |Source { follower, .. }| {
            follower.copy_snapshot().await?;
            follower.phase = CopyPhase::Following;
            copying.set(copying.get() - 1);
            // A source whose snapshot is complete follows its changes until the others are, too.
            while copying.get() > 0 {
                follower.keep_up().await?;
                sleep(IDLE_PAUSE / 5).await;
            }
            Ok::<_, TransferError>(())
        });
        try_join_all(copies).await?;
        loop {
            self.watch().await?;
            let mut reason = self.round().await?;
            for Source { follower, .. } in &mut self.sources {
                if reason.is_none() {
                    reason = follower.awaited_replica().await?;
                }
                follower.source.transfer.observer.waits(reason.clone());
            }
            if reason.is_none() {
                return Ok(());
            }
            sleep(IDLE_PAUSE).await;
        }
    }

    /// Returns when the next round is useful.
    pub async fn changed(&self) {
        sleep(ROUND_PAUSE).await;
        let changes = self.sources.iter().map(|source| Box::pin(source.follower.changed()));
        // The wait has a limit, so that a source without changes is still checked regularly.
        let _ = timeout(IDLE_PAUSE, select_all(changes)).await;
    }

    /// Applies the changes so far. Returns why a source cannot be followed at the moment.
    ///
    /// # Errors
    /// The sources cannot be followed any more.
    pub async fn keep_up(&mut self) -> Result<Option<String>, TransferError> {
        let outage = self.round().await?;
        if outage.is_none() && self.watched_at.elapsed() >= WATCH_PERIOD {
            self.watch().await?;
        }
        Ok(outage)
    }

    /// Why the changes of some keys are late although all sources answer.
    #[must_use]
    pub fn deferral(&self) -> Option<String> {
        self.sources.iter().find_map(|source| source.follower.deferral())
    }

    /// The key that has ended the import because of its size.
    #[must_use]
    pub fn failed_key(&self) -> Option<String> {
        let (database, name) =
            self.sources.iter().find_map(|source| source.follower.failed_key.as_ref())?;
        Some(format!("{database}:{:.200}", key_text(name)))
    }

    /// The number of keys in all groups.
    ///
    /// # Errors
    /// A primary does not answer.
    pub async fn keys(&mut self) -> Result<u64, TransferError> {
        let mut keys = 0;
        for target in
            self.sources.iter_mut().take(1).flat_map(|source| &mut source.follower.replay.targets)
        {
            keys += target.conn.key_count().await?;
        }
        Ok(keys)
    }

    async fn round(&mut self) -> Result<Option<String>, TransferError> {
        let outages =
            try_join_all(self.sources.iter_mut().map(|source| source.follower.keep_up())).await?;
        Ok(outages.into_iter().flatten().next())
    }

    /// Copies functions, and fails if a source has changed in a way that its feed does not show. Ignores outages.
    async fn watch(&mut self) -> Result<(), TransferError> {
        self.watched_at = Instant::now();
        for source in &mut self.sources {
            match source.watch().await {
                Err(error) if error.is_outage() => {}
                watched => watched.map_err(|error| failed(error.to_string()))?,
            }
        }
        Ok(())
    }

    /// Whether the given addresses now lead to other primaries than those that are followed. This is meant
    /// for the time of an outage.
    #[must_use]
    pub fn is_replaced_by(&self, origins: &Origins) -> bool {
        let own = self.sources.iter().map(|source| (&source.origin.addr, &source.origin.run_id));
        !own.eq(origins.all.iter().map(|origin| (&origin.addr, &origin.run_id)))
    }
}

impl Source {
    /// Chooses the feed for a source, and collects the warnings about it.
    async fn new(
        mut follower: Follower,
        origin: origins::Origin,
        excluded: Excluded,
    ) -> Result<Self, ServerError> {
        // Tracking also reports the changes of vector sets that are not replicated.
        let feed = if origin.has_sync && !follower.source.has_vector_writes() {
            ImportFeed::Replication
        } else if follower.use_scan().await? {
            ImportFeed::Tracking
        } else {
            ImportFeed::None
        };
        let swaps = CommandCalls::of(&mut follower.source.conn, "swapdb").await?;
        let mut warnings = warnings::warnings(&mut follower.source.conn, feed).await?;
        for target in &mut follower.replay.targets {
            target.try_transaction().await?;
        }
        let refusing = follower.replay.targets.iter().find(|target| !target.has_transactions);
        warnings.extend(refusing.map(|target| {
            format!(
                "{} refuses MULTI, so readers can miss a key of {} while it is replaced",
                target.conn.addr(),
                origin.addr
            )
        }));
        Ok(Self { follower, feed, origin, swaps, warnings, excluded })
    }

    /// Whether a cache has evicted keys until its last check.
    ///
    /// Further pieces and changes of an evicted key create it again, with a wrong value. Only a comparison finds that.
    fn has_evictions(&self) -> bool {
        self.follower.replay.targets.iter().any(|target| target.evicted > 0)
    }

    /// Whether the source can have changes that neither its feed nor its statistics show.
    fn may_change_unseen(&self) -> bool {
        self.feed == ImportFeed::None || self.swaps == CommandCalls::Unknown
    }

    async fn watch(&mut self) -> Result<(), ServerError> {
        let source = &mut self.follower.source;
        let targets = &mut self.follower.replay.targets;
        source.keep_connected().await?;
        let replication = self.origin.check(&mut source.conn).await?;
        let is_unfollowed = match self.feed {
            ImportFeed::Replication => source.has_new_vector_writes().await?,
            _ => CommandCalls::of(&mut source.conn, "swapdb").await? != self.swaps,
        };
        if is_unfollowed {
            let command = if self.feed == ImportFeed::Replication { "VADD" } else { "SWAPDB" };
            let addr = source.conn.addr();
            return Err(ServerError::Unfit(format!("{addr} has executed `{command}`")));
        }
        for target in targets {
            target.copy_functions(&mut source.conn).await?;
        }
        self.follower.note_history(&replication);
        Ok(())
    }
}

async fn check_pair(
    origin: &origins::Origin,
    source: &mut ServerConn,
    target: &mut ServerConn,
) -> Result<(), ServerError> {
    let target_server = target.info("server").await?;
    let target_replication = target.info("replication").await?;
    let source_replication = source.info("replication").await?;
    let is_same =
        |info, text, name| info_field(info, name).is_some_and(|value| Some(value) == text);
    if is_same(&target_server, Some(&*origin.run_id), "run_id")
        || is_same(
            &target_replication,
            info_field(&source_replication, "master_replid"),
            "master_replid",
        )
    {
        return Err(ServerError::Unfit(format!("{} belongs to the product itself", origin.addr)));
    }
    check_databases(source, target, 0).await?;
    check_clocks(source, target).await
}

/// Fails if `bytes` do not fit into a target. The keys of an earlier attempt do not count, because they are
/// deleted first.
async fn check_fit(
    target: &mut ServerConn,
    bytes: u64,
    allows_eviction: bool,
) -> Result<(), ServerError> {
    let info = target.info("memory").await?;
    let memory = ServerMemory::parse(&info);
    let freed = number(&info, "used_memory_dataset");
    if memory.evicts && allows_eviction {
        return Ok(());
    }
    let advice = if memory.evicts { CACHE_ADVICE } else { "" };
    let emptied = ServerMemory { used: memory.used.saturating_sub(freed.unwrap_or(0)), ..memory };
    match room_for_copy(emptied).filter(|room| *room < bytes) {
        Some(room) => Err(ServerError::Unfit(format!(
            "the keys do not fit into {}: its share is about {}, and it has room for {}. Raise \
             its `maxmemory`, or add groups{advice}",
            target.addr(),
            megabytes(bytes),
            megabytes(room)
        ))),
        None => Ok(()),
    }
}

fn number(info: &str, name: &str) -> Option<u64> {
    info_field(info, name)?.parse().ok()
}

/// An address that a server has announced, with the scheme of the address that was asked.
fn announced(host: &str, port: &str, asked: &BackendAddr) -> Option<BackendAddr> {
    let host = if host.is_empty() { asked.host() } else { host };
    let text = if host.contains(':') && !host.starts_with('[') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    };
    Some(text.parse::<BackendAddr>().ok()?.with_tls(asked.is_tls()))
}
