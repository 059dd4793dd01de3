//! One pipelined connection to a backend, for one database and protocol version.
//!
//! Requests of many sessions are appended to one output buffer and written together. Their replies
//! arrive in the same order. The connection only finds where each reply ends, never re-encodes it,
//! and sends the replies to the [`ReplyTo`] of their batch. A large reply is sent in pieces while it
//! arrives. The actor outlives its socket: it reconnects, and refuses requests while it is `Down`.
//!
//! | message           | from            | effect                                                |
//! |-------------------|-----------------|-------------------------------------------------------|
//! | `ForwardBatch`    | RouterActor     | the requests are written, queued or refused           |
//! | `PutFence`        | RouterActor     | dropped when all earlier requests are answered        |
//! | `CloseConn`       | RouterActor     | the connection is closed: no slot needs it            |
//! | `ConnectFinished` | its own attempt | requests are sent, or the next attempt is scheduled   |
//! | `Tick`            | RouterActor     | deadlines, keepalive, the next attempt to connect     |
//!
//! Supervision: the router starts the actor on first use, and it runs as long as its worker. When the
//! connection is lost, requests that were written fail, except reads of a replica, which are sent to the
//! primary. Requests that were not written are sent on the next connection. If a lost primary has a
//! successor, the unwritten requests and the written reads return to the router instead ([`returning`]). A
//! connection that may lead to a former primary (`backend_conn/demotions.rs`) finishes its requests in flight
//! and is replaced; new ones wait.
//!
//! Bounds: `backend_max_pipeline` requests in flight, `backend_waiting_bytes_max` unwritten bytes,
//! and a budget of expected reply bytes ([`admission`]). Beyond these limits, up to
//! `backend_waiting_max` requests and `backend_waiting_bytes_max` bytes wait; further requests are
//! refused. Each request has a deadline of `backend_recv_timeout`.
//!
//! Equal reads of a hot key are sent once ([`merging`]).
//!
//! [`in_flight`] keeps the order of requests and decides which ones fail with the connection
//! (B-1, B-2).

mod admission;
mod attempt;
pub(crate) mod connect;
mod conversion;
mod deadlines;
pub(crate) mod demotions;
pub(crate) mod effects;
mod failing;
pub(crate) mod fence;
pub(crate) mod gate;
mod in_flight;
mod loss;
mod merging;
mod misses;
mod outage;
mod redirection;
mod refused;
mod replies;
mod returning;
mod scripts;
mod status;
mod tracking;
mod units;
mod waiting;
mod writes;

use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context as TaskContext, Poll};

use actix::prelude::*;
use command::{Protocol, ReplyShape};
use net::{Backoff, Socket};
use slog::warn;
use smallvec::SmallVec;
use tokio::time::Instant;

pub use crate::message::conn_mode::ConnMode;
pub(crate) use crate::message::request::Before;
pub use crate::message::request::{ForwardBatch, ForwardRequest};
pub(crate) use failing::RetryBatch;
pub use gate::probes::{probe_groups, stalled_replica};
pub(crate) use outage::SILENCE_MS;
pub use redirection::Redirection;
pub(crate) use redirection::{ASKING, Elsewhere, Refusal, ScriptError, exists_request};
pub(crate) use refused::Overtaken;
pub(crate) use scripts::{DISCARDED, discarded};
pub use status::{BackendRole, BackendStatus, ConnState, Target};
pub(crate) use tracking::ChangeTracking;

use crate::io::local_queue::LocalQueue;
use crate::io::{OutBuffer, UNDIVIDED_BYTES_MAX};
use crate::message::client_error::RequestFailure;
use crate::message::reply::ReplyTo;
use crate::message::request;
use crate::server_state::busy_servers;
use crate::stats::slow_log::BackendId;
use crate::worker::{Tick, Worker};
use admission::Admission;
use conversion::Conversion;
use failing::{check_demotion, suspect_slots};
use fence::FenceToken;
use in_flight::{InFlight, Run};
use loss::Loss;
use merging::HotReads;
use outage::Successor;
use redirection::{prepare_repeated, uses_transactions};
use refused::Refused;
use replies::ReplyReader;
pub(crate) use status::ConnStatus;
use tracking::Tracking;
use waiting::{Waiter, Waiting};

const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// A backend that has not replied for this long is reported as down. Its requests still have their
/// own deadline, `backend_recv_timeout`.
const UNRESPONSIVE_MS: u64 = 5000;

/// Puts a fence behind all earlier requests.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PutFence(pub(crate) FenceToken);

/// Closes the connection. Requests in flight fail, except reads that another server can
/// answer. There are none if the slots of the backend were fenced before.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CloseConn;

