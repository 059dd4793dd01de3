//! Primaries that have become replicas, while the slot table still has their address.
//!
//! Managed services and operators fail over behind a host name or a virtual IP. Open connections stay with the old primary,
//! which refuses writes with READONLY.
//!
//! ```text
//! READONLY ─► new connection and name lookup ─┬─ a primary ─► all older connections are outdated
//!                        ▲                    └─ a replica ─► reported
//!                        └──────── every second ──────────────────┘
//! ```
//!
//! Every worker replaces its outdated connections when they have no requests in flight. The nodes of a Redis Cluster
//! report their roles themselves.
//!
//! Bounds: one check per server at a time, at most one per [`CHECK_PERIOD`].

use std::rc::Rc;
use std::time::Duration;

use net::ClientError;
use net::Connector;
use net::client::{info_field, within};
use routing::BackendAddr;
use slog::{info, warn};
use tokio::time::{Instant, sleep};

use crate::worker::Worker;

/// The time between two checks of a server.
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The limit for the reply to INFO.
const REPLY_BYTES_MAX: usize = 1 << 20;

/// Starts to check a primary if its reply shows that it has become a replica.
pub(crate) fn note_reply(worker: &Rc<Worker>, addr: &BackendAddr, reply: &[u8]) {
    if !is_refusal_of_replica(reply) {
        return;
    }
    let redirects = &worker.shared.redirects;
    if worker.servers.is_cluster {
        // A node redirects a write with keys instead of refusing it, so this request had none. The
        // slot table still lists the node as a primary, and may be outdated.
        return redirects.suspect();
    }
    let was_checking = redirects
        .demotions
        .change(addr, |demotion| std::mem::replace(&mut demotion.is_checking, true));
    if !was_checking {
        net::spawn(check(Rc::clone(worker), addr.clone()));
    }
}

fn is_refusal_of_replica(reply: &[u8]) -> bool {
    const CODE: &[u8] = b"-READONLY ";
    // Before Redis 7.0, the code is inside the error of a script.
    reply.starts_with(CODE)
        || reply.starts_with(b"-UNBLOCKED force unblock ")
        || (reply.starts_with(b"-ERR Error running script ")
            && reply.windows(CODE.len()).any(|window| window == CODE))
}

/// Checks an address until it leads to a primary, or has no slots any more.
async fn check(worker: Rc<Worker>, addr: BackendAddr) {
    let demotions = &worker.shared.redirects.demotions;
    let mut replica_answers = 0_u64;
    while worker.servers.with_slots.borrow().contains(&addr) {
        let answer = match is_replica(&worker, &addr).await {
            // Not every user may execute INFO. The role is then unknown, and the connections are
            // replaced as if the address led to a primary.
            Err(ClientError::Refused { command, .. }) if command.starts_with("INFO") => Ok(false),
            answer => answer,
        };
        match answer {
            Ok(true) => replica_answers += 1,
            Ok(false) => {
                info!(worker.log, "primary has refused a write, replacing its connections";
                    "backend" => %addr);
                let replaced = Some(Instant::now());
                demotions.change(&addr, |demotion| {
                    demotion.replaced = replaced;
                    demotion.is_replica = false;
                });
                sleep(CHECK_PERIOD).await;
                break;
            }
            // No new connection is possible. The old ones are kept, because they still serve reads.
            Err(_) => {}
        }
        // During a failover, the first answer may come before the name or the slot table changes.
        // So only the second answer of a replica is reported.
        if replica_answers > 1
            && !demotions
                .change(&addr, |demotion| std::mem::replace(&mut demotion.is_replica, true))
        {
            warn!(worker.log, "primary is a replica and refuses writes"; "backend" => %addr,
                "hint" => "promote it, or give its address or its slots to the new primary");
        }
        sleep(CHECK_PERIOD).await;
    }
    demotions.change(&addr, |demotion| {
        demotion.is_checking = false;
        demotion.is_replica = false;
    });
}

/// Whether a new connection reaches a replica.
pub(crate) async fn is_replica(worker: &Worker, addr: &BackendAddr) -> Result<bool, ClientError> {
    let credentials = worker.settings.credentials_of(addr);
    let asked = async {
        let client = Connector::new(addr).with_credentials(credentials).connect(REPLY_BYTES_MAX);
        client.await?.info("replication").await
    };
    let info = within(worker.settings.config.backend_connect_timeout, asked).await?;
    Ok(matches!(info_field(&info, "role"), Some("slave" | "replica")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_errors_of_a_replica_are_recognized() {
        for (reply, expected) in [
            ("-READONLY You can't write against a read only replica.", true),
            ("-UNBLOCKED force unblock from blocking operation, instance state changed", true),
            ("-ERR Error running script (call to f_1): @user_script:1: -READONLY You can't", true),
            ("-UNBLOCKED client unblocked via CLIENT UNBLOCK", false),
            ("-ERR unknown command '-READONLY '", false),
            ("+READONLY ", false),
        ] {
            assert_eq!(is_refusal_of_replica(reply.as_bytes()), expected, "{reply}");
        }
    }
}
