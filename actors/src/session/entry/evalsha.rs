//! EVALSHA for scripts that the server may not have, although a client has loaded them.
//!
//! ```text
//! the server may not have the script       SCRIPT LOAD ─► EVALSHA ─► the client gets the second reply
//! it should have it, but does not          EVALSHA ─► NOSCRIPT ─► SCRIPT LOAD ─► EVALSHA
//! ```
//!
//! EVALSHA is only repeated if the client has sent no request after it: a later request would otherwise
//! be executed first. See [`crate::scripts`] for what the proxy knows about the servers.
//!
//! Bounds: a session keeps at most one EVALSHA, until the next replies arrive.

use command::{Access, Args, Plan};

use super::batch::Batch;
use super::requests::as_u32;
use super::state::Sent;
use super::{Outcome, Request, Stage};
use crate::client::window::Tag;
use crate::message::reply::{Piece, ReplyBatch};
use crate::message::route_batch::RouteRequest;
use crate::scripts::{Known, load_request};
use crate::servers::Servers;
use crate::session::SessionActor;
use crate::session::commands::OnDisconnect;

/// Keeps the script of EVAL. Libraries send a script once, and then use EVALSHA for the keys of all servers.
pub(super) struct ScriptKeeping;

impl Stage for ScriptKeeping {
    /// The fast path only takes commands whose key has a fixed position, so it never sees a script.
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        if let Some(command) = request.planned.command
            && command.runs_script()
            && matches!(command.name(), "eval" | "eval_ro")
            && !matches!(request.planned.plan, Plan::Reject(_))
            && let Some(script) = request.args.get(1)
        {
            session.worker.servers.scripts.note_evaluated(&session.worker.shared.scripts, script);
        }
        Outcome::Continue
    }
}

/// Sends SCRIPT LOAD before an EVALSHA that is about to be added to the batch, if the server may not have the
/// script. The client does not receive the reply to SCRIPT LOAD.
pub(in crate::session) fn prepare(
    session: &mut SessionActor,
    batch: &mut Batch,
    evalsha: &RouteRequest,
    args: &Args<'_>,
    tag: Tag,
) {
    let digest = args.get(1).unwrap_or_default();
    let worker = &session.worker;
    let slot = evalsha.slot;
    let owner = worker.servers.slot_owners.of(slot);
    let conn_index = session.client.mode().conn_index(evalsha.reply.class());
    let script =
        match worker.servers.scripts.check(&worker.shared.scripts, owner, conn_index, digest) {
            Known::Nothing => return,
            Known::Loaded(digest) => {
                let start = evalsha.start as usize;
                let frame = batch.data.slice(start..start + evalsha.len as usize);
                let sent = Sent { ticket: evalsha.ticket, slot, frame, digest };
                session.stages.sent_script = Some(Box::new(sent));
                return;
            }
            Known::Missing(script) => script,
        };
    // ORDER: earlier requests are sent first.
    session.route(batch);
    let load = load_request(&script);
    let len = as_u32(load.len());
    let tag = Tag { command: None, may_be_large: false, ..tag };
    let mut alone = Batch::new(&load);
    alone.requests.push(RouteRequest {
        ticket: session.window.enter(len, true, tag),
        start: 0,
        len,
        slot,
        access: Access::Write,
        is_script: false,
        is_unit: false,
        more_replies: 0,
        reply: session.reply_sizes.expected(false),
        fan_out: None,
    });
    session.route(&mut alone);
}

/// Repeats the last EVALSHA if the replies in `batch` say that its script is missing. Returns false if the
/// session must pass the replies on.
#[cold]
pub(in crate::session) fn repeat(session: &mut SessionActor, batch: &ReplyBatch) -> bool {
    let (Some(sent), [reply]) = (session.stages.sent_script.take(), &batch.replies[..]) else {
        return false;
    };
    let is_missing = reply.ticket == sent.ticket
        && reply.piece == Piece::Whole
        && batch.data.starts_with(b"-NOSCRIPT ");
    // With other requests in the window, the repeated EVALSHA could run out of order.
    if !is_missing || session.window.len() != 1 {
        return false;
    }
    let Sent { ticket, slot, frame, digest } = *sent;
    let Some(script) = session.worker.shared.scripts.get(digest) else { return false };
    let servers = Servers::new(&session.worker, &session.links.router, session.client.mode());
    // ORDER: later requests are executed after the repeated EVALSHA.
    session.stages.waits_for_replies = true;
    let repeated = Box::pin(async move {
        servers.forward(slot, Access::Write, load_request(&script)).await;
        // INVARIANT R-5: the placement rules may have changed meanwhile, so the slot is computed
        // again.
        let of_key = servers.worker().with_args(&frame, |args| {
            servers.worker().commands.request_keys(args).first().map(|key| servers.slot_of(key))
        });
        let slot = of_key.flatten().unwrap_or(slot);
        servers.forward_for_client(slot, frame).await.to_vec()
    });
    session.reply_later(ticket, repeated, OnDisconnect::Finish, Vec::new());
    true
}
