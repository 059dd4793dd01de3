//! Brings the slot table of a proxy up to date after a restart.
//!
//! While a proxy is away, others can end its locks and moves (an expired lease, `slots adopt`,
//! `slots forget`) and migrate slots without it. Its saved slot table is out of date then. So before it
//! serves clients:
//!
//! ```text
//! restarted proxy                        each proxy of the last lock
//!   │── IncludeProxy ──────────────────────► adds it to all open moves
//!   │◄───────────── sequence of its slot table ──│
//!   │   (if one is higher than the own one:)
//!   │── slots ─────────────────────────────► the proxy with the highest sequence
//!   │   (takes its assignments, until both tables are equal; adapts its moves: `recheck.rs`)
//! ```
//!
//! Every lock has a sequence, which is higher than that of all locks before it. The sequence of a slot
//! table is that of the newest lock by which slots migrated. A higher sequence elsewhere therefore means
//! that slots migrated without this proxy.
//!
//! A proxy that includes another one does not leave it out of any later lock, so the copied table stays
//! up to date.
//!
//! Bounds: [`ANSWERS_TIMEOUT`] for proxies that do not answer. A proxy with an outdated slot table waits
//! until it has the new one.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use admin_api::SlotForm;
use admin_api::moves::{Included, LockForm};
use routing::slot_lock::LockOrder;
use routing::slot_move::MovePhase;
use slog::{info, warn};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::control::ProxyControl;
use crate::error::AskError;
use crate::moves::{Moves, Run};
use crate::recheck::recheck;
use crate::record::MoveRecord;

/// How long to wait for proxies that do not answer.
const ANSWERS_TIMEOUT: Duration = Duration::from_secs(5);

/// Time limit for one answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause before proxies are asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Includes a restarted proxy in all open moves. The caller adds the sequence.
pub(crate) async fn include(moves: &Rc<Moves>, addr: &str) -> Included {
    let was_forgotten = moves.is_forgotten(addr);
    let is_included = addr == moves.peers.borrow().own_addr || include_in_moves(moves, addr).await;
    Included { is_included, was_forgotten, sequence: 0 }
}

async fn include_in_moves(moves: &Rc<Moves>, addr: &str) -> bool {
    let is_without = |run: &Rc<Run>| {
        let record = run.record.borrow();
        record.ended_at.is_none() && !record.request.proxies.iter().any(|proxy| proxy == addr)
    };
    if !moves.has_reserved() && !moves.open_runs().iter().any(is_without) {
        return true;
    }
    // A move must not wait for a proxy that cannot be reached by this address.
    if moves.deps.fleet.proxy(addr).mover().await.is_err() {
        return false;
    }
    let runs: Vec<_> = moves.open_runs().into_iter().filter(is_without).collect();
    // The participants of a lock must not change while it is open, and a request that is being
    // checked has its list of proxies already. The restarted proxy asks again.
    if moves.has_reserved() || runs.iter().any(|run| has_open_lock(&run.record.borrow())) {
        return false;
    }
    for run in &runs {
        run.record.borrow_mut().request.proxies.push(addr.to_owned());
    }
    if let Err(error) = moves.save().await {
        warn!(moves.deps.log, "cannot save that moves include a restarted proxy"; "proxy" => addr,
            "error" => %error);
        return false;
    }
    info!(
        moves.deps.log,
        "moves include a restarted proxy";
        "proxy" => addr,
        "moves" => runs.len()
    );
    true
}

fn has_open_lock(record: &MoveRecord) -> bool {
    let is_locked =
        |phase| matches!(phase, MovePhase::Preparing | MovePhase::Releasing | MovePhase::Migrating);
    record.batches.iter().any(|batch| is_locked(batch.phase))
}

