//! Adapts the open moves of a proxy after slots have migrated without it.
//!
//! Other moves may have finished or changed the slots of its batches. The saved phases are wrong then:
//!
//! | phase                | slots now                                  | new phase                       |
//! |----------------------|--------------------------------------------|---------------------------------|
//! | Migrating or later   | migrate between the servers of the batch   | Moving                          |
//! | Finishing            | on the target                              | unchanged: the step is repeated |
//! | Migrating, of a copy | on the target                              | Cleaning                        |
//! | others of a copy     |                                            | Discarding; Cleaning remains    |
//! | any other case       |                                            | Pending, or Dropped if the batch was released after a cancellation |
//!
//! A Pending batch compares the slots of all proxies before it starts. It ends if a newer move has migrated
//! its slots.

use std::collections::BTreeMap;
use std::rc::Rc;

use admin_api::{SlotForm, SlotSet};
use routing::SlotId;
use routing::slot_move::{BatchMove, MovePhase};
use slog::info;

use crate::engine::save;
use crate::moves::Moves;
use crate::record::{Batch, MoveRecord};

/// Adapts all open moves to the current slots of this proxy, and saves them.
pub(crate) async fn recheck(moves: &Rc<Moves>, slots: Vec<SlotForm>) {
    let slots: BTreeMap<u16, SlotForm> = slots.into_iter().map(|form| (form.id, form)).collect();
    let mut is_changed = false;
    for run in moves.open_runs() {
        let mut record = run.record.borrow_mut();
        let batches = std::mem::take(&mut record.batches);
        let rechecked = batches.iter().map(|batch| phases(&record, batch, &slots));
        let rechecked: Vec<Vec<(MovePhase, SlotSet)>> = rechecked.collect();
        // Batches are identified by their index. So the first part of a batch takes its place.
        let mut others = Vec::new();
        record.batches = batches;
        for (batch, parts) in record.batches.iter_mut().zip(rechecked) {
            let old = batch.clone();
            for (place, (phase, slots)) in parts.into_iter().enumerate() {
                is_changed |= phase != old.phase;
                let mut part = Batch { slots, ..old.clone() };
                if phase != old.phase {
                    part.set_position(BatchMove { phase, ..old.position() });
                }
                if place == 0 { *batch = part } else { others.push(part) }
            }
        }
        record.batches.extend(others);
        run.changed.notify_waiters();
    }
    if is_changed {
        info!(moves.deps.log, "moves are adapted to slots that migrated without this proxy");
        save(moves).await;
    }
}

/// Splits the slots of a batch by their new phase. Returns at least one part.
fn phases(
    record: &MoveRecord,
    batch: &Batch,
    slots: &BTreeMap<u16, SlotForm>,
) -> Vec<(MovePhase, SlotSet)> {
    if batch.phase.is_final() || batch.phase == MovePhase::Pending {
        return vec![(batch.phase, batch.slots.clone())];
    }
    let (source, target) = record.servers(batch);
    let fallback = if batch.is_cancelled && !batch.is_rolling_back {
        MovePhase::Dropped
    } else {
        MovePhase::Pending
    };
    let phase_of = |slot: SlotId| {
        let Some(form) = slots.get(&slot.number()) else { return fallback };
        let is_on_target = form.backend_addr == target.as_str();
        match batch.phase {
            // `Cleaning` and `Discarding` both delete keys, but never those of a slot that a proxy
            // serves from that server. So they are safe whatever has happened to the slots.
            MovePhase::Migrating if batch.is_copy && is_on_target => MovePhase::Cleaning,
            MovePhase::Cleaning => MovePhase::Cleaning,
            _ if batch.is_copy => MovePhase::Discarding,
            MovePhase::Preparing | MovePhase::Releasing => fallback,
            _ if is_on_target && form.migrate_from == source.as_str() => MovePhase::Moving,
            MovePhase::Finishing if is_on_target && form.migrate_from.is_empty() => {
                MovePhase::Finishing
            }
            _ => fallback,
        }
    };
    let mut parts: Vec<(MovePhase, Vec<SlotId>)> = Vec::new();
    for slot in batch.slots.iter() {
        let phase = phase_of(slot);
        match parts.iter_mut().find(|(other, _)| *other == phase) {
            Some((_, slots)) => slots.push(slot),
            None => parts.push((phase, vec![slot])),
        }
    }
    if parts.is_empty() {
        parts.push((fallback, Vec::new()));
    }
    parts.into_iter().map(|(phase, slots)| (phase, SlotSet::of(slots))).collect()
}

#[cfg(test)]
mod tests {
    use admin_api::moves::MoveRequest;

    use super::*;
    use crate::record::Counts;

    /// A move of slot 7 from `s:1` to `t:1` with one batch in this position.
    fn record(position: BatchMove) -> MoveRecord {
        let request: MoveRequest = serde_json::from_str(r#"{"slots": "7", "to": "t:1"}"#).unwrap();
        let mut batch = Batch::new(request.slots.clone(), "s:1".parse().unwrap(), 0);
        batch.set_position(position);
        MoveRecord {
            id: 1,
            request,
            target: "t:1".parse().unwrap(),
            target_group: 0,
            created_at: 1,
            ended_at: None,
            is_paused: false,
            is_cancelled: position.is_cancelled,
            is_adopted: false,
            batches: vec![batch],
            counts: Counts::default(),
            big_keys: Vec::new(),
            differences: Vec::new(),
        }
    }

    #[track_caller]
    fn check(phase: MovePhase, from: &str, to: &str, expected: MovePhase) {
        check_position(BatchMove { phase, ..BatchMove::default() }, from, to, expected);
    }

    #[track_caller]
    fn check_position(position: BatchMove, from: &str, to: &str, expected: MovePhase) {
        let (migrate_from, backend_addr) = (from.to_owned(), to.to_owned());
        let form = SlotForm { id: 7, migrate_from, backend_addr, ..SlotForm::default() };
        let record = record(position);
        let parts = phases(&record, &record.batches[0], &BTreeMap::from([(7, form)]));
        assert_eq!(parts, [(expected, SlotSet::of(vec![SlotId::new(7).unwrap()]))], "{position:?}");
    }

    #[test]
    fn a_batch_continues_only_if_its_slots_still_migrate() {
        use MovePhase as P;
        for phase in [P::Migrating, P::Moving, P::Verifying, P::Finishing] {
            check(phase, "s:1", "t:1", P::Moving);
            check(phase, "", "u:1", P::Pending);
            check(phase, "t:1", "u:1", P::Pending);
        }
        check(P::Finishing, "", "t:1", P::Finishing);
        check(P::Preparing, "s:1", "t:1", P::Pending);
        check(P::Releasing, "", "s:1", P::Pending);
        check(P::Done, "", "u:1", P::Done);
    }

    #[test]
    fn a_cancelled_batch_does_not_start_again() {
        let position = |phase, is_rolling_back| BatchMove {
            phase,
            is_rolling_back,
            is_cancelled: true,
            is_copy: false,
        };
        check_position(position(MovePhase::Releasing, false), "", "u:1", MovePhase::Dropped);
        // The keys move back: from `t:1` to `s:1`.
        check_position(position(MovePhase::Moving, true), "t:1", "s:1", MovePhase::Moving);
        check_position(position(MovePhase::Moving, true), "s:1", "t:1", MovePhase::Pending);
    }
}
