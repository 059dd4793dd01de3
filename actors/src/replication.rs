//! One replication stream for all servers: a replica of the proxy, or `redis-cli --rdb`, gets the keys of all
//! primaries as if they were on one.
//!
//! ```text
//! replica ─► REPLCONF, PSYNC ─► this task ─► SYNC ─► every primary
//!         ◄─ one snapshot ────  snapshot  ◄─ a snapshot each
//!         ◄─ one stream ──────  merge     ◄─ a stream each
//! ```
//!
//! The session passes the bytes of the client on to this task, as it does with one server
//! (`session/replica_link.rs`). With SYNC, the primaries expect no answers from their replica.
//!
//! While a slot migrates, its source deletes keys that its target has created, in no defined order. So the task
//! reserves all slots, and ends when one of them gets another server. The replica then connects again and
//! loads a new snapshot.
//!
//! Bounds: [`PIPE_BYTES`] towards the client, and per server one command or element and [`READ_BYTES`]. A
//! primary whose data is not read keeps it, so its output limit for replicas applies. All waits up to the end
//! of the snapshot have a deadline. After the snapshot, a server may have nothing to send, and the replica
//! may load the snapshot for any time.

mod merge;
mod own_keys;
mod snapshot;
mod source;

use std::io;
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use command::Args;
use rdb::SnapshotFilter;
use resp::request::{Framed, RequestFramer, RequestLimits, Span};
use routing::BackendAddr;
use slog::{Logger, info, warn};
use thiserror::Error;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf};
use tokio::time::{Instant, sleep, timeout};

use crate::message::client_error::RequestFailure;
use crate::servers::Servers;
use crate::worker::random_hex;
use merge::{Conflict, Merge};
use own_keys::OwnKeys;
use snapshot::UnknownFormat;
use source::Source;

/// The most bytes that the session has not read yet.
const PIPE_BYTES: usize = 64 * 1024;

/// The most bytes of one read from a server.
const READ_BYTES: usize = 64 * 1024;

/// How long a server may be silent before its snapshot has arrived. Until then, it sends an empty line each second.
/// Also how long a replica may not accept data. Both are the default of `repl-timeout` in Redis.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The time between empty lines to a replica that waits for the snapshot.
const LINE_PERIOD: Duration = Duration::from_secs(1);

/// How long the servers may need for FLUSHALL after the first one has executed it.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);

/// The options of REPLCONF that the proxy accepts and does not need.
const IGNORED_OPTIONS: [&str; 3] = ["listening-port", "ip-address", "capa"];

/// The parts of the snapshot that the replica wants. `redis-cli --replica` wants none.
const FILTER_OPTION: &str = "rdb-filter-only";
const FILTER_REFUSED: &[u8] =
    b"-ERR rdb-filter-only is not possible with several servers; use FUNCTION DUMP\r\n";

