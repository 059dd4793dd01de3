//! Runs one worker: starts its router and its sessions, updates its clock, enforces the time limits of
//! its clients.
//!
//! | message        | from          | effect                                                   |
//! |----------------|---------------|----------------------------------------------------------|
//! | `NewClient`    | ListenerActor | starts a session                                         |
//! | `SubscriberArrived` | a task   | starts the session of a subscriber of another process    |
//! | `SessionEnded` | SessionActor  | removes the session; the last one completes a drain      |
//! | `MakeRoom`     | SessionActor  | closes the largest client at the memory limit            |
//! | `FreePlace`    | ListenerActor | closes a client that waits for a slow server: see `places` |
//! | `ClientIdle`   | SessionActor  | keeps the client without a session: see `idle_clients`   |
//! | `ClientActive` | the socket of an idle client | starts its next session                         |
//! | `Ask`          | Workers       | runs a function of the caller on the worker's thread     |
//! | `QueryRouter`  | wiring        | returns the router                                       |
//! | `Drain`        | wiring        | ends all sessions after their requests in flight         |
//! | `HandOverClients` | wiring     | passes all clients on to another process                 |
//!
//! Supervision: started by wiring, runs until the process ends. Its tick is the only timer of a
//! worker: it updates the clock, and the router forwards it to every backend connection.
//!
//! Bounds: `proxy_max_clients`, which the listener checks before it sends a client.

pub(crate) mod idle_clients;
pub(crate) mod places;
pub(crate) mod sweep;

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use net::socket::{self, AcceptedSocket};
use routing::SlotTable;
use slog::{Logger, debug, o};
use tokio::sync::oneshot;

use crate::auth::logins::Logins;
use crate::client::handed_client::{Arrival, ClientReceiver};
use crate::client::record::{ClientFilter, ClientRecord};
use crate::message::client_error::CloseReason;
use crate::message::conn_mode::ConnMode;
use crate::message::reply::ReplyTo;
use crate::queries::Workers;
use crate::router::RouterActor;
use crate::servers::Servers;
use crate::session::address::SessionAddr;
use crate::session::handover::HandOver;
use crate::session::{CloseSession, DrainSession, Links, SessionActor};
use crate::stats::slow_log::SlowLog;
use crate::subscribers::Subscribers;
use crate::supervisor::idle_clients::{ClientActive, ClientIdle, IdleClient};
use crate::worker::load::CpuMeter;
use crate::worker::{ClientSlot, TICK, Tick, Worker};

/// The number of ticks between two checks of the clients' time limits.
const TICKS_PER_SWEEP: u64 = 10;

/// The number of ticks between two reports of hot keys: one second.
const TICKS_PER_REPORT: u64 = 20;

/// Starts a session for a client.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct NewClient {
    pub(crate) io: AcceptedSocket,
    pub(crate) peer: SocketAddr,
    pub(crate) local: SocketAddr,
    pub(crate) id: u64,
    pub(crate) slot: ClientSlot,
    /// The user that its certificate names.
    pub(crate) user: Option<String>,
    /// What the client has set, if another process has handed it over, and what it has sent.
    pub(crate) handed: Option<Box<Arrival>>,
}

/// Another process has released a subscriber, or keeps it.
#[derive(Message)]
#[rtype(result = "()")]
struct SubscriberArrived {
    id: u64,
    is_released: bool,
}

/// A session has ended.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SessionEnded {
    pub(crate) id: u64,
}

/// Runs a function and returns its result.
pub(crate) struct Ask<F>(pub(crate) F);

impl<F, T> Message for Ask<F>
where
    F: FnOnce(&SupervisorActor) -> T,
    T: 'static,
{
    type Result = T;
}

/// Returns the worker's router.
#[derive(Message)]
#[rtype(result = "Option<Addr<RouterActor>>")]
pub struct QueryRouter;

/// Ends all sessions after their requests in flight. The result arrives when all have ended.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Drain;

/// Passes all clients on to the process that replaces this one. The result arrives when all have left. Some
/// stay until [`Drain`]: see `session/handover.rs`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct HandOverClients(pub ClientReceiver);

/// A client of the worker.
struct Client {
    link: RefCell<Link>,
    record: Rc<ClientRecord>,
}

