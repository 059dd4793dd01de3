//! Limits how long the current round waits for servers that a later update does not wait for.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use routing::BackendAddr;

use super::round::ask_all;
use super::{FillSlots, Order, SetRules, TopologyActor};
use crate::router::fill::CutOff;

impl TopologyActor {
    /// Lets the current round close its connections to these servers after some time.
    pub(super) fn limit_current_round(&self, only: Arc<[BackendAddr]>, after: Duration) {
        if !self.is_filling {
            return;
        }
        let cut = CutOff { epoch: self.epoch, only: Some(only) };
        let routers = self.routers.clone();
        net::spawn(async move {
            tokio::time::sleep(after).await;
            // INVARIANT U-2: routers ignore the cut-off if the round has ended.
            ask_all(&routers, cut).await;
        });
    }

    /// Applies the limit of a later fill to the current round, for the primaries of its slots.
    pub(super) fn limit_round_before(&self, fill: &FillSlots) {
        if !self.is_filling {
            return;
        }
        let Some(after) = fill.cut_off_after else { return };
        let assignments = fill.changes.iter().map(|(slot, _)| self.table.assignment(*slot));
        let primaries: BTreeSet<&BackendAddr> = assignments
            .flat_map(|one| one.primary.iter().chain(one.source.iter().map(|source| &source.addr)))
            .collect();
        self.limit_current_round(primaries.into_iter().cloned().collect(), after);
    }

    /// Applies the limits of all waiting fills to a round that has just begun.
    pub(super) fn limit_new_round(&self) {
        for (order, _) in &self.waiting {
            if let Order::Fill(fill) | Order::Rules(SetRules { next_fill: Some(fill), .. }) = order
            {
                self.limit_round_before(fill);
            }
        }
    }
}
