//! Runs the migrations of slots: `product/batches.rs` has their states.
//!
//! One task chooses batches, and each batch has a task of its own. A batch stops at the first error and starts
//! again from its stored state after [`RETRY_DELAY`]. So a new leader continues all migrations, too.
//!
//! | state     | step                                                        |
//! |-----------|-------------------------------------------------------------|
//! | pending   | both servers are checked, nothing is locked                 |
//! | preparing | all proxies lock the slots                                  |
//! | prepared  | all proxies unlock them: requests move their keys first     |
//! | migrating | all other keys move; then the source is searched again      |
//! | finished  | all proxies forget the source                               |

mod checks;
pub(crate) mod requests;
mod running;
mod stray_keys;
mod turns;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use admin_api::SlotSet;
use admin_api::moves::{MoveOptions, StrayKeys};
use coordinator::codis3::ActionState;
use mover::{
    KeyTransfer, Remaining, TransferError, TransferObserver, TransferRequest, Transferred,
};
use routing::BackendAddr;
use serde::{Deserialize, Serialize};
use slog::{info, warn};
use tokio::time::{sleep, timeout};

use crate::arrivals::context;
use crate::control::Control;
use crate::error::DashboardError;
use crate::events::OWN_NAME;
use crate::problems::Problem;
use crate::product::{Batch, KEY_SPACE, batch_with_source_user};
use crate::source_users;
use checks::{estimate_keys, is_current, prepare, replaced};
pub use running::BatchProgress;
use running::Running;

/// The delay after an error.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// The timeout for a server before its slots are locked.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// How often new migrations are searched without a change.
const SEARCH_PERIOD: Duration = Duration::from_secs(1);

/// See the module.
#[derive(Default)]
pub(crate) struct Migrations {
    is_paused: Cell<bool>,
    /// By the target group at the start.
    running: RefCell<BTreeMap<u16, Rc<Running>>>,
    options: RefCell<MoveOptions>,
}

/// What every leader needs.
#[derive(Serialize, Deserialize)]
struct Stored {
    is_paused: bool,
    keys_per_second: u64,
    bytes_per_second: u64,
}

