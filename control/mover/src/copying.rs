//! The steps of a batch whose slots are copied.
//!
//! | step              | what happens                                                                      |
//! |-------------------|-----------------------------------------------------------------------------------|
//! | `Wait`            | [`begin`] checks the servers, and may fall back to moving keys one by one         |
//! | `Copy`            | [`catch_up`] copies the snapshot and follows the changes                          |
//! | `Fill(Locked)`    | [`hold`] locks the slots on all proxies, and completes the copy                   |
//! | `Fill(Migrating)` | the proxies unlock the slots, on the target: the switch (`lock.rs`)               |
//! | `Delete`          | [`delete`] deletes the keys on the source, or a copy that has ended on the target |
//!
//! A copy only lives in its process. After a restart, it is deleted and begins again.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::moves::CopyPhase;
use admin_api::{SlotForm, SlotSet};
use routing::BackendAddr;
use routing::slot_move::{MoveEvent, MovePhase};
use slog::{info, warn};
use tokio::time::{Instant, sleep};
use transfer::{Leftovers, SlotCopy, check_clients};

use crate::accept::{ask_readiness, joined};
use crate::engine::{note_error, save};
use crate::error::{AskError, StepError};
use crate::steps::{Named, ask_tables, proxies, with_batch};
use crate::work::Work;
use crate::{direction, lock};

/// For how long a cancelled move repeats a deletion that fails.
const CANCEL_PATIENCE: Duration = Duration::from_secs(3);

/// How often a copy checks for a cancel that it may have missed.
const CANCEL_CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The reason for not copying slots whose keys are already on both servers.
pub(crate) const PARTLY_MOVED: &str = "some of them migrate already";

/// The copy of a batch, between its steps.
#[derive(Default)]
pub(crate) enum CopyState {
    /// No copy runs, and the target may have a part of an earlier one.
    #[default]
    Ended,
    /// The target is checked, and has no keys of the slots.
    Prepared,
    Running(Box<SlotCopy>),
}

fn proxies_of(work: &Work) -> Vec<Named> {
    proxies(&work.moves, &work.run.record.borrow().request.proxies)
}

/// Prepares a copy. False if the keys have to move one by one instead. `is_unmoved`: no proxy
/// serves a slot of the batch from the target yet. `is_target_new`: no slot uses the target.
pub(crate) async fn begin(
    work: &Work,
    is_unmoved: bool,
    is_target_new: bool,
) -> Result<bool, StepError> {
    if !is_unmoved {
        work.transfer().exclude_copy(PARTLY_MOVED.to_owned());
    }
    let transfer = work.transfer().with_chosen_method().await?;
    if transfer.is_copy() {
        let run_ids = transfer.run_ids().await?;
        with_batch(work, |batch| batch.run_ids = run_ids);
        transfer.with_new_target(is_target_new).prepare_copy().await?;
        return Ok(true);
    }
    let request = work.run.record.borrow().request.clone();
    let reports = ask_readiness(&proxies_of(work), &request).await.map_err(StepError::NotReady)?;
    let refusal = transfer.copy_refusal().unwrap_or("the slots are not copied").to_owned();
    let power_failure = transfer::power_failure_warning(&transfer).await;
    if check_clients(&[transfer], &reports, false).await.is_err() {
        return Err(StepError::ScriptsNeedCopy { refusal });
    }
    warn!(work.log, "keys move one by one"; "slots" => %work.slots, "reason" => &refusal);
    work.run.warning.replace(joined(Some(fallback_warning(&refusal)), power_failure));
    Ok(false)
}

/// What an operator is shown if `auto` does not copy.
pub(crate) fn fallback_warning(refusal: &str) -> String {
    format!("keys move one by one, because {refusal}")
}

