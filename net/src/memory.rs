//! Connections in memory, for the simulation (`sim/`). This module exists only with the feature
//! `sim`, which no build of the proxy has.
//!
//! A simulation runs many proxies on one thread. It sets the [`Connector`] of that thread, which then
//! opens every connection to a server.

use std::cell::RefCell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use routing::BackendAddr;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

/// An attempt to connect. The connection is refused when the sender is dropped.
pub type PendingConnection = oneshot::Receiver<DuplexStream>;

/// Opens connections to servers.
pub type Connector = Box<dyn Fn(&BackendAddr) -> PendingConnection>;

thread_local! {
    static CONNECTOR: RefCell<Option<Connector>> = const { RefCell::new(None) };
}

/// Sets the connector of this thread; `None` restores TCP.
pub fn set_connector(connector: Option<Connector>) {
    CONNECTOR.with(|current| current.replace(connector));
}

/// Whether this thread runs a simulation. Other threads must not take part in it.
#[must_use]
pub fn is_simulated() -> bool {
    CONNECTOR.with(|connector| connector.borrow().is_some())
}

pub(crate) fn connect(addr: &BackendAddr) -> Option<PendingConnection> {
    CONNECTOR.with(|connector| connector.borrow().as_ref().map(|connect| connect(addr)))
}

/// A connection over TCP or in memory.
#[derive(Debug)]
pub enum Socket {
    /// A TCP connection.
    Tcp(TcpStream),
    /// One end of a pipe.
    Memory(DuplexStream),
}

/// A connection that is being sent to a worker's thread.
#[derive(Debug)]
pub enum AcceptedSocket {
    /// A TCP connection.
    Tcp(std::net::TcpStream),
    /// One end of a pipe.
    Memory(DuplexStream),
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(io) => Pin::new(io).poll_read(cx, buffer),
            Self::Memory(io) => Pin::new(io).poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(io) => Pin::new(io).poll_write(cx, bytes),
            Self::Memory(io) => Pin::new(io).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(io) => Pin::new(io).poll_write_vectored(cx, pieces),
            Self::Memory(io) => Pin::new(io).poll_write_vectored(cx, pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Tcp(io) => io.is_write_vectored(),
            Self::Memory(io) => io.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(io) => Pin::new(io).poll_flush(cx),
            Self::Memory(io) => Pin::new(io).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(io) => Pin::new(io).poll_shutdown(cx),
            Self::Memory(io) => Pin::new(io).poll_shutdown(cx),
        }
    }
}