/// One pipelined connection to a backend, shared by the sessions of a worker. It reconnects by itself.
pub struct BackendConnActor {
    worker: Rc<Worker>,
    /// Set when the actor starts.
    me: Option<Addr<Self>>,
    /// Receives reads that this replica has not served.
    retry_to: Recipient<RetryBatch>,
    status: Rc<ConnStatus>,
    /// The requests from the router.
    batches: Rc<LocalQueue<ForwardBatch>>,
    /// The batches that are being handled. Empty between turns.
    taken: Vec<ForwardBatch>,
    /// Identifies the backend in [`Stamps`](crate::stats::slow_log::Stamps).
    id: BackendId,
    io: Option<Socket>,
    out: OutBuffer,
    /// Some bytes of `out` could not be written when their requests arrived. The next write then
    /// corrects the time of writing of these requests.
    is_late: bool,
    in_flight: InFlight<ReplyTo>,
    waiting: Waiting,
    hot_reads: HotReads,
    replies: ReplyReader,
    pieces: writes::Pieces,
    /// Requests that this node of a cluster has redirected.
    refused: Refused,
    /// The node has executed the last EXISTS of the connection itself, so it served those keys. See
    /// `prepare_repeated`.
    has_accepted_keys: bool,
    /// Whether this node of a cluster accepts the transactions around scripts.
    transactions: scripts::Support,
    /// The node has refused a transaction at least once, and that was logged.
    has_refused_transaction: bool,
    /// Reads for which this replica may lack the key are repeated on the primary.
    checks_misses: bool,
    /// Set if clients use RESP3 and the server does not, or while that is unknown.
    conversion: Option<Box<Conversion>>,
    /// Set if the connection belongs to a client that caches what it reads.
    tracking: Option<Box<Tracking>>,
    backoff: Backoff,
    /// The time of the next attempt to connect while `Down`. `u64::MAX` while that attempt runs.
    retry_ms: u64,
    /// The server's error text for requests that are refused while `Down`, if it gave one.
    refusal: Option<Box<str>>,
    /// When the last attempt to connect began.
    attempted: Instant,
    /// How often the expected primaries had changed when the last attempt to connect began.
    primary_changes: u64,
    /// The connection is replaced as soon as it has no requests in flight.
    is_outdated: bool,
    /// The router has closed this connection.
    is_closed: bool,
    successor: Successor,
    /// `backend_max_pipeline`, or 0 while the connection is outdated.
    requests_max: usize,
    /// When the connection was established.
    connected_ms: u64,
    /// When bytes were last read or written.
    last_io_ms: u64,
}

impl BackendConnActor {
    pub(crate) fn new(
        worker: Rc<Worker>,
        retry_to: Recipient<RetryBatch>,
        status: Rc<ConnStatus>,
        batches: Rc<LocalQueue<ForwardBatch>>,
    ) -> Self {
        let config = &worker.settings.config;
        let backoff = Backoff::new(config.backend_retry_delay_min, config.backend_retry_delay_max);
        let waiting = Waiting::new(config.backend_waiting_max, config.backend_waiting_bytes_max);
        let conversion = (status.target.mode.protocol == Protocol::Resp3).then(Box::default);
        let tracking = Tracking::of(&worker, status.target.mode);
        Self {
            id: worker.stats.backends.id_of(&status.target.addr),
            checks_misses: config.checks_misses() && status.target.role == BackendRole::Replica,
            requests_max: config.backend_max_pipeline,
            worker,
            me: None,
            retry_to,
            status,
            batches,
            taken: Vec::new(),
            io: None,
            out: OutBuffer::default(),
            is_late: false,
            in_flight: InFlight::default(),
            waiting,
            hot_reads: HotReads::default(),
            replies: ReplyReader::default(),
            pieces: writes::Pieces::default(),
            refused: Refused::default(),
            has_accepted_keys: false,
            has_refused_transaction: false,
            transactions: scripts::Support::default(),
            conversion,
            tracking,
            backoff,
            retry_ms: 0,
            refusal: None,
            attempted: Instant::now(),
            primary_changes: 0,
            is_outdated: false,
            is_closed: false,
            successor: Successor::default(),
            connected_ms: 0,
            last_io_ms: 0,
        }
    }
}

impl Actor for BackendConnActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.me = Some(ctx.address());
        self.update_successor();
        // The backoff allows one attempt without a delay. This is that attempt, so it is used up
        // here. The initial state is already `Connecting`.
        let _ = self.backoff.next_delay_after_first();
        self.connect(ctx);
        ctx.spawn(Pump);
    }
}

