//! Runs a move: batches in parallel, each step by step.
//!
//! ```text
//! run ─► count the keys ─► lanes, each: next batch ─► step ─► save the phase ─► step ─► ... ─► end
//! ```
//!
//! A batch executes [`BatchMove::step`]. Its new phase is saved before the next step begins. A failed step
//! is retried with a growing pause until it succeeds or an operator cancels the move. The report and the
//! log show the error.
//!
//! Bounds: `concurrency` lanes; two lanes never use the same source. Every request to a server or a proxy
//! has a time limit.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use net::Backoff;
use routing::slot_move::{BatchMove, MoveEvent, MovePhase, MoveStep};
use routing::{BackendAddr, SlotId};
use slog::{info, warn};
use tokio::time::timeout;

use crate::adoption::check_adopted;
use crate::copying::CopyState;
use crate::direction;
use crate::forms::by_source;
use crate::moves::{Moves, Run};
use crate::record::{Batch, MoveRecord};
use crate::rejoin;
use crate::steps;
use crate::work::{Work, context};

/// How long an idle lane waits before it looks for work again, unless it is notified.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause before a failed save is retried.
const SAVE_PAUSE: Duration = Duration::from_secs(1);

/// The shortest delay before a failed step is retried.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(100);

/// The longest delay before a failed step is retried.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// The delays before a failed copy starts again. Each attempt needs a snapshot.
const COPY_DELAY_MIN: Duration = Duration::from_millis(500);
const COPY_DELAY_MAX: Duration = Duration::from_secs(300);

/// How long the keys of a source are counted before a copy. The rest is estimated.
const ESTIMATE_TIME: Duration = Duration::from_millis(100);

/// Time limit for a save while slots are locked.
const LOCKED_SAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The sources in use, each with the index of its batch.
type Busy = Rc<RefCell<Vec<(usize, BackendAddr)>>>;

/// The result of a search for work.
enum Next {
    Batch(usize, BackendAddr),
    /// The sources of all open batches are in use.
    Later,
    Nothing,
}

/// Runs a move to its end.
pub(crate) async fn run(moves: Rc<Moves>, run: Rc<Run>) {
    let (id, lanes) = {
        let record = run.record.borrow();
        info!(moves.deps.log, "move is running"; "move" => record.id, "target" => %record.target,
            "slots" => %record.request.slots, "batches" => record.batches.len());
        (record.id, record.request.options.concurrency)
    };
    run.is_running.set(true);
    if run.record.borrow().has_locked() {
        check_adopted(&moves, &run).await;
    }
    count_keys(&moves, &run).await;
    let busy = Busy::default();
    let lanes: Vec<_> = (0..lanes)
        .map(|_| net::spawn(lane(Rc::clone(&moves), Rc::clone(&run), Rc::clone(&busy))))
        .collect();
    for lane in lanes {
        // A panic in a lane ends the process.
        let _ = lane.await;
    }
    let adopter = run.adopter.borrow().clone();
    if let Some(adopter) = adopter {
        rejoin::follow(&moves, &adopter).await;
        run.record.borrow_mut().is_adopted = true;
    }
    run.is_running.set(false);
    run.record.borrow_mut().end(unix_time());
    save(&moves).await;
    let record = run.record.borrow();
    info!(moves.deps.log, "move has ended"; "move" => id, "state" => record.state(false),
        "keys" => record.counts.keys_moved, "bytes" => record.counts.bytes_moved,
        "missing" => record.counts.missing);
}

/// Seconds since 1970.
pub(crate) fn unix_time() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs())
}

/// One of the parallel tasks of a move. It runs one batch after another until none is left, or
/// until another proxy has adopted the move.
async fn lane(moves: Rc<Moves>, run: Rc<Run>, busy: Busy) {
    while run.adopter.borrow().is_none() {
        let found = next(&run.record.borrow(), &busy.borrow());
        match found {
            Next::Batch(index, source) => busy.borrow_mut().push((index, source)),
            Next::Later => {
                run.wait(IDLE_TIMEOUT).await;
                continue;
            }
            Next::Nothing => return,
        }
        let taken = busy.borrow().last().map(|(index, _)| *index);
        if let Some(index) = taken {
            run_batch(&moves, &run, index).await;
            busy.borrow_mut().retain(|(other, _)| *other != index);
            run.changed.notify_waiters();
        }
    }
}

