//! A model that checks the rules for every event.
//!
//! For each slot it stores the current assignment and those of fills in progress. The first request
//! that only matches a fill in progress proves that the fill is applied: from then on, the old
//! assignment must not get requests for the slot.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::fmt::Arguments;
use std::rc::Rc;

use routing::{SlotId, slot_of};

use crate::world::World;

/// The backends of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Assignment {
    pub(super) primary: usize,
    pub(super) replica: Option<usize>,
    pub(super) is_locked: bool,
}

impl Assignment {
    fn serves(self, backend: usize, is_write: bool) -> bool {
        !self.is_locked && (self.primary == backend || !is_write && self.replica == Some(backend))
    }
}

pub(super) type Changes = Vec<(SlotId, Assignment)>;

struct Fill {
    number: u64,
    changes: HashMap<SlotId, Assignment>,
    /// A backend has received a request that only matches this fill.
    is_seen: bool,
}

/// A request, or a part of one, that a backend has received and not answered.
struct InProgress {
    backend: usize,
    slots: Vec<SlotId>,
    is_write: bool,
    text: String,
}

pub(super) struct Checker {
    world: Rc<World>,
    current: HashMap<SlotId, Assignment>,
    fills: VecDeque<Fill>,
    in_progress: BTreeMap<u64, InProgress>,
    next: u64,
    /// The last write to each key.
    written: HashMap<String, u64>,
    /// The values of all writes that backends have received.
    executed: HashSet<String>,
    /// Whether a backend has failed or rejected a request, so that requests may fail.
    pub(super) has_faults: bool,
    pub(super) counts: Counts,
}

/// Counts events, to check that a run covers enough.
#[derive(Debug, Default)]
pub(super) struct Counts {
    pub(super) received_by: [u64; 4],
    pub(super) filled: u64,
    pub(super) aborted: u64,
    pub(super) deaths: u64,
    pub(super) answered: u64,
    pub(super) failed: u64,
    pub(super) named: u64,
    pub(super) named_failed: u64,
    pub(super) try_again: u64,
}

impl Checker {
    pub(super) fn new(world: Rc<World>, all: Assignment) -> Self {
        Self {
            world,
            current: SlotId::all().map(|slot| (slot, all)).collect(),
            fills: VecDeque::new(),
            in_progress: BTreeMap::new(),
            next: 0,
            written: HashMap::new(),
            executed: HashSet::new(),
            has_faults: false,
            counts: Counts::default(),
        }
    }

    pub(super) fn fill_ordered(&mut self, number: u64, changes: &Changes) {
        let changes: HashMap<_, _> = changes.iter().copied().collect();
        self.world.event(format_args!("fill {number} of {} slots", changes.len()));
        self.fills.push_back(Fill { number, changes, is_seen: false });
    }

    pub(super) fn fill_answered(&mut self, number: u64, is_done: bool) {
        self.world.event(format_args!("fill {number} is answered: {is_done}"));
        let fill = self.fills.pop_front().expect("a fill in progress");
        if fill.number != number {
            self.violate(format_args!("fill {number} is answered before fill {}", fill.number));
        }
        if !is_done {
            self.counts.aborted += 1;
            if fill.is_seen {
                self.violate(format_args!("fill {number} was aborted and is in place"));
            }
            return;
        }
        self.counts.filled += 1;
        let slots: HashSet<SlotId> = fill.changes.keys().copied().collect();
        self.current.extend(fill.changes);
        self.check_in_progress(&format!("fill {number} is answered"), |slot| slots.contains(&slot));
    }

    /// Records a request that a backend has received, and returns its number.
    pub(super) fn received(&mut self, backend: usize, request: &[String]) -> u64 {
        let name = request[0].as_str();
        let step = if name == "MSET" || name == "GETSET" { 2 } else { 1 };
        let keys: Vec<&String> = request[1..].iter().step_by(step).collect();
        let is_write = step == 2;
        let text = format!("`{}` at backend {backend}", request.join(" "));
        self.world.event(format_args!("{text}"));
        if is_write {
            for pair in request[1..].chunks(2) {
                self.check_order(&pair[0], &pair[1]);
            }
        }
        let slots: Vec<SlotId> = keys.iter().map(|key| slot_of(key.as_bytes())).collect();
        for slot in &slots {
            self.check_assignment(*slot, backend, is_write, &text);
        }
        self.counts.received_by[backend] += 1;
        self.next += 1;
        let entry = InProgress { backend, slots: slots.clone(), is_write, text: text.clone() };
        self.in_progress.insert(self.next, entry);
        self.check_in_progress(&text, |slot| slots.contains(&slot));
        self.next
    }

    /// Records that this request was answered, or cannot be answered any more.
    pub(super) fn ended(&mut self, number: u64) {
        self.in_progress.remove(&number);
    }

    pub(super) fn died(&mut self, backend: usize) {
        self.has_faults = true;
        self.counts.deaths += 1;
        self.in_progress.retain(|_, request| request.backend != backend);
    }

    pub(super) fn is_executed(&self, value: &str) -> bool {
        self.executed.contains(value)
    }

    /// The number of requests that backends have received and not answered.
    pub(super) fn in_progress(&self) -> Vec<&str> {
        self.in_progress.values().map(|request| request.text.as_str()).collect()
    }

    /// Records the violation of rule 1.
    fn violate(&self, what: Arguments<'_>) {
        self.world.violate("slots", what);
    }

    fn check_order(&mut self, key: &str, value: &str) {
        let sequence: u64 = value.rsplit('.').next().and_then(|n| n.parse().ok()).expect("a value");
        let last = self.written.insert(key.to_owned(), sequence);
        if last.is_some_and(|last| last >= sequence) {
            let what = format_args!("write {sequence} to `{key}` comes after {last:?}");
            self.world.violate("order", what);
        }
        self.executed.insert(value.to_owned());
    }

    /// Checks rule 1 for a received request.
    fn check_assignment(&mut self, slot: SlotId, backend: usize, is_write: bool, text: &str) {
        if self.current.get(&slot).is_some_and(|current| current.serves(backend, is_write)) {
            return;
        }
        let explains = |fill: &&mut Fill| {
            fill.changes.get(&slot).is_some_and(|change| change.serves(backend, is_write))
        };
        match self.fills.iter_mut().find(explains) {
            Some(fill) => {
                fill.is_seen = true;
                self.current.extend(fill.changes.get(&slot).map(|change| (slot, *change)));
            }
            None => {
                let current = self.current.get(&slot);
                self.violate(format_args!("{text}: slot {slot} has {current:?}"));
            }
        }
    }

    /// Checks rule 1 for requests in flight.
    fn check_in_progress(&mut self, cause: &str, is_concerned: impl Fn(SlotId) -> bool) {
        for request in self.in_progress.values() {
            for slot in request.slots.iter().filter(|slot| is_concerned(**slot)) {
                let current = self.current.get(slot).expect("every slot");
                if !current.serves(request.backend, request.is_write) {
                    self.violate(format_args!("{cause}, while {} is in progress", request.text));
                }
            }
        }
    }
}
