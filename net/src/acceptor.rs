//! Accepts TCP connections with few system calls.
//!
//! A connection is not attached to this thread, because another worker may use it. On Linux, it inherits its options from the
//! listening socket.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::Interest;

use crate::socket::configure;

/// A listening socket.
#[derive(Debug)]
pub struct Acceptor {
    listener: mio::net::TcpListener,
    /// A second handle of the listening socket. Only this type of tokio lets its user wait for a
    /// socket, and then make the system call.
    readiness: tokio::net::TcpStream,
    keepalive: Duration,
    /// The address of the listener. `None` if it listens on all addresses.
    local: Option<SocketAddr>,
    /// New connections inherit their options from the listening socket.
    are_options_inherited: bool,
    /// The backlog may still have connections that arrived before the options of the listening socket were set.
    has_older: bool,
}

/// A new connection. It does not block, sends small writes immediately, and has TCP keepalive.
#[derive(Debug)]
pub struct Accepted {
    /// Its socket.
    pub io: TcpStream,
    /// The address of the client.
    pub peer: SocketAddr,
    /// The address to which the client has connected. `None` for a Unix socket.
    pub local: Option<SocketAddr>,
}

impl Acceptor {
    /// A `keepalive` of zero disables TCP keepalive.
    ///
    /// # Errors
    /// A system call fails.
    pub fn new(listener: tokio::net::TcpListener, keepalive: Duration) -> io::Result<Self> {
        let listener = mio::net::TcpListener::from_std(listener.into_std()?);
        Ok(Self {
            keepalive,
            local: Some(listener.local_addr()?).filter(|addr| !addr.ip().is_unspecified()),
            are_options_inherited: cfg!(target_os = "linux")
                && configure(&listener, keepalive).is_ok(),
            has_older: true,
            readiness: tokio::net::TcpStream::from_std(
                listener.as_fd().try_clone_to_owned()?.into(),
            )?,
            listener,
        })
    }

    /// Returns the next connection.
    ///
    /// # Errors
    /// A system call fails.
    pub fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Accepted>> {
        loop {
            ready!(self.readiness.poll_read_ready(cx))?;
            let (io, peer) =
                match self.readiness.try_io(Interest::READABLE, || self.listener.accept()) {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                        // The backlog is empty, so all further connections inherit the options.
                        self.has_older = false;
                        continue;
                    }
                    accepted => accepted?,
                };
            let has_options = self.are_options_inherited && !self.has_older;
            // `configure` fails if the client has already disconnected. Such a connection is
            // skipped.
            if has_options || configure(&io, self.keepalive).is_ok() {
                let local = self.local.or_else(|| io.local_addr().ok());
                return Poll::Ready(Ok(Accepted { io: io.into(), peer, local }));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io::Read as _;
    use std::net::Ipv4Addr;

    use socket2::SockRef;

    use super::*;

    #[tokio::test]
    async fn earlier_and_later_connections_have_their_options() {
        for (earlier, seconds) in [(0, 60), (60, 0), (30, 60)] {
            let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            let addr = listener.local_addr().unwrap();
            // As after the replacement of a process with other settings.
            configure(&listener, Duration::from_secs(earlier)).unwrap();
            let mut client = TcpStream::connect(addr).unwrap();
            let mut acceptor = Acceptor::new(listener, Duration::from_secs(seconds)).unwrap();
            for _ in 0..2 {
                let Accepted { mut io, peer, local } =
                    poll_fn(|cx| acceptor.poll_accept(cx)).await.unwrap();
                assert_eq!((peer, local), (client.local_addr().unwrap(), Some(addr)));
                assert_eq!(io.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
                let socket = SockRef::from(&io);
                assert!(socket.tcp_nodelay().unwrap());
                let time = socket.keepalive().unwrap().then(|| socket.tcp_keepalive_time());
                assert_eq!(time.map_or(0, |time| time.unwrap().as_secs()), seconds);
                assert!(poll_fn(|cx| Poll::Ready(acceptor.poll_accept(cx))).await.is_pending());
                assert!(!acceptor.has_older);
                client = TcpStream::connect(addr).unwrap();
            }
        }
    }
}
