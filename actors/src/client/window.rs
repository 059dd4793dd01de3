//! The requests of a session without a reply, in the order in which they arrived.
//!
//! Clients can send several requests without waiting for replies, and backends answer them in any
//! order. The window gives each request a ticket when it enters, and passes on the replies in the
//! order of the tickets:
//!
//! ```text
//! enter(1) enter(2) enter(3)   settle(3)   settle(1)       settle(2)
//! [1 . .]  [1 2 .]  [1 2 3] -> [1 2 3*] -> [2 3*] out: 1 -> [] out: 2, 3
//! ```
//!
//! A large reply arrives in pieces. Pieces of the first request are passed on at once; pieces of
//! later ones wait as shared segments. The reply to a fanned-out request is merged from the replies
//! to its parts.
//!
//! [`SlowRecorder`] keeps a copy of each request for the slow log until the request leaves.
//!
//! Pure: no socket, no clock. The session is the only user.
//!
//! Bounds: the session enters requests only while [`ReplyWindow::has_room`]. The replies that wait
//! behind the first request are counted by [`ReplyWindow::retained_bytes`], which the session
//! compares with its output limit.
//!
//! Invariants: S-1 replies leave the window of a session in the order in which their requests have entered.
//! S-2 every request that enters the window of a session leaves it exactly once. S-3 `request_bytes` and
//! `maybe_large` of a window are the sums over its entries. S-4 after a piece of a reply has left the window,
//! only the rest of that reply follows.

mod batches;
mod compressed;
mod entry;
mod failed;
mod held;
mod leaving;
mod memory;
mod slow_recorder;
mod tag;
mod unsent;

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;
use command::{Args, Command, Merge};
use smallvec::SmallVec;

use crate::io::{OutBuffer, detached};
use crate::message::reply::{Piece, Ticket};
use crate::stats::client_load::Load;
use crate::stats::error_code::ErrorCode;
use crate::stats::slow_log::Stamps;
use crate::value_codec::ValueCodec;
pub(crate) use compressed::{continue_expanding, take_largest_expanded, waits_for_client};
pub(crate) use entry::Settled;
use entry::{Entry, EntryState, Merging, Segments};
use held::HeldReplies;
pub(crate) use leaving::is_within_read;
pub(crate) use memory::WindowSpares;
pub(crate) use slow_recorder::SlowRecorder;
pub(crate) use tag::{Answered, Tag};
pub(crate) use unsent::is_next_unchanged;

/// How a command of the proxy has replied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LocalReply {
    /// The reply is written.
    Written,
    /// The reply is written, but the client has disabled replies.
    Muted,
    /// The reply follows later.
    Deferred,
}

/// The limits of the requests that a session has in flight.
#[derive(Clone, Copy, Debug)]
pub struct WindowLimits {
    /// Requests without a reply. At the limit the session stops reading.
    pub requests_max: usize,
    /// The bytes of the requests without a reply. A single request may be larger if no other is in flight.
    pub bytes_max: usize,
}

/// Replies behind the first request are copied into one buffer up to this size. Larger ones stay
/// shared.
const HELD_BYTES_MAX: usize = 4 * 1024;

/// The requests of a session that still need a reply. Their replies leave it in the order of the
/// requests.
#[derive(Debug)]
pub(crate) struct ReplyWindow {
    limits: WindowLimits,
    /// The ticket of the first entry.
    head: u32,
    entries: VecDeque<Entry>,
    request_bytes: usize,
    /// The number of entries whose replies may be large.
    maybe_large: usize,
    held: HeldReplies,
    /// The bytes in `Segments` and `Merging` entries.
    segment_bytes: usize,
    /// Requests that have left since the last `take_answered`. Most reads need only one element.
    answered: SmallVec<Answered, 1>,
    /// The times of the replies that are being settled.
    stamps: Stamps,
    recorder: SlowRecorder,
    /// Expands values, if they may be compressed.
    codec: Option<Rc<ValueCodec>>,
    /// The size of the largest expanded reply since the last `take_largest_expanded`.
    largest_expanded: usize,
}

