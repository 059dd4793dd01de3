//! Copies bytes between two sockets, in both directions.
//!
//! All connections of a thread read into one buffer, and write from it at once. Only what the other socket does not accept is
//! kept, and nothing more is read until that is written. tokio's `copy_bidirectional` would keep two buffers for each connection.
//!
//! Bounds: [`BUFFER_BYTES`] for each direction whose receiver is slow.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use tokio::io::{AsyncRead as _, AsyncWrite as _, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep};

use crate::endpoint_watch::EndpointWatch;
use crate::stats::{SideStats, count};

/// The most bytes of one read.
const BUFFER_BYTES: usize = 64 * 1024;

/// The most reads of one direction before the other connections of the thread continue.
const READS_PER_TURN: usize = 4;

/// How often a connection looks at the health of its endpoint.
const HEALTH_PERIOD: Duration = Duration::from_secs(3);

/// The buffer of a thread.
pub(crate) struct Buffer(RefCell<Box<[u8]>>);

impl Default for Buffer {
    fn default() -> Self {
        Self(RefCell::new(vec![0; BUFFER_BYTES].into()))
    }
}

/// One of the two sockets.
pub(crate) struct Side<'s> {
    socket: TcpStream,
    stats: &'s SideStats,
    /// Bytes that it has not accepted yet.
    unsent: Vec<u8>,
    /// Nothing more is written to it: the other side has ended, or it takes no bytes any more.
    is_finished: bool,
    /// Its peer has reset the connection. The system reports that only once, to a read or a write, and reads then see a normal end.
    was_reset: bool,
    /// Whether it is closed normally when this is dropped. Otherwise it is reset, so that a stream that was cut off does not
    /// look complete.
    ends_normally: bool,
}

impl<'s> Side<'s> {
    pub(crate) fn new(socket: TcpStream, stats: &'s SideStats) -> Self {
        Self {
            socket,
            stats,
            unsent: Vec::new(),
            is_finished: false,
            was_reset: false,
            ends_normally: false,
        }
    }

    /// Writes as many bytes as it accepts. After a failure they count as written, because the bytes that its peer has sent
    /// before, such as an error message, still have to be delivered.
    fn poll_write(&mut self, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<usize> {
        match ready!(Pin::new(&mut self.socket).poll_write(cx, bytes)) {
            Ok(written) => {
                count(&self.stats.sent_bytes, written);
                Poll::Ready(written)
            }
            Err(error) => {
                self.is_finished = true;
                // A broken pipe also follows a normal close of the peer, so it does not prove a
                // reset.
                self.was_reset |= error.kind() != io::ErrorKind::BrokenPipe;
                Poll::Ready(bytes.len())
            }
        }
    }

    /// Writes what it had not accepted, and frees that memory.
    fn poll_unsent(&mut self, cx: &mut Context<'_>, has_progress: &mut bool) -> Poll<()> {
        while !self.unsent.is_empty() {
            let mut unsent = std::mem::take(&mut self.unsent);
            let Poll::Ready(written) = self.poll_write(cx, &unsent) else {
                self.unsent = unsent;
                return Poll::Pending;
            };
            *has_progress = true;
            if written < unsent.len() {
                unsent.drain(..written);
                self.unsent = unsent;
            }
        }
        Poll::Ready(())
    }

    /// Waits until the system has sent all bytes that were written, or the connection has failed.
    fn poll_all_sent(&self, cx: &mut Context<'_>) -> Poll<()> {
        // With this option, the socket only counts as writable while no byte waits.
        #[cfg(target_os = "linux")]
        let _ = socket2::SockRef::from(&self.socket).set_tcp_notsent_lowat(1);
        while ready!(self.socket.poll_write_ready(cx)).is_ok() {
            let result = self.socket.try_io(Interest::WRITABLE, || check_writable(&self.socket));
            if !result.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                break;
            }
        }
        Poll::Ready(())
    }

    /// Whether an end now would cut off the stream to it or from it.
    fn is_incomplete(&self) -> bool {
        self.was_reset || !self.unsent.is_empty()
    }
}

/// Fails with `WouldBlock` if a working socket is not writable now.
fn check_writable(socket: &TcpStream) -> io::Result<()> {
    let mut sockets = [PollFd::new(socket, PollFlags::OUT)];
    match rustix::event::poll(&mut sockets, Some(&Timespec::default()))? {
        0 => Err(io::ErrorKind::WouldBlock.into()),
        _ => Ok(()),
    }
}