/// How the supervisor reaches a client.
enum Link {
    Session(SessionAddr),
    Idle(Box<IdleClient>),
    /// The client has disconnected.
    Ended,
}

/// Runs one worker: starts its router and its sessions, and enforces the time limits of its clients.
pub struct SupervisorActor {
    worker: Rc<Worker>,
    table: SlotTable,
    workers: Workers,
    links: Option<Rc<Links>>,
    clients: BTreeMap<u64, Client>,
    /// The sessions of subscribers to which another process still writes.
    arriving: BTreeMap<u64, (SessionActor, Rc<ClientRecord>)>,
    /// Shared by the idle clients.
    active_to: Option<Arc<Recipient<ClientActive>>>,
    /// The id at which the next search for idle clients begins.
    next_idle: u64,
    /// Whether a client was closed for its memory since the last sweep.
    has_made_room: Cell<bool>,
    offer: places::Offer,
    ticks: u64,
    cpu: CpuMeter,
    is_draining: bool,
    successor: Option<ClientReceiver>,
    /// The callers that wait for the end of the last session.
    drained: Vec<oneshot::Sender<()>>,
}

impl SupervisorActor {
    /// The supervisor of worker `index`. Must be called on the worker's own thread.
    #[must_use]
    pub fn new(index: usize, workers: Workers, table: SlotTable, log: &Logger) -> Self {
        let log = log.new(o!());
        Self {
            worker: Rc::new(Worker::new(index, Arc::clone(workers.shared()), log)),
            table,
            workers,
            links: None,
            clients: BTreeMap::new(),
            arriving: BTreeMap::new(),
            active_to: None,
            next_idle: 0,
            has_made_room: Cell::new(false),
            offer: places::Offer::default(),
            ticks: 0,
            cpu: CpuMeter::default(),
            is_draining: false,
            successor: None,
            drained: Vec::new(),
        }
    }
}

impl Actor for SupervisorActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let router = RouterActor::new(Rc::clone(&self.worker), self.table.clone()).start();
        let supervisor = ctx.address();
        let workers = self.workers.clone();
        workers.add(self.worker.index, supervisor.clone(), router.clone());
        let subscribers = Subscribers::new(&self.worker);
        let logins =
            Logins::new(&self.worker, Servers::new(&self.worker, &router, ConnMode::own(0)));
        self.links = Some(Rc::new(Links { router, supervisor, workers, subscribers, logins }));
        ctx.run_interval(TICK, |supervisor, _| supervisor.tick());
    }
}

impl Handler<NewClient> for SupervisorActor {
    type Result = ();

    #[expect(clippy::disallowed_methods, reason = "BOUND: one message per client")]
    fn handle(&mut self, client: NewClient, ctx: &mut Self::Context) {
        if self.is_draining {
            return;
        }
        let Some(links) = &self.links else {
            return;
        };
        let io = match socket::adopt(client.io) {
            Ok(io) => io,
            Err(error) => {
                debug!(self.worker.log, "client disconnected before its session started";
                    "peer" => %client.peer, "error" => %error);
                return;
            }
        };
        self.worker.counters.clients_total.add(1);
        let now_ms = self.worker.clock.now_ms();
        let age_ms = client.handed.as_ref().map_or(0, |handed| handed.state.age_ms);
        let since_ms = now_ms.saturating_sub(age_ms);
        let record = Rc::new(ClientRecord::new(client.id, client.peer, client.local, since_ms));
        let mut session = SessionActor::new(
            Rc::clone(&self.worker),
            Rc::clone(links),
            Rc::clone(&record),
            client.slot,
            io,
        );
        if client.handed.is_none() {
            session.greet(client.user.as_deref());
        }
        let Some(arrived) = client.handed.and_then(|handed| session.restore(*handed)) else {
            return self.start_session(session, record);
        };
        let id = client.id;
        let me = ctx.address();
        self.arriving.insert(id, (session, record));
        net::spawn(async move { me.do_send(SubscriberArrived { id, is_released: arrived.await }) });
    }
}

impl Handler<SubscriberArrived> for SupervisorActor {
    type Result = ();

