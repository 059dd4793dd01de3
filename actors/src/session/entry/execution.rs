//! The stages that count a request, give it its place in the window, and answer or route it.

use std::mem::replace;

use command::{
    Access, Args, Command, CommandId, LocalCommand, Merge, Plan, PubSubCommand, Rejection,
    TransactionCommand,
};
use resp::request::RequestFramer;

use super::planning::note_unready;
use super::requests::as_u32;
use super::{Outcome, Request, Stage, evalsha, key_uses, named_backend, queueing, units};
use crate::audit::replies::with_result;
use crate::client::window::{LocalReply, Tag};
use crate::message::client_error::text;
use crate::message::reply::Ticket;
use crate::message::route_batch::RouteRequest;
use crate::session::client_state::ClientState;
use crate::session::commands::{self, Call, Effects};
use crate::session::replica_reads::needs_primary;
use crate::session::reply_writer::ReplyWriter;
use crate::session::{SessionActor, authentication, hot_keys, pipeline, tracking};
use crate::stats::slow_log::{Stamps, wrapped};

pub(super) const EXEC: LocalCommand = LocalCommand::Transaction(TransactionCommand::Exec);

/// Counts a request, and shows it to the clients that use MONITOR.
pub(super) struct Statistics;

impl Stage for Statistics {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.worker.shared.monitors.is_any()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        let Request { planned, args, .. } = &*request;
        if let Some(reason) = request.unready {
            note_unready(session, planned, reason, args);
        }
        let worker = &session.worker;
        let client = &session.client;
        worker.counters.count_calls(planned.command, 1);
        if worker.shared.monitors.is_any()
            && client.is_allowed()
            && !matches!(planned.plan, Plan::Reject(_))
        {
            let sender = (client.record.database.get(), client.record.peer);
            worker.shared.monitors.report(sender, planned.command, args);
        }
        client.record.note_command(planned.command, &worker.shared.primary_losses);
        Outcome::Continue
    }
}

/// Gives a request its place in the window. If CLIENT REPLY has turned its reply off, it is marked
/// as muted.
pub(super) struct WindowEntry;

impl Stage for WindowEntry {
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.client.is_muted()
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        session.begin_entering();
        session.client.begin_request();
        let now = wrapped(session.worker.clock.now_us());
        request.tag = Tag::new(&request.planned, request.args.len(), now);
        let is_muted = session.client.is_muted();
        let mut bytes = as_u32(request.frame.len());
        if let Some(unit) = &request.unit {
            bytes += unit.queued_bytes;
            request.tag.may_be_large = unit.may_be_large;
        }
        request.ticket = session.window.enter(bytes, is_muted, request.tag);
        Outcome::Continue
    }
}

/// Counts the writes of the current pipeline.
pub(super) struct PipelineWrites;

impl Stage for PipelineWrites {
    /// The fast path counts the writes itself.
    #[inline]
    fn may_skip(_: &SessionActor) -> bool {
        true
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        let planned = &request.planned;
        if !matches!(planned.plan, Plan::Reject(_)) && pipeline::may_write(planned.command) {
            session.pipeline.add_writes(1);
            if planned.command.is_some_and(|command| command.name() == "exec") {
                session.pipeline.note_transaction();
            }
        }
        Outcome::Continue
    }
}

/// Answers a request, or adds it to the batch.
pub(super) struct Execution;

impl Stage for Execution {
    /// A request after CLIENT CACHING is sent in a batch of its own, because the mark applies to a
    /// whole batch. The fast path cannot do that.
    #[inline]
    fn may_skip(session: &SessionActor) -> bool {
        !session.client.is_marked
    }

    #[inline]
    fn run(session: &mut SessionActor, request: &mut Request<'_>) -> Outcome {
        let is_marked = session.client.is_marked;
        record(session, request);
        match request.unit.take() {
            Some(unit) => units::send(session, request, unit),
            None => execute(session, request),
        }
        if is_marked {
            tracking::finish_marked(session, request.tag.command, request.batch);
        }
        Outcome::Answered
    }
}

/// Shows a request to the slow log and to the sampler of hot keys.
#[inline]
fn record(session: &mut SessionActor, request: &Request<'_>) {
    let Request { data, ticket, ref frame, ref args, ref planned, .. } = *request;
    match (planned.command, &planned.plan) {
        // A refused request may contain anything, such as a password in the wrong place.
        (None, _) | (_, Plan::Reject(_)) => {}
        (Some(exec), plan) if is_exec(plan) => {
            queueing::record_exec(session, data, frame.clone(), args, exec);
        }
        (Some(command), _) => session.window.record(data, frame.clone(), args, command),
    }
    let is_sent = !matches!(planned.plan, Plan::Local(_) | Plan::Reject(_));
    if is_sent && session.worker.stats.sampler.borrow_mut().is_due() {
        hot_keys::count(session, planned.command, args, ticket, as_u32(request.sent.len()));
    }
}

