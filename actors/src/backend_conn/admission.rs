//! Decides whether a connection may send a batch now.
//!
//! The server executes all requests that it has read and buffers their replies, which arrive in the
//! order of the requests. So the requests in flight are limited in number and, unless their replies
//! are small, in the bytes of the expected replies.
//!
//! Pure.

use crate::message::expected_reply::ReplyClass;
use crate::message::request::ForwardBatch;

/// The limit of expected reply bytes on a shared connection, not counting small replies. A small reply
/// waits at most for this many bytes: 34 ms on a network of 1 Gbit/s.
const MEDIUM_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Like [`MEDIUM_BYTES_MAX`], for the other connections. This limit saturates a network of 10 Gbit/s with a
/// round trip of 6 ms.
const LARGE_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The requests in flight of a connection, and its limits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Admission {
    pub(super) requests: usize,
    pub(super) requests_max: usize,
    /// The bytes of the expected replies, not counting small ones.
    pub(super) reply_bytes: usize,
    /// The expected bytes of the first reply to a session.
    pub(super) first_bytes: usize,
    /// The unwritten bytes are below their limit. The windows of the sessions do not bound these
    /// bytes: a session may end while its requests are still unwritten.
    pub(super) is_writable: bool,
}

impl Admission {
    /// Whether a batch may be sent now. A batch above a limit is sent when nothing else is in flight.
    pub(super) fn admits(self, batch: &ForwardBatch) -> bool {
        let has_room =
            self.is_writable && self.requests + batch.requests.len() <= self.requests_max;
        self.requests == 0 || (has_room && self.has_budget(batch))
    }

    fn has_budget(self, batch: &ForwardBatch) -> bool {
        let bytes_max = match batch.class() {
            ReplyClass::Small => return true,
            ReplyClass::Medium => MEDIUM_BYTES_MAX,
            ReplyClass::Large | ReplyClass::Bulk => LARGE_BYTES_MAX,
        };
        self.reply_bytes == 0 || self.reply_bytes + batch.reply_bytes(self.first_bytes) <= bytes_max
    }
}

impl ForwardBatch {
    /// The reply class of the batch. All its requests have the same class.
    pub(super) fn class(&self) -> ReplyClass {
        self.requests.first().map_or(ReplyClass::Small, |first| first.reply.class())
    }

    pub(super) fn is_small(&self) -> bool {
        self.class() == ReplyClass::Small
    }

    /// The bytes of the expected replies; 0 for small ones.
    pub(super) fn reply_bytes(&self, first_bytes: usize) -> usize {
        if self.is_small() {
            return 0;
        }
        self.requests.iter().map(|request| request.reply.bytes(first_bytes)).sum()
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::backend_conn::ForwardRequest;
    use crate::message::expected_reply::ExpectedReply;
    use crate::message::reply::testing::no_recipient;

    const MB: usize = 1024 * 1024;

    fn batch(class: ReplyClass, replies: &[usize]) -> ForwardBatch {
        let request = |bytes: &usize| ForwardRequest {
            reply: ExpectedReply::new(class, *bytes),
            ..ForwardRequest::own(10)
        };
        ForwardBatch {
            reply_to: no_recipient(),
            data: Bytes::new(),
            parts: Bytes::new(),
            requests: replies.iter().map(request).collect(),
            before: crate::backend_conn::Before::Nothing,
        }
    }

    #[test]
    fn the_budget_of_expected_replies_holds_for_all_but_small_ones() {
        let admits = |reply_bytes, batch| {
            let (requests, requests_max, first_bytes, is_writable) = (1, 100, 0, true);
            Admission { requests, requests_max, reply_bytes, first_bytes, is_writable }
                .admits(&batch)
        };
        for (class, most) in [(ReplyClass::Medium, 4 * MB), (ReplyClass::Large, 8 * MB)] {
            assert!(admits(most - 2 * MB, batch(class, &[MB, 0, MB])));
            assert!(!admits(most - MB, batch(class, &[MB, 0, MB])));
            assert!(admits(most, batch(class, &[0])));
            assert!(admits(0, batch(class, &[100 * MB])), "sent alone");
            assert!(admits(100 * MB, batch(ReplyClass::Small, &[MB])));
        }
    }
}
