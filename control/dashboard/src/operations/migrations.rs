//! Runs the migrations of slots: `product/batches.rs` has their states.
//!
//! One task chooses batches, and each batch has a task of its own. A batch stops at the first error and starts
//! again from its stored state after [`RETRY_DELAY`]. So a new leader continues all migrations, too.
//!
//! | file            | content                                                 |
//! |-----------------|---------------------------------------------------------|
//! | `requests.rs`   | checks a request for migrations                         |
//! | `options.rs`    | the options of a single request                         |
//! | `steps.rs`      | the steps of a batch; `checks.rs` checks its servers    |
//! | `copy.rs`       | copies pending slots; `leftovers.rs` cleans up          |
//! | `kept_keys.rs`  | leftovers that may be the last copy                     |
//! | `running.rs`    | the progress of a batch                                 |
//! | `turns.rs`      | changes the direction of a batch                        |
//! | `stray_keys.rs` | deletes keys that a target has already                  |
//! | `grace.rs`      | gives primaries time for a big key                      |
//! | `drain.rs`      | migrates all slots of a group, and removes it           |
//! | `history.rs`    | adds finished migrations to the event log               |
//! | `problems.rs`   | what makes no progress, with remedies                   |

pub(crate) mod arrivals;
mod checks;
mod copy;
mod drain;
mod grace;
mod history;
mod kept_keys;
mod leftovers;
mod options;
mod problems;
pub(crate) mod requests;
pub(crate) mod running;
pub(crate) mod source_users;
mod steps;
mod stray_keys;
mod turns;
pub(crate) mod weights;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use slog::{info, warn};
use tokio::time::{sleep, timeout};
use transfer::{RunIds, SwitchMark};

use self::drain::Drain;
pub use self::running::BatchProgress;
use self::running::Running;
use crate::clients::store::Document;
use crate::control::Control;
use crate::error::{DashboardError, Result};
use crate::product::{Batch, batch_with_source_user, slot_set};

/// The delay after an error.
const RETRY_DELAY: Duration = Duration::from_secs(3);

/// How often new migrations are searched without a change.
const SEARCH_PERIOD: Duration = Duration::from_secs(1);

/// The migrations of a leader.
pub(crate) struct Migrations {
    pub(crate) control: Rc<Control>,
    is_paused: Cell<bool>,
    /// The running batches, by the group that was their target at the start.
    running: RefCell<BTreeMap<u16, Rc<Running>>>,
    /// The limits for keys and bytes per second.
    rates: Cell<(u64, u64)>,
    /// The consent of the last request for each slot. It is not stored: after the restore of an old store,
    /// the keys of a target may be the live ones.
    consents: RefCell<BTreeMap<u16, crate::control::guard::Consent>>,
    /// The running drains, by group.
    drains: RefCell<BTreeMap<u16, Drain>>,
    /// Slots that have migrated and are not in the event log yet, by source and target.
    arrived: RefCell<BTreeMap<(u16, u16), BTreeSet<u16>>>,
    /// The size of the largest blocking key of each batch that has one, by [`Running::groups`].
    largest_keys: RefCell<BTreeMap<(u16, u16), u64>>,

    /// The group whose leftovers are being deleted outside of a batch.
    cleaned_group: Cell<Option<u16>>,
    /// Why the leftovers of a group cannot be deleted.
    leftover_errors: RefCell<BTreeMap<u16, String>>,
    /// The run ids of the servers that have taken part in copies.
    run_ids: RefCell<RunIds>,
    /// The switch marks of the copies whose source is not cleaned yet, by source and target.
    switches: RefCell<BTreeMap<(u16, u16), SwitchMark>>,
    kept_keys: RefCell<Vec<kept_keys::KeptKeys>>,
    user_deletions: source_users::UserDeletions,
}

/// The state of the migrations that is stored for the next leader.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Stored {
    is_paused: bool,
    keys_per_second: u64,
    bytes_per_second: u64,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    drains: BTreeMap<u16, Drain>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    largest_keys: Vec<((u16, u16), u64)>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    run_ids: RunIds,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    switches: Vec<((u16, u16), SwitchMark)>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    kept_keys: Vec<kept_keys::KeptKeys>,
}

