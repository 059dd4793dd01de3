//! Requests for a backend that the client names: SLOTSINFO, and with `compat = "codis"` `PING addr`
//! and `INFO addr`. `Servers` also uses them to ask particular servers, possibly with several
//! requests in one frame.
//!
//! Such a request has no slot, so a fill does not hold it. A fence behind the request waits for its reply. If
//! the request arrives after the fence of a fill that removes the backend, it fails when the connection is
//! closed.
//!
//! Bounds: one request per message, which holds credit of its session.

use actix::prelude::*;
use bytes::Bytes;
use routing::BackendAddr;

use super::batch::BatchContext;
use super::routes::BackendIndex;
use super::{RouterActor, take_batches};
use crate::backend_conn::{BackendRole, ConnMode, ForwardRequest};
use crate::message::client_error::text;
use crate::message::expected_reply::ExpectedReply;
use crate::message::reply::{Reply, ReplyTo, Ticket};

/// A request for one backend. It does not change the state of its connection.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct AskBackend {
    /// The address for the reply.
    pub(crate) reply_to: ReplyTo,
    /// Identifies the request in its session.
    pub(crate) ticket: Ticket,
    /// What the session has selected.
    pub(crate) mode: ConnMode,
    /// The expected size of the reply. Selects the connection that the session uses now.
    pub(crate) reply: ExpectedReply,
    /// The address of the backend, as the client has written it.
    pub(crate) addr: Bytes,
    /// The request without the address.
    pub(crate) frame: Bytes,
    /// The number of further requests in `frame`.
    pub(crate) more_replies: u16,
}

impl Handler<AskBackend> for RouterActor {
    type Result = ();

    fn handle(&mut self, asked: AskBackend, _ctx: &mut Self::Context) {
        // ORDER: the earlier requests of the session are routed first.
        take_batches(self);
        let AskBackend { reply_to, ticket, mode, reply, addr, frame, more_replies } = asked;
        let addr = String::from_utf8_lossy(&addr);
        let backend = addr.parse::<BackendAddr>().ok();
        let Some(backend) = backend.and_then(|addr| find(self, &addr)) else {
            let mut error = Vec::new();
            resp::encode::error(&mut error, &text::no_such_backend(&addr));
            return reply_to.send(Reply::Local(ticket, error));
        };
        // The length fits: the frame is a part of an accepted request.
        let len = u32::try_from(frame.len()).unwrap_or(u32::MAX);
        let request =
            ForwardRequest { reply, more_replies, ..ForwardRequest::for_backend(ticket, len) };
        self.add_pending(backend, request);
        self.finish(BatchContext::new(reply_to, mode, frame));
    }
}

/// A backend of the slot table, or a primary of a Redis Cluster, which may have keys before the table has its slots.
fn find(router: &mut RouterActor, addr: &BackendAddr) -> Option<BackendIndex> {
    router.backends.find(addr).or_else(|| {
        let primaries = router.worker.shared.redirects.primaries.borrow();
        let is_primary = primaries.values().any(|primary| primary == addr);
        is_primary.then(|| router.backends.index_of(addr, BackendRole::Primary))
    })
}
