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
//! Bounds: one command per client. `closing.rs` limits how long a client waits.

use std::cell::Cell;
use std::rc::Rc;

use crate::message::level::Level;

/// Why a command is interrupted. The order of the variants matters: each is greater than those
/// above it, and an `Interruption` keeps the greatest cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Cause {
    /// Another process can repeat the request.
    HandOver,
    /// The client is closed.
    Close,
    /// The client has closed its sending side. It may have left, or may still read.
    EndOfInput,
}

/// Shared by a session and its last blocking command.
#[derive(Default)]
pub(super) struct Interruption {
    cause: Level<Option<Cause>>,
    withdrawn: Cell<Option<Vec<u8>>>,
    has_failover: Cell<bool>,
}

impl Interruption {
    /// Whether the command has no reply yet.
    pub(super) fn is_running(self: &Rc<Self>) -> bool {
        // The session holds one reference, and the command holds another until it ends.
        Rc::strong_count(self) > 1
    }

    /// Interrupts the command. Has no effect if a greater cause was already requested.
    pub(super) fn request(&self, cause: Cause) {
        self.cause.raise(Some(cause));
    }

    /// Waits for an interruption whose cause is `at_least` or greater, in the order of `Cause`.
    pub(super) async fn requested(&self, at_least: Cause) {
        self.cause.reached(Some(at_least)).await;
    }

    /// Notes that the command fails because its primary is lost, and that a successor exists.
    pub(super) fn note_failover(&self) {
        self.has_failover.set(true);
    }

    /// Whether [`Self::note_failover`] was called since the last call of this function.
    pub(super) fn take_failover(&self) -> bool {
        self.has_failover.take()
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
