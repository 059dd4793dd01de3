//! The steps of a batch: requests to proxies and servers, and their results.
//!
//! | step           | what happens                                                             |
//! |----------------|--------------------------------------------------------------------------|
//! | `Wait`         | checks the slots of all proxies, and the commands of the source          |
//! | `Fill`         | fills the slots on all proxies at the same time; with a lock: `lock.rs`  |
//! | `MoveKeys`     | moves keys one by one                                                    |
//! | `CheckSource`  | searches the source for remaining keys                                   |
//! | `Copy`, `Delete` | see `copying.rs`                                                       |
//!
//! Every step can be repeated.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use admin_api::SlotForm;
use admin_api::SlotSet;
use admin_api::moves::Comparison;
use routing::slot_move::{BatchMove, MoveEvent, MoveForm, MovePhase, MoveStep};
use routing::{BackendAddr, SlotId};
use slog::{info, warn};
use transfer::{Method, Remaining, TransferError, Transferred, check_batch, is_clean};

use crate::control::ProxyControl;
use crate::copying::{self, CopyState};
use crate::direction;
use crate::engine::{note_error, save};
use crate::error::{AskError, StepError};
use crate::forms::{Agreed, Origin, SlotError, agreed, final_forms, origin};
use crate::lock;
use crate::moves::{Moves, Run};
use crate::record::{Batch, OWN};
use crate::work::Work;

/// A proxy with its name in the journal.
pub(crate) type Named = (String, Rc<dyn ProxyControl>);

/// All proxies of a move; the first one is this proxy.
pub(crate) fn proxies(moves: &Moves, others: &[String]) -> Vec<Named> {
    let fleet = &moves.deps.fleet;
    let others = others.iter().map(|addr| (addr.clone(), fleet.proxy(addr)));
    std::iter::once((OWN.to_owned(), fleet.own())).chain(others).collect()
}

/// Executes a step. `None`: it was interrupted, or must be repeated.
pub(crate) async fn take(
    moves: &Rc<Moves>,
    run: &Rc<Run>,
    index: usize,
    step: MoveStep,
    copy: &mut CopyState,
) -> Result<Option<MoveEvent>, StepError> {
    let Some(work) = Work::of(moves, run, index) else { return Ok(None) };
    match step {
        MoveStep::Wait if !direction::is_free(&work).await? => Ok(None),
        MoveStep::Wait => {
            let Some(event) = begin(&work).await? else { return Ok(None) };
            if event == MoveEvent::CopyBegun {
                *copy = CopyState::Prepared;
            }
            // `begin` took time. A second check avoids a lock that would be refused.
            Ok(direction::is_free(&work).await?.then_some(event))
        }
        MoveStep::Copy => Ok(copying::catch_up(&work, copy).await),
        MoveStep::Delete => copying::delete(&work).await,
        MoveStep::Fill(MoveForm::Locked) if is_copy(&work) => {
            copying::hold(&work, copy).await.map(Some)
        }
        MoveStep::Fill(MoveForm::Locked) => lock::lock(&work).await.map(Some),
        MoveStep::Fill(MoveForm::Migrating) => lock::unlock(&work).await.map(Some),
        MoveStep::Fill(_) if work.phase() == Some(MovePhase::Releasing) => {
            Ok(Some(lock::revert(&work).await))
        }
        MoveStep::Fill(_) => {
            confirm_slots(&work).await?;
            finish(&work).await.map(Some)
        }
        // If the target was replaced, the next step uses the new one.
        MoveStep::MoveKeys | MoveStep::CheckSource if !confirm_slots(&work).await? => Ok(None),
        MoveStep::MoveKeys => Ok(move_keys(&work).await?),
        MoveStep::CheckSource => Ok(check_source(&work).await?),
        MoveStep::Nothing => Ok(None),
    }
}

