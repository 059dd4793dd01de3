//! Takes the batches of the sessions from the worker's queue, and routes the requests that only depend on their slot.
//!
//! All other requests are passed on to [`RouterActor::route`].

use std::pin::Pin;
use std::task::{Context as TaskContext, Poll};

use actix::prelude::*;
use bytes::Bytes;
use smallvec::SmallVec;

use super::RouterActor;
use super::batch::BatchContext;
use super::routes::{RouteIndex, SlotRoute};
use super::slot_load::count_slots;
use crate::backend_conn::{Before, ForwardBatch};
use crate::message::route_batch::{RouteBatch, RouteRequest};

/// Routes the batches of the sessions.
pub(super) struct TakeBatches;

impl ActorFuture<RouterActor> for TakeBatches {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        router: &mut RouterActor,
        _ctx: &mut Context<RouterActor>,
        cx: &mut TaskContext<'_>,
    ) -> Poll<()> {
        // This future never ends: it is polled again whenever a batch enters the queue.
        router.worker.io.batches.register(cx);
        take_batches(router);
        Poll::Pending
    }
}

/// Routes all batches that wait. Handlers call this function if their message must not overtake earlier
/// requests.
pub(super) fn take_batches(router: &mut RouterActor) {
    if router.worker.servers.has_outage_news.get() {
        router.update_outages();
    }
    let mut batches = std::mem::take(&mut router.batches);
    router.worker.io.batches.take(&mut batches);
    for batch in batches.drain(..) {
        route_batch(router, batch);
    }
    router.batches = batches;
}

fn route_batch(router: &mut RouterActor, batch: RouteBatch) {
    router.replica_rotation = router.replica_rotation.wrapping_add(1);
    if let Some(weight) = router.load.take() {
        count_slots(&router.worker.counters, weight, &batch.requests);
    }
    router.check_lease();
    // A client without pipelining needs no lists by backend.
    if let [request] = &batch.requests[..]
        && let Some(route) = direct_route(router, request)
        && is_direct(router)
        && !batch.mode.is_marked
    {
        let backend = router.choose(route, batch.mode, request.access);
        let requests = SmallVec::from([request.to_forward()]);
        let RouteBatch { reply_to, mode, data, .. } = batch;
        let forward =
            ForwardBatch { reply_to, data, parts: Bytes::new(), requests, before: Before::Nothing };
        return router.send(backend, mode, forward);
    }
    route_requests(router, batch);
}

#[inline(never)]
fn route_requests(router: &mut RouterActor, mut batch: RouteBatch) {
    if router.outages.is_holding() {
        router.make_room_for(&batch);
    }
    let mut context = BatchContext::new(batch.reply_to, batch.mode, batch.data);
    let mut depends_on_slot_only = is_direct(router);
    for request in &mut batch.requests {
        if depends_on_slot_only && let Some(route) = direct_route(router, request) {
            let backend = router.choose(route, context.mode, request.access);
            router.add_pending(backend, request.to_forward());
        } else {
            router
                .route(&mut context, RouteRequest { fan_out: request.fan_out.take(), ..*request });
            depends_on_slot_only = is_direct(router);
        }
    }
    router.worker.io.spares.routed.put_from_batch(batch.requests);
    router.finish(context);
}

/// The route of a request with one slot, unless the slot is held, offline or migrating.
#[inline]
fn direct_route(router: &RouterActor, request: &RouteRequest) -> Option<RouteIndex> {
    match router.routes.of_slot(request.slot) {
        SlotRoute::Backends(route) if request.fan_out.is_none() => Some(route),
        _ => None,
    }
}

/// Whether requests only depend on the route of their slot.
fn is_direct(router: &RouterActor) -> bool {
    !router.is_lease_over
        && !router.outages.is_holding()
        && router.own_writes.is_none()
        && router.parking.is_empty()
        && router.redirected.is_empty()
}
