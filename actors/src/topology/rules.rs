//! Changes the placement rules of the slot table.

use actix::prelude::*;
use routing::placement::RuleSet;

use super::{FillError, FillSlots, Filled, Order, TopologyActor};

/// Sets the placement rules, on all workers or on none. The sender makes sure that they hide no key.
#[derive(Message)]
#[rtype(result = "Result<Filled, FillError>")]
pub struct SetRules {
    /// The rules.
    pub rules: RuleSet,
    /// The rules of a dashboard are never refused: a new proxy gets them while slots migrate.
    pub is_from_dashboard: bool,
    /// The fill that is sent afterwards. Its limit for servers that hang applies at once.
    pub next_fill: Option<FillSlots>,
}

impl Handler<SetRules> for TopologyActor {
    type Result = ResponseFuture<Result<Filled, FillError>>;

    fn handle(&mut self, set: SetRules, ctx: &mut Self::Context) -> Self::Result {
        if let Some(fill) = &set.next_fill {
            self.limit_round_before(fill);
        }
        self.take(Order::Rules(set), ctx)
    }
}