    fn handle(&mut self, arrived: SubscriberArrived, _ctx: &mut Self::Context) {
        let Some((session, record)) = self.arriving.remove(&arrived.id) else {
            return self.finish_drain();
        };
        if arrived.is_released {
            self.start_session(session, record);
        } else {
            drop((session, record));
            self.finish_drain();
        }
    }
}

impl Handler<SessionEnded> for SupervisorActor {
    type Result = ();

    fn handle(&mut self, ended: SessionEnded, _ctx: &mut Self::Context) {
        self.clients.remove(&ended.id);
        if self.has_made_room.get() {
            // One client may not have been enough.
            self.make_room();
        }
        self.finish_drain();
    }
}

impl Handler<ClientIdle> for SupervisorActor {
    type Result = ();

    fn handle(&mut self, idle: ClientIdle, ctx: &mut Self::Context) {
        let id = idle.id;
        let Some(client) = self.clients.get(&id) else { return };
        let kept = if client.record.is_closing.get() || self.is_draining {
            None
        } else {
            let me = self.active_to.get_or_insert_with(|| Arc::new(ctx.address().recipient()));
            IdleClient::new(idle, Arc::clone(me)).ok()
        };
        let Some(kept) = kept else {
            self.clients.remove(&id);
            return self.finish_drain();
        };
        client.link.replace(Link::Idle(Box::new(kept)));
        self.worker.counters.clients_idle.add(1);
        if self.successor.is_some() {
            self.hand_over(client);
        }
    }
}

impl Handler<ClientActive> for SupervisorActor {
    type Result = ();

    fn handle(&mut self, active: ClientActive, _ctx: &mut Self::Context) {
        if let Some(client) = self.clients.get(&active.id) {
            self.session_of(client);
        }
    }
}

impl<F, T> Handler<Ask<F>> for SupervisorActor
where
    F: FnOnce(&Self) -> T,
    T: 'static,
{
    type Result = MessageResult<Ask<F>>;

    fn handle(&mut self, question: Ask<F>, _ctx: &mut Self::Context) -> Self::Result {
        MessageResult((question.0)(self))
    }
}

impl Handler<QueryRouter> for SupervisorActor {
    type Result = MessageResult<QueryRouter>;

    fn handle(&mut self, _: QueryRouter, _ctx: &mut Self::Context) -> Self::Result {
        MessageResult(self.links.as_ref().map(|links| links.router.clone()))
    }
}

impl Handler<Drain> for SupervisorActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: Drain, _ctx: &mut Self::Context) -> Self::Result {
        self.is_draining = true;
        self.arriving.clear();
        for session in self.clients.values().filter_map(|client| self.session_of(client)) {
            session.send(DrainSession);
        }
        self.wait_for_last_session()
    }
}

impl Handler<HandOverClients> for SupervisorActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, order: HandOverClients, _ctx: &mut Self::Context) -> Self::Result {
        self.successor = Some(order.0);
        self.clients.values().for_each(|client| self.hand_over(client));
        self.wait_for_last_session()
    }
}

impl SupervisorActor {
    fn start_session(&mut self, session: SessionActor, record: Rc<ClientRecord>) {
        let addr = SessionAddr::new(session, Actor::start);
        if let Some(successor) = &self.successor {
            addr.send(HandOver(successor.clone()));
        }
        let link = RefCell::new(Link::Session(addr));
        self.clients.insert(record.id, Client { link, record });
    }

    /// Waits until the last session has ended.
    fn wait_for_last_session(&mut self) -> ResponseFuture<()> {
        let (sender, receiver) = oneshot::channel();
        self.drained.push(sender);
        self.finish_drain();
        Box::pin(async move {
            // An error means that the supervisor has stopped, and its sessions with it.
            let _ = receiver.await;
        })
    }

    #[expect(clippy::disallowed_methods, reason = "BOUND: one tick per period")]
    fn tick(&mut self) {
        self.worker.clock.refresh();
        self.ticks += 1;
        if let Some(links) = &self.links {
            links.router.do_send(Tick);
        }
        if self.ticks.is_multiple_of(TICKS_PER_REPORT) {
            self.report_hot_keys();
            self.worker.stats.hot_set.borrow_mut().update();
            self.worker.io.pipes.close_empty();
            self.worker.stats.client_loads.expire(self.worker.clock.now_ms());
            self.worker.counters.busy.set(self.cpu.read());
        }
        self.offer_places();
        if self.ticks.is_multiple_of(TICKS_PER_SWEEP) {
            self.sweep();
        } else {
            // The clients that grow may belong to other workers.
            self.make_room();
        }
    }

