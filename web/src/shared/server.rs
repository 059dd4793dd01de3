//! The connections of the admin server, and their limits.
//!
//! ```text
//! socket ─► TLS, with `admin_tls` ─► Connection (write deadline) ─► HTTP/1.1 ─► routes
//!                                       └── ConnectionState ◄── Connections: closes one when there are too many
//! ```
//!
//! Supervisors and dashboards consider a proxy dead if its admin server does not respond, so no client may
//! block the port. When [`CONNECTIONS_MAX`] connections are open, a new one replaces the connection that has
//! been idle for the longest time. Connections with a running request are replaced last.
//!
//! While a request runs, further requests of the client stay in the socket, except for
//! [`READ_AHEAD_MAX`] bytes. Only one of these further requests is decoded, because a decoded request needs a
//! hundred times the memory. At most [`PAGES_MAX`] responses are computed at the same time, so health checks
//! are not delayed by others.
//!
//! Bounds: one thread; [`HEAD_TIMEOUT`] for the handshake and to send the head of a request, [`WRITE_TIMEOUT`] to read a
//! response, [`IDLE_TIMEOUT`] between two requests.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use actix_http::{HttpService, Protocol};
use actix_server::Server;
use actix_service::{
    IntoServiceFactory as _, Service as _, ServiceFactory as _, ServiceFactoryExt as _,
    apply_fn_factory, fn_factory, map_config,
};
use actix_web::body::MessageBody;
use actix_web::dev::{AppConfig, Extensions, ServiceRequest, ServiceResponse};
use actix_web::middleware::{Compress, Next, NormalizePath, from_fn};
use actix_web::{App, web};
use actors::audit::{AuditEntry, AuditLog, RefusalKind};
use net::Socket;
use net::tls::{Tls, TlsServer, is_handshake};
use slog::{Logger, info};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, Sleep, sleep, timeout};

use crate::shared::throttle::{LineLimit, Throttle};
use crate::shared::{audit, foreign_pages, host_header};

/// The maximum number of connections.
const CONNECTIONS_MAX: usize = 512;

/// Replaced connections whose sockets are not closed yet.
const CLOSING_MAX: usize = 64;

/// The maximum size of a read at the start of a request: the heads of a few requests.
const READ_AHEAD_MAX: usize = 2048;

const HEAD_END: &[u8] = b"\r\n\r\n";

/// The maximum number of GET requests that run at the same time; others wait.
const PAGES_MAX: usize = 8;

/// Health checks do not count for [`PAGES_MAX`].
const HEALTH_CHECKS: [&str; 2] = ["/healthz", "/readyz"];

/// Observers check with this request whether they can connect. Its refusal is their answer, and is not logged.
const LIVENESS_PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";

/// The timeout for the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The timeout for writing a response: 10 KB/s for the largest one.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for idle connections. Dashboards close idle connections after one minute.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);

/// The timeout for the client to close a connection that the server has shut down.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The timeout for running requests when the server stops, in seconds.
const STOP_TIMEOUT_SECONDS: u64 = 1;

/// The response to a client without TLS.
const HTTPS_REQUIRED: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Length: 25\r\nConnection: \
                                close\r\n\r\nthis port requires HTTPS\n";

/// Where a server reports.
#[derive(Clone)]
pub(crate) struct Logs {
    pub(crate) log: Logger,
    pub(crate) audit: Option<Arc<AuditLog>>,
}

