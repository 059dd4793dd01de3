//! Random slot updates under load: one proxy, and servers that report every request.
//!
//! ```text
//!   clients ─► proxy: three workers, one TopologyActor ─► four scripted backends
//!      │                    ▲                             │
//!      │       driver: one random step after another      │
//!      └─────────────► checker: the rules ◄───────────────┘
//! ```
//!
//! The other runs check the replies, this one also checks which backend receives each request:
//!
//! 1. no slot has requests in flight under two assignments, and none under the old one when a fill
//!    has finished; an aborted fill changes nothing;
//! 2. every request gets one reply, in the order of its client: its own reply or an error;
//! 3. the writes of a client to a key reach backends in the order in which they were sent;
//! 4. the number of waiting requests is limited; further ones get `-TRYAGAIN` and are not executed;
//! 5. no request fails while all backends work, unless too many wait, or it names a backend that no
//!    slot uses.

mod backend;
mod checker;
mod client;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use config::Config;
use routing::{SlotAssignment, SlotId, SlotTable, slot_of};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::driver::{Report, report_of};
use crate::proxy::Proxy;
use crate::world::{World, pause};
use backend::{Backend, Mode};
use checker::{Assignment, Changes, Checker};
use client::Client;

const WORKERS: usize = 3;
const BACKENDS: usize = 4;
const CLIENTS: usize = 6;
const STEPS: usize = 100;

/// Requests use few slots, so that fills affect them.
const TAGS: usize = 12;

/// The maximum number of requests in flight per client.
const CLIENT_WAITING_MAX: usize = 100;

/// Requests per client for locked slots.
const CROWD_REQUESTS: u64 = 60;

/// The duration of a step.
const STEP_MS: u64 = 2;

/// How long the proxy can take for what the driver waits for. Without faults it takes milliseconds.
const DEADLINE: Duration = Duration::from_secs(20);

/// A rule was violated, so the run ends.
struct Violated;

/// Runs a seed. Without faults, no request may fail.
pub(crate) fn run(seed: u64, has_faults: bool) -> Report {
    report_of(seed, async |world| {
        let mut run = Run::start(world, has_faults).await;
        // The world has recorded the violation.
        let _ = run.run().await;
        run.summary()
    })
}

/// Backend 0 with replica 1 serves all slots. A read of two slots waits at the replica, which will
/// reject it, while a fill assigns the second slot to backend 2.
pub(crate) fn reject_a_read_during_a_fill() -> Report {
    report_of(1, async |world| {
        let mut run = Run::start(world, true).await;
        let _ = run.reject_a_read().await;
        run.summary()
    })
}

struct Run {
    world: Rc<World>,
    has_faults: bool,
    parked_max: usize,
    checker: Rc<RefCell<Checker>>,
    backends: Vec<Rc<Backend>>,
    proxy: Rc<Proxy>,
    clients: Vec<Client>,
    tags: Vec<String>,
    fills: u64,
    fills_in_progress: Rc<Cell<u64>>,
}

impl Run {
    async fn start(world: Rc<World>, has_faults: bool) -> Self {
        let first = Assignment { primary: 0, replica: None, is_locked: false };
        let checker = Rc::new(RefCell::new(Checker::new(Rc::clone(&world), first)));
        let backends: Vec<_> =
            (0..BACKENDS).map(|index| Backend::new(index, &world, &checker)).collect();
        connect_to(backends.clone());
        let parked_max = *world.random.choose(&[4, 40, 65_536]);
        let proxy = Proxy::with_config(0, Rc::clone(&world), config(parked_max));
        proxy.start(SlotTable::spread(&[backends[0].addr.clone()]).unwrap());
        while !proxy.is_online() {
            pause(STEP_MS).await;
        }
        let clients = (0..CLIENTS).map(|index| {
            let io = proxy.connect(index as u64).expect("the proxy is online");
            Client::start(index, io, &world, &checker)
        });
        Self {
            has_faults,
            parked_max,
            backends,
            clients: clients.collect(),
            proxy,
            tags: (0..TAGS).map(|tag| format!("t{tag}")).collect(),
            fills: 0,
            fills_in_progress: Rc::default(),
            checker,
            world,
        }
    }

    fn summary(&self) -> String {
        format!("{:?}", self.checker.borrow().counts)
    }

