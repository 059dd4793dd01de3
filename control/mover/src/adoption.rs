//! Adoption: a proxy continues the moves of a lost one.
//!
//! Migrating slots have a record of the lock with which their migration began. The id of the lock names
//! the move. Each adopted move becomes a new move with these slots.
//!
//! If the lost proxy returns, its mover asks the others whether its move was adopted: when it continues
//! the move, before each batch, and after each failure. Then it ends the move as `adopted`, and brings
//! its slot table up to date (`rejoin.rs`).

use std::collections::BTreeMap;
use std::rc::Rc;

use admin_api::SlotSet;
use admin_api::moves::{Adopted, MoveOptions, MoveRequest};
use routing::{SlotId, SlotTable};
use slog::warn;

use crate::accept::accept;
use crate::control::ControlError;
use crate::error::MoverError;
use crate::moves::{Moves, Run};

/// A move of a lost proxy.
struct LostMove {
    request: MoveRequest,
    /// Admin addresses of the proxies that share its slots, without this one and the lost one.
    participants: Vec<String>,
}

/// The key of the move to which a lock belongs. The id of a lock consists of this key, the index of the
/// batch and the number of the attempt.
fn move_of_lock(id: &str) -> Option<&str> {
    id.rsplitn(3, '-').nth(2)
}

/// Starts a new move for each move of a lost proxy. Returns their ids.
pub(crate) async fn adopt(
    moves: &Rc<Moves>,
    table: &SlotTable,
    proxies: &[String],
) -> Result<Vec<u64>, MoverError> {
    let lost = lost_moves(moves, table, proxies);
    if lost.is_empty() {
        let text = "no slot of this proxy migrates by a move of another proxy";
        return Err(MoverError::Unfit { text: text.to_owned() });
    }
    for lost in &lost {
        check_participants(moves, lost)?;
    }
    let mut ids = Vec::with_capacity(lost.len());
    for lost in lost {
        let run = accept(moves, lost.request).await?;
        ids.push(run.record.borrow().id);
    }
    Ok(ids)
}

/// The moves of other proxies by which slots migrate, without those that were adopted already.
fn lost_moves(moves: &Moves, table: &SlotTable, proxies: &[String]) -> Vec<LostMove> {
    let is_adopted = |key: &str| {
        let runs = moves.open_runs();
        runs.iter().any(|run| run.record.borrow().adopts(key))
    };
    let mut slots: BTreeMap<(Adopted, &str, u32), Vec<SlotId>> = BTreeMap::new();
    let mut participants: BTreeMap<Adopted, Vec<String>> = BTreeMap::new();
    // The first participant of a lock is its owner, so an index above 0 means that another proxy
    // runs the move.
    for lock in table.locks().iter().filter(|lock| lock.own_index > 0) {
        let Some((key, owner)) = move_of_lock(&lock.id).zip(lock.participants.first()) else {
            continue;
        };
        if is_adopted(key) {
            continue;
        }
        let adopted = Adopted { key: key.to_owned(), proxy: owner.clone() };
        for (slot, to) in table.migrating_since(lock) {
            let group = table.assignment(slot).group;
            slots.entry((adopted.clone(), to.as_str(), group)).or_default().push(slot);
        }
        let others = lock.participants.iter().enumerate().skip(1);
        let others = others.filter(|(index, _)| *index != lock.own_index);
        participants.entry(adopted).or_default().extend(others.map(|(_, addr)| addr.clone()));
    }
    let allows_eviction = |slot: &SlotId| {
        table.assignment(*slot).source.as_ref().is_some_and(|source| source.allows_eviction)
    };
    let lost = |((adopted, to, group), slots): ((Adopted, &str, u32), Vec<SlotId>)| LostMove {
        participants: participants.get(&adopted).cloned().unwrap_or_default(),
        request: MoveRequest {
            options: MoveOptions {
                allow_eviction: slots.iter().all(allows_eviction),
                ..MoveOptions::default()
            },
            slots: SlotSet::of(slots),
            to: to.to_owned(),
            group: Some(group).filter(|group| *group > 0),
            proxies: proxies.to_vec(),
            adopts: Some(adopted),
        },
    };
    slots.into_iter().map(lost).collect()
}

/// Checks that the request names all proxies that share the slots. The slots would migrate forever on a
/// proxy that is left out.
fn check_participants(moves: &Moves, lost: &LostMove) -> Result<(), MoverError> {
    let named = &lost.request.proxies;
    let is_missing = |addr: &&String| !named.contains(addr) && !moves.is_forgotten(addr);
    let mut missing: Vec<&str> =
        lost.participants.iter().filter(is_missing).map(String::as_str).collect();
    missing.sort_unstable();
    missing.dedup();
    if missing.is_empty() {
        return Ok(());
    }
    let text = format!(
        "slots {} also migrate on {}: add it with `--proxy`, or declare it lost with `slots \
         forget`",
        lost.request.slots,
        missing.join(", ")
    );
    Err(MoverError::Unfit { text })
}

/// Checks that the proxy that ran the move is not running.
pub(crate) async fn check_owner(moves: &Moves, request: &MoveRequest) -> Result<(), MoverError> {
    let Some(adopted) = &request.adopts else { return Ok(()) };
    let proxy = moves.deps.fleet.proxy(&adopted.proxy);
    // Only a proxy that does not answer counts as lost. One that refuses the request is running.
    if matches!(proxy.mover().await, Err(ControlError::Failed(_))) {
        return Ok(());
    }
    let text = format!(
        "{} is running and moves slots {} itself: see `slots status` there, or use `slots move`",
        proxy.name(),
        request.slots
    );
    Err(MoverError::Unfit { text })
}

/// Asks the other proxies whether one of them has adopted this move. The result is in `run.adopter`.
pub(crate) async fn check_adopted(moves: &Moves, run: &Run) {
    let (key, others) = {
        let record = run.record.borrow();
        (record.key(&moves.deps.name), record.request.proxies.clone())
    };
    for addr in others {
        let state = moves.deps.fleet.proxy(&addr).mover().await;
        if state.is_ok_and(|state| state.adopted.contains(&key)) {
            warn!(
                moves.deps.log,
                "another proxy has adopted this move, it ends here";
                "move" => &key,
                "proxy" => &addr
            );
            *run.adopter.borrow_mut() = Some(addr);
            // Wakes the other batches of the move, so that they see the adopter and end as well.
            run.changed.notify_waiters();
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_a_lock_contains_the_key_of_its_move() {
        assert_eq!(move_of_lock("0a1b-7-1700000000-3-12"), Some("0a1b-7-1700000000"));
        assert_eq!(move_of_lock("odd"), None);
    }
}
