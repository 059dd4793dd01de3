//! Decides whether a batch may migrate in its direction now.
//!
//! Servers that migrate in a cycle block each other (`core/routing/src/directions.rs`). So the slots of
//! all proxies are compared with the direction of a batch before it starts, and before it rolls
//! back:
//!
//! | slots that close a cycle                     | a move is ordered | a batch begins | a batch would turn back       |
//! |----------------------------------------------|-------------------|----------------|-------------------------------|
//! | belong to a move that has not ended          | accepted          | waits          | is finished on the target     |
//! | were left migrating, no move works on them   | refused           | waits          | is finished on the target     |
//!
//! A batch is also finished on the target if its keys cannot return (`control/transfer/src/checks.rs`).
//!
//! A waiting batch has no direction yet, and a batch with a direction never waits for another one,
//! so no deadlock is possible. While a move waits, other moves of the same proxy may run, such as
//! one that finishes the slots for which it waits.
//!
//! Several movers may check at the same moment. Each proxy makes the final check when it locks the
//! slots (`SlotForm::refuse_cycle`). After a refusal, the batch is released and tries again.

use std::fmt;
use std::rc::Rc;
use std::time::Duration;

use admin_api::SlotForm;
use admin_api::SlotSet;
use routing::directions::CYCLE_REFUSAL;
use routing::slot_move::{BatchMove, MovePhase};
use routing::{Direction, Directions, KeySpace, SlotId};
use slog::{info, warn};
use transfer::{reason_to_turn, rollback_refusal};

use crate::ControlError;
use crate::engine::save;
use crate::error::AskError;
use crate::moves::{Moves, Run};
use crate::record::{Batch, MoveRecord};
use crate::steps::{Named, ask_tables, proxies, with_batch};
use crate::work::Work;

/// The pause before a waiting batch checks again.
const WAIT_PAUSE: Duration = Duration::from_millis(500);

/// Slots whose migration excludes another direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Conflict {
    slots: SlotSet,
    direction: Direction,
    /// No move works on these slots: they keep migrating until an operator finishes them.
    pub(crate) has_no_move: bool,
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slots = &self.slots;
        let Direction { source, target } = &self.direction;
        write!(
            f,
            "slots {slots} migrate from {source} to {target}, and servers that migrate to each "
        )?;
        write!(f, "other at the same time block each other")?;
        if self.has_no_move {
            write!(f, "; no move works on these slots: finish them first with `keyway admin ")?;
            write!(f, "--proxy ... slots move --slots {slots} --to {target}`")?;
        }
        Ok(())
    }
}

/// Finds slots whose migration excludes a new direction. `is_own` is true for the slots of the new direction.
pub(crate) fn conflict(
    key_space: KeySpace,
    tables: &[Vec<SlotForm>],
    moving: &SlotSet,
    is_own: impl Fn(SlotId) -> bool,
    new: &Direction,
) -> Option<Conflict> {
    // A defect that the simulation must find.
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::ServersInCycle) {
        return None;
    }
    let migrating: Vec<(SlotId, Direction)> = tables
        .iter()
        .flatten()
        .filter_map(|form| Some((key_space.slot(form.id)?, direction(form)?)))
        .filter(|(slot, _)| !is_own(*slot))
        .collect();
    let cycle = |is_counted: &dyn Fn(SlotId) -> bool| {
        let counted = migrating.iter().filter(|(slot, _)| is_counted(*slot));
        let directions: Directions = counted.map(|(_, direction)| direction.clone()).collect();
        directions.cycle_with(new)
    };
    let has_no_move = |slot: SlotId| !moving.contains(slot);
    // A cycle of slots without a move is searched first, because waiting does not end it.
    let left = cycle(&has_no_move);
    let is_without_move = left.is_some();
    let path = left.or_else(|| cycle(&|_| true))?;
    let slots_of = |direction: &Direction| {
        let of_direction = migrating.iter().filter(|(_, of)| of == direction);
        let slots = of_direction.map(|(slot, _)| *slot);
        SlotSet::of(slots.filter(|slot| has_no_move(*slot) == is_without_move).collect())
    };
    let found = path.into_iter().map(|direction| (slots_of(&direction), direction));
    let (slots, direction) = found.into_iter().find(|(slots, _)| !slots.is_empty())?;
    Some(Conflict { slots, direction, has_no_move: is_without_move })
}