/// Why the replication ends.
#[derive(Debug, Error)]
enum End {
    #[error("the client disconnected")]
    Client,
    #[error("the client wanted only the snapshot, and has it")]
    Finished,
    #[error("slots migrate or change their server")]
    SlotsChange,
    #[error("{0}")]
    Unavailable(RequestFailure),
    #[error("a server refused the replication: {0}")]
    Refused(String),
    #[error("the connection to a server was lost: {0}")]
    Io(#[from] io::Error),
    #[error("a server or the replica did not answer for 60 s")]
    Silent,
    #[error(transparent)]
    Snapshot(#[from] UnknownFormat),
    #[error("a server sent an invalid command: {0}")]
    Protocol(#[from] resp::ProtocolError),
    #[error(transparent)]
    Conflict(#[from] Conflict),
}

/// Starts the replication task for a client. Returns the connection to the task.
pub(crate) fn start(servers: Servers, log: Logger) -> DuplexStream {
    let (client, pipe) = tokio::io::duplex(PIPE_BYTES);
    net::spawn(async move {
        let end = run(&servers, pipe, &log).await;
        info!(log, "replication of all servers has ended"; "reason" => %end);
    });
    client
}

async fn run(servers: &Servers, pipe: DuplexStream, log: &Logger) -> End {
    let (reader, mut writer) = tokio::io::split(pipe);
    let mut requests = Requests::new(reader);
    let wanted = match requests.handshake(&mut writer).await {
        Ok(wanted) => wanted,
        Err(end) => return end,
    };
    tokio::select! {
        end = replicate(servers, &wanted, &mut writer, log) => end,
        // Further requests of the replica, such as REPLCONF ACK, need no answer.
        () = requests.discard() => End::Client,
    }
}

/// What the replica has requested.
#[derive(Debug, Default)]
struct Wanted {
    is_psync: bool,
    /// The replica needs only the commands after the snapshot.
    is_without_data: bool,
    /// The encoded request for a connection that ends after the snapshot.
    rdb_only: Option<Bytes>,
}

/// The requests of the replica.
struct Requests {
    reader: ReadHalf<DuplexStream>,
    data: BytesMut,
    framer: RequestFramer,
    spans: Vec<Span>,
}

impl Requests {
    fn new(reader: ReadHalf<DuplexStream>) -> Self {
        // The session has checked the size of the requests.
        let framer = RequestFramer::new(RequestLimits::default());
        Self { reader, data: BytesMut::new(), framer, spans: Vec::new() }
    }

    /// The next request, encoded. Its arguments are in `spans`.
    async fn next(&mut self) -> Result<Bytes, End> {
        loop {
            match self.framer.next(&self.data, &mut self.spans) {
                Ok(Framed::Request { len }) => return Ok(self.data.split_to(len).freeze()),
                Ok(Framed::Skip { len }) => {
                    self.data.advance(len);
                    continue;
                }
                Ok(Framed::Incomplete { .. }) => {}
                // The session has converted inline requests to RESP, so none is expected here.
                Ok(Framed::Inline { .. }) | Err(_) => return Err(End::Client),
            }
            if self.reader.read_buf(&mut self.data).await? == 0 {
                return Err(End::Client);
            }
        }
    }

    /// Answers the requests up to SYNC or PSYNC.
    async fn handshake(&mut self, writer: &mut WriteHalf<DuplexStream>) -> Result<Wanted, End> {
        let mut wanted = Wanted::default();
        loop {
            let frame = self.next().await?;
            let args = Args::new(&frame, &self.spans);
            let is = |index: usize, words: &[&str]| {
                let arg = args.get(index).unwrap_or_default();
                words.iter().any(|word| arg.eq_ignore_ascii_case(word.as_bytes()))
            };
            let answer: &[u8] = match () {
                () if is(0, &["psync"]) => return Ok(Wanted { is_psync: true, ..wanted }),
                () if is(0, &["sync"]) => return Ok(wanted),
                () if is(0, &["ping"]) => b"+PONG\r\n",
                () if is(1, &["ack"]) => b"",
                () if is(1, &IGNORED_OPTIONS) => b"+OK\r\n",
                () if is(1, &["rdb-only"]) => {
                    wanted.rdb_only = Some(frame.clone());
                    b"+OK\r\n"
                }
                () if is(1, &[FILTER_OPTION]) && is(2, &[""]) => {
                    wanted.is_without_data = true;
                    b"+OK\r\n"
                }
                () if is(1, &[FILTER_OPTION]) => FILTER_REFUSED,
                () => b"-ERR Unrecognized REPLCONF option\r\n",
            };
            writer.write_all(answer).await?;
        }
    }

    /// Reads until the client disconnects.
    async fn discard(&mut self) {
        loop {
            self.data.clear();
            if !matches!(self.reader.read_buf(&mut self.data).await, Ok(count) if count > 0) {
                return;
            }
        }
    }
}

async fn replicate(
    servers: &Servers,
    wanted: &Wanted,
    writer: &mut WriteHalf<DuplexStream>,
    log: &Logger,
) -> End {
    let mut reserved = match servers.reserve_all().await {
        Ok(reserved) => reserved,
        Err(failure) => return refuse(writer, End::Unavailable(failure)).await,
    };
    let addrs: Vec<_> = reserved.servers().cloned().collect();
    tokio::select! {
        () = reserved.recalled() => End::SlotsChange,
        end = replicate_from(servers, &addrs, wanted, writer, log) => end,
    }
}

async fn replicate_from(
    servers: &Servers,
    addrs: &[BackendAddr],
    wanted: &Wanted,
    writer: &mut WriteHalf<DuplexStream>,
    log: &Logger,
) -> End {
    let list = match servers.list().await {
        Ok(list) => list,
        Err(failure) => return refuse(writer, End::Unavailable(failure)).await,
    };
    let mut sources = Vec::with_capacity(addrs.len());
    for server in addrs {
        let keys = OwnKeys { worker: servers.worker(), list: &list, server };
        match Source::open(servers, keys, wanted.rdb_only.as_ref()).await {
            Ok(source) => sources.push(source),
            Err(end) => return refuse(writer, end).await,
        }
    }
    info!(log, "replication of all servers begins"; "servers" => sources.len());
    let sent = async {
        if wanted.is_psync {
            // A new id, because the proxy cannot continue an earlier stream.
            write(writer, format!("+FULLRESYNC {} 0\r\n", random_hex()).as_bytes()).await?;
        }
        send_snapshot(&mut sources, wanted, writer).await?;
        if wanted.rdb_only.is_some() {
            return Err(End::Finished);
        }
        send_commands(&mut sources, writer).await
    };
    match sent.await {
        Ok(never) => match never {},
        Err(end) => end,
    }
}

/// Sends the error after which the replica tries again later.
async fn refuse(writer: &mut WriteHalf<DuplexStream>, end: End) -> End {
    let answer = format!("-NOMASTERLINK Can't SYNC, try again later: {end}\r\n");
    match write(writer, answer.as_bytes()).await {
        Ok(()) => end,
        Err(end) => end,
    }
}

async fn write(writer: &mut WriteHalf<DuplexStream>, data: &[u8]) -> Result<(), End> {
    let written = timeout(SILENCE_MAX, writer.write_all(data)).await;
    written.map_err(|_| End::Silent)?.map_err(|_| End::Client)
}

/// Sends the snapshots of all servers as one.
async fn send_snapshot(
    sources: &mut [Source<'_>],
    wanted: &Wanted,
    writer: &mut WriteHalf<DuplexStream>,
) -> Result<(), End> {
    let mut bytes = 0;
    for (index, source) in sources.iter_mut().enumerate() {
        let mut begun = Box::pin(source.begin_snapshot(index == 0));
        bytes += loop {
            tokio::select! {
                begun = &mut begun => break begun?,
                () = sleep(LINE_PERIOD) => write(writer, b"\n").await?,
            }
        };
    }
    let header = snapshot::newest_header(sources.iter().map(|source| &source.header[..]));
    let header = header.unwrap_or_default();
    let bytes = if wanted.is_without_data { 0 } else { bytes };
    let len = header.len() as u64 + bytes + snapshot::END.len() as u64;
    write(writer, format!("${len}\r\n").as_bytes()).await?;
    write(writer, header).await?;
    for source in sources.iter_mut() {
        if wanted.is_without_data {
            while source.next_of_snapshot().await?.is_some() {}
        } else {
            send_own_keys(source, writer).await?;
        }
    }
    write(writer, &snapshot::END).await
}

/// Sends the rest of a server's snapshot, without the keys of slots that it does not serve.
async fn send_own_keys(
    source: &mut Source<'_>,
    writer: &mut WriteHalf<DuplexStream>,
) -> Result<(), End> {
    let keys = source.keys;
    let mut filter = SnapshotFilter::after(&source.header);
    let mut removed = 0;
    let mut is_last = false;
    while !is_last {
        let data = source.next_of_snapshot().await?;
        is_last = data.is_none();
        let kept = filter.pass(&data.unwrap_or_default(), is_last, |database, key| {
            let is_own = keys.has(database, key);
            removed += u64::from(!is_own);
            is_own
        });
        write(writer, &kept.map_err(|_| UnknownFormat)?).await?;
    }
    if removed > 0 {
        warn!(keys.worker.log,
            "a snapshot leaves out the keys of slots that their server does not serve";
            "backend" => %keys.server, "keys" => removed);
    }
    Ok(())
}

/// Sends the commands of all servers, until one of them disconnects.
async fn send_commands(
    sources: &mut [Source<'_>],
    writer: &mut WriteHalf<DuplexStream>,
) -> Result<!, End> {
    let mut merge = Merge::new(sources.len());
    let mut out = BytesMut::new();
    let mut flushed_since = None;
    loop {
        // A command can end the wait of other servers, as EXEC or the last FLUSHALL does. So the
        // round is repeated until it adds nothing.
        let mut has_added = true;
        while has_added {
            has_added = false;
            for (index, source) in sources.iter_mut().enumerate() {
                has_added |= source.add_commands(index, &mut merge, &mut out)?;
            }
        }
        if !out.is_empty() {
            // This write has no time limit: while the replica loads the snapshot, it reads nothing.
            writer.write_all(&out).await.map_err(|_| End::Client)?;
            out.clear();
        }
        if !merge.is_flushing() {
            flushed_since = None;
            source::read_any(sources, &merge).await?;
            continue;
        }
        let since = *flushed_since.get_or_insert_with(Instant::now);
        let rest = FLUSH_TIMEOUT.saturating_sub(since.elapsed());
        timeout(rest, source::read_any(sources, &merge)).await.map_err(|_| Conflict::Flush)??;
    }
}
