//! Opens a dedicated connection to the server of the keys of a request, after they have moved there.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use command::Access;
use routing::{BackendAddr, SlotId};
use tokio::time::{Instant, sleep};

use crate::backend_conn::ConnMode;
use crate::message::client_error::RequestFailure;
use crate::servers::{DedicatedConn, RequestKeys, Reservation, Servers};

/// How often the keys of a migrating slot are moved again because the slot has changed meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// The pause between two attempts to connect to a primary that has a successor.
const RECONNECT_PAUSE: Duration = Duration::from_millis(50);

type KeysBySlot = BTreeMap<SlotId, Vec<Box<[u8]>>>;

/// Reserves the slots of `keys`, and opens a dedicated connection to their server.
pub(super) async fn open(
    servers: &Servers,
    keys: &RequestKeys,
) -> Result<DedicatedConn, RequestFailure> {
    let reservation = reserve(servers, keys).await?;
    let server = reservation.server().clone();
    match servers.connect(reservation).await {
        Err(RequestFailure::BackendDown) => Box::pin(open_later(servers, keys, server)).await,
        opened => opened,
    }
}

/// Tries to connect again after a primary has accepted no connection: while its requests are held, or if it
/// has been replaced meanwhile.
async fn open_later(
    servers: &Servers,
    keys: &RequestKeys,
    unreachable: BackendAddr,
) -> Result<DedicatedConn, RequestFailure> {
    let deadline = Instant::now() + servers.remaining_hold(&unreachable).await;
    loop {
        let has_time = Instant::now() < deadline;
        if has_time {
            sleep(RECONNECT_PAUSE).await;
        }
        let reservation = reserve(servers, keys).await?;
        if !has_time && *reservation.server() == unreachable {
            return Err(RequestFailure::BackendDown);
        }
        match servers.connect(reservation).await {
            Err(RequestFailure::BackendDown) if has_time => {}
            opened => return opened,
        }
    }
}

/// Reserves the server of these keys. If their slot migrates, they are moved to the target first.
pub(super) async fn reserve(
    servers: &Servers,
    keys: &RequestKeys,
) -> Result<Reservation, RequestFailure> {
    reserve_each(servers, keys, false).await?.pop().ok_or(RequestFailure::SlotOffline)
}

/// Like [`reserve`], but with one reservation for each server if the request `may_split`.
pub(super) async fn reserve_each(
    servers: &Servers,
    keys: &RequestKeys,
    may_split: bool,
) -> Result<Vec<Reservation>, RequestFailure> {
    let mut moved = Vec::new();
    for _ in 0..ATTEMPTS_MAX {
        let reservations = servers.reserve_keys(keys, may_split).await?;
        let targets: Vec<_> = reservations.iter().flat_map(Reservation::targets).collect();
        // Done if no slot migrates, or if the keys were moved to these targets in the last attempt.
        if targets.iter().all(|target| moved.contains(target)) {
            return Ok(reservations);
        }
        moved = targets;
        // ORDER: the reservations are dropped first. The requests that move the keys wait while a
        // slot changes, and that change would wait for the reservations.
        drop(reservations);
        move_keys(servers, keys).await?;
    }
    Err(RequestFailure::HeldTooLong)
}

/// Moves the keys of migrating slots to their targets. It sends EXISTS for them, because every request on a
/// shared connection moves its keys.
pub(super) async fn move_keys(servers: &Servers, keys: &RequestKeys) -> Result<(), RequestFailure> {
    let own = servers.mode().database;
    let worker = servers.worker();
    let named =
        servers.slots_of(keys).into_iter().zip(&keys.names).map(|(slot, key)| (own, slot, &**key));
    let destinations = keys
        .destinations(worker.settings.config.backend_number_databases)
        .map(|(database, key)| (database, worker.slot_of(database, key), key));
    let mut by_database: BTreeMap<u16, KeysBySlot> = BTreeMap::new();
    for (database, slot, key) in named.chain(destinations) {
        by_database.entry(database).or_default().entry(slot).or_default().push(key.into());
    }
    for (database, by_slot) in by_database {
        let requests: Vec<_> =
            by_slot.iter().map(|(slot, keys)| (*slot, with_keys(b"EXISTS", keys))).collect();
        let requests = requests.iter().map(|(slot, request)| (*slot, &request[..]));
        let answers =
            servers.forward_each_in(ConnMode::own(database), Access::Write, requests).await;
        if !answers.iter().all(|answer| answer.starts_with(b":")) {
            return Err(RequestFailure::MoveFailed);
        }
    }
    Ok(())
}

/// Whether a connection may be used for further keys. A node that imports a slot executes every
/// request after ASKING, also if its key is still on the other node. So that other node is asked:
/// it answers ASK if it no longer has the keys.
pub(super) async fn serves(servers: &Servers, conn: &DedicatedConn, keys: &[Box<[u8]>]) -> bool {
    if !conn.is_importing() || keys.is_empty() {
        return true;
    }
    let answer = servers.ask(conn.reservation.server(), &with_keys(b"EXISTS", keys)).await;
    answer.starts_with(b"-ASK ")
}

/// An encoded request whose arguments are keys.
pub(super) fn with_keys(command: &[u8], keys: &[Box<[u8]>]) -> Bytes {
    let words: Vec<&[u8]> = std::iter::once(command).chain(keys.iter().map(|key| &**key)).collect();
    let mut request = Vec::new();
    resp::encode::request(&mut request, &words);
    Bytes::from(request)
}
