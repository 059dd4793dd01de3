//! Errors about addresses and slot assignments.

use thiserror::Error;

/// An invalid address or assignment.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RoutingError {
    /// The text is not `host:port`.
    #[error("`{text}` is not an address, expected host:port with a port from 1 to 65535")]
    Address {
        /// The input.
        text: String,
    },
    /// The slot number is invalid.
    #[error("slot `{number}` does not exist, slots are numbered 0 to {last}")]
    SlotNumber {
        /// The invalid number.
        number: i64,
        /// The number of the last slot.
        last: u16,
    },
    /// Slots cannot be distributed without any backend.
    #[error("no backend was given")]
    NoBackend,
    /// The slot update is outdated: the table already has a newer epoch.
    #[error("epoch `{given}` is older than the table's epoch `{current}`")]
    StaleEpoch {
        /// The epoch of the refused update.
        given: u64,
        /// The epoch of the table.
        current: u64,
    },
}