/// Writes, queues or refuses all batches from the router. Handlers call this function if their message must
/// not overtake earlier requests.
fn take_batches(conn: &mut BackendConnActor) {
    let mut batches = std::mem::take(&mut conn.taken);
    conn.batches.take(&mut batches);
    if conn.io.is_some() && batches.first().is_some_and(|batch| batch.requests.len() > 1) {
        conn.out.expect(batches.iter().map(ForwardBatch::copied_bytes).sum());
    }
    if conn.hot_reads.is_empty() && conn.worker.stats.hot_set.borrow().is_empty() {
        batches.drain(..).for_each(|batch| offer(conn, batch));
    } else {
        batches.drain(..).for_each(|batch| merging::take_batch(conn, batch));
        merging::send_due(conn);
    }
    conn.taken = batches;
}

/// Writes, queues or refuses a batch.
#[inline(always)]
fn offer(conn: &mut BackendConnActor, batch: ForwardBatch) {
    if conn.status.state() == ConnState::Down {
        suspect_slots(&conn.worker);
        conn.refuse(batch, RequestFailure::BackendDown);
    } else if !conn.waiting.is_before(&batch) && conn.admission().admits(&batch) {
        conn.accept(batch);
    } else if let Err(batch) = conn.waiting.push(batch) {
        conn.refuse(batch, RequestFailure::BackendBusy);
    }
}

impl Handler<PutFence> for BackendConnActor {
    type Result = ();

    fn handle(&mut self, fence: PutFence, _ctx: &mut Self::Context) {
        take_batches(self);
        merging::send_all(self);
        // Earlier requests may be waiting or in flight, so both places get a token.
        self.waiting.push_fence(&fence.0);
        self.in_flight.push_fence(fence.0);
    }
}

impl Handler<CloseConn> for BackendConnActor {
    type Result = ();

    fn handle(&mut self, _: CloseConn, ctx: &mut Self::Context) {
        take_batches(self);
        merging::send_all(self);
        self.is_closed = true;
        self.worker.servers.scripts.forget(self.id);
        self.worker.servers.units.forget(self.id, self.worker.clock.now_ms());
        tracking::end_tracking(self);
        if self.io.take().is_some() {
            self.worker.counters.backend_conns.sub(1);
            if self.in_flight.has_routed() {
                warn!(self.worker.log, "backend connection closed with requests in flight";
                    "backend" => %self.status.target.addr, "worker" => self.worker.index,
                    "requests" => self.in_flight.len());
            }
            // The written requests may have been executed, unlike the requests that `fail_everything`
            // refuses.
            self.fail_written(RequestFailure::BackendLost);
        }
        self.fail_everything();
        ctx.stop();
    }
}

impl Handler<Tick> for BackendConnActor {
    type Result = ();

    fn handle(&mut self, _: Tick, ctx: &mut Self::Context) {
        let now_ms = self.worker.clock.now_ms();
        self.refused.remove_finished();
        merging::send_all(self);
        check_demotion(self);
        let late_ms = self.in_flight.oldest_ms().map_or(0, |ms| now_ms.saturating_sub(ms));
        if late_ms >= busy_servers::LATE_MS && self.status.target.role == BackendRole::Primary {
            self.status.is_late.set(true);
            self.worker.servers.units.forget(self.id, self.worker.clock.now_ms());
            let addr = &self.status.target.addr;
            let credentials = self.worker.settings.credentials_of(addr);
            busy_servers::check(&self.worker.shared.busy_servers, addr, credentials, now_ms);
        }
        self.check_silence(late_ms);
        let is_unresponsive = late_ms >= UNRESPONSIVE_MS;
        self.status.is_unresponsive.set(is_unresponsive);
        if is_unresponsive {
            // The dashboard may still reach the server, so this proxy has to report the problem.
            self.note_refusal(status::UNRESPONSIVE);
            suspect_slots(&self.worker);
        }
        match self.status.state() {
            ConnState::Connecting => {}
            ConnState::Down if self.may_retry(now_ms) => {
                // The state stays `Down` during the attempt, so later ticks must not start another.
                self.retry_ms = u64::MAX;
                self.connect(ctx);
            }
            ConnState::Down => {}
            ConnState::Ready | ConnState::Stale if self.is_overdue(now_ms) => {
                self.lose(&Loss::Timeout, ctx);
            }
            ConnState::Ready | ConnState::Stale => self.check_idle(now_ms),
        }
    }
}

/// Writes and reads whenever the actor is woken, after all its messages were handled.
struct Pump;

impl ActorFuture<BackendConnActor> for Pump {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        conn: &mut BackendConnActor,
        ctx: &mut Context<BackendConnActor>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        conn.batches.register(cx);
        take_batches(conn);
        if let Err(loss) = conn.pump(cx) {
            conn.lose(&loss, ctx);
        }
        Poll::Pending
    }
}

