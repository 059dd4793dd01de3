//! Accepts clients and assigns each to the worker with the least load.
//!
//! | message         | from   | effect                                |
//! |-----------------|--------|---------------------------------------|
//! | `StopListening` | wiring | closes the socket and stops the actor |
//! | `HandedClient`  | wiring | starts a session for a client of the process that this one replaces |
//!
//! Supervision: started by wiring, runs until `StopListening`. If the system cannot accept a
//! connection because there are no file descriptors, the actor pauses for [`REFUSED_PAUSE`], and
//! clients wait in the backlog.
//!
//! Bounds: `proxy_max_clients`. A client above the limit gets the error of Redis and is closed. So is
//! a client that connects before the proxy is online, unless the port opens only then
//! ([`ClientSocket`]), and a client whose socket would use a file descriptor that is reserved for
//! backends, the admin API and files.

use std::net::SocketAddr;
use std::os::fd::{AsRawFd, RawFd};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context as TaskContext, Poll};
use std::time::Duration;

use actix::prelude::*;
use net::socket;
use slog::{Logger, debug, error, info, warn};
use smallvec::SmallVec;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep};

use crate::message::client_error::text;
use crate::supervisor::handed_client::{Arrival, HandedClient};
use crate::supervisor::{NewClient, SupervisorActor};
use crate::worker::load::least_loaded;
use crate::worker::log_limit::LogLimit;
use crate::worker::{ClientSlot, Shared};

/// How long to wait after the system refused to accept.
const REFUSED_PAUSE: Duration = Duration::from_millis(100);

/// The most connections that wait to be accepted.
const BACKLOG: u32 = 1024;

/// How long to wait while another program uses the port.
const TAKEN_PAUSE: Duration = Duration::from_secs(1);

/// The socket for clients.
#[derive(Debug)]
pub enum ClientSocket {
    /// The port accepts connections.
    Listening(TcpListener),
    /// The port is reserved and accepts connections when the proxy is online. The system refuses them
    /// until then.
    Bound(TcpSocket, SocketAddr),
    /// The port is open, but this proxy only accepts connections when the value becomes true. Until then,
    /// the process that this one replaces accepts them.
    Paused(TcpListener, watch::Receiver<bool>),
}

impl From<TcpListener> for ClientSocket {
    fn from(listener: TcpListener) -> Self {
        Self::Listening(listener)
    }
}

/// Closes the listening socket.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StopListening;

/// See the module.
pub struct ListenerActor {
    shared: Arc<Shared>,
    /// The supervisors of the workers, in the order of their counters.
    workers: Vec<Addr<SupervisorActor>>,
    /// `None` after the actor has started.
    socket: Option<ClientSocket>,
    /// The pause after a failure to accept. Any event of the actor polls the accept loop, so the pause
    /// must be stored here.
    pause: Option<Pin<Box<Sleep>>>,
    /// Sockets of clients have descriptors below this number.
    descriptor_end: RawFd,
    accept_failures: LogLimit,
    descriptor_refusals: LogLimit,
    log: Logger,
}

impl ListenerActor {
    /// A listener that distributes clients to these workers.
    #[must_use]
    pub fn new(
        shared: Arc<Shared>,
        workers: Vec<Addr<SupervisorActor>>,
        socket: impl Into<ClientSocket>,
        log: Logger,
    ) -> Self {
        Self {
            shared,
            workers,
            socket: Some(socket.into()),
            pause: None,
            descriptor_end: RawFd::MAX,
            accept_failures: LogLimit::default(),
            descriptor_refusals: LogLimit::default(),
            log,
        }
    }

    /// Refuses clients whose socket has this descriptor or a higher one. The system assigns the
    /// lowest free number: all lower ones are in use then, and the rest is reserved for other files.
    #[must_use]
    pub fn reserving_from(mut self, descriptor_end: RawFd) -> Self {
        self.descriptor_end = descriptor_end;
        self
    }
}

impl Actor for ListenerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        match self.socket.take() {
            None => {}
            Some(ClientSocket::Listening(listener)) => {
                ctx.spawn(Accept(listener));
            }
            Some(ClientSocket::Paused(listener, mut is_serving)) => {
                let resumed = async move { is_serving.wait_for(|it| *it).await.is_ok() };
                ctx.spawn(resumed.into_actor(self).map(|is_resumed, _, ctx| {
                    if is_resumed {
                        ctx.spawn(Accept(listener));
                    }
                }));
            }
            Some(ClientSocket::Bound(socket, addr)) => {
                let opened = open(socket, addr, Arc::clone(&self.shared), self.log.clone());
                ctx.spawn(opened.into_actor(self).map(|listener, _, ctx| {
                    ctx.spawn(Accept(listener));
                }));
            }
        }
    }
}

impl Handler<StopListening> for ListenerActor {
    type Result = ();

    fn handle(&mut self, _: StopListening, ctx: &mut Self::Context) {
        ctx.stop();
    }
}

