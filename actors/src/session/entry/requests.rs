//! Splits the bytes of a client into requests, and decides what to do with each.
//!
//! The requests of one read are sent to the router in one batch. A batch is for one database and
//! protocol version and refers to one buffer, so SELECT, HELLO and inline requests end it.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use command::{
    Access, Args, Command, CommandId, CommandTable, Dialect, LocalCommand, Merge, Plan, Planned,
    PubSubCommand, TransactionCommand,
};
use resp::ProtocolError;
use resp::request::{Framed, RequestFramer, Span};
use slog::info;
use smallvec::SmallVec;

use super::holding::pause_before;
use super::permissions;
use super::planning::{may_change, note_unready, plan_again};
use super::{evalsha, forwarding, named_backend, queueing};
use crate::message::client_error::{CloseReason, text};
use crate::message::reply::{Reply, Ticket};
use crate::message::route_batch::{RouteBatch, RouteRequest};
use crate::session::client_state::ClientState;
use crate::session::commands;
use crate::session::commands::{Call, DeferredReply, Effects, OnDisconnect};
use crate::session::dialect_rules::{DialectRules, Unauthenticated};
use crate::session::pushes::refusal_for_subscriber;
use crate::session::replica_reads::needs_primary;
use crate::session::reply_writer::ReplyWriter;
use crate::session::window::{LocalReply, Tag};
use crate::session::{Phase, SessionActor, authentication, hot_keys, key_order, tracking};
use crate::stats::reject_reason::RejectReason;
use crate::stats::slow_log::{Stamps, wrapped};

/// The buffer for the positions of arguments is released if it has room for more than this.
const SPANS_KEPT_MAX: usize = 4096;

/// Whether messages about changed keys wait for the reply to EXEC. Many are about changes of the transaction
/// itself.
fn is_tracked_exec(local: LocalCommand, client: &ClientState) -> bool {
    matches!(local, LocalCommand::Transaction(TransactionCommand::Exec))
        && client.record.tracking.get().is_some()
}

#[inline]
fn is_exec(plan: &Plan) -> bool {
    matches!(plan, Plan::Local(LocalCommand::Transaction(TransactionCommand::Exec)))
}

/// Requests for the router, all within `data`.
pub(in crate::session) struct Batch {
    pub(in crate::session) data: Bytes,
    pub(in crate::session) requests: SmallVec<[RouteRequest; 1]>,
}

impl Batch {
    pub(in crate::session) fn new(data: &Bytes) -> Self {
        Self { data: data.clone(), requests: SmallVec::new() }
    }
}

impl SessionActor {
    /// Processes the requests in `data`, which begins at the start of a request. Stops when the
    /// window is full, and keeps the rest.
    pub(in crate::session) fn take_requests(&mut self, data: Bytes) {
        let mut batch = Batch { data, requests: SmallVec::new() };
        self.window.recorder().set_threshold(self.worker.slow_us.get());
        let position = forwarding::enter(self, &mut batch, 0);
        if position < batch.data.len() {
            take_other_requests(self, &mut batch, position);
        }
        send(self, batch);
    }

    /// Replies with a protocol error and closes the connection, because the start of the next
    /// request is unknown.
    fn refuse_framing(&mut self, error: &ProtocolError) {
        self.worker.counters.count_rejected(RejectReason::Protocol, None);
        let text = authentication::protocol_error_text(error, self.client.is_authenticated());
        let ticket = self.window.enter(0, false, Tag::default());
        self.reply(ticket, |reply| reply.error(&text));
        self.phase = Phase::Draining;
    }

    fn refuse_unauthenticated(&mut self, ticket: Ticket, planned: &Planned<'_>) {
        let command = planned.command.map(Command::id);
        self.worker.counters.count_rejected(RejectReason::NoPassword, command);
        self.reply(ticket, |reply| match is_exec(&planned.plan) {
            true => reply.error(&[text::EXEC_REFUSED, text::NO_AUTH].concat()),
            false => reply.error(text::NO_AUTH),
        });
        let rules = DialectRules::of(self.worker.commands.dialect());
        if rules.unauthenticated == Unauthenticated::Closed {
            self.drain(CloseReason::AfterReply);
        }
    }

