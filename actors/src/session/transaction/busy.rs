//! Transactions for a server that a script blocks.

use routing::SlotId;

use crate::worker::Worker;

/// What the server of a slot answers to requests if a script or a function blocks it.
pub(in crate::session) fn refusal_of_slot(
    worker: &Worker,
    slot: Option<&SlotId>,
) -> Option<Box<str>> {
    if !worker.shared.busy_servers.is_any() {
        return None;
    }
    let server = worker.stats.backends.addr_of(worker.servers.slot_owners.of(*slot?)?)?;
    worker.shared.busy_servers.refusal_of(&server)
}
