//! The clients of a worker that have sent nothing for a while.
//!
//! A session needs about 2 KB, and most clients of a large installation are idle. So after ten seconds a session ends if it has
//! no state of its own, and the supervisor keeps only the socket and the record of the client. With the next bytes of the
//! client, a new session begins.
//!
//! ```text
//! supervisor ─ Suspend ─► session ─ ClientIdle ─► supervisor: waits for the socket ─ ClientActive ─► a new session
//! ```
//!
//! Bounds: one waker per idle client. [`SUSPENDED_MAX`] sessions end at a time, because each one needs some system calls.

use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::task::{Context as TaskContext, Wake, Waker};

use actix::prelude::*;
use net::{Socket, socket};

use crate::worker::ClientSlot;

/// The most sessions that end in one sweep of the supervisor.
pub(crate) const SUSPENDED_MAX: usize = 100;

/// Ends the session if the client has no state in it.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Suspend;

/// A session has ended, and its client remains.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ClientIdle {
    pub(crate) id: u64,
    pub(crate) socket: OwnedFd,
    pub(crate) slot: ClientSlot,
}

/// An idle client has sent something, or has disconnected.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ClientActive {
    pub(crate) id: u64,
}

/// A client without a session. It has no task either, which would need a quarter of its memory.
pub(crate) struct IdleClient {
    pub(crate) socket: Socket,
    pub(crate) slot: ClientSlot,
}

impl IdleClient {
    /// Waits for the next bytes of the client, and notifies the supervisor then.
    ///
    /// # Errors
    /// The operating system refuses to register the socket.
    pub(crate) fn new(
        idle: ClientIdle,
        supervisor: Arc<Recipient<ClientActive>>,
    ) -> std::io::Result<Self> {
        let socket = socket::attach(idle.socket)?;
        let waker = Waker::from(Arc::new(Notification { id: idle.id, supervisor }));
        // A socket that is ready already will not call the waker, so it is called here. That
        // includes an error, which the new session then reads.
        if socket::poll_readable(&socket, &mut TaskContext::from_waker(&waker)).is_ready() {
            waker.wake();
        }
        Ok(Self { socket, slot: idle.slot })
    }
}

/// The waker that the socket of an idle client keeps.
struct Notification {
    id: u64,
    supervisor: Arc<Recipient<ClientActive>>,
}

impl Wake for Notification {
    #[expect(clippy::disallowed_methods, reason = "BOUND: one message per idle client")]
    fn wake(self: Arc<Self>) {
        self.supervisor.do_send(ClientActive { id: self.id });
    }
}