    /// Enters one request into the window, and answers it or adds it to the batch. `data` is the data
    /// of the batch, `frame` the position of the request in it, and `sent` that of the request for the
    /// server, usually the same. Returns false if the request must wait for the replies to all earlier ones.
    pub(in crate::session) fn enter(
        &mut self,
        commands: &Arc<CommandTable>,
        data: &[u8],
        (frame, sent): (Range<usize>, Range<usize>),
        spans: &[Span],
        batch: &mut Batch,
    ) -> bool {
        let args = Args::new(data.get(frame.clone()).unwrap_or_default(), spans);
        let dialect = commands.dialect();
        let mut planned = named_backend::plan(commands.plan(&args), &args, dialect);
        let mut unready = None;
        if may_change(&planned.plan) {
            match plan_again(self, commands, planned, &args) {
                Some(changed) => (planned, unready) = changed,
                None => return false,
            }
        }
        if self.worker.pause.is_active() && pause_before(self, &planned, &args) {
            return false;
        }
        let is_queued = self.client.transaction.queues(&planned);
        if !is_queued && must_wait(self, commands, &planned, &args) {
            self.waits_for_replies = true;
            return false;
        }
        if permissions::must_wait(self, &planned, &args) {
            return false;
        }
        if let Some(reason) = unready {
            note_unready(self, &planned, reason, &args);
        }
        report(self, &planned, &args);
        if planned.command.is_none() && authentication::is_http(&args) {
            refuse_http(self);
            return true;
        }
        self.begin_entering();
        self.client.begin_request();
        let tag = Tag::new(&planned, args.len(), wrapped(self.worker.clock.now_us()));
        let is_muted = self.client.is_muted()
            && !matches!(planned.plan, Plan::Local(local) if is_confirmation(local));
        let ticket = self.window.enter(as_u32(frame.len()), is_muted, tag);
        if self.refuse_in_state(&planned, ticket, dialect) {
            return true;
        }
        if is_queued {
            let frame = data.get(sent).unwrap_or_default();
            queueing::queue(self, commands, ticket, &planned, &args, frame);
            return true;
        }
        if self.client.refused.is_open()
            && let is_pipelined = (self.window.len() > 1 || !self.out.is_empty())
            && let now_ms = self.worker.clock.now_ms()
            && let Some(reply) = self.client.refused.intercept(&planned, is_pipelined, now_ms)
        {
            queueing::reply_in_transaction(self, ticket, tag.command, reply);
            return true;
        }
        let is_marked = self.client.is_marked;
        self.execute(data, (frame, sent), &args, (planned, ticket, tag), batch);
        if is_marked {
            tracking::finish_marked(self, tag.command, batch);
        }
        true
    }

    /// Called before requests enter the window.
    pub(in crate::session) fn begin_entering(&mut self) {
        if self.window.is_empty() {
            self.client.record.progress_ms.set(self.worker.clock.now_ms());
            self.reply_sizes.renew_class();
        }
        self.waits_for_replies = false;
    }

    /// Refuses a request that the client may not send before it has authenticated, as its user, or while it has
    /// subscriptions. Returns whether it has been refused.
    fn refuse_in_state(&mut self, planned: &Planned<'_>, ticket: Ticket, dialect: Dialect) -> bool {
        if !self.client.is_authenticated()
            && authentication::is_required(planned, DialectRules::of(dialect))
        {
            self.refuse_unauthenticated(ticket, planned);
            return true;
        }
        if self.client.is_denied() {
            permissions::refuse(self, planned, ticket);
            return true;
        }
        if self.client.record.topics.get().is_any()
            && let protocol = self.client.record.protocol.get()
            && let Some(error) = refusal_for_subscriber(planned, protocol)
        {
            let command = planned.command.map(Command::id);
            self.worker.counters.count_rejected(RejectReason::Subscriber, command);
            self.reply(ticket, |reply| reply.error(&error));
            return true;
        }
        false
    }

