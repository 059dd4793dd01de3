//! Estimates the size of a session's replies, and limits its requests in flight accordingly.
//!
//! ```text
//! new session:   1 request ─► its reply is small ─► 8 ─► 64 ─► 128 requests in flight
//!                          └► 1 MB ─► one at a time, over the connection for large replies
//! ```
//!
//! The estimate follows the replies: it grows at once and falls to an eighth with each batch of
//! smaller ones. The expected bytes of the requests in flight and the replies that the client has not
//! received have a common limit. So the requests of a client that does not read its replies stop
//! reaching the servers.
//!
//! Requests whose replies are always small (`Command::may_have_large_reply`) do not count.
//!
//! Pure. Bounds: [`SMALL_REQUESTS_MAX`] requests while replies are small; otherwise the limit of the
//! session's output, or one request. Upholds X-1 (`expected_reply`).

use crate::message::expected_reply::{ExpectedReply, FirstReplies, ReplyClass};
use crate::message::reply::{Piece, ReplyBatch};

/// The most requests in flight of a session with small replies. If all of them unexpectedly get
/// replies of 1 MB, other clients wait for 128 MB once.
const SMALL_REQUESTS_MAX: usize = 128;

/// Replies up to this size are small: the limit is their number, not their bytes.
const SMALL_BYTES_MAX: usize = 4 * 1024;

/// Replies from this size on use the connection for large replies.
const LARGE_BYTES_MIN: usize = 256 * 1024;

/// The expected size before the first reply. The estimate falls from here in steps.
const UNKNOWN_BYTES: usize = 512 * 1024;

/// The largest expected size. Data of a client can look like the header of a larger reply. The
/// limit keeps such a false size from becoming the estimate.
const BYTES_MAX: usize = 1024 * 1024 * 1024;

/// After this many batches without a large reply, a session leaves the connection for large replies.
const SMALLER_BATCHES_MIN: u8 = 64;

/// The estimate of the size of a session's replies, which limits its requests in flight.
#[derive(Debug)]
pub(super) struct ReplySizes {
    /// The expected size of the next reply.
    bytes: usize,
    /// Whether the session has received no reply yet.
    is_unknown: bool,
    /// The bytes that have arrived of an incomplete reply.
    begun: usize,
    /// The whole size of the incomplete reply; 0 if its header does not contain the size.
    announced: usize,
    /// The class of the requests in flight.
    class: ReplyClass,
    /// The class of later requests. It takes effect when no request is in flight.
    next_class: ReplyClass,
    /// The number of batches since the last large reply.
    smaller_batches: u8,
    /// Whether replies are small and no change is pending. Most sessions are in this state, and then
    /// requests and replies need no further computation.
    is_steady: bool,
    /// Replaces `class` while the session has too many requests for the shared connection, unless its replies are large.
    bulk_class: Option<ReplyClass>,
    /// The estimate for requests whose replies may be large.
    expected: ExpectedReply,
    /// The estimate for all other requests.
    expected_small: ExpectedReply,
}

impl Default for ReplySizes {
    fn default() -> Self {
        let class = ReplyClass::Medium;
        Self {
            bytes: UNKNOWN_BYTES,
            is_unknown: true,
            begun: 0,
            announced: 0,
            class,
            next_class: class,
            smaller_batches: 0,
            is_steady: false,
            bulk_class: None,
            expected: ExpectedReply::FIRST,
            expected_small: ExpectedReply::new(class, 0),
        }
    }
}

impl ReplySizes {
    /// Whether the session may send another request. `in_flight` is the number of requests without a
    /// reply whose replies may be large, and `output` the bytes of replies that wait for the client.
    /// Without requests in flight the result is always true.
    #[inline]
    pub(super) fn has_room(&self, in_flight: usize, output: usize, bytes_max: usize) -> bool {
        if self.is_steady {
            in_flight < SMALL_REQUESTS_MAX
        } else {
            self.has_room_in_bytes(in_flight, output, bytes_max)
        }
    }

    fn has_room_in_bytes(&self, in_flight: usize, output: usize, bytes_max: usize) -> bool {
        // INVARIANT X-1: the class changes only when no request is in flight.
        if self.class != self.next_class || in_flight >= SMALL_REQUESTS_MAX {
            return false;
        }
        let Some(behind) = in_flight.checked_sub(1) else {
            return true;
        };
        // For the first request, the header of its reply may tell how much is still to come. The
        // others count with the estimate.
        let front =
            if self.announced > 0 { self.announced.saturating_sub(self.begun) } else { self.bytes };
        !self.is_unknown && output + front + behind * self.bytes < bytes_max
    }

    /// Applies a pending change of the class. No request may be in flight.
    #[inline]
    pub(super) fn renew_class(&mut self) {
        if self.class != self.next_class {
            self.class = self.next_class;
            self.refresh();
        }
    }

    /// Leaves the shared connection, or returns to it. No request may be in flight.
    pub(super) fn set_bulk_class(&mut self, class: Option<ReplyClass>) {
        self.bulk_class = class;
        self.refresh();
    }

