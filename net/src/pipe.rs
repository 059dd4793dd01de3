//! Passes bytes from one socket to another without copying them, with `splice` of Linux.
//!
//! ```text
//! socket ─ fill ─► pipe ─ send ─► socket      the kernel only passes on references to its pages
//!                    └─ into memory: what the socket has not accepted
//! ```
//!
//! Callers use ordinary reads and writes whenever a function of this module makes no progress. The ordinary
//! calls report the errors of sockets.
//!
//! Bounds: [`PIPES_MAX`] pipes per [`Pipes`], each with two file descriptors. No pipe is opened while the
//! process uses half of its file descriptors, because connections are more important.

use std::cell::{Cell, RefCell};
use std::io::{self, PipeReader, PipeWriter, Read as _};
use std::os::fd::AsFd;
use std::sync::Arc;

use rustix::net::RecvFlags;
use tokio::io::Interest;

use crate::Socket;

/// A pipe is in use for one turn of the event loop, so a few are enough.
const PIPES_MAX: usize = 8;

/// The pipes of one thread. They are opened when they are needed.
#[derive(Debug, Default)]
pub struct Pipes {
    empty: RefCell<Vec<Pipe>>,
    /// Counts the open pipes: each of them holds a reference.
    open: Arc<()>,
    /// The system has refused a pipe since the last [`Pipes::close_empty`].
    is_refused: Cell<bool>,
}

/// A pipe with bytes of a socket.
#[derive(Debug)]
pub struct Pipe {
    reader: PipeReader,
    writer: PipeWriter,
    bytes: usize,
    _open: Arc<()>,
}

impl Pipes {
    /// Moves up to `len` bytes from a socket into a pipe. `None` if it has moved nothing.
    pub fn fill(&self, io: &Socket, len: usize) -> Option<Pipe> {
        let io = io.as_plain()?;
        let mut pipe = self.take()?;
        // The pipe is empty, so only the socket can block.
        pipe.bytes = io.try_io(Interest::READABLE, || splice(io, &pipe.writer, len)).unwrap_or(0);
        if pipe.bytes == 0 {
            self.empty.borrow_mut().push(pipe);
            return None;
        }
        Some(pipe)
    }

    /// Returns the remaining bytes of a pipe, and keeps the pipe for the next use.
    ///
    /// # Errors
    /// The pipe cannot be read.
    pub fn drain(&self, mut pipe: Pipe) -> io::Result<Vec<u8>> {
        let mut rest = vec![0; std::mem::take(&mut pipe.bytes)];
        // This does not block, because the pipe has these bytes.
        pipe.reader.read_exact(&mut rest)?;
        self.empty.borrow_mut().push(pipe);
        Ok(rest)
    }

    /// Closes the pipes that are not in use.
    pub fn close_empty(&self) {
        self.empty.borrow_mut().clear();
        self.is_refused.set(false);
    }

    fn take(&self) -> Option<Pipe> {
        let empty = self.empty.borrow_mut().pop();
        if empty.is_some() || self.is_refused.get() || Arc::strong_count(&self.open) > PIPES_MAX {
            return empty;
        }
        let (reader, writer) = open().inspect_err(|_| self.is_refused.set(true)).ok()?;
        Some(Pipe { reader, writer, bytes: 0, _open: Arc::clone(&self.open) })
    }
}

impl Pipe {
    /// The number of bytes in the pipe.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Moves as many bytes to a socket as it accepts now, and returns their number.
    pub fn send(&mut self, io: &Socket) -> usize {
        let Some(io) = io.as_plain() else { return 0 };
        let sent = splice(&self.reader, io, self.bytes).unwrap_or(0);
        self.bytes -= sent;
        sent
    }
}

/// The next bytes of a socket, which stay in it. Empty if there are none.
pub fn peek<'b>(io: &Socket, buffer: &'b mut [u8]) -> &'b [u8] {
    let Some(io) = io.as_plain() else { return &[] };
    let peek = || Ok(rustix::net::recv(io, &mut *buffer, RecvFlags::PEEK)?.0);
    let len = io.try_io(Interest::READABLE, peek).unwrap_or(0);
    buffer.get(..len).unwrap_or_default()
}

#[cfg(target_os = "linux")]
fn open() -> io::Result<(PipeReader, PipeWriter)> {
    use std::os::fd::AsRawFd as _;

    use rustix::process::{Resource, getrlimit};

    /// Each packet needs 4 KB of a pipe's capacity, so this is enough for 90 KB in packets of 1500 bytes.
    const CAPACITY_BYTES: usize = 256 * 1024;
    let (reader, writer) = io::pipe()?;
    // A new descriptor has the lowest free number, so at least this many are in use.
    let used = u64::from(writer.as_raw_fd().unsigned_abs());
    if getrlimit(Resource::Nofile).current.is_some_and(|limit| used >= limit / 2) {
        return Err(io::ErrorKind::QuotaExceeded.into());
    }
    rustix::pipe::fcntl_setpipe_size(&writer, CAPACITY_BYTES)?;
    Ok((reader, writer))
}

#[cfg(target_os = "linux")]
fn splice(from: impl AsFd, to: impl AsFd, len: usize) -> io::Result<usize> {
    Ok(rustix::pipe::splice(from, None, to, None, len, rustix::pipe::SpliceFlags::NONBLOCK)?)
}

#[cfg(not(target_os = "linux"))]
fn open() -> io::Result<(PipeReader, PipeWriter)> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(not(target_os = "linux"))]
fn splice(_from: impl AsFd, _to: impl AsFd, _len: usize) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}
