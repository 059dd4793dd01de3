//! Settles the replies of a batch.
//!
//! Most replies are small, whole and not errors, and their requests have equal tags. For a series of such
//! replies, the sums, the statistics and the slow log are updated once. All other replies are settled one by
//! one, with the same result.

use bytes::Bytes;

use super::entry::EntryState;
use super::held::HeldReply;
use super::leaving::{add_answered, compact_held};
use super::{Answered, HELD_BYTES_MAX, ReplyWindow};
use crate::io::OutBuffer;
use crate::message::reply::{Piece, ReplyBatch, ReplySpan};

/// Replies to parts share a copy of about this size. The copy is freed with the last of these replies.
const SHARED_BYTES_MAX: usize = 8 * 1024;

/// The first replies of a batch, which have been settled.
#[derive(Default)]
struct Taken {
    replies: usize,
    bytes: usize,
}

impl ReplyWindow {
    /// Settles requests with the replies of a backend. Replies that can leave now are appended to `out`.
    pub(crate) fn settle_batch(&mut self, batch: &ReplyBatch, out: &mut OutBuffer) {
        self.stamp(batch.stamps);
        let mut replies = batch.replies.as_slice();
        let mut start = 0;
        while let Some(first) = replies.first() {
            let data = batch.data.get(start..).unwrap_or_default();
            let mut taken = if first.ticket.number() == self.head {
                pass_on(self, replies, data, out)
            } else {
                hold(self, replies, data)
            };
            if taken.replies == 0 {
                taken = hold_parts(self, replies, data);
            }
            if taken.replies == 0 {
                taken = Taken { replies: 1, bytes: first.len as usize };
                let range = start..start + taken.bytes;
                self.settle(first.ticket, first.part, first.piece, &batch.data, range, out);
            }
            replies = replies.get(taken.replies..).unwrap_or_default();
            start += taken.bytes;
        }
    }
}

fn is_small(reply: &ReplySpan) -> bool {
    reply.piece == Piece::Whole && reply.len as usize <= HELD_BYTES_MAX
}

/// Removes the first requests of the window, as far as they are alike and their replies are the next ones in `replies` or
/// are held.
#[inline]
fn pass_on(
    window: &mut ReplyWindow,
    replies: &[ReplySpan],
    data: &[u8],
    out: &mut OutBuffer,
) -> Taken {
    let mut taken = Taken::default();
    let Some(oldest) = window.entries.front() else { return taken };
    if window.recorder.is_oldest_slow() {
        return taken;
    }
    let tag = oldest.tag;
    let mut count = 0;
    let mut request_bytes = 0;
    let mut recorded_bytes = 0;
    let is_error = |reply: &[u8]| reply.first() == Some(&b'-');
    // The end of the replies in `data` that are in `out`. Neighbors are copied together.
    let mut copied = 0;
    for entry in window.entries.as_slices().0 {
        if entry.tag != tag || entry.is_muted {
            break;
        }
        match (&entry.state, replies.get(taken.replies)) {
            (EntryState::Waiting, Some(reply))
                if reply.ticket.number() == window.head.wrapping_add(count)
                    && is_small(reply)
                    && !data.get(taken.bytes..).is_none_or(is_error) =>
            {
                taken.replies += 1;
                taken.bytes += reply.len as usize;
            }
            (EntryState::Held { reply, .. }, _) if !is_error(window.held.get(*reply)) => {
                if copied < taken.bytes {
                    out.extend(data.get(copied..taken.bytes).unwrap_or_default());
                    copied = taken.bytes;
                }
                out.extend(window.held.release(*reply));
            }
            _ => break,
        }
        count += 1;
        request_bytes += entry.request_bytes as usize;
        recorded_bytes += usize::from(entry.recorded_bytes);
    }
    if count == 0 {
        return taken;
    }
    out.extend(data.get(copied..taken.bytes).unwrap_or_default());
    // INVARIANT S-3.
    window.request_bytes -= request_bytes;
    window.maybe_large -= usize::from(tag.may_be_large) * count as usize;
    window.head = window.head.wrapping_add(count);
    window.recorder.release_fast(recorded_bytes);
    add_answered(window, Answered { tag, error: None, count });
    if count as usize == window.entries.len() {
        window.entries.clear();
    } else {
        window.entries.drain(..count as usize);
        window.release(out);
    }
    // More requests have left than replies were taken from the batch: the others were held.
    if count as usize > taken.replies {
        compact_held(window);
    }
    taken
}

/// Keeps the first replies, as far as they are small and have to wait for earlier ones.
#[inline]
fn hold(window: &mut ReplyWindow, replies: &[ReplySpan], data: &[u8]) -> Taken {
    let mut taken = Taken::default();
    let start = window.held.bytes.len();
    let stamps = window.stamps;
    for reply in replies {
        let index = reply.ticket.number().wrapping_sub(window.head) as usize;
        let Some(entry) = window.entries.get_mut(index) else { break };
        if index == 0 || !is_small(reply) || !matches!(entry.state, EntryState::Waiting) {
            break;
        }
        let Some(held) = HeldReply::new(start + taken.bytes, reply.len) else { break };
        entry.state = EntryState::Held { reply: held, stamps };
        taken.replies += 1;
        taken.bytes += reply.len as usize;
    }
    window.held.bytes.extend_from_slice(data.get(..taken.bytes).unwrap_or_default());
    window.held.used += taken.bytes;
    taken
}

/// Keeps the first replies, as far as they are small and have to wait for the other parts of their requests.
#[inline(never)]
fn hold_parts(window: &mut ReplyWindow, replies: &[ReplySpan], data: &[u8]) -> Taken {
    let mut taken = Taken::default();
    let stamps = window.stamps;
    let mut last = None;
    for reply in replies {
        let state = window.entry(reply.ticket).map(|entry| &entry.state);
        let waits =
            matches!(state, Some(EntryState::Merging(merging)) if merging.merge.missing() > 1);
        // Only the last missing part completes a request, and this function must not settle that
        // one. Rising indexes ensure that it takes at most one part per request.
        let index = Some(reply.ticket.number().wrapping_sub(window.head));
        if !waits || !is_small(reply) || index <= last || taken.bytes >= SHARED_BYTES_MAX {
            break;
        }
        last = index;
        taken.replies += 1;
        taken.bytes += reply.len as usize;
    }
    if taken.replies <= 1 {
        return Taken::default();
    }
    let Some(data) = data.get(..taken.bytes) else {
        return Taken::default();
    };
    let mut copy = Bytes::copy_from_slice(data);
    for reply in replies.iter().take(taken.replies) {
        if let Some(EntryState::Merging(merging)) =
            window.entry(reply.ticket).map(|entry| &mut entry.state)
        {
            merging.stamps = stamps;
            merging.settle(reply.part, Piece::Whole, copy.split_to(reply.len as usize));
        }
    }
    window.segment_bytes += taken.bytes;
    taken
}
