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
//! I-7 while a gate holds `HELD_BYTES_MAX` of replies or more, sessions hold new writes back. Replies to
//! executed writes are only subject to the limits that apply to all replies.
//!
//! `gate/confirmer.rs` runs the confirmations, and `server_state/gates.rs` has the waiting replies.
//!
//! Bounds: a few confirmations at a time per worker and server, on connections that no client uses. Each covers all replies that were
//! waiting when it began. Each reply fails after its own `backend_recv_timeout`.

mod confirmer;
pub(super) mod probes;

use std::rc::Rc;

use routing::BackendAddr;
use tokio::time::Instant;

use self::confirmer::Confirmer;
use crate::client::memory_rank::Holder;
use crate::message::client_error::RequestFailure;
use crate::server_state::gates::{Finish, Unconfirmed, Waiter};
use crate::worker::{BufferGauge, Worker};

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

/// Logs that the reply to an executed write exceeds a limit of memory.
#[cold]
pub(crate) fn report_discarded(worker: &Worker, server: &BackendAddr, bytes: usize, setting: &str) {
    slog::warn!(worker.log, "the reply to an executed write was discarded: it exceeds a limit";
        "backend" => %server, "bytes" => bytes, "setting" => setting);
}

/// Calls `finish` with whether the writes that a server has answered until now are confirmed. `bytes` is the size of their replies.
pub(crate) fn hold(worker: &Rc<Worker>, server: &BackendAddr, bytes: usize, finish: Finish) {
    // Only large replies count against the memory limit of the proxy. `Confirmer::finish` subtracts
    // them under the same condition.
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
    // A running confirmation does not cover this reply, because its goal may be older than the
    // write. So if no confirmer is idle, another one starts, as far as the limit allows.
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
