//! The fills of a dashboard. A dashboard repeats its fills, and sends all slots after a failure. Only slots
//! that change are held, so that one slow server does not make the clients of all other servers wait.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use routing::{SlotAssignment, SlotId};

use super::{FillError, Filled, Order, TopologyActor};
use crate::server_state::primary_losses::PrimaryLosses;

/// Assigns slots like [`super::FillSlots`], but does not wait for the requests of slots that keep their assignment.
#[derive(Message)]
#[rtype(result = "Result<Filled, FillError>")]
pub struct UpdateSlots {
    /// The slots and their new assignments.
    pub changes: Vec<(SlotId, SlotAssignment)>,
    /// The update fails after this time, if that is shorter than `fill_timeout`.
    pub give_up_after: Option<Duration>,
    /// Gets a note if the update shows that the proxy has missed a failover.
    pub losses: Arc<PrimaryLosses>,
}

impl Handler<UpdateSlots> for TopologyActor {
    type Result = ResponseFuture<Result<Filled, FillError>>;

    fn handle(&mut self, update: UpdateSlots, ctx: &mut Self::Context) -> Self::Result {
        // A promotion locks its slots first, and a migration names its source. So a new primary
        // without either means that this proxy has missed a failover.
        let is_missed = |(slot, new): &(SlotId, SlotAssignment)| {
            let old = self.table.assignment(*slot);
            let is_prepared = old.is_locked || old.is_migrating() || new.is_migrating();
            !is_prepared && old.primary.is_some() && old.primary != new.primary
        };
        if update.changes.iter().any(is_missed) {
            update.losses.note();
        }
        self.take(Order::Update(update), ctx)
    }
}
