//! State that the MoverActor shares with the tasks that run moves, on one thread.
//!
//! [`Moves`] has all moves of this proxy and their file. A [`Run`] is one move with its state that is
//! not saved: rates, limits, and a notification for changes by an operator.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use admin_api::SlotSet;
use net::state_file::StateError;
use routing::{KeySpace, SlotId};
use slog::{Logger, info, warn};
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout};
use transfer::{CredentialsOf, TransferLimits, TransferNotes};

use crate::control::Fleet;
use crate::disk;
use crate::error::MoverError;
use crate::journal::{self, ENDED_MAX, Saved};
use crate::peers::Peers;
use crate::record::{Batch, MoveControl, MoveRecord};

/// Time limit for writing the journal.
const SAVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time limit for saving an operator's change. The admin server waits longer.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(20);

/// How much the journal may grow while slots are locked: counts, and errors of every batch.
const GROWTH_BYTES_MAX: usize = 64 << 10;

/// How many proxies are remembered as lost by declaration of an operator. The oldest are dropped.
const FORGOTTEN_MAX: usize = 64;

/// Rates are averages over this time.
const RATE_WINDOW: Duration = Duration::from_secs(5);

/// The interval between two samples of a rate.
const RATE_STEP: Duration = Duration::from_millis(250);

/// What a mover needs from its proxy.
#[derive(Clone)]
pub struct MoverDependencies {
    /// Connects to proxies.
    pub fleet: Rc<dyn Fleet>,
    /// Returns the credentials of a server.
    pub credentials_of: CredentialsOf,
    /// Returns the current placement rules.
    pub rules: Rc<dyn Fn() -> routing::placement::RuleSet>,
    /// Identifies this proxy in connection names at servers: letters and digits.
    pub name: String,
    /// The log.
    pub log: Logger,
}

/// Totals since the start of the process.
#[derive(Debug, Default)]
pub(crate) struct Totals {
    pub(crate) keys: Cell<u64>,
    pub(crate) bytes: Cell<u64>,
    pub(crate) big_keys: Cell<u64>,
}

/// The state that the actor of the mover shares with the tasks that run moves, on one thread.
pub(crate) struct Moves {
    pub(crate) deps: MoverDependencies,
    /// The key space of the proxy's slot table.
    pub(crate) key_space: KeySpace,
    path: PathBuf,
    next_id: Cell<u64>,
    /// The moves, in the order of their ids.
    runs: RefCell<Vec<Rc<Run>>>,
    /// Held during a write. Each write saves the state as it is when the write begins.
    saving: Arc<Mutex<()>>,
    pub(crate) totals: Totals,
    /// The proxy stops: no new step begins.
    pub(crate) is_halted: Cell<bool>,
    /// The slots of requests that are being checked.
    reserved: RefCell<Vec<SlotSet>>,
    /// Why the last write failed, if it did.
    pub(crate) save_error: RefCell<Option<String>>,
    /// Notified when a move waits, so that another one may run.
    pub(crate) has_waiting: Notify,
    pub(crate) peers: RefCell<Peers>,
    /// Proxies that an operator has declared lost, until they take part in a lock again.
    forgotten: RefCell<Vec<String>>,
    /// The other proxies of a change of the placement rules that this proxy has not completed. It is saved as
    /// [`Saved::rule_change`].
    pub(crate) rule_change: RefCell<Option<Vec<String>>>,
    /// The slot table is up to date: moves may run.
    is_ready: Cell<bool>,
    became_ready: Notify,
}

/// Reserves the slots of a request that is being checked, until it is dropped.
pub(crate) struct Reserved {
    moves: Rc<Moves>,
    slots: SlotSet,
}

impl Reserved {
    /// Reserves slots that belong to no other move or request.
    pub(crate) fn take(moves: &Rc<Moves>, slots: &SlotSet) -> Result<Self, MoverError> {
        let moving = moves.moving();
        if let Some(slot) = slots.iter().find(|slot| moving.contains(*slot)) {
            let text = format!("slot {slot} is part of another move that has not ended");
            return Err(MoverError::Unfit { text });
        }
        moves.reserved.borrow_mut().push(slots.clone());
        Ok(Self { moves: Rc::clone(moves), slots: slots.clone() })
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        let mut reserved = self.moves.reserved.borrow_mut();
        if let Some(at) = reserved.iter().position(|slots| *slots == self.slots) {
            reserved.swap_remove(at);
        }
    }
}

