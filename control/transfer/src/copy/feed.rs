//! Reads a server like a replica, and puts what concerns the slots into the spool.
//!
//! ```text
//! SYNC ─► newlines ─► `$LENGTH` or `$EOF:MARK` ─► snapshot ─► (MARK, then we send ACK) ─► changes
//! ```
//!
//! The reader acknowledges no offset, so `WAIT` never counts it. A second task publishes ticks. They show how far the copy
//! lags, and when a change was executed.
//!
//! Bounds: [`SILENCE_MAX`] for each read, [`TICKS_MAX`] ticks, and the limits of the request framer for a change.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::convert::Infallible;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Buf as _, BytesMut};
use command::Args;
use net::socket::Socket;
use rdb::{SnapshotLimit, SnapshotReader};
use resp::request::Framed;
use routing::BackendAddr;
use slog::info;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::{JoinSet, yield_now};
use tokio::time::{Instant, sleep, timeout};

use super::Route;
use super::changes::{framer, has_no_effect, may_concern};
use super::choice::is_temporary;
use super::records::CopyRecord;
use super::source::{CopySource, Markers, Series};
use super::spool::Spool;
use super::values::{Converted, ValueWriter, refusal};
use crate::error::{TransferError, failed};
use crate::key_transfer::KeyTransfer;

/// The default of `repl-timeout`.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The size of a read. The thread has other tasks, which wait while it is converted.
const READ_BYTES: usize = 64 << 10;

/// A server ignores an acknowledgement that arrives before it has noticed the end of its snapshot.
const ACK_PERIOD: Duration = Duration::from_millis(10);
const ACK: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n";

/// The period of ticks, and that for sources whose changes have times to live: it is the precision of their deadlines.
const TICK_PERIOD: Duration = Duration::from_millis(500);
const PRECISE_TICK_PERIOD: Duration = Duration::from_millis(100);

/// The most ticks that are published and not applied.
const TICKS_MAX: usize = 200_000;

/// The ticks that are not applied yet.
#[derive(Default)]
pub(super) struct Ticks {
    /// The number of each, when it was sent, and when the source had executed it.
    sent: RefCell<VecDeque<(u64, Instant, Option<Instant>)>>,
    /// One has arrived, so those from before the snapshot are removed.
    has_arrived: Cell<bool>,
    /// The number of the last marker that has arrived, whether it is applied or not.
    pub(super) last_marker: Cell<u64>,
    /// The number of the last tick that was sent.
    pub(super) last_sent: Cell<u64>,
}

impl Ticks {
    /// Removes a tick and all before it.
    pub(super) fn pass(&self, number: u64) {
        let mut sent = self.sent.borrow_mut();
        while sent.front().is_some_and(|(first, ..)| *first <= number) {
            sent.pop_front();
        }
    }

    /// The age of the oldest change that is not applied, at least.
    pub(super) fn lag(&self) -> Duration {
        self.sent.borrow().front().map_or(Duration::ZERO, |(_, sent, _)| sent.elapsed())
    }

    /// The clock of the source when it had executed the next changes, at the latest.
    pub(super) fn time_of_changes(&self, source: &CopySource) -> u64 {
        let next = self.sent.borrow().front().and_then(|(.., executed)| *executed);
        source.time_at(next.filter(|_| self.has_arrived.get()).unwrap_or_else(Instant::now))
    }

    async fn publish(&self, transfer: &KeyTransfer, markers: &Markers, period: Duration) {
        let mut kept = None;
        for number in 1.. {
            let conn = match kept.take() {
                Some(conn) => Ok(conn),
                None => transfer.connect(&transfer.request.source).await,
            };
            if let Ok(mut conn) = conn
                && self.sent.borrow().len() < TICKS_MAX
            {
                self.last_sent.set(number);
                self.sent.borrow_mut().push_back((number, Instant::now(), None));
                if markers.publish(&mut conn, Series::Tick, number).await.is_ok() {
                    kept = Some(conn);
                    if let Some((.., executed)) = self.sent.borrow_mut().back_mut() {
                        *executed = Some(Instant::now());
                    }
                }
            }
            sleep(period).await;
        }
    }
}

/// See the module. Its tasks end when it is dropped.
pub(super) struct Feed {
    pub(super) spool: Rc<Spool>,
    pub(super) ticks: Rc<Ticks>,
    /// The server that it reads, unless that is the source itself.
    pub(super) replica: Option<BackendAddr>,
    route: Route,
    tasks: JoinSet<()>,
}

