//! Reports of moves for operators and their programs.

use admin_api::moves::{
    BatchReport, BigKeyReport, ComparisonReport, DifferenceReport, MoveReport, MoverReport,
    Progress,
};
use routing::slot_move::MovePhase;
use tokio::time::Instant;

use crate::moves::{Moves, Run};
use crate::record::{Batch, BigKey, BigKeyState, Difference, MoveRecord};

/// The report about all moves.
pub(crate) fn report(moves: &Moves, now: Instant) -> MoverReport {
    MoverReport {
        has_state_dir: true,
        dashboard: None,
        moving: moves.moving(),
        adopted: moves.runs().iter().filter_map(|run| adopted(run)).collect(),
        lock_sequence: moves.peers.borrow().sequence(),
        moves: moves.runs().iter().map(|run| move_report(moves, run, now)).collect(),
        keys_moved_total: moves.totals.keys.get(),
        bytes_moved_total: moves.totals.bytes.get(),
        big_keys_found_total: moves.totals.big_keys.get(),
    }
}

fn adopted(run: &Run) -> Option<String> {
    run.record.borrow().request.adopts.as_ref().map(|adopted| adopted.key.clone())
}

fn move_report(moves: &Moves, run: &Run, now: Instant) -> MoveReport {
    let record = run.record.borrow();
    let save_error =
        if record.ended_at.is_none() { moves.save_error.borrow().clone() } else { None };
    MoveReport {
        id: record.id,
        state: record.state(run.is_running.get()).into(),
        is_cancelled: record.is_cancelled,
        slots: record.request.slots.clone(),
        target: record.target.to_string(),
        target_group: record.target_group,
        proxies: record.request.proxies.clone(),
        options: record.request.options.clone(),
        created_at: record.created_at,
        ended_at: record.ended_at,
        progress: progress(&record, run, now),
        batches: record.batches.iter().filter(|batch| !batch.slots.is_empty()).map(batch).collect(),
        big_keys: record.big_keys.iter().map(big_key).collect(),
        comparison: comparison(&record),
        error: save_error.or_else(|| record.batches.iter().find_map(|batch| batch.error.clone())),
        waits_for: record
            .batches
            .iter()
            .find_map(|batch| batch.waits_for.clone())
            .or_else(|| queued_after(moves, run, &record)),
        warning: record
            .batches
            .iter()
            .find_map(|batch| batch.kept_keys.clone())
            .or(run.warning.borrow().clone()),
    }
}

/// The move that a queued one waits for.
fn queued_after(moves: &Moves, run: &Run, record: &MoveRecord) -> Option<String> {
    if run.is_running.get() || record.ended_at.is_some() {
        return None;
    }
    let first = moves.open_runs().into_iter().find(|other| other.is_working())?;
    let id = first.record.borrow().id;
    Some(format!("move {id} of this proxy, which runs first"))
}

fn progress(record: &MoveRecord, run: &Run, now: Instant) -> Progress {
    let counts = &record.counts;
    let slots = |is_counted: fn(&&Batch) -> bool| {
        record.batches.iter().filter(is_counted).map(|batch| batch.slots.len()).sum()
    };
    let mut rate = run.rate.borrow_mut();
    let (keys, bytes) = rate.per_second(counts.keys_moved, counts.bytes_moved, now);
    let left = counts.keys_total.map(|total| total.saturating_sub(counts.keys_moved));
    let is_progressing = !record.is_over() && !record.is_cancelled && keys > 0.0;
    #[expect(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "an estimate"
    )]
    let eta_seconds =
        if is_progressing { left.map(|left| (left as f64 / keys).ceil() as u64) } else { None };
    Progress {
        // A batch that was rolled back is also `Done`, but its slots are back on the source.
        slots_done: slots(|batch| {
            matches!(batch.phase, MovePhase::Cleaning | MovePhase::Done) && !batch.is_rolling_back
        }),
        slots_total: slots(|_| true),
        // Clients create keys after the count, and a scan can return a key twice.
        keys_total: counts.keys_total.map(|total| total.max(counts.keys_moved)),
        keys_moved: counts.keys_moved,
        bytes_moved: counts.bytes_moved,
        keys_per_second: keys,
        bytes_per_second: bytes,
        eta_seconds,
    }
}

fn batch(batch: &Batch) -> BatchReport {
    BatchReport {
        slots: batch.slots.clone(),
        source: batch.source.to_string(),
        phase: batch.phase.name().into(),
        is_turned: batch.is_rolling_back,
        error: batch.error.clone(),
        waits_for: batch.waits_for.clone(),
        copy: batch.copy,
    }
}

fn big_key(key: &BigKey) -> BigKeyReport {
    let BigKey { slot, database, key, bytes, state } = key.clone();
    let state = match state {
        BigKeyState::Found => "found",
        BigKeyState::Moved => "moved",
        BigKeyState::Skipped => "skipped",
    };
    BigKeyReport { slot, database, key, bytes, state: state.into() }
}

fn comparison(record: &MoveRecord) -> ComparisonReport {
    let counts = &record.counts;
    let difference = |difference: &Difference| {
        let Difference { slot, database, key, is_missing } = difference.clone();
        let what = if is_missing { "missing" } else { "changed" };
        DifferenceReport { slot, database, key, what: what.into() }
    };
    ComparisonReport {
        keys_on_target: counts.keys_on_target,
        compared: counts.compared,
        equal: counts.equal,
        changed: counts.changed,
        missing: counts.missing,
        evicted: counts.evicted,
        differences: record.differences.iter().map(difference).collect(),
    }
}
