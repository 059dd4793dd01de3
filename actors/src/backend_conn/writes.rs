//! Finds the writes of a shared connection, and passes their replies through the [`gate`].
//!
//! The replies to a batch with a write wait together. The pieces of a large reply are collected first, so that it can fail as a whole.
//!
//! Bounds: `session_output_bytes_max` for collected pieces.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::Bytes;

use super::effects::may_write;
use super::{BackendConnActor, BackendRole, ForwardBatch, ForwardRequest, Run, gate};
use crate::message::client_error::RequestFailure;
use crate::message::reply::{Piece, Reply, ReplyBatch, ReplyTo};
use crate::server_state::gates::Unconfirmed;
use crate::stats::slow_log::Stamps;

/// Replies to the front run, of which the last one is incomplete.
#[derive(Default)]
pub(super) struct Pieces {
    batches: RefCell<Vec<ReplyBatch>>,
    bytes: Cell<usize>,
}

impl BackendConnActor {
    /// Refuses the writes of a batch if they could not be confirmed. Returns whether only reads are left.
    #[inline(never)]
    pub(super) fn screen(&self, batch: &mut ForwardBatch) -> bool {
        let is_write = |request: &ForwardRequest| {
            may_write(&self.worker, request.bytes(&batch.data, &batch.parts))
        };
        if !batch.requests.iter().any(is_write) {
            return true;
        }
        // Writes to a source are not refused here: the migrator asks the gate itself, and it also
        // has to move keys for reads.
        let target = &self.status.target;
        if target.role == BackendRole::Source
            || !self.worker.shared.in_sync.refuses_writes(&target.addr)
        {
            return false;
        }
        let (writes, reads): (Vec<_>, Vec<_>) = batch.requests.iter().copied().partition(is_write);
        batch.requests = reads.into();
        self.fail(
            &batch.reply_to,
            &writes,
            RequestFailure::NoReplicas,
            Stamps::unsent(self.worker.clock.now_us()),
        );
        true
    }

    /// Whether the replies to a run need a confirmation. What counts is whether writes are durable when the
    /// replies arrive, because the server may execute a request long after it was sent.
    #[inline(always)]
    pub(super) fn is_gated(&self, run: &Run<ReplyTo>) -> bool {
        // Once pieces of a reply are collected, its rest must follow them, even if writes are no
        // longer durable.
        self.pieces.bytes.get() > 0
            || (self.worker.shared.in_sync.is_on()
                && !run.only_reads
                && self.status.target.role == BackendRole::Primary)
    }

    /// Collects replies until the last one is complete, and passes them to the gate, which holds them until
    /// their writes are confirmed.
    #[inline(never)]
    pub(super) fn hold(&self, reply_to: &ReplyTo, mut batch: ReplyBatch) {
        let bytes = self.pieces.bytes.take() + batch.data.len() + size_of_val(&batch.replies[..]);
        let limit = self.worker.settings.config.session_output_bytes_max;
        let fits = limit == 0 || bytes <= limit;
        let is_incomplete = batch.replies.last().is_some_and(|reply| reply.piece == Piece::More);
        // A slice would keep the whole buffer of its read.
        batch.data = if fits { Bytes::copy_from_slice(&batch.data) } else { Bytes::new() };
        self.pieces.batches.borrow_mut().push(batch);
        if is_incomplete {
            return self.pieces.bytes.set(bytes);
        }
        if !fits {
            gate::report_discarded(
                &self.worker,
                &self.status.target.addr,
                bytes,
                "session_output_bytes_max",
            );
        }
        let batches = self.pieces.batches.take();
        let reply_to = reply_to.clone();
        let worker = Rc::clone(&self.worker);
        let finish = move |result: Result<(), Unconfirmed>| match result {
            Ok(()) if fits => batches.into_iter().for_each(|one| reply_to.send(Reply::Batch(one))),
            Ok(()) => fail_all(&reply_to, batches, RequestFailure::Unconfirmed),
            Err(cause) => fail_all(&reply_to, batches, cause.to_failure(&worker)),
        };
        gate::hold(
            &self.worker,
            &self.status.target.addr,
            if fits { bytes } else { 0 },
            Box::new(finish),
        );
    }

    /// Fails the collected replies after the connection is lost, because the incomplete reply will never end.
    pub(super) fn fail_pieces(&self, failure: RequestFailure) {
        let is_lost = failure == RequestFailure::BackendLost;
        let cause = if is_lost { Unconfirmed::PrimaryLost } else { Unconfirmed::Other };
        self.pieces.bytes.set(0);
        if let Some(reply_to) = self.in_flight.front_run().and_then(|run| run.reply_to.as_ref()) {
            fail_all(reply_to, self.pieces.batches.take(), cause.to_failure(&self.worker));
        }
    }
}

/// Fails the requests whose replies end in these batches.
fn fail_all(reply_to: &ReplyTo, batches: Vec<ReplyBatch>, failure: RequestFailure) {
    for batch in batches {
        let ended = batch.replies.iter().filter(|span| span.piece != Piece::More);
        reply_to.fail(ended.map(|span| (span.ticket, span.part, failure)).collect(), batch.stamps);
    }
}