    /// Answers a request that has entered the window, or adds it to the batch.
    fn execute(
        &mut self,
        data: &[u8],
        (frame, sent): (Range<usize>, Range<usize>),
        args: &Args<'_>,
        (planned, ticket, tag): (Planned<'_>, Ticket, Tag),
        batch: &mut Batch,
    ) {
        let (start, len) = (as_u32(sent.start), as_u32(sent.len()));
        match (planned.command, &planned.plan) {
            // A refused request may contain anything, such as a password in the wrong place.
            (None, _) | (_, Plan::Reject(_)) => {}
            (Some(it), plan) if is_exec(plan) => queueing::record_exec(self, data, frame, args, it),
            (Some(command), _) => self.window.record(data, frame, args, command),
        }
        let is_sent = !matches!(planned.plan, Plan::Local(_) | Plan::Reject(_));
        if is_sent && self.worker.sampler.borrow_mut().is_due() {
            hot_keys::count(self, planned.command, args, ticket, len);
        }
        let reply = self.reply_sizes.expected(tag.may_be_large);
        let needs_primary = needs_primary(self, &planned, args);
        let is_script = planned.command.is_some_and(Command::runs_script);
        let request = |slot, access, fan_out| RouteRequest {
            ticket,
            start,
            len,
            slot,
            access: if needs_primary && access == Access::Read { Access::Write } else { access },
            is_script,
            reply,
            fan_out,
        };
        match planned.plan {
            Plan::Forward { slot, access } => batch.requests.push(request(slot, access, None)),
            Plan::FanOut(keys) => {
                let slot = keys.slots().next().unwrap_or_default();
                let access = planned.command.map_or(Access::Write, Command::access);
                batch.requests.push(request(slot, access, Some(Box::new(keys))));
            }
            Plan::Publish { slot, kind } => {
                let channel = args.get(1).unwrap_or_default();
                let receivers = self.worker.shared.subscriptions.receivers(kind, channel);
                let receivers = i64::try_from(receivers).unwrap_or(i64::MAX);
                self.window.plan_merge(ticket, Merge::with_number(receivers));
                batch.requests.push(request(slot, Access::Publish, None));
            }
            Plan::EvalSha { slot, keys } => {
                let evalsha = request(slot, Access::Write, keys);
                evalsha::prepare(self, batch, &evalsha, args, tag);
                batch.requests.push(evalsha);
            }
            Plan::Local(local) => {
                hot_keys::count_local(self, (local, planned.command), args, ticket, len);
                // The command may change the mode: earlier requests use the current one.
                self.route(batch);
                self.run(local, planned.command.map(Command::id), ticket, args);
            }
            Plan::NamedBackend => {
                // ORDER: earlier requests are sent first.
                self.route(batch);
                named_backend::ask_backend(self, ticket, args);
            }
            Plan::Reject(ref rejection) => {
                self.client.refused.note_refused(&planned, self.worker.clock.now_ms());
                self.worker.counters.count_rejected(rejection.into(), tag.command);
                let dialect = self.worker.commands.dialect();
                self.reply(ticket, |reply| rejection.encode_in(dialect, args, reply.buffer()));
            }
        }
    }

    /// Sends the requests of a batch to the router.
    pub(in crate::session) fn route(&mut self, batch: &mut Batch) {
        let requests = std::mem::take(&mut batch.requests);
        send(self, Batch { data: batch.data.clone(), requests });
    }

    /// Runs a command that the proxy answers itself, and applies its effects to the connection.
    fn run(
        &mut self,
        local: LocalCommand,
        command: Option<CommandId>,
        ticket: Ticket,
        args: &Args<'_>,
    ) {
        let Some(command) = command.and_then(|id| self.worker.commands.get(id)) else {
            debug_assert!(false, "a local command is in the command table");
            return;
        };
        // For CLIENT INFO and CLIENT LIST, which include their own request.
        self.client.record.request_bytes.set(self.window.request_bytes());
        let was_authenticated = self.client.is_authenticated();
        let mode = self.client.mode();
        let mut effects = Effects::default();
        let format = self.client.reply_format(&self.worker);
        self.window.stamp(Stamps::unsent(self.worker.clock.now_us()));
        self.window.settle_command(ticket, &mut self.out, |buffer| {
            let mut call = Call {
                args,
                command,
                client: &mut self.client,
                worker: &self.worker,
                links: &self.links,
                format,
                effects: &mut effects,
            };
            commands::run(local, &mut call, &mut ReplyWriter::new(buffer, format));
            match effects.deferred {
                Some(_) => LocalReply::Deferred,
                None if self.client.is_muted() && !is_confirmation(local) => LocalReply::Muted,
                None => LocalReply::Written,
            }
        });
        if self.client.is_authenticated() != was_authenticated {
            let is_authenticated = self.client.is_authenticated();
            let limits = authentication::request_limits(&self.worker.settings, is_authenticated);
            self.framer = RequestFramer::new(limits);
        }
        // ORDER: each mode has its own backend connections, and MOVE and COPY write to another
        // database than the one of their connection. So requests for another database or protocol
        // version wait for the replies to all earlier requests.
        self.waits_for_replies =
            effects.is_barrier || !self.client.mode().is_same_conn(mode) || local.runs_alone();
        if let Some(reason) = effects.close {
            self.drain(reason);
        }
        if let Some(reply) = effects.deferred {
            self.client.record.runs_alone.set(local.runs_alone());
            self.pushes.hold(is_tracked_exec(local, &self.client));
            self.reply_later(ticket, reply, effects.on_disconnect, effects.untracked_keys);
        }
    }

    pub(in crate::session) fn reply_later(
        &mut self,
        ticket: Ticket,
        reply: DeferredReply,
        on_disconnect: OnDisconnect,
        untracked_keys: Vec<Box<[u8]>>,
    ) {
        let me = self.client.replies.reply_to().clone();
        let tracking = self.client.record.tracking.get();
        let client = tracking.and_then(|id| self.worker.tracking.get(id));
        let running = actix_rt::spawn(async move {
            me.send(Reply::Local(ticket, reply.await));
            if let Some(client) = client {
                client.invalidate_keys(&untracked_keys);
            }
        });
        if on_disconnect == OnDisconnect::Cancel {
            self.cancellable = Some(running.abort_handle());
        }
    }

    /// Settles a request with a reply of the proxy.
    pub(in crate::session) fn reply(
        &mut self,
        ticket: Ticket,
        write: impl FnOnce(&mut ReplyWriter<'_>),
    ) {
        let format = self.client.reply_format(&self.worker);
        self.window.stamp(Stamps::unsent(self.worker.clock.now_us()));
        self.window.settle_local(ticket, &mut self.out, |buffer| {
            write(&mut ReplyWriter::new(buffer, format));
        });
    }

    /// Processes no further requests, and closes the connection after the replies to earlier ones.
    pub(in crate::session) fn drain(&mut self, reason: CloseReason) {
        self.close_reason = reason;
        self.phase = Phase::Draining;
    }
}

/// Whether a request must wait for the replies to all earlier ones.
#[inline]
fn must_wait(
    session: &mut SessionActor,
    commands: &CommandTable,
    planned: &Planned<'_>,
    args: &Args<'_>,
) -> bool {
    match planned.plan {
        Plan::Local(local) => local.runs_alone() && !session.window.is_empty(),
        _ => session.worker.is_cluster && key_order::must_wait(session, commands, planned, args),
    }
}

/// Processes the requests from `position` on. The first one needs more than being forwarded.
#[inline(never)]
fn take_other_requests(session: &mut SessionActor, batch: &mut Batch, mut position: usize) {
    session.out.acquire(&mut session.worker.out_pool.borrow_mut());
    let (data, commands) = (batch.data.clone(), Arc::clone(&session.worker.commands));
    while let Some(rest) = data.get(position..).filter(|rest| !rest.is_empty()) {
        if !session.may_enter() {
            break;
        }
        let mut spans = session.worker.spans.take();
        let entered = match session.framer.next(rest, &mut spans) {
            Ok(Framed::Request { len }) => {
                if forwarding::is_possible(session) {
                    session.worker.forwarded.add(&commands, rest, &spans);
                }
                if position == 0 && len < rest.len() {
                    batch.requests = forwarding::reserve(session, len, rest.len());
                }
                let frame = position..position + len;
                session.enter_stored(&commands, &data, frame, &spans, batch).then_some(len)
            }
            Ok(Framed::Inline { len, encoded }) => {
                session.route(batch);
                let encoded = Bytes::from(encoded);
                let (mut own, frame) = (Batch::new(&encoded), 0..encoded.len());
                let is_entered = session.enter_stored(&commands, &encoded, frame, &spans, &mut own);
                send(session, own);
                is_entered.then_some(len)
            }
            Ok(Framed::Skip { len }) => Some(len),
            Ok(Framed::Incomplete { missing }) => {
                session.input = session.large.keep(rest, missing);
                session.input_missing = missing;
                Some(rest.len())
            }
            Err(error) => {
                session.refuse_framing(&error);
                Some(rest.len())
            }
        };
        if spans.capacity() <= SPANS_KEPT_MAX {
            session.worker.spans.replace(spans);
        }
        let Some(len) = entered else { break };
        position = forwarding::enter(session, batch, position + len);
    }
    if position < data.len() {
        session.stalled = data.slice(position..);
    }
}

/// Sends a batch to the router, unless it has no requests.
#[inline(always)]
fn send(session: &mut SessionActor, Batch { data, requests }: Batch) {
    session.window.recorder().copy_pending(&data);
    if !requests.is_empty() {
        let (reply_to, mode) = (session.client.replies.reply_to().clone(), session.client.mode());
        session.worker.batches.send(RouteBatch { reply_to, mode, data, requests });
    }
}

/// Closes the connection without a reply, as Redis does: a web page can make the browser of its visitor send
/// HTTP requests to the proxy, and nothing in them may be executed.
fn refuse_http(session: &mut SessionActor) {
    session.worker.counters.count_rejected(RejectReason::Http, None);
    info!(session.worker.log, "client closed: it sent an HTTP request";
        "session" => session.client.record.id, "peer" => %session.client.record.peer);
    session.drain(CloseReason::Http);
}

/// Whether a client receives the reply although it has disabled replies: Redis sends the confirmations of
/// subscriptions like messages.
fn is_confirmation(local: LocalCommand) -> bool {
    use PubSubCommand::{Subscribe, Unsubscribe};
    matches!(local, LocalCommand::PubSub(Subscribe(_) | Unsubscribe(_)))
}

/// A position or a length, which the limits of the framer keep within u32.
pub(in crate::session) fn as_u32(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Counts a request, and shows it to the clients that use MONITOR.
#[inline]
fn report(session: &SessionActor, planned: &Planned<'_>, args: &Args<'_>) {
    let (worker, client) = (&session.worker, &session.client);
    worker.counters.count_calls(planned.command, 1);
    if worker.shared.monitors.is_any()
        && client.is_allowed()
        && !matches!(planned.plan, Plan::Reject(_))
    {
        worker.shared.monitors.report(&client.record, planned.command, args);
    }
    if let Some(command) = planned.command {
        client.record.last_command.set(Some(command.id()));
    }
}