/// One move.
pub(crate) struct Run {
    pub(crate) record: RefCell<MoveRecord>,
    /// Notified when the move is paused, resumed or cancelled, and when a batch has ended.
    pub(crate) changed: Notify,
    /// The limits of the transfers, shared by all batches.
    pub(crate) limits: Rc<TransferLimits>,
    /// The notes of the transfers, shared by all batches.
    pub(crate) notes: Rc<TransferNotes>,
    /// What the checks of the move's request have found.
    pub(crate) warning: RefCell<Option<String>>,
    /// Held while an operator's change is saved.
    controlling: Mutex<()>,
    /// The change that is being saved. Not in effect yet.
    requested: Cell<Option<MoveControl>>,
    pub(crate) rate: RefCell<Rate>,
    /// The move is being saved for the first time. It must not start yet: if the save fails, the
    /// move is refused, and no journal would know its migrating slots.
    pub(crate) is_being_accepted: Cell<bool>,
    pub(crate) is_running: Cell<bool>,
    /// The proxy that has taken over this move.
    pub(crate) adopter: RefCell<Option<String>>,
}

impl Moves {
    pub(crate) fn open(
        path: PathBuf,
        deps: MoverDependencies,
        key_space: KeySpace,
    ) -> Result<Self, StateError> {
        let saved = journal::read(&path)?;
        let open = saved.records.iter().filter(|record| record.ended_at.is_none());
        let mut addrs: Vec<String> =
            open.flat_map(|record| record.request.proxies.iter().cloned()).collect();
        addrs.sort_unstable();
        addrs.dedup();
        let peers = Peers::new(deps.fleet.own_addr(), addrs);
        let runs = saved.records.into_iter().map(|record| Rc::new(Run::new(record))).collect();
        Ok(Self {
            deps,
            key_space,
            path,
            next_id: Cell::new(saved.next_id),
            runs: RefCell::new(runs),
            saving: Arc::new(Mutex::new(())),
            totals: Totals::default(),
            is_halted: Cell::new(false),
            reserved: RefCell::new(Vec::new()),
            save_error: RefCell::new(None),
            has_waiting: Notify::new(),
            peers: RefCell::new(peers),
            forgotten: RefCell::new(saved.forgotten),
            rule_change: RefCell::new(saved.rule_change),
            is_ready: Cell::new(false),
            became_ready: Notify::new(),
        })
    }

    /// The directory of the journal.
    pub(crate) fn directory(&self) -> PathBuf {
        self.path.parent().map(Path::to_owned).unwrap_or_default()
    }

    /// True when the slot table is up to date.
    pub(crate) fn is_ready(&self) -> bool {
        self.is_ready.get()
    }

    pub(crate) fn set_ready(&self) {
        self.is_ready.set(true);
        self.became_ready.notify_waiters();
    }

    /// Waits until the slot table is up to date.
    pub(crate) async fn ready(&self) {
        // ORDER: the wait begins before the check, so that no notification is missed.
        let ready = self.became_ready.notified();
        if !self.is_ready() {
            ready.await;
        }
    }

    /// Remembers the participants of a lock.
    pub(crate) fn note_participants(&self, all: &[String], own_index: usize, sequence: u64) {
        self.forgotten.borrow_mut().retain(|addr| !all.contains(addr));
        self.peers.borrow_mut().note_lock(all, own_index, sequence);
    }

    pub(crate) fn is_forgotten(&self, addr: &str) -> bool {
        self.forgotten.borrow().iter().any(|forgotten| forgotten == addr)
    }

    /// Removes a lost proxy from all moves.
    pub(crate) fn forget_proxy(&self, addr: &str) {
        if !self.is_forgotten(addr) {
            let mut forgotten = self.forgotten.borrow_mut();
            forgotten.push(addr.to_owned());
            let surplus = forgotten.len().saturating_sub(FORGOTTEN_MAX);
            forgotten.drain(..surplus);
        }
        for run in self.open_runs() {
            run.record.borrow_mut().request.proxies.retain(|proxy| proxy != addr);
            run.changed.notify_waiters();
        }
        warn!(self.deps.log, "an operator declared a proxy lost"; "proxy" => addr);
    }

    pub(crate) fn runs(&self) -> Vec<Rc<Run>> {
        self.runs.borrow().clone()
    }

    pub(crate) fn run(&self, id: u64) -> Option<Rc<Run>> {
        self.runs.borrow().iter().find(|run| run.record.borrow().id == id).cloned()
    }

    /// The moves that have not ended.
    pub(crate) fn open_runs(&self) -> Vec<Rc<Run>> {
        let runs = self.runs.borrow();
        runs.iter().filter(|run| run.record.borrow().ended_at.is_none()).cloned().collect()
    }

