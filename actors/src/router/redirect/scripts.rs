//! Decides whether a script was refused, or has returned an error that looks like a redirection.
//!
//! The bytes can be the same. But a node that refuses a script also refuses EXISTS with its keys. If it accepts that, the script
//! is not sent again: the node has run it, unless it has begun to serve the keys in between. That is only likely after ASK, when a
//! migration is cancelled.
//!
//! A script that is sent again often meets a node that is just getting the slot or its keys. So the connection sends EXISTS before
//! it, too, and it has only run if the node accepts both.
//!
//! Bounds: two EXISTS per attempt of a script.

use std::cell::OnceCell;
use std::rc::Rc;

use actix::prelude::*;

use super::queues::Refused;
use super::send_next;
use crate::backend_conn::{ScriptError, exists_request};
use crate::client_error::RequestFailure;
use crate::reply::{Piece, Reply, ReplyBatch, ReplySpan, ReplyTo};
use crate::router::RouterActor;
use crate::servers::Servers;
use crate::slow_log::Stamps;
use crate::worker::Worker;

/// Starts the check. The caller adds it to the checks of the client's queue.
pub(super) fn check(
    router: &RouterActor,
    session: usize,
    refused: &mut Refused,
    ScriptError { node, reply }: ScriptError,
    ctx: &mut Context<RouterActor>,
) {
    let worker = &router.worker;
    let exists = exists_request(worker, &refused.frame);
    let is_repeated = refused.request.redirections > 0;
    let servers = Servers::new(worker, &ctx.address(), refused.mode);
    let own_reply = Rc::new(OnceCell::new());
    refused.own_reply = Some(Rc::clone(&own_reply));
    let checked = async move {
        let has_run = match exists {
            Some(exists) if is_repeated => {
                servers.ask_importing(&node, &exists).await.starts_with(b"+OK\r\n:")
            }
            Some(exists) => servers.ask(&node, &exists.into()).await.starts_with(b":"),
            // Requests without keys are never refused.
            None => true,
        };
        if has_run {
            own_reply.get_or_init(|| reply);
        }
    };
    ctx.spawn(checked.into_actor(router).map(move |(), router, _| {
        if let Some(queue) = router.redirected.queues.get_mut(&session) {
            queue.checks = queue.checks.saturating_sub(1);
        }
        send_next(router, session);
    }));
}

/// Sends the error to the client if the script has returned it. Returns whether it has.
pub(super) fn pass_on(worker: &Worker, refused: &Refused, reply_to: &ReplyTo) -> bool {
    let Some(data) = refused.own_reply.as_ref().and_then(|reply| reply.get()).cloned() else {
        return false;
    };
    let (ticket, part) = (refused.request.ticket, refused.request.part);
    let stamps = Stamps::unsent(worker.clock.now_us());
    if data.starts_with(b"-ASK ") && refused.request.redirections == 0 {
        reply_to.fail(vec![(ticket, part, RequestFailure::ScriptAsked)], stamps);
        return true;
    }
    let len = u32::try_from(data.len()).unwrap_or(u32::MAX);
    let replies = smallvec::smallvec![ReplySpan { ticket, part, piece: Piece::Whole, len }];
    reply_to.send(Reply::Batch(ReplyBatch { data, replies, stamps }));
    true
}