impl Migrations {
    /// Pauses or resumes all migrations. Requests still move their keys.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.set(is_paused);
        self.running.borrow().values().for_each(|running| running.is_paused.set(is_paused));
    }

    /// Migrations with the settings of an earlier leader. Damaged ones are ignored.
    pub(crate) fn restore(stored: &[u8]) -> Self {
        let migrations = Self::default();
        if let Ok(Stored { is_paused, keys_per_second, bytes_per_second }) =
            serde_json::from_slice(stored)
        {
            migrations.set_paused(is_paused);
            migrations.set_rates(keys_per_second, bytes_per_second);
        }
        migrations
    }

    /// The settings for the next leader.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let MoveOptions { keys_per_second, bytes_per_second, .. } = *self.options.borrow();
        let is_paused = self.is_paused.get();
        serde_json::to_vec(&Stored { is_paused, keys_per_second, bytes_per_second })
            .unwrap_or_default()
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.get()
    }

    /// Limits the keys and bytes per second of each batch; 0: no limit.
    pub(crate) fn set_rates(&self, keys_per_second: u64, bytes_per_second: u64) {
        let mut options = self.options.borrow_mut();
        options.keys_per_second = keys_per_second;
        options.bytes_per_second = bytes_per_second;
        self.running.borrow().values().for_each(|running| running.has_new_rates.set(true));
    }

    pub(crate) fn keys_per_second(&self) -> u64 {
        self.options.borrow().keys_per_second
    }

    /// Lets the keys of running batches return to their source. False if no batch that can be cancelled has one of the
    /// slots.
    pub(crate) fn cancel(&self, slots: &[u16]) -> bool {
        let running = self.running.borrow();
        let has_one = |running: &&Rc<Running>| {
            running.progress.borrow().slots.iter().any(|slot| slots.contains(slot))
        };
        let found = running.values().filter(has_one).filter(|found| !found.is_final.get());
        found.inspect(|found| found.is_cancelled.set(true)).count() > 0
    }

    /// The running batches.
    pub(crate) fn progress(&self) -> Vec<BatchProgress> {
        self.running.borrow().values().map(|running| running.progress.borrow().clone()).collect()
    }

    /// How much longer than `failover_after` a primary may be silent, because it transfers a big key.
    pub(crate) fn grace(&self, _addr: &str) -> Duration {
        Duration::ZERO
    }

    /// The migrations that make no progress.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let stalled = self.progress().into_iter().filter_map(|one| {
            let text = format!("slots {} make no progress: {}", slot_set(&one.slots), one.error?);
            Some(Problem::new("stalled_migration", text))
        });
        stalled.collect()
    }

    /// Starts batches until it is aborted.
    pub(crate) async fn run(self: Rc<Self>, control: Rc<Control>) {
        loop {
            let changed = control.changed.notified();
            while let Some(batch) = self.next(&control) {
                let (migrations, control) = (Rc::clone(&self), Rc::clone(&control));
                let running = self.begin(&batch, &control);
                let term = Rc::clone(&control);
                term.spawn(async move { migrations.migrate(&control, batch, &running).await });
            }
            let _ = timeout(SEARCH_PERIOD, changed).await;
        }
    }

    fn next(&self, control: &Control) -> Option<Batch> {
        let running = self.running.borrow();
        if running.len() >= control.settings.batches_max {
            return None;
        }
        let groups = running.values().flat_map(|running| {
            let progress = running.progress.borrow();
            [progress.source, progress.target]
        });
        let busy: BTreeSet<u16> = groups.filter(|group| *group != 0).collect();
        let slots_max = if self.is_paused.get() { 0 } else { control.settings.slots_at_once };
        control.read(|product| product.next_batch(&busy, slots_max))
    }

    fn begin(&self, batch: &Batch, control: &Rc<Control>) -> Rc<Running> {
        let running = Rc::new(Running::new(batch, self.is_paused.get(), control));
        self.running.borrow_mut().insert(batch.target, Rc::clone(&running));
        running
    }

    async fn migrate(&self, control: &Control, mut batch: Batch, running: &Rc<Running>) {
        let (slots, key) = (slot_set(&batch.slots), batch.target);
        info!(control.log, "slots migrate"; "slots" => %slots, "source" => batch.source,
            "target" => batch.target, "state" => ?batch.state);
        let mut with_user = None;
        loop {
            with_user = with_user.or(control.read(|product| batch_with_source_user(product, key)));
            match self.step(control, &batch, running).await {
                Ok(Some(next)) => {
                    running.progress.borrow_mut().error = None;
                    batch = next;
                }
                Ok(None) => break,
                Err(error) => {
                    running.report_evictions().await;
                    let error = error.to_string();
                    warn!(control.log, "a migration makes no progress, trying again"; "slots" => %slots,
                        "source" => batch.source, "target" => batch.target, "error" => &error);
                    running.progress.borrow_mut().error = Some(error);
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        if let Some(ends) = with_user {
            source_users::delete(control, ends).await;
        }
        self.running.borrow_mut().remove(&key);
        running.report_evictions().await;
        if let Some(text) = running.note_of_large_keys() {
            control.note(OWN_NAME, text, None).await;
        }
        control.changed.notify_waiters();
    }

    /// Returns the batch in its next state; `None`: it has ended.
    async fn step(
        &self,
        control: &Control,
        batch: &Batch,
        running: &Rc<Running>,
    ) -> Result<Option<Batch>, DashboardError> {
        if running.waits_for_promotion() {
            let _ = timeout(SEARCH_PERIOD, control.changed.notified()).await;
            return Ok(Some(batch.clone()));
        }
        let next = |state| Some(Batch { state, ..batch.clone() });
        let transfer = self.transfer(control, batch, running)?;
        let is_cancelled = running.is_cancelled.get();
        match batch.state {
            ActionState::Nothing => Ok(None),
            ActionState::Pending | ActionState::Preparing if is_cancelled => {
                control.change(|product| Ok(batch.cancelled(product))).await?;
                update_proxies(control, batch).await;
                Ok(None)
            }
            ActionState::Pending => {
                if let Some(transfer) = &transfer {
                    self.handle_stray_keys(control, transfer, running).await?;
                }
                let method = prepare(control, batch, transfer).await.map_err(of_server)?;
                let begun = control.change(|product| Ok(batch.begun(product, method))).await?;
                if begun.is_empty() && method.has_source_user {
                    source_users::delete(control, (batch.source, batch.target)).await;
                }
                // If it has not begun, the slots that still wait are chosen again.
                Ok(next(ActionState::Preparing).filter(|_| !begun.is_empty()))
            }
            ActionState::Preparing => {
                self.check_servers(control, &[batch.source, batch.target]).await?;
                // INVARIANT D-3.
                let (new, old) = control.read(|product| {
                    let new = batch.with_state(product, ActionState::Prepared);
                    (new, batch.with_state(product, ActionState::Preparing))
                });
                control.lock(&batch.slots, &new, &old, None).await?;
                Ok(next(ActionState::Prepared))
            }
            ActionState::Prepared => {
                // While the slots are locked, the old source of a cancelled migration executes its last commands.
                if let Some(transfer) = &transfer
                    && let Err(error) = transfer.fence_target().await.map_err(of_server)
                {
                    return self.give_back(control, batch, error).await.map(Some);
                }
                control
                    .change(|product| Ok(batch.with_state(product, ActionState::Migrating)))
                    .await?;
                update_proxies(control, batch).await;
                Ok(next(ActionState::Migrating))
            }
            ActionState::Migrating => {
                self.check_servers(control, &[batch.source, batch.target]).await?;
                // After a crash, some proxies may still have locked the slots.
                control.fill(&batch.slots).await?;
                self.move_keys(control, batch, transfer, running).await
            }
            ActionState::Finished => {
                self.finish(control, batch, running).await?;
                Ok(None)
            }
        }
    }

    /// All keys have arrived: the slots belong to the target.
    async fn finish(
        &self,
        control: &Control,
        batch: &Batch,
        running: &Running,
    ) -> Result<(), DashboardError> {
        self.check_servers(control, &[batch.target]).await?;
        control.fill(&batch.slots).await?;
        control.change(|product| Ok(batch.arrived(product))).await?;
        // Now with the replicas of the target.
        update_proxies(control, batch).await;
        info!(control.log, "slots have migrated"; "slots" => %slot_set(&batch.slots), "source" => batch.source,
            "target" => batch.target, "keys" => running.progress.borrow().keys);
        Ok(())
    }

    /// Checks that the primaries of groups answer. Otherwise, proxies wait for them during an update of the slots, and no
    /// other update is possible, such as that for a failover.
    async fn check_servers(&self, control: &Control, groups: &[u16]) -> Result<(), DashboardError> {
        let addrs: Vec<String> = control.read(|product| {
            let primaries = groups.iter().filter_map(|group| product.primary(*group));
            primaries.map(str::to_owned).collect()
        });
        let silent = control.servers.silent(&addrs, CHECK_TIMEOUT).await;
        match silent.into_iter().next() {
            Some((addr, error)) => Err(of_server(format!("{addr}: {error}"))),
            None => Ok(()),
        }
    }

    /// The target does not answer while the slots are locked. No proxy has used it yet, so the source serves them again.
    async fn give_back(
        &self,
        control: &Control,
        batch: &Batch,
        error: DashboardError,
    ) -> Result<Batch, DashboardError> {
        // After a cancelled migration, both servers have keys.
        if !control.read(|product| batch.keeps_target(product)) {
            return Err(error);
        }
        let state = ActionState::Preparing;
        control.change(|product| Ok(batch.with_state(product, state))).await?;
        warn!(control.log, "the source serves slots again, because their target does not answer";
            "slots" => %slot_set(&batch.slots), "target" => batch.target, "error" => %error);
        update_proxies(control, batch).await;
        Ok(Batch { state, ..batch.clone() })
    }

    async fn move_keys(
        &self,
        control: &Control,
        batch: &Batch,
        transfer: Option<KeyTransfer>,
        running: &Rc<Running>,
    ) -> Result<Option<Batch>, DashboardError> {
        if let Some(mut transfer) = transfer {
            running.progress.borrow_mut().keys_total = estimate_keys(control, batch).await;
            loop {
                // Also during a pause: a target loses the user when it restarts.
                let admitted = source_users::admit(control, batch.target).await;
                let mut is_cancelled = running.is_cancelled.get();
                if is_cancelled {
                    self.check_servers(control, &[batch.source, batch.target]).await?;
                    turns::check_cancellation(control, batch, &transfer, running).await;
                    is_cancelled = running.is_cancelled.get();
                }
                // ORDER: after these requests, because a promotion can begin during them.
                if running.waits_for_promotion() || !is_current(control, batch, &transfer) {
                    // The transfer needs the new primary.
                    return Ok(Some(batch.clone()));
                }
                if running.has_new_rates.replace(false)
                    && let Some(changed) = self.transfer(control, batch, running)?
                {
                    transfer = changed;
                }
                if is_cancelled {
                    return turns::turn(control, batch, running).await.map(Some);
                }
                if running.is_paused.get() {
                    let _ = timeout(SEARCH_PERIOD, control.changed.notified()).await;
                    continue;
                }
                if let Err(TransferError::Unfit { text }) = admitted {
                    warn!(control.log, "keys migrate without a user for their source"; "error" => text);
                    transfer = transfer.with_source_user(false);
                } else {
                    admitted.map_err(of_server)?;
                }
                let left = tokio::select! {
                    biased;
                    left = move_and_check(&transfer) => left,
                    // A server that hangs would delay the batch until its request times out.
                    () = replaced(control, batch, &transfer) => continue,
                };
                let left = match left {
                    Ok(left) => left,
                    Err(error) => {
                        return turns::after_failure(control, batch, &transfer, running, error)
                            .await
                            .map(Some);
                    }
                };
                // The replica of the source may have keys that its old primary has sent.
                let is_replaced =
                    running.waits_for_promotion() || !is_current(control, batch, &transfer);
                if left == Remaining::Nothing && !running.is_cancelled.get() && !is_replaced {
                    break;
                }
            }
        }
        running.is_final.set(true);
        control.change(|product| Ok(batch.with_state(product, ActionState::Finished))).await?;
        Ok(Some(Batch { state: ActionState::Finished, ..batch.clone() }))
    }

    /// The transfer of a batch; `None`: there are no keys.
    fn transfer(
        &self,
        control: &Control,
        batch: &Batch,
        running: &Rc<Running>,
    ) -> Result<Option<KeyTransfer>, DashboardError> {
        let addr = |group: u16| {
            let addr = control.read(|product| product.primary(group).map(str::to_owned));
            let addr =
                addr.ok_or_else(|| DashboardError::Server(format!("group {group} has no server")))?;
            addr.parse()
                .map_err(|error: routing::RoutingError| DashboardError::Server(error.to_string()))
        };
        if batch.source == 0 {
            return Ok(None);
        }
        let (source, target): (BackendAddr, BackendAddr) =
            (addr(batch.source)?, addr(batch.target)?);
        let allow_eviction = control.read(|product| batch.allows_eviction(product));
        let options = MoveOptions {
            stray: StrayKeys::Refuse,
            allow_eviction,
            ..self.options.borrow().clone()
        };
        let request = TransferRequest {
            source,
            target,
            slots: slot_set(&batch.slots),
            options,
            keeps_target: control.read(|product| batch.keeps_target(product)),
        };
        let observer = Rc::clone(running) as Rc<dyn TransferObserver>;
        let context = context(control, batch.source, batch.target);
        let has_user =
            control.read(|product| batch_with_source_user(product, batch.target)).is_some();
        let transfer = KeyTransfer::new(request, context, observer).with_source_user(has_user);
        Ok(Some(transfer.with_notes(Rc::clone(&running.notes))))
    }
}

/// Moves the keys, and returns what the source still has.
async fn move_and_check(transfer: &KeyTransfer) -> Result<Remaining, TransferError> {
    let left = match transfer.move_keys().await? {
        Transferred::Interrupted => Remaining::Interrupted,
        Transferred::Finished => transfer.check_source().await?,
    };
    // INVARIANT D-8.
    if left == Remaining::Nothing && !transfer.confirm_deletions().await? {
        return Ok(Remaining::Interrupted);
    }
    Ok(left)
}

/// Called after the state of a batch has changed. An error must not repeat the earlier step: some proxies use the new state
/// already, and keys have moved. A proxy that does not accept the update gets it as soon as it answers.
async fn update_proxies(control: &Control, batch: &Batch) {
    if let Err(error) = control.fill(&batch.slots).await {
        warn!(control.log, "a proxy does not know the state of a migration yet";
            "slots" => %slot_set(&batch.slots), "error" => %error);
    }
}

fn of_server(error: impl std::fmt::Display) -> DashboardError {
    DashboardError::Server(error.to_string())
}

/// The slots with these numbers.
pub(crate) fn slot_set(slots: &[u16]) -> SlotSet {
    SlotSet::of(slots.iter().filter_map(|slot| KEY_SPACE.slot(*slot)).collect())
}