impl Drop for Side<'_> {
    fn drop(&mut self) {
        if !self.ends_normally {
            // It only fails for a connection that has already ended.
            let _ = self.socket.set_zero_linger();
        }
    }
}

/// Relays until both sides have ended, one has failed, or no byte has passed in either direction for `idle_timeout`.
/// `endpoint` is `None` for a service without a health check.
pub(crate) async fn relay(
    mut client: Side<'_>,
    mut server: Side<'_>,
    buffer: &Buffer,
    idle_timeout: Duration,
    mut endpoint: Option<EndpointWatch<'_>>,
) {
    let period = if endpoint.is_some() { HEALTH_PERIOD } else { idle_timeout };
    let mut last_progress = Instant::now();
    let mut timer = pin!(sleep(idle_timeout.min(period)));
    let mut is_abandoned = false;
    let is_normal = poll_fn(|cx| {
        let mut has_progress = false;
        let to_server = poll_direction(cx, &mut client, &mut server, buffer, &mut has_progress);
        let to_client = poll_direction(cx, &mut server, &mut client, buffer, &mut has_progress);
        match (to_server, to_client) {
            (Poll::Ready(Err(_)), _) | (_, Poll::Ready(Err(_))) => return Poll::Ready(false),
            (Poll::Ready(Ok(())), Poll::Ready(Ok(()))) => return Poll::Ready(true),
            _ => {}
        }
        if has_progress {
            last_progress = Instant::now();
        }
        // The timer is only set again when it has run out, which is cheaper than after each read.
        while timer.as_mut().poll(cx).is_ready() {
            let remaining = idle_timeout.saturating_sub(last_progress.elapsed());
            if remaining.is_zero() {
                return Poll::Ready(!client.is_incomplete() && !server.is_incomplete());
            }
            let is_unhealthy = endpoint.as_mut().is_some_and(|watch| watch.check(&server.socket));
            // The client has ended its stream, and has probably given up. It must not keep its place
            // under `connection_limit` for as long as the endpoint hangs.
            is_abandoned = is_unhealthy && server.is_finished && last_progress.elapsed() >= period;
            if is_abandoned {
                return Poll::Ready(false);
            }
            timer.set(sleep(remaining.min(period)));
        }
        Poll::Pending
    })
    .await;
    client.ends_normally = is_normal;
    // The stream of an abandoned connection is complete, and the endpoint may still read it later.
    server.ends_normally = is_normal || is_abandoned;
}

/// Passes on what `source` has sent, and then its end as a half close. An error: `source` has failed.
fn poll_direction(
    cx: &mut Context<'_>,
    source: &mut Side<'_>,
    target: &mut Side<'_>,
    buffer: &Buffer,
    has_progress: &mut bool,
) -> Poll<io::Result<()>> {
    for _ in 0..READS_PER_TURN {
        ready!(target.poll_unsent(cx, has_progress));
        if target.is_finished {
            return Poll::Ready(Ok(()));
        }
        let mut buffer = buffer.0.borrow_mut();
        let mut read = ReadBuf::new(&mut buffer);
        source.was_reset |= ready!(Pin::new(&mut source.socket).poll_read(cx, &mut read)).is_err();
        let bytes = read.filled();
        if bytes.is_empty() {
            // Before the end is passed on, all bytes must have left. A reset would discard those
            // that still wait for a slow receiver, although their sender has seen them
            // acknowledged. A close also resets if the receiver has written something meanwhile.
            ready!(target.poll_all_sent(cx));
            *has_progress = true;
            if source.was_reset {
                return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
            }
            // If this fails, the next read of `target` does, too.
            let _ = ready!(Pin::new(&mut target.socket).poll_shutdown(cx));
            target.is_finished = true;
            return Poll::Ready(Ok(()));
        }
        *has_progress = true;
        count(&source.stats.received_bytes, bytes.len());
        let written = match target.poll_write(cx, bytes) {
            Poll::Ready(written) => written,
            Poll::Pending => 0,
        };
        target.unsent = bytes.get(written..).unwrap_or_default().to_vec();
    }
    // The source may have more, and does not signal it again. So the task runs again after the
    // others.
    cx.waker().wake_by_ref();
    Poll::Pending
}

#[cfg(test)]
mod tests;