/// The next batch. Started batches come first.
fn next(record: &MoveRecord, busy: &[(usize, BackendAddr)]) -> Next {
    let open = || record.batches.iter().enumerate().filter(|(_, batch)| !batch.phase.is_final());
    let is_free = |(index, batch): &(usize, &Batch)| {
        let (source, _) = record.servers(batch);
        !busy.iter().any(|(other, addr)| other == index || *addr == source)
    };
    let has_begun = |(_, batch): &(usize, &Batch)| batch.phase != MovePhase::Pending;
    let free = || open().filter(is_free);
    match free().find(has_begun).or_else(|| free().next()) {
        Some((index, batch)) => Next::Batch(index, record.servers(batch).0),
        None if open().next().is_some() => Next::Later,
        None => Next::Nothing,
    }
}

async fn run_batch(moves: &Rc<Moves>, run: &Rc<Run>, index: usize) {
    let mut backoff = Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX);
    let mut copy_backoff = Backoff::new(COPY_DELAY_MIN, COPY_DELAY_MAX);
    let mut copy = CopyState::default();
    loop {
        if moves.is_halted.get() {
            // The phase is saved. The move continues after the next start of the proxy.
            run.wait(IDLE_TIMEOUT).await;
            continue;
        }
        if run.adopter.borrow().is_some() {
            return;
        }
        if must_cancel(run, index) {
            cancel(moves, run, index).await;
        }
        let Some(position) = position(run, index) else { return };
        match position.step() {
            MoveStep::Nothing => return,
            MoveStep::Wait | MoveStep::Delete => copy = CopyState::Ended,
            _ => {}
        }
        if run.record.borrow().is_paused && position.may_pause() {
            run.wait(IDLE_TIMEOUT).await;
            continue;
        }
        // A proxy that was suspended may have lost the move to another one.
        if position.phase == MovePhase::Pending && run.record.borrow().has_locked() {
            check_adopted(moves, run).await;
            if run.adopter.borrow().is_some() {
                return;
            }
        }
        let taken = steps::take(moves, run, index, position.step(), &mut copy).await;
        if self::position(run, index) != Some(position) {
            // Slots have migrated without this proxy: see `recheck.rs`.
            continue;
        }
        match taken {
            Ok(Some(event)) => {
                transition(moves, run, index, event).await;
                match (position.phase, event) {
                    // The slots may still be locked in these two cases, and clients would wait for
                    // the pause. So it comes after the slots are released.
                    (MovePhase::Preparing, MoveEvent::NotAllAgreed) => {}
                    (MovePhase::Migrating, MoveEvent::LockReverted) => {}
                    (_, MoveEvent::NotAllAgreed) | (MovePhase::Releasing, MoveEvent::AllAgreed) => {
                        check_adopted(moves, run).await;
                        run.wait(backoff.next_delay()).await;
                    }
                    (_, MoveEvent::KeysFound) => run.wait(backoff.next_delay()).await,
                    (MovePhase::Discarding, _) if !position.is_cancelled => {
                        run.wait(copy_backoff.next_delay()).await;
                    }
                    // Each new attempt passes this phase, so leaving it must not reset the delay.
                    (MovePhase::Pending, _) => {}
                    _ => backoff.reset(),
                }
            }
            Ok(None) => {}
            Err(error) => {
                note_error(moves, run, index, &error.to_string());
                check_adopted(moves, run).await;
                if run.record.borrow().is_cancelled {
                    drop_changed_slots(moves, run, index).await;
                }
                run.wait(backoff.next_delay()).await;
            }
        }
    }
}

/// Starts to roll a batch back, if that is possible now.
async fn cancel(moves: &Rc<Moves>, run: &Rc<Run>, index: usize) {
    drop_changed_slots(moves, run, index).await;
    if must_cancel(run, index) && direction::can_roll_back(moves, run, index).await {
        transition(moves, run, index, MoveEvent::Cancelled).await;
    }
}

/// Ends a cancelled batch whose slots another move has changed.
async fn drop_changed_slots(moves: &Rc<Moves>, run: &Rc<Run>, index: usize) {
    let Some(work) = Work::of(moves, run, index) else { return };
    if matches!(work.phase(), Some(MovePhase::Moving | MovePhase::Verifying))
        && let Ok(Some(event)) = steps::drop_changed_slots(&work).await
    {
        transition(moves, run, index, event).await;
    }
}

fn position(run: &Run, index: usize) -> Option<BatchMove> {
    run.record.borrow().batches.get(index).map(Batch::position)
}

fn must_cancel(run: &Run, index: usize) -> bool {
    let record = run.record.borrow();
    // A new lock would fail while proxies still unlock the slots.
    let may_turn =
        |batch: &Batch| batch.can_be_rolled_back() && batch.phase != MovePhase::Migrating;
    record.is_cancelled && record.batches.get(index).is_some_and(may_turn)
}

