//! Returns the requests of a lost primary to the router, where they wait for its successor (`router/returned.rs`).
//!
//! | the request                            | is                                                          |
//! |----------------------------------------|-------------------------------------------------------------|
//! | was not written                        | returned                                                    |
//! | was written, and is a read             | returned once, unless its client watches keys, has received |
//! |                                        | a part of the reply, or has sent a write after it           |
//! | was written, and continues a scan      | never returned: it fails                                    |
//! | was written, and may have had an effect | never returned: it fails                                   |
//!
//! INVARIANT B-6: after the loss of a primary, a request that may have had an effect is never repeated,
//! because it could run twice. A read is not repeated either if such a request of its client was written
//! after it, because the read would see a write that the client has sent later.
//!
//! Bounds: the requests in flight of one connection.

use std::collections::HashSet;

use bytes::Bytes;
use smallvec::SmallVec;

use super::effects::{continues_scan, has_effect};
use super::merging::separated;
use super::{BackendConnActor, Before, ForwardBatch, ForwardRequest, ReplyTo, Run};
use crate::message::client_error::RequestFailure;
use crate::message::request::ReturnedBatch;
use crate::stats::slow_log::Stamps;

/// A request of one client that the lost primary may have executed.
struct Written {
    reply_to: ReplyTo,
    request: ForwardRequest,
    /// The bytes of its batch, if it is a read and they were kept. A request without them counts as
    /// a write.
    read: Option<(Bytes, Bytes)>,
    /// The client has received a part of the reply.
    is_begun: bool,
    stamps: Stamps,
}

impl BackendConnActor {
    /// Whether requests are returned at the moment, instead of failing.
    pub(super) fn returns_requests(&self) -> bool {
        self.awaits_successor() || (self.is_closed && self.successor.keeps_requests)
    }

    /// Returns the reads among the requests that were written to the lost primary, and fails the others.
    pub(super) fn return_written(&self, runs: &[Run<ReplyTo>], is_front_begun: bool) {
        let mut written = Vec::new();
        for (position, run) in runs.iter().enumerate() {
            self.list_requests(run, position == 0 && is_front_begun, &mut written);
        }

        // INVARIANT B-6: a read is not repeated if its client has sent a write after it. The loop goes from
        // the last request to the first, so that the later writes of each client are known.
        let mut writers = HashSet::new();
        for one in written.iter_mut().rev() {
            if one.read.is_none() {
                writers.insert(one.reply_to.id());
            } else if writers.contains(&one.reply_to.id()) || !one.may_be_repeated() {
                one.read = None;
            }
        }

        for Written { reply_to, request, read, stamps, .. } in written {
            let Some((data, parts)) = read else {
                self.fail(&reply_to, &[request], RequestFailure::BackendLost, stamps);
                continue;
            };
            self.worker.counters.reads_repeated_total.add(1);
            let requests = SmallVec::from([ForwardRequest { is_repeated: true, ..request }]);
            let before = Before::Nothing;
            self.return_batch(ForwardBatch { reply_to, data, parts, requests, before });
        }
    }

    /// Appends the unanswered requests of a run. A merged read counts once for each of its readers.
    fn list_requests(&self, run: &Run<ReplyTo>, is_front_begun: bool, list: &mut Vec<Written>) {
        let Some(reply_to) = &run.reply_to else { return };
        for (position, request) in run.unanswered().iter().enumerate() {
            let is_read = |(data, parts): &(Bytes, Bytes)| {
                let frame = request.bytes(data, parts);
                !has_effect(&self.worker, frame) && !continues_scan(&self.worker, frame)
            };
            let read = run.source.clone().filter(is_read);
            let written = |reply_to: &ReplyTo, request: ForwardRequest| Written {
                reply_to: reply_to.clone(),
                request,
                read: read.clone(),
                is_begun: position == 0 && is_front_begun,
                stamps: self.stamps_of(run),
            };
            match reply_to.readers() {
                [] => list.push(written(reply_to, *request)),
                readers => {
                    list.extend(readers.iter().map(|one| written(&one.reply_to, one.request)));
                }
            }
        }
    }

    /// Returns a run that was not written, or fails it if its bytes were not kept.
    pub(super) fn return_unwritten(&self, mut run: Run<ReplyTo>) {
        let Some((reply_to, (data, parts))) = run.reply_to.clone().zip(run.source.take()) else {
            return self.fail_run(run, RequestFailure::BackendDown, false);
        };
        let requests = SmallVec::from(run.unanswered());
        self.return_batch(ForwardBatch {
            reply_to,
            data,
            parts,
            requests,
            before: Before::Nothing,
        });
    }

    /// Passes a batch to the router, which takes it before any later request of its client.
    pub(super) fn return_batch(&self, batch: ForwardBatch) {
        let mode = self.status.target.mode;
        let mut returned = self.worker.servers.returned.borrow_mut();
        if batch.reply_to.readers().is_empty() {
            returned.push(ReturnedBatch { mode, batch });
        } else {
            returned.extend(separated(&batch).map(|batch| ReturnedBatch { mode, batch }));
        }
        self.notify_router();
    }
}

impl Written {
    /// Whether this read may be sent again. A client that watches keys relies on reading from the server that
    /// watches them.
    fn may_be_repeated(&self) -> bool {
        !self.request.is_repeated && !self.is_begun && !self.reply_to.is_watching()
    }
}