    async fn run(&mut self) -> Result<(), Violated> {
        for _ in 0..STEPS {
            self.step().await;
            self.check()?;
        }
        self.finish().await
    }

    fn check(&self) -> Result<(), Violated> {
        if self.world.violations().is_empty() { Ok(()) } else { Err(Violated) }
    }

    async fn step(&mut self) {
        let world = Rc::clone(&self.world);
        let random = &world.random;
        match random.below(20) {
            0..6 => self.fill_some(),
            6 => self.fill_all(false),
            7 => self.fill_all(true),
            8..10 => random.choose(&self.backends).become_mode(Mode::Slow),
            10..13 => random.choose(&self.backends).become_mode(Mode::Prompt),
            13 if self.has_faults => random.choose(&self.backends).become_mode(Mode::Dead),
            14 if self.has_faults => random.choose(&self.backends).become_mode(Mode::Loading),
            _ => {}
        }
        for backend in &self.backends {
            if matches!(backend.mode(), Mode::Slow | Mode::Loading) {
                backend.allow(random.below(6));
            }
        }
        for client in &mut self.clients {
            if client.waiting() < CLIENT_WAITING_MAX && random.below(3) > 0 {
                client.send(1 + random.below(12), &self.tags).await;
                let named = random.index(BACKENDS);
                client.send_named(&self.backends[named]).await;
            }
        }
        pause(STEP_MS).await;
    }

    /// Fills one or more of the slots with requests.
    fn fill_some(&mut self) {
        let count = 1 + self.world.random.index(4);
        let mut changes = Changes::new();
        for _ in 0..count {
            let slot = slot_of(self.world.random.choose(&self.tags).as_bytes());
            changes.push((slot, self.assignment()));
        }
        self.fill(&changes);
    }

    fn fill_all(&mut self, is_locked: bool) {
        let assignment = Assignment { is_locked, ..self.assignment() };
        self.fill(&SlotId::all().map(|slot| (slot, assignment)).collect());
    }

    fn assignment(&self) -> Assignment {
        let random = &self.world.random;
        let primary = random.index(BACKENDS);
        let other = (primary + 1 + random.index(BACKENDS - 1)) % BACKENDS;
        let replica = random.percent(50).then_some(other);
        Assignment { primary, replica, is_locked: random.below(8) == 0 }
    }

    /// Starts a fill without waiting for its result.
    fn fill(&mut self, changes: &Changes) {
        self.fills += 1;
        let number = self.fills;
        let addr = |index: usize| self.backends[index].addr.clone();
        let real = changes.iter().map(|(slot, assignment)| {
            let real = SlotAssignment {
                replica_groups: assignment.replica.iter().map(|index| vec![addr(*index)]).collect(),
                is_locked: assignment.is_locked,
                ..SlotAssignment::primary_only(addr(assignment.primary), 1)
            };
            (*slot, real)
        });
        let real = real.collect();
        self.checker.borrow_mut().fill_ordered(number, changes);
        let (checker, in_progress) = (Rc::clone(&self.checker), Rc::clone(&self.fills_in_progress));
        in_progress.set(in_progress.get() + 1);
        let proxy = Rc::clone(&self.proxy);
        self.world.spawn(async move {
            let filled = proxy.try_fill(real, None).await;
            checker.borrow_mut().fill_answered(number, filled.is_ok());
            in_progress.set(in_progress.get() - 1);
        });
    }

    /// Completes the run: all backends are available, all slots are served, and all replies arrive.
    async fn finish(&mut self) -> Result<(), Violated> {
        for backend in &self.backends {
            backend.become_mode(Mode::Prompt);
        }
        self.fill_all_at_the_end(false).await?;
        self.wait_until("all replies", |run| run.clients.iter().all(Client::has_all_replies))
            .await?;
        self.crowd().await
    }