/// Starts a server with these routes on a bound socket. `connections_max` can only lower [`CONNECTIONS_MAX`].
pub(crate) fn listen(
    listener: TcpListener,
    connections_max: usize,
    logs: Logs,
    configure: impl Fn(&mut web::ServiceConfig) + Clone + Send + 'static,
) -> io::Result<Server> {
    let builder = Server::build()
        .workers(1)
        .max_concurrent_connections(CONNECTIONS_MAX + CLOSING_MAX)
        .shutdown_timeout(STOP_TIMEOUT_SECONDS)
        .disable_signals();
    let stopping = builder.graceful_shutdown_signal();
    let server = builder.listen("admin", listener, move || {
        let app = App::new()
            .wrap(from_fn(foreign_pages::refuse_foreign_pages))
            // Ignores a slash at the end of the path.
            .wrap(NormalizePath::trim())
            .wrap(from_fn(audit::record))
            .wrap(Compress::default())
            .wrap(from_fn(in_sequence))
            .app_data(web::Data::new(Throttle::new()))
            .app_data(web::Data::new(Semaphore::new(PAGES_MAX)))
            .app_data(web::Data::new(logs.clone()))
            .configure(&configure);
        let app = app.into_factory().map_err(|error| error.error_response());
        let stopping = stopping.clone();
        let http = HttpService::build()
            .graceful_shutdown_signal(move || {
                let stopping = stopping.clone();
                async move { stopping.notified().await }
            })
            .client_request_timeout(HEAD_TIMEOUT)
            .client_disconnect_timeout(CLOSE_TIMEOUT)
            .keep_alive(IDLE_TIMEOUT)
            .on_connect_ext(|connection: &Connection, data: &mut Extensions| {
                data.insert(Rc::clone(&connection.state));
            })
            .finish(map_config(app, |()| AppConfig::default()));
        let connections = Rc::new(Connections::new(connections_max));
        let handshaker = Rc::new(Handshaker::new(logs.clone()));
        // A connection only calls the HTTP service after its handshake, in a future of its own. So
        // each connection needs a shared handle to the service.
        let http = Rc::new(http);
        let shared = fn_factory::<_, (), _, Accepted, _, _>(move || {
            let created = http.new_service(());
            async move { created.await.map(Rc::new) }
        });
        apply_fn_factory(shared, move |socket: TcpStream, http| {
            let connections = Rc::clone(&connections);
            let handshaker = Rc::clone(&handshaker);
            let http = Rc::clone(http);
            let state = connections.open();
            async move {
                let served = async {
                    let peer = socket.peer_addr().ok();
                    let Some(socket) = handshaker.open(socket, peer).await else { return Ok(()) };
                    http.call((Connection::new(socket, &state), Protocol::Http1, peer)).await
                };
                let result = tokio::select! {
                    result = served => result,
                    // Dropping the future closes the socket.
                    () = state.replaced.notified() => Ok(()),
                };
                connections.close(&state);
                result
            }
        })
    })?;
    Ok(server.run())
}

/// What the HTTP service takes.
type Accepted = (Connection, Protocol, Option<SocketAddr>);

/// Makes the TLS handshakes of a server, and reports those that fail.
struct Handshaker {
    tls: Option<TlsServer>,
    logs: Logs,
    lines: LineLimit,
}

impl Handshaker {
    fn new(logs: Logs) -> Self {
        Self { tls: Tls::installed().admin_server(), logs, lines: LineLimit::of_refusals() }
    }

    async fn open(&self, socket: TcpStream, peer: Option<SocketAddr>) -> Option<Socket> {
        // If this fails, responses are only delayed.
        let _ = socket.set_nodelay(true);
        let error = match &self.tls {
            Some(tls) => {
                let mut first = [0; LIVENESS_PING.len()];
                timeout(HEAD_TIMEOUT, socket.peek(&mut first)).await.ok()?.ok()?;
                match timeout(HEAD_TIMEOUT, tls.accept(socket, HTTPS_REQUIRED)).await.ok()? {
                    Ok((socket, _)) => return Some(socket),
                    // Health checks only connect.
                    Err(error) if error.kind() == io::ErrorKind::NotConnected => return None,
                    Err(_) if first == LIVENESS_PING => return None,
                    Err(error) => error.to_string(),
                }
            }
            None => {
                let mut first = [0; 2];
                timeout(HEAD_TIMEOUT, socket.peek(&mut first)).await.ok()?.ok()?;
                if !is_handshake(&first) {
                    return Some(socket.into());
                }
                "it uses HTTPS, but `admin_tls` is off".to_owned()
            }
        };
        let from = peer.map_or_else(String::new, |peer| peer.to_string());
        if self.lines.admit().is_some() {
            info!(
                self.logs.log,
                "admin client refused: its handshake has failed";
                "from" => &from,
                "error" => &error
            );
        }
        let entry = AuditEntry { from, action: "connect".to_owned(), ..AuditEntry::default() };
        self.logs.audit.as_ref()?.write(&entry.ended(Some(error)), Some(RefusalKind::Admin));
        None
    }
}