/// Opens the port when the proxy is online.
async fn open(
    socket: TcpSocket,
    addr: SocketAddr,
    shared: Arc<Shared>,
    log: Logger,
) -> TcpListener {
    shared.lifecycle.started().await;
    let mut opened = socket.listen(BACKLOG);
    loop {
        match opened {
            Ok(listener) => {
                info!(log, "listening for clients"; "listen" => %addr);
                return listener;
            }
            Err(error) => {
                error!(log, "cannot listen for clients, retrying: another program uses the port";
                    "listen" => %addr, "error" => %error);
                sleep(TAKEN_PAUSE).await;
                opened = TcpListener::bind(addr).await;
            }
        }
    }
}

/// Accepts whenever the socket is ready.
struct Accept(TcpListener);

impl ActorFuture<ListenerActor> for Accept {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        actor: &mut ListenerActor,
        _ctx: &mut Context<ListenerActor>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        loop {
            if let Some(pause) = &mut actor.pause {
                if pause.as_mut().poll(cx).is_pending() {
                    return Poll::Pending;
                }
                actor.pause = None;
            }
            match self.0.poll_accept(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok((io, peer))) => actor.take(io, peer),
                Poll::Ready(Err(error)) => {
                    if let Some(failures) = actor.accept_failures.occurred(Instant::now()) {
                        warn!(actor.log, "cannot accept clients, retrying";
                            "error" => %error, "failures" => failures);
                    }
                    actor.pause = Some(Box::pin(sleep(REFUSED_PAUSE)));
                }
            }
        }
    }
}

impl Handler<HandedClient> for ListenerActor {
    type Result = ();

    fn handle(&mut self, client: HandedClient, _ctx: &mut Self::Context) {
        let HandedClient { socket, state, unread, subscriber } = client;
        let (peer, id) = (state.peer, state.id);
        // The options of the socket were set by the other process, such as that it does not block.
        let io = TcpStream::from_std(socket.into());
        let handed = Some(Box::new(Arrival { state, unread, subscriber }));
        if let Err(error) = io.and_then(|io| self.start_session(io, peer, id, handed)) {
            debug!(self.log, "client disconnected before its session started"; "peer" => %peer,
                "error" => %error);
        }
    }
}

impl ListenerActor {
    fn take(&mut self, io: TcpStream, peer: std::net::SocketAddr) {
        if !self.shared.lifecycle.has_started() {
            debug!(self.log, "client refused: not online"; "peer" => %peer);
            refuse(&io, text::NOT_ONLINE);
            return;
        }
        if self.shared.clients() >= self.shared.settings.config.proxy_max_clients {
            debug!(self.log, "client refused: too many"; "peer" => %peer);
            self.refuse_for_limit(&io);
            return;
        }
        if io.as_raw_fd() >= self.descriptor_end {
            if let Some(refused) = self.descriptor_refusals.occurred(Instant::now()) {
                warn!(self.log, "clients refused: the remaining file descriptors are reserved for \
                    backends and the admin api; raise the limit of open files or lower \
                    `proxy_max_clients`"; "clients" => refused);
            }
            self.refuse_for_limit(&io);
            return;
        }
        if let Err(error) = self.hand_over(io, peer) {
            debug!(self.log, "client disconnected before its session started"; "peer" => %peer,
                "error" => %error);
        }
    }

    fn refuse_for_limit(&self, io: &TcpStream) {
        self.shared.clients_refused.fetch_add(1, Ordering::Relaxed);
        refuse(io, text::MAX_CLIENTS);
    }

    fn hand_over(&self, io: TcpStream, peer: std::net::SocketAddr) -> std::io::Result<()> {
        socket::configure(&io, self.shared.settings.config.session_keepalive_period)?;
        let id = self.shared.next_client_id.fetch_add(1, Ordering::Relaxed);
        self.start_session(io, peer, id, None)
    }

    /// Starts a session on the worker with the least load.
    #[expect(clippy::disallowed_methods, reason = "BOUND: proxy_max_clients")]
    fn start_session(
        &self,
        io: TcpStream,
        peer: SocketAddr,
        id: u64,
        handed: Option<Box<Arrival>>,
    ) -> std::io::Result<()> {
        let local = io.local_addr()?;
        let io = socket::hand_over(io)?;
        let loads = self
            .shared
            .counters
            .iter()
            .map(|worker| (worker.clients.load(Ordering::Relaxed) as u64, worker.busy.value()));
        // A worker receives the messages of a Redis Cluster from one node, which must stay the same.
        let subscriber = handed.as_ref().and_then(|handed| handed.subscriber.as_ref());
        let index = subscriber
            .filter(|it| it.subscriptions.source.is_some())
            .and_then(|it| it.subscriptions.worker.checked_rem(self.workers.len()))
            .unwrap_or_else(|| least_loaded(&loads.collect::<SmallVec<[_; 16]>>()));
        let counters = self.shared.counters.get(index).map(Arc::clone);
        if let (Some(worker), Some(counters)) = (self.workers.get(index), counters) {
            let slot = ClientSlot::take(counters);
            worker.do_send(NewClient { io, peer, local, id, slot, handed });
        }
        Ok(())
    }
}

/// Sends an error. The socket is new, so its buffer has space for these few bytes.
fn refuse(io: &TcpStream, text: &str) {
    let mut error = Vec::new();
    resp::encode::error(&mut error, text);
    let _ = io.try_write(&error);
}
