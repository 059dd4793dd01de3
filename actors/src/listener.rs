//! Accepts clients and assigns each to the worker with the least load.
//!
//! | message         | from   | effect                                |
//! |-----------------|--------|---------------------------------------|
//! | `StopListening` | wiring | closes the sockets and stops the actor |
//! | `HandedClient`  | wiring | starts a session for a client of the process that this one replaces |
//!
//! Supervision: started by wiring, runs until `StopListening`. If the system cannot accept a
//! connection because there are no file descriptors, the actor pauses for [`REFUSED_PAUSE`], and
//! clients wait in the backlog.
//!
//! The actor runs on the thread of the first worker, so a new connection wakes at most the thread that serves
//! it. With TLS, the actor has its own thread, so that handshakes delay nothing else (`admission.rs`).
//!
//! Bounds: `proxy_max_clients`. A client above the limit gets the error of Redis and is closed, unless it can
//! take the place of a client that waits for a slow server (`worker/places.rs`). A client is also refused if
//! it connects before the proxy is online, unless the port opens only then ([`ClientSocket`]), or if its
//! socket would use a file descriptor that is reserved for backends, the admin API and files.

mod admission;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::fd::{OwnedFd, RawFd};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context as TaskContext, Poll, ready};
use std::time::Duration;

use actix::prelude::*;
use net::acceptor::{Accepted, Acceptor};
use slog::{Logger, error, info, warn};
use tokio::net::{TcpListener, TcpSocket, UnixListener};
use tokio::sync::watch;
use tokio::time::{Instant, Sleep, sleep, timeout};

use self::admission::{Admission, Admitted, Port};
use crate::client::handed_client::{Arrival, HandedClient};
use crate::stats::log_limit::LogLimit;
use crate::supervisor::SupervisorActor;
use crate::worker::Shared;

/// How long running handshakes may delay the end of the actor.
const LAST_HANDSHAKES_TIMEOUT: Duration = Duration::from_secs(1);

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

/// The further sockets for clients.
#[derive(Debug, Default)]
pub struct OtherSockets {
    /// The socket of `tls_listen`, unless it is the only port.
    pub tls: Option<TcpListener>,
    /// The socket of `unix_socket`.
    pub unix: Option<UnixListener>,
}

/// Closes the listening sockets.
#[derive(Message)]
#[rtype(result = "()")]
pub struct StopListening;

/// The actor that accepts the connections of clients.
pub struct ListenerActor {
    admission: Rc<Admission>,
    /// `None` after the actor has started.
    socket: Option<ClientSocket>,
    others: OtherSockets,
    /// The pause after a failure to accept. Any event of the actor polls the accept loop, so the pause
    /// must be stored here.
    pause: Option<Pin<Box<Sleep>>>,
    accept_failures: LogLimit,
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
            admission: Rc::new(Admission::new(shared, workers, log)),
            socket: Some(socket.into()),
            others: OtherSockets::default(),
            pause: None,
            accept_failures: LogLimit::default(),
        }
    }

    /// Also accepts clients on these sockets.
    #[must_use]
    pub fn with_sockets(self, others: OtherSockets) -> Self {
        Self { others, ..self }
    }

    /// Refuses clients whose socket has this descriptor or a higher one. The system assigns the
    /// lowest free number: all lower ones are in use then, and the rest is reserved for other files.
    #[must_use]
    pub fn reserving_from(self, descriptor_end: RawFd) -> Self {
        self.admission.shared.places.reserve_from(descriptor_end);
        self
    }

    fn accept(&self, listener: TcpListener, port: Port, ctx: &mut Context<Self>) {
        let Admission { shared, log, .. } = &*self.admission;
        match Acceptor::new(listener, shared.settings.config.session_keepalive_period) {
            Ok(acceptor) => _ = ctx.spawn(Accept::Tcp(acceptor, port)),
            Err(error) => error!(log, "cannot listen for clients"; "error" => %error),
        }
    }
}

impl Actor for ListenerActor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let shared = Arc::clone(&self.admission.shared);
        let port = if shared.settings.config.is_tls_only() { Port::Tls } else { Port::Plain };
        match self.socket.take() {
            None => {}
            Some(ClientSocket::Listening(listener)) => self.accept(listener, port, ctx),
            Some(ClientSocket::Paused(listener, mut is_serving)) => {
                let resumed =
                    async move { is_serving.wait_for(|is_serving| *is_serving).await.is_ok() };
                ctx.spawn(resumed.into_actor(self).map(move |is_resumed, actor, ctx| {
                    if is_resumed {
                        actor.accept(listener, port, ctx);
                    }
                }));
            }
            Some(ClientSocket::Bound(socket, addr)) => {
                let opened = open(socket, addr, shared, self.admission.log.clone());
                ctx.spawn(opened.into_actor(self).map(move |listener, actor, ctx| {
                    actor.accept(listener, port, ctx);
                }));
            }
        }
        let OtherSockets { tls, unix } = std::mem::take(&mut self.others);
        if let Some(listener) = tls {
            self.accept(listener, Port::Tls, ctx);
        }
        if let Some(listener) = unix {
            ctx.spawn(Accept::Unix(listener));
        }
    }
}

impl Handler<StopListening> for ListenerActor {
    type Result = ResponseFuture<()>;

    fn handle(&mut self, _: StopListening, ctx: &mut Self::Context) -> Self::Result {
        ctx.stop();
        let admission = Rc::clone(&self.admission);
        Box::pin(async move {
            drop(timeout(LAST_HANDSHAKES_TIMEOUT, admission.handshakes_ended()).await);
        })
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
enum Accept {
    Tcp(Acceptor, Port),
    Unix(UnixListener),
}

impl Accept {
    fn poll_accept(&mut self, cx: &mut TaskContext<'_>) -> Poll<io::Result<(Accepted, Port)>> {
        match self {
            Self::Tcp(acceptor, port) => acceptor.poll_accept(cx).map_ok(|client| (client, *port)),
            Self::Unix(listener) => {
                let (io, _) = ready!(listener.poll_accept(cx))?;
                // A Unix socket needs the same system calls as a TCP socket, so it gets the same
                // type. Its peer has no IP address, so localhost with port 0 stands in.
                let io = OwnedFd::from(io.into_std()?).into();
                let peer = (Ipv4Addr::LOCALHOST, 0).into();
                Poll::Ready(Ok((Accepted { io, peer, local: None }, Port::Unix)))
            }
        }
    }
}

impl ActorFuture<ListenerActor> for Accept {
    type Output = ();

    fn poll(
        mut self: Pin<&mut Self>,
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
            match self.poll_accept(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(Ok((client, port))) => actor.admission.take(client, port),
                Poll::Ready(Err(error)) => {
                    if let Some(failures) = actor.accept_failures.occurred(Instant::now()) {
                        warn!(actor.admission.log, "cannot accept clients, retrying";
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
        let peer = state.peer;
        let id = state.id;
        // The other process has set the options of the socket, such as the non-blocking mode.
        let io = TcpStream::from(socket);
        let local = io.local_addr().ok();
        let handed = Box::new(Arrival { state, unread, subscriber });
        let client = Admitted { io: io.into(), peer, local, user: None };
        self.admission.start_session(client, id, Some(handed));
    }
}
