//! The state of one batch while the router handles it.

use bytes::Bytes;
use command::Merge;
use smallvec::SmallVec;

use super::RouteRequest;
use crate::backend_conn::{Before, ConnMode, ForwardBatch, ForwardRequest};
use crate::io::detached;
use crate::message::client_error::RequestFailure;
use crate::message::reply::{Reply, ReplyTo, Ticket};
use crate::stats::slow_log::Stamps;
use crate::worker::Worker;

/// What the requests of a batch have in common, and the results for their sender.
pub(super) struct BatchContext {
    pub(super) reply_to: ReplyTo,
    pub(super) mode: ConnMode,
    /// The bytes of whole requests.
    pub(super) data: Bytes,
    /// The bytes of parts that were split off earlier: only reads that a replica has not served.
    pub(super) parts: Bytes,
    /// When the requests began to wait; `None` if they have not waited.
    pub(super) waiting_since_ms: Option<u64>,
    /// The bytes of the parts that are split off now.
    pub(super) new_parts: Vec<u8>,
    /// How to merge the replies of the requests that are split now.
    pub(super) merges: Vec<(Ticket, Merge)>,
    /// Whether the request follows an ASK redirection. The node of the cluster is still importing
    /// the slot, and only accepts the request after ASKING.
    pub(super) is_asking: bool,
    failed: Vec<(Ticket, u16, RequestFailure)>,
}

impl BatchContext {
    pub(super) fn new(reply_to: ReplyTo, mode: ConnMode, data: Bytes) -> Self {
        Self {
            reply_to,
            mode,
            data,
            parts: Bytes::new(),
            waiting_since_ms: None,
            new_parts: Vec::new(),
            merges: Vec::new(),
            is_asking: false,
            failed: Vec::new(),
        }
    }

    /// Makes a batch for one connection from some of the requests.
    pub(super) fn to_forward(&self, requests: SmallVec<ForwardRequest, 1>) -> ForwardBatch {
        ForwardBatch {
            reply_to: self.reply_to.clone(),
            data: self.data.clone(),
            parts: self.parts.clone(),
            requests,
            before: self.before(),
        }
    }

    /// Makes a batch for one connection from the last requests, without cloning the bytes.
    pub(super) fn into_forward(self, requests: SmallVec<ForwardRequest, 1>) -> ForwardBatch {
        let before = self.before();
        let Self { reply_to, data, parts, .. } = self;
        ForwardBatch { reply_to, data, parts, requests, before }
    }

    /// What the connections send before the requests.
    fn before(&self) -> Before {
        match (self.is_asking, self.mode.is_marked) {
            (true, _) => Before::Asking,
            (_, true) => Before::Caching,
            _ if self.waiting_since_ms.is_some() => Before::Scripts,
            _ => Before::Nothing,
        }
    }

    /// Fails a request, or a part of it.
    pub(super) fn fail(&mut self, ticket: Ticket, part: u16, failure: RequestFailure) {
        self.failed.push((ticket, part, failure));
    }

    /// Sends the merges and the failures to the sender of the requests.
    // ORDER: call this before any part is forwarded, so that the sender receives the merge before the first
    // reply to a part.
    pub(super) fn report(&mut self, worker: &Worker) {
        if !self.merges.is_empty() {
            self.reply_to.send(Reply::Split(std::mem::take(&mut self.merges)));
        }
        if !self.failed.is_empty() {
            let stamps = Stamps::unsent(worker.clock.now_us());
            self.reply_to.fail(std::mem::take(&mut self.failed), stamps);
        }
        if !self.new_parts.is_empty() {
            debug_assert!(self.parts.is_empty(), "parts are not split again");
            self.parts = Bytes::from(std::mem::take(&mut self.new_parts));
        }
    }
}

impl RouteRequest {
    /// The request in the form for backend connections.
    pub(crate) fn to_forward(&self) -> ForwardRequest {
        ForwardRequest {
            is_unit: self.is_unit,
            more_replies: self.more_replies,
            redirections: 0,
            is_repeated: false,
            ticket: self.ticket,
            part: 0,
            is_in_parts: false,
            is_for_backend: false,
            is_script: self.is_script,
            reply: self.reply,
            slot: self.slot,
            start: self.start,
            len: self.len,
        }
    }

    pub(super) fn frame<'d>(&self, data: &'d Bytes) -> &'d [u8] {
        let start = self.start as usize;
        data.get(start..start + self.len as usize).unwrap_or_default()
    }

    /// Separates the request from its batch: returns its bytes, and sets `start` to 0.
    pub(super) fn take_frame(&mut self, data: &Bytes) -> Bytes {
        let start = std::mem::take(&mut self.start) as usize;
        detached(data, start..start + self.len as usize)
    }
}