/// Checks whether the batch can start, and records the current slots of the proxies.
async fn begin(work: &Work) -> Result<Option<MoveEvent>, StepError> {
    if has_turned(work) {
        return Ok(Some(drop_changed_slots(work).await?.unwrap_or(MoveEvent::Begun)));
    }
    let others = work.run.record.borrow().request.proxies.clone();
    let proxies = proxies(&work.moves, &others);
    let tables = ask_tables(&proxies).await?;
    if is_copy(work) && copying::follow_failovers(work, &tables).await {
        return Ok(None);
    }
    let group = with_batch(work, |batch| batch.source_group).unwrap_or_default();
    let mut on_target = Vec::new();
    let mut elsewhere = Vec::new();
    for slot in work.slots.iter() {
        let seen = seen(&proxies, &tables, slot)?;
        match origin(slot, &seen, &work.target)? {
            Origin::Source(addr, _) if addr == work.source => {}
            Origin::Source(addr, now) if now == group && group > 0 => {
                return Err(StepError::SourceReplaced(addr));
            }
            Origin::Source(..) => elsewhere.push(slot),
            Origin::Target => on_target.push(slot),
        }
    }
    if let Some(ended) = end_changed_slots(work, &on_target, elsewhere) {
        return Ok(ended);
    }
    let target = work.target.as_str();
    let is_new = tables
        .iter()
        .flatten()
        .all(|form| form.backend_addr != target && form.migrate_from != target);
    let unmoved = unmoved(&work.slots, &work.target, tables.iter().flatten());
    if is_copy(work) && copying::begin(work, unmoved == work.slots, is_new).await? {
        return Ok(Some(MoveEvent::CopyBegun));
    }
    // If all slots migrate already, they have keys on both servers and a refusal would not protect
    // them. So the checks are skipped.
    let method = if unmoved.is_empty() {
        work.transfer().method().await?
    } else {
        check_batch(&work.transfer()).await?
    };
    let is_wanted = |form: &SlotForm| work.slot_of_batch(form).is_some();
    let before = proxies
        .iter()
        .zip(tables)
        .map(|((name, _), table)| (name.clone(), table.into_iter().filter(is_wanted).collect()));
    let before: BTreeMap<_, Vec<SlotForm>> = before.collect();
    let keeps_target = is_target_current(work, &before).await? && method == Method::Migrate;
    work.transfer().with_new_target(is_new).copy_functions(method).await?;
    with_batch(work, |batch| {
        batch.before = before;
        batch.forward_method = method.forward_method();
        batch.keeps_target = keeps_target;
    });
    Ok(Some(MoveEvent::Begun))
}

/// Ends slots that newer moves have migrated, to the target or to another server. Returns `None` if
/// there are none. `Some(Some(event))` ends the whole batch. `Some(None)` means that some slots
/// were split off, and the step must be repeated for the rest.
fn end_changed_slots(
    work: &Work,
    on_target: &[SlotId],
    elsewhere: Vec<SlotId>,
) -> Option<Option<MoveEvent>> {
    let all = work.slots.len();
    if !elsewhere.is_empty() {
        let slots = SlotSet::of(elsewhere);
        warn!(
            work.log,
            "slots are not moved, because a newer move has migrated them";
            "slots" => %slots
        );
        if slots.len() == all {
            return Some(Some(MoveEvent::FoundElsewhere));
        }
        split(work, MovePhase::Dropped, |slot| slots.contains(slot));
        return Some(None);
    }
    if on_target.len() == all {
        return Some(Some(MoveEvent::FoundOnTarget));
    }
    if on_target.is_empty() {
        return None;
    }
    split(work, MovePhase::Done, |slot| on_target.contains(&slot));
    Some(None)
}

/// Whether the target has no keys of the slots, except those that have migrated there. Its copy of
/// a key is then never older than the source's.
async fn is_target_current(
    work: &Work,
    before: &BTreeMap<String, Vec<SlotForm>>,
) -> Result<bool, StepError> {
    let unmoved = unmoved(&work.slots, &work.target, before.values().flatten());
    let has_no_keys = unmoved.is_empty() || is_clean(&work.transfer(), &unmoved).await?;
    let mut migrating = before.values().flatten().filter(|form| !form.migrate_from.is_empty());
    Ok(has_no_keys && migrating.all(|form| form.migrate_keeps_target))
}

/// The slots that no proxy serves from the target. The target may have keys of the other slots.
pub(crate) fn unmoved<'f>(
    slots: &SlotSet,
    target: &BackendAddr,
    forms: impl Iterator<Item = &'f SlotForm>,
) -> SlotSet {
    let on_target = forms.filter(|form| form.backend_addr == target.as_str());
    let on_target: BTreeSet<u16> = on_target.map(|form| form.id).collect();
    SlotSet::of(slots.iter().filter(|slot| !on_target.contains(&slot.number())).collect())
}

