//! The requests in flight of a backend connection, in order.
//!
//! A backend replies in the order of the requests, so the next reply belongs to the front request.
//! The requests of a batch stay together in a run, so that their replies are sent in batches, too.
//!
//! When the connection is lost, [`InFlight::fail_written`] separates the requests that fail from those
//! that can be sent on the next connection:
//!
//! ```text
//!   answered | written: may have been executed | written in part: not executed | not written
//!   removed  | fails                           | fails: its beginning is lost  | kept
//! ```
//!
//! Pure: no socket, no clock. Generic over the recipient of the replies, so that tests need no actor.
//!
//! Bounds: the connection admits at most `backend_max_pipeline` requests.
//!
//! The token of a fence is dropped when all requests before it were removed.
//!
//! Invariants: B-1 every request in flight is removed exactly once, by a reply or a failure, in order. B-2
//! after a connection is lost, the unwritten bytes of the kept requests are exactly the contents of the
//! output buffer. B-3 the front entry of the requests in flight is never a fence.

use std::collections::VecDeque;

use bytes::Bytes;
use smallvec::SmallVec;

use super::fence::FenceToken;
use super::scripts::TRANSACTION_BYTES;
use crate::message::request::ForwardRequest;

/// The requests of one batch.
#[derive(Debug)]
pub(super) struct Run<S> {
    /// The recipient of the replies; `None` for requests of the connection itself (keepalive).
    pub(super) reply_to: Option<S>,
    /// The requests, in the order in which they were written.
    pub(super) requests: SmallVec<ForwardRequest, 1>,
    /// The number of answered requests.
    answered: usize,
    /// When the batch arrived, in microseconds of the worker's clock.
    pub(super) entered_us: u64,
    /// When the requests were written; `entered_us` unless the socket was not writable then.
    pub(super) written_us: u64,
    /// The bytes of the expected replies, not counting small ones.
    pub(super) reply_bytes: usize,
    /// The bytes of the requests (`data` and `parts` of the batch), kept only if another backend may
    /// answer them.
    pub(super) source: Option<(Bytes, Bytes)>,
    /// Each script was written between MULTI and EXEC.
    pub(super) has_transactions: bool,
    /// The run was checked, and has no write that needs a confirmation.
    pub(super) only_reads: bool,
}

impl<S> Run<S> {
    pub(super) fn new(
        reply_to: Option<S>,
        requests: SmallVec<ForwardRequest, 1>,
        entered_us: u64,
    ) -> Self {
        let written_us = entered_us;
        Self {
            reply_to,
            requests,
            answered: 0,
            entered_us,
            written_us,
            reply_bytes: 0,
            source: None,
            has_transactions: false,
            only_reads: false,
        }
    }

    /// The requests without a reply.
    pub(super) fn unanswered(&self) -> &[ForwardRequest] {
        self.requests.get(self.answered..).unwrap_or_default()
    }

    /// The bytes that some of its requests have in the output buffer.
    #[inline(always)]
    fn bytes_of(&self, requests: &[ForwardRequest]) -> usize {
        let bytes = requests.iter().map(|request| request.len as usize).sum();
        if !self.has_transactions {
            return bytes;
        }
        bytes + requests.iter().filter(|request| request.is_script).count() * TRANSACTION_BYTES
    }
}

#[derive(Debug)]
enum Entry<S> {
    Run(Run<S>),
    /// Held for its drop.
    Fence(#[expect(dead_code, reason = "held for its drop")] FenceToken),
}

/// The requests of a connection that await their replies, in order. `S` receives the replies.
#[derive(Debug)]
pub(super) struct InFlight<S> {
    entries: VecDeque<Entry<S>>,
    requests: usize,
    /// The encoded length of all unanswered requests, written or not.
    bytes: usize,
    /// The sum of the expected reply bytes of all runs. A run counts until its last reply has arrived.
    reply_bytes: usize,
}

impl<S> Default for InFlight<S> {
    fn default() -> Self {
        Self { entries: VecDeque::new(), requests: 0, bytes: 0, reply_bytes: 0 }
    }
}

impl<S> InFlight<S> {
    /// The number of requests without a reply.
    pub(super) fn len(&self) -> usize {
        self.requests
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests == 0
    }

    /// Whether a request was routed by its slot, unlike those for this particular server, such as CLIENT UNBLOCK.
    pub(super) fn has_routed(&self) -> bool {
        self.entries.iter().any(|entry| {
            matches!(entry, Entry::Run(run) if run.reply_to.is_some()
                && run.unanswered().iter().any(|request| !request.is_for_backend))
        })
    }

    /// The bytes of the expected replies, not counting small ones.
    pub(super) fn reply_bytes(&self) -> usize {
        self.reply_bytes
    }

    /// When the oldest request arrived, in milliseconds.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.front_run().map(|run| run.entered_us / 1000)
    }