/// Brings the slot table up to date. `open_locks`: locks that were open when the process ended; empty if
/// the proxy is serving clients.
pub(crate) async fn rejoin(moves: &Rc<Moves>, open_locks: &[LockForm]) {
    // A defect that the simulation must find.
    #[cfg(feature = "sim")]
    if crate::sim::has_defect(crate::sim::Defect::OutdatedSlots) {
        return;
    }
    let peers = moves.peers.borrow().clone();
    if peers.addrs.is_empty() {
        return;
    }
    let fleet = &moves.deps.fleet;
    let mut is_outdated = false;
    while !moves.is_halted.get() {
        let Ok(own) = fleet.own().include(&peers.own_addr).await else {
            // The admin server of this process is starting.
            sleep(RETRY_PAUSE).await;
            continue;
        };
        let answers = ask_all(moves, &peers.own_addr, &peers.addrs).await;
        let newest = answers.iter().max_by_key(|(_, answer)| answer.sequence);
        let Some((newest, answer)) = newest else {
            if is_outdated {
                continue;
            }
            warn!(moves.deps.log, "no other proxy answers, serving the saved slots";
                "proxies" => peers.addrs.join(", "));
            return;
        };
        is_outdated |= answer.sequence > own.sequence;
        // If this proxy was declared lost, moves have gone on without it, even without a new lock.
        is_outdated |= answers.iter().any(|(_, answer)| answer.was_forgotten);
        if !is_outdated {
            return;
        }
        let sequence = answer.sequence;
        match copy_slots(moves, &**newest, open_locks).await {
            Ok(changed) => {
                recheck_moves(moves).await;
                moves.peers.borrow_mut().raise_sequence(sequence);
                info!(moves.deps.log, "slots that migrated without this proxy are up to date";
                    "slots" => changed, "from" => newest.name());
                return;
            }
            Err(error) => {
                warn!(
                    moves.deps.log,
                    "cannot update slots that migrated without this proxy, retrying";
                    "error" => %error
                );
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Adapts the open moves to the new slot table.
async fn recheck_moves(moves: &Rc<Moves>) {
    while !moves.is_halted.get() {
        match moves.deps.fleet.own().slots().await {
            Ok(slots) => return recheck(moves, slots).await,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}

/// Takes over the slots of a move that another proxy has adopted. Returns when the adopter includes this
/// proxy in its moves and both slot tables are equal, or when an operator has declared the adopter lost.
pub(crate) async fn follow(moves: &Moves, adopter: &str) {
    let proxy = moves.deps.fleet.proxy(adopter);
    let own_addr = moves.deps.fleet.own_addr();
    let mut is_logged = false;
    while !moves.is_halted.get() && !moves.is_forgotten(adopter) {
        let answer = timeout(ANSWER_TIMEOUT, proxy.include(&own_addr)).await;
        let is_included = matches!(answer, Ok(Ok(answer)) if answer.is_included);
        if is_included && copy_slots(moves, &*proxy, &[]).await.is_ok() {
            return;
        }
        if !std::mem::replace(&mut is_logged, true) {
            warn!(
                moves.deps.log,
                "waiting for the proxy that has adopted a move";
                "proxy" => adopter
            );
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Asks the other proxies to include this one, again and again until each has done so or
/// [`ANSWERS_TIMEOUT`] has passed. After that time, a "not included" also counts as an answer.
async fn ask_all(
    moves: &Moves,
    own_addr: &str,
    addrs: &[String],
) -> Vec<(Rc<dyn ProxyControl>, Included)> {
    let deadline = Instant::now() + ANSWERS_TIMEOUT;
    let mut answers = Vec::new();
    let mut open: Vec<_> = addrs.iter().map(|addr| moves.deps.fleet.proxy(addr)).collect();
    while !open.is_empty() && !moves.is_halted.get() {
        let mut questions = JoinSet::new();
        for proxy in open.drain(..) {
            let own_addr = own_addr.to_owned();
            questions.spawn_local(async move {
                let answer = timeout(ANSWER_TIMEOUT, proxy.include(&own_addr)).await;
                let answer = answer.ok().and_then(Result::ok);
                (proxy, answer)
            });
        }
        let is_late = Instant::now() >= deadline;
        while let Some(answered) = questions.join_next().await {
            match answered {
                Ok((proxy, Some(answer))) if answer.is_included || is_late => {
                    answers.push((proxy, answer));
                }
                Ok((proxy, _)) if !is_late => open.push(proxy),
                _ => {}
            }
        }
        if !open.is_empty() {
            sleep(RETRY_PAUSE).await;
        }
    }
    answers
}

/// Takes the assignments of another proxy. Returns how many slots changed.
async fn copy_slots(
    moves: &Moves,
    from: &dyn ProxyControl,
    open_locks: &[LockForm],
) -> Result<usize, AskError> {
    let own = moves.deps.fleet.own();
    let mut changed = 0;
    loop {
        // ORDER: the own table is read first. If slots are locked and unlocked in between, the other
        // table has their new assignments, and never older ones than the own table.
        let here = own.slots().await.map_err(AskError::Own)?;
        let here: BTreeMap<u16, SlotForm> = here.into_iter().map(|form| (form.id, form)).collect();
        let there = from.slots().await.map_err(|error| AskError::of(from, error))?;
        if there.iter().any(|form| form.locked) {
            // The participants of the lock agree on its outcome within seconds.
            sleep(RETRY_PAUSE).await;
            continue;
        }
        let is_locked = |slot: &SlotForm| here.get(&slot.id).is_some_and(|form| form.locked);
        if let Some(lock) = open_locks.iter().find(|lock| lock.slots.iter().any(is_locked)) {
            // The other table has the outcome of this lock (K-5). No client is served yet.
            let has_advanced = |form: &SlotForm| {
                let ordered = lock.slots.iter().find(|slot| slot.id == form.id);
                ordered.is_some_and(|slot| slot.backend_addr == form.backend_addr)
            };
            let outcome =
                if there.iter().any(has_advanced) { LockOrder::Advance } else { LockOrder::Revert };
            let ended = own.change_lock(outcome, lock.clone()).await;
            ended.map_err(AskError::Own)?;
            continue;
        }
        let is_new = |form: &SlotForm| here.get(&form.id).is_none_or(|own| !is_same(own, form));
        let new: Vec<SlotForm> = there.into_iter().filter(is_new).collect();
        // Moves fill slots at the same time. So the tables are compared again after each change.
        if new.is_empty() {
            return Ok(changed);
        }
        changed += new.len();
        own.fill(new).await.map_err(AskError::Own)?;
    }
}

/// Whether two proxies use the same servers for a slot. Each may have its own replicas.
fn is_same(one: &SlotForm, other: &SlotForm) -> bool {
    one.backend_addr == other.backend_addr
        && one.migrate_from == other.migrate_from
        && one.migrate_keeps_target == other.migrate_keeps_target
        && one.locked == other.locked
}
