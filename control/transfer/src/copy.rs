//! Copies slots from one source to its targets, while the source serves them (decision 17).
//!
//! ```text
//! source ─► feed ─► spool ─► replay ─► targets
//!
//! driver: connect() ─► catch_up() ─► lock the slots ─► settle() ─► switch ─► delete the leftovers
//!                          ▲                              │ false
//!                          └────────── unlock ────────────┘
//! ```
//!
//! | file           | content                                                          |
//! |----------------|------------------------------------------------------------------|
//! | `choice.rs`    | whether slots can be copied                                      |
//! | `attempts.rs`  | what earlier attempts have found out                             |
//! | `source.rs`    | the source: its markers, and the server that gives the snapshot  |
//! | `follower.rs`  | keeps targets equal to a source; imports use it, too             |
//! | `feed.rs`      | reads the snapshot and the changes at full speed                 |
//! | `link.rs`      | the connection of a replica; `change_buffer.rs`: why it was lost |
//! | `tracking.rs`  | the feed for a source without SYNC                               |
//! | `route.rs`     | the target of each key                                           |
//! | `values.rs`    | converts values to requests; `records.rs` has their stored form  |
//! | `spool.rs`     | holds what the targets have not taken yet                        |
//! | `changes.rs`   | the keys and the effects of a change; `forms.rs` simplifies it   |
//! | `replay.rs`    | writes to the targets, and finds keys that may be wrong there    |
//! | `expiry.rs`    | the keys that may expire on a target                             |
//! | `target.rs`    | a target, and whether it still has the whole copy                |
//! | `repair.rs`    | copies keys again; `transaction.rs` keeps some changes together  |
//! | `proof.rs`     | compares the names of all keys on both servers                   |
//! | `verify.rs`    | compares values on both servers                                  |
//! | `leftovers.rs` | deletes the keys of slots on a server that does not serve them   |
//!
//! A *hold* is the time in which the slots are locked for the switch. A *round* applies all changes
//! that the source has executed so far. To cancel a copy, drop it. After an error it cannot
//! continue. In both cases the targets have leftovers.
//!
//! Bounds: [`HOLD_MAX`] for the time in which clients wait. Each file states its own bounds on memory.

pub(crate) mod attempts;
mod change_buffer;
pub(crate) mod changes;
pub(crate) mod choice;
pub(crate) mod expiry;
mod feed;
pub(crate) mod follower;
pub(crate) mod forms;
pub(crate) mod growth;
pub(crate) mod leftovers;
pub(crate) mod link;
pub(crate) mod proof;
pub(crate) mod records;
mod repair;
pub(crate) mod replay;
pub(crate) mod route;
pub(crate) mod source;
pub(crate) mod spool;
pub(crate) mod target;
mod tracking;
mod transaction;
pub(crate) mod values;
pub(crate) mod verify;

use std::path::PathBuf;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use admin_api::moves::{Comparison, CopyPhase};
use net::Backoff;
use resp::value::Value;
use slog::info;
use tokio::time::{Instant, sleep, timeout};

use crate::confirm::Replicated;
use crate::error::{TransferError, failed};
use crate::key_transfer::KeyTransfer;
use crate::server::{ServerConn, ServerError};
pub(crate) use changes::command_table;
use follower::Follower;
use leftovers::owner::SwitchMark;
pub(crate) use route::Route;
use source::{CopySource, Marking};
use target::CopyTarget;

/// The longest time for which slots are locked, from the moment at which all proxies have locked them.
const HOLD_MAX: Duration = Duration::from_secs(1);

/// A copy has caught up if it needs at most this time for all changes so far.
const QUICK_ROUND: Duration = Duration::from_millis(20);

/// A copy has also caught up after [`STEADY_ROUNDS`] rounds in a row of at most this time. With distant
/// servers, no round may be quick.
const STEADY_ROUND: Duration = Duration::from_millis(200);
const STEADY_ROUNDS: u32 = 5;

