//! A batch that is being migrated: its progress, and what operators and other tasks request meanwhile.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::moves::{CopyReport, MoveOptions};
use coordinator::codis3::ActionState;
use net::Backoff;
use routing::{BackendAddr, SlotId};
use tokio::sync::Notify;
use tokio::time::Instant;
use transfer::{AwaitedReplicas, Obstacle, Side, TransferLimits, TransferNotes, TransferObserver};

use crate::control::Control;
use crate::control::guard::Consent;
use crate::product::{Batch, is_promoting};

/// A key of this size blocks its source for about 100 ms.
const LARGE_KEY_BYTES: u64 = 10 << 20;
/// The event log names at most this many large keys of each batch.
const LARGE_KEYS_MAX: usize = 10;

/// The delays before a failed copy starts again.
const COPY_DELAY_MIN: Duration = Duration::from_millis(500);
const COPY_DELAY_MAX: Duration = Duration::from_secs(300);

/// The progress of a batch.
#[derive(Clone, Debug)]
pub struct BatchProgress {
    /// The group that the slots leave.
    pub source: u16,
    /// The group that receives the slots.
    pub target: u16,
    /// The slots.
    pub slots: Vec<u16>,
    /// The keys that the bulk transfer has moved. Requests move further keys.
    pub keys: u64,
    /// The bytes of the keys that the bulk transfer has moved.
    pub bytes: u64,
    /// The estimated number of keys of the slots at the start.
    pub keys_total: u64,
    /// When the batch began.
    pub begun: Instant,
    /// Why the batch makes no progress.
    pub error: Option<String>,
    /// The state of the batch's copy. `None`: keys move one by one.
    pub copy: Option<CopyReport>,
}

/// A batch that is being migrated.
pub(super) struct Running {
    pub(super) progress: RefCell<BatchProgress>,
    pub(super) is_paused: Cell<bool>,
    /// The keys have to return to the source.
    pub(super) is_cancelled: Cell<bool>,
    /// The batch cannot be cancelled any more: its keys are already returning, or all have arrived at the
    /// target.
    pub(super) is_final: Cell<bool>,
    /// The keys could not return, so the batch has changed its direction once more.
    pub(super) has_turned_again: Cell<bool>,
    /// What the batch's transfers have found out.
    pub(super) notes: Rc<TransferNotes>,
    /// Keys that the target has evicted, and that are not in the event log yet.
    evicted: Cell<u64>,
    /// The transfer has to use new limits.
    pub(super) has_new_rates: Cell<bool>,
    /// Before the batch begins, the target deletes the keys that it has in the slots. With consent, it also
    /// deletes keys that have no other copy.
    pub(super) stray_deletion: Cell<Option<Consent>>,
    /// The stray keys that were deleted, and are not in the event log yet.
    pub(super) deleted: Cell<u64>,
    /// The reason for the error in `progress`, if it has a special remedy.
    pub(super) obstacle: RefCell<Option<Obstacle>>,
    /// Whether both primaries have answered after the last error.
    pub(super) do_servers_answer: Cell<bool>,
    /// The first large keys that have moved, with their size.
    large_keys: RefCell<BTreeMap<String, u64>>,
    /// How many keys were compared after their move, and how many of them differed.
    pub(super) compared: Cell<[u64; 2]>,
    /// The rate limits of a copy.
    pub(super) limits: Rc<TransferLimits>,
    pub(super) has_failed_copy: Cell<bool>,
    pub(super) copy_delays: RefCell<Backoff>,
    /// Notified when an operator resumes migrations: a copy that has failed starts at once.
    pub(super) retried: Notify,
    /// Why the proxies have not locked the slots for the last switch.
    pub(super) hold_error: RefCell<Option<String>>,
    control: Rc<Control>,
}

impl BatchProgress {
    fn new(batch: &Batch) -> Self {
        Self {
            source: batch.source,
            target: batch.target,
            slots: batch.slots.clone(),
            keys: 0,
            bytes: 0,
            keys_total: 0,
            begun: Instant::now(),
            error: None,
            copy: None,
        }
    }
}

impl Running {
    pub(super) fn new(
        batch: &Batch,
        is_paused: bool,
        options: &MoveOptions,
        control: &Rc<Control>,
    ) -> Self {
        Self {
            progress: RefCell::new(BatchProgress::new(batch)),
            is_paused: Cell::new(is_paused),
            is_cancelled: Cell::new(false),
            is_final: Cell::new(batch.state == ActionState::Finished),
            has_turned_again: Cell::new(false),
            notes: Rc::default(),
            evicted: Cell::new(0),
            has_new_rates: Cell::new(false),
            stray_deletion: Cell::new(None),
            deleted: Cell::new(0),
            obstacle: RefCell::default(),
            do_servers_answer: Cell::new(true),
            large_keys: RefCell::default(),
            compared: Cell::default(),
            limits: Rc::new(TransferLimits::new(options)),
            has_failed_copy: Cell::new(false),
            copy_delays: RefCell::new(Backoff::new(COPY_DELAY_MIN, COPY_DELAY_MAX)),
            retried: Notify::new(),
            hold_error: RefCell::default(),
            control: Rc::clone(control),
        }
    }