/// Runs a request after the client has received the previous responses.
async fn in_sequence(
    request: ServiceRequest,
    next: Next<impl MessageBody + 'static>,
) -> Result<ServiceResponse<impl MessageBody>, actix_web::Error> {
    let Some(state) = request.request().conn_data::<Rc<ConnectionState>>().cloned() else {
        return next.call(request).await;
    };
    state.has_request.set(true);
    while state.is_blocked.get() {
        state.unblocked.notified().await;
    }
    let is_page = request.method().is_safe() && !HEALTH_CHECKS.contains(&request.path());
    let pages = if is_page { request.app_data::<web::Data<Semaphore>>().cloned() } else { None };
    let _credit = match &pages {
        Some(pages) => pages.acquire().await.ok(),
        None => None,
    };
    state.is_busy.set(true);
    let response = next.call(request).await;
    state.is_busy.set(false);
    state.has_request.set(false);
    state.resume_reading();
    response
}

/// The state of a connection.
pub(crate) struct ConnectionState {
    /// The client has sent a valid xauth.
    pub(crate) is_trusted: Cell<bool>,
    /// A request waits or runs.
    has_request: Cell<bool>,
    /// A request runs.
    is_busy: Cell<bool>,
    /// The running request reads its body.
    is_reading_body: Cell<bool>,
    /// Wakes the connection when it may read again.
    reader: Cell<Option<Waker>>,
    /// The client does not read the response. The write deadline limits this.
    is_blocked: Cell<bool>,
    unblocked: Notify,
    /// When the last byte was read or written.
    active_at: Cell<Instant>,
    /// Notified when another connection replaces this one.
    replaced: Notify,
}

impl ConnectionState {
    /// Starts or stops reading the body of the current request.
    pub(crate) fn set_reading_body(&self, is_wanted: bool) {
        self.is_reading_body.set(is_wanted);
        self.resume_reading();
    }

    fn resume_reading(&self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }
}

/// All open connections.
struct Connections {
    open: RefCell<Vec<Rc<ConnectionState>>>,
    max: usize,
}

impl Connections {
    fn new(max: usize) -> Self {
        Self { open: RefCell::default(), max: max.min(CONNECTIONS_MAX) }
    }

    /// Adds a connection, and replaces another one if there are too many.
    fn open(&self) -> Rc<ConnectionState> {
        let mut open = self.open.borrow_mut();
        if open.len() >= self.max {
            // `false` sorts first, so connections without a running request are replaced first, and
            // among them the one that has been idle for the longest time.
            let by_idleness = |(_, state): &(usize, &Rc<ConnectionState>)| {
                (state.is_busy.get(), state.active_at.get())
            };
            if let Some((index, _)) = open.iter().enumerate().min_by_key(by_idleness) {
                open.swap_remove(index).replaced.notify_one();
            }
        }
        let state = Rc::new(ConnectionState {
            is_trusted: Cell::new(false),
            has_request: Cell::new(false),
            is_busy: Cell::new(false),
            is_reading_body: Cell::new(false),
            reader: Cell::new(None),
            is_blocked: Cell::new(false),
            unblocked: Notify::new(),
            active_at: Cell::new(Instant::now()),
            replaced: Notify::new(),
        });
        open.push(Rc::clone(&state));
        state
    }

    fn close(&self, state: &Rc<ConnectionState>) {
        self.open.borrow_mut().retain(|open| !Rc::ptr_eq(open, state));
    }
}

/// The socket of a client with a write deadline.
struct Connection {
    socket: Socket,
    state: Rc<ConnectionState>,
    /// Set while the client does not read the response.
    write_deadline: Option<Pin<Box<Sleep>>>,
    /// The last bytes were not parsed yet.
    has_unparsed_bytes: bool,
    /// Pipelined requests that the caller has not got yet.
    pipelined: Vec<u8>,
}

impl Connection {
    fn new(socket: Socket, state: &Rc<ConnectionState>) -> Self {
        Self {
            socket,
            state: Rc::clone(state),
            write_deadline: None,
            has_unparsed_bytes: false,
            pipelined: Vec::new(),
        }
    }

