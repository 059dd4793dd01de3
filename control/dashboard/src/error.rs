//! The reasons why a request to the dashboard failed.

use coordinator::CoordinatorError;
use thiserror::Error;
use transfer::TransferError;

use crate::product::Refusal;

/// The result of a step of the dashboard.
pub(crate) type Result<T, E = DashboardError> = std::result::Result<T, E>;

/// An error of the dashboard, by what the caller can do.
#[derive(Clone, Debug, Error)]
pub enum DashboardError {
    /// The request is impossible and has changed nothing.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The request could destroy or hide the only copy of keys, and has changed nothing. It needs a confirmation.
    #[error("{0}")]
    Unconfirmed(String),
    /// The change is stored completely or not at all. The dashboard reads the product again.
    #[error(
        "{0}; nothing was changed, or everything: look at the product before you repeat the request"
    )]
    Store(CoordinatorError),
    /// A proxy or a server did not confirm a change, which may have happened in whole or in part.
    #[error("{0}")]
    Unfinished(String),
    /// A proxy does not answer, or does not support the request.
    #[error("{0}")]
    Proxies(String),
    /// A server does not answer, or is not ready for the next step.
    #[error("{0}")]
    Server(String),
    /// No dashboard reaches the coordinator, with the reason.
    #[error(
        "no contact with the coordinator, so nothing was changed: {0}; proxies still serve \
         their clients"
    )]
    CoordinatorLost(String),
    /// No dashboard is the leader at the moment.
    #[error("this dashboard is not the leader at the moment: try again in some seconds")]
    NoLeader,
}

/// The text of an error, for the steps whose errors only reach a log or a problem.
impl From<DashboardError> for String {
    fn from(error: DashboardError) -> Self {
        error.to_string()
    }
}

impl From<Refusal> for String {
    fn from(refusal: Refusal) -> Self {
        refusal.to_string()
    }
}

impl From<TransferError> for DashboardError {
    fn from(error: TransferError) -> Self {
        Self::Server(error.to_string())
    }
}
