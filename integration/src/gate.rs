//! A TCP proxy between a client and a server, which can delay data or close connections.
//!
//! ```text
//!             freeze                connections stay open, new ones are accepted, no data is
//!        .--------------> frozen    forwarded, not even the end of a connection, until pass()
//!  passing <------------'
//!        '--------------> cut       connections are closed, new ones refused, until pass()
//!              cut
//! ```
//! [`Gate::hold_replies`] delays only the replies of some connections. Clients use the address of the gate instead of
//! that of the server. It always stays the same.
//!
//! Bounds: two threads per connection, and one buffer per direction.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use crate::log::note_fault;
use crate::ports::free_port;
use crate::wait::{DEADLINE, wait_until};

/// The mode of the gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Passing,
    Frozen,
    Cut,
}

/// Sees the requests that pass a gate.
pub trait Watch: std::fmt::Debug + Send + Sync {
    /// Gets the next bytes of a client. They wait until it returns.
    fn see(&self, request: &[u8]);
}

/// State shared by the threads.
#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
    watch: Option<Arc<dyn Watch>>,
}

#[derive(Debug)]
struct State {
    mode: Mode,
    // Where new connections lead.
    server: SocketAddr,
    // Both sockets of each connection, to close them. Closed ones are removed with the next connection.
    streams: Vec<TcpStream>,
    // A client that sends this text gets no more replies.
    trigger: Option<&'static str>,
}

/// See the module.
#[derive(Debug)]
pub struct Gate {
    addr: SocketAddr,
    shared: Arc<Shared>,
    // `None` while the gate is cut and does not listen.
    acceptor: Option<JoinHandle<()>>,
}

impl Gate {
    /// Starts a gate for a server, in the mode `passing`.
    ///
    /// # Panics
    /// When no port is free.
    #[must_use]
    pub fn before(server: SocketAddr) -> Self {
        Self::start(server, None)
    }

    /// The same with somebody who sees the requests.
    #[must_use]
    pub fn watched(server: SocketAddr, watch: Arc<dyn Watch>) -> Self {
        Self::start(server, Some(watch))
    }

    fn start(server: SocketAddr, watch: Option<Arc<dyn Watch>>) -> Self {
        let state = State { mode: Mode::Passing, server, streams: Vec::new(), trigger: None };
        let shared = Shared { state: Mutex::new(state), changed: Condvar::new(), watch };
        let shared = Arc::new(shared);
        let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let listener =
            TcpListener::bind(addr).unwrap_or_else(|error| panic!("bind {addr}: {error}"));
        let acceptor = Some(accept_on(listener, &shared));
        Self { addr, shared, acceptor }
    }

    /// Where clients connect.
    #[must_use]
    pub fn addr(&self) -> SocketAddr {
        self.addr
    }

    /// Leads new connections to another server, like a host name that changes. Open ones stay as they are.
    pub fn lead_to(&self, server: SocketAddr) {
        self.shared.lock().server = server;
    }

    /// Forwards all data, including data that was delayed.
    ///
    /// # Panics
    /// When another process has taken the port of the gate while it was cut.
    pub fn pass(&mut self) {
        self.shared.lock().trigger = None;
        self.shared.change(Mode::Passing);
        if self.acceptor.is_none() {
            let listener = wait_until("the port of the gate is free", DEADLINE, || {
                TcpListener::bind(self.addr)
            });
            self.acceptor = Some(accept_on(listener, &self.shared));
        }
    }

    /// Delays all data in both directions. New connections are accepted, but receive nothing.
    ///
    /// # Panics
    /// When the gate is cut.
    pub fn freeze(&mut self) {
        assert!(self.acceptor.is_some(), "a gate that is cut cannot be frozen");
        note_fault();
        self.shared.change(Mode::Frozen);
    }

    /// Delays the replies of each connection from the moment in which its client sends this text, until [`Self::pass`].
    /// The server still receives all requests.
    pub fn hold_replies(&self, trigger: &'static str) {
        note_fault();
        self.shared.lock().trigger = Some(trigger);
    }

