//! Ends the subscriptions on replaced primaries when these have repeated all messages that only they can deliver.
//!
//! ```text
//! the old primaries follow the new ones ─► both subscribe to a marker ─► it is published on the new ones ─► both have sent it
//! ```
//!
//! A timer would cut the two sides at different messages (`succession`). The marker is only published when the old primaries
//! replicate, because one that needs a snapshot would never send it. An overlap that ends without the marker is a `gap`.
//!
//! Bounds: [`OVERLAP_MAX`], and one further connection per server.

use std::rc::Rc;
use std::time::Duration;

use net::ClientError;
use net::client::info_field;
use routing::BackendAddr;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

use super::server_conn::{Change, Link, open};
use super::succession::{Side, Succession};
use super::{Subscribers, UNUSED_TIME, marker};
use crate::client::topic::Topic;
use crate::worker::Worker;

/// How long an old primary may take to follow its successor. It may never do that.
const OVERLAP_MAX: Duration = Duration::from_secs(10);

/// How long an old primary may take to send the marker. If it has missed the marker, its further messages
/// arrive twice.
const MARKER_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between two checks.
const PAUSE: Duration = Duration::from_millis(50);

/// The connection to a server, from the view of a task.
pub(super) type Server = (BackendAddr, Rc<Link>);

/// Keeps the connections to the old primaries open until the overlap has ended.
pub(super) async fn end_with_marker(
    subscribers: Rc<Subscribers>,
    succession: Rc<Succession>,
    old: Vec<Server>,
    new: Vec<Server>,
) {
    let Some(marker) = &succession.marker else { return };
    let switch = Instant::now();
    old.iter().for_each(|(_, link)| link.overlaps.update(|count| count + 1));
    // Other proxies may still publish on the old primaries.
    sleep(UNUSED_TIME).await;
    let exchange = exchange_marker(&subscribers.worker, &succession, marker, &old, &new);
    let is_complete = matches!(timeout(OVERLAP_MAX, exchange).await, Ok(Ok(())));
    if !is_complete {
        new.iter().for_each(|(addr, _)| subscribers.report_missing_overlap(addr, switch));
    }
    old.iter().for_each(|(_, link)| link.overlaps.update(|count| count - 1));
    new.iter().for_each(|(_, link)| link.add(Change::Unsubscribe(marker.clone())));
}

async fn exchange_marker(
    worker: &Worker,
    succession: &Succession,
    marker: &Topic,
    old: &[Server],
    new: &[Server],
) -> Result<(), ClientError> {
    // Outdated connections are skipped. Their address leads to another server now, so it cannot be
    // asked, and their own server is known to be a replica.
    for (addr, _) in old.iter().filter(|(_, link)| !link.is_outdated.get()) {
        wait_for_replication(worker, addr).await?;
    }

    for (_, link) in old.iter().chain(new) {
        let (confirmed, confirmation) = oneshot::channel();
        link.add(Change::Subscribe(marker.clone(), confirmed));
        if confirmation.await != Ok(None) {
            return Err(ClientError::Closed);
        }
    }
    for (addr, _) in new {
        let request = [marker::publish_command(marker), &marker.name[..], marker::SUBSCRIBED];
        open(worker, addr).await?.execute(&request).await?;
    }

    let have_marker = |side, servers: &[Server]| {
        servers
            .iter()
            .all(|(addr, _)| succession.is_over_for(side, worker.stats.backends.id_of(addr)))
    };
    let deadline = Instant::now() + MARKER_TIMEOUT;
    while !(have_marker(Side::Old, old) && have_marker(Side::New, new)) {
        if Instant::now() >= deadline {
            return Err(ClientError::Timeout(MARKER_TIMEOUT));
        }
        sleep(PAUSE).await;
    }
    Ok(())
}

/// Waits until a server is a replica that receives the writes of its primary.
async fn wait_for_replication(worker: &Worker, addr: &BackendAddr) -> Result<(), ClientError> {
    loop {
        // The change of its role closes the connections of a server.
        match open(worker, addr).await?.info("replication").await {
            Ok(info) if info_field(&info, "master_link_status") == Some("up") => return Ok(()),
            Ok(_) | Err(ClientError::Closed | ClientError::Io(_)) => sleep(PAUSE).await,
            Err(error) => return Err(error),
        }
    }
}
