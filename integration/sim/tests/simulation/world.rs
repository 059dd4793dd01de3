//! State that everything in a run shares: random numbers, the order of events, tasks, and the
//! trace.
//!
//! It uses the paused clock of tokio, which only advances when all tasks are idle. With one thread,
//! one task queue and no sockets, the seed determines everything.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::fmt::Arguments;
use std::rc::{Rc, Weak};
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::task::{JoinHandle, LocalSet};
use tokio::time::Instant;

use crate::random::Random;

/// Number of events to show after a failure.
const EVENTS_KEPT: usize = 60;

/// See the module.
pub(crate) struct World {
    pub(crate) random: Random,
    /// All tasks except those of proxies, which have separate task sets.
    tasks: Weak<LocalSet>,
    started: Instant,
    events: Cell<u64>,
    hash: Cell<u64>,
    last_events: RefCell<VecDeque<String>>,
    is_printed: bool,
    violations: RefCell<Vec<String>>,
}

impl World {
    fn new(seed: u64, tasks: &Rc<LocalSet>) -> Rc<Self> {
        Rc::new(Self {
            random: Random::new(seed),
            tasks: Rc::downgrade(tasks),
            started: Instant::now(),
            events: Cell::new(0),
            hash: Cell::new(0xcbf2_9ce4_8422_2325),
            last_events: RefCell::default(),
            is_printed: std::env::var_os("KEYWAY_TRACE").is_some(),
            violations: RefCell::default(),
        })
    }

    /// Starts a task that does not belong to a proxy.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
        self.tasks.upgrade().expect("tasks are only started during a run").spawn_local(task)
    }

    /// The simulated time since the start of the run.
    pub(crate) fn elapsed_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap()
    }

    /// Returns the position of the last event.
    pub(crate) fn position(&self) -> u64 {
        self.events.get()
    }

    /// Adds an event to the trace and returns its position.
    pub(crate) fn event(&self, what: Arguments<'_>) -> u64 {
        let number = self.events.get() + 1;
        self.events.set(number);
        let line = format!("{number} {}: {what}", self.started.elapsed().as_millis());
        let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        self.hash.set(line.bytes().fold(self.hash.get(), mix));
        if self.is_printed {
            println!("{line}");
        }
        let mut last = self.last_events.borrow_mut();
        if last.len() == EVENTS_KEPT {
            last.pop_front();
        }
        last.push_back(line);
        number
    }

    /// Prints a detail with the trace. It is no event, so it may contain the real time.
    pub(crate) fn explain(&self, what: Arguments<'_>) {
        if self.is_printed {
            println!("  {what}");
        }
    }

    /// A hash of all events.
    pub(crate) fn hash(&self) -> u64 {
        self.hash.get()
    }

    pub(crate) fn last_events(&self) -> Vec<String> {
        self.last_events.borrow().iter().cloned().collect()
    }

    /// Records the violation of a rule.
    pub(crate) fn violate(&self, rule: &str, what: Arguments<'_>) {
        self.event(format_args!("VIOLATION {rule}: {what}"));
        self.violations.borrow_mut().push(format!("{rule}: {what}"));
    }

    pub(crate) fn violations(&self) -> Vec<String> {
        self.violations.borrow().clone()
    }

    /// Returns the delay of a message in milliseconds: often zero, sometimes long.
    pub(crate) async fn delay(&self) {
        let ms = match self.random.below(10) {
            0..5 => 0,
            5..9 => 1 + self.random.below(3),
            _ => self.random.below(12),
        };
        if ms > 0 {
            pause(ms).await;
        }
    }
}

/// Runs a future in a new world.
pub(crate) fn simulate<T>(seed: u64, run: impl AsyncFnOnce(Rc<World>) -> T) -> T {
    // Some simulated round trips take no time, so a gate would never decide that by itself.
    actors::sim::HAS_FAR_REPLICAS.set(seed.is_multiple_of(2));
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    // The random numbers of the proxies.
    fastrand::seed(seed);
    runtime.block_on(async {
        let tasks = Rc::new(LocalSet::new());
        let world = World::new(seed, &tasks);
        tasks.run_until(run(world)).await
    })
}

/// Waits for simulated time.
pub(crate) async fn pause(ms: u64) {
    tokio::time::sleep(Duration::from_millis(ms)).await;
}
