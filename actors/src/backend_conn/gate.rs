//! Holds the replies to writes until all in-sync replicas have these writes. Shared and dedicated connections use it.
//!
//! ```text
//! replies wait ─► INFO of the server: its offset ─► INFO of all others, until each has this offset ─► the replies leave
//! ```
//!
//! Invariants:
//! I-1 the reply to a write is sent only when the replication offset of each awaited server process shows
//! that it has the write, in the same replication history. A failover could otherwise lose an acknowledged
//! write.
//! I-7 while a gate holds [`HELD_BYTES_MAX`] of replies or more, sessions hold new writes back. Replies to
//! executed writes are only subject to the limits that apply to all replies.
//!
//! `gate/confirmer.rs` runs the confirmations, `gate/pace.rs` decides how they overlap, and `gate/pool.rs` has their connections.
//!
//! Bounds: a few confirmations at a time per worker and server, on connections that no client uses. Each covers all replies that were
//! waiting when it began. Each reply fails after its own `backend_recv_timeout`.

mod confirmer;
mod pace;
mod pool;
pub(super) mod probes;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use net::RedisClient;
use routing::BackendAddr;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::confirmer::Confirmer;
use self::pace::Pace;
use self::pool::Pool;
use crate::client::memory_rank::Holder;
use crate::message::client_error::RequestFailure;
use crate::worker::{BufferGauge, Worker};

/// A gate is full when its waiters count this many bytes (I-7).
const HELD_BYTES_MAX: usize = 64 << 20;

/// The most bytes that one waiter's replies count against the limit, so that a single large reply does not
/// delay the writes of other clients.
const COUNTED_BYTES_MAX: usize = HELD_BYTES_MAX / 4;

/// The bytes that a waiter counts against the limit in addition to its replies.
const WAITER_BYTES: usize = 256;

/// The server that has executed writes, with the run id that it had in the set when their replies arrived.
type Origin = (BackendAddr, Option<Arc<str>>);

/// The gates of a worker.
#[derive(Default)]
pub(crate) struct Gates {
    by_origin: RefCell<BTreeMap<Origin, Rc<Gate>>>,
    /// The number of full gates.
    full: Cell<usize>,
    /// Notified when a gate is no longer full.
    pub(crate) relieved: Notify,
}

impl Gates {
    #[inline]
    pub(crate) fn is_any_full(&self) -> bool {
        self.full.get() > 0
    }

    /// The servers that must get no new writes.
    pub(crate) fn full_servers(&self) -> Vec<BackendAddr> {
        let gates = self.by_origin.borrow();
        gates
            .iter()
            .filter(|(_, gate)| gate.is_full())
            .map(|((server, _), _)| server.clone())
            .collect()
    }

    fn set_bytes(&self, gate: &Gate, bytes: usize) {
        let was_full = gate.is_full();
        gate.bytes.set(bytes);
        self.full.update(|full| full + usize::from(gate.is_full()) - usize::from(was_full));
        if was_full && !gate.is_full() {
            self.relieved.notify_waiters();
        }
    }
}

/// The replies of one server process that wait for a confirmation, and the tasks that confirm them.
#[derive(Default)]
struct Gate {
    waiters: RefCell<Vec<Waiter>>,
    bytes: Cell<usize>,
    woken: Notify,
    /// The number of tasks of the gate. `busy` counts those that run a confirmation.
    confirmers: Cell<usize>,
    busy: Cell<usize>,
    pace: Pace,
    /// The last replication position that the gate's server has reported.
    last_goal: RefCell<Option<confirmer::Position>>,
    pools: RefCell<BTreeMap<BackendAddr, Rc<Pool<Conn>>>>,
}

/// A connection with the run id of its server.
type Conn = (RedisClient, String);

impl Gate {
    fn pool(&self, server: &BackendAddr) -> Rc<Pool<Conn>> {
        Rc::clone(self.pools.borrow_mut().entry(server.clone()).or_default())
    }

    /// Whether another confirmation may begin.
    fn has_turn(&self) -> bool {
        self.busy.get() < self.pace.overlap()
    }

    fn is_full(&self) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::SMALL_GATES.get().is_some() {
            return self.bytes.get() > 0;
        }
        self.bytes.get() >= HELD_BYTES_MAX
    }
}

/// Why the reply to a write is not sent to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unconfirmed {
    /// The process that has executed the write has ended, or has been replaced.
    PrimaryLost,
    /// The replicas are too slow, none is in sync, or the reply exceeds a limit.
    Other,
}

impl Unconfirmed {
    /// The failure of the write. A lost primary can count as a lost connection, because a single Redis would
    /// have closed the connection of the client.
    pub(crate) fn to_failure(self, worker: &Worker) -> RequestFailure {
        if self == Self::PrimaryLost && worker.shared.disconnects_on_failure() {
            RequestFailure::BackendLost
        } else {
            RequestFailure::Unconfirmed
        }
    }
}

/// Receives the result of a confirmation.
type Finish = Box<dyn FnOnce(Result<(), Unconfirmed>)>;

struct Waiter {
    since: Instant,
    bytes: usize,
    finish: Finish,
}

impl Waiter {
    /// The bytes that this waiter counts against the limit of its gate.
    fn counted_bytes(&self) -> usize {
        self.bytes.min(COUNTED_BYTES_MAX) + WAITER_BYTES
    }
}

/// Logs that the reply to an executed write exceeds a limit of memory.
#[cold]
pub(crate) fn report_discarded(worker: &Worker, server: &BackendAddr, bytes: usize, setting: &str) {
    slog::warn!(worker.log, "the reply to an executed write was discarded: it exceeds a limit";
        "backend" => %server, "bytes" => bytes, "setting" => setting);
}

/// Calls `finish` with whether the writes that a server has answered until now are confirmed. `bytes` is the size of their replies.
pub(crate) fn hold(worker: &Rc<Worker>, server: &BackendAddr, bytes: usize, finish: Finish) {
    if bytes >= BufferGauge::STEP_BYTES {
        let buffered = &worker.shared.buffered;
        if buffered.must_close(Holder::OfRemovedData, bytes, worker.shared.clients()) {
            report_discarded(worker, server, bytes, "proxy_max_offheap_size");
            return finish(Err(Unconfirmed::Other));
        }
        buffered.change(0, bytes);
    }
    let run_id =
        worker.shared.in_sync.group_of(server).and_then(|group| group.run_ids.get(server).cloned());
    let mut gates = worker.servers.gates.by_origin.borrow_mut();
    let origin = (server.clone(), run_id);
    let gate = gates.entry(origin.clone()).or_default();
    if gate.confirmers.get() == gate.busy.get() && gate.has_turn() {
        gate.confirmers.update(|count| count + 1);
        net::spawn(Confirmer::new(Rc::clone(worker), origin, Rc::clone(gate)).run());
    }
    #[cfg(feature = "sim")]
    if gate.is_full() && crate::sim::SMALL_GATES.get() == Some(crate::sim::SmallGates::Discarding) {
        return finish(Err(Unconfirmed::Other));
    }
    let waiter = Waiter { since: Instant::now(), bytes, finish };
    worker.servers.gates.set_bytes(gate, gate.bytes.get() + waiter.counted_bytes());
    gate.waiters.borrow_mut().push(waiter);
    gate.woken.notify_one();
}