impl BackendConnActor {
    fn pump(&mut self, cx: &mut TaskContext<'_>) -> Result<(), Loss> {
        if self.io.is_none() {
            return Ok(());
        }
        self.flush(cx)?;
        self.read(cx)?;
        if self.is_outdated && self.in_flight.is_empty() {
            return Err(Loss::Outdated);
        }
        let has_reads = !self.hot_reads.is_empty() && merging::send_due(self);
        if self.take_waiting() || has_reads {
            self.flush(cx)?;
        }
        self.status.requests_in_flight.set(self.in_flight.len());
        self.status.requests_waiting.set(self.waiting.len());
        Ok(())
    }

    fn flush(&mut self, cx: &mut TaskContext<'_>) -> Result<(), Loss> {
        let Some(io) = &mut self.io else {
            return Ok(());
        };
        if self.out.is_empty() {
            return Ok(());
        }
        let unwritten = self.out.len();
        let (written, flushed) =
            if unwritten > UNDIVIDED_BYTES_MAX && self.worker.has_light_clients() {
                self.out.poll_send_in_turns(cx, io)
            } else {
                self.out.poll_send(cx, io)
            };
        if written > 0 {
            self.last_io_ms = self.worker.clock.now_ms();
            if self.is_late {
                self.worker.clock.refresh();
                self.in_flight.stamp_written(unwritten, self.worker.clock.now_us());
            }
        }
        self.is_late = flushed.is_pending();
        match flushed {
            Poll::Ready(Err(error)) => Err(Loss::Io(error)),
            Poll::Ready(Ok(())) => {
                self.out.release(&mut self.worker.io.out_pool.borrow_mut());
                Ok(())
            }
            Poll::Pending => Ok(()),
        }
    }

    fn admission(&self) -> Admission {
        let config = &self.worker.settings.config;
        Admission {
            requests: self.in_flight.len(),
            requests_max: self.requests_max,
            reply_bytes: self.in_flight.reply_bytes(),
            first_bytes: self.worker.servers.first_replies.bytes(),
            is_writable: self.out.len() < config.backend_waiting_bytes_max,
        }
    }

    #[inline(always)]
    fn accept(&mut self, mut batch: ForwardBatch) {
        let only_reads = self.worker.shared.in_sync.is_on() && self.screen(&mut batch);
        if only_reads && batch.requests.is_empty() {
            return;
        }
        let has_scripts = self.worker.servers.is_cluster
            && batch.requests.iter().any(|request| request.is_script);
        // ORDER: `uses_transactions` may send a request, which must not follow ASKING or CLIENT CACHING.
        let has_transactions = has_scripts && uses_transactions(self);
        match batch.before {
            Before::Nothing => {}
            Before::Caching => tracking::mark_next(self),
            Before::Scripts | Before::Asking => prepare_repeated(self, &batch, has_transactions),
        }
        self.out.acquire(&mut self.worker.io.out_pool.borrow_mut());
        if has_transactions {
            scripts::write(&batch.requests, &batch.data, &batch.parts, &mut self.out);
        } else {
            request::write(&batch.requests, &batch.data, &batch.parts, &mut self.out);
        }
        self.expect_shapes(&batch);
        let now_us = self.worker.clock.now_us();
        let is_replica = self.status.target.role == BackendRole::Replica;
        let has_other_server =
            is_replica || self.worker.servers.is_cluster || self.successor.keeps_requests;
        let may_be_rerouted = has_other_server && batch.may_be_rerouted();
        let reply_bytes = batch.reply_bytes(self.worker.servers.first_replies.bytes());
        let mut run = Run::new(Some(batch.reply_to), batch.requests, now_us);
        run.reply_bytes = reply_bytes;
        run.only_reads = only_reads;
        run.has_transactions = has_transactions;
        if may_be_rerouted {
            run.source = Some((batch.data, batch.parts));
        }
        self.in_flight.push(run);
    }

    /// Sends waiting batches as far as the limits allow. Returns whether there were any.
    fn take_waiting(&mut self) -> bool {
        let mut is_any = false;
        while !self.waiting.is_empty() {
            let admission = self.admission();
            match self.waiting.pop_admitted(|batch| admission.admits(batch)) {
                Some(Waiter::Batch(batch)) => self.accept(batch),
                Some(Waiter::Fence(token)) => self.in_flight.push_fence(token),
                None => break,
            }
            is_any = true;
        }
        is_any
    }

    /// Sends a request of the connection itself. `take_own_reply` handles the reply.
    fn send_own(&mut self, request: &[u8], now_ms: u64) {
        self.out.extend(request);
        let len = u32::try_from(request.len()).unwrap_or(0);
        if let Some(conversion) = &mut self.conversion {
            conversion.push(&ReplyShape::Same);
        }
        self.in_flight.push(Run::new(
            None,
            SmallVec::from([ForwardRequest::own(len)]),
            now_ms * 1000,
        ));
    }
}
