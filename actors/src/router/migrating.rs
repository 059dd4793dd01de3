//! Requests of migrating slots, on their way to the migrator and back.
//!
//! ```text
//!   RouteBatch ─► MoveKeys ─► MigratorActor ─► ForwardFor(source): "move these keys"
//!                                          ─► ForwardFor(target): the request
//! ```
//!
//! The migrator identifies backends by address. An index would not do: a fill may reuse the index of
//! a backend before the source has answered.

use std::rc::Rc;
use std::sync::Arc;

use actix::prelude::*;
use command::Access;
use routing::SlotId;
use routing::placement::KeySlots;

use super::batch::BatchContext;
use super::routes::{RouteIndex, SlotRoute};
use super::{RouteRequest, RouterActor};
use crate::backend_conn::fence::FenceToken;
use crate::backend_conn::{BackendRole, ForwardRequest};
use crate::message::client_error::RequestFailure;
use crate::migrator::{
    DrainSlots, ForwardFor, MigratorActor, MoveKeys, MoveRequest, Side, SlotsDrained,
};

impl Handler<ForwardFor> for RouterActor {
    type Result = ();

    fn handle(&mut self, forward: ForwardFor, _ctx: &mut Self::Context) {
        let ForwardFor { migration, side, mode, batch } = forward;
        self.check_lease();
        if self.is_lease_over && side == Side::Target {
            // INVARIANT R-4: no request of a client is sent after the lease of the slots has expired.
            return self.fail(&batch, RequestFailure::CoordinatorLost);
        }
        let backend = match side {
            Side::Source => self.backends.index_of(&migration.source, BackendRole::Source),
            Side::Target => self.backends.index_of(&migration.target, BackendRole::Primary),
        };
        self.send(backend, mode, batch);
    }
}

impl Handler<SlotsDrained> for RouterActor {
    type Result = ();

    fn handle(&mut self, drained: SlotsDrained, _ctx: &mut Self::Context) {
        self.continue_draining(drained.epoch, &drained.token);
    }
}

impl RouterActor {
    /// Handles a request whose (first) slot migrates. The migrator gets it as a whole, or in parts if
    /// its keys have different routes or must be moved one by one.
    pub(super) fn migrate(
        &mut self,
        batch: &mut BatchContext,
        mut request: RouteRequest,
        route: RouteIndex,
    ) {
        if request.access == Access::Publish
            && let Some(migration) = self.routes.migration(route)
        {
            let source = self.backends.index_of(&migration.source, BackendRole::Source);
            return self.add_pending(source, request.to_forward());
        }
        let is_split_by_key = self.routes.is_split_by_key(route);
        if is_split_by_key && request.is_unit {
            // The source executes requests for keys that it still has, so there is no single server.
            return batch.fail(request.ticket, 0, RequestFailure::MoveFailed);
        }
        // Several keys of one slot need no split otherwise, so the session has not listed them.
        if is_split_by_key && request.fan_out.is_none() {
            let worker = &self.worker;
            let frame = request.frame(&batch.data);
            let by_key = |slots: KeySlots<'_>| {
                worker.with_args(frame, |args| worker.commands.by_key(args, slots))
            };
            let keys = worker.with_slots(batch.mode.database, by_key).flatten();
            request.fan_out = keys.map(Box::new);
        }
        match request.fan_out.take() {
            Some(keys)
                if is_split_by_key
                    || keys.kind().is_none()
                    || super::split::needs_exists_by_key(&self.worker, &keys)
                    || !self.routes.are_same(keys.slots(), SlotRoute::Migrating(route)) =>
            {
                self.fan_out(batch, &request, &keys);
            }
            _ => self.add_moving(route, request.to_forward()),
        }
    }

    pub(super) fn add_moving(&mut self, route: RouteIndex, request: ForwardRequest) {
        if let Some(migration) = self.routes.migration(route) {
            self.moving.push(MoveRequest { request, migration: Arc::clone(migration) });
        }
    }

    /// Sends the pending requests of migrating slots to the migrator.
    #[expect(clippy::disallowed_methods, reason = "BOUND: requests hold credit of their session")]
    pub(super) fn send_moving(&mut self, batch: BatchContext) {
        if self.moving.is_empty() {
            return;
        }
        let requests = std::mem::take(&mut self.moving);
        let BatchContext { reply_to, mode, data, parts, .. } = batch;
        if let Some(migrator) = self.migrator() {
            migrator.do_send(MoveKeys { reply_to, mode, data, parts, requests });
        }
    }

    /// Makes a round wait for the migrator if any of the slots migrates (N-5).
    #[expect(clippy::disallowed_methods, reason = "BOUND: one message per round")]
    pub(super) fn drain_moving(&mut self, epoch: u64, slots: &Arc<[SlotId]>, token: &FenceToken) {
        let has_migrating_slot =
            slots.iter().any(|slot| self.table.assignment(*slot).is_migrating());
        if has_migrating_slot && let Some(migrator) = &self.migrator {
            let slots = Arc::clone(slots);
            migrator.do_send(DrainSlots { epoch, slots, token: token.clone() });
        }
    }

    fn migrator(&mut self) -> Option<&Addr<MigratorActor>> {
        let me = self.me.as_ref()?;
        let worker = &self.worker;
        Some(self.migrator.get_or_insert_with(|| {
            let forward = me.clone().recipient();
            let drained = me.clone().recipient();
            MigratorActor::new(Rc::clone(worker), forward, drained).start()
        }))
    }
}