    /// True while a request is being checked.
    pub(crate) fn has_reserved(&self) -> bool {
        !self.reserved.borrow().is_empty()
    }

    /// Pauses, resumes or cancels a move. The change takes effect when it is saved.
    pub(crate) async fn control(
        self: &Rc<Self>,
        id: u64,
        control: MoveControl,
    ) -> Result<(), MoverError> {
        let run = self.run(id).ok_or(MoverError::Unknown(id))?;
        let _controlling = run.controlling.lock().await;
        if run.record.borrow().ended_at.is_some() {
            return Err(MoverError::Ended(id));
        }
        run.requested.set(Some(control));
        let saved = timeout(CONTROL_TIMEOUT, self.save()).await;
        run.requested.set(None);
        let saved = saved.unwrap_or_else(|_| Err(self.write_error(ErrorKind::TimedOut.into())));
        let has_ended = run.record.borrow().ended_at.is_some();
        if saved.is_err() || has_ended {
            // The change does not take effect, but the file may have it, or get it from a write
            // that has timed out. Another save overwrites it with the state in effect.
            let moves = Rc::clone(self);
            net::spawn(async move { moves.save().await });
        }
        saved.map_err(MoverError::Unchanged)?;
        if has_ended {
            return Err(MoverError::Ended(id));
        }
        run.record.borrow_mut().control(control);
        run.notes.resume_copies();
        info!(self.deps.log, "an operator controls a move"; "move" => id, "control" => %control);
        run.changed.notify_waiters();
        Ok(())
    }

    fn write_error(&self, error: std::io::Error) -> StateError {
        StateError::Io { action: "write", path: self.path.clone(), error }
    }

    /// The slots of moves that have not ended, and of requests that are being checked.
    pub(crate) fn moving(&self) -> SlotSet {
        let reserved = self.reserved.borrow();
        let mut slots: Vec<SlotId> = reserved.iter().flat_map(SlotSet::iter).collect();
        for run in self.runs.borrow().iter() {
            let record = run.record.borrow();
            if record.ended_at.is_none() {
                slots.extend(record.slots().iter());
            }
        }
        SlotSet::of(slots)
    }

    pub(crate) fn next_id(&self) -> u64 {
        let id = self.next_id.get();
        self.next_id.set(id + 1);
        id
    }

    /// Adds a move, and drops the oldest ended ones.
    pub(crate) fn add(&self, record: MoveRecord) -> Rc<Run> {
        let run = Rc::new(Run::new(record));
        let mut runs = self.runs.borrow_mut();
        runs.push(Rc::clone(&run));
        let ended = runs.iter().filter(|run| run.record.borrow().ended_at.is_some()).count();
        let mut surplus = ended.saturating_sub(ENDED_MAX);
        runs.retain(|run| {
            let is_surplus = surplus > 0 && run.record.borrow().ended_at.is_some();
            surplus -= usize::from(is_surplus);
            !is_surplus
        });
        run
    }

    /// Removes a move that has not started.
    pub(crate) fn remove(&self, id: u64) {
        self.runs.borrow_mut().retain(|run| run.record.borrow().id != id);
    }

    /// Saves all moves.
    pub(crate) async fn save(&self) -> Result<(), StateError> {
        let result = self.write(|path, text| disk::replace(path, &text)).await;
        *self.save_error.borrow_mut() = result.as_ref().err().map(ToString::to_string);
        result
    }

    /// Reserves the disk space that the next [`Self::save`] needs.
    pub(crate) async fn reserve_space(&self) -> Result<(), StateError> {
        self.write(|path, text| disk::reserve(path, text.len() + GROWTH_BYTES_MAX)).await
    }

    /// Calls a function with the file and its current text, on a thread that may block.
    async fn write(
        &self,
        action: impl FnOnce(&Path, Vec<u8>) -> Result<(), StateError> + Send + 'static,
    ) -> Result<(), StateError> {
        let io = |error| self.write_error(error);
        let late = || io(ErrorKind::TimedOut.into());
        let guard = timeout(SAVE_TIMEOUT, Arc::clone(&self.saving).lock_owned()).await;
        let guard = guard.map_err(|_| late())?;
        let saved = Saved {
            next_id: self.next_id.get(),
            records: self.runs().iter().map(|run| run.record_to_save()).collect(),
            forgotten: self.forgotten.borrow().clone(),
            rule_change: self.rule_change.borrow().clone(),
        };
        let text = journal::text(&saved).map_err(|error| io(std::io::Error::other(error)))?;
        let path = self.path.clone();
        let written = disk::spawn_blocking(move || {
            let result = action(&path, text);
            // Released by this thread, so that the next write follows this one even after a timeout.
            drop(guard);
            result
        });
        match timeout(SAVE_TIMEOUT, written).await {
            Ok(Ok(result)) => result,
            Ok(Err(error)) => Err(io(std::io::Error::other(error))),
            Err(_) => Err(late()),
        }
    }
}

