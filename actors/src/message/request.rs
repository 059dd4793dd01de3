//! A request in the form in which backend connections get it.
//!
//! It owns no bytes, only a range in the bytes of its batch. So a batch of any size consists of two
//! shared buffers and a list of ranges.

use std::ops::Range;

use bytes::Bytes;
use routing::SlotId;
use smallvec::SmallVec;

use crate::io::{COPY_BYTES_MAX, OutBuffer, detached};
use crate::message::conn_mode::ConnMode;
use crate::message::expected_reply::ExpectedReply;
use crate::message::reply::{ReplyTo, Ticket};

/// Requests of one sender for this connection.
pub struct ForwardBatch {
    /// The address for the replies.
    pub reply_to: ReplyTo,
    /// The bytes of whole requests.
    pub data: Bytes,
    /// The bytes of the parts of split requests.
    pub parts: Bytes,
    /// In the order of execution.
    pub requests: SmallVec<ForwardRequest, 1>,
    /// What the connection sends first.
    pub(crate) before: Before,
}

/// Requests that a lost primary has not executed, or that have no effect. They wait for its successor.
pub(crate) struct ReturnedBatch {
    /// The mode of their connection.
    pub(crate) mode: ConnMode,
    pub(crate) batch: ForwardBatch,
}

/// What a connection sends directly before the requests of a batch, because it affects them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Before {
    #[default]
    Nothing,
    /// CLIENT CACHING
    Caching,
    /// SCRIPT LOAD, if necessary: the requests have waited, and the session may have expected another server.
    Scripts,
    /// SCRIPT LOAD as for [`Self::Scripts`], and ASKING.
    Asking,
}

impl ForwardBatch {
    /// Whether the requests may be sent to another backend instead.
    pub(crate) fn may_be_rerouted(&self) -> bool {
        !self.requests.iter().any(|request| request.is_for_backend)
    }

    /// An estimate of the bytes that a connection copies, by the first request. Large requests are not copied.
    pub(crate) fn copied_bytes(&self) -> usize {
        let len = self.requests.first().map_or(0, |request| request.len as usize);
        if len <= COPY_BYTES_MAX { len * self.requests.len() } else { 0 }
    }
}

/// One request, or one part of a split request.
#[derive(Clone, Copy, Debug)]
pub struct ForwardRequest {
    /// Identifies the request to its sender.
    pub ticket: Ticket,
    /// The part of a split request; 0 for a whole one.
    pub part: u16,
    /// Whether the bytes of the request are in `parts` of the batch instead of `data`.
    pub is_in_parts: bool,
    /// Whether only this backend may answer the request, because the client has named the backend.
    pub is_for_backend: bool,
    /// Whether the request runs a script or a function.
    pub is_script: bool,
    /// Whether the bytes of the request are a whole transaction.
    pub is_unit: bool,
    /// The number of further replies, if the bytes contain several requests. The sender receives all replies
    /// as one, unless the requests are a unit.
    pub more_replies: u16,
    /// How often nodes of a cluster have redirected the request.
    pub redirections: u8,
    /// Whether a primary was lost with this read in flight. It is not repeated a second time.
    pub is_repeated: bool,
    /// The expected size of the reply.
    pub reply: ExpectedReply,
    /// The slot of the first key.
    pub slot: SlotId,
    /// The offset of the first byte of the request.
    pub start: u32,
    /// The length in bytes.
    pub len: u32,
}

impl ForwardRequest {
    /// A request that only this backend may answer: the client has named it, or the migrator uses it
    /// as a source. It is the only request of its batch.
    pub(crate) fn for_backend(ticket: Ticket, len: u32) -> Self {
        Self { ticket, is_for_backend: true, ..Self::own(len) }
    }

    /// The bytes of the request.
    pub(crate) fn bytes<'b>(&self, data: &'b Bytes, parts: &'b Bytes) -> &'b [u8] {
        let source = if self.is_in_parts { parts } else { data };
        source.get(self.range()).unwrap_or_default()
    }

    /// Separates the request from its batch: returns its bytes alone, and its range in them.
    pub(crate) fn detached(self, data: &Bytes, parts: &Bytes) -> (Bytes, Self) {
        let source = if self.is_in_parts { parts } else { data };
        let range = self.range();
        let own = Self { start: 0, is_in_parts: false, ..self };
        (detached(source, range), own)
    }

    /// A request of the connection itself.
    pub(crate) fn own(len: u32) -> Self {
        Self {
            ticket: Ticket::default(),
            part: 0,
            is_in_parts: false,
            is_for_backend: false,
            is_script: false,
            is_unit: false,
            more_replies: 0,
            redirections: 0,
            is_repeated: false,
            reply: ExpectedReply::default(),
            slot: SlotId::default(),
            start: 0,
            len,
        }
    }

    /// The position of the request in the bytes of its batch.
    fn range(&self) -> Range<usize> {
        self.start as usize..self.start as usize + self.len as usize
    }
}

/// Appends the bytes of requests. Neighbors are copied together.
#[inline(always)]
pub(crate) fn write(requests: &[ForwardRequest], data: &Bytes, parts: &Bytes, out: &mut OutBuffer) {
    let mut requests = requests.iter().peekable();
    while let Some(first) = requests.next() {
        let mut range = first.range();
        let follows = |next: &&ForwardRequest, range: &Range<usize>| {
            next.is_in_parts == first.is_in_parts
                && next.range().start == range.end
                && next.range().end - range.start <= COPY_BYTES_MAX
        };
        while let Some(next) = requests.next_if(|next| follows(next, &range)) {
            range.end = next.range().end;
        }
        let source = if first.is_in_parts { parts } else { data };
        debug_assert!(range.end <= source.len(), "the range of a request is within its bytes");
        out.push_range(source, range);
    }
}
