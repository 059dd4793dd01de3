//! The connection of one client: reads requests and writes their replies in order.
//!
//! ```text
//! socket ─► pump: read ─► entry: frame, stages ──┬─ commands: run ───► window ─► out ─► socket
//!                                                ├─ error ───────────►   ▲
//!                                                └─ RouteBatch ─► router ... Reply
//! ```
//!
//! A session has three parts:
//!
//! * the connection: this actor with its socket, buffers and window (`pump`, `entry`, `replies`, `window`);
//! * [`ClientState`]: what the client has set, such as the database and the protocol version. It
//!   never reaches a backend connection, because clients share those;
//! * the commands that the proxy answers itself (`commands`): functions over the client's state and
//!   a writer that knows the protocol version (`reply_writer`).
//!
//! | message          | from                         | effect                                    |
//! |------------------|------------------------------|-------------------------------------------|
//! | `Reply`          | BackendConnActor, RouterActor, MigratorActor, the session | enters the window |
//! | `CloseSession`   | SupervisorActor              | closes the connection: see `closing`      |
//! | `DrainSession`   | SupervisorActor              | closes it after the requests in flight    |
//! | `HandOver`       | SupervisorActor              | passes the client on to another process   |
//! | `Suspend`        | SupervisorActor              | ends the session; the idle client stays connected |
//!
//! Supervision: the worker's supervisor starts a session for each socket, and is notified when the
//! session ends. Requests in flight are still executed then; their replies are dropped.
//!
//! Bounds: the session takes no requests (see `backlog`) when its window is full (`session_max_pipeline`,
//! `session_window_bytes_max`, `bulk`), or when unsent and expected replies exceed
//! `session_output_pause_bytes` (`reply_sizes`). It closes the client when its unsent replies exceed
//! `session_output_bytes_max`, or when it has the highest `MemoryRank` while all clients together exceed
//! `proxy_max_offheap_size`. The supervisor enforces the time limits (`record`).

pub(crate) mod address;
mod authentication;
mod backlog;
mod bulk;
mod client_state;
mod closing;
mod commands;
pub(crate) mod dialect_rules;
pub(crate) mod entry;
mod failures;
pub(crate) mod handover;
mod hot_keys;
mod interruption;
mod joined_replies;
mod key_order;
mod large_requests;
mod pipeline;
mod pump;
mod pushes;
mod refused_transaction;
pub(crate) mod replica_link;
mod replica_reads;
mod replies;
mod reply_sizes;
mod reply_writer;
mod suspension;
mod tracking;
mod transaction;

use std::pin::Pin;
use std::rc::Rc;
use std::task::Waker;

use actix::prelude::*;
use bytes::{Bytes, BytesMut};
use net::Socket;
use net::socket::InputWatch;
use resp::request::RequestFramer;
use slog::{debug, info};
use tokio::io::AsyncWrite as _;
use tokio::task::AbortHandle;

use crate::auth::logins::Logins;
use crate::client::record::ClientRecord;
use crate::client::window::ReplyWindow;
use crate::io::OutBuffer;
use crate::message::client_error::{CloseReason, text};
use crate::queries::Workers;
use crate::router::RouterActor;
use crate::subscribers::Subscribers;
use crate::supervisor::{SessionEnded, SupervisorActor};
use crate::worker::{BufferGauge, ClientSlot, Worker};
use client_state::ClientState;
use entry::state::StageState;
use joined_replies::JoinedReplies;
use large_requests::LargeRequests;
use pipeline::Pipeline;
use pushes::Pushes;
use reply_sizes::ReplySizes;

/// Closes a client at once, unless a blocking command may have taken an element for it.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CloseSession(pub CloseReason);

/// Accepts no further requests, and closes the client after the replies to those in flight.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DrainSession;

/// The actors to which the sessions of a worker send messages.
pub(crate) struct Links {
    pub(crate) router: Addr<RouterActor>,
    pub(crate) supervisor: Addr<SupervisorActor>,
    pub(crate) workers: Workers,
    pub(crate) subscribers: Rc<Subscribers>,
    pub(crate) logins: Rc<Logins>,
}

/// The stages of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// Reads requests.
    Open,
    /// Holds back a request, and reads no others: see `holding.rs` and `permissions.rs`.
    Holding,
    /// Has its own connection to a server: see `replica_link.rs`.
    Replicating,
    /// Reads no requests; continues in another process when all replies are written.
    Leaving,
    /// Reads no requests; ends when all replies are written.
    Draining,
    /// All replies are written and the sending side is closed; the session discards further input.
    Lingering,
}