/// Copies until the slots can be locked. `None`: the move was cancelled.
pub(crate) async fn catch_up(work: &Work, state: &mut CopyState) -> Option<MoveEvent> {
    let copied = async {
        let mut copy = match std::mem::take(state) {
            CopyState::Ended => return Ok(None),
            CopyState::Prepared => {
                let copy = SlotCopy::connect(&[work.transfer()], work.moves.directory()).await?;
                // ORDER: a newer move ends the connections that exist when it begins.
                check_unchanged(work).await?;
                Box::new(copy)
            }
            CopyState::Running(copy) => copy,
        };
        copy.catch_up().await?;
        Ok::<_, StepError>(Some(copy))
    };
    let cancelled = async {
        while !work.run.record.borrow().is_cancelled {
            work.run.wait(CANCEL_CHECK_PERIOD).await;
        }
    };
    let copied = tokio::select! {
        biased;
        () = cancelled => return None,
        copied = copied => copied,
    };
    match copied {
        Ok(Some(copy)) => {
            *state = CopyState::Running(copy);
            return Some(MoveEvent::CaughtUp);
        }
        Ok(None) => {}
        Err(error) => note_error(&work.moves, &work.run, work.index, &error.to_string()),
    }
    Some(MoveEvent::CopyFailed)
}

/// Locks the slots, and completes the copy. Returns `AllAgreed` if the slots may switch. After an
/// error of the copy or a change of the source, `state` is `Ended`, so the copy begins again.
pub(crate) async fn hold(work: &Work, state: &mut CopyState) -> Result<MoveEvent, StepError> {
    let CopyState::Running(copy) = state else { return Ok(MoveEvent::NotAllAgreed) };
    let settled = match lock::lock(work).await? {
        MoveEvent::AllAgreed => {
            copy.settle(async { _ = lock::revert(work).await }).await.map_err(StepError::from)
        }
        // A proxy refuses the lock if the slots have another source by now.
        _ => {
            lock::revert(work).await;
            match ask_tables(&proxies_of(work)).await {
                Ok(tables) => check_source(work, &tables).map(|()| None),
                Err(_) => Ok(None),
            }
        }
    };
    match settled {
        Ok(Some(_)) => {
            with_batch(work, |batch| batch.switch = copy.switch_marks().next().cloned());
            return Ok(MoveEvent::AllAgreed);
        }
        Ok(None) => {}
        Err(error) => {
            *state = CopyState::Ended;
            note_error(&work.moves, &work.run, work.index, &error.to_string());
        }
    }
    Ok(MoveEvent::NotAllAgreed)
}

/// Checks that the source serves the slots, and that no other move has them.
async fn check_unchanged(work: &Work) -> Result<(), StepError> {
    let proxies = proxies_of(work);
    if let Some(slot) = moved_by_others(work, &proxies).await?.iter().next() {
        return Err(StepError::MovedByOther(slot));
    }
    check_source(work, &ask_tables(&proxies).await?)
}

/// Fails if a proxy serves a slot of the batch from another server than the source, or migrates it.
/// Locked slots are skipped.
fn check_source(work: &Work, tables: &[Vec<SlotForm>]) -> Result<(), StepError> {
    let mut forms =
        tables.iter().flatten().filter(|form| !form.locked && work.slot_of_batch(form).is_some());
    match forms
        .find(|form| form.backend_addr != work.source.as_str() || !form.migrate_from.is_empty())
    {
        Some(form) => Err(StepError::SourceChanged { slot: form.id, server: work.source.clone() }),
        None => Ok(()),
    }
}

/// The slots of the batch that belong to moves of other proxies.
async fn moved_by_others(work: &Work, proxies: &[Named]) -> Result<SlotSet, AskError> {
    let moving = direction::moving(proxies.get(1..).unwrap_or_default()).await?;
    Ok(SlotSet::of(moving.iter().filter(|slot| work.slots.contains(*slot)).collect()))
}

