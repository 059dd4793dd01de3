//! Hooks for the simulation (`integration/sim/`). This module exists only with the feature `sim`, which no release
//! of the proxy has.
//!
//! A simulation runs many proxies on one thread, with connections in memory (`net::memory`). It gives
//! clients to a supervisor as the listener does.

use std::cell::Cell;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use actix::Addr;
use net::socket::AcceptedSocket;
use tokio::io::DuplexStream;

use crate::supervisor::{NewClient, SupervisorActor};
use crate::worker::{ClientSlot, Shared};

/// Gives a worker a client. `io` is the proxy's end of the connection.
#[expect(clippy::disallowed_methods, reason = "BOUND: the clients of the simulation")]
pub fn add_client(
    shared: &Shared,
    worker: usize,
    supervisor: &Addr<SupervisorActor>,
    peer: SocketAddr,
    io: DuplexStream,
) {
    let Some(counters) = shared.counters.get(worker).map(Arc::clone) else {
        return;
    };
    let id = shared.next_client_id.fetch_add(1, Ordering::Relaxed);
    let slot = ClientSlot::take(counters);
    let io = AcceptedSocket::from(io);
    supervisor.do_send(NewClient {
        io,
        peer,
        local: shared.listen,
        id,
        slot,
        user: None,
        handed: None,
    });
}

/// Gates that one held reply fills.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SmallGates {
    /// The gates behave like full gates of the usual size.
    Correct,
    /// A defect: the gates discard further replies (I-7).
    Discarding,
}

thread_local! {
    /// Whether the confirmations of the gates of this thread overlap, as if all replicas were far.
    pub static HAS_FAR_REPLICAS: Cell<bool> = const { Cell::new(false) };
    /// The gates of the proxies of this thread. `None`: they have the usual size.
    pub static SMALL_GATES: Cell<Option<SmallGates>> = const { Cell::new(None) };
}
