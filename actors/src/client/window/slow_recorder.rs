//! Records the requests in the window, so that slow ones can be logged with their arguments.
//!
//! Whether a request was slow is known only after its reply, when its own bytes have been released.
//! So the recorder keeps a copy of each request until it leaves the window:
//!
//! ```text
//! bytes:  [released....][request 1][request 2][request 3]     in the order of the entries
//!                        └ the front entry
//! ```
//!
//! Short requests of one read are contiguous in memory and are copied together: [`record`] extends a
//! range, [`copy_pending`] copies it before the requests are sent.
//!
//! Bounds: `slow_log::argv::KEPT_BYTES_MAX` per entry of the window, and never much more than the
//! request itself. Released bytes take at most as much memory as recorded ones, or
//! [`RELEASED_BYTES_MIN`].
//!
//! [`record`]: SlowRecorder::record
//! [`copy_pending`]: SlowRecorder::copy_pending

use std::ops::Range;

use command::{Args, Command};

use super::Tag;
use crate::io::spare_lists::SpareLists;
use crate::stats::slow_log::{Stamps, argv};

/// Released bytes are only discarded from this size on, because fewer are not worth moving the recorded
/// bytes.
const RELEASED_BYTES_MIN: usize = 16 * 1024;

/// An idle client keeps a buffer up to this size, because most clients send one small request at a time, and
/// each request would otherwise need an allocation.
const IDLE_BYTES_MAX: usize = 128;

/// A slow request that has left the window.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordedRequest {
    pub(crate) tag: Tag,
    pub(crate) stamps: Stamps,
    recorded_bytes: u16,
}

/// Keeps the arguments of the requests in the window, in case one of them turns out to be slow.
#[derive(Debug)]
pub(crate) struct SlowRecorder {
    /// Requests that take at least this time are slow. `u32::MAX` disables the recorder.
    threshold_us: u32,
    /// Whether the oldest request in the window is slow. If it is not, no request in the window is
    /// slow. That is because all others have entered later.
    is_oldest_slow: bool,
    bytes: Vec<u8>,
    /// How many of `bytes` belong to requests that have left the window.
    released: usize,
    /// Requests in the data of the current read that are not yet copied.
    pending: Range<usize>,
    /// The slow requests that have left the window since the last [`SlowRecorder::drain_slow`].
    slow: Option<Box<SlowRequests>>,
}

#[derive(Debug, Default)]
struct SlowRequests {
    requests: Vec<RecordedRequest>,
    /// The recorded bytes of all requests, in the same order.
    bytes: Vec<u8>,
}

impl SlowRecorder {
    pub(super) fn new(threshold_us: u32) -> Self {
        Self {
            threshold_us,
            is_oldest_slow: false,
            bytes: Vec::new(),
            released: 0,
            pending: 0..0,
            slow: None,
        }
    }

    #[inline]
    pub(crate) fn set_threshold(&mut self, threshold_us: u32) {
        self.threshold_us = threshold_us;
    }

    /// Records a request, which is a range of the data of the current read. Returns the number of
    /// recorded bytes, for [`SlowRecorder::release`].
    #[inline(always)]
    pub(super) fn record(
        &mut self,
        data: &[u8],
        frame: Range<usize>,
        args: &Args<'_>,
        command: &Command,
    ) -> u16 {
        if self.threshold_us == u32::MAX {
            return 0;
        }
        if !argv::is_kept_whole(frame.len(), command) {
            return self.record_shortened(data, frame, args, command);
        }
        // A request that directly follows the pending ones only extends their range.
        if self.pending.end != frame.start {
            self.copy_pending(data);
            self.pending.start = frame.start;
        }
        self.pending.end = frame.end;
        // `argv::KEPT_BYTES_MAX` fits.
        #[expect(clippy::cast_possible_truncation, reason = "frames kept whole are short")]
        let recorded_bytes = frame.len() as u16;
        recorded_bytes
    }

