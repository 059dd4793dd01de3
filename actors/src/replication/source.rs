//! The connection to one of the servers whose data is merged.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes, BytesMut};
use command::Args;
use net::Socket;
use rdb::{RdbError, SnapshotLimit, preamble_len};
use resp::ProtocolError;
use resp::request::{Framed, RequestFramer, RequestLimits, Span};
use tokio::io::AsyncReadExt as _;
use tokio::time::timeout;
use tokio_util::io::poll_read_buf;

use super::merge::Merge;
use super::own_keys::OwnKeys;
use super::snapshot::{
    END, HEADER_BYTES, PROPERTIES_BYTES_MAX, UnknownFormat, hide_replication_id,
};
use super::{End, READ_BYTES, SILENCE_MAX};
use crate::servers::Servers;

const SYNC: &[u8] = b"*1\r\n$4\r\nSYNC\r\n";

/// The replication connection to one of the servers whose data is merged.
pub(super) struct Source<'s> {
    pub(super) keys: OwnKeys<'s>,
    io: Socket,
    /// What the server has sent and the replica has not received.
    data: BytesMut,
    /// The header of the snapshot.
    pub(super) header: Bytes,
    /// The bytes of the snapshot that follow, without its end.
    rest: u64,
    framer: RequestFramer,
    spans: Vec<Span>,
}

impl<'s> Source<'s> {
    /// Connects to a server and requests its data. `option` is an encoded request that must succeed first.
    pub(super) async fn open(
        servers: &Servers,
        keys: OwnKeys<'s>,
        option: Option<&Bytes>,
    ) -> Result<Self, End> {
        let mut client = servers.connect_once(keys.server).await.map_err(End::Unavailable)?;
        let begun = async {
            if let Some(option) = option {
                client.send(option).await?;
                if let Some(refusal) = client.read_reply().await?.as_error() {
                    return Ok(Err(End::Refused(refusal.to_owned())));
                }
            }
            client.send(SYNC).await.map(Ok)
        };
        let begun = timeout(servers.reply_timeout(), begun).await.map_err(|_| End::Silent)?;
        begun.map_err(|error| End::Refused(error.to_string()))??;
        Ok(Self {
            keys,
            io: client.into_socket(),
            data: BytesMut::new(),
            header: Bytes::new(),
            rest: 0,
            framer: RequestFramer::new(RequestLimits::default()),
            spans: Vec::new(),
        })
    }

    /// Reads more data before the end of the snapshot.
    async fn read(&mut self) -> Result<(), End> {
        self.data.reserve(READ_BYTES);
        match timeout(SILENCE_MAX, self.io.read_buf(&mut self.data)).await {
            Err(_) => Err(End::Silent),
            Ok(Ok(0)) => Err(closed().into()),
            Ok(read) => Ok(read.map(|_| ())?),
        }
    }

    /// Waits for the snapshot and reads its beginning. Returns the number of bytes that it adds to the joined
    /// snapshot.
    pub(super) async fn begin_snapshot(&mut self, is_first: bool) -> Result<u64, End> {
        let len = self.snapshot_len().await?;
        while self.data.len() < HEADER_BYTES {
            self.read().await?;
        }
        self.header = self.data.split_to(HEADER_BYTES).freeze();
        let entries = len.checked_sub((HEADER_BYTES + END.len()) as u64).ok_or(UnknownFormat)?;
        // The properties and functions of all servers but the first are skipped. Their length is
        // not known in advance, so twice as much is read until they are complete.
        let mut awaited = PROPERTIES_BYTES_MAX as u64;
        let skipped = loop {
            while (self.data.len() as u64) <= awaited.min(entries) {
                self.read().await?;
            }
            if is_first {
                hide_replication_id(&mut self.data);
                break 0;
            }
            match preamble_len(&self.data) {
                Err(RdbError::Incomplete) if awaited < entries => awaited *= 2,
                result => break result.map_err(|_| UnknownFormat)?,
            }
        };
        self.data.advance(skipped);
        self.rest = entries.checked_sub(skipped as u64).ok_or(UnknownFormat)?;
        Ok(self.rest)
    }

    async fn snapshot_len(&mut self) -> Result<u64, End> {
        loop {
            let (used, limit) = SnapshotLimit::read(&self.data);
            self.data.advance(used);
            match limit.transpose().map_err(End::Refused)? {
                Some(SnapshotLimit::Length(len)) => return Ok(len),
                Some(SnapshotLimit::Mark(_)) => return Err(UnknownFormat.into()),
                None => self.read().await?,
            }
        }
    }

    /// The next piece of the snapshot, without its end. `None` after the last one.
    pub(super) async fn next_of_snapshot(&mut self) -> Result<Option<Bytes>, End> {
        if self.rest == 0 {
            while self.data.len() < END.len() {
                self.read().await?;
            }
            let end = self.data.split_to(END.len());
            return if end.first() == END.first() { Ok(None) } else { Err(UnknownFormat.into()) };
        }
        if self.data.is_empty() {
            self.read().await?;
        }
        let len = self.data.len().min(usize::try_from(self.rest).unwrap_or(usize::MAX));
        self.rest -= len as u64;
        Ok(Some(self.data.split_to(len).freeze()))
    }

    /// Adds the commands that have arrived, as far as possible. Returns whether there were any.
    pub(super) fn add_commands(
        &mut self,
        index: usize,
        merge: &mut Merge,
        out: &mut BytesMut,
    ) -> Result<bool, End> {
        let mut is_any = false;
        while merge.accepts(index) && !self.data.is_empty() {
            match self.framer.next(&self.data, &mut self.spans)? {
                Framed::Request { len } => {
                    let frame = self.data.split_to(len);
                    let args = Args::new(&frame, &self.spans);
                    if !merge
                        .database_of(index)
                        .is_some_and(|database| self.keys.excludes(database, &args))
                    {
                        merge.add(index, &args, &frame, out)?;
                    }
                    is_any = true;
                }
                // An empty line.
                Framed::Skip { len } => self.data.advance(len),
                Framed::Incomplete { .. } => break,
                Framed::Inline { .. } => return Err(ProtocolError::InvalidMultibulkLength.into()),
            }
        }
        Ok(is_any)
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.data.reserve(READ_BYTES);
        match ready!(poll_read_buf(Pin::new(&mut self.io), cx, &mut self.data)) {
            Ok(0) => Poll::Ready(Err(closed())),
            read => Poll::Ready(read.map(drop)),
        }
    }
}

fn closed() -> io::Error {
    io::ErrorKind::ConnectionAborted.into()
}

/// Waits until a server has sent data whose commands can be added.
pub(super) async fn read_any(sources: &mut [Source<'_>], merge: &Merge) -> Result<(), End> {
    poll_fn(|cx| {
        let mut read = Poll::Pending;
        for (index, source) in sources.iter_mut().enumerate() {
            if merge.accepts(index)
                && let Poll::Ready(result) = source.poll_read(cx)
            {
                result?;
                read = Poll::Ready(Ok(()));
            }
        }
        read
    })
    .await
}
