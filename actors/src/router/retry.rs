//! Reads that a replica has not served, on their way to the primary of their slot.
//!
//! All keys of a read had the same primary when it was forwarded. Meanwhile, a fill may have
//! given its slots different primaries, or may hold one of them now. So the slots of all its keys are
//! checked again, which requires parsing the request again.

use command::{FanOutRequest, Plan};
use routing::SlotId;

use super::RouterActor;
use super::batch::BatchContext;
use super::parking::Waiting;
use super::routes::{BackendIndex, RouteIndex, SlotRoute};
use crate::backend_conn::ForwardRequest;
use crate::message::client_error::RequestFailure;
use crate::worker::Worker;

/// The next step for a request that is routed again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RetryRoute {
    Backend(BackendIndex),
    Migrator(RouteIndex),
    Wait,
    Fail(RequestFailure),
}

impl RouterActor {
    /// Adds a read to those pending for the primary, parks it, or fails it.
    pub(super) fn retry(&mut self, batch: &mut BatchContext, request: ForwardRequest) {
        match self.retry_route(batch, &request) {
            RetryRoute::Backend(primary) => self.add_pending(primary, request),
            RetryRoute::Migrator(route) => self.add_moving(route, request),
            RetryRoute::Wait => {
                let (frame, request) = request.detached(&batch.data, &batch.parts);
                self.park(batch, frame, Waiting::Retry(request));
            }
            RetryRoute::Fail(failure) => {
                if request.redirections > 0 {
                    self.redirected.fail(batch.reply_to.id());
                }
                batch.fail(request.ticket, request.part, failure);
            }
        }
    }

    fn retry_route(&self, batch: &BatchContext, request: &ForwardRequest) -> RetryRoute {
        let keys =
            keys_of(&self.worker, batch.mode.database, request.bytes(&batch.data, &batch.parts));
        let route = match &keys {
            Some(keys) => self.retry_route_of_slots(keys.slots()),
            None => self.retry_route_of_slots(std::iter::once(request.slot)),
        };
        match route {
            // The migrator would need one request per key. But this may be a part of a request
            // already, and parts are not split again.
            RetryRoute::Migrator(route) if keys.is_some() && self.routes.is_split_by_key(route) => {
                RetryRoute::Fail(RequestFailure::SlotsParted)
            }
            RetryRoute::Migrator(_) if keys.as_ref().is_some_and(|keys| keys.kind().is_none()) => {
                RetryRoute::Fail(RequestFailure::KeysMigrate)
            }
            route => route,
        }
    }

    /// INVARIANT R-2, U-1: a key is only sent to the primary of its slot, and not while the slot is
    /// held, or waits for a successor.
    pub(super) fn retry_route_of_slots(&self, slots: impl Iterator<Item = SlotId>) -> RetryRoute {
        let mut found: Option<RetryRoute> = None;
        let mut failure = None;
        // INVARIANT R-4: no request is sent after the lease of the slots has expired.
        if self.is_lease_over {
            return RetryRoute::Wait;
        }
        for slot in slots {
            let route = match self.routes.of_slot(slot) {
                SlotRoute::Held => return RetryRoute::Wait,
                SlotRoute::Offline => {
                    failure = Some(self.offline_failure());
                    continue;
                }
                SlotRoute::Migrating(route) => RetryRoute::Migrator(route),
                SlotRoute::Backends(route) if self.is_held_by_outage(route) => {
                    return RetryRoute::Wait;
                }
                SlotRoute::Backends(route) => RetryRoute::Backend(self.routes.primary(route)),
            };
            if found.is_some_and(|found| found != route) {
                failure = failure.or(Some(RequestFailure::SlotsParted));
            }
            found = Some(route);
        }
        match (failure, found) {
            (None, Some(route)) => route,
            (failure, _) => RetryRoute::Fail(failure.unwrap_or(RequestFailure::SlotOffline)),
        }
    }
}

/// The keys of a request; `None` if they are in one slot.
fn keys_of(worker: &Worker, database: u16, frame: &[u8]) -> Option<FanOutRequest> {
    worker.with_args(frame, |args| {
        match worker.with_slots(database, |slots| worker.commands.plan_in(args, slots)).plan {
            Plan::FanOut(keys) => Some(keys),
            Plan::EvalSha { keys, .. } => keys.map(|keys| *keys),
            Plan::Local(_)
            | Plan::Forward { .. }
            | Plan::Publish { .. }
            | Plan::NamedBackend
            | Plan::Reject(_) => None,
        }
    })?
}
