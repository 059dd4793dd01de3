//! The address of a session for its supervisor.
//!
//! actix checks the mailbox of an actor whenever the actor is woken: twice per request without pipelining, although a
//! session receives only a few messages in its life. So its `Pump` is a future that the actor *waits* for, which pauses the
//! mailbox. [`SessionAddr::send`] announces each message in the queue of replies. The pump then ends, and begins again
//! after the mailbox was read.

use actix::prelude::*;

use super::SessionActor;
use crate::message::reply::{Reply, ReplyTo};

/// The address at which the supervisor reaches a session.
#[derive(Clone)]
pub(crate) struct SessionAddr {
    mailbox: Addr<SessionActor>,
    /// The address for messages to the client.
    pub(crate) reply_to: ReplyTo,
}

impl SessionAddr {
    /// Starts the actor of `session` with the function `start`.
    pub(crate) fn new(
        session: SessionActor,
        start: fn(SessionActor) -> Addr<SessionActor>,
    ) -> Self {
        let reply_to = session.client.replies.reply_to().clone();
        Self { mailbox: start(session), reply_to }
    }

    /// Sends a message. The session handles it after all earlier replies.
    #[expect(clippy::disallowed_methods, reason = "BOUND: one order per session and sweep")]
    pub(crate) fn send<M>(&self, message: M)
    where
        M: Message<Result = ()> + Send + 'static,
        SessionActor: Handler<M>,
    {
        self.mailbox.do_send(message);
        self.reply_to.send(Reply::Mail);
    }
}