    /// Adds a run whose bytes were appended to the output buffer.
    #[inline(always)]
    pub(super) fn push(&mut self, run: Run<S>) {
        if run.requests.is_empty() {
            return;
        }
        self.requests += run.requests.len();
        self.reply_bytes += run.reply_bytes;
        self.bytes += run.bytes_of(&run.requests);
        self.entries.push_back(Entry::Run(run));
    }

    /// Adds a token of a fence behind all requests.
    pub(super) fn push_fence(&mut self, token: FenceToken) {
        self.entries.push_back(Entry::Fence(token));
        self.drop_passed_fences();
    }

    /// Sets the time of writing for the runs that the last `unwritten` bytes belong to. Runs of which
    /// some bytes are still unwritten are stamped again later.
    pub(super) fn stamp_written(&mut self, mut unwritten: usize, now_us: u64) {
        for entry in self.entries.iter_mut().rev() {
            let Entry::Run(run) = entry else {
                continue;
            };
            if unwritten == 0 {
                return;
            }
            unwritten = unwritten.saturating_sub(run.bytes_of(run.unanswered()));
            run.written_us = now_us;
        }
    }

    /// The front request, to which the next reply belongs, and its run.
    pub(super) fn front(&self) -> Option<(&Run<S>, &ForwardRequest)> {
        let run = self.front_run()?;
        Some((run, run.requests.get(run.answered)?))
    }

    /// Removes the front request after its reply. Returns its run if this was its last request.
    #[inline]
    pub(super) fn answer_front(&mut self) -> Option<Run<S>> {
        self.answer(1)
    }

    /// Removes the first `count` requests after their replies. All belong to the front run, which is
    /// returned if these were its last requests.
    #[inline(always)]
    pub(super) fn answer(&mut self, count: usize) -> Option<Run<S>> {
        let Some(Entry::Run(run)) = self.entries.front_mut() else {
            return None;
        };
        let answered = run.requests.get(run.answered..run.answered + count)?;
        self.requests -= count;
        self.bytes -= run.bytes_of(answered);
        run.answered += count;
        if run.answered < run.requests.len() {
            return None;
        }
        let Some(Entry::Run(run)) = self.entries.pop_front() else {
            return None;
        };
        self.reply_bytes -= run.reply_bytes;
        self.drop_passed_fences();
        Some(run)
    }

    /// Called when the connection is lost and the output buffer holds the last `unwritten` bytes.
    /// Removes and returns, in order, the requests that were written at least in part. Also returns
    /// how many bytes of the output buffer belong to a request written in part: the caller drops
    /// them (B-2).
    pub(super) fn fail_written(&mut self, unwritten: usize) -> (Vec<Run<S>>, usize)
    where
        S: Clone,
    {
        let mut failed = Vec::new();
        // `self.bytes` counts this and all later requests. If all these bytes are unwritten, so is the
        // request.
        while self.bytes > unwritten {
            let mut run = match self.entries.pop_front() {
                Some(Entry::Run(run)) => run,
                Some(Entry::Fence(_)) => continue,
                None => break,
            };
            let mut written = run.answered;
            for request in run.requests.iter().skip(run.answered) {
                if self.bytes <= unwritten {
                    break;
                }
                self.bytes -= run.bytes_of(std::slice::from_ref(request));
                self.requests -= 1;
                written += 1;
            }
            if written < run.requests.len() {
                let kept = run.requests.drain(written..).collect();
                self.entries.push_front(Entry::Run(Run {
                    reply_to: run.reply_to.clone(),
                    requests: kept,
                    answered: 0,
                    entered_us: run.entered_us,
                    written_us: run.written_us,
                    reply_bytes: std::mem::take(&mut run.reply_bytes),
                    source: run.source.clone(),
                    has_transactions: run.has_transactions,
                    only_reads: run.only_reads,
                }));
            }
            self.reply_bytes -= run.reply_bytes;
            failed.push(run);
        }
        self.drop_passed_fences();
        (failed, unwritten - self.bytes.min(unwritten))
    }

    /// Removes and returns all requests.
    pub(super) fn fail_all(&mut self) -> Vec<Run<S>> {
        self.requests = 0;
        self.bytes = 0;
        self.reply_bytes = 0;
        let entries = std::mem::take(&mut self.entries);
        let runs = entries.into_iter().filter_map(|entry| match entry {
            Entry::Run(run) => Some(run),
            Entry::Fence(_) => None,
        });
        runs.collect()
    }

    pub(super) fn front_run(&self) -> Option<&Run<S>> {
        match self.entries.front()? {
            Entry::Run(run) => Some(run),
            Entry::Fence(_) => None,
        }
    }

    /// Drops the fences that no request precedes any more (INVARIANT B-3).
    fn drop_passed_fences(&mut self) {
        while let Some(Entry::Fence(_)) = self.entries.front() {
            self.entries.pop_front();
        }
    }
}

#[cfg(test)]
mod tests;