    /// Both groups, the lower one first: the same for both directions.
    pub(super) fn groups(&self) -> (u16, u16) {
        let BatchProgress { source, target, .. } = *self.progress.borrow();
        (source.min(target), source.max(target))
    }

    /// Whether keys may have moved, or may do so at any time.
    pub(super) fn has_begun(&self) -> bool {
        let has_begun = |slot: &u16| {
            let state =
                self.control.read(|product| product.slot(*slot).map(|slot| slot.action.state));
            !matches!(state, Ok(ActionState::Nothing | ActionState::Pending))
        };
        self.progress.borrow().slots.iter().any(has_begun)
    }

    /// Sets the reason why the batch makes no progress; `None`: it continues.
    pub(super) fn set_error(&self, error: Option<String>) {
        let is_reason =
            |one: &Obstacle| error.as_ref().is_some_and(|error| error.contains(&one.text));
        self.obstacle.replace(self.notes.obstacle.take().filter(is_reason));
        self.progress.borrow_mut().error = error;
    }

    /// Adds the keys that the target has evicted to the event log.
    pub(super) async fn report_evictions(&self) {
        let keys = self.evicted.take();
        let group = self.progress.borrow().target;
        if keys > 0 {
            let text = format!("group {group} has evicted {keys} keys while slots migrated to it");
            self.control.report(text).await;
        }
    }

    /// The text for the event log if large keys have moved.
    pub(super) fn note_of_large_keys(&self) -> Option<String> {
        let large = self.large_keys.take().into_iter();
        let large: Vec<String> =
            large.map(|(key, bytes)| format!("`{key}` ({} MB)", bytes >> 20)).collect();
        let keys = large.join(", ");
        let text = || format!("large keys have blocked their servers while they migrated: {keys}");
        (!large.is_empty()).then(text)
    }

    /// Whether one of the groups promotes a replica. Then no key moves: an old primary must not receive keys that its
    /// replica does not get any more.
    pub(super) fn waits_for_promotion(&self) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::MovesDuringPromotion) {
            return false;
        }
        let progress = self.progress.borrow();
        self.control.read(|product| {
            is_promoting(product, progress.source) || is_promoting(product, progress.target)
        })
    }

    pub(super) fn is_copy(&self) -> bool {
        self.progress.borrow().copy.is_some()
    }

    /// Starts the progress again. A copy may have more slots than the batch had. `None`: keys move one by one.
    pub(super) fn restart(&self, batch: &Batch, keys_to_copy: Option<u64>) {
        self.progress.replace_with(|old| BatchProgress {
            keys_total: keys_to_copy.unwrap_or(0),
            error: old.error.take(),
            copy: keys_to_copy.map(|_| CopyReport::default()),
            ..BatchProgress::new(batch)
        });
    }
}

impl TransferObserver for Running {
    fn must_stop(&self) -> bool {
        if self.is_copy() {
            return self.is_paused.get();
        }
        self.is_paused.get()
            || self.is_cancelled.get()
            || self.has_new_rates.get()
            || self.waits_for_promotion()
    }

    fn replicas(&self, side: Side) -> AwaitedReplicas<'_> {
        let BatchProgress { source, target, .. } = *self.progress.borrow();
        self.control.awaited_replicas(if side == Side::Source { source } else { target }, side)
    }

    fn waits(&self, reason: Option<String>) {
        self.set_error(reason.or_else(|| self.hold_error.borrow().clone()));
    }

    fn copies(&self, report: CopyReport) {
        self.progress.borrow_mut().copy = Some(report);
    }

    fn moved(&self, keys: u64, bytes: u64) {
        let mut progress = self.progress.borrow_mut();
        progress.keys += keys;
        progress.bytes += bytes;
    }

    fn compared(&self, _: SlotId, _: u32, _: &str, result: transfer::ComparedKey) {
        self.compared.update(|[all, different]| {
            [all + 1, different + u64::from(result != transfer::ComparedKey::Equal)]
        });
    }

    fn evicted(&self, keys: u64) {
        self.evicted.set(self.evicted.get() + keys);
    }

    fn deleted(&self, keys: u64) {
        self.deleted.set(self.deleted.get() + keys);
    }

    fn measures(&self, source: &BackendAddr, bytes: u64, is_over: bool) {
        self.control.graces.for_measurement(source, bytes, is_over);
    }

    fn found_big_key(&self, _: SlotId, _: u32, key: &str, bytes: u64, was_moved: bool) {
        let mut known = self.large_keys.borrow_mut();
        if was_moved && bytes >= LARGE_KEY_BYTES && known.len() < LARGE_KEYS_MAX {
            known.insert(key.to_owned(), bytes);
        }
    }
}