    /// Rule 4: a limited number of requests for locked slots wait; the others are rejected.
    async fn crowd(&mut self) -> Result<(), Violated> {
        self.fill_all_at_the_end(true).await?;
        let failures_before = self.proxy.failures();
        for client in &mut self.clients {
            client.send(CROWD_REQUESTS, &self.tags).await;
        }
        // The error waits in the proxy for earlier replies, so only the counters of the proxy show
        // it.
        let waiting_max = self.parked_max as u64 * WORKERS as u64;
        let refused_min = (CROWD_REQUESTS * CLIENTS as u64).saturating_sub(waiting_max);
        self.wait_until("requests refused", |run| {
            run.proxy.failures() - failures_before >= refused_min
        })
        .await?;
        self.fill_all_at_the_end(false).await?;
        self.wait_until("all replies after a crowd", |run| {
            run.clients.iter().all(Client::has_all_replies)
        })
        .await
    }

    /// Fills all slots after other fills have finished, and retries if a fill is aborted.
    async fn fill_all_at_the_end(&mut self, is_locked: bool) -> Result<(), Violated> {
        self.wait_until("no fill in progress", |run| run.fills_in_progress.get() == 0).await?;
        let filled = |run: &Self| run.checker.borrow().counts.filled;
        let before = filled(self);
        let assignment = Assignment { primary: 0, replica: None, is_locked };
        while filled(self) == before {
            self.fill(&SlotId::all().map(|slot| (slot, assignment)).collect());
            self.wait_until("the last fill", |run| run.fills_in_progress.get() == 0).await?;
        }
        Ok(())
    }

    async fn reject_a_read(&mut self) -> Result<(), Violated> {
        let slots = self.tags[..2].to_vec();
        let assignment = Assignment { primary: 0, replica: Some(1), is_locked: false };
        self.fill(&SlotId::all().map(|slot| (slot, assignment)).collect());
        self.wait_until("a replica", |run| run.fills_in_progress.get() == 0).await?;
        // A replica gets reads after the first use has opened its connection.
        let received = |run: &Self| run.checker.borrow().counts.received_by[1];
        while received(self) == 0 {
            self.clients[0].send_mget(&slots).await;
            self.wait_until("a reply", |run| run.clients[0].has_all_replies()).await?;
        }
        self.backends[0].become_mode(Mode::Slow);
        self.backends[1].become_mode(Mode::Loading);
        let before = received(self);
        self.clients[0].send_mget(&slots).await;
        self.wait_until("the read", |run| received(run) > before).await?;
        let moved = Assignment { primary: 2, replica: None, is_locked: false };
        self.fill(&vec![(slot_of(slots[1].as_bytes()), moved)]);
        // The fill begins, and waits for the read.
        pause(STEP_MS).await;
        self.backends[1].allow(1);
        self.wait_until("the fill", |run| run.fills_in_progress.get() == 0).await?;
        self.backends[0].become_mode(Mode::Prompt);
        self.wait_until("all replies", |run| run.clients[0].has_all_replies()).await?;
        let refused = self.checker.borrow().counts.try_again;
        if refused != 1 {
            self.world.violate("answers", format_args!("{refused} requests got TRYAGAIN"));
        }
        Ok(())
    }

    async fn wait_until(&self, what: &str, is_so: impl Fn(&Self) -> bool) -> Result<(), Violated> {
        let deadline = Instant::now() + DEADLINE;
        while !is_so(self) {
            self.check()?;
            if Instant::now() > deadline {
                let waiting: Vec<_> = self.clients.iter().map(Client::waiting).collect();
                let fills = self.fills_in_progress.get();
                let checker = self.checker.borrow();
                let in_progress = checker.in_progress();
                self.world.violate(
                    "end",
                    format_args!("{what}: {waiting:?} requests, {fills} fills, {in_progress:?}"),
                );
            }
            pause(STEP_MS).await;
        }
        self.check()
    }
}

/// Connects the proxy to these backends.
fn connect_to(backends: Vec<Rc<Backend>>) {
    net::memory::set_connector(Some(Box::new(move |addr| {
        let (answer, answered) = oneshot::channel();
        if let Some(backend) = backends.iter().find(|backend| backend.addr == *addr) {
            backend.connect(answer);
        }
        answered
    })));
}

/// Short intervals and timeouts, so that many fills fit into a run.
fn config(slot_parked_max: usize) -> Config {
    Config {
        workers: WORKERS,
        slot_parked_max,
        fill_timeout: Duration::from_millis(30),
        backend_retry_delay_min: Duration::from_millis(1),
        backend_retry_delay_max: Duration::from_millis(20),
        ..Config::default()
    }
}
