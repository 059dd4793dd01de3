//! Returns and publishes the servers that have slots.
//!
//! Bounds: the router keeps one list, that of its current table.

use actix::prelude::*;

use super::{RouterActor, take_batches};
use crate::message::client_error::RequestFailure;
use crate::server_state::slot_owners::{Layout, ServerList};

/// Returns the servers of all slots. Refused with `SlotHeld` while any slot is held, or waits for a successor.
#[derive(Message)]
#[rtype(result = "Result<ServerList, RequestFailure>")]
pub(crate) struct QueryServers;

impl Handler<QueryServers> for RouterActor {
    type Result = Result<ServerList, RequestFailure>;

    fn handle(&mut self, _: QueryServers, _ctx: &mut Self::Context) -> Self::Result {
        take_batches(self);
        self.check_lease();
        if self.is_lease_over || self.filling.is_some() {
            return Err(RequestFailure::SlotHeld);
        }
        if self.server_list.has_locked_slot || self.outages.awaits_any_successor() {
            return Err(RequestFailure::SlotHeld);
        }
        Ok(self.server_list.clone())
    }
}

/// Updates what the sessions of the worker know about the table.
pub(super) fn publish_table(router: &mut RouterActor) {
    let worker = &router.worker;
    let table = &router.table;
    // The rules are a part of the digest: with other rules, keys may be on other servers even if
    // all slots have stayed.
    let rules = String::from_iter(table.rules().rules.iter().map(|rule| format!("{rule} ")));
    let servers = ServerList::new(table.epoch(), Layout::of_table(table), rules.as_bytes());
    if servers.digest != router.server_list.digest {
        worker.tracking.invalidate_all();
    }
    router.server_list = servers;
    worker.servers.placement.replace(table.placement());
    // While rules are pending, the wait for them keeps the deadline that it got first.
    let wait_end_ms = || worker.clock.now_ms() + u64::from(table.rules().wait_ms.unwrap_or(0));
    worker
        .servers
        .rules_wait_end_ms
        .update(|end| table.rules().next.as_ref().map(|_| end.unwrap_or_else(wait_end_ms)));
    worker.shared.placement.set_rules(table.rules());
    // A node of a Redis Cluster refuses requests with several slots, even if it has all of them.
    let is_strict = worker.commands.is_strict() || worker.servers.is_cluster;
    worker.servers.has_one_server.set(!is_strict && table.only_server().is_some());
    let primaries = table.assignments().map(|(_, slot)| slot.primary.as_ref());
    worker.servers.slot_owners.set(primaries, &worker.stats.backends);
    worker.servers.slot_owners.set_layout(router.server_list.layout.clone());
    let with_slots = router.server_list.all();
    worker.shared.placement.set_several_servers(with_slots.len() > 1);
    // ORDER: this wakes the subscribers, which then read the owners of the slots. So it comes after
    // the owners are set.
    worker.servers.with_slots.send_replace(with_slots);
}