pub(crate) fn with_batch<T>(work: &Work, change: impl FnOnce(&mut Batch) -> T) -> Option<T> {
    work.run.record.borrow_mut().batches.get_mut(work.index).map(change)
}

/// The slot tables of all proxies.
pub(crate) async fn ask_tables(proxies: &[Named]) -> Result<Vec<Vec<SlotForm>>, AskError> {
    let asked: Vec<_> = proxies
        .iter()
        .map(|(_, proxy)| {
            let proxy = Rc::clone(proxy);
            net::spawn(async move {
                let slots = proxy.slots().await;
                slots.map_err(|error| AskError::of(&*proxy, error))
            })
        })
        .collect();
    let mut tables = Vec::with_capacity(proxies.len());
    for answer in asked {
        tables.push(answer.await??);
    }
    Ok(tables)
}

/// Checks that the proxies still have the slots of this move. False if the target was replaced; the
/// move then uses the new one.
async fn confirm_slots(work: &Work) -> Result<bool, StepError> {
    let (others, group, is_rolling_back) = {
        let record = work.run.record.borrow();
        let batch = record.batches.get(work.index).ok_or(StepError::NoBatch)?;
        let group = if batch.is_rolling_back { batch.source_group } else { record.target_group };
        (record.request.proxies.clone(), group, batch.is_rolling_back)
    };
    let proxies = proxies(&work.moves, &others);
    let tables = ask_tables(&proxies).await?;
    let of_batch = |form: &&SlotForm| work.slot_of_batch(form).is_some();
    let named = proxies.iter().zip(&tables);
    let forms = named.flat_map(|((_, proxy), table)| {
        table.iter().filter(of_batch).map(|form| (proxy.name(), form))
    });
    // A rollback ends on the original source, even if that was replaced. With group 0, `agreed`
    // accepts no other server of the group.
    let group = if is_rolling_back { 0 } else { group };
    let may_be_finished = work.may_be_finished();
    match agreed(forms, &work.source, &work.target, group, may_be_finished)? {
        Agreed::Yes => Ok(true),
        Agreed::Replaced(addr) => {
            info!(work.log, "the target of a move was replaced, using the new one";
                "old" => %work.target, "new" => %addr);
            work.run.record.borrow_mut().target = addr;
            save(&work.moves).await;
            Ok(false)
        }
    }
}

/// Ends the slots of a cancelled batch that do not migrate between its servers any more, because another
/// move has changed them: there is nothing to roll back. Returns an event if these are all slots.
///
/// # Errors
/// A proxy does not answer, or slots are locked.
pub(crate) async fn drop_changed_slots(work: &Work) -> Result<Option<MoveEvent>, StepError> {
    let (others, source, target) = {
        let record = work.run.record.borrow();
        let batch = record.batches.get(work.index).ok_or(StepError::NoBatch)?;
        let (source, target) = record.servers(batch);
        // The record has the new direction already, but the proxies only get it when the slots are
        // locked. Until then, their slots are compared with the old direction.
        let is_before_turn = batch.phase == MovePhase::Pending && batch.has_turned();
        let (source, target) = if is_before_turn { (target, source) } else { (source, target) };
        (record.request.proxies.clone(), source, target)
    };
    let tables = ask_tables(&proxies(&work.moves, &others)).await?;
    let mut migrating = Vec::new();
    let mut is_on_target = true;
    for form in tables.iter().flatten() {
        let Some(slot) = work.slot_of_batch(form) else { continue };
        if form.locked {
            return Err(StepError::Locked(slot));
        }
        // Sentinels may have replaced one of the servers.
        let has_server =
            form.backend_addr == target.as_str() || form.migrate_from == source.as_str();
        if has_server && !form.migrate_from.is_empty() {
            migrating.push(slot);
        }
        is_on_target &= form.backend_addr == work.run.record.borrow().target.as_str();
    }
    let migrating = SlotSet::of(migrating);
    if migrating.is_empty() {
        let event = if is_on_target { MoveEvent::FoundOnTarget } else { MoveEvent::FoundElsewhere };
        return Ok(Some(event));
    }
    if migrating.len() < work.slots.len() {
        split(work, MovePhase::Dropped, |slot| !migrating.contains(slot));
    }
    Ok(None)
}

