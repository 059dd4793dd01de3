//! Checks whether a server accepts units: see `unit_support.rs`.

use std::rc::Rc;

use net::client::within;
use net::{ClientError, RedisClient};
use routing::SlotId;

use crate::backend_conn::{BackendRole, ConnMode, Target, connect};
use crate::stats::slow_log::BackendId;
use crate::worker::Worker;

/// Whether the server of a slot is known to accept units. Begins a check if one is due.
pub(crate) fn accepts_units(worker: &Rc<Worker>, slot: SlotId) -> bool {
    worker.servers.slot_owners.of(slot).is_some_and(|server| {
        let begin_check = || drop(net::spawn(check(Rc::clone(worker), server)));
        worker.servers.units.is_proven(server, worker.clock.now_ms(), begin_check)
    })
}

async fn check(worker: Rc<Worker>, server: BackendId) {
    let Some(addr) = worker.stats.backends.addr_of(server) else { return };
    let config = &worker.settings.config;
    let target = Target { addr, role: BackendRole::Primary, mode: ConnMode::own(0) };
    let checked = within(config.backend_connect_timeout, async {
        let opened = connect::open(&target, &worker.shared).await?;
        run_transaction(opened.0).await
    });
    if checked.await.is_ok() {
        worker.servers.units.confirm(server);
    }
}

/// Runs an empty transaction. HELLO without arguments only succeeds since Redis 6.2, so it checks
/// the version.
async fn run_transaction(mut client: RedisClient) -> Result<(), ClientError> {
    for command in [&b"HELLO"[..], b"MULTI", b"EXEC"] {
        client.execute(&[command]).await?;
    }
    Ok(())
}