/// Rounds above this time that become longer show that the source changes too fast.
const LONG_ROUND: Duration = Duration::from_secs(2);

const TOO_FAST: &str = "the source changes faster than the target accepts the changes, so the \
    slots cannot switch: move fewer slots at once, or wait for less load";

/// After this many slow rounds or failed holds, the status also shows [`TOO_FAST`] as the reason.
const SLOW_ROUNDS_MAX: u32 = 50;
const SLOW_HOLDS_MAX: u32 = 3;

/// The pause of a copy that waits.
const IDLE_PAUSE: Duration = Duration::from_millis(50);

/// The delays after holds that have failed. Clients must not wait again and again.
const HOLD_DELAY_MIN: Duration = Duration::from_millis(500);
const HOLD_DELAY_MAX: Duration = Duration::from_secs(10);

/// A comparison of all names is valid for this time, or for as long as it has taken if that is
/// longer.
const VALIDITY_MIN: Duration = Duration::from_secs(10);

/// A replica that passes on no marker in this many holds in a row is not read again.
const SILENT_HOLDS_MAX: u32 = 2;

/// A database and the name of a key.
pub(crate) type KeyId = (u32, Vec<u8>);

/// Copies slots from one source to its targets, while the source still serves them.
pub struct SlotCopy {
    follower: Follower,
    /// When the last comparison of all names stops being valid. A later hold needs a new one.
    proven_until: Option<Instant>,
    hold_delays: Backoff,
    has_held: bool,
    failed_holds: u32,
    silent_holds: u32,
}

impl SlotCopy {
    /// Connects to the servers of transfers with the same source, and ends earlier copies of their slots. Writes nothing.
    ///
    /// The targets must have no keys of the slots: see [`KeyTransfer::prepare_copy`]. A driver that can be replaced checks
    /// afterwards that it is still responsible, because its successor only ends the connections that exist. What does not
    /// fit into memory is kept in `directory`.
    ///
    /// # Errors
    /// A server does not answer or refuses a request.
    pub async fn connect(
        transfers: &[KeyTransfer],
        directory: PathBuf,
    ) -> Result<Self, TransferError> {
        let first =
            transfers.first().ok_or_else(|| failed("there is nothing to copy".to_owned()))?;
        let source = CopySource::connect(first, Marking::Messages).await?;
        let mut targets = Vec::with_capacity(transfers.len());
        for transfer in transfers {
            let conn = leftovers::connect(transfer, &transfer.request.target).await?;
            targets.push(CopyTarget::new(transfer, conn).await?);
        }
        let route = route::by_slots(&first.context.placement, &targets);
        Ok(Self {
            follower: Follower::new(source, targets, route, directory, 1),
            proven_until: None,
            hold_delays: Backoff::new(HOLD_DELAY_MIN, HOLD_DELAY_MAX),
            has_held: false,
            failed_holds: 0,
            silent_holds: 0,
        })
    }

    /// The switch mark of each target, which the deletion on the source needs. The marks are complete when
    /// [`Self::settle`] has succeeded.
    pub fn switch_marks(&self) -> impl Iterator<Item = &SwitchMark> {
        self.follower.replay.targets.iter().map(|target| &target.switch)
    }

    /// Copies the snapshot, and follows the changes until a hold would be short. Waits while the observer says that it must
    /// stop. It can be called again after the slots were unlocked.
    ///
    /// # Errors
    /// A server has failed, or a key cannot be copied.
    pub async fn catch_up(&mut self) -> Result<(), TransferError> {
        self.prepare_hold()
            .await
            .map_err(|error| self.follower.source.transfer.count_failure(error))
    }