    /// Adds the requests since the last call to the hot keys of the proxy.
    pub(crate) fn report_hot_keys(&self) {
        let mut sampler = self.worker.stats.sampler.borrow_mut();
        let all = sampler.seen();
        let found = sampler.take();
        if self.worker.settings.config.merge_hot_reads {
            self.worker.stats.hot_set.borrow_mut().add(&found, all);
        }
        self.worker.shared.hot_keys.add(self.worker.index, &found);
    }

    /// The session of a client. An idle client gets a new session.
    fn session_of(&self, client: &Client) -> Option<SessionAddr> {
        let mut link = client.link.borrow_mut();
        if let Link::Session(addr) = &*link {
            return Some(addr.clone());
        }
        let Link::Idle(idle) = std::mem::replace(&mut *link, Link::Ended) else { return None };
        self.worker.counters.clients_idle.sub(1);
        let worker = Rc::clone(&self.worker);
        let links = Rc::clone(self.links.as_ref()?);
        let IdleClient { socket: io, slot } = *idle;
        let session = SessionActor::resume(worker, links, Rc::clone(&client.record), slot, io);
        let addr = SessionAddr::new(session, Actor::start);
        *link = Link::Session(addr.clone());
        Some(addr)
    }

    fn hand_over(&self, client: &Client) {
        if let (Some(session), Some(successor)) = (self.session_of(client), &self.successor) {
            session.send(HandOver(successor.clone()));
        }
    }

    fn close(&self, client: &Client, reason: CloseReason) {
        client.record.is_closing.set(true);
        if let Some(session) = self.session_of(client) {
            session.send(CloseSession(reason));
        }
    }

    /// The ids of the matching clients, with their lines of CLIENT LIST.
    pub(crate) fn client_lines(&self, filter: &ClientFilter) -> Vec<(u64, String)> {
        let now_ms = self.worker.clock.now_ms();
        let line = |client: &Client| client.record.line(now_ms, &self.worker.commands);
        self.matching(filter).map(|client| (client.record.id, line(client))).collect()
    }

    /// The records of all clients.
    pub(crate) fn records(&self) -> impl Iterator<Item = &ClientRecord> {
        self.clients.values().map(|client| &*client.record)
    }

    /// The address for messages to a client.
    pub(crate) fn reply_to_client(&self, id: u64) -> Option<ReplyTo> {
        let client = self.clients.get(&id)?;
        client.record.is_addressed.set(true);
        self.session_of(client).map(|session| session.reply_to)
    }

    /// Closes the matching clients except for one, and returns their number.
    pub(crate) fn close_clients(&self, filter: &ClientFilter, except: u64) -> u64 {
        let mut closed = 0;
        for client in self.matching(filter).filter(|client| client.record.id != except) {
            self.close(client, CloseReason::Killed);
            closed += 1;
        }
        closed
    }

    /// The state of the worker, for questions.
    pub(crate) fn worker(&self) -> &Worker {
        &self.worker
    }

    /// The subscriptions of the worker's clients.
    pub(crate) fn subscribers(&self) -> Option<&Rc<Subscribers>> {
        self.links.as_ref().map(|links| &links.subscribers)
    }

    /// The slow requests of the worker.
    pub(crate) fn slow_log(&self) -> RefMut<'_, SlowLog> {
        self.worker.stats.slow_log.borrow_mut()
    }

    fn matching<'s>(&'s self, filter: &'s ClientFilter) -> impl Iterator<Item = &'s Client> {
        self.clients.values().filter(|client| filter.matches(&client.record))
    }

    /// Answers the callers that wait for the end of the last session, if no client is left.
    fn finish_drain(&mut self) {
        if self.clients.is_empty() && self.arriving.is_empty() {
            for waiting in self.drained.drain(..) {
                let _ = waiting.send(());
            }
        }
    }
}

impl Workers {
    /// Whether a server may take an element for a client at any moment, so that [`Drain`] needs some time.
    #[must_use]
    pub fn has_blocked_clients(&self) -> bool {
        !self.shared().blocked_clients.is_empty()
    }
}
