//! Collects the replies to a fixed number of requests for an async function.
//!
//! Bounds: one reply per request, and a limit for the bytes of all replies. The function ends when each
//! request has its reply or its error.

use actix::prelude::*;
use bytes::{Bytes, BytesMut};
use command::Dialect;
use tokio::sync::oneshot;

use crate::message::reply::{Piece, RepliesFailed, Reply, ReplyBatch, ReplyTo, Ticket};

/// The error in place of a reply that exceeds the limit.
const TOO_LARGE: &str = "ERR the replies of the servers are larger than session_output_bytes_max";

/// What is common to all replies.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnswerLimits {
    pub(super) dialect: Dialect,
    /// The most bytes of all replies together.
    pub(super) bytes_max: usize,
}

/// Collects the replies to a fixed number of requests for an async function.
pub(super) struct Answers {
    dialect: Dialect,
    /// The bytes that may still arrive.
    room: usize,
    /// The requests whose replies were too large.
    too_large: Vec<u32>,
    /// The replies by ticket, from 0.
    replies: Vec<BytesMut>,
    /// Requests without a whole reply.
    missing: usize,
    done: Option<oneshot::Sender<Vec<Bytes>>>,
}

impl Answers {
    /// Returns the address for the replies, and a future with all of them in the order of their
    /// tickets. A request without a reply has an empty one: the worker is stopping.
    pub(super) fn collect(
        requests: usize,
        limits: AnswerLimits,
    ) -> (ReplyTo, impl Future<Output = Vec<Bytes>>) {
        let (done, replies) = oneshot::channel();
        let mut answers = Self {
            dialect: limits.dialect,
            room: limits.bytes_max,
            too_large: Vec::new(),
            replies: vec![BytesMut::new(); requests],
            missing: requests,
            done: Some(done),
        };
        answers.finish_if_complete();
        let reply_to = ReplyTo::new(answers.start().recipient());
        let replies = async move { replies.await.unwrap_or_else(|_| vec![Bytes::new(); requests]) };
        (reply_to, replies)
    }

    fn reply(&mut self, ticket: Ticket) -> Option<&mut BytesMut> {
        self.replies.get_mut(ticket.number() as usize)
    }

    /// Adds a piece of a reply, or replaces the reply by an error if there is no room for it.
    fn add(&mut self, ticket: Ticket, piece: &[u8]) {
        if self.too_large.contains(&ticket.number()) {
            return;
        }
        let room = self.room.checked_sub(piece.len());
        let Some(reply) = self.reply(ticket) else { return };
        if let Some(room) = room {
            reply.extend_from_slice(piece);
            self.room = room;
        } else {
            let mut error = Vec::new();
            resp::encode::error(&mut error, TOO_LARGE);
            *reply = BytesMut::from(&error[..]);
            self.too_large.push(ticket.number());
        }
    }

    fn take_replies(&mut self, batch: &ReplyBatch) {
        let mut start = 0;
        for span in &batch.replies {
            let range = start..start + span.len as usize;
            start = range.end;
            self.add(span.ticket, batch.data.get(range).unwrap_or_default());
            self.missing = self.missing.saturating_sub(usize::from(span.piece != Piece::More));
        }
    }

    fn take_failures(&mut self, batch: &RepliesFailed) {
        for (ticket, _, failure) in &batch.failed {
            let text = batch.text.as_deref().unwrap_or_else(|| failure.to_client(self.dialect));
            if let Some(reply) = self.reply(*ticket) {
                let mut error = Vec::new();
                resp::encode::error(&mut error, text);
                // Pieces of a broken reply may have arrived before.
                *reply = BytesMut::from(&error[..]);
            }
            self.missing = self.missing.saturating_sub(1);
        }
    }

    fn finish_if_complete(&mut self) -> bool {
        if self.missing == 0
            && let Some(done) = self.done.take()
        {
            let replies = std::mem::take(&mut self.replies);
            // The function may have been cancelled.
            let _ = done.send(replies.into_iter().map(BytesMut::freeze).collect());
        }
        self.missing == 0
    }
}

impl Actor for Answers {
    type Context = Context<Self>;
}

impl Handler<Reply> for Answers {
    type Result = ();

    fn handle(&mut self, reply: Reply, ctx: &mut Self::Context) {
        match reply {
            Reply::Batch(batch) => self.take_replies(&batch),
            Reply::Failed(batch) => self.take_failures(&batch),
            Reply::Local(ticket, bytes) => {
                if let Some(reply) = self.reply(ticket) {
                    *reply = BytesMut::from(&bytes[..]);
                }
                self.missing = self.missing.saturating_sub(1);
            }
            Reply::Split(_) => debug_assert!(false, "the requests of the proxy are not split"),
            Reply::Push(_)
            | Reply::MessagesMissed
            | Reply::Invalidate(_)
            | Reply::RedirectBroken
            | Reply::Monitor(_)
            | Reply::StillParked
            | Reply::Piped(_)
            | Reply::Shared(_)
            | Reply::Mail
            | Reply::Resume => {}
        }
        if self.finish_if_complete() {
            ctx.stop();
        }
    }
}