    async fn prepare_hold(&mut self) -> Result<(), TransferError> {
        if self.follower.phase == CopyPhase::Starting {
            self.follower.copy_snapshot().await?;
        }
        self.follower.phase = CopyPhase::Following;
        let delay = if self.has_held { self.hold_delays.next_delay() } else { Duration::ZERO };
        let not_before = Instant::now() + delay;
        self.has_held = true;
        loop {
            self.follow().await?;
            let reason = self.follower.awaited_replica().await?;
            let is_on_disks = self.is_snapshot_on_disks().await?;
            let reason = reason.or_else(|| self.paused_fsync());
            self.waits(reason.as_deref());
            if reason.is_some() || !is_on_disks {
                // Keys that keep changing are read again and again while the copy waits for a
                // replica or a disk. That must not use up their limit of reads, because they are
                // not what delays the switch.
                self.follower.large_reads.clear();
            }
            if reason.is_some() || !is_on_disks || Instant::now() < not_before {
                sleep(IDLE_PAUSE).await;
            } else if self.proven_until.is_some_and(|end| Instant::now() < end) {
                return Ok(());
            } else {
                self.prove().await?;
            }
        }
    }

    /// Whether a power failure would leave the keys of the snapshot on all targets.
    async fn is_snapshot_on_disks(&mut self) -> Result<bool, ServerError> {
        let mut is_on_all = true;
        for target in &mut self.follower.replay.targets {
            is_on_all &= target.fsync.poll(&mut target.conn).await?;
        }
        Ok(is_on_all)
    }

    /// The reason for the status if a target has paused its fsync, which can last for minutes.
    fn paused_fsync(&self) -> Option<String> {
        let targets = &self.follower.replay.targets;
        let paused = targets.iter().find(|target| target.fsync.is_paused())?;
        Some(format!(
            "{} saves a file and has `no-appendfsync-on-rewrite yes`, so the slots switch when it \
             has finished",
            paused.conn.addr()
        ))
    }

    /// Compares the names of all keys, and the first time also the values that the options demand.
    async fn prove(&mut self) -> Result<(), TransferError> {
        let begun = Instant::now();
        let values = match self.proven_until {
            None => self.follower.source.transfer.request.options.verify,
            Some(_) => Comparison::None,
        };
        Box::pin(self.follower.prove(values)).await?;
        self.proven_until = Some(Instant::now() + begun.elapsed().max(VALIDITY_MIN));
        Ok(())
    }

    /// Applies changes until few are left.
    async fn follow(&mut self) -> Result<(), TransferError> {
        let mut steady = 0;
        let mut growing = 0;
        let mut rounds = 0;
        let mut last = Duration::MAX;
        loop {
            let begun = Instant::now();
            self.follower.advance().await?;
            self.follower.repair().await?;
            let round = begun.elapsed();
            steady = if round <= STEADY_ROUND { steady + 1 } else { 0 };
            if steady >= STEADY_ROUNDS || (steady > 0 && round <= QUICK_ROUND) {
                return Ok(());
            }
            growing = if round > LONG_ROUND && round >= last { growing + 1 } else { 0 };
            rounds += 1;
            last = round;
            self.waits((growing > 1 || rounds > SLOW_ROUNDS_MAX).then_some(TOO_FAST));
        }
    }

    /// Completes the copy while all proxies have locked the slots. With a proof for each target, the slots may switch.
    ///
    /// Unless it returns the proofs, this function has awaited `unlock`, after [`HOLD_MAX`] at the latest.
    ///
    /// # Errors
    /// A server has failed, or a key differs.
    pub async fn settle(
        &mut self,
        unlock: impl Future<Output = ()>,
    ) -> Result<Option<Vec<Replicated>>, TransferError> {
        self.hold(unlock).await.map_err(|error| self.follower.source.transfer.count_failure(error))
    }