    #[inline(never)]
    fn record_shortened(
        &mut self,
        data: &[u8],
        frame: Range<usize>,
        args: &Args<'_>,
        command: &Command,
    ) -> u16 {
        self.copy_pending(data);
        self.discard_released();
        let start = self.bytes.len();
        argv::keep(data.get(frame).unwrap_or_default(), args, command, &mut self.bytes);
        // `argv::KEPT_BYTES_MAX` fits.
        u16::try_from(self.bytes.len() - start).unwrap_or_default()
    }

    /// Copies the requests that were recorded since the last call.
    ///
    /// ORDER: must be called with the data of the current read, before any of the recorded requests gets a
    /// reply and before the next read.
    #[inline]
    pub(crate) fn copy_pending(&mut self, data: &[u8]) {
        let pending = std::mem::replace(&mut self.pending, 0..0);
        if !pending.is_empty() {
            self.discard_released();
            self.bytes.extend_from_slice(data.get(pending).unwrap_or_default());
        }
    }

    /// Sets the age of the oldest request in the window, before requests leave it.
    #[inline]
    pub(super) fn set_oldest_age(&mut self, age_us: u32) {
        self.is_oldest_slow = age_us >= self.threshold_us;
    }

    /// Whether any request in the window may be slow.
    #[inline]
    pub(super) fn is_oldest_slow(&self) -> bool {
        self.is_oldest_slow
    }

    /// Releases requests at the front of the window that were not slow.
    #[inline]
    pub(super) fn release_fast(&mut self, recorded_bytes: usize) {
        self.released += recorded_bytes;
    }

    /// Releases the request at the front of the window, which leaves it at `now_us`.
    #[inline]
    pub(super) fn release(&mut self, recorded_bytes: u16, tag: Tag, stamps: Stamps, now_us: u32) {
        let start = self.released;
        self.released += usize::from(recorded_bytes);
        let is_slow = || now_us.wrapping_sub(tag.entered_us) >= self.threshold_us;
        if self.is_oldest_slow && recorded_bytes > 0 && is_slow() {
            let slow = self.slow.get_or_insert_default();
            slow.requests.push(RecordedRequest { tag, stamps, recorded_bytes });
            let recorded = self.bytes.get(start..self.released).unwrap_or_default();
            slow.bytes.extend_from_slice(recorded);
        }
    }

    /// Whether any slow request has left the window since the last [`SlowRecorder::drain_slow`].
    #[inline]
    pub(crate) fn has_slow(&self) -> bool {
        self.slow.is_some()
    }

    /// Calls `log` for each slow request that has left the window since the last call, with the
    /// bytes that `slow_log::argv` has kept of it.
    pub(crate) fn drain_slow(&mut self, mut log: impl FnMut(RecordedRequest, &[u8])) {
        let Some(slow) = self.slow.take() else { return };
        let mut start = 0;
        for request in slow.requests {
            let range = start..start + usize::from(request.recorded_bytes);
            start = range.end;
            log(request, slow.bytes.get(range).unwrap_or_default());
        }
    }

    /// Records into a spare buffer. The window must be empty.
    pub(super) fn use_spare(&mut self, spares: &SpareLists<u8>) {
        self.bytes = spares.take();
        self.released = 0;
    }

    /// Returns memory that an idle session does not need. The window must be empty.
    pub(super) fn shrink(&mut self, spares: &SpareLists<u8>) {
        if self.bytes.capacity() > IDLE_BYTES_MAX {
            spares.put(std::mem::take(&mut self.bytes));
            self.released = 0;
        }
    }

    fn discard_released(&mut self) {
        if self.released >= self.bytes.len() {
            self.bytes.clear();
            self.released = 0;
        } else if self.released >= RELEASED_BYTES_MIN.max(self.bytes.len() / 2) {
            self.bytes.drain(..self.released);
            self.released = 0;
        }
    }
}

#[cfg(test)]
mod tests;
