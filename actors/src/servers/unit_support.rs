//! Which servers may get a [`Unit`](crate::message::unit::Unit) on a shared connection.
//!
//! Its requests are sent without waiting for the reply to MULTI. So the server must accept MULTI in every state, and must end the
//! transaction if it refuses EXEC. Servers do that since Redis 6.2, which is also the first version that accepts HELLO without
//! arguments. The user of the proxy needs the permission, too.
//!
//! A server is checked on its first use, and again after a shared connection to it was lost or late.
//!
//! Bounds: one entry for each server that has ever had slots, and one check per [`CHECK_PERIOD_MS`] for those that fail.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use net::client::within;
use net::{ClientError, RedisClient};
use routing::SlotId;

use crate::backend_conn::{BackendRole, ConnMode, Target, connect};
use crate::stats::slow_log::BackendId;
use crate::worker::Worker;

const CHECK_PERIOD_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Support {
    Proven,
    /// The next check is due at this time.
    Unknown(u64),
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct UnitSupport(RefCell<HashMap<BackendId, Support>>);

impl UnitSupport {
    /// The server has to be checked again.
    pub(crate) fn forget(&self, server: BackendId) {
        if let Some(support @ Support::Proven) = self.0.borrow_mut().get_mut(&server) {
            *support = Support::Unknown(0);
        }
    }
}

/// Whether the server of a slot is known to accept units. Begins a check if one is due.
pub(crate) fn accepts_units(worker: &Rc<Worker>, slot: SlotId) -> bool {
    let Some(server) = worker.servers.slot_owners.of(slot) else { return false };
    let (mut all, now_ms) = (worker.servers.units.0.borrow_mut(), worker.clock.now_ms());
    let support = all.entry(server).or_insert(Support::Unknown(0));
    if matches!(*support, Support::Unknown(due_ms) if now_ms >= due_ms) {
        *support = Support::Unknown(now_ms + CHECK_PERIOD_MS);
        actix_rt::spawn(check(Rc::clone(worker), server));
    }
    *support == Support::Proven
}

async fn check(worker: Rc<Worker>, server: BackendId) {
    let Some(addr) = worker.stats.backends.addr_of(server) else { return };
    let (settings, config) = (&worker.settings, &worker.settings.config);
    let credentials = settings.credentials_of(&addr);
    let target = Target { addr, role: BackendRole::Primary, mode: ConnMode::own(0) };
    let checked = within(config.backend_connect_timeout, async {
        let opened = connect::open(&target, credentials, config.backend_keepalive_period).await?;
        run_transaction(opened.0).await
    });
    if checked.await.is_ok() {
        worker.servers.units.0.borrow_mut().insert(server, Support::Proven);
    }
}

async fn run_transaction(mut client: RedisClient) -> Result<(), ClientError> {
    for command in [&b"HELLO"[..], b"MULTI", b"EXEC"] {
        client.execute(&[command]).await?;
    }
    Ok(())
}
