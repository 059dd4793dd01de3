//! Decides whether a script was refused, or has returned an error that looks like a redirection.
//!
//! This is only necessary for a script that was sent without a transaction (`backend_conn/scripts.rs`).
//!
//! The bytes of both replies can be the same. But a node that refuses a script also refuses EXISTS with its
//! keys. If the node accepts EXISTS, the script is not sent again: the node has run it, unless it has begun
//! to serve the keys in between. That is only likely after ASK, when a migration is cancelled.
//!
//! A script that is sent again often meets a node that is just getting the slot or its keys. So the
//! connection sends EXISTS before the script, too, and the script has only run if the node accepts both
//! EXISTS requests.
//!
//! Bounds: two EXISTS per attempt of a script.

use std::cell::OnceCell;
use std::rc::Rc;

use actix::prelude::*;
use bytes::Bytes;

use super::queues::{Refused, ScriptOutcome};
use super::{send_next, send_reply};
use crate::backend_conn::{ScriptError, exists_request};
use crate::message::client_error::RequestFailure;
use crate::message::reply::ReplyTo;
use crate::router::RouterActor;
use crate::servers::Servers;
use crate::stats::slow_log::Stamps;
use crate::worker::Worker;

/// Starts to check whether the node has refused a script or has run it. The caller adds this check to the
/// checks of the client's queue.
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
    let outcome = Rc::new(OnceCell::new());
    refused.script = Some(Rc::clone(&outcome));
    let checked = async move {
        let found = match exists {
            Some(exists) if is_repeated => {
                let replies = servers.ask_importing(&node, &exists).await;
                decide(reply, replies.strip_prefix(b"+OK\r\n").unwrap_or_default(), true)
            }
            Some(exists) => decide(reply, &servers.ask(&node, &exists.into()).await, false),
            // Requests without keys are never refused.
            None => Some(ScriptOutcome::Returned(reply)),
        };
        if let Some(found) = found {
            outcome.get_or_init(|| found);
        }
    };
    ctx.spawn(checked.into_actor(router).map(move |(), router, _| {
        if let Some(queue) = router.redirected.queues.get_mut(&session) {
            queue.checks = queue.checks.saturating_sub(1);
        }
        send_next(router, session);
    }));
}

/// Decides about the error of a script from the reply to EXISTS. `None`: the node has refused the script.
fn decide(error: Bytes, exists: &[u8], was_accepted_before: bool) -> Option<ScriptOutcome> {
    // An integer reply means that the node has accepted EXISTS, so it serves the keys now.
    if exists.starts_with(b":") {
        let may_be_cancelled = error.starts_with(b"-ASK ") && !was_accepted_before;
        return Some(if may_be_cancelled {
            ScriptOutcome::Unknown
        } else {
            ScriptOutcome::Returned(error)
        });
    }
    // Either the script has named the wrong node, or the slot has moved twice.
    let is_moved = |reply: &[u8]| reply.starts_with(b"-MOVED ");
    (is_moved(&error) && is_moved(exists) && error != exists).then_some(ScriptOutcome::Unknown)
}

/// Sends an error to the client if the script may have run, or would run too late. Returns whether it has done so.
pub(super) fn pass_on(worker: &Worker, refused: &Refused, reply_to: &ReplyTo) -> bool {
    let error = match &refused.transaction_error {
        Some(error) if refused.overtaken.is_set() => Some(error.clone()),
        _ => None,
    };
    let outcome = refused.script.as_ref().and_then(|outcome| outcome.get()).cloned();
    let Some(outcome) = outcome.or(error.map(ScriptOutcome::Returned)) else { return false };
    match outcome {
        ScriptOutcome::Returned(error) => send_reply(worker, reply_to, &refused.request, error),
        ScriptOutcome::Unknown => {
            let failed =
                (refused.request.ticket, refused.request.part, RequestFailure::ScriptAsked);
            reply_to.fail(vec![failed], Stamps::unsent(worker.clock.now_us()));
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_only_repeated_if_the_node_still_refuses_its_keys() {
        let [moved, ask] = [&b"-MOVED 1 a:1\r\n"[..], b"-ASK 1 a:1\r\n"].map(Bytes::from_static);
        let returned = |error: &Bytes| Some(ScriptOutcome::Returned(error.clone()));
        assert_eq!(decide(moved.clone(), b":0\r\n", false), returned(&moved));
        assert_eq!(decide(ask.clone(), b":0\r\n", true), returned(&ask));
        assert_eq!(decide(ask.clone(), b":0\r\n", false), Some(ScriptOutcome::Unknown));
        assert_eq!(decide(moved.clone(), b"-MOVED 1 b:1\r\n", false), Some(ScriptOutcome::Unknown));
        assert_eq!(decide(moved.clone(), &moved, false), None);
        assert_eq!(decide(ask, &moved, false), None);
        assert_eq!(decide(moved, b"-ERR backend is down\r\n", false), None);
    }
}
