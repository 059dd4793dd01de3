//! The fills of a dashboard. It repeats them, and sends all slots after a failure, so one slow server must not let the clients of
//! all others wait: only slots that change are held.

use std::time::Duration;

use actix::prelude::*;
use routing::{SlotAssignment, SlotId};

use super::{FillError, Filled, Order, TopologyActor};

/// Assigns slots like [`super::FillSlots`], but does not wait for the requests of slots that keep their assignment.
#[derive(Message)]
#[rtype(result = "Result<Filled, FillError>")]
pub struct UpdateSlots {
    /// The slots and their new assignments.
    pub changes: Vec<(SlotId, SlotAssignment)>,
    /// It fails after this time, if that is shorter than `fill_timeout`.
    pub give_up_after: Option<Duration>,
}

impl Handler<UpdateSlots> for TopologyActor {
    type Result = ResponseFuture<Result<Filled, FillError>>;

    fn handle(&mut self, update: UpdateSlots, ctx: &mut Self::Context) -> Self::Result {
        self.take(Order::Update(update), ctx)
    }
}
