//! Opens a dedicated connection to the server of the keys of a request, after they have moved there.

use bytes::Bytes;
use command::Access;
use routing::SlotId;

use crate::message::client_error::RequestFailure;
use crate::servers::{DedicatedConn, Reservation, Servers};

/// How often the keys of a migrating slot are moved again because the slot has changed meanwhile.
const ATTEMPTS_MAX: usize = 5;

/// See the module.
pub(super) async fn open(
    servers: &Servers,
    keys: &[Box<[u8]>],
    slots: &[SlotId],
) -> Result<DedicatedConn, RequestFailure> {
    let reservation = reserve(servers, keys, slots).await?;
    servers.connect(reservation).await
}

/// Reserves the server of these keys. If their slot migrates, they are moved to the target first.
pub(super) async fn reserve(
    servers: &Servers,
    keys: &[Box<[u8]>],
    slots: &[SlotId],
) -> Result<Reservation, RequestFailure> {
    let mut target = None;
    for _ in 0..ATTEMPTS_MAX {
        let reservation = servers.reserve(slots).await?;
        if !reservation.is_migrating() || target.as_ref() == Some(reservation.server()) {
            return Ok(reservation);
        }
        target = Some(reservation.server().clone());
        // ORDER: without the reservation, because the request waits if the slot changes.
        drop(reservation);
        move_keys(servers, keys, slots).await?;
    }
    Err(RequestFailure::HeldTooLong)
}

/// Moves the keys of a migrating slot to its target: every request on a shared connection does so.
pub(super) async fn move_keys(
    servers: &Servers,
    keys: &[Box<[u8]>],
    slots: &[SlotId],
) -> Result<(), RequestFailure> {
    if keys.is_empty() {
        return Ok(());
    }
    let slot = slots.first().copied().unwrap_or_default();
    let answer = servers.forward(slot, Access::Write, with_keys(b"EXISTS", keys)).await;
    if answer.starts_with(b":") { Ok(()) } else { Err(RequestFailure::MoveFailed) }
}

/// Whether a connection may be used for further keys. A node that imports a slot executes every request after ASKING,
/// also if its key is still on the other node.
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