/// Records and logs why a batch is stalled.
pub(crate) fn note_error(moves: &Moves, run: &Run, index: usize, error: &str) {
    let mut record = run.record.borrow_mut();
    let id = record.id;
    if let Some(batch) = record.batches.get_mut(index) {
        warn!(moves.deps.log, "slot move stalled, retrying"; "move" => id,
            "slots" => %batch.slots, "phase" => batch.phase.name(), "error" => error);
        batch.error = Some(error.to_owned());
        // A cancelled batch that could not roll back checks again whether it can.
        batch.must_finish = false;
    }
}

/// Applies an event and saves the new phase.
async fn transition(moves: &Rc<Moves>, run: &Rc<Run>, index: usize, event: MoveEvent) {
    match note_event(moves, run, index, event) {
        // In `Releasing` the slots are locked, so clients would wait for the disk. This phase need
        // not be saved: after a crash, the previous phase leads to it again.
        Some(MovePhase::Releasing) | None => {}
        // This phase must be saved before the slots are unlocked. Clients wait meanwhile, so the
        // save gets one short attempt, and the lock is reverted if it fails.
        Some(MovePhase::Migrating) => {
            let saved = timeout(LOCKED_SAVE_TIMEOUT, moves.save()).await;
            let error = match saved {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error.to_string(),
                Err(_) => format!("the disk takes more than {LOCKED_SAVE_TIMEOUT:?}"),
            };
            note_error(moves, run, index, &format!("{error}; the slots are unlocked again"));
            note_event(moves, run, index, MoveEvent::LockReverted);
        }
        Some(_) => save(moves).await,
    }
}

/// Applies an event. Returns the new phase if it has changed.
fn note_event(moves: &Moves, run: &Run, index: usize, event: MoveEvent) -> Option<MovePhase> {
    let mut record = run.record.borrow_mut();
    let id = record.id;
    let batch = record.batches.get_mut(index)?;
    let mut position = batch.position();
    if let Err(error) = position.apply(event) {
        // INVARIANT: a step returns only events that are valid in its phase.
        debug_assert!(false, "{error}");
        warn!(moves.deps.log, "invalid event for this phase"; "move" => id, "error" => %error);
        return None;
    }
    if position == batch.position() {
        return None;
    }
    let has_failed = matches!(event, MoveEvent::NotAllAgreed | MoveEvent::LockReverted);
    // Another attempt may follow these events, so the error of the last one stays in the report.
    let is_retried = batch.phase == MovePhase::Releasing
        || event == MoveEvent::CopyFailed
        || event == MoveEvent::KeysDeleted;
    if !has_failed && !is_retried {
        batch.error = None;
    }
    info!(moves.deps.log, "slots have a new phase"; "move" => id,
        "slots" => %batch.slots, "phase" => position.phase.name(),
        "before" => batch.phase.name(), "rolls_back" => position.is_rolling_back);
    batch.set_position(position);
    record.count_copy(index);
    Some(position.phase)
}

/// Saves the moves. Retries until it succeeds, because no step may begin before its phase is saved.
pub(crate) async fn save(moves: &Rc<Moves>) {
    while let Err(error) = moves.save().await {
        warn!(moves.deps.log, "cannot save moves, paused until the disk accepts writes";
            "error" => %error);
        tokio::time::sleep(SAVE_PAUSE).await;
    }
}

/// Counts the keys to move. Without the count, reports have no percentage and no remaining time.
async fn count_keys(moves: &Rc<Moves>, run: &Rc<Run>) {
    let sources = {
        let record = run.record.borrow();
        if record.counts.keys_total.is_some() || record.is_cancelled {
            return;
        }
        let of_batch = |batch: &Batch| {
            let source = batch.source.clone();
            let group = batch.source_group;
            let slots: Vec<SlotId> = batch.slots.iter().collect();
            slots.into_iter().map(move |slot| (slot, source.clone(), group))
        };
        by_source(record.batches.iter().flat_map(of_batch))
    };
    let mut total = 0;
    let context = context(moves, "count");
    let time =
        run.record.borrow().batches.iter().any(|batch| batch.is_copy).then_some(ESTIMATE_TIME);
    let must_stop = || run.record.borrow().is_cancelled;
    for (source, _, slots) in sources {
        match transfer::count_keys(&source, &context, &slots, time, must_stop).await {
            Ok(Some(keys)) => total += keys,
            Ok(None) => return,
            Err(error) => {
                info!(moves.deps.log, "cannot count the keys of a move"; "source" => %source,
                    "error" => %error);
                return;
            }
        }
    }
    run.record.borrow_mut().counts.keys_total = Some(total);
}