    /// The estimate for a request.
    #[inline]
    pub(super) fn expected(&self, may_be_large: bool) -> ExpectedReply {
        if may_be_large { self.expected } else { self.expected_small }
    }

    /// Updates the estimate from replies. `has_maybe_large` is true if one of the requests could have
    /// had a large reply; the sizes of other replies are always small and change nothing.
    #[inline]
    pub(super) fn update(
        &mut self,
        batch: &ReplyBatch,
        has_maybe_large: bool,
        first_replies: &FirstReplies,
    ) {
        let is_small = batch.data.len() <= batch.replies.len() * SMALL_BYTES_MAX;
        if !(self.is_steady && is_small) {
            let largest = self.largest(batch);
            self.update_size(largest, has_maybe_large, first_replies);
        }
    }

    /// Updates the estimate from a piece of `len` bytes, after which `missing` bytes of its reply follow.
    pub(super) fn update_with_piece(
        &mut self,
        len: usize,
        missing: usize,
        first_replies: &FirstReplies,
    ) {
        let size = self.begun + len + missing;
        (self.begun, self.announced) = if missing > 0 { (self.begun + len, size) } else { (0, 0) };
        self.update_size(size, missing == 0, first_replies);
    }

    /// Updates the estimate from a reply that the proxy has expanded, because the client has to read that size.
    #[inline]
    pub(super) fn update_with_expanded(&mut self, len: usize, first_replies: &FirstReplies) {
        if len > self.bytes {
            self.update_size(len, true, first_replies);
        }
    }

    fn update_size(&mut self, largest: usize, has_maybe_large: bool, first_replies: &FirstReplies) {
        let largest = largest.min(BYTES_MAX);
        let is_first = self.is_unknown && (has_maybe_large || self.announced > 0);
        if largest < self.bytes && !has_maybe_large && !is_first {
            return;
        }
        if is_first {
            first_replies.update(largest);
        }
        self.bytes = largest.max(self.bytes / 8);
        self.is_unknown = false;
        let is_large = self.bytes >= LARGE_BYTES_MIN;
        self.smaller_batches = if is_large { 0 } else { self.smaller_batches.saturating_add(1) };
        let was_large = self.next_class == ReplyClass::Large;
        // The limit for entering the class of small replies is lower than the limit for staying in it,
        // because a change of the class costs a round trip.
        let is_small = match self.next_class {
            ReplyClass::Small => self.bytes <= SMALL_BYTES_MAX,
            _ => self.bytes <= SMALL_BYTES_MAX / 2,
        };
        self.next_class = if is_large || (was_large && self.smaller_batches < SMALLER_BATCHES_MIN) {
            ReplyClass::Large
        } else if is_small {
            ReplyClass::Small
        } else {
            ReplyClass::Medium
        };
        self.refresh();
    }

    /// An estimate of the largest reply in a batch: the size of a reply that arrives in pieces, or the
    /// mean size of the others.
    fn largest(&mut self, batch: &ReplyBatch) -> usize {
        let mut bytes = batch.data.len();
        let mut replies = batch.replies.len();
        let mut largest = 0;
        if let Some(first) = batch.replies.first().filter(|first| first.piece == Piece::Last) {
            bytes -= first.len as usize;
            replies -= 1;
            largest = std::mem::take(&mut self.begun) + first.len as usize;
            self.announced = 0;
        }
        if let Some(last) = batch.replies.last().filter(|last| last.piece == Piece::More) {
            bytes -= last.len as usize;
            replies -= 1;
            if self.begun == 0 {
                let start = batch.data.len() - last.len as usize;
                self.announced = announced_len(batch.data.get(start..).unwrap_or_default());
            }
            self.begun += last.len as usize;
            largest = largest.max(self.begun).max(self.announced);
        }
        largest.max(bytes.checked_div(replies).unwrap_or(0))
    }

    /// Recomputes the fields that depend on others.
    fn refresh(&mut self) {
        self.is_steady = self.class == ReplyClass::Small
            && self.next_class == ReplyClass::Small
            && self.begun == 0;
        self.expected = if self.is_unknown {
            ExpectedReply::FIRST
        } else {
            ExpectedReply::new(self.class, self.bytes)
        };
        self.expected_small = ExpectedReply::new(self.class, 0);
        if let Some(class) = self.bulk_class {
            self.expected = self.expected.moved_to(class);
            self.expected_small = self.expected_small.moved_to(class);
        }
    }
}

/// The length in the header of a bulk string; 0 for any other reply.
fn announced_len(reply: &[u8]) -> usize {
    let Some(digits) = reply.strip_prefix(b"$") else {
        return 0;
    };
    let digits = digits.iter().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |len: usize, digit| {
        len.saturating_mul(10).saturating_add(usize::from(digit - b'0')).min(BYTES_MAX)
    })
}

#[cfg(test)]
mod tests;
