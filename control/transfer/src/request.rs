//! What a driver asks for, and how its operations end.

use admin_api::SlotSet;
use admin_api::moves::MoveOptions;
use net::client::info_field;
use routing::BackendAddr;
use routing::placement::Placement;
use slog::Logger;

use crate::copy::leftovers::owner::RunIds;
use crate::server::{CONNECT_TIMEOUT, CredentialsOf, ServerConn, ServerError};

/// Which keys move, and how.
#[derive(Clone, Debug)]
pub struct TransferRequest {
    /// The server that has the keys.
    pub source: BackendAddr,
    /// The server that receives the keys.
    pub target: BackendAddr,
    /// The slots of the keys.
    pub slots: SlotSet,
    /// Method, batch sizes and rate limits. `slots_at_once` and `concurrency` are up to the driver.
    pub options: MoveOptions,
    /// Where both servers have a key, the target's copy is the current one. This is
    /// [`Prepared::keeps_target`], and proxies must use the same value. For a rollback it is false.
    pub keeps_target: bool,
}

/// What a transfer needs from its driver.
#[derive(Clone)]
pub struct TransferContext {
    /// Maps keys to slots.
    pub placement: Placement,
    /// Returns the credentials of a server.
    pub credentials_of: CredentialsOf,
    /// The name of the connections that move keys, without spaces.
    ///
    /// [`KeyTransfer::move_keys`](crate::KeyTransfer::move_keys) first closes old connections with this name, so that the source no
    /// longer executes their commands. So a repeated transfer needs the same name as before, also after
    /// a crash or in another process, and transfers that run at the same time need different names.
    pub name: String,
    /// The processes that the driver has checked. A connection to one of these addresses fails if it reaches another process.
    pub run_ids: RunIds,
    /// The log.
    pub log: Logger,
}

impl TransferContext {
    /// Connects to a server (INVARIANT O-2). [`ServerConn::fence`] finds the connection by its name.
    pub(crate) async fn connect(
        &self,
        addr: &BackendAddr,
        name: Option<&str>,
    ) -> Result<ServerConn, ServerError> {
        let mut conn = ServerConn::connect(addr, &(self.credentials_of)(addr), name).await?;
        if let Some(checked) = self.run_ids.get(addr.as_str())
            && info_field(&conn.info("server").await?, "run_id").unwrap_or_default() != checked
        {
            return Err(ServerError::Replaced(addr.clone()));
        }
        Ok(conn)
    }

    /// Like [`Self::connect`], for a connection that no later attempt has to find and close.
    pub(crate) async fn connect_unfenced(
        &self,
        addr: &BackendAddr,
    ) -> Result<ServerConn, ServerError> {
        let mut conn = self.connect(addr, None).await?;
        // The connection reads keys, so without a name another move would take it for an application. A
        // refusal is ignored, because not every user may set a name.
        conn.ask(&[b"CLIENT", b"SETNAME", b"keyway-transfer"], CONNECT_TIMEOUT).await?;
        Ok(conn)
    }
}

/// The result of checking the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Prepared {
    /// How proxies must move the keys of requests meanwhile, as a number of the slot forms.
    pub forward_method: u8,
    /// The target has no keys of the slots: see [`TransferRequest::keeps_target`].
    pub keeps_target: bool,
}

/// How a transfer ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transferred {
    /// All keys were moved, except those larger than `max_key_bytes`.
    Finished,
    /// [`TransferObserver::must_stop`](crate::TransferObserver::must_stop) has returned true.
    Interrupted,
}

/// The keys that the source still has.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remaining {
    /// No key of the slots.
    Nothing,
    /// Keys to move: call [`KeyTransfer::move_keys`](crate::KeyTransfer::move_keys) again.
    Keys,
    /// Only keys that are larger than `max_key_bytes`, in these slots.
    OnlySkipped(SlotSet),
    /// [`TransferObserver::must_stop`](crate::TransferObserver::must_stop) has returned true.
    Interrupted,
}
