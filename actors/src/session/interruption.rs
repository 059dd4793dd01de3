//! Ends a blocking command early, because its client is closed or continues in another process.
//!
//! The server may have taken an element for the command at any moment, and closing the connection to it would lose
//! this element. So the command is unblocked on the server, and its reply decides:
//!
//! | reply of the server | the client                                                             |
//! |---------------------|------------------------------------------------------------------------|
//! | an element          | receives it first                                                      |
//! | nothing was taken   | receives no reply: the request is withdrawn, and a new process repeats it |
//!
//! Bounds: one command per client. A client that is closed waits for at most [`UNBLOCK_TIMEOUT_MS`].

use std::cell::Cell;
use std::rc::Rc;

use tokio::sync::watch;

use super::SessionActor;
use crate::client_error::CloseReason;

/// How long a server may take to unblock the command of a client that is closed.
const UNBLOCK_TIMEOUT_MS: u64 = 5000;

/// Why a command is interrupted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// Another process can repeat the request.
    HandOver,
    /// The client is closed.
    Close,
}

/// Shared by a session and its last blocking command.
#[derive(Default)]
pub(super) struct Interruption {
    cause: watch::Sender<Option<Cause>>,
    withdrawn: Cell<Option<Vec<u8>>>,
}

impl Interruption {
    /// Whether the command has no reply yet.
    pub(super) fn is_running(self: &Rc<Self>) -> bool {
        Rc::strong_count(self) > 1
    }

    /// Interrupts the command.
    pub(super) fn request(&self, cause: Cause) {
        self.cause.send_modify(|current| *current = Some(cause).max(*current));
    }

    /// Waits for an interruption with this cause or a later one.
    pub(super) async fn requested(&self, at_least: Cause) {
        let _ = self.cause.subscribe().wait_for(|cause| *cause >= Some(at_least)).await;
    }

    /// Stores the encoded request, which has had no effect.
    pub(super) fn withdraw(&self, request: Vec<u8>) {
        self.withdrawn.set(Some(request));
    }

    /// The request, if it was withdrawn.
    pub(super) fn take_withdrawn(&self) -> Option<Vec<u8>> {
        self.withdrawn.take()
    }
}

/// Interrupts the blocking command of the client. Returns false if none is running.
pub(super) fn interrupt(session: &SessionActor, cause: Cause) -> bool {
    let running = session.client.blocking.as_ref().filter(|command| command.is_running());
    running.inspect(|command| command.request(cause)).is_some()
}

/// Closes the client after it has received what a server has taken for it. Returns false if it must be closed now.
pub(super) fn close_later(session: &mut SessionActor, reason: CloseReason) -> bool {
    let is_running = interrupt(session, Cause::Close);
    let record = &session.client.record;
    if record.lingering_ms.get().is_some() {
        if is_running {
            slog::warn!(session.worker.log, "a blocked client is closed before its server has answered: \
                an element that the server takes now is lost"; "session" => record.id);
        }
        return false;
    }
    let may_be_unsent = reason == CloseReason::Killed
        && session.client.blocking.is_some()
        && !session.out.is_empty();
    if !is_running && !may_be_unsent {
        return false;
    }
    // The supervisor closes the client after this time.
    record.lingering_ms.set(Some(session.worker.clock.now_ms() + UNBLOCK_TIMEOUT_MS));
    session.drain(reason);
    true
}