    async fn hold(
        &mut self,
        unlock: impl Future<Output = ()>,
    ) -> Result<Option<Vec<Replicated>>, TransferError> {
        debug_assert!(
            self.proven_until.is_some(),
            "M-6: slots only switch after `catch_up` has compared the names of all keys"
        );
        self.follower.phase = CopyPhase::Holding;
        self.follower.report();
        let ticks = Rc::clone(&self.follower.feed.ticks);
        let marker = ticks.last_marker.get();
        let is_silent = {
            let mut completed = pin!(self.complete());
            let in_time = timeout(HOLD_MAX, &mut completed).await;
            if let Ok(Ok(Some(proofs))) = in_time {
                return Ok(Some(proofs));
            }
            let is_silent = ticks.last_marker.get() == marker;
            unlock.await;
            match in_time {
                Ok(result) => result?,
                // Requests that are in flight must end before the copy continues.
                Err(_) => completed.await?,
            };
            is_silent
        };
        self.failed_holds += 1;
        self.silent_holds = if is_silent { self.silent_holds + 1 } else { 0 };
        self.check_replica().map(|()| None)
    }

    /// Fails if the replica that feeds the copy has been silent in too many holds. A replica that follows the
    /// source through a proxy receives nothing while that proxy has locked slots.
    fn check_replica(&self) -> Result<(), TransferError> {
        let Some(replica) = &self.follower.feed.replica else { return Ok(()) };
        if self.silent_holds < SILENT_HOLDS_MAX {
            return Ok(());
        }
        let transfer = &self.follower.source.transfer;
        transfer.attempts(|attempts| attempts.failed_replicas.insert(replica.clone()));
        Err(failed(format!(
            "the replica {replica} receives no changes while the slots are locked: the next \
             attempt reads another server"
        )))
    }

    /// Applies the last changes, and waits until the replicas of the targets confirm them (INVARIANT M-2). A
    /// switch before that could lose acknowledged writes. Returns `None` if the time of the hold runs out.
    async fn complete(&mut self) -> Result<Option<Vec<Replicated>>, TransferError> {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::CopyDefect::SwitchWithoutMarker) {
            return Ok(Some(self.switch_marks().map(|_| Replicated::forged()).collect()));
        }
        let deadline = Instant::now() + HOLD_MAX;
        self.follower.advance().await?;
        self.follower.compare_recent_keys().await?;
        while self.follower.replay.has_suspects() {
            if Instant::now() >= deadline {
                return Ok(None);
            }
            self.follower.repair().await?;
        }
        self.follower.replay.write_withheld_deadlines().await?;
        for target in &mut self.follower.replay.targets {
            target.copy_functions(&mut self.follower.source.conn).await?;
            let info = target.check().await?;
            target.switch.complete(&info);
        }
        self.follower.source.check().await?;
        let proofs = loop {
            match self.follower.replay.confirm().await? {
                Ok(proofs) => break proofs,
                Err(_) if Instant::now() >= deadline => return Ok(None),
                Err(_) => sleep(Duration::from_millis(1)).await,
            }
        };
        let transfer = &self.follower.source.transfer;
        info!(transfer.context.log, "a copy is complete"; "source" => %transfer.request.source);
        Ok(Some(proofs))
    }

    /// Tells the observers why the copy waits, or that it does not.
    fn waits(&self, reason: Option<&str>) {
        let reason = reason.or((self.failed_holds >= SLOW_HOLDS_MAX).then_some(TOO_FAST));
        self.follower
            .replay
            .targets
            .iter()
            .for_each(|target| target.transfer.observer.waits(reason.map(str::to_owned)));
    }
}

/// Returns a reply of a pipeline. Fails if the reply is missing, or is an error.
pub(crate) fn check_reply<'v>(
    conn: &ServerConn,
    command: &str,
    reply: Option<&'v Value>,
) -> Result<&'v Value, ServerError> {
    let reply = reply.ok_or_else(|| conn.odd("a pipeline"))?;
    reply.as_error().map_or(Ok(reply), |error| Err(conn.refused(&[command.as_bytes()], error)))
}
