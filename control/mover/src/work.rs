//! A batch with its two servers, and the transfer of its keys.

use std::rc::Rc;

use admin_api::moves::{CopyReport, MoveOptions};
use admin_api::{SlotForm, SlotSet};
use routing::slot_move::MovePhase;
use routing::{BackendAddr, SlotId};
use slog::{Logger, info};
use transfer::{ComparedKey, KeyTransfer, TransferContext, TransferObserver, TransferRequest};

use crate::moves::{Moves, Run};
use crate::record::{Batch, BigKey, BigKeyState, DIFFERENCES_MAX, Difference};
use crate::steps::has_turned;

/// One batch of a running move, with its source and its target.
pub(crate) struct Work {
    pub(crate) moves: Rc<Moves>,
    pub(crate) run: Rc<Run>,
    pub(crate) index: usize,
    pub(crate) source: BackendAddr,
    pub(crate) target: BackendAddr,
    pub(crate) slots: SlotSet,
    /// Where both servers have a key, the target's copy is the current one.
    pub(crate) keeps_target: bool,
    pub(crate) options: MoveOptions,
    pub(crate) log: Logger,
}

impl Work {
    /// The current state of a batch.
    pub(crate) fn of(moves: &Rc<Moves>, run: &Rc<Run>, index: usize) -> Option<Self> {
        let record = run.record.borrow();
        let batch = record.batches.get(index)?;
        let (source, target) = record.servers(batch);
        Some(Self {
            moves: Rc::clone(moves),
            run: Rc::clone(run),
            index,
            source,
            target,
            slots: batch.slots.clone(),
            keeps_target: batch.keeps_target && !batch.is_rolling_back,
            options: record.request.options.clone(),
            log: moves.deps.log.clone(),
        })
    }

    /// The slot of a form, if it belongs to the batch.
    pub(crate) fn slot_of_batch(&self, form: &SlotForm) -> Option<SlotId> {
        self.moves.key_space.slot(form.id).filter(|slot| self.slots.contains(*slot))
    }

    /// The phase of the batch.
    pub(crate) fn phase(&self) -> Option<MovePhase> {
        self.run.record.borrow().batches.get(self.index).map(|batch| batch.phase)
    }

    /// Whether some proxies may use the target alone already: this move is finishing the slots, or the
    /// proxy whose move it has adopted has done so.
    pub(crate) fn may_be_finished(&self) -> bool {
        let is_adopted = self.run.record.borrow().request.adopts.is_some();
        is_adopted || self.keeps_target || self.phase() == Some(MovePhase::Finishing)
    }

    /// The transfer of the keys of this batch.
    pub(crate) fn transfer(&self) -> KeyTransfer {
        let request = TransferRequest {
            source: self.source.clone(),
            target: self.target.clone(),
            slots: self.slots.clone(),
            options: self.options.clone(),
            keeps_target: self.keeps_target,
        };
        let id = self.run.record.borrow().id;
        let context = context(&self.moves, &format!("{id}-{}", self.index));
        let moves = Rc::clone(&self.moves);
        let run = Rc::clone(&self.run);
        let index = self.index;
        let source = self.source.clone();
        let observer = BatchObserver { moves, run, index, source };
        let transfer = KeyTransfer::new(request, context, Rc::new(observer))
            .with_limits(Rc::clone(&self.run.limits))
            .with_notes(Rc::clone(&self.run.notes));
        if has_turned(self) { transfer.as_rollback() } else { transfer }
    }
}

/// The context of a transfer whose name is unique for this proxy.
pub(crate) fn context(moves: &Moves, name: &str) -> TransferContext {
    let deps = &moves.deps;
    TransferContext {
        run_ids: transfer::RunIds::new(),
        placement: routing::placement::Placement::new(moves.key_space, &(deps.rules)().rules),
        credentials_of: Rc::clone(&deps.credentials_of),
        name: format!("keyway-mover-{}-{name}", deps.name),
        log: deps.log.clone(),
    }
}

/// Records what moves for a batch, and interrupts it when an operator has paused or cancelled the move,
/// or the proxy stops.
struct BatchObserver {
    moves: Rc<Moves>,
    run: Rc<Run>,
    index: usize,
    source: BackendAddr,
}

impl BatchObserver {
    fn change_copy(&self, change: impl FnOnce(&mut Batch)) {
        let mut record = self.run.record.borrow_mut();
        if let Some(batch) = record.batches.get_mut(self.index)
            && batch.is_copy
        {
            change(batch);
        }
    }
}

impl TransferObserver for BatchObserver {
    fn must_stop(&self) -> bool {
        self.moves.is_halted.get() || self.run.must_stop(self.index)
    }

    fn moved(&self, keys: u64, bytes: u64) {
        self.run.moved(keys, bytes);
        self.change_copy(|batch| batch.copied = (batch.copied.0 + keys, batch.copied.1 + bytes));
        let totals = &self.moves.totals;
        totals.keys.set(totals.keys.get() + keys);
        totals.bytes.set(totals.bytes.get() + bytes);
    }

    fn copies(&self, report: CopyReport) {
        self.change_copy(|batch| batch.copy = Some(report));
    }

    fn waits(&self, reason: Option<String>) {
        self.change_copy(|batch| batch.waits_for = reason);
    }

    fn evicted(&self, keys: u64) {
        self.run.record.borrow_mut().counts.evicted += keys;
    }

    fn found_big_key(&self, slot: SlotId, database: u32, key: &str, bytes: u64, was_moved: bool) {
        let slot = slot.number();
        let mut record = self.run.record.borrow_mut();
        let max = record.request.options.max_key_bytes;
        let state = if was_moved {
            BigKeyState::Moved
        } else if max > 0 && bytes > max {
            BigKeyState::Skipped
        } else {
            BigKeyState::Found
        };
        if record.note_big_key(BigKey { slot, database, key: key.to_owned(), bytes, state }) {
            let totals = &self.moves.totals;
            totals.big_keys.set(totals.big_keys.get() + 1);
            info!(self.moves.deps.log, "big key found"; "slot" => slot, "database" => database,
                "key" => key, "bytes" => bytes, "source" => %self.source);
        }
    }

    fn compared(&self, slot: SlotId, database: u32, key: &str, result: ComparedKey) {
        let mut record = self.run.record.borrow_mut();
        record.counts.compared += 1;
        match result {
            ComparedKey::Equal => {
                record.counts.equal += 1;
                return;
            }
            ComparedKey::Missing => record.counts.missing += 1,
            ComparedKey::Changed => record.counts.changed += 1,
        }
        if record.differences.len() < DIFFERENCES_MAX {
            let slot = slot.number();
            let key = key.to_owned();
            let is_missing = result == ComparedKey::Missing;
            record.differences.push(Difference { slot, database, key, is_missing });
        }
    }
}