fn direction(form: &SlotForm) -> Option<Direction> {
    let source = form.migrate_from.parse().ok()?;
    let target = form.backend_addr.parse().ok()?;
    Some(Direction { source, target })
}

/// The slots of all open moves of some proxies.
pub(crate) async fn moving(proxies: &[Named]) -> Result<SlotSet, AskError> {
    let mut moving = Vec::new();
    for (_, proxy) in proxies {
        let state = proxy.mover().await.map_err(|error| AskError::of(&**proxy, error))?;
        moving.extend(state.moving.iter());
    }
    Ok(SlotSet::of(moving))
}

/// Finds slots on all proxies of the move that exclude a direction.
async fn conflict_of(
    work: &Work,
    own: &SlotSet,
    new: &Direction,
) -> Result<Option<Conflict>, AskError> {
    let others = work.run.record.borrow().request.proxies.clone();
    let proxies = proxies(&work.moves, &others);
    let tables = ask_tables(&proxies).await?;
    drop_superseded(work, &tables, &SlotSet::default()).await;
    let is_own = |slot| own.contains(slot);
    let key_space = work.moves.key_space;
    // Whether there is a conflict does not depend on the slots of open moves. So the proxies are
    // only asked for these when there is one.
    if conflict(key_space, &tables, &SlotSet::default(), is_own, new).is_none() {
        return Ok(None);
    }
    Ok(conflict(key_space, &tables, &moving(&proxies).await?, is_own, new))
}

/// Removes slots from the pending batches of a move that migrate to another server. A newer move has
/// changed them while this proxy was away. They would otherwise belong to this move, which waits for
/// them, and no other move could finish them. The slots in `taken` are removed as well.
async fn drop_superseded(work: &Work, tables: &[Vec<SlotForm>], taken: &SlotSet) {
    let mut dropped = Vec::new();
    {
        let mut record = work.run.record.borrow_mut();
        let target = record.target.clone();
        let group = i64::from(record.target_group);
        let is_superseded = |slot: SlotId| {
            let forms = tables.iter().flatten().filter(|form| form.id == slot.number());
            forms.filter(|form| !form.migrate_from.is_empty() && !form.locked).any(|form| {
                // Sentinels may have replaced the target.
                let is_of_group = group > 0 && form.backend_addr_group_id == group;
                form.backend_addr != target.as_str() && !is_of_group
            })
        };
        let is_pending =
            |batch: &&mut Batch| batch.phase == MovePhase::Pending && !batch.has_turned();
        let mut ended = Vec::new();
        for batch in record.batches.iter_mut().filter(is_pending) {
            let (old, rest): (Vec<_>, Vec<_>) =
                batch.slots.iter().partition(|slot| taken.contains(*slot) || is_superseded(*slot));
            if old.is_empty() {
                continue;
            }
            dropped.extend(&old);
            let mut other = Batch { slots: SlotSet::of(old), ..batch.clone() };
            other.set_position(BatchMove { phase: MovePhase::Dropped, ..other.position() });
            ended.push(other);
            batch.slots = SlotSet::of(rest);
        }
        record.batches.extend(ended);
    }
    if !dropped.is_empty() {
        warn!(work.log, "slots are not moved, because another move has them";
            "slots" => %SlotSet::of(dropped));
        save(&work.moves).await;
    }
}

/// Leaves slots to the moves that other proxies have accepted while this one was away. Two copies of a slot would wait for each
/// other, and a move would delete the keys that the other one has just moved, as stray keys.
async fn yield_to_others(work: &Work) -> Result<(), AskError> {
    let request = work.run.record.borrow().request.clone();
    // The adopted move gives way if its proxy returns. An adoption deletes no stray keys.
    if request.adopts.is_some() {
        return Ok(());
    }
    let proxies = proxies(&work.moves, &request.proxies);
    let taken = moving(proxies.get(1..).unwrap_or_default()).await?;
    drop_superseded(work, &ask_tables(&proxies).await?, &taken).await;
    Ok(())
}