    /// Passes on the bytes up to the end of the second head. So the passed bytes include a short body of the
    /// first request.
    fn pass_on(&mut self, buffer: &mut ReadBuf<'_>) {
        let mut ends = self
            .pipelined
            .windows(HEAD_END.len())
            // Pairs each window with the index of its end.
            .zip(HEAD_END.len()..)
            .filter(|(bytes, _)| *bytes == HEAD_END);
        let len = ends.nth(1).map_or(self.pipelined.len(), |(_, end)| end);
        buffer.put_slice(self.pipelined.drain(..len.min(buffer.remaining())).as_slice());
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.state.is_reading_body.get() {
            if !self.pipelined.is_empty() {
                self.pass_on(buffer);
                return Poll::Ready(Ok(()));
            }
            let read = Pin::new(&mut self.socket).poll_read(context, buffer);
            if read.is_ready() {
                self.state.active_at.set(Instant::now());
            }
            return read;
        }
        if self.state.has_request.get() || self.state.is_blocked.get() {
            self.state.reader.set(Some(context.waker().clone()));
            return Poll::Pending;
        }
        // actix reads until it gets `Pending`, and only then parses. So each chunk is followed by a
        // `Pending` with an immediate wake-up. This lets a request start, which pauses reading,
        // before more requests are taken from the socket.
        if std::mem::take(&mut self.has_unparsed_bytes) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        if self.pipelined.is_empty() {
            let mut bytes = [0; READ_AHEAD_MAX];
            let mut ahead = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut self.socket).poll_read(context, &mut ahead))?;
            self.pipelined.extend_from_slice(ahead.filled());
            host_header::repair(&mut self.pipelined);
        }
        self.has_unparsed_bytes = !self.pipelined.is_empty();
        self.pass_on(buffer);
        self.state.active_at.set(Instant::now());
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.socket).poll_write(context, bytes);
        if written.is_ready() {
            self.state.active_at.set(Instant::now());
            return written;
        }
        self.state.is_blocked.set(true);
        let deadline = self.write_deadline.get_or_insert_with(|| Box::pin(sleep(WRITE_TIMEOUT)));
        deadline.as_mut().poll(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Ends the write deadline. actix only flushes when it has written everything, so a client
    /// cannot extend the deadline by reading one byte at a time.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.write_deadline = None;
        if self.state.is_blocked.replace(false) {
            self.state.unblocked.notify_one();
            self.state.resume_reading();
        }
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// A connection and the client's end of it.
    async fn connect(connections: &Connections) -> (Connection, TcpStream) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, _) = listener.accept().await.unwrap();
        (Connection::new(socket.into(), &connections.open()), client)
    }

    #[tokio::test]
    async fn pipelined_requests_are_passed_on_in_pairs() {
        let (mut connection, mut client) = connect(&Connections::new(CONNECTIONS_MAX)).await;
        let request = b"GET / HTTP/1.1\r\n\r\n";
        client.write_all(&request.repeat(5)).await.unwrap();
        drop(client);
        for count in [2, 2, 1, 0] {
            let mut bytes = [0; READ_AHEAD_MAX];
            let len = connection.read(&mut bytes).await.unwrap();
            assert_eq!(bytes[..len], request.repeat(count));
        }
    }

    #[tokio::test]
    async fn a_client_that_does_not_read_its_response_times_out() {
        let (mut connection, _client) = connect(&Connections::new(CONNECTIONS_MAX)).await;
        tokio::time::pause();
        let begun = Instant::now();
        let error = loop {
            if let Err(error) = connection.write_all(&[0; 1 << 20]).await {
                break error;
            }
        };
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
        assert!(begun.elapsed() >= WRITE_TIMEOUT);
    }

    #[tokio::test]
    async fn the_connection_with_the_longest_idle_time_is_replaced() {
        tokio::time::pause();
        let connections = Connections::new(CONNECTIONS_MAX);
        let mut open = Vec::new();
        for _ in 0..CONNECTIONS_MAX {
            open.push(connections.open());
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        open[0].is_busy.set(true);
        open[1].active_at.set(Instant::now());
        let new = connections.open();
        assert_eq!(connections.open.borrow().len(), CONNECTIONS_MAX);
        open[2].replaced.notified().await;
        connections.close(&open[2]);
        connections.close(&new);
        assert_eq!(connections.open.borrow().len(), CONNECTIONS_MAX - 1);
    }
}
