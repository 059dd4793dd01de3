//! Requests leave the window when their reply has arrived and no earlier request waits for one.

use super::entry::EntryState;
use super::{Answered, ReplyWindow};
use crate::io::OutBuffer;
use crate::stats::error_code::ErrorCode;
use crate::stats::slow_log::Stamps;

impl ReplyWindow {
    #[inline]
    pub(super) fn pop_head(&mut self, error: Option<ErrorCode>, stamps: Stamps) {
        let Some(entry) = self.entries.front() else { return };
        let tag = entry.tag;
        let recorded_bytes = entry.recorded_bytes;
        // INVARIANT S-3.
        self.request_bytes -= entry.request_bytes as usize;
        self.maybe_large -= usize::from(tag.may_be_large);
        self.head = self.head.wrapping_add(1);
        self.entries.pop_front();
        add_answered(self, Answered { tag, error, count: 1 });
        self.recorder.release(recorded_bytes, tag, stamps, self.stamps.read_us);
    }

    /// Appends all replies to `out` that no longer wait for an earlier one (S-1).
    pub(super) fn release(&mut self, out: &mut OutBuffer) {
        let mut has_held = false;
        while let Some(entry) = self.entries.front_mut() {
            let is_muted = entry.is_muted;
            let (error, stamps) = match &mut entry.state {
                EntryState::Waiting | EntryState::Leaving => break,
                EntryState::Held { reply, stamps } => {
                    has_held = true;
                    let reply = self.held.release(*reply);
                    if !is_muted {
                        out.extend(reply);
                    }
                    (ErrorCode::of(reply), *stamps)
                }
                EntryState::Segments(segments) if segments.leaves_whole && !segments.is_whole => {
                    break;
                }
                EntryState::Segments(segments) => {
                    self.segment_bytes -= segments.len;
                    let pieces = std::mem::take(&mut segments.pieces);
                    let is_whole = segments.is_whole;
                    let stamps = segments.stamps;
                    if !is_muted {
                        pieces.iter().for_each(|piece| out.push(piece));
                    }
                    if !is_whole {
                        entry.state = EntryState::Leaving;
                        break;
                    }
                    // A reply that is large enough to arrive in several pieces is never an error.
                    let error = match pieces.as_slice() {
                        [whole] => ErrorCode::of(whole),
                        _ => None,
                    };
                    (error, stamps)
                }
                EntryState::Merging(merging) => {
                    let codec = self.codec.as_ref().zip(merging.compressed);
                    if !merging.is_whole
                        || codec.is_some_and(|(codec, _)| codec.must_wait(out.len()))
                    {
                        break;
                    }
                    self.segment_bytes -= merging.len;
                    let tail = out.tail();
                    let start = tail.len();
                    if !is_muted {
                        merging.merge.finish(tail);
                        if let Some((codec, values)) = codec {
                            codec.expand(values, tail, start);
                            self.largest_expanded = self.largest_expanded.max(tail.len() - start);
                        }
                    }
                    (ErrorCode::of(tail.get(start..).unwrap_or_default()), merging.stamps)
                }
            };
            self.pop_head(error, stamps);
        }
        if has_held {
            compact_held(self);
        }
    }
}

/// Records requests that have left, for the statistics.
#[inline(always)]
pub(super) fn add_answered(window: &mut ReplyWindow, new: Answered) {
    match window.answered.last_mut() {
        Some(last) if last.tag == new.tag && last.error == new.error => last.count += new.count,
        _ => window.answered.push(new),
    }
}

/// Whether requests have left since the last [`ReplyWindow::take_answered`], but not all that were read
/// together with the last of them.
pub(crate) fn is_within_read(window: &ReplyWindow) -> bool {
    match (window.answered.last(), window.entries.front()) {
        (Some(last), Some(next)) => {
            // All requests of one read from the socket have the same entry time, so equal times
            // identify the read.
            last.tag.entered_us == next.tag.entered_us && !matches!(next.state, EntryState::Leaving)
        }
        _ => false,
    }
}

/// Limits the memory of the replies that wait.
pub(super) fn compact_held(window: &mut ReplyWindow) {
    window.held.compact(window.entries.iter_mut().filter_map(|entry| match &mut entry.state {
        EntryState::Held { reply, .. } => Some(reply),
        _ => None,
    }));
}