impl Migrations {
    /// Pauses or resumes all migrations. Requests still move their keys.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_paused.set(is_paused);
        for running in self.running.borrow().values() {
            running.is_paused.set(is_paused);
            running.notes.resume_copies();
            running.retried.notify_waiters();
        }
    }

    /// Migrations with the settings of an earlier leader.
    pub(crate) fn restore(control: Rc<Control>, stored: Stored) -> Self {
        Self {
            control,
            is_paused: stored.is_paused.into(),
            running: RefCell::default(),
            rates: (stored.keys_per_second, stored.bytes_per_second).into(),
            consents: RefCell::default(),
            drains: stored.drains.into(),
            arrived: RefCell::default(),
            largest_keys: BTreeMap::from_iter(stored.largest_keys).into(),
            cleaned_group: Cell::default(),
            leftover_errors: RefCell::default(),
            run_ids: stored.run_ids.into(),
            switches: BTreeMap::from_iter(stored.switches).into(),
            kept_keys: stored.kept_keys.into(),
            user_deletions: Default::default(),
        }
    }

    /// Stores what the next leader relies on.
    pub(crate) async fn store(&self) -> Result<()> {
        self.control.store_document(Document::Migrations, &self.stored()).await
    }

    /// Like [`Self::store`], but returns no error: for a change whose loss is harmless.
    async fn save(&self) {
        self.control.save_document(Document::Migrations, &self.stored()).await;
    }

    fn stored(&self) -> Stored {
        let (keys_per_second, bytes_per_second) = self.rates();
        Stored {
            is_paused: self.is_paused.get(),
            keys_per_second,
            bytes_per_second,
            drains: self.drains.borrow().clone(),
            largest_keys: self.largest_keys.borrow().clone().into_iter().collect(),
            run_ids: self.run_ids.borrow().clone(),
            switches: self.switches.borrow().clone().into_iter().collect(),
            kept_keys: self.kept_keys.borrow().clone(),
        }
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.is_paused.get()
    }

    /// Limits the keys and bytes per second of each batch; 0: no limit.
    pub(crate) fn set_rates(&self, keys_per_second: u64, bytes_per_second: u64) {
        self.rates.set((keys_per_second, bytes_per_second));
        for running in self.running.borrow().values() {
            let options = self.options_of(&running.progress.borrow().slots);
            running.has_new_rates.set(true);
            running.limits.set_rates(options.keys_per_second, options.bytes_per_second);
        }
    }

    /// The limits for keys and bytes per second.
    pub(crate) fn rates(&self) -> (u64, u64) {
        self.rates.get()
    }

    /// Lets the keys of running batches return to their source. False if no batch that can be cancelled has one of the
    /// slots.
    pub(crate) fn cancel(&self, slots: &[u16]) -> bool {
        let running = self.running.borrow();
        let has_one = |running: &&Rc<Running>| {
            running.progress.borrow().slots.iter().any(|slot| slots.contains(slot))
        };
        // A copy needs no flag: it ends by itself when one of its slots is no longer pending.
        let found = running
            .values()
            .filter(has_one)
            .filter(|found| !found.is_final.get() && !found.is_copy());
        found.inspect(|found| found.is_cancelled.set(true)).count() > 0
    }

    /// The running batches.
    pub(crate) fn progress(&self) -> Vec<BatchProgress> {
        self.running.borrow().values().map(|running| running.progress.borrow().clone()).collect()
    }

    /// Starts batches until the task is aborted.
    pub(crate) async fn run(self: Rc<Self>) {
        self.control.spawn(Rc::clone(&self).follow_up());
        self.control.spawn(Rc::clone(&self).clean_up());
        loop {
            let changed = self.control.changed.notified();
            while let Some(batch) = self.next() {
                let migrations = Rc::clone(&self);
                let running = self.begin(&batch);
                self.control.spawn(async move {
                    tokio::select! {
                        biased;
                        () = migrations.migrate(batch, &running) => {}
                        () = migrations.renew_graces(&running) => {}
                    }
                });
            }
            let _ = timeout(SEARCH_PERIOD, changed).await;
        }
    }

    /// Continues drains, and notes migrations whose remaining slots were cancelled.
    async fn follow_up(self: Rc<Self>) {
        loop {
            let changed = self.control.changed.notified();
            self.note_arrivals().await;
            self.continue_drains().await;
            let _ = timeout(SEARCH_PERIOD, changed).await;
        }
    }

    /// The groups that take part in a batch or in a deletion (INVARIANT D-4).
    fn busy_groups(&self) -> BTreeSet<u16> {
        let groups = self.progress().into_iter().flat_map(|batch| [batch.source, batch.target]);
        groups.chain(self.cleaned_group.get()).filter(|group| *group != 0).collect()
    }

    /// The next batch that may start, if the limit for running batches allows one.
    fn next(&self) -> Option<Batch> {
        let control = &self.control;
        // The targets of a copy count as one batch, so batches are counted by their source. Offline
        // slots all have the source 0, so only for them the target is kept to tell them apart.
        let sources = self
            .progress()
            .into_iter()
            .map(|batch| (batch.source, batch.target * u16::from(batch.source == 0)));
        if sources.collect::<BTreeSet<_>>().len() >= control.settings.batches_max {
            return None;
        }
        let busy = self.busy_groups();
        let slots_max = if self.is_paused.get() { 0 } else { control.settings.slots_at_once };
        control.read(|product| product.next_batch(&busy, slots_max))
    }

    fn begin(&self, batch: &Batch) -> Rc<Running> {
        let options = self.options_of(&batch.slots);
        let running = Rc::new(Running::new(batch, self.is_paused.get(), &options, &self.control));
        debug_assert!(!self.busy_groups().contains(&batch.target), "D-4: {batch:?}");
        self.running.borrow_mut().insert(batch.target, Rc::clone(&running));
        running
    }

    async fn migrate(&self, mut batch: Batch, running: &Rc<Running>) {
        let control = &self.control;
        let slots = slot_set(&batch.slots);
        let key = batch.target;
        info!(control.log, "slots migrate"; "slots" => %slots, "source" => batch.source,
            "target" => batch.target, "state" => ?batch.state);
        let verifies =
            options::of_slots(control, &batch.slots).verify == admin_api::moves::Comparison::All;
        let mut groups_with_user = None;
        loop {
            groups_with_user =
                groups_with_user.or(control.read(|product| batch_with_source_user(product, key)));
            match self.step(&batch, running).await {
                Ok(Some(next)) => {
                    running.set_error(None);
                    batch = next;
                }
                Ok(None) => break,
                Err(error) => {
                    running.report_evictions().await;
                    let error = error.to_string();
                    warn!(
                        control.log,
                        "a migration makes no progress, trying again";
                        "slots" => %slots,
                        "source" => batch.source,
                        "target" => batch.target,
                        "error" => &error
                    );
                    running.set_error(Some(error));
                    let checked = async {
                        let checked = self.check_servers(&[batch.source, batch.target]).await;
                        running.do_servers_answer.set(checked.is_ok());
                    };
                    tokio::join!(biased; checked, sleep(RETRY_DELAY));
                }
            }
        }
        if let Some(ends) = groups_with_user {
            self.user_deletions.delete(control, ends).await;
        }
        self.forget_blocking_keys(running).await;
        self.note_arrivals().await;
        self.running.borrow_mut().remove(&key);
        running.report_evictions().await;
        if let [all @ (1..), different] = running.compared.get()
            && verifies
        {
            let text = format!(
                "compare {all} keys of slots {slots} after their move: {different} differ, which \
                 clients may have changed meanwhile"
            );
            control.report(text).await;
        }
        if let Some(text) = running.note_of_large_keys() {
            control.report(text).await;
        }
        control.changed.notify_waiters();
    }
}

fn of_server(error: impl std::fmt::Display) -> DashboardError {
    DashboardError::Server(error.to_string())
}
