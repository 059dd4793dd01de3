//! A connection on which a server sends its data, as to a replica.
//!
//! ```text
//! SYNC ───────────────────────────► `$LENGTH` or `$EOF:MARK` ─► snapshot ─► (MARK, then we send ACK) ─► changes
//! PSYNC ─► `+FULLRESYNC ID OFFSET` ─┘                                      PSYNC ID OFFSET ─► `+CONTINUE` ─┘
//! ```
//!
//! The link only acknowledges the offset 0. So `WAIT` never counts it, and `FAILOVER` never chooses it. A
//! server that shuts down would wait for the link before it saves its data, so the link ends when a shutdown
//! begins.
//!
//! Bounds: [`SILENCE_MAX`] for each read.

use std::fmt::Display;
use std::future::pending;
use std::time::Duration;

use admin_api::keys::StreamPosition;
use bytes::{Buf as _, BytesMut};
use futures_util::FutureExt as _;
use futures_util::future::LocalBoxFuture;
use net::client::info_field;
use net::socket::Socket;
use rdb::SnapshotLimit;
use resp::request::{RequestFramer, Span};
use routing::BackendAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::change_buffer::ChangeBuffer;
use super::changes::framer;
use super::source::ServerVersion;
use crate::key_transfer::KeyTransfer;
use crate::server::{ServerConn, ServerError};

/// The default of `repl-timeout`.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The size of a read. The thread has other tasks, which wait while it is converted.
const READ_BYTES: usize = 64 << 10;

/// A server ignores an acknowledgement that arrives before it has noticed the end of its snapshot.
const FIRST_ACK_PERIOD: Duration = Duration::from_millis(10);

/// After PSYNC, a server closes a connection without acknowledgements.
const ACK_PERIOD: Duration = Duration::from_secs(1);
const ACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n";

/// How often a server is asked whether it shuts down.
const SHUTDOWN_PERIOD: Duration = Duration::from_millis(500);
const SHUTDOWN_TEXT: &str = "the server shuts down";

/// What a link asks for.
#[derive(Clone, Copy)]
pub(crate) enum Wanted<'p> {
    /// A snapshot, and changes without offsets.
    Sync,
    /// A snapshot, and its position.
    Psync,
    /// The changes after a position.
    Rest(&'p StreamPosition),
}

/// What a server has to keep for a link.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// The server buffers no changes, so its writes cannot end a long snapshot.
    SnapshotOnly,
    SnapshotAndChanges,
}

/// A connection on which a server sends a snapshot, its changes, or both.
pub(crate) struct ReplicaLink {
    addr: BackendAddr,
    /// The state of the server's buffer of changes. `None` if it buffers no changes for this link.
    buffer: Option<ChangeBuffer>,
    socket: Socket,
    /// The changes that have arrived, after the snapshot.
    pub(crate) unread: BytesMut,
    /// Splits the changes into requests, and remembers how far it has read an incomplete one.
    pub(crate) framer: RequestFramer,
    pub(crate) spans: Vec<Span>,
    /// The position of the snapshot, after PSYNC.
    pub(crate) start: Option<StreamPosition>,
    limit: Option<SnapshotLimit>,
    /// When the next acknowledgement is sent.
    next_ack: Option<Instant>,
    /// Whether the server may be waiting for an acknowledgement of its snapshot.
    awaits_snapshot_ack: bool,
    /// Ends when the server begins to shut down.
    shutdown: LocalBoxFuture<'static, ()>,
}

