//! The sockets of the proxy, to clients and to servers.
//!
//! [`Socket`] hides the kind of a connection: TCP or a Unix socket, TLS, or with the feature `sim` one end of a pipe in memory (`memory`). A new
//! kind is a new case of `Stream`. Optimizations that need the descriptor ask for it with `Socket::as_plain`,
//! and each has a fallback for sockets without one.

use std::io::{self, IoSlice};
use std::os::fd::{AsFd, OwnedFd};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use routing::BackendAddr;
use rustix::net::SendFlags;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};
use tokio::task::coop::has_budget_remaining;

use crate::tls::{Tls, TlsStream};

/// A connection.
#[derive(Debug)]
pub struct Socket(Stream<TcpStream>);

/// An accepted connection that is being sent from the listener's thread to a worker's thread.
#[derive(Debug)]
pub struct AcceptedSocket(Stream<std::net::TcpStream>);

#[derive(Debug)]
enum Stream<T> {
    /// A socket without TLS. It may also be a Unix socket: see [`from_unix`].
    Tcp(T),
    Tls(Box<TlsStream<T>>),
    #[cfg(any(test, feature = "sim"))]
    Memory(tokio::io::DuplexStream),
}

macro_rules! with_stream {
    ($stream:expr, |$io:ident| $body:expr) => {
        match $stream {
            Stream::Tcp($io) => $body,
            Stream::Tls($io) => $body,
            #[cfg(any(test, feature = "sim"))]
            Stream::Memory($io) => $body,
        }
    };
}

impl Socket {
    /// The TCP connection, if its bytes are those of the protocol.
    #[inline]
    pub(crate) fn as_plain(&self) -> Option<&TcpStream> {
        match &self.0 {
            Stream::Tcp(io) => Some(io),
            #[cfg(any(test, feature = "sim"))]
            Stream::Memory(_) => None,
            Stream::Tls(_) => None,
        }
    }

    /// Whether the connection is encrypted. No other process can continue such a connection.
    #[must_use]
    pub fn is_tls(&self) -> bool {
        matches!(self.0, Stream::Tls(_))
    }
}

impl<T> Stream<T> {
    fn map<U>(self, change: impl FnOnce(T) -> io::Result<U>) -> io::Result<Stream<U>> {
        Ok(match self {
            Self::Tcp(io) => Stream::Tcp(change(io)?),
            Self::Tls(io) => Stream::Tls(Box::new(io.map(change)?)),
            #[cfg(any(test, feature = "sim"))]
            Self::Memory(io) => Stream::Memory(io),
        })
    }
}

impl From<TlsStream<TcpStream>> for Socket {
    fn from(io: TlsStream<TcpStream>) -> Self {
        Self(Stream::Tls(Box::new(io)))
    }
}

impl From<TcpStream> for Socket {
    fn from(io: TcpStream) -> Self {
        Self(Stream::Tcp(io))
    }
}

impl From<std::net::TcpStream> for AcceptedSocket {
    fn from(io: std::net::TcpStream) -> Self {
        Self(Stream::Tcp(io))
    }
}

#[cfg(any(test, feature = "sim"))]
impl From<tokio::io::DuplexStream> for AcceptedSocket {
    fn from(io: tokio::io::DuplexStream) -> Self {
        Self(Stream::Memory(io))
    }
}

impl AsyncRead for Socket {
    #[inline]
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        with_stream!(&mut self.get_mut().0, |io| Pin::new(io).poll_read(cx, buffer))
    }
}

impl AsyncWrite for Socket {
    #[inline]
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        with_stream!(&mut self.get_mut().0, |io| Pin::new(io).poll_write(cx, bytes))
    }

    #[inline]
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        with_stream!(&mut self.get_mut().0, |io| Pin::new(io).poll_write_vectored(cx, pieces))
    }

    fn is_write_vectored(&self) -> bool {
        with_stream!(&self.0, |io| io.is_write_vectored())
    }

    #[inline]
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_stream!(&mut self.get_mut().0, |io| Pin::new(io).poll_flush(cx))
    }

    #[inline]
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_stream!(&mut self.get_mut().0, |io| Pin::new(io).poll_shutdown(cx))
    }
}

/// Connects to a server. Host names are resolved at each call. A `keepalive` of zero disables TCP
/// keepalive.
///
/// # Errors
/// The connection cannot be opened.
pub(crate) async fn connect(
    addr: &BackendAddr,
    keepalive: Duration,
    is_plain: bool,
) -> io::Result<Socket> {
    #[cfg(feature = "sim")]
    if let Some(connecting) = crate::memory::connect(addr) {
        let refused = |_| io::ErrorKind::ConnectionRefused.into();
        return connecting.await.map(|io| Socket(Stream::Memory(io))).map_err(refused);
    }
    if let Some(path) = addr.path() {
        return from_unix(UnixStream::connect(path).await?).map(Socket::from);
    }
    let io = crate::names::connect(addr).await?;
    configure(&io, keepalive)?;
    if !is_plain && uses_tls(addr) {
        // The future is large, and most connections do not need it.
        return Box::pin(Tls::installed().backend.connect(io, addr.host())).await;
    }
    Ok(io.into())
}