/// What the client has sent, before it becomes requests.
struct Input {
    /// Tells whether the socket may have new input, so that reads without a result are avoided.
    watch: InputWatch,
    /// Whether the client has closed its side of the connection.
    is_half_closed: bool,
    framer: RequestFramer,
    /// The beginning of an incomplete request.
    partial: BytesMut,
    /// The least number of bytes that `partial` lacks.
    missing: usize,
    large: LargeRequests,
    /// Complete requests that wait for room in the window.
    stalled: Bytes,
    /// What follows `stalled` and `partial`.
    backlog: backlog::Backlog,
}

/// The actor of one client connection.
pub struct SessionActor {
    worker: Rc<Worker>,
    links: Rc<Links>,
    client: ClientState,
    /// Counts the client until the session is dropped.
    slot: ClientSlot,
    io: Socket,
    phase: Phase,
    input: Input,
    stages: StageState,
    window: ReplyWindow,
    pipeline: Pipeline,
    reply_sizes: ReplySizes,
    /// Set while the pipelines of the client are too deep for the shared connections.
    bulk: Option<Box<bulk::Bulk>>,
    out: OutBuffer,
    pushes: Pushes,
    close_reason: CloseReason,
    /// The command that is cancelled if the client disconnects.
    cancellable: Option<AbortHandle>,
    replica_link: Option<Box<replica_link::ReplicaLink>>,
    /// The requests whose cost is measured for the hot keys.
    measured: hot_keys::MeasuredRequests,
    /// Set when another process replaces this one.
    successor: Option<Box<handover::Successor>>,
    joined: JoinedReplies,
}

impl SessionActor {
    /// The session of a client that has just connected.
    pub(crate) fn new(
        worker: Rc<Worker>,
        links: Rc<Links>,
        record: Rc<ClientRecord>,
        slot: ClientSlot,
        io: Socket,
    ) -> Self {
        let client = ClientState::new(record, &worker.settings, worker.requires_login());
        Self::with_client(worker, links, client, slot, io)
    }

    /// Logs a new client in if its user needs no password. `certified` is the user that the certificate of
    /// the client names.
    pub(crate) fn greet(&mut self, certified: Option<&str>) {
        if !self.client.log_in_without_password(certified, &self.worker, &self.links.logins) {
            resp::encode::error(self.out.tail(), text::MAX_USER_CLIENTS);
            self.drain(CloseReason::AfterReply);
        } else if self.client.is_authenticated()
            && certified
                .and_then(|name| self.worker.settings.file_user(name))
                .is_some_and(|user| !user.passwords.is_enabled)
        {
            // The client would have the rights of the user `default`, which may be more than its disabled
            // user had.
            resp::encode::error(self.out.tail(), text::CERTIFIED_USER_DISABLED);
            self.drain(CloseReason::AfterReply);
        }
        let limits =
            authentication::request_limits(&self.worker.settings, self.client.is_authenticated());
        self.input.framer = RequestFramer::new(limits);
    }

    /// The next session of a client that was idle.
    pub(crate) fn resume(
        worker: Rc<Worker>,
        links: Rc<Links>,
        record: Rc<ClientRecord>,
        slot: ClientSlot,
        io: Socket,
    ) -> Self {
        Self::with_client(worker, links, ClientState::of(record, true), slot, io)
    }

    fn with_client(
        worker: Rc<Worker>,
        links: Rc<Links>,
        client: ClientState,
        slot: ClientSlot,
        io: Socket,
    ) -> Self {
        let settings = &worker.settings;
        let limits = authentication::request_limits(settings, client.is_authenticated());
        let window = ReplyWindow::new(bulk::shared_limits(settings));
        Self {
            input: Input {
                watch: InputWatch::default(),
                is_half_closed: false,
                framer: RequestFramer::new(limits),
                partial: BytesMut::new(),
                missing: 0,
                large: LargeRequests::default(),
                stalled: Bytes::new(),
                backlog: backlog::Backlog::default(),
            },
            stages: StageState::default(),
            phase: Phase::Open,
            window: window.expanding(worker.value_codec.clone()),
            pipeline: Pipeline::default(),
            reply_sizes: ReplySizes::default(),
            bulk: None,
            client,
            worker,
            links,
            slot,
            io,
            out: OutBuffer::default(),
            pushes: Pushes::default(),
            close_reason: CloseReason::ByClient,
            cancellable: None,
            replica_link: None,
            measured: hot_keys::MeasuredRequests::new(),
            successor: None,
            joined: JoinedReplies::default(),
        }
    }
}

