//! Keeps targets equal to a source: the part that a copy of slots and an import have in common.
//!
//! ```text
//! SYNC or PSYNC ─► feed ─► spool ───┐
//! SCAN and tracking ─► DUMP ────────┴─► route ─► replay ─► targets
//! ```
//!
//! The owner of a follower decides when it advances. After an error the follower cannot continue, unless the
//! error comes from [`CopySource::mark`].

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use admin_api::keys::StreamPosition;
use admin_api::moves::{CopyPhase, CopyReport};
use bytes::{Buf as _, Bytes};
use tokio::time::{Instant, sleep, timeout};

use super::changes::{Change, Changes};
use super::expiry::{Expiring, ExpiringKeys};
use super::feed::Feed;
use super::forms::FormContext;
use super::records::CopyRecord;
use super::replay::Replay;
use super::source::{CopySource, Marking};
use super::spool::Spool;
use super::target::CopyTarget;
use super::tracking::ScanFeed;
use super::transaction::Transaction;
use super::{IDLE_PAUSE, KeyId, Route};
use crate::confirm::Side;
use crate::error::{TransferError, failed};

/// How long offsets are awaited from a source that is not connected.
const CUT_TIME_MAX: Duration = Duration::from_secs(2);

/// How far the records are applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal {
    SnapshotEnd,
    Marker(u64),
}

/// Keeps targets equal to one source, for a copy of slots or for an import.
pub(crate) struct Follower {
    pub(crate) source: CopySource,
    pub(super) feed: Feed,
    /// Replaces the feed if the source has no SYNC.
    pub(super) scan: Option<ScanFeed>,
    /// The rest of the records that were taken from the spool last.
    unapplied: Bytes,
    /// The last marker that is applied.
    passed: Option<u64>,
    /// The requests so far of an open transaction, which readers must see as a whole.
    pub(super) transaction: Option<Transaction>,
    changes: Changes,
    /// The number of changes that the follower has seen.
    pub(crate) changes_seen: u64,
    pub(crate) replay: Replay,
    /// How often large keys were read again.
    pub(super) large_reads: BTreeMap<KeyId, u32>,
    pub(crate) phase: CopyPhase,
    /// The key that was too large to be read.
    pub(crate) failed_key: Option<KeyId>,
}

impl Follower {
    /// One of `count` followers, which share the memory. What does not fit is kept in `directory`.
    pub(crate) fn new(
        source: CopySource,
        targets: Vec<CopyTarget>,
        route: Route,
        directory: PathBuf,
        count: usize,
    ) -> Self {
        let shapes = source.transfer.attempts(|attempts| attempts.withheld_shapes.clone());
        Self {
            feed: Feed::new(Rc::clone(&route), Spool::one_of(count, directory)),
            scan: None,
            unapplied: Bytes::new(),
            passed: None,
            transaction: None,
            changes: Changes::default(),
            changes_seen: 0,
            replay: Replay::new(targets, route, shapes, ExpiringKeys::one_of(count)),
            large_reads: BTreeMap::new(),
            phase: CopyPhase::Starting,
            failed_key: None,
            source,
        }
    }

    /// A position in the replication stream of the source. The targets have got no change from
    /// after it.
    pub(crate) fn position(&self) -> Option<StreamPosition> {
        if let Some(scan) = &self.scan {
            return scan.position.clone();
        }
        let history = self.source.markers.history.get()?.clone();
        Some(StreamPosition { history, offset: self.feed.ticks.last_change.get() })
    }

    /// Writes all keys that the source has now.
    pub(crate) async fn copy_snapshot(&mut self) -> Result<(), TransferError> {
        self.report();
        if self.scan.is_some() {
            return self.copy_by_scan(None).await;
        }
        self.feed.start(&self.source).await?;
        self.apply_until(Goal::SnapshotEnd).await
    }

    /// Applies all changes that the source has executed so far.
    pub(crate) async fn advance(&mut self) -> Result<(), TransferError> {
        if self.scan.is_some() {
            return self.copy_reported(true).await;
        }
        let marker = self.source.mark().await?;
        self.apply_until(Goal::Marker(marker)).await
    }

    /// Like [`Self::advance`], for a follower that has no deadline. Returns why the source cannot be followed
    /// at the moment.
    pub(crate) async fn keep_up(&mut self) -> Result<Option<String>, TransferError> {
        if self.scan.is_some() {
            self.copy_reported(false).await?;
        } else {
            self.feed.spool.check()?;
            let cut = self.feed.cut.borrow().clone();
            if cut.is_some() {
                // Flushing keeps the connections of the targets from being idle.
                return self.flush().await.map(|()| cut);
            }
            match self.source.mark().await {
                Ok(marker) if self.has_arrived(marker).await? => {
                    self.apply_until(Goal::Marker(marker)).await?;
                }
                Ok(_) => return Ok(self.feed.cut.borrow().clone()),
                Err(error) if error.is_outage() => return Ok(Some(error.to_string())),
                Err(error) => return Err(error.into()),
            }
            self.repair().await?;
        }
        if !self.replay.has_suspects() {
            self.large_reads.clear();
        }
        self.replay.release_deadlines().await.map(|()| None)
    }

    /// Waits until the feed has read up to `offset`. Returns false if its link is cut before that.
    async fn has_arrived(&mut self, offset: u64) -> Result<bool, TransferError> {
        while self.feed.ticks.last_marker.get() < offset {
            self.feed.spool.check()?;
            if self.feed.cut.borrow().is_some() {
                return Ok(false);
            }
            let arrived = self.feed.ticks.last_marker.get();
            self.apply_until(Goal::Marker(arrived)).await?;
            if self.feed.ticks.last_marker.get() == arrived {
                // After the timeout, the loop checks the link again. The spool may have a part of a
                // transaction.
                let _ = timeout(IDLE_PAUSE, self.feed.ticks.arrival.notified()).await;
            }
        }
        Ok(true)
    }

