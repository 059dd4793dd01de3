//! SYNC and PSYNC: a client that reads the replication stream, for example a replica or `redis-cli --rdb`.
//!
//! ```text
//! client ─► REPLCONF, PSYNC, SYNC, PING ─► a connection to the only server,
//!        ◄─────────── every byte ─────────  or to the task in `replication.rs`, which merges several
//! ```
//!
//! From the first of these requests on, the client has its own connection to the server or the task, until
//! one of them disconnects, or until a slot gets another server. Other commands would bypass the proxy, so they close the connection.
//!
//! Bounds: [`CHUNK_BYTES`] per direction. Neither side is read while the other one does not accept the
//! data, so the output limit of the server for replicas applies.

pub(super) mod serving;
mod transfer;

use std::cell::Cell;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context as TaskContext, Poll};

use bytes::BytesMut;
use command::Args;
use net::Socket;
use resp::request::{Framed, RequestFramer, RequestLimits, Span};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::{poll_read_buf, poll_write_buf};

use crate::message::client_error::{CloseReason, RequestFailure};
use crate::replication;
use crate::servers::{ReservedServers, Servers};
use transfer::Transfer;

/// The most bytes in each direction that the other side has not accepted yet.
const CHUNK_BYTES: usize = 64 * 1024;

/// The commands of replicas.
const ALLOWED: [&str; 4] = ["replconf", "psync", "sync", "ping"];

/// A connection to a server, or to the task that merges the data of several.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Stream for S {}

/// Where a command leaves the new link for the session.
pub(super) type NewLink = Rc<Cell<Option<Box<ReplicaLink>>>>;

/// The connection to the server whose replication stream a client reads.
pub(crate) struct ReplicaLink {
    server: Box<dyn Stream>,
    /// The reservation of the only server. With it, the client is disconnected before a slot gets another
    /// server.
    reserved: Option<ReservedServers>,
    framer: RequestFramer,
    spans: Vec<Span>,
    /// Requests that have not been checked.
    from_client: BytesMut,
    to_server: BytesMut,
    to_client: BytesMut,
    transfer: Transfer,
    /// The port on which the client accepts connections; 0 if unknown.
    port: u16,
}

impl ReplicaLink {
    /// Connects a replica to the only server, or to a task that merges the data of several. `request` is the
    /// encoded first request of the replica.
    pub(crate) async fn connect(servers: &Servers, request: &[u8]) -> Result<Self, RequestFailure> {
        let list = servers.list().await?;
        if let [only] = &list.primaries[..]
            && !list.is_migrating()
        {
            let reserved = servers.reserve_all().await?;
            let server = servers.connect_once(only).await?.into_socket();
            return Ok(Self::new(Box::new(server), Some(reserved), request));
        }
        let merged = replication::start(servers.clone(), servers.worker().log.clone());
        Ok(Self::new(Box::new(merged), None, request))
    }

    /// A link over a new connection, on which `request` is sent first.
    pub(crate) fn new(
        server: Box<dyn Stream>,
        reserved: Option<ReservedServers>,
        request: &[u8],
    ) -> Self {
        let limits = RequestLimits {
            bulk_bytes_max: CHUNK_BYTES / 2,
            elements_max: 64,
            inline_bytes_max: CHUNK_BYTES / 2,
            request_bytes_max: CHUNK_BYTES / 2,
        };
        Self {
            server,
            reserved,
            framer: RequestFramer::new(limits),
            spans: Vec::new(),
            from_client: BytesMut::from(request),
            to_server: BytesMut::new(),
            to_client: BytesMut::new(),
            transfer: Transfer::default(),
            port: 0,
        }
    }

    /// Adds the complete requests of the client to those for the server.
    fn check_requests(&mut self) -> Result<(), CloseReason> {
        while !self.from_client.is_empty() {
            let framed = self.framer.next(&self.from_client, &mut self.spans);
            let (len, inline) = match framed {
                Ok(Framed::Request { len }) => (len, None),
                Ok(Framed::Inline { len, encoded }) => (len, Some(encoded)),
                Ok(Framed::Skip { len }) => {
                    // A replica that loads a snapshot sends empty lines, so that the server does not disconnect it.
                    self.to_server.extend_from_slice(&self.from_client.split_to(len));
                    continue;
                }
                Ok(Framed::Incomplete { .. }) => return Ok(()),
                Err(_) => return Err(CloseReason::AfterReply),
            };
            let request = self.from_client.split_to(len);
            let request = inline.as_deref().unwrap_or(&request);
            let args = Args::new(request, &self.spans);
            let name = args.get(0).unwrap_or_default();
            if !ALLOWED.iter().any(|allowed| name.eq_ignore_ascii_case(allowed.as_bytes())) {
                return Err(CloseReason::AfterReply);
            }
            let is_port =
                args.get(1).is_some_and(|option| option.eq_ignore_ascii_case(b"listening-port"));
            if is_port && let Some(port) = args.get(2) {
                self.port = std::str::from_utf8(port).unwrap_or_default().parse().unwrap_or(0);
            }
            self.to_server.extend_from_slice(request);
        }
        Ok(())
    }

    /// Copies what both sides have sent and accept. Returns whether there may be more.
    fn copy(&mut self, client: &mut Socket, cx: &mut TaskContext<'_>) -> Result<bool, CloseReason> {
        let mut has_more = false;
        if self.to_client.is_empty() {
            has_more |= read(&mut self.server, &mut self.to_client, cx)?;
            self.transfer.add(&self.to_client);
        }
        has_more |= write(client, &mut self.to_client, cx)?;
        if self.to_server.is_empty() {
            has_more |= read(client, &mut self.from_client, cx)?;
            self.check_requests()?;
        }
        has_more |= write(&mut self.server, &mut self.to_server, cx)?;
        Ok(has_more)
    }
}

/// Reads into `buffer`. Returns whether there was data.
fn read(
    io: &mut (impl AsyncRead + Unpin),
    buffer: &mut BytesMut,
    cx: &mut TaskContext<'_>,
) -> Result<bool, CloseReason> {
    buffer.reserve(CHUNK_BYTES.saturating_sub(buffer.len()));
    match poll_read_buf(Pin::new(io), cx, buffer) {
        Poll::Pending => Ok(false),
        Poll::Ready(Ok(count)) if count > 0 => Ok(true),
        Poll::Ready(_) => Err(CloseReason::ByClient),
    }
}

/// Writes from `buffer`. Returns whether data was written.
fn write(
    io: &mut (impl AsyncWrite + Unpin),
    buffer: &mut BytesMut,
    cx: &mut TaskContext<'_>,
) -> Result<bool, CloseReason> {
    if buffer.is_empty() {
        return Ok(false);
    }
    match poll_write_buf(Pin::new(io), cx, buffer) {
        Poll::Pending => Ok(false),
        Poll::Ready(Ok(_)) => Ok(true),
        Poll::Ready(Err(_)) => Err(CloseReason::ByClient),
    }
}
