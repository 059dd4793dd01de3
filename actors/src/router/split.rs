//! Splits requests whose keys have different routes.

use command::{FanOutKind, FanOutRequest, Part};

use routing::SlotId;

use super::batch::BatchContext;
use super::routes::{ROUTES_MAX, SlotRoute};
use super::{RouteRequest, RouterActor};
use crate::backend_conn::ForwardRequest;
use crate::message::client_error::RequestFailure;
use crate::worker::Worker;

/// The maximum number of keys of a request that is split into one part per key. Parts are numbered
/// with 16 bits.
pub(super) const KEYS_SPLIT_MAX: usize = 32 * 1024;

/// The most memory that is reserved for the parts of a batch when its first request is split.
const RESERVED_BYTES_MAX: usize = 8 * 1024;

impl RouterActor {
    /// Splits a request into one part per route, in the place of the request.
    pub(super) fn fan_out(
        &mut self,
        batch: &mut BatchContext,
        request: &RouteRequest,
        keys: &FanOutRequest,
    ) {
        let routes = &self.routes;
        let is_cluster = self.worker.servers.is_cluster;
        let is_split_by_key = |slot| match routes.of_slot(slot) {
            SlotRoute::Migrating(route) => routes.is_split_by_key(route),
            _ => false,
        };
        if keys.keys() > KEYS_SPLIT_MAX && keys.slots().any(is_split_by_key) {
            return batch.fail(request.ticket, 0, RequestFailure::TooManyKeys);
        }
        // Keys with the same number form one part. Numbers from `ROUTES_MAX` on cannot be mistaken
        // for a route.
        let destination_of = |place, slot| match routes.of_slot(slot) {
            SlotRoute::Migrating(route) if routes.is_split_by_key(route) => ROUTES_MAX + place,
            // A node of a Redis Cluster refuses requests with several slots.
            SlotRoute::Backends(_) if is_cluster => ROUTES_MAX + SlotId::index(slot),
            SlotRoute::Migrating(route) | SlotRoute::Backends(route) => route.index(),
            // The request has a route, so each of its slots has one.
            SlotRoute::Held | SlotRoute::Offline => 0,
        };
        if batch.new_parts.is_empty() {
            // The other requests of a pipeline are probably split, too.
            let rest = batch.data.len().saturating_sub(request.start as usize);
            batch.new_parts.reserve((rest + rest / 4).min(RESERVED_BYTES_MAX));
            batch.merges.reserve_exact(rest.min(RESERVED_BYTES_MAX) / request.len.max(1) as usize);
        }
        let frame = request.frame(&batch.data);
        let made = if needs_exists_by_key(&self.worker, keys) {
            keys.split(frame, |place, _| place, &mut batch.new_parts)
        } else {
            keys.split(frame, destination_of, &mut batch.new_parts)
        };
        let Some((parts, merge)) = made else {
            return self.forward_whole(batch, request, keys);
        };
        batch.merges.push((request.ticket, merge));
        for (part, number) in parts.iter().zip(0_u16..) {
            let forward = request.part_to_forward(number, part);
            match self.routes.of_slot(part.slot) {
                SlotRoute::Migrating(route) => self.add_moving(route, forward),
                SlotRoute::Backends(route) => {
                    let backend = self.choose(route, batch.mode, request.access);
                    self.add_pending(backend, forward);
                }
                SlotRoute::Held | SlotRoute::Offline => {}
            }
        }
    }

    /// Forwards a request that cannot be split, if all its slots have the same primary and none of
    /// them migrates. A fill of any of these slots waits until the primary has replied (U-1).
    fn forward_whole(
        &mut self,
        batch: &mut BatchContext,
        request: &RouteRequest,
        keys: &FanOutRequest,
    ) {
        let mut found = None;
        for slot in keys.slots() {
            let SlotRoute::Backends(route) = self.routes.of_slot(slot) else {
                return batch.fail(request.ticket, 0, RequestFailure::KeysMigrate);
            };
            let primary = self.routes.primary(route);
            if found.is_some_and(|found| found != primary) {
                return batch.fail(request.ticket, 0, RequestFailure::KeysApart);
            }
            found = Some(primary);
        }
        if let Some(primary) = found {
            self.add_pending(primary, request.to_forward());
        }
    }
}

/// Whether EXISTS needs one part per key: the servers of Codis 1.9 to 3.0 are Redis 2.8, which accepts only one.
#[inline]
pub(super) fn needs_exists_by_key(worker: &Worker, keys: &FanOutRequest) -> bool {
    keys.kind() == Some(FanOutKind::Exists)
        && keys.keys() <= KEYS_SPLIT_MAX
        && worker.shared.redis_version().starts_with("2.")
}

impl RouteRequest {
    /// A part of the request in the form for backend connections.
    fn part_to_forward(&self, number: u16, part: &Part) -> ForwardRequest {
        // Offsets fit: the parts are hardly larger than the batch, whose size fits.
        let offset = |position: usize| u32::try_from(position).unwrap_or(u32::MAX);
        ForwardRequest {
            is_script: false,
            more_replies: 0,
            part: number,
            is_in_parts: true,
            slot: part.slot,
            start: offset(part.range.start),
            len: offset(part.range.len()),
            ..self.to_forward()
        }
    }
}