impl ReplyWindow {
    /// An empty window that records no slow requests.
    #[must_use]
    pub(crate) fn new(limits: WindowLimits) -> Self {
        Self {
            limits,
            head: 0,
            entries: VecDeque::new(),
            request_bytes: 0,
            maybe_large: 0,
            held: HeldReplies::default(),
            segment_bytes: 0,
            answered: SmallVec::new(),
            stamps: Stamps::default(),
            recorder: SlowRecorder::new(u32::MAX),
            codec: None,
            largest_expanded: 0,
        }
    }

    /// The number of requests in the window.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether all requests have a reply.
    #[must_use]
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether the client has switched off the replies to all of its requests in flight.
    #[must_use]
    pub(crate) fn is_muted(&self) -> bool {
        self.entries.iter().all(|entry| entry.is_muted)
    }

    /// Whether the client has received only the beginning of a reply (S-4).
    #[must_use]
    pub(crate) fn is_within_reply(&self) -> bool {
        self.entries
            .front()
            .is_some_and(|entry| matches!(entry.state, EntryState::Leaving) && !entry.is_muted)
    }

    /// Whether another request may enter.
    #[must_use]
    pub(crate) fn has_room(&self) -> bool {
        self.entries.is_empty() || self.is_below(self.limits)
    }

    /// Whether the window has reached neither of these limits.
    #[must_use]
    pub(crate) fn is_below(&self, limits: WindowLimits) -> bool {
        self.entries.len() < limits.requests_max && self.request_bytes < limits.bytes_max
    }

    /// Changes the limits. Requests above the new ones stay in the window.
    pub(crate) fn set_limits(&mut self, limits: WindowLimits) {
        self.limits = limits;
    }

    /// The bytes of the requests in the window.
    #[must_use]
    pub(crate) fn request_bytes(&self) -> usize {
        self.request_bytes
    }

    /// The number of requests in the window whose replies may be large.
    #[must_use]
    pub(crate) fn maybe_large(&self) -> usize {
        self.maybe_large
    }

    /// The bytes of replies that wait for the reply to an earlier request.
    #[must_use]
    pub(crate) fn retained_bytes(&self) -> usize {
        self.held.bytes.len() + self.segment_bytes
    }

    /// The ticket of the next request. Ticket numbers wrap around.
    pub(crate) fn next_ticket(&self) -> Ticket {
        // Tickets stay distinct, because the window is much smaller than their range.
        #[expect(clippy::cast_possible_truncation, reason = "wrapping sequence number")]
        Ticket::from_number(self.head.wrapping_add(self.entries.len() as u32))
    }

    /// Adds a request and returns its ticket.
    #[inline(always)]
    pub(crate) fn enter(&mut self, request_bytes: u32, is_muted: bool, tag: Tag) -> Ticket {
        self.push(request_bytes, is_muted, 0, tag)
    }

    /// [`Self::enter`] and [`Self::record`] in one step, which need not find the entry again.
    #[inline(always)]
    pub(crate) fn enter_recorded(
        &mut self,
        (request_bytes, tag): (u32, Tag),
        (data, frame): (&[u8], Range<usize>),
        args: &Args<'_>,
        command: &Command,
    ) -> Ticket {
        let recorded_bytes = self.recorder.record(data, frame, args, command);
        self.push(request_bytes, false, recorded_bytes, tag)
    }

    #[inline(always)]
    fn push(
        &mut self,
        request_bytes: u32,
        is_muted: bool,
        recorded_bytes: u16,
        tag: Tag,
    ) -> Ticket {
        let ticket = self.next_ticket();
        self.request_bytes += request_bytes as usize;
        self.maybe_large += usize::from(tag.may_be_large);
        let state = EntryState::Waiting;
        self.entries.push_back(Entry { request_bytes, is_muted, recorded_bytes, tag, state });
        ticket
    }

    /// Records the request that entered last for the slow log. `data` is the data of the current
    /// read, and `frame` the position of the request in it.
    #[inline(always)]
    pub(crate) fn record(
        &mut self,
        data: &[u8],
        frame: Range<usize>,
        args: &Args<'_>,
        command: &Command,
    ) {
        if let Some(entry) = self.entries.back_mut() {
            entry.recorded_bytes = self.recorder.record(data, frame, args, command);
        }
    }

    /// The recorder for the slow log.
    pub(crate) fn recorder(&mut self) -> &mut SlowRecorder {
        &mut self.recorder
    }

