//! A client that sends raw bytes and returns unparsed replies.
//!
//! It only finds the end of each reply ([`crate::reply`]), so tests compare the exact bytes. All
//! reads have a timeout. It does not read in the background, so a test simulates a slow client by
//! not reading.
//!
//! The functions panic on errors, except those that start with `try_`, which return them.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use rustls::ClientConnection;

use crate::certificates::PemFiles;
use crate::reply::reply_len;
use crate::wait::{DEADLINE, Deadline};

/// A connection to a server or a proxy.
#[derive(Debug)]
pub struct RawClient {
    stream: TcpStream,
    tls: Option<Box<ClientConnection>>,
    // Received bytes of further replies.
    unread: Vec<u8>,
    deadline: Duration,
}

impl RawClient {
    /// Connects. The timeout for reads is [`DEADLINE`].
    ///
    /// # Panics
    /// When nobody listens there.
    #[must_use]
    pub fn connect(addr: SocketAddr) -> Self {
        Self::try_connect(addr).unwrap_or_else(|error| panic!("connect to {addr}: {error}"))
    }

    /// Connects, or returns the error.
    ///
    /// # Errors
    /// What the system says.
    pub fn try_connect(addr: SocketAddr) -> io::Result<Self> {
        let stream = TcpStream::connect_timeout(&addr, DEADLINE)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(DEADLINE))?;
        Ok(Self { stream, tls: None, unread: Vec::new(), deadline: DEADLINE })
    }

    /// Connects to a Unix socket.
    ///
    /// # Panics
    /// When nobody listens there.
    #[must_use]
    pub fn connect_unix(path: &Path) -> Self {
        let stream = UnixStream::connect(path).unwrap_or_else(|error| panic!("connect: {error}"));
        // Both kinds of sockets are read and written with the same system calls.
        let stream = OwnedFd::from(stream).into();
        Self { stream, tls: None, unread: Vec::new(), deadline: DEADLINE }
    }

    /// Continues with TLS. The first request makes the handshake.
    ///
    /// # Panics
    /// When the files are invalid.
    #[must_use]
    pub fn with_tls(mut self, identity: &PemFiles) -> Self {
        let host = std::net::Ipv4Addr::LOCALHOST.into();
        let tls = identity.client_config().and_then(|it| Ok(ClientConnection::new(it, host)?));
        self.tls = Some(Box::new(tls.unwrap_or_else(|error| panic!("{identity:?}: {error}"))));
        self.stream.set_read_timeout(Some(DEADLINE)).unwrap_or_else(|error| panic!("{error}"));
        self
    }

    /// Clones the connection for another thread, to send and read at the same time.
    ///
    /// # Panics
    /// When the system returns an error.
    #[must_use]
    pub fn sender(&self) -> Self {
        let stream = self.stream.try_clone().unwrap_or_else(|error| panic!("share: {error}"));
        assert!(self.tls.is_none(), "a connection with TLS cannot be shared");
        Self { stream, tls: None, unread: Vec::new(), deadline: self.deadline }
    }

    /// Changes the timeout for reads.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// Sends bytes unchanged.
    ///
    /// # Panics
    /// When the connection is closed or the peer does not read.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) {
        self.try_send(bytes).unwrap_or_else(|error| panic!("send: {error}"));
    }

    /// Sends bytes unchanged, or returns the error.
    ///
    /// # Errors
    /// What the system says.
    pub fn try_send(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        let Some(tls) = self.tls.as_deref_mut() else {
            return self.stream.write_all(bytes.as_ref());
        };
        let mut stream = rustls::Stream::new(tls, &mut self.stream);
        stream.write_all(bytes.as_ref()).and_then(|()| stream.flush())
    }

    /// Reads one reply.
    ///
    /// # Panics
    /// When the connection is closed, the timeout expires, or the reply is invalid.
    pub fn read_reply(&mut self) -> Vec<u8> {
        self.try_read_reply().unwrap_or_else(|error| {
            let unread = self.unread.escape_ascii();
            panic!("read a reply: {error}; read so far: `{unread}`")
        })
    }

    /// Reads one reply, or returns the error.
    ///
    /// # Errors
    /// `UnexpectedEof` when the connection was closed, `TimedOut`, `InvalidData` for an invalid
    /// reply, or another error of the system.
    pub fn try_read_reply(&mut self) -> io::Result<Vec<u8>> {
        let deadline = Deadline::after(self.deadline);
        loop {
            let len = reply_len(&self.unread)
                .map_err(|reason| io::Error::new(io::ErrorKind::InvalidData, reason))?;
            if let Some(len) = len {
                let rest = self.unread.split_off(len);
                return Ok(std::mem::replace(&mut self.unread, rest));
            }
            if self.read_some(&deadline)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Reads this number of bytes and passes them to a function as they arrive.
    ///
    /// # Panics
    /// When the connection is closed or the timeout expires.
    pub fn read_pieces(&mut self, mut len: usize, mut take: impl FnMut(&[u8])) {
        let deadline = Deadline::after(self.deadline);
        while len > 0 {
            if self.unread.is_empty() {
                match self.read_some(&deadline) {
                    Ok(0) => panic!("the connection ended {len} bytes too early"),
                    Ok(_) => {}
                    Err(error) => panic!("read {len} more bytes: {error}"),
                }
            }
            let rest = self.unread.split_off(len.min(self.unread.len()));
            take(&self.unread);
            len -= self.unread.len();
            self.unread = rest;
        }
    }

    /// Reads this number of replies and returns all of their bytes.
    ///
    /// # Panics
    /// As [`Self::read_reply`].
    pub fn read_replies(&mut self, count: usize) -> Vec<u8> {
        (0..count).flat_map(|_| self.read_reply()).collect()
    }

    /// Sends a command and returns its reply.
    ///
    /// # Panics
    /// As [`Self::send`] and [`Self::read_reply`].
    pub fn command<A: AsRef<[u8]>>(&mut self, arguments: &[A]) -> Vec<u8> {
        self.send(encode(arguments));
        self.read_reply()
    }

    /// Sends a command and returns its reply as a string.
    ///
    /// # Panics
    /// As [`Self::command`]; invalid UTF-8 is escaped.
    pub fn text<A: AsRef<[u8]>>(&mut self, arguments: &[A]) -> String {
        let reply = self.command(arguments);
        String::from_utf8(reply).unwrap_or_else(|error| error.as_bytes().escape_ascii().to_string())
    }

    /// Sends a command and returns its reply, or the error.
    ///
    /// # Errors
    /// As [`Self::try_send`] and [`Self::try_read_reply`].
    pub fn try_command<A: AsRef<[u8]>>(&mut self, arguments: &[A]) -> io::Result<Vec<u8>> {
        self.try_send(encode(arguments))?;
        self.try_read_reply()
    }

    /// Reads until the connection is closed or reset.
    ///
    /// # Panics
    /// When the connection is not closed in time.
    pub fn read_to_close(&mut self) -> Vec<u8> {
        let deadline = Deadline::after(self.deadline);
        loop {
            match self.read_some(&deadline) {
                Ok(0) => return std::mem::take(&mut self.unread),
                Ok(_) => {}
                // The peer has closed the connection with unread data. Everything that it sent
                // before has been received.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {
                    return std::mem::take(&mut self.unread);
                }
                Err(error) => {
                    let unread = self.unread.escape_ascii();
                    panic!("wait for the end of the connection: {error}; read: `{unread}`")
                }
            }
        }
    }

    /// Waits until the peer closes the connection.
    ///
    /// # Panics
    /// When it sends data, or does not close the connection in time.
    pub fn expect_closed(&mut self) {
        let rest = self.read_to_close();
        assert!(rest.is_empty(), "before the end of the connection: `{}`", rest.escape_ascii());
    }

    /// Shuts down the sending half of the connection. Replies can still be read.
    ///
    /// # Panics
    /// When the connection is closed.
    pub fn close_write(&mut self) {
        self.try_close_write().unwrap_or_else(|error| panic!("close the sending half: {error}"));
    }

    /// The same, or returns the error.
    ///
    /// # Errors
    /// What the system says.
    pub fn try_close_write(&mut self) -> io::Result<()> {
        self.stream.shutdown(Shutdown::Write)
    }

    fn read_some(&mut self, deadline: &Deadline) -> io::Result<usize> {
        let left = deadline.remaining().ok_or(io::ErrorKind::TimedOut)?;
        self.stream.set_read_timeout(Some(left))?;
        let mut chunk = [0; 64 * 1024];
        let read = match self.tls.as_deref_mut() {
            Some(tls) => rustls::Stream::new(tls, &mut self.stream).read(&mut chunk),
            None => self.stream.read(&mut chunk),
        };
        let read = match read {
            // Linux returns this error for a read timeout.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(io::ErrorKind::TimedOut.into());
            }
            other => other?,
        };
        self.unread.extend_from_slice(chunk.get(..read).unwrap_or_default());
        Ok(read)
    }
}

/// Encodes a command as an array of bulk strings.
#[must_use]
pub fn encode<A: AsRef<[u8]>>(arguments: &[A]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        let argument = argument.as_ref();
        bytes.extend_from_slice(format!("${}\r\n", argument.len()).as_bytes());
        bytes.extend_from_slice(argument);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

#[cfg(test)]
mod tests;
