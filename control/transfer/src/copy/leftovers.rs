//! Deletes the keys of slots on a server that does not serve them: on the source after a switch, and on the target after a
//! copy that has ended without one.
//!
//! A driver can be suspended and replaced. Its late writes or deletions would then change live keys. So a
//! connection that writes has its slots in its name, and first closes all other connections that name one of
//! these slots. Afterwards its driver checks that it is still responsible.

pub(crate) mod owner;

use std::time::Duration;

use admin_api::SlotSet;
use net::client::info_field;
use routing::BackendAddr;
use slog::info;
use tokio::time::timeout;

use super::source::ServerVersion;
use crate::checks::prepare::check_roles;
use crate::error::{TransferError, failed};
use crate::fsync::await_fsync;
use crate::key_transfer::KeyTransfer;
use crate::server::scan::Scan;
use crate::server::{ServerConn, ServerError};

/// The beginning of the name of a connection that writes a copy or deletes leftovers.
const NAME_PREFIX: &str = "keyway-copy:";

/// How long a deletion waits for a replica.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a server before Redis 5 is scanned at most. Its SCAN can miss keys.
const PASSES_MAX: usize = 8;

/// Closes the connections to a server that write or delete keys of these slots.
pub(crate) async fn fence(
    conn: &mut ServerConn,
    transfer: &KeyTransfer,
    slots: &SlotSet,
) -> Result<(), ServerError> {
    conn.fence_if(|name| {
        let other = name.strip_prefix(NAME_PREFIX).and_then(|rest| rest.split_once(':'));
        let other = other.and_then(|(_, other)| {
            SlotSet::parse(other, transfer.context.placement.key_space()).ok()
        });
        other.is_some_and(|other| other.iter().any(|slot| slots.contains(slot)))
    })
    .await
}

/// Opens the only connection to a server that writes or deletes keys of the slots of a transfer. All other
/// such connections are closed.
pub(crate) async fn connect(
    transfer: &KeyTransfer,
    addr: &BackendAddr,
) -> Result<ServerConn, ServerError> {
    let mut conn = connect_beside(transfer, addr).await?;
    fence(&mut conn, transfer, &transfer.request.slots).await.map(|()| conn)
}

/// Opens a further connection for the same driver, without closing the others.
pub(crate) async fn connect_beside(
    transfer: &KeyTransfer,
    addr: &BackendAddr,
) -> Result<ServerConn, ServerError> {
    let name = format!("{NAME_PREFIX}{:08x}:{}", fastrand::u32(..), transfer.request.slots);
    transfer.context.connect(addr, Some(&name)).await
}

/// The deletion of the keys of slots on the *source* of a transfer. Its target must serve the slots (INVARIANT M-3).
pub struct Leftovers {
    transfer: KeyTransfer,
    conn: ServerConn,
    /// The connection to the server that serves the slots. It is never replaced, so it ends with that
    /// process.
    owner: ServerConn,
}

impl Leftovers {
    /// Connects, and ends all copies and deletions of the slots on the source. Deletes nothing.
    ///
    /// # Errors
    /// The servers are not two running primaries. Without the target, the leftovers may be the only copy of the keys.
    pub async fn connect(transfer: KeyTransfer) -> Result<Self, TransferError> {
        let mut conn = connect(&transfer, &transfer.request.source).await?;
        let mut owner = transfer.connect(&transfer.request.target).await?;
        check_roles(&mut conn, &mut owner).await?;
        Ok(Self { transfer, conn, owner })
    }

    /// Deletes the keys of some of the slots. Returns when a replica of the source that may take over has deleted them, too.
    ///
    /// # Errors
    /// A server does not answer or refuses a request, or another driver has ended the deletion.
    pub async fn delete(mut self, slots: &SlotSet) -> Result<(), TransferError> {
        // Keys that were copied again just before the switch may not be on the owner's disk yet.
        await_fsync(&mut self.owner).await?;
        self.discard(slots).await
    }

    /// Like [`Self::delete`], for a copy whose slots have not switched. Their owner has received no
    /// keys, so nothing waits for its disk.
    ///
    /// # Errors
    /// Those of [`Self::delete`].
    pub async fn discard(mut self, slots: &SlotSet) -> Result<(), TransferError> {
        debug_assert!(
            slots.iter().all(|slot| self.transfer.request.slots.contains(slot)),
            "`connect` has only ended the writers of the transfer's slots"
        );
        // Before Redis 5, SCAN can miss keys if the table shrinks, which the deletions cause. Such
        // a server is scanned again until a scan finds nothing.
        let is_exact = ServerVersion::of(&mut self.conn).await?.redis >= (5, 0);
        let mut deleted = 0;
        for _ in 0..PASSES_MAX {
            let found = self.delete_found(slots).await?;
            deleted += found;
            if is_exact || found == 0 {
                break;
            }
        }
        let request = &self.transfer.request;
        info!(self.transfer.context.log,
            "the keys of slots are deleted on a server that does not serve them";
            "server" => %request.source, "slots" => %slots, "keys" => deleted);
        match timeout(REPLICA_TIMEOUT, self.transfer.confirm_deletions()).await {
            Ok(Ok(true)) => Ok(()),
            Ok(Err(error)) => Err(error),
            _ => Err(failed(format!("no replica of {} has deleted the keys yet", request.source))),
        }
    }

    /// Scans all databases once. Returns the number of deleted keys.
    async fn delete_found(&mut self, slots: &SlotSet) -> Result<usize, TransferError> {
        let mut deleted = 0;
        for database in self.conn.databases().await? {
            self.conn.select(database).await?;
            let mut scan = Scan::new(&self.transfer.context.placement);
            while !scan.is_over() {
                let keys = scan.next_of(&mut self.conn, slots).await?;
                // INVARIANT M-7: leftovers are only deleted while the server of their slots is a running
                // primary, because they may otherwise be the last copy.
                if info_field(&self.owner.info("replication").await?, "role") != Some("master") {
                    return Err(failed(format!("{} has become a replica", self.owner.addr())));
                }
                self.conn.delete(&keys).await?;
                deleted += keys.len();
            }
        }
        Ok(deleted)
    }
}