    /// Sets the times of the replies that are settled next.
    #[inline]
    pub(crate) fn stamp(&mut self, stamps: Stamps) {
        self.stamps = stamps;
        let oldest_us = self.entries.front().map_or(stamps.read_us, |entry| entry.tag.entered_us);
        // The times wrap around, but their difference is right.
        self.recorder.set_oldest_age(stamps.read_us.wrapping_sub(oldest_us));
    }

    /// Lets the client receive the reply to a request, although it has disabled replies.
    pub(crate) fn unmute(&mut self, ticket: Ticket) {
        if let Some(entry) = self.entry(ticket) {
            entry.is_muted = false;
        }
    }

    /// Settles a request with a reply of the proxy.
    pub(crate) fn settle_local(
        &mut self,
        ticket: Ticket,
        out: &mut OutBuffer,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        let is_muted = self.entry(ticket).is_some_and(|entry| entry.is_muted);
        self.settle_command(ticket, out, |buffer| {
            encode(buffer);
            if is_muted { LocalReply::Muted } else { LocalReply::Written }
        });
    }

    /// Runs a command that appends its reply to a buffer, and settles the request unless the reply
    /// is deferred.
    pub(crate) fn settle_command(
        &mut self,
        ticket: Ticket,
        out: &mut OutBuffer,
        run: impl FnOnce(&mut Vec<u8>) -> LocalReply,
    ) {
        if self.entry(ticket).is_none() {
            return;
        }
        let is_head = ticket.number() == self.head;
        let buffer = if is_head { out.tail() } else { &mut self.held.bytes };
        let start = buffer.len();
        let reply = run(buffer);
        if reply == LocalReply::Deferred {
            debug_assert!(buffer.len() == start, "a deferred reply is written later");
            return;
        }
        let is_muted = reply == LocalReply::Muted;
        if !is_head {
            if let Some(entry) = self.entry(ticket) {
                entry.is_muted = is_muted;
            }
            hold(self, ticket, start);
            return;
        }
        let error = ErrorCode::of(buffer.get(start..).unwrap_or_default());
        if is_muted {
            buffer.truncate(start);
        }
        self.pop_head(error, self.stamps);
        self.release(out);
    }

    /// Settles a request, or a part of it, with an error of the proxy.
    pub(crate) fn settle_failed(
        &mut self,
        ticket: Ticket,
        part: u16,
        text: &str,
        out: &mut OutBuffer,
    ) -> Settled {
        let Some(entry) = self.entry(ticket) else {
            return Settled::Fine;
        };
        let mut error = Vec::new();
        match &mut entry.state {
            EntryState::Leaving if !entry.is_muted => return Settled::Broken,
            EntryState::Merging(merging) => {
                merging.begun.retain(|(begun_part, _)| *begun_part != part);
                resp::encode::error(&mut error, text);
                let range = 0..error.len();
                self.settle(ticket, part, Piece::Whole, &Bytes::from(error), range, out);
            }
            EntryState::Leaving | EntryState::Waiting => {
                self.settle_local(ticket, out, |out| {
                    resp::encode::error(out, text);
                });
            }
            EntryState::Segments(segments) => {
                let dropped = segments.len;
                entry.state = EntryState::Waiting;
                self.segment_bytes -= dropped;
                self.settle_local(ticket, out, |out| {
                    resp::encode::error(out, text);
                });
            }
            // S-2: a second reply to a request is ignored.
            EntryState::Held { .. } => debug_assert!(false, "S-2: request settled twice"),
        }
        Settled::Fine
    }

    /// Keeps the pieces of the reply to a request until all have arrived, so the client gets the whole reply or an error.
    pub(crate) fn plan_whole(&mut self, ticket: Ticket) {
        if let Some(entry) = self.entry(ticket) {
            let segments = Segments { leaves_whole: true, ..Segments::default() };
            entry.state = EntryState::Segments(Box::new(segments));
        }
    }

    /// Merges the reply to a request from the replies to its parts.
    pub(crate) fn plan_merge(&mut self, ticket: Ticket, merge: Merge) {
        if let Some(entry) = self.entry(ticket) {
            // `expand` may have planned a merge of one part before the router split the request.
            // The new merge must still expand the values.
            let compressed = match &entry.state {
                EntryState::Merging(earlier) => earlier.compressed,
                _ => None,
            };
            let merging = Merging {
                merge,
                compressed,
                begun: Vec::new(),
                len: 0,
                is_whole: false,
                stamps: Stamps::default(),
            };
            entry.state = EntryState::Merging(Box::new(merging));
        }
    }