/// Whether a batch may start now. If not, waits a moment and reports the reason.
pub(crate) async fn is_free(work: &Work) -> Result<bool, AskError> {
    let reason = match overtaking(work) {
        Some(id) => Some(format!("move {id} of this proxy, which runs first")),
        // A copy blocks no server.
        None if with_batch(work, |batch| batch.is_copy) == Some(true) => {
            yield_to_others(work).await.map(|()| None)?
        }
        None => {
            yield_to_others(work).await?;
            let new = Direction { source: work.source.clone(), target: work.target.clone() };
            conflict_of(work, &work.slots, &new).await?.map(|conflict| conflict.to_string())
        }
    };
    // The slots of the batch may have changed meanwhile: see `drop_superseded`.
    let has_same_slots = with_batch(work, |batch| batch.slots == work.slots);
    if has_same_slots != Some(true) {
        return Ok(false);
    }
    let is_free = reason.is_none();
    note_wait_reason(work, reason);
    if !is_free {
        work.moves.has_waiting.notify_one();
        work.run.wait(WAIT_PAUSE).await;
    }
    Ok(is_free)
}

/// Whether proxies refused a lock only because of the direction. The batch then waits; this is not
/// an error.
pub(crate) fn is_refused(work: &Work, errors: &[ControlError]) -> bool {
    let is_refused = errors
        .iter()
        .all(|error| matches!(error, ControlError::Refused(text) if text.contains(CYCLE_REFUSAL)));
    if is_refused {
        note_wait_reason(work, errors.first().map(ToString::to_string));
    }
    is_refused
}

/// The move that runs instead of a waiting one. A batch that rolls back does not wait, because
/// others may wait for its direction.
fn overtaking(work: &Work) -> Option<u64> {
    let (own, has_turned) = {
        let record = work.run.record.borrow();
        (record.id, record.batches.get(work.index).is_some_and(Batch::has_turned))
    };
    let runs = work.moves.runs();
    let mut others = runs.iter().filter(|run| run.is_working() && run.record.borrow().id != own);
    if has_turned { None } else { others.next().map(|run| run.record.borrow().id) }
}

/// Records what a batch waits for.
fn note_wait_reason(work: &Work, reason: Option<String>) {
    let mut record = work.run.record.borrow_mut();
    let id = record.id;
    let Some(batch) = record.batches.get_mut(work.index) else { return };
    if let Some(reason) = reason.as_ref().filter(|reason| batch.waits_for.as_ref() != Some(reason))
    {
        info!(work.log, "a move waits"; "move" => id, "slots" => %batch.slots, "for" => reason);
    }
    batch.waits_for = reason;
}

/// Whether a batch of a cancelled move can roll back now. If not, it is finished on the target.
pub(crate) async fn can_roll_back(moves: &Rc<Moves>, run: &Rc<Run>, index: usize) -> bool {
    debug_assert!(run.record.borrow().is_cancelled, "only a cancelled move rolls back");
    let Some(work) = Work::of(moves, run, index) else { return true };
    let (is_in_progress, own) = {
        let record = run.record.borrow();
        let Some(batch) = record.batches.get(index) else { return true };
        (batch.has_migrating_keys(), with_incomplete(&record, batch))
    };
    if !is_in_progress {
        return true;
    }
    let back = Direction { source: work.target.clone(), target: work.source.clone() };
    // If a proxy does not answer, the decision is made when it locks the slots.
    let reason = match conflict_of(&work, &own, &back).await {
        Ok(Some(conflict)) => Some(conflict.to_string()),
        _ => rollback_refusal(&work.transfer()).await,
    };
    let Some(reason) = reason else {
        if with_batch(&work, |batch| batch.waits_for.take()).flatten().is_some() {
            run.warning.take();
        }
        add_incomplete(&mut run.record.borrow_mut(), index);
        return true;
    };
    note_finishing(&work, &reason);
    if let Some(batch) = run.record.borrow_mut().batches.get_mut(index) {
        batch.must_finish = true;
    }
    false
}

