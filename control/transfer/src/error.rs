//! The error of all operations, and keys in its texts.

use std::fmt;

use serde::{Deserialize, Serialize};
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

/// A key in a sentence.
pub(crate) fn named(database: u32, name: &[u8]) -> String {
    format!("the key `{:.200}` of database {database}", key_text(name))
}

/// A number of keys, with texts for the first ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedKeys {
    /// The number of keys, including those without an example.
    pub count: u64,
    examples: Vec<String>,
}

impl NamedKeys {
    const EXAMPLES_MAX: usize = 50;

    pub(crate) fn add(&mut self, text: impl FnOnce() -> String) {
        self.count += 1;
        if self.examples.len() < Self::EXAMPLES_MAX {
            self.examples.push(text());
        }
    }
}

impl fmt::Display for NamedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({} in all)", self.examples.join("; "), self.count)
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