/// Whether connections to a server are encrypted.
#[must_use]
pub fn uses_tls(addr: &BackendAddr) -> bool {
    addr.is_tls() || (Tls::installed().backend.is_enabled() && addr.path().is_none())
}

/// A Unix socket in the type for TCP. It needs the same system calls, so it gets all optimizations; only the addresses and the
/// options of TCP are missing.
fn from_unix(io: UnixStream) -> io::Result<TcpStream> {
    TcpStream::from_std(OwnedFd::from(io.into_std()?).into())
}

/// Sets the options of every TCP connection: small writes are sent immediately, and keepalive
/// detects a peer that is no longer reachable.
///
/// # Errors
/// A system call fails.
pub fn configure(io: &impl AsFd, keepalive: Duration) -> io::Result<()> {
    let io = SockRef::from(io);
    io.set_tcp_nodelay(true)?;
    if keepalive.is_zero() {
        return io.set_keepalive(false);
    }
    io.set_tcp_keepalive(&TcpKeepalive::new().with_time(keepalive).with_interval(keepalive / 3))
}

/// Detaches an accepted connection from the listener's thread, for [`adopt`].
///
/// # Errors
/// A system call fails.
pub fn hand_over(io: Socket) -> io::Result<AcceptedSocket> {
    io.0.map(TcpStream::into_std).map(AcceptedSocket)
}

/// Returns a second descriptor of a connection, for another process or another session.
///
/// # Errors
/// The socket has TLS, or a system call fails.
pub fn duplicate(io: &Socket) -> io::Result<OwnedFd> {
    let Some(io) = io.as_plain() else { return Err(io::ErrorKind::Unsupported.into()) };
    io.as_fd().try_clone_to_owned()
}

/// Attaches a duplicated connection to this thread.
///
/// # Errors
/// A system call fails.
pub fn attach(socket: OwnedFd) -> io::Result<Socket> {
    let io = TcpStream::from_std(socket.into())?;
    Ok(io.into())
}

/// Waits until a read would return something: bytes, the end, or an error.
pub fn poll_readable(io: &Socket, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
    let Some(io) = io.as_plain() else { return Poll::Ready(Ok(())) };
    io.poll_read_ready(cx)
}

/// Lets one task wait for the input of a socket. The task is often woken for other reasons. Then the check costs one load,
/// and not a new registration of its waker.
///
/// A task that reads without calling [`Self::is_readable`] first must replace this value with the default.
#[derive(Debug, Default)]
pub struct InputWatch {
    /// The task's waker is registered with the socket, and stays registered until the socket becomes readable.
    is_registered: bool,
}

impl InputWatch {
    /// Whether a read may return something. If not, the task is woken when that changes.
    #[inline]
    pub fn is_readable(&mut self, io: &Socket, cx: &mut Context<'_>) -> bool {
        let Some(io) = io.as_plain() else { return true };
        // With an empty operation, `try_io` only reads the readiness that tokio has stored.
        if io.try_io(Interest::READABLE, || Ok(())).is_ok() {
            self.is_registered = false;
            return true;
        }
        if self.is_registered {
            return false;
        }
        // When a task has used up its budget of tokio's cooperative scheduling, tokio registers no
        // waker and polls the task again instead.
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
/// The write fails.
#[inline(always)]
pub fn write_now(io: &Socket, bytes: &[u8]) -> io::Result<usize> {
    let Some(io) = io.as_plain() else { return Ok(0) };
    // Rust programs ignore SIGPIPE, so the flag `NOSIGNAL` is not needed.
    match rustix::net::send(io, bytes, SendFlags::empty()) {
        Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => Ok(0),
        result => Ok(result?),
    }
}

/// Attaches an accepted connection to this thread.
///
/// # Errors
/// A system call fails.
pub fn adopt(accepted: AcceptedSocket) -> io::Result<Socket> {
    accepted.0.map(TcpStream::from_std).map(Socket)
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;
    use crate::pipe::{self, Pipes};

    #[tokio::test]
    async fn without_a_descriptor_all_bytes_use_ordinary_reads_and_writes() {
        let (near, mut far) = duplex(64);
        let mut socket = adopt(near.into()).unwrap();
        far.write_all(b"in").await.unwrap();
        let mut cx = Context::from_waker(Waker::noop());
        assert!(InputWatch::default().is_readable(&socket, &mut cx));
        assert!(poll_readable(&socket, &mut cx).is_ready());
        assert!(Pipes::default().fill(&socket, 2).is_none());
        assert!(pipe::peek(&socket, &mut [0; 2]).is_empty());
        assert_eq!(write_now(&socket, b"no").unwrap(), 0);
        assert_eq!(duplicate(&socket).unwrap_err().kind(), io::ErrorKind::Unsupported);
        socket.write_all(b"ok").await.unwrap();
        let read = [socket.read_u16().await.unwrap(), far.read_u16().await.unwrap()];
        assert_eq!(read.map(u16::to_be_bytes), [*b"in", *b"ok"]);
    }
}