/// Whether a failed rollback should be given up: it can never end, and no other slots exclude the
/// original direction. The batch is then finished on the target of the move.
pub(crate) async fn must_turn_again(work: &Work) -> bool {
    if with_batch(work, |batch| batch.is_rolling_back) != Some(true) {
        return false;
    }
    let Some(reason) = reason_to_turn(&work.transfer()).await else { return false };
    let again = Direction { source: work.target.clone(), target: work.source.clone() };
    let is_free = matches!(conflict_of(work, &work.slots, &again).await, Ok(None));
    if is_free {
        note_finishing(work, &reason);
    }
    is_free
}

/// Records why a cancelled batch is finished on the target.
fn note_finishing(work: &Work, reason: &str) {
    let text = format!(
        "the batch with slots {} cannot roll back and is finished on the target: {reason}",
        work.slots
    );
    note_wait_reason(work, Some(text.clone()));
    work.run.warning.replace(Some(text));
}

/// Whether `other` has ended with slots that migrate in the same direction as `batch`.
fn is_incomplete_beside(batch: &Batch, other: &Batch) -> bool {
    other.phase == MovePhase::Incomplete && !other.is_rolling_back && other.source == batch.source
}

/// The slots of a batch, and slots of the same move that keep migrating in its direction.
fn with_incomplete(record: &MoveRecord, batch: &Batch) -> SlotSet {
    let left = record.batches.iter().filter(|other| is_incomplete_beside(batch, other));
    SlotSet::of(left.chain([batch]).flat_map(|batch| batch.slots.iter()).collect())
}

/// Adds slots that keep migrating to a batch that rolls back, because they have the same direction.
fn add_incomplete(record: &mut MoveRecord, index: usize) {
    let Some(batch) = record.batches.get(index).cloned() else { return };
    let slots = with_incomplete(record, &batch);
    let mut keeps_target = batch.keeps_target;
    for other in record.batches.iter_mut().filter(|other| is_incomplete_beside(&batch, other)) {
        // The merged batch may only prefer the target's keys if that is right for all its slots.
        keeps_target &= other.keeps_target;
        // The batch stays, without slots, because batches are identified by their index.
        other.slots = SlotSet::default();
        other.phase = MovePhase::Dropped;
    }
    if let Some(batch) = record.batches.get_mut(index) {
        batch.slots = slots;
        batch.keeps_target = keeps_target;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A migrating slot, such as `12`: from server 1 to server 2.
    fn form(id: u16, name: &str) -> SlotForm {
        let server = |place: usize| format!("h:{}", &name[place..=place]);
        let (migrate_from, backend_addr) = (server(0), server(1));
        SlotForm { id, migrate_from, backend_addr, ..SlotForm::default() }
    }

    fn check(forms: &[SlotForm], moving: &str, new: &str, expected: Option<(&str, bool)>) {
        let moving = SlotSet::parse(moving, KeySpace::Codis).unwrap_or_default();
        let new = direction(&form(0, new)).unwrap();
        let found =
            conflict(KeySpace::Codis, &[forms.to_vec()], &moving, |slot| slot.number() == 0, &new);
        let found = found.map(|found| (found.slots.to_string(), found.has_no_move));
        assert_eq!(found, expected.map(|(slots, has_no_move)| (slots.to_owned(), has_no_move)));
    }

    #[test]
    fn slots_that_close_a_cycle_are_found() {
        let forms = [form(1, "12"), form(2, "12"), form(3, "23"), form(4, "34")];
        check(&forms, "1-2", "21", Some(("1-2", false)));
        check(&forms, "", "21", Some(("1-2", true)));
        check(&forms, "1", "21", Some(("2", true)));
        check(&forms, "1-2", "31", Some(("1-2", false)));
        check(&forms, "3", "31", Some(("3", false)));
        check(&forms, "", "14", None);
        // Its own slots may change their direction.
        check(&[form(0, "12")], "", "21", None);
    }

    #[test]
    fn the_error_contains_the_command_that_finishes_slots_without_a_move() {
        let direction = direction(&form(0, "12")).unwrap();
        let slots = SlotSet::parse("5,7", KeySpace::Codis).unwrap();
        let text = Conflict { slots, direction, has_no_move: true }.to_string();
        assert!(
            text.ends_with("`keyway admin --proxy ... slots move --slots 5,7 --to h:2`"),
            "{text}"
        );
    }
}
