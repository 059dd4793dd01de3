//! New placement rules take effect on a worker. All slots are held meanwhile.
//!
//! Sessions compute the slots of requests, so waiting requests have the slots of the old rules. This module
//! computes their slots again. Requests on connections of their own compute their slots for each reservation.
//!
//! Invariant R-5: no request is sent with a slot that was computed from earlier placement rules, because that
//! slot may lead to the wrong server.

use command::{Args, FanOutRequest, Plan};
use routing::SlotId;
use routing::placement::{KeySlots, RuleSet};

use super::parking::Waiting;
use super::{RouteRequest, RouterActor, take_batches};
use crate::message::client_error::RequestFailure;
use crate::message::unit::slots_of;
use crate::worker::Worker;

impl RouterActor {
    /// Why a slot has no route.
    #[cold]
    pub(super) fn offline_failure(&self) -> RequestFailure {
        if self.table.rules().next.is_some() {
            RequestFailure::RulesChange
        } else {
            RequestFailure::SlotOffline
        }
    }

    /// Fails the requests that have waited for pending rules, once their time has ended.
    pub(super) fn end_wait_for_rules(&mut self) {
        let end = &self.worker.servers.rules_wait_end_ms;
        // An end of 0 marks a wait that has been ended here, so that this is done only once.
        if end.get().is_some_and(|end| end > 0) && !self.worker.waits_for_rules() {
            end.set(Some(0));
            self.release();
        }
    }

    /// Installs new rules, and computes the slots of the parked requests again. Called before the table is
    /// compiled.
    pub(super) fn set_rules(&mut self, rules: &RuleSet) {
        take_batches(self);
        self.table.set_rules(rules.clone());
        let worker = &self.worker;
        let placement = self.table.placement();
        worker.servers.rule_changes.set(worker.servers.rule_changes.get() + 1);
        if rules.next.is_none() {
            // Clients may have cached that a key is missing, and only its old server would tell them of a write.
            worker.tracking.invalidate_all();
            worker.stats.readiness.borrow_mut().retain_apart(&worker.key_uses().links, &placement);
        }
        for (parked, frame, waiting) in self.parking.entries_mut() {
            let slots = placement.of(parked.database);
            if let Waiting::Request(request @ RouteRequest { is_unit: true, .. }) = waiting
                && let Some(found) = slots_of(&worker.keys_of(frame).names, slots)
            {
                (request.slot, request.fan_out) = found;
                continue;
            }
            worker.with_args(frame, |args| {
                if let Waiting::Request(request) = waiting
                    && worker.commands.plan_in(args, slots).plan.search_command().is_some()
                {
                    return plan_search_again(request, slots);
                }
                // Other requests without keys are meant for the server of their slot, which stays the same.
                let follows_database = match waiting {
                    Waiting::Request(request) => {
                        request.is_script || request.slot == SlotId::UNPLACED
                    }
                    Waiting::Returned(request) => request.is_script,
                    Waiting::Retry(_) => false,
                };
                // A request without keys that follows its database gets the slot of the empty key.
                let Some(first) = worker
                    .commands
                    .request_keys(args)
                    .first()
                    .copied()
                    .or(follows_database.then_some(b""))
                else {
                    return;
                };
                match waiting {
                    Waiting::Retry(request) | Waiting::Returned(request) => {
                        request.slot = slots.slot_of(first);
                    }
                    Waiting::Request(request) => {
                        request.slot = slots.slot_of(first);
                        plan_again(worker, request, args, slots);
                    }
                }
            });
        }
    }
}

fn plan_again(worker: &Worker, request: &mut RouteRequest, args: &Args<'_>, slots: KeySlots<'_>) {
    let commands = &worker.commands;
    // The router refuses a request that cannot be split, unless one server has all its keys.
    request.fan_out =
        match commands.plan_on_one_server(commands.plan_in(args, slots), args, slots).plan {
            Plan::FanOut(keys) => Some(Box::new(keys)),
            Plan::EvalSha { keys, .. } => keys,
            _ => None,
        };
}

/// Unless the new rules keep its database in one slot, a command of a search module needs a server with all slots.
fn plan_search_again(request: &mut RouteRequest, slots: KeySlots<'_>) {
    let slot = slots.slot_of_indexes();
    let all_slots = || Box::new(FanOutRequest::unsplittable(slots.key_space().slots()));
    request.slot = slot.unwrap_or_default();
    request.fan_out = slot.is_none().then(all_slots);
}