    /// Closes all connections and refuses new ones.
    ///
    /// # Panics
    /// When the gate's own thread has panicked.
    pub fn cut(&mut self) {
        note_fault();
        self.shared.change(Mode::Cut);
        if let Some(acceptor) = self.acceptor.take() {
            // Wakes the thread, which checks the mode. It closes the port before it ends.
            let _ = TcpStream::connect(self.addr);
            assert!(acceptor.join().is_ok(), "the gate failed, see above");
        }
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.cut();
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        // Every change is atomic, so the state is valid even after a panic.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, mode: Mode) {
        let mut state = self.lock();
        state.mode = mode;
        if mode == Mode::Cut {
            for stream in state.streams.drain(..) {
                let _ = stream.shutdown(Shutdown::Both);
            }
        }
        drop(state);
        self.changed.notify_all();
    }

    fn is_trigger(&self, bytes: &[u8]) -> bool {
        let trigger = self.lock().trigger;
        trigger.is_some_and(|text| bytes.windows(text.len()).any(|part| part == text.as_bytes()))
    }

    /// Waits while the gate is frozen, or holds these replies. Returns false if it is cut.
    fn may_pass(&self, is_held: bool) -> bool {
        let frozen = |state: &mut State| match state.mode {
            Mode::Passing => is_held && state.trigger.is_some(),
            Mode::Frozen => true,
            Mode::Cut => false,
        };
        let state = self.changed.wait_while(self.lock(), frozen);
        state.unwrap_or_else(PoisonError::into_inner).mode == Mode::Passing
    }

    /// Registers a socket, to close it when the gate is cut. Returns false if it is already cut.
    fn note(&self, stream: &TcpStream) -> io::Result<bool> {
        let stream = stream.try_clone()?;
        let mut state = self.lock();
        // Those of closed connections have no peer.
        state.streams.retain(|stream| stream.peer_addr().is_ok());
        state.streams.push(stream);
        Ok(state.mode != Mode::Cut)
    }
}

fn accept_on(listener: TcpListener, shared: &Arc<Shared>) -> JoinHandle<()> {
    let shared = Arc::clone(shared);
    std::thread::spawn(move || {
        let mut connections: Vec<JoinHandle<_>> = Vec::new();
        for client in listener.incoming() {
            // Dropping the handle of a thread that ends at this moment can crash the process, because of a bug in glibc
            // (19951).
            for ended in connections.extract_if(.., |connection| connection.is_finished()) {
                let _ = ended.join();
            }
            if shared.lock().mode == Mode::Cut {
                return;
            }
            let shared = Arc::clone(&shared);
            let connect = move |client: io::Result<TcpStream>| join(client?, &shared);
            // If connecting fails, the connection of the client is closed.
            connections.push(std::thread::spawn(move || connect(client)));
        }
    })
}

/// Connects a client to the server when the gate is passing.
fn join(client: TcpStream, shared: &Arc<Shared>) -> io::Result<()> {
    if !shared.note(&client)? || !shared.may_pass(false) {
        return client.shutdown(Shutdown::Both);
    }
    let server = shared.lock().server;
    let connected = TcpStream::connect(server);
    let server = match connected {
        Ok(server) if shared.note(&server)? => server,
        Ok(_) | Err(_) => return client.shutdown(Shutdown::Both),
    };
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_server) = (client.try_clone()?, server.try_clone()?);
    let is_held = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let may_reply = |_: &[u8]| shared.may_pass(is_held.load(Ordering::SeqCst));
        let back = scope.spawn(move || carry(server, client, may_reply));
        carry(from_client, to_server, |request| {
            shared.watch.iter().for_each(|watch| watch.see(request));
            is_held.fetch_or(shared.is_trigger(request), Ordering::SeqCst);
            shared.may_pass(false)
        });
        back.join().map_err(|_| io::Error::other("the other direction has failed"))
    })
}

/// Forwards data and the end of the connection in one direction.
fn carry(mut from: TcpStream, mut to: TcpStream, may_pass: impl Fn(&[u8]) -> bool) {
    let mut chunk = vec![0; 64 * 1024];
    loop {
        let read = from.read(&mut chunk).unwrap_or(0);
        let bytes = chunk.get(..read).unwrap_or_default();
        if !may_pass(bytes) {
            return;
        }
        if bytes.is_empty() || to.write_all(bytes).is_err() {
            break;
        }
    }
    let _ = to.shutdown(Shutdown::Both);
    let _ = from.shutdown(Shutdown::Both);
}

#[cfg(test)]
mod tests;
