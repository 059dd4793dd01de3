//! The error of all operations, and keys in its texts.

use thiserror::Error;

use crate::server::ServerError;

/// Why a transfer failed. The text names the server and says what to do.
#[derive(Clone, Debug, Error)]
pub enum TransferError {
    /// The servers do not meet a condition. Repeating the operation does not help.
    #[error("{text}")]
    Unfit {
        /// Which condition, and what to do.
        text: String,
    },
    /// A request to a server failed. The operation can be repeated.
    #[error("{text}")]
    Failed {
        /// Which request, why, and what to do.
        text: String,
    },
}

impl From<ServerError> for TransferError {
    fn from(error: ServerError) -> Self {
        match error {
            ServerError::Unfit(text) => Self::Unfit { text },
            error => Self::Failed { text: error.with_advice() },
        }
    }
}

/// A key as text. Bytes that are not text are written as `\xNN`.
pub(crate) fn key_text(key: &[u8]) -> String {
    match std::str::from_utf8(key) {
        Ok(text) if !text.chars().any(char::is_control) => text.to_owned(),
        _ => key.escape_ascii().to_string(),
    }
}

/// The error for a copy that may succeed when it starts again.
pub(crate) fn failed(text: String) -> TransferError {
    TransferError::Failed { text }
}

/// The error for a copy that would probably fail in the same way again.
pub(crate) fn unfit(text: String) -> TransferError {
    TransferError::Unfit { text }
}