#[inline]
fn execute(session: &mut SessionActor, request: &mut Request<'_>) {
    let Request { ticket, tag, ref sent, ref args, ref mut planned, ref mut batch, .. } = *request;
    let start = as_u32(sent.start);
    let len = as_u32(sent.len());
    let reply = session.reply_sizes.expected(tag.may_be_large);
    let needs_primary = needs_primary(session, planned, args);
    let is_script = planned.command.is_some_and(Command::runs_script);
    let request = |slot, access, fan_out| RouteRequest {
        ticket,
        start,
        len,
        slot,
        access: if needs_primary && access == Access::Read { Access::Write } else { access },
        is_script,
        is_unit: false,
        more_replies: 0,
        reply,
        fan_out,
    };
    match planned.plan {
        Plan::Forward { slot, access } => batch.requests.push(request(slot, access, None)),
        Plan::FanOut(_) => {
            // Moves the keys out of the plan. `NamedBackend` is only a placeholder.
            let Plan::FanOut(keys) = replace(&mut planned.plan, Plan::NamedBackend) else { return };
            let slot = keys.slots().next().unwrap_or_default();
            let access = planned.command.map_or(Access::Write, Command::access);
            batch.requests.push(request(slot, access, Some(Box::new(keys))));
        }
        Plan::Publish { slot, kind } => {
            let channel = args.get(1).unwrap_or_default();
            // The server counts its own subscribers, which are connections of proxies. So its
            // number is replaced by the number of receivers among the clients of this proxy.
            let receivers = session.worker.shared.subscriptions.receivers(kind, channel);
            let receivers = i64::try_from(receivers).unwrap_or(i64::MAX);
            session.window.plan_merge(ticket, Merge::with_number(receivers));
            batch.requests.push(request(slot, Access::Publish, None));
        }
        Plan::EvalSha { slot, ref mut keys } => {
            let evalsha = request(slot, Access::Write, keys.take());
            evalsha::prepare(session, batch, &evalsha, args, tag);
            batch.requests.push(evalsha);
        }
        Plan::Local(local) => {
            hot_keys::count_local(session, (local, planned.command), args, ticket, len);
            // The command may change the mode of the connections, so earlier requests are sent first, in the
            // current mode.
            session.route(batch);
            run_local(session, local, planned.command.map(Command::id), ticket, args);
        }
        Plan::NamedBackend => {
            // ORDER: earlier requests are sent first.
            session.route(batch);
            named_backend::ask_backend(session, ticket, args);
        }
        Plan::Reject(ref rejection) => {
            session.client.refused.note_refused(planned, session.worker.clock.now_ms());
            session.worker.counters.count_rejected(rejection.into(), tag.command);
            if *rejection == Rejection::CrossSlot && session.worker.can_place_keys() {
                let lacks_text = key_uses::asks_for_text(&session.worker, planned.command, args);
                let error = if lacks_text { text::NO_SCRIPT } else { text::CROSS_SLOT };
                return session.reply(ticket, |reply| reply.error(error));
            }
            let dialect = session.worker.commands.dialect();
            session.reply(ticket, |reply| rejection.encode_in(dialect, args, reply.buffer()));
        }
    }
}

/// Runs a command that the proxy answers itself, and applies its effects to the connection.
pub(super) fn run_local(
    session: &mut SessionActor,
    local: LocalCommand,
    command: Option<CommandId>,
    ticket: Ticket,
    args: &Args<'_>,
) {
    let Some(command) = command.and_then(|id| session.worker.commands.get(id)) else {
        debug_assert!(false, "a local command is in the command table");
        return;
    };
    // For CLIENT INFO and CLIENT LIST, which include their own request.
    session.client.record.request_bytes.set(session.window.request_bytes());
    let was_authenticated = session.client.is_authenticated();
    let mode = session.client.mode();
    let mut effects = Effects::default();
    let format = session.client.reply_format(&session.worker);
    session.window.stamp(Stamps::unsent(session.worker.clock.now_us()));
    if is_confirmation(local) {
        session.window.unmute(ticket);
    }
    session.window.settle_command(ticket, &mut session.out, |buffer| {
        let mut call = Call {
            args,
            command,
            client: &mut session.client,
            worker: &session.worker,
            links: &session.links,
            format,
            effects: &mut effects,
        };
        let start = buffer.len();
        commands::run(local, &mut call, &mut ReplyWriter::new(buffer, format));
        if let (Some(entry), Some(log)) =
            (session.stages.audited.take(), &session.worker.settings.audit)
        {
            let written = buffer.get(start..).unwrap_or_default();
            effects.deferred = with_result(log, *entry, written, effects.deferred.take());
        }
        match effects.deferred {
            Some(_) => LocalReply::Deferred,
            None if session.client.is_muted() && !is_confirmation(local) => LocalReply::Muted,
            None => LocalReply::Written,
        }
    });
    if session.client.is_authenticated() != was_authenticated {
        let is_authenticated = session.client.is_authenticated();
        let limits = authentication::request_limits(&session.worker.settings, is_authenticated);
        session.input.framer = RequestFramer::new(limits);
    }
    // ORDER: each mode has its own backend connections, and MOVE and COPY write to another
    // database than the one of their connection. So requests for another database or protocol
    // version wait for the replies to all earlier requests.
    session.stages.waits_for_replies =
        effects.is_barrier || !session.client.mode().is_same_conn(mode) || local.runs_alone();
    if let Some(reason) = effects.close {
        session.drain(reason);
    }
    if let Some(reply) = effects.deferred {
        session.client.record.runs_alone.set(local.runs_alone());
        session.pushes.hold(is_tracked_exec(local, &session.client));
        session.reply_later(ticket, reply, effects.on_disconnect, effects.untracked_keys);
    }
}

/// Whether messages about changed keys wait for the reply to EXEC. Many of these messages are about changes
/// of the transaction itself.
fn is_tracked_exec(local: LocalCommand, client: &ClientState) -> bool {
    local == EXEC && client.record.tracking.get().is_some()
}

#[inline]
pub(super) fn is_exec(plan: &Plan) -> bool {
    matches!(plan, Plan::Local(EXEC))
}

/// Whether a client receives the reply although it has disabled replies: Redis sends the confirmations of
/// subscriptions like messages. A refusal is an ordinary reply.
fn is_confirmation(local: LocalCommand) -> bool {
    use PubSubCommand::{Subscribe, Unsubscribe};
    matches!(local, LocalCommand::PubSub(Subscribe(_) | Unsubscribe(_)))
}