impl Feed {
    pub(super) fn new(route: Route, directory: PathBuf) -> Self {
        let spool = Rc::new(Spool::new(directory));
        Self { spool, ticks: Rc::default(), replica: None, route, tasks: JoinSet::new() }
    }

    /// Requests a snapshot from a replica of the source, or from the source.
    pub(super) async fn start(&mut self, source: &CopySource) -> Result<(), TransferError> {
        let (transfer, markers) = (source.transfer.clone(), source.markers.clone());
        let primary = &transfer.request.source;
        let has_failed = |addr: &BackendAddr| {
            transfer.attempts(|it| it.needs_primary || it.failed_replicas.contains(addr))
        };
        let replica = source.current_replica(has_failed).await?;
        self.replica.clone_from(&replica);
        let addr = replica.clone().unwrap_or_else(|| primary.clone());
        let valkey = source.version.valkey.clone();
        let (route, spool, ticks) = (self.route.clone(), self.spool.clone(), self.ticks.clone());
        let mut reader = FeedReader {
            addr,
            transfer: transfer.clone(),
            markers: markers.clone(),
            route,
            spool,
            ticks,
        };
        self.tasks.spawn_local(async move {
            let Err(mut error) = reader.run(valkey).await;
            // The next attempt uses another server.
            if let Some(replica) = replica {
                reader.transfer.attempts(|it| it.failed_replicas.insert(replica));
                if reader.transfer.attempts(|it| it.refusal.take()).is_some() {
                    error = failed(error.to_string());
                }
            }
            reader.spool.fail(error);
        });
        let is_precise = !source.version.has_absolute_deadlines();
        let period = if is_precise { PRECISE_TICK_PERIOD } else { TICK_PERIOD };
        let ticks = Rc::clone(&self.ticks);
        self.tasks.spawn_local(async move { ticks.publish(&transfer, &markers, period).await });
        Ok(())
    }
}

struct FeedReader {
    addr: BackendAddr,
    transfer: KeyTransfer,
    markers: Markers,
    route: Route,
    spool: Rc<Spool>,
    ticks: Rc<Ticks>,
}

impl FeedReader {
    async fn run(&mut self, valkey: Option<String>) -> Result<Infallible, TransferError> {
        let mut conn = self.transfer.connect(&self.addr).await?;
        conn.expect(&[b"REPLCONF", b"capa", b"eof"]).await?;
        if let Some(version) = valkey {
            // Otherwise Valkey 9 writes an old format, which lacks types. Valkey 7 refuses the option.
            conn.ask(&[b"REPLCONF", b"version", version.as_bytes()], SILENCE_MAX).await?;
        }
        let (mut socket, mut unread) = (conn.into_socket(), BytesMut::new());
        self.send(&mut socket, b"*1\r\n$4\r\nSYNC\r\n").await?;
        let limit = self.read_header(&mut socket, &mut unread).await?;
        info!(self.transfer.context.log, "a snapshot arrives"; "server" => %self.addr);
        let needs_ack = matches!(limit, SnapshotLimit::Mark(_));
        let database = self.read_snapshot(&mut socket, &mut unread, limit).await?;
        let deadline = Instant::now() + SILENCE_MAX;
        while needs_ack && unread.is_empty() && Instant::now() < deadline {
            self.send(&mut socket, ACK).await?;
            timeout(ACK_PERIOD, self.receive(&mut socket, &mut unread)).await.unwrap_or(Ok(()))?;
        }
        self.read_changes(&mut socket, &mut unread, database).await
    }

    async fn read_header(
        &self,
        socket: &mut Socket,
        unread: &mut BytesMut,
    ) -> Result<SnapshotLimit, TransferError> {
        let line = loop {
            let (used, limit) = SnapshotLimit::read(unread);
            unread.advance(used);
            match limit {
                Some(Ok(limit)) => return Ok(limit),
                Some(Err(line)) => break line,
                None => self.receive(socket, unread).await?,
            }
        };
        let reply = line.trim_start_matches('-');
        let text = format!("{}: `SYNC` is answered by `{}`", self.addr, reply.escape_debug());
        Err(if is_temporary(reply) { failed(text) } else { self.transfer.cannot_copy(text) })
    }

