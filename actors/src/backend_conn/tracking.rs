//! The connection of a client that has enabled tracking: passes on the messages about changed keys.
//!
//! With RESP3, the messages arrive between the replies. With RESP2, the server sends them to a second
//! connection, which has selected RESP3 and is used for nothing else.
//!
//! Bounds: a message has at most `session_output_bytes_max` bytes. A larger one invalidates all keys.

use std::rc::Rc;

use actix::prelude::*;
use bytes::{Bytes, BytesMut};
use command::Protocol;
use net::{ClientError, RedisClient};
use tokio::task::AbortHandle;

use super::connect::open;
use super::loss::Loss;
use super::{BackendConnActor, ConnMode, Target};
use crate::message::reply::Piece;
use crate::tracking::{Selection, TrackingClient, TrackingOptions};
use crate::worker::{Shared, Worker};

/// The state with which a connection passes messages about changed keys on to its tracking client.
pub(super) struct Tracking {
    client: Rc<TrackingClient>,
    /// The beginning of a message.
    message: BytesMut,
    /// A message was larger than the limit.
    is_too_large: bool,
    /// Reads the second connection.
    reader: Option<AbortHandle>,
    /// The id of the second connection on the server.
    reader_id: Option<i64>,
    /// The options have changed while the connection was being opened.
    is_outdated: bool,
}

/// The second connection and its id on the server.
pub(super) struct Messages {
    client: RedisClient,
    id: i64,
}

/// The client has changed its options.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ChangeTracking(pub(crate) TrackingOptions);

/// The second connection was lost.
#[derive(Message)]
#[rtype(result = "()")]
struct MessagesLost;

impl Tracking {
    /// The state of a new connection; `None` if clients share it.
    pub(super) fn of(worker: &Worker, mode: ConnMode) -> Option<Box<Self>> {
        Some(Box::new(Self {
            client: worker.tracking.get(mode.tracking?)?,
            message: BytesMut::new(),
            is_too_large: false,
            reader: None,
            reader_id: None,
            is_outdated: false,
        }))
    }

    pub(super) fn options(&self) -> TrackingOptions {
        self.client.options()
    }
}

/// Enables tracking on a new connection. Returns the second connection if one is necessary.
pub(super) async fn track(
    client: &mut RedisClient,
    target: &Target,
    shared: &Shared,
    options: &TrackingOptions,
) -> Result<Option<Messages>, ClientError> {
    let mut messages = None;
    if target.mode.protocol == Protocol::Resp2 {
        let mode = ConnMode { protocol: Protocol::Resp3, ..ConnMode::own(0) };
        let target = Target { mode, ..target.clone() };
        let (mut second, _) = open(&target, shared).await?;
        let id = second.execute(&[b"CLIENT", b"ID"]).await?.as_integer();
        messages = id.map(|id| Messages { client: second, id });
    }
    let id = messages.as_ref().map(|messages| messages.id);
    client.send(&options.request(id)).await?;
    match client.read_reply().await?.as_error() {
        Some(reply) => {
            Err(ClientError::Refused { command: "CLIENT".to_owned(), reply: reply.to_owned() })
        }
        None => Ok(messages),
    }
}

pub(super) fn begin_tracking(
    conn: &mut BackendConnActor,
    messages: Option<Messages>,
    ctx: &Context<BackendConnActor>,
) {
    let Some(tracking) = &mut conn.tracking else { return };
    if let Some(messages) = messages {
        let client = Rc::clone(&tracking.client);
        let limit = conn.worker.settings.config.session_output_bytes_max;
        let me = ctx.address();
        tracking.reader_id = Some(messages.id);
        let reader = net::spawn(async move {
            let mut messages = messages.client.with_reply_limit(limit);
            while let Ok(message) = messages.read_encoded().await {
                client.take_message(&message);
            }
            #[expect(clippy::disallowed_methods, reason = "BOUND: one per connection")]
            me.do_send(MessagesLost);
        });
        tracking.reader = Some(reader.abort_handle());
    }
    if std::mem::take(&mut tracking.is_outdated) {
        // The handshake has used the old options, so the connection is closed. The next attempt
        // uses the new ones.
        conn.lose(&Loss::Closed, ctx);
    }
}

/// Called when the connection is lost: the server does not report changes any more.
pub(super) fn end_tracking(conn: &mut BackendConnActor) {
    if let Some(tracking) = &mut conn.tracking {
        if let Some(reader) = tracking.reader.take() {
            reader.abort();
        }
        tracking.message.clear();
        tracking.client.invalidate_all();
    }
}

/// Takes a piece of a push message.
#[cold]
pub(super) fn take_message(conn: &mut BackendConnActor, bytes: &[u8], piece: Piece) {
    let Some(tracking) = &mut conn.tracking else { return };
    let limit = conn.worker.settings.config.session_output_bytes_max;
    if tracking.message.len() + bytes.len() > limit {
        tracking.is_too_large = true;
    } else {
        tracking.message.extend_from_slice(bytes);
    }
    if piece != Piece::More {
        let message = Bytes::from(std::mem::take(&mut tracking.message));
        if std::mem::take(&mut tracking.is_too_large) {
            tracking.client.invalidate_all();
        } else {
            tracking.client.take_message(&message);
        }
    }
}

/// Sends CLIENT CACHING for the next request.
#[cold]
pub(super) fn mark_next(conn: &mut BackendConnActor) {
    let selection = conn.tracking.as_ref().map(|tracking| tracking.options().selection);
    let request: &[u8] = match selection {
        Some(Selection::OptIn) => b"*3\r\n$6\r\nCLIENT\r\n$7\r\nCACHING\r\n$3\r\nYES\r\n",
        Some(Selection::OptOut) => b"*3\r\n$6\r\nCLIENT\r\n$7\r\nCACHING\r\n$2\r\nNO\r\n",
        Some(Selection::All) | None => return,
    };
    conn.send_own(request, conn.worker.clock.now_ms());
}

impl Handler<ChangeTracking> for BackendConnActor {
    type Result = ();

    fn handle(&mut self, change: ChangeTracking, _ctx: &mut Self::Context) {
        let Some(tracking) = &mut self.tracking else { return };
        if self.io.is_none() {
            tracking.is_outdated = true;
            return;
        }
        let request = change.0.request(tracking.reader_id);
        self.out.acquire(&mut self.worker.io.out_pool.borrow_mut());
        self.send_own(&request, self.worker.clock.now_ms());
    }
}

impl Handler<MessagesLost> for BackendConnActor {
    type Result = ();

    fn handle(&mut self, _: MessagesLost, ctx: &mut Self::Context) {
        if self.io.is_some() {
            self.lose(&Loss::Closed, ctx);
        }
    }
}