/// Deletes the keys of the slots on the server that does not serve them. A cancelled move gives up if that keeps failing.
pub(crate) async fn delete(work: &Work) -> Result<Option<MoveEvent>, StepError> {
    debug_assert!(
        matches!(work.phase(), Some(MovePhase::Cleaning | MovePhase::Discarding)),
        "keys are only deleted after a switch, or when a copy is discarded"
    );
    let is_discarding = work.phase() == Some(MovePhase::Discarding);
    let phase = if is_discarding { CopyPhase::Discarding } else { CopyPhase::Cleaning };
    with_batch(work, |batch| batch.copy = Some(phase.into()));
    let proxies = proxies_of(work);
    if follow_failovers(work, &ask_tables(&proxies).await?).await {
        return Ok(None);
    }
    // `Leftovers` deletes on the source of its transfer. A discarded copy is on the target, so the
    // transfer is reversed for it.
    let transfer = if is_discarding { work.transfer().reversed() } else { work.transfer() };
    let server = transfer.request().source.clone();
    let attempt = async || {
        let mut leftovers = Leftovers::connect(transfer.clone()).await?;
        let run_ids = with_batch(work, |batch| batch.run_ids.clone()).unwrap_or_default();
        let switch = if is_discarding {
            None
        } else {
            with_batch(work, |batch| batch.switch.clone()).flatten()
        };
        if let Some(reason) = leftovers.reason_to_keep(&run_ids, switch.as_ref()).await? {
            note_stray_keys(work, &server, &work.slots, &reason);
            with_batch(work, |batch| {
                batch.kept_keys =
                    if is_discarding { None } else { work.run.warning.borrow().clone() };
            });
            return Ok(());
        }
        // INVARIANT M-3. ORDER: a newer move ends the connections that exist when it begins.
        let moving = moved_by_others(work, &proxies).await?;
        let tables = ask_tables(&proxies).await?;
        let slots_where = |is_wanted: &dyn Fn(&SlotForm) -> bool| -> BTreeSet<u16> {
            tables.iter().flatten().filter(|form| is_wanted(form)).map(|form| form.id).collect()
        };
        let name = server.as_str();
        let served = slots_where(&|form| form.backend_addr == name || form.migrate_from == name);
        let locked = slots_where(&|form| form.locked);
        let others = work.slots.iter().filter(|slot| !served.contains(&slot.number()));
        let (in_other_moves, unused): (Vec<_>, Vec<_>) =
            others.partition(|slot| locked.contains(&slot.number()) || moving.contains(*slot));
        let unused = SlotSet::of(unused);
        if is_discarding {
            leftovers.discard(&unused).await?;
        } else {
            leftovers.delete(&unused).await?;
        }
        if !in_other_moves.is_empty() {
            note_stray_keys(
                work,
                &server,
                &SlotSet::of(in_other_moves),
                "another move has the slots",
            );
        }
        Ok::<_, StepError>(())
    };
    let mut end = None;
    while let Err(error) = attempt().await {
        if !work.run.record.borrow().is_cancelled {
            return Err(error);
        }
        if Instant::now() >= *end.get_or_insert(Instant::now() + CANCEL_PATIENCE) {
            note_stray_keys(work, &server, &work.slots, &error.to_string());
            break;
        }
        sleep(CANCEL_PATIENCE / 10).await;
    }
    Ok(Some(MoveEvent::KeysDeleted))
}

fn note_stray_keys(work: &Work, server: &BackendAddr, slots: &SlotSet, reason: &str) {
    warn!(
        work.log,
        "a move leaves stray keys";
        "server" => %server,
        "slots" => %slots,
        "reason" => reason
    );
    work.run.warning.replace(Some(format!(
        "{server} keeps stray keys of slots {slots}, which it does not serve: {reason}"
    )));
}

/// Uses the primaries that Sentinels have chosen for the groups of the batch. True if one has changed.
pub(crate) async fn follow_failovers(work: &Work, tables: &[Vec<SlotForm>]) -> bool {
    let replacement = |group: u32, old: &BackendAddr| {
        let of_group =
            |form: &&SlotForm| group > 0 && form.backend_addr_group_id == i64::from(group);
        let mut addrs =
            tables.iter().flatten().filter(of_group).map(|form| form.backend_addr.as_str());
        let first = addrs.next().filter(|first| *first != old.as_str())?;
        addrs.all(|addr| addr == first).then(|| first.parse::<BackendAddr>().ok())?
    };
    let source_group = with_batch(work, |batch| batch.source_group).unwrap_or_default();
    let target_group = work.run.record.borrow().target_group;
    // In a move within one group, the slots of that group have the source or the target as their
    // primary because of the move itself. That must not be taken for a failover.
    if source_group == target_group {
        return false;
    }
    let source = replacement(source_group, &work.source);
    let target = replacement(target_group, &work.target);
    let Some(new) = source.as_ref().or(target.as_ref()) else { return false };
    info!(work.log, "a server of a move was replaced, using the new one"; "new" => %new);
    if let Some(source) = source {
        with_batch(work, |batch| batch.source = source);
    }
    if let Some(target) = target {
        work.run.record.borrow_mut().target = target;
    }
    save(&work.moves).await;
    true
}