impl Actor for SessionActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(pump::StartPump);
    }

    #[expect(clippy::disallowed_methods, reason = "BOUND: one per session")]
    fn stopped(&mut self, _ctx: &mut Self::Context) {
        let worker = &self.worker;
        let record = &self.client.record;
        let reason = self.close_reason;
        record.report_memory(0, worker);
        // The client stays connected, so it is neither counted nor reported as closed.
        if reason == CloseReason::Suspended {
            return;
        }
        if self.io.is_tls() {
            // Strict clients report an end without close_notify as an error.
            let _ = Pin::new(&mut self.io)
                .poll_shutdown(&mut std::task::Context::from_waker(Waker::noop()));
        }
        if let Some(command) = self.cancellable.take() {
            command.abort();
        }
        worker.stats.client_loads.note_departure(&**record);
        let connected_ms = worker.clock.now_ms().saturating_sub(record.connected_ms);
        worker.counters.connected_ms.record(connected_ms, 1);
        if let Some(setting) = reason.limit() {
            worker.counters.limit_closes_total.add(1);
            info!(worker.log, "client closed because of a limit"; "session" => record.id,
                "peer" => %record.peer, "reason" => reason.label(), "setting" => setting);
        } else {
            debug!(worker.log, "client closed"; "session" => record.id, "peer" => %record.peer,
                "reason" => reason.label());
        }
        tracking::end(worker, &self.links, record);
        if record.is_monitor.get() {
            worker.shared.monitors.remove(record.id);
        }
        if record.is_replica.get() {
            worker.shared.replicas.remove(record.id);
        }
        self.links.supervisor.do_send(SessionEnded { id: record.id });
    }
}

impl Handler<CloseSession> for SessionActor {
    type Result = ();

    fn handle(&mut self, order: CloseSession, ctx: &mut Self::Context) {
        if order.0 == CloseReason::Displaced {
            closing::give_place(self, ctx);
        } else if !closing::close_later(self, order.0) {
            self.close(order.0, ctx);
        }
    }
}

impl Handler<DrainSession> for SessionActor {
    type Result = ();

    fn handle(&mut self, _: DrainSession, ctx: &mut Self::Context) {
        let is_blocked = closing::interrupt(self, interruption::Cause::Close);
        // A cancellable command that is not a running blocking command takes nothing from a server, so
        // closing loses no element.
        let may_never_end = self.cancellable.is_some() && !is_blocked;
        if may_never_end || (self.window.is_empty() && self.out.is_empty()) {
            self.close(CloseReason::Shutdown, ctx);
        } else if matches!(self.phase, Phase::Open | Phase::Holding | Phase::Leaving) {
            self.close_reason = CloseReason::Shutdown;
            self.phase = Phase::Draining;
            self.input.stalled = Bytes::new();
        }
    }
}

impl SessionActor {
    fn close(&mut self, reason: CloseReason, ctx: &mut Context<Self>) {
        // actix also delivers the remaining messages to an actor that is stopping. Such a message
        // must not replace the first reason.
        if ctx.state().alive() {
            self.close_reason = reason;
            ctx.stop();
        }
    }

    /// The bytes of replies that the client has not received yet.
    fn output_bytes(&self) -> usize {
        self.out.len() + self.window.retained_bytes() + self.pushes.bytes()
    }

    /// Updates the record for the supervisor and CLIENT LIST, and checks the limits in bytes.
    fn account(&mut self) -> Result<(), CloseReason> {
        let output = self.output_bytes();
        let record = &self.client.record;
        record.in_flight.set(self.window.len());
        // While complete requests wait, the session does not read the rest of the next one. That is
        // not the client's delay, so the time limit for partial requests must not apply.
        record.is_partial.set(!self.input.partial.is_empty() && self.input.stalled.is_empty());
        // If nothing was unsent before, the time limit for a slow reader begins now.
        if record.unsent_bytes.replace(self.out.len()) == 0 {
            record.write_ms.set(self.worker.clock.now_ms());
        }
        if output > self.worker.settings.config.session_output_bytes_max {
            return Err(CloseReason::OutputLimit);
        }
        // Requests in flight count until their reply, because their bytes may wait for a backend.
        let requests = self.input.partial.len()
            + self.input.stalled.len()
            + self.input.backlog.bytes()
            + self.window.request_bytes();
        record.request_bytes.set(requests);
        record.queued.set(self.client.transaction.len());
        let requests = requests
            + self.client.transaction.bytes()
            + self.client.open_topics().map_or(0, |topics| topics.borrow().bytes());
        let held = output + self.out.written_bytes_kept() + requests;
        let reported = record.held_bytes.get();
        if held.abs_diff(reported) >= BufferGauge::STEP_BYTES {
            record.report_memory(held, &self.worker);
            if held > reported && self.worker.shared.buffered.is_over() {
                return self.make_room();
            }
        }
        Ok(())
    }

    /// Frees memory after this client has grown beyond the memory limit: closes this client, or one with a
    /// higher rank.
    #[cold]
    fn make_room(&self) -> Result<(), CloseReason> {
        if self.client.record.must_free_memory(&self.worker) {
            return Err(CloseReason::BufferLimit);
        }
        self.links.workers.make_room();
        Ok(())
    }
}