    /// Settles a request, or a part of it, with a piece of a backend's reply: a range of `data`.
    /// Replies that can leave now are appended to `out`.
    pub(crate) fn settle(
        &mut self,
        ticket: Ticket,
        part: u16,
        piece: Piece,
        data: &Bytes,
        range: Range<usize>,
        out: &mut OutBuffer,
    ) {
        let is_head = ticket.number() == self.head;
        let len = range.len();
        let stamps = self.stamps;
        let Some(entry) = self.entry(ticket) else {
            return;
        };
        match &mut entry.state {
            EntryState::Waiting | EntryState::Leaving if is_head => {
                let reply = data.get(range.clone()).unwrap_or_default();
                let error = if piece == Piece::Whole { ErrorCode::of(reply) } else { None };
                if !entry.is_muted {
                    out.push_range(data, range);
                }
                if piece == Piece::More {
                    entry.state = EntryState::Leaving;
                } else {
                    self.pop_head(error, stamps);
                    self.release(out);
                }
            }
            EntryState::Merging(merging) => {
                merging.stamps = stamps;
                // The last part of the first request leaves at once, so it needs no copy.
                let leaves = is_head && merging.merge.missing() == 1 && range.end <= data.len();
                let bytes = if leaves { data.slice(range) } else { detached(data, range) };
                merging.settle(part, piece, bytes);
                let is_done = merging.is_whole;
                self.segment_bytes += len;
                if is_done && is_head {
                    self.release(out);
                }
            }
            EntryState::Waiting if piece == Piece::Whole && len <= HELD_BYTES_MAX => {
                let start = self.held.bytes.len();
                self.held.bytes.extend_from_slice(data.get(range).unwrap_or_default());
                hold(self, ticket, start);
            }
            EntryState::Waiting => {
                let mut segments = Segments::default();
                segments.add(piece, detached(data, range), stamps);
                entry.state = EntryState::Segments(Box::new(segments));
                self.segment_bytes += len;
            }
            EntryState::Segments(segments) => {
                let leaves = is_head && piece != Piece::More && range.end <= data.len();
                let bytes = if leaves { data.slice(range) } else { detached(data, range) };
                segments.add(piece, bytes, stamps);
                self.segment_bytes += len;
                if is_head && piece != Piece::More {
                    self.release(out);
                }
            }
            // S-2: a second reply to a request is ignored.
            EntryState::Held { .. } | EntryState::Leaving => {
                debug_assert!(false, "S-2: request settled twice");
            }
        }
    }

    /// Whether any request has left since the last [`ReplyWindow::take_answered`].
    pub(crate) fn has_answered(&self) -> bool {
        !self.answered.is_empty()
    }

    /// Calls `count` for the requests that have left since the last call.
    #[inline]
    pub(crate) fn take_answered(&mut self, count: impl FnMut(Answered)) {
        self.answered.iter().copied().for_each(count);
        self.answered.clear();
    }

    /// The requests and errors that [`Self::take_answered`] would count.
    #[cold]
    pub(crate) fn answered_load(&self) -> Load {
        let mut load = Load::default();
        for answered in &self.answered {
            load.requests += u64::from(answered.count);
            if answered.error.is_some() {
                load.errors += u64::from(answered.count);
            }
        }
        load
    }

    fn entry(&mut self, ticket: Ticket) -> Option<&mut Entry> {
        // The distance from `head` is the index, also after the ticket numbers have wrapped around.
        let entry = self.entries.get_mut(ticket.number().wrapping_sub(self.head) as usize);
        debug_assert!(entry.is_some(), "S-2: a reply to a request that is not in the window");
        entry
    }
}

/// Makes the end of the held replies, from `start` on, the reply to a request behind the first.
fn hold(window: &mut ReplyWindow, ticket: Ticket, start: usize) {
    let stamps = window.stamps;
    if let Some(reply) = window.held.hold(start)
        && let Some(entry) = window.entry(ticket)
    {
        entry.state = EntryState::Held { reply, stamps };
    }
    leaving::compact_held(window);
}

#[cfg(test)]
mod tests;