impl Run {
    fn new(record: MoveRecord) -> Self {
        let limits = Rc::new(TransferLimits::new(&record.request.options));
        Self {
            record: RefCell::new(record),
            changed: Notify::new(),
            limits,
            notes: Rc::default(),
            warning: RefCell::new(None),
            controlling: Mutex::new(()),
            requested: Cell::new(None),
            rate: RefCell::new(Rate::default()),
            is_being_accepted: Cell::new(false),
            is_running: Cell::new(false),
            adopter: RefCell::new(None),
        }
    }

    /// The move as it is saved: with the change that an operator has requested.
    fn record_to_save(&self) -> MoveRecord {
        let mut record = self.record.borrow().clone();
        if let Some(requested) = self.requested.get() {
            record.control(requested);
        }
        record
    }

    /// Whether the move runs and does not wait for other moves.
    pub(crate) fn is_working(&self) -> bool {
        self.is_running.get() && !self.record.borrow().is_waiting()
    }

    /// Whether a batch must stop moving keys at the next opportunity.
    pub(crate) fn must_stop(&self, index: usize) -> bool {
        let record = self.record.borrow();
        let can_be_rolled_back = record.batches.get(index).is_none_or(Batch::can_be_rolled_back);
        record.is_paused || (record.is_cancelled && can_be_rolled_back)
    }

    /// Waits for some time, or until an operator changes the move.
    pub(crate) async fn wait(&self, limit: Duration) {
        let _ = timeout(limit, self.changed.notified()).await;
    }

    /// Counts keys that were moved.
    pub(crate) fn moved(&self, keys: u64, bytes: u64) {
        let mut record = self.record.borrow_mut();
        record.counts.keys_moved += keys;
        record.counts.bytes_moved += bytes;
        let keys = record.counts.keys_moved;
        let bytes = record.counts.bytes_moved;
        self.rate.borrow_mut().sample(keys, bytes, Instant::now());
    }
}

/// The current speed of a move.
#[derive(Debug, Default)]
pub(crate) struct Rate {
    /// The total keys and bytes at some times. BOUND: one sample per `RATE_STEP` of `RATE_WINDOW`.
    samples: VecDeque<(Instant, u64, u64)>,
}

impl Rate {
    fn sample(&mut self, keys: u64, bytes: u64, now: Instant) {
        let is_early = |(at, ..): &(Instant, u64, u64)| now.duration_since(*at) < RATE_STEP;
        if self.samples.back().is_some_and(is_early) {
            return;
        }
        self.samples.push_back((now, keys, bytes));
        self.drop_old_samples(now);
    }

    fn drop_old_samples(&mut self, now: Instant) {
        let is_old = |(at, ..): &(Instant, u64, u64)| now.duration_since(*at) > RATE_WINDOW;
        while self.samples.front().is_some_and(is_old) {
            self.samples.pop_front();
        }
    }

    /// Keys and bytes per second.
    pub(crate) fn per_second(&mut self, keys: u64, bytes: u64, now: Instant) -> (f64, f64) {
        self.drop_old_samples(now);
        let Some((at, keys_then, bytes_then)) = self.samples.front() else {
            return (0.0, 0.0);
        };
        let seconds = now.duration_since(*at).as_secs_f64();
        if seconds < RATE_STEP.as_secs_f64() {
            return (0.0, 0.0);
        }
        #[expect(clippy::cast_precision_loss, reason = "a rate for people")]
        let rate = |now: u64, then: u64| now.saturating_sub(then) as f64 / seconds;
        (rate(keys, *keys_then), rate(bytes, *bytes_then))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_that_of_the_last_seconds() {
        let start = Instant::now();
        let mut rate = Rate::default();
        assert_eq!(rate.per_second(0, 0, start), (0.0, 0.0));
        for second in 0..20 {
            let now = start + Duration::from_secs(second);
            rate.sample(second * 100, second * 1000, now);
        }
        let now = start + Duration::from_secs(19);
        assert_eq!(rate.per_second(1900, 19_000, now), (100.0, 1000.0));
        // Nothing has moved since.
        let later = now + Duration::from_secs(6);
        assert_eq!(rate.per_second(1900, 19_000, later), (0.0, 0.0));
        assert!(rate.samples.len() < 30);
    }
}
