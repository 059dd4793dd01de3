//! The replies to writes that wait for a confirmation, by server process. `backend_conn/gate.rs`
//! adds them, runs the confirmations, and states the invariants and bounds.
//!
//! `gates/pace.rs` decides how confirmations overlap, and `gates/pool.rs` has their connections.

mod pace;
mod pool;
pub(crate) mod position;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use net::RedisClient;
use routing::BackendAddr;
use tokio::sync::Notify;
use tokio::time::Instant;

use self::pace::Pace;
use self::pool::Pool;
use self::position::Position;

/// A gate is full when its waiters count this many bytes (I-7).
const HELD_BYTES_MAX: usize = 64 << 20;

/// The most bytes that one waiter's replies count against the limit, so that a single large reply does not
/// delay the writes of other clients.
const COUNTED_BYTES_MAX: usize = HELD_BYTES_MAX / 4;

/// The bytes that a waiter counts against the limit in addition to its replies.
const WAITER_BYTES: usize = 256;

/// The server that has executed writes, with the run id that it had in the set when their replies arrived.
pub(crate) type Origin = (BackendAddr, Option<Arc<str>>);

/// The gates of a worker.
#[derive(Default)]
pub(crate) struct Gates {
    pub(crate) by_origin: RefCell<BTreeMap<Origin, Rc<Gate>>>,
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

    pub(crate) fn set_bytes(&self, gate: &Gate, bytes: usize) {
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
pub(crate) struct Gate {
    pub(crate) waiters: RefCell<Vec<Waiter>>,
    pub(crate) bytes: Cell<usize>,
    pub(crate) woken: Notify,
    /// The number of tasks of the gate. `busy` counts those that run a confirmation.
    pub(crate) confirmers: Cell<usize>,
    pub(crate) busy: Cell<usize>,
    pub(crate) pace: Pace,
    /// The last replication position that the gate's server has reported.
    pub(crate) last_goal: RefCell<Option<Position>>,
    pub(crate) pools: RefCell<BTreeMap<BackendAddr, Rc<Pool<Conn>>>>,
}

/// A connection with the run id of its server.
pub(crate) type Conn = (RedisClient, String);

impl Gate {
    pub(crate) fn pool(&self, server: &BackendAddr) -> Rc<Pool<Conn>> {
        Rc::clone(self.pools.borrow_mut().entry(server.clone()).or_default())
    }

    /// Whether another confirmation may begin.
    pub(crate) fn has_turn(&self) -> bool {
        self.busy.get() < self.pace.overlap()
    }

    pub(crate) fn is_full(&self) -> bool {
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

/// Receives the result of a confirmation.
pub(crate) type Finish = Box<dyn FnOnce(Result<(), Unconfirmed>)>;

/// Replies that wait at a gate for one confirmation.
pub(crate) struct Waiter {
    pub(crate) since: Instant,
    pub(crate) bytes: usize,
    pub(crate) finish: Finish,
}

impl Waiter {
    /// The bytes that this waiter counts against the limit of its gate.
    pub(crate) fn counted_bytes(&self) -> usize {
        self.bytes.min(COUNTED_BYTES_MAX) + WAITER_BYTES
    }
}
