//! Batches that wait because of the limits of requests in flight.
//!
//! There are two queues, so that batches with small replies never wait for the budget of reply bytes.
//! The batches of a session are in one queue at a time, so its requests keep their order.
//!
//! Pure. Bounds: `requests_max` requests and `bytes_max` bytes in both queues together. Beyond them
//! `push` returns the batch, and its requests are refused.

use std::collections::VecDeque;

use bytes::Bytes;

use super::fence::FenceToken;
use crate::io::WAITING_COPY_BYTES_MAX;
use crate::message::request::ForwardBatch;

/// An entry of a queue.
pub(super) enum Waiter {
    /// Requests of one sender.
    Batch(ForwardBatch),
    /// A fence behind the earlier batches.
    Fence(FenceToken),
}

pub(super) struct Waiting {
    /// Batches with small replies.
    small: VecDeque<Waiter>,
    /// Batches whose replies count against the budget of bytes.
    sized: VecDeque<Waiter>,
    /// The queue to take from first. The queues alternate.
    is_sized_first: bool,
    requests: usize,
    bytes: usize,
    requests_max: usize,
    bytes_max: usize,
}

impl Waiting {
    pub(super) fn new(requests_max: usize, bytes_max: usize) -> Self {
        Self {
            small: VecDeque::new(),
            sized: VecDeque::new(),
            is_sized_first: false,
            requests: 0,
            bytes: 0,
            requests_max,
            bytes_max,
        }
    }

    /// The number of waiting requests.
    pub(super) fn len(&self) -> usize {
        self.requests
    }

    pub(super) fn is_empty(&self) -> bool {
        self.small.is_empty() && self.sized.is_empty()
    }

    /// Whether the queue for this batch has entries, behind which the batch would have to wait.
    pub(super) fn is_before(&self, batch: &ForwardBatch) -> bool {
        let queue = if batch.is_small() { &self.small } else { &self.sized };
        !queue.is_empty()
    }

    /// Adds a batch, or returns it if there is no room.
    pub(super) fn push(&mut self, mut batch: ForwardBatch) -> Result<(), ForwardBatch> {
        let batch_bytes = bytes_of(&batch);
        let requests = self.requests + batch.requests.len();
        let bytes = self.bytes + batch_bytes;
        if requests > self.requests_max || bytes > self.bytes_max {
            return Err(batch);
        }
        self.requests = requests;
        self.bytes = bytes;
        if batch_bytes <= WAITING_COPY_BYTES_MAX {
            copy_out(&mut batch);
        }
        let queue = if batch.is_small() { &mut self.small } else { &mut self.sized };
        queue.push_back(Waiter::Batch(batch));
        Ok(())
    }

    /// Adds a token of a fence to each queue that is not empty.
    pub(super) fn push_fence(&mut self, token: &FenceToken) {
        for queue in [&mut self.small, &mut self.sized] {
            if !queue.is_empty() {
                queue.push_back(Waiter::Fence(token.clone()));
            }
        }
    }

    /// Takes the first entry of a queue if it is a fence or an admitted batch.
    pub(super) fn pop_admitted(
        &mut self,
        admits: impl Fn(&ForwardBatch) -> bool,
    ) -> Option<Waiter> {
        for is_sized in [self.is_sized_first, !self.is_sized_first] {
            let queue = if is_sized { &mut self.sized } else { &mut self.small };
            let is_admitted = match queue.front() {
                Some(Waiter::Batch(batch)) => admits(batch),
                Some(Waiter::Fence(_)) => true,
                None => false,
            };
            if is_admitted {
                // The other queue comes first next time, so that neither starves.
                self.is_sized_first = !is_sized;
                let waiter = queue.pop_front();
                if let Some(Waiter::Batch(batch)) = &waiter {
                    self.requests -= batch.requests.len();
                    self.bytes -= bytes_of(batch);
                }
                return waiter;
            }
        }
        None
    }
}

/// Copies a small batch, so that it does not keep the memory of a whole read.
fn copy_out(batch: &mut ForwardBatch) {
    let mut data = Vec::new();
    for request in &mut batch.requests {
        let source = if request.is_in_parts { &batch.parts } else { &batch.data };
        let range = request.start as usize..request.start as usize + request.len as usize;
        // The batch is small, so positions in it fit.
        request.start = u32::try_from(data.len()).unwrap_or(u32::MAX);
        request.is_in_parts = false;
        data.extend_from_slice(source.get(range).unwrap_or_default());
    }
    batch.data = Bytes::from(data);
    batch.parts = Bytes::new();
}

fn bytes_of(batch: &ForwardBatch) -> usize {
    batch.requests.iter().map(|request| request.len as usize).sum()
}

#[cfg(test)]
mod tests;
