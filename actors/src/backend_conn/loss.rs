//! The reasons why a connection to a backend is lost.

use std::fmt;

use crate::message::client_error::RequestFailure;

/// Why a connection was lost.
#[derive(Debug)]
pub(super) enum Loss {
    /// The backend closed the connection.
    Closed,
    /// The socket failed.
    Io(std::io::Error),
    /// A reply or a write took longer than its deadline.
    Timeout,
    /// The backend sent something that is not a reply, or a reply without a request.
    Garbled(String),
    /// The address may lead to another server now. No requests are in flight.
    Outdated,
}

impl Loss {
    /// The failure of the requests that were sent.
    pub(super) fn to_failure(&self) -> RequestFailure {
        match self {
            Self::Closed | Self::Io(_) | Self::Outdated => RequestFailure::BackendLost,
            Self::Timeout => RequestFailure::BackendTimeout,
            Self::Garbled(_) => RequestFailure::BackendGarbled,
        }
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Closed => f.write_str("closed by the backend"),
            Self::Io(error) => error.fmt(f),
            Self::Timeout => f.write_str("a reply or a write timed out"),
            Self::Outdated => {
                f.write_str("replaced because the server may have another role or process")
            }
            Self::Garbled(what) => write!(f, "malformed reply: {what}"),
        }
    }
}
