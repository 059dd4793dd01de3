//! Requests that a connection has returned because its primary is lost (`backend_conn/returning.rs`).
//!
//! ```text
//! connection ─► the front of the parking ─┬─ a fill, or the connection is back ─► the primary of their slots
//!       ▲                                 └─ a tick ─► the same connection, until its hold ends
//!       └────────────────────────────────────────────────┘
//! ```
//!
//! Returned requests are older than all parked requests of their clients for the same slots, and all later
//! requests wait behind them (INVARIANT R-6). Requests for slots that migrate key by key fail, because later
//! ones may wait in the migrator.
//!
//! Bounds: those of `parking`.

use routing::SlotId;

use super::RouterActor;
use super::batch::BatchContext;
use super::parking::{Parked, Waiting};
use super::retry::RetryRoute;
use crate::backend_conn::{ForwardBatch, ForwardRequest};
use crate::message::client_error::RequestFailure;
use crate::message::request::ReturnedBatch;
use crate::stats::slow_log::Stamps;

impl RouterActor {
    /// Parks the returned requests before all others.
    pub(super) fn park_returned(&mut self) {
        let returned = self.worker.servers.returned.take();
        if returned.is_empty() {
            return;
        }
        self.has_returned_requests = true;
        // The last one first, because each is put at the front.
        for ReturnedBatch { mode, batch } in returned.into_iter().rev() {
            let ForwardBatch { reply_to, data, parts, requests, .. } = batch;
            for request in requests.into_iter().rev() {
                let (frame, request) = request.detached(&data, &parts);
                let parked = Parked {
                    session: reply_to.clone(),
                    mode,
                    frame,
                    waiting: Waiting::Returned(request),
                    since_ms: self.worker.clock.now_ms(),
                };
                // Later requests for a migrating slot may already be in the migrator, so this one
                // could not keep its place before them.
                if self.table.assignment(request.slot).is_migrating()
                    || self.parking.park_first(reply_to.id(), parked).is_err()
                {
                    let failed = vec![(request.ticket, request.part, failure_of(&request))];
                    reply_to.fail(failed, Stamps::unsent(self.worker.clock.now_us()));
                }
            }
        }
        self.publish_parked();
    }

    /// Adds a returned request to those pending for its primary, parks it again, or fails it. It is the only one of its batch.
    pub(super) fn route_returned(&mut self, batch: &mut BatchContext, request: ForwardRequest) {
        debug_assert!(
            request.start == 0 && !request.is_in_parts,
            "R-2: the keys are read from the data of the batch, which must be this request alone"
        );
        let route = if self.parking.must_follow(batch.reply_to.id()) {
            RetryRoute::Wait
        } else {
            self.retry_route_of_slots(self.slots_of_returned(batch, &request).into_iter())
        };
        match route {
            RetryRoute::Backend(primary) => self.add_pending(primary, request),
            RetryRoute::Wait => self.park(batch, batch.data.clone(), Waiting::Returned(request)),
            RetryRoute::Migrator(_) | RetryRoute::Fail(_) => {
                batch.fail(request.ticket, request.part, failure_of(&request));
            }
        }
    }

    /// The current slots of all keys of a returned request. These slots may have got different servers since
    /// the request was routed (INVARIANT R-2).
    fn slots_of_returned(&self, batch: &BatchContext, request: &ForwardRequest) -> Vec<SlotId> {
        let keys = self.worker.keys_of(&batch.data);
        if keys.names.is_empty() {
            return vec![request.slot];
        }
        keys.names.iter().map(|key| self.worker.slot_of(batch.mode.database, key)).collect()
    }
}

/// The error that a request would have got if it had not been returned.
fn failure_of(request: &ForwardRequest) -> RequestFailure {
    if request.is_repeated { RequestFailure::BackendLost } else { RequestFailure::BackendDown }
}