/// A slot as each proxy has it.
pub(crate) fn seen<'t>(
    proxies: &'t [Named],
    tables: &'t [Vec<SlotForm>],
    slot: SlotId,
) -> Result<Vec<(&'t str, &'t SlotForm)>, SlotError> {
    let mut seen = Vec::with_capacity(proxies.len());
    for ((_, proxy), table) in proxies.iter().zip(tables) {
        let form = table.iter().find(|form| form.id == slot.number());
        let form =
            form.ok_or_else(|| SlotError::NotReported { slot, proxy: proxy.name().to_owned() })?;
        seen.push((proxy.name(), form));
    }
    Ok(seen)
}

/// Removes the source from the slots on all proxies.
async fn finish(work: &Work) -> Result<MoveEvent, StepError> {
    let (proxies, orders) = {
        let record = work.run.record.borrow();
        let batch = record.batches.get(work.index).ok_or(StepError::NoBatch)?;
        let proxies = proxies(&work.moves, &record.request.proxies);
        let orders: Vec<_> =
            proxies.iter().map(|(name, _)| final_forms(&record, batch, name)).collect();
        (proxies, orders)
    };
    let filled: Vec<_> = proxies
        .iter()
        .zip(orders)
        .map(|((_, proxy), order)| {
            let proxy = Rc::clone(proxy);
            net::spawn(async move {
                let filled = proxy.fill(order).await;
                filled.map_err(|error| format!("{}: {error}", proxy.name()))
            })
        })
        .collect();
    let mut errors = Vec::new();
    for answer in filled {
        match answer.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => errors.push(error),
            Err(error) => errors.push(error.to_string()),
        }
    }
    if errors.is_empty() {
        return Ok(MoveEvent::AllAgreed);
    }
    note_error(&work.moves, &work.run, work.index, &errors.join("; "));
    Ok(MoveEvent::NotAllAgreed)
}

fn is_copy(work: &Work) -> bool {
    with_batch(work, |batch| batch.is_copy).unwrap_or_default()
}

/// Whether the slots of the batch have migrated in the opposite direction before.
pub(crate) fn has_turned(work: &Work) -> bool {
    with_batch(work, |batch| batch.has_turned()).unwrap_or_default()
}

async fn move_keys(work: &Work) -> Result<Option<MoveEvent>, TransferError> {
    match work.transfer().move_keys().await {
        Ok(moved) => Ok((moved == Transferred::Finished).then_some(MoveEvent::KeysMoved)),
        Err(_) if direction::must_turn_again(work).await => Ok(Some(MoveEvent::RollbackImpossible)),
        Err(error) => Err(error),
    }
}

async fn check_source(work: &Work) -> Result<Option<MoveEvent>, TransferError> {
    let transfer = work.transfer();
    match transfer.check_source().await? {
        Remaining::Interrupted => return Ok(None),
        Remaining::Keys => return Ok(Some(MoveEvent::KeysFound)),
        Remaining::OnlySkipped(slots) if slots == work.slots => {
            return Ok(Some(MoveEvent::OnlyBigKeysFound));
        }
        Remaining::OnlySkipped(slots) => {
            split(work, MovePhase::Incomplete, |slot| slots.contains(slot));
        }
        Remaining::Nothing => {}
    }
    if work.options.verify != Comparison::None {
        let Some(keys) = transfer.count_on_target().await? else { return Ok(None) };
        work.run.record.borrow_mut().counts.keys_on_target += keys;
    }
    Ok(Some(MoveEvent::SourceEmpty))
}

/// Splits slots off into a batch of their own, which has ended in this phase. Both batches are saved
/// with the next transition.
fn split(work: &Work, phase: MovePhase, has_ended: impl Fn(SlotId) -> bool) {
    let mut record = work.run.record.borrow_mut();
    let Some(batch) = record.batches.get_mut(work.index) else { return };
    let (ended, rest): (Vec<SlotId>, Vec<SlotId>) =
        batch.slots.iter().partition(|id| has_ended(*id));
    batch.slots = SlotSet::of(rest);
    let mut other = Batch { slots: SlotSet::of(ended), ..batch.clone() };
    let position = BatchMove { phase, ..other.position() };
    other.set_position(position);
    record.batches.push(other);
}
