//! The reasons why a request to a Redis server failed.

use std::fmt;

use net::ClientError;
use thiserror::Error;

use crate::clients::proxies::Unanswered;
use crate::error::DashboardError;
use crate::product::Refusal;

/// A server has not told its state. The text names the server.
#[derive(Clone, Debug, Error)]
pub(crate) struct StateError {
    pub(super) addr: String,
    pub(super) cause: Unanswered,
}

impl fmt::Display for StateError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addr = &self.addr;
        match &self.cause {
            Unanswered::Late => write!(formatter, "{addr} does not answer"),
            Unanswered::Error(error) if error.contains("NOAUTH") || error.contains("WRONGPASS") => {
                let setting = config::setting_names().server_password;
                write!(formatter, "{addr}: {error}; its password must be `{setting}`")
            }
            Unanswered::MayBeFull(error) | Unanswered::Error(error) => {
                write!(formatter, "{addr}: {error}")
            }
        }
    }
}

impl From<StateError> for DashboardError {
    fn from(error: StateError) -> Self {
        Self::Server(error.to_string())
    }
}

/// Why a server may be unable to follow the address that the product has for a primary.
#[derive(Debug, Error)]
pub(crate) enum PortError {
    /// The server had a wrong port, and does not tell whether it was corrected.
    #[error(transparent)]
    Unknown(#[from] StateError),
    /// The description of the wrong port, from the state of the server.
    #[error("{0}")]
    Mismatch(String),
}

impl From<PortError> for DashboardError {
    fn from(error: PortError) -> Self {
        Refusal::new(error.to_string()).into()
    }
}

/// Why a server has not confirmed its new role.
#[derive(Debug, Error)]
pub(crate) enum RoleError {
    /// The server is not in the expected state, and has kept its role.
    #[error("{addr} has changed in the meantime")]
    Changed { addr: String },
    /// A request has failed. The server may have the new role.
    #[error("{addr}: {error}")]
    Failed { addr: String, error: ClientError },
}

impl From<RoleError> for DashboardError {
    fn from(error: RoleError) -> Self {
        Self::Unfinished(error.to_string())
    }
}