impl ReplicaLink {
    /// A link that has not asked for anything yet.
    pub(crate) async fn connect(
        transfer: &KeyTransfer,
        addr: &BackendAddr,
        version: &ServerVersion,
        content: Content,
    ) -> Result<Self, ServerError> {
        let mut conn = transfer.connect(addr).await?;
        // Before Redis 7, a server that shuts down waits for no replica, so the link need not watch
        // for a shutdown.
        let shutdown = if version.redis >= (7, 0) {
            if shuts_down(&mut conn).await? {
                return Err(ServerError::Unlinked {
                    addr: addr.clone(),
                    reason: SHUTDOWN_TEXT.to_owned(),
                });
            }
            shutdown_of(transfer.clone(), addr.clone()).boxed_local()
        } else {
            pending().boxed_local()
        };
        // Servers before Redis 2.8.18 refuse this option, and do not need it.
        conn.ask(&[b"REPLCONF", b"capa", b"eof"], SILENCE_MAX).await?;
        if let Some(version) = &version.valkey {
            // Otherwise Valkey 9 writes an old format, which lacks types. Valkey 7 refuses the option.
            conn.ask(&[b"REPLCONF", b"version", version.as_bytes()], SILENCE_MAX).await?;
        }
        // A Sentinel lists a reader with the port 0 as a dead replica for ever, but ignores one with an invalid port.
        if has_sentinels(&mut conn).await? {
            conn.ask(&[b"REPLCONF", b"listening-port", b"-1"], SILENCE_MAX).await?;
        }
        // Servers before Redis 6.2 refuse the option.
        let skips_changes = content == Content::SnapshotOnly
            && conn.ask(&[b"REPLCONF", b"rdb-only", b"1"], SILENCE_MAX).await?.as_error().is_none();
        let buffer =
            if skips_changes { None } else { ChangeBuffer::of(transfer, &mut conn).await? };
        Ok(Self {
            addr: conn.addr().clone(),
            buffer,
            socket: conn.into_socket(),
            unread: BytesMut::new(),
            framer: framer(),
            spans: Vec::new(),
            start: None,
            limit: None,
            next_ack: None,
            awaits_snapshot_ack: false,
            shutdown,
        })
    }

    /// Returns when the server has accepted the request.
    pub(crate) async fn request(&mut self, wanted: Wanted<'_>) -> Result<(), ServerError> {
        let line = match wanted {
            Wanted::Sync => "SYNC".to_owned(),
            Wanted::Psync => "PSYNC ? -1".to_owned(),
            Wanted::Rest(last) => format!("PSYNC {} {}", last.history, last.offset + 1),
        };
        let mut request = Vec::new();
        resp::encode::request(&mut request, &Vec::from_iter(line.split(' ').map(str::as_bytes)));
        self.send(&request).await?;
        match (wanted, self.read_line().await?) {
            (Wanted::Sync, Ok(limit)) => self.limit = Some(limit),
            (Wanted::Psync, Err(line)) if let Some(start) = snapshot_position(&line) => {
                self.start = Some(start);
            }
            (Wanted::Rest(last), Err(line)) if line.starts_with("+CONTINUE") => {
                self.start = Some(last.clone());
                self.next_ack = Some(Instant::now());
            }
            (Wanted::Rest(_), Err(line)) if line.starts_with("+FULLRESYNC") => {
                return Err(ServerError::Unfit(format!(
                    "{} no longer has the changes since its connection was cut: it has \
                     restarted, or its `repl-backlog-size` is too small",
                    self.addr
                )));
            }
            (_, line) => return Err(self.refused(line.err())),
        }
        Ok(())
    }

    /// Reads the next line: the header of a snapshot, or as the inner `Err` any other line, such as
    /// `+FULLRESYNC` or an error reply.
    async fn read_line(&mut self) -> Result<Result<SnapshotLimit, String>, ServerError> {
        loop {
            let (used, line) = SnapshotLimit::read(&self.unread);
            self.unread.advance(used);
            match line {
                Some(line) => return Ok(line),
                None => self.receive_snapshot().await?,
            }
        }
    }

    /// The next bytes of the snapshot, and whether they are its last ones.
    pub(crate) async fn snapshot_piece(&mut self) -> Result<(BytesMut, bool), ServerError> {
        if self.limit.is_none() {
            self.limit = Some(self.read_line().await?.map_err(|line| self.refused(Some(line)))?);
        }
        loop {
            let arrived = self.unread.len();
            let (len, is_last) = match &mut self.limit {
                Some(SnapshotLimit::Length(left)) => {
                    let len = arrived.min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *left -= len as u64;
                    (len, *left == 0)
                }
                Some(SnapshotLimit::Mark(mark)) => {
                    // The last bytes are held back, because they may be the beginning of the end
                    // mark.
                    self.awaits_snapshot_ack = self.unread.ends_with(mark);
                    (arrived.saturating_sub(mark.len()), self.awaits_snapshot_ack)
                }
                None => (0, true),
            };
            let piece = self.unread.split_to(len);
            if self.awaits_snapshot_ack {
                self.unread.clear();
            }
            if is_last && (self.awaits_snapshot_ack || self.start.is_some()) {
                self.next_ack = Some(Instant::now());
            }
            if len > 0 || is_last {
                return Ok((piece, is_last));
            }
            self.receive_snapshot().await?;
        }
    }

