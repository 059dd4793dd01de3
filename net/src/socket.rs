//! The sockets of the proxy, to clients and to servers.
//!
//! A [`Socket`] is tokio's `TcpStream`. With the feature `sim` it can also be one end of a pipe in
//! memory (`memory`), so that a simulation can run the real actors on a simulated network.
//!
//! To add TLS for servers, make [`Socket`] an enum of both streams and do the TLS handshake in
//! [`connect`]; every connection to a server is opened there.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::task::{Context, Poll};
use std::time::Duration;

use routing::BackendAddr;
use rustix::net::SendFlags;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::task::coop::has_budget_remaining;

#[cfg(feature = "sim")]
pub use crate::memory::{AcceptedSocket, Socket};

/// A connection.
#[cfg(not(feature = "sim"))]
pub type Socket = TcpStream;

/// An accepted connection that is being sent from the listener's thread to a worker's thread.
#[cfg(not(feature = "sim"))]
pub type AcceptedSocket = std::net::TcpStream;

/// Connects to a server. Host names are resolved at each call. A `keepalive` of zero disables TCP
/// keepalive.
///
/// # Errors
/// Those of the operating system.
pub async fn connect(addr: &BackendAddr, keepalive: Duration) -> io::Result<Socket> {
    #[cfg(feature = "sim")]
    if let Some(connecting) = crate::memory::connect(addr) {
        let refused = |_| io::ErrorKind::ConnectionRefused.into();
        return connecting.await.map(Socket::Memory).map_err(refused);
    }
    let io = TcpStream::connect((addr.host(), addr.port())).await?;
    configure(&io, keepalive)?;
    #[cfg(feature = "sim")]
    let io = Socket::Tcp(io);
    Ok(io)
}

/// Sets the options of every TCP connection: small writes are sent immediately, and keepalive
/// detects a peer that is no longer reachable.
///
/// # Errors
/// Those of the operating system.
pub fn configure(io: &TcpStream, keepalive: Duration) -> io::Result<()> {
    io.set_nodelay(true)?;
    if !keepalive.is_zero() {
        let keepalive = TcpKeepalive::new().with_time(keepalive).with_interval(keepalive / 3);
        SockRef::from(io).set_tcp_keepalive(&keepalive)?;
    }
    Ok(())
}

/// Detaches an accepted connection from the listener's thread, for [`adopt`].
///
/// # Errors
/// Those of the operating system.
pub fn hand_over(io: TcpStream) -> io::Result<AcceptedSocket> {
    let io = io.into_std()?;
    #[cfg(feature = "sim")]
    let io = AcceptedSocket::Tcp(io);
    Ok(io)
}

/// Returns a second descriptor of a connection, for another process or another session.
///
/// # Errors
/// Those of the operating system.
pub fn duplicate(io: &Socket) -> io::Result<OwnedFd> {
    #[cfg(feature = "sim")]
    let Socket::Tcp(io) = io else { return Err(io::ErrorKind::Unsupported.into()) };
    io.as_fd().try_clone_to_owned()
}

/// Attaches a duplicated connection to this thread.
///
/// # Errors
/// Those of the operating system.
pub fn attach(socket: OwnedFd) -> io::Result<Socket> {
    let io = TcpStream::from_std(socket.into())?;
    #[cfg(feature = "sim")]
    let io = Socket::Tcp(io);
    Ok(io)
}

/// Waits until a read would return something: bytes, the end, or an error.
pub fn poll_readable(io: &Socket, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    #[cfg(feature = "sim")]
    let Socket::Tcp(io) = io else { return Poll::Ready(Ok(())) };
    io.poll_read_ready(cx)
}

/// Lets one task wait for the input of a socket. The task is often woken for other reasons. Then the check costs one load,
/// and not a new registration of its waker.
///
/// A task that reads without calling [`Self::is_readable`] first must replace this value with the default.
#[derive(Debug, Default)]
pub struct InputWatch {
    /// The socket has the waker. It keeps it until it becomes readable.
    is_registered: bool,
}

impl InputWatch {
    /// Whether a read may return something. If not, the task is woken when that changes.
    #[inline]
    pub fn is_readable(&mut self, io: &Socket, cx: &mut Context<'_>) -> bool {
        #[cfg(feature = "sim")]
        let Socket::Tcp(io) = io else { return true };
        if io.try_io(Interest::READABLE, || Ok(())).is_ok() {
            self.is_registered = false;
            return true;
        }
        if self.is_registered {
            return false;
        }
        // Without budget, tokio registers nothing and polls the task again.
        let has_budget = has_budget_remaining();
        let is_readable = io.poll_read_ready(cx).is_ready();
        self.is_registered = has_budget && !is_readable;
        is_readable
    }
}

/// Writes without asking tokio whether the socket has room, which it nearly always has. Returns the number of written bytes:
/// 0 if the caller has to use `poll_write`.
///
/// # Errors
/// Those of the operating system.
#[inline(always)]
pub fn write_now(io: &Socket, bytes: &[u8]) -> io::Result<usize> {
    #[cfg(feature = "sim")]
    let Socket::Tcp(io) = io else { return Ok(0) };
    // Rust programs ignore SIGPIPE.
    match rustix::net::send(io, bytes, SendFlags::empty()) {
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => Ok(0),
        result => Ok(result?),
    }
}

/// Attaches an accepted connection to this thread.
///
/// # Errors
/// Those of the operating system.
pub fn adopt(accepted: AcceptedSocket) -> io::Result<Socket> {
    #[cfg(not(feature = "sim"))]
    return TcpStream::from_std(accepted);
    #[cfg(feature = "sim")]
    match accepted {
        AcceptedSocket::Tcp(io) => TcpStream::from_std(io).map(Socket::Tcp),
        AcceptedSocket::Memory(io) => Ok(Socket::Memory(io)),
    }
}