    /// Returns when changes have arrived.
    pub(crate) async fn changed(&self) {
        match &self.scan {
            Some(scan) => scan.changed().await,
            None if self.unapplied.is_empty() => self.feed.spool.wait().await,
            None => {}
        }
    }

    /// Applies records until the targets have executed everything before `goal`, and nothing after it.
    pub(super) async fn apply_until(&mut self, goal: Goal) -> Result<(), TransferError> {
        let earlier_ticks = self.feed.ticks.last_sent.get();
        let mut last_seen = Instant::now();
        while !matches!(goal, Goal::Marker(number) if self.passed >= Some(number)) {
            if self.unapplied.is_empty() {
                self.flush().await?;
                if timeout(IDLE_PAUSE, self.feed.spool.wait()).await.is_err() {
                    let cut = self.feed.cut.borrow().clone();
                    if let Some(reason) = cut
                        && last_seen.elapsed() >= CUT_TIME_MAX
                    {
                        return Err(failed(reason));
                    }
                    continue;
                }
                self.unapplied = self.feed.spool.take().await?;
                last_seen = Instant::now();
            }
            let unapplied = self.unapplied.clone();
            let (record, len) = CopyRecord::decode(&unapplied)?;
            self.unapplied.advance(len);
            match record {
                CopyRecord::Value(piece) => {
                    self.phase = CopyPhase::Copying;
                    self.replay.write(&piece, true)?;
                }
                CopyRecord::Change { database, request } if self.transaction.is_some() => {
                    self.queue(database, unapplied.slice_ref(request)).await?;
                }
                CopyRecord::Change { database, request } => {
                    let changes = self.read(database, request).await?;
                    self.apply(changes);
                }
                // This tick was sent after the awaited marker, so the marker should have come
                // first.
                CopyRecord::Tick(number) if number > earlier_ticks => {
                    let source = self.source.conn.addr();
                    return Err(failed(format!(
                        "{source} has not replicated a marker: it may have loaded its data again"
                    )));
                }
                CopyRecord::Tick(number) => self.feed.ticks.pass(number),
                CopyRecord::SnapshotEnd if goal == Goal::SnapshotEnd => break,
                CopyRecord::SnapshotEnd => {}
                CopyRecord::Transaction { is_open: true } => {
                    self.transaction =
                        (self.phase == CopyPhase::Following).then(Transaction::default);
                }
                CopyRecord::Transaction { is_open: false } => self.apply_transaction().await?,
                CopyRecord::Marker(number) => {
                    self.passed = Some(number);
                    self.pass_ticks();
                }
            }
            if self.replay.is_full() {
                self.flush().await?;
            }
        }
        self.pass_ticks();
        self.flush().await
    }

    /// Removes the ticks up to the last applied offset. Ticks that are offsets have no records of their own.
    fn pass_ticks(&self) {
        if let Some(offset) = self.passed
            && self.source.markers.marking == Marking::Offsets
        {
            self.feed.ticks.pass(offset);
        }
    }

    /// The changes of a request, in the forms that all targets have.
    pub(super) async fn read<'r>(
        &mut self,
        database: u32,
        request: &'r [u8],
    ) -> Result<Vec<Change<'r>>, TransferError> {
        let versions = self.replay.targets.iter().map(|target| target.version.redis);
        let context = FormContext {
            version: versions.min().unwrap_or_default(),
            has_field_deadlines: &|key| {
                self.replay.expiring.contains(Expiring::Fields, &(database, key.to_vec()))
            },
        };
        self.changes.read(database, request, &mut self.source, &context).await
    }

    pub(super) fn apply(&mut self, changes: Vec<Change<'_>>) {
        let (latest, is_vague) = self.feed.ticks.time_of_changes();
        let time = self.source.time_at(latest);
        changes.into_iter().for_each(|change| self.replay.change(change, time, is_vague));
        self.changes_seen += 1;
    }

    /// Sends the collected requests. Then waits for the rate limits, and for the end of a pause.
    pub(super) async fn flush(&mut self) -> Result<(), TransferError> {
        loop {
            self.replay.flush().await?;
            self.report();
            let delays = self.replay.targets.iter().map(|target| {
                if target.transfer.must_stop() {
                    IDLE_PAUSE
                } else {
                    target.transfer.limits.delay(Instant::now()).min(IDLE_PAUSE)
                }
            });
            let delay = delays.max().unwrap_or_default();
            if delay.is_zero() || self.phase == CopyPhase::Holding {
                return Ok(());
            }
            self.feed.spool.check()?;
            sleep(delay).await;
        }
    }

    pub(super) fn report(&self) {
        let lag = self.scan.as_ref().map_or_else(|| self.feed.ticks.lag(), ScanFeed::lag);
        let lag_ms = u64::try_from(lag.as_millis()).unwrap_or(u64::MAX);
        let report = CopyReport { phase: self.phase, lag_ms, spool_bytes: self.feed.spool.bytes() };
        self.replay.targets.iter().for_each(|target| target.transfer.observer.copies(report));
    }

    /// Why a replica of a target does not have the copy yet.
    pub(crate) async fn awaited_replica(&mut self) -> Result<Option<String>, TransferError> {
        let mut reason = self.replay.confirm().await?.err().map(|unconfirmed| unconfirmed.reason);
        for target in &mut self.replay.targets {
            if reason.is_none() {
                let named = target.transfer.observer.replicas(Side::Target).readers;
                reason = target
                    .readers
                    .awaited(&mut target.conn, named, &target.transfer.context)
                    .await?;
            }
        }
        Ok(reason)
    }
}