    /// Like [`Self::receive`], while the server buffers its changes. An overflow of that buffer gets its own error.
    async fn receive_snapshot(&mut self) -> Result<(), ServerError> {
        let Err(error) = self.receive().await else { return Ok(()) };
        let Some(buffer) = &self.buffer else { return Err(error) };
        Err(buffer.overflow(self.start.as_ref()).await.unwrap_or(error))
    }

    /// Waits for more bytes, and appends them to [`Self::unread`]. The future may only be cancelled if the
    /// link is dropped afterwards.
    pub(crate) async fn receive(&mut self) -> Result<(), ServerError> {
        yield_now().await;
        self.unread.reserve(READ_BYTES);
        let deadline = Instant::now() + SILENCE_MAX;
        while Instant::now() < deadline {
            if self.next_ack.is_some_and(|time| time <= Instant::now()) {
                self.send(ACK).await?;
                let period = if self.awaits_snapshot_ack { FIRST_ACK_PERIOD } else { ACK_PERIOD };
                self.next_ack = Some(Instant::now() + period);
            }
            let mut socket = (&mut self.socket).take(READ_BYTES as u64);
            let end = self.next_ack.unwrap_or(deadline);
            let read = tokio::select! {
                biased;
                () = &mut self.shutdown => None,
                read = timeout_at(end, socket.read_buf(&mut self.unread)) => Some(read),
            };
            let Some(read) = read else {
                self.shutdown = pending().boxed_local();
                return Err(self.lost(&SHUTDOWN_TEXT));
            };
            match read {
                Ok(Ok(0)) => return Err(self.lost(&"the server closed the connection")),
                Ok(Ok(_)) => {
                    self.awaits_snapshot_ack = false;
                    if self.start.is_none() {
                        self.next_ack = None;
                    }
                    return Ok(());
                }
                Ok(Err(error)) => return Err(self.lost(&error)),
                Err(_) => {}
            }
        }
        Err(self.lost(&format!("nothing has arrived for {SILENCE_MAX:?}")))
    }

    async fn send(&mut self, bytes: &[u8]) -> Result<(), ServerError> {
        let sent = timeout(SILENCE_MAX, self.socket.write_all(bytes)).await;
        sent.map_err(|error| self.lost(&error))?.map_err(|error| self.lost(&error))
    }

    fn refused(&self, line: Option<String>) -> ServerError {
        let reply = line.unwrap_or_default().trim_start_matches('-').escape_debug().to_string();
        ServerError::Refused { addr: self.addr.clone(), command: "SYNC".to_owned(), reply }
    }

    /// The error for a link that cannot continue.
    pub(crate) fn lost(&self, reason: &dyn Display) -> ServerError {
        ServerError::Unlinked { addr: self.addr.clone(), reason: reason.to_string() }
    }
}

async fn has_sentinels(conn: &mut ServerConn) -> Result<bool, ServerError> {
    let reply = conn.ask(&[b"PUBSUB", b"NUMSUB", b"__sentinel__:hello"], SILENCE_MAX).await?;
    let subscribers = reply.as_array().and_then(|pair| pair.get(1)?.as_integer());
    Ok(subscribers.is_some_and(|count| count > 0))
}

async fn shuts_down(conn: &mut ServerConn) -> Result<bool, ServerError> {
    Ok(info_field(&conn.info("server").await?, "shutdown_in_milliseconds").is_some())
}

async fn shutdown_of(transfer: KeyTransfer, addr: BackendAddr) {
    let mut kept = None;
    loop {
        sleep(SHUTDOWN_PERIOD).await;
        if kept.is_none() {
            kept = transfer.connect(&addr).await.ok();
        }
        let Some(conn) = &mut kept else { continue };
        match shuts_down(conn).await {
            Ok(true) => return,
            Ok(false) => {}
            Err(_) => kept = None,
        }
    }
}

fn snapshot_position(line: &str) -> Option<StreamPosition> {
    let (history, offset) = line.strip_prefix("+FULLRESYNC ")?.split_once(' ')?;
    // The offset is parsed as `i64`, like on the server. So it leaves half the range of a `u64`
    // free, and additions to it cannot overflow.
    let offset = offset.parse::<i64>().ok()?.try_into().ok()?;
    Some(StreamPosition { history: history.to_owned(), offset })
}