    /// Returns the database of the first changes. A replica passes on the stream of its primary, and adds no SELECT.
    async fn read_snapshot(
        &self,
        socket: &mut Socket,
        unread: &mut BytesMut,
        mut limit: SnapshotLimit,
    ) -> Result<Option<u32>, TransferError> {
        let mut reader = SnapshotReader::default();
        let mut writer = ValueWriter::new(Rc::clone(&self.route));
        loop {
            let (len, is_last) = match &mut limit {
                SnapshotLimit::Length(left) => {
                    let len = unread.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                    *left -= len as u64;
                    (len, *left == 0)
                }
                SnapshotLimit::Mark(mark) if unread.ends_with(mark) => (unread.len(), true),
                SnapshotLimit::Mark(mark) => (unread.len().saturating_sub(mark.len()), false),
            };
            let read = reader.read(&unread.split_to(len), is_last, &mut writer);
            read.map_err(|error| refusal(&self.transfer, &error))?;
            let mut converted = writer.take();
            if is_last {
                CopyRecord::SnapshotEnd.encode(&mut converted.records);
                return self.spool.push(converted).await.map(|()| reader.stream_database());
            }
            self.spool.push(converted).await?;
            self.receive(socket, unread).await?;
        }
    }

    async fn read_changes(
        &self,
        socket: &mut Socket,
        unread: &mut BytesMut,
        mut database: Option<u32>,
    ) -> Result<Infallible, TransferError> {
        let (mut framer, mut spans) = (framer(), Vec::new());
        loop {
            let mut records = Vec::new();
            loop {
                match framer.next(unread, &mut spans).map_err(|error| self.lost(&error))? {
                    Framed::Request { len } => {
                        let request = unread.split_to(len);
                        let record =
                            self.record(&request, Args::new(&request, &spans), &mut database)?;
                        record.inspect(|record| record.encode(&mut records));
                    }
                    Framed::Skip { len } => unread.advance(len),
                    Framed::Inline { .. } => return Err(self.lost(&"it has sent no request")),
                    Framed::Incomplete { .. } => break,
                }
            }
            self.spool.push(Converted { records, ..Converted::default() }).await?;
            self.receive(socket, unread).await?;
        }
    }

    /// The record for a replicated request, if it needs one.
    fn record<'r>(
        &self,
        request: &'r [u8],
        args: Args<'_>,
        database: &mut Option<u32>,
    ) -> Result<Option<CopyRecord<'r>>, TransferError> {
        let argument = |index| args.get(index).unwrap_or_default();
        if args.is_word(0, "select") {
            let number = std::str::from_utf8(argument(1)).ok().and_then(|text| text.parse().ok());
            *database = Some(number.ok_or_else(|| self.lost(&"it has selected no database"))?);
            return Ok(None);
        }
        if args.is_word(0, "publish") || args.is_word(0, "spublish") {
            return Ok(self.markers.find(argument(1), argument(2)).map(|found| match found {
                (Series::Marker, number) => {
                    self.ticks.last_marker.set(number);
                    CopyRecord::Marker(number)
                }
                (Series::Tick, number) => {
                    if !self.ticks.has_arrived.replace(true) {
                        self.ticks.pass(number.saturating_sub(1));
                    }
                    CopyRecord::Tick(number)
                }
            }));
        }
        if has_no_effect(&args) {
            return Ok(None);
        }
        // INVARIANT M-5.
        let database =
            database.ok_or_else(|| self.lost(&"it has sent a change without a database"))?;
        Ok(may_concern(database, &args, &self.route)
            .then_some(CopyRecord::Change { database, request }))
    }

    async fn send(&self, socket: &mut Socket, bytes: &[u8]) -> Result<(), TransferError> {
        let sent = timeout(SILENCE_MAX, socket.write_all(bytes)).await;
        sent.map_err(|error| self.lost(&error))?.map_err(|error| self.lost(&error))
    }

    async fn receive(
        &self,
        socket: &mut Socket,
        unread: &mut BytesMut,
    ) -> Result<(), TransferError> {
        yield_now().await;
        unread.reserve(READ_BYTES);
        match timeout(SILENCE_MAX, socket.take(READ_BYTES as u64).read_buf(unread)).await {
            Ok(Ok(0)) => Err(self.lost(&"the server closed the connection")),
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) => Err(self.lost(&error)),
            Err(_) => Err(self.lost(&format!("nothing has arrived for {SILENCE_MAX:?}"))),
        }
    }

    fn lost(&self, reason: &dyn std::fmt::Display) -> TransferError {
        failed(format!(
            "{}: `SYNC`: {reason}; the log of this server may have the cause",
            self.addr
        ))
    }
}
