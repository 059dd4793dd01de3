//! Decides whether a script was refused, or has returned an error that looks like a redirection.
//!
//! The bytes can be the same. But a node that refuses a script also refuses EXISTS with its keys. If it accepts that, the script
//! is not sent again: the node has run it, unless it has begun to serve the keys in between. That is only likely after ASK, when a
//! migration is cancelled.
//!
//! Bounds: one EXISTS per refused script.

use std::cell::OnceCell;
use std::rc::Rc;

use actix::prelude::*;
use bytes::Bytes;

use super::queues::Refused;
use super::send_next;
use crate::backend_conn::ScriptError;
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
    let exists = worker.with_args(&refused.frame, |args| {
        let mut words = worker.commands.request_keys(args);
        words.insert(0, b"EXISTS");
        let mut request = Vec::new();
        resp::encode::request(&mut request, &words);
        (words.len() > 1).then(|| Bytes::from(request))
    });
    let servers = Servers::new(worker, &ctx.address(), refused.mode);
    let own_reply = Rc::new(OnceCell::new());
    refused.own_reply = Some(Rc::clone(&own_reply));
    let checked = async move {
        let has_run = match exists.flatten() {
            Some(exists) => {
                servers.ask_all(&[node], &exists).await.iter().any(|it| it.starts_with(b":"))
            }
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
    if data.starts_with(b"-ASK ") {
        reply_to.fail(vec![(ticket, part, RequestFailure::ScriptAsked)], stamps);
        return true;
    }
    let len = u32::try_from(data.len()).unwrap_or(u32::MAX);
    let replies = smallvec::smallvec![ReplySpan { ticket, part, piece: Piece::Whole, len }];
    reply_to.send(Reply::Batch(ReplyBatch { data, replies, stamps }));
    true
}
