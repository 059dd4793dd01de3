//! The version of the messages between the old and the new process. Pure.
//!
//! | format | messages                                                        |
//! |-------:|-----------------------------------------------------------------|
//! |      1 | those without a number                                          |
//! |      2 | also `Subscriber` and `Released`                                |
//! |      3 | the slots may have placement rules                              |
//! |      4 | the slots may have in-sync sets, and be closed for an import    |
//! |      5 | the placement rules may have joins                              |
//!
//! The first message, `Begin`, is always written in format 1. In it, the new process names the
//! newest format that it reads. The old process answers in the newest format that both have. So
//! both an upgrade and a rollback work, and a message in a newer format is refused before it is
//! parsed.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// The version of the messages of a hot restart. The default is that of messages without a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Format(u32);

/// A message has a format that this version cannot read.
#[derive(Debug)]
pub(super) struct NewerFormat(Format);

impl Format {
    /// The newest format that this version reads and writes.
    pub(super) const NEWEST: Self = Self(5);

    /// The newest format that both processes read, if `self` is the newest one of the other process.
    pub(super) fn common(self) -> Self {
        self.min(Self::NEWEST)
    }

    pub(super) fn has_subscribers(self) -> bool {
        self >= Self(2)
    }

    pub(super) fn has_rules(self) -> bool {
        self >= Self(3)
    }

    pub(super) fn has_durability(self) -> bool {
        self >= Self(4)
    }

    pub(super) fn has_joins(self) -> bool {
        self >= Self(5)
    }

    /// Checks the field `format` of a message, whatever its other fields are.
    pub(super) fn check(json: &[u8]) -> Result<(), NewerFormat> {
        #[derive(Deserialize)]
        struct Fields {
            format: Format,
        }
        // A message is an object with the name of its variant as the only key. One without `format`
        // does not parse here, and passes.
        let message: BTreeMap<String, Fields> = serde_json::from_slice(json).unwrap_or_default();
        let newer = message.into_values().find(|fields| fields.format > Self::NEWEST);
        newer.map_or(Ok(()), |fields| Err(NewerFormat(fields.format)))
    }
}

impl Default for Format {
    fn default() -> Self {
        Self(1)
    }
}

impl fmt::Display for NewerFormat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the hot restart has format {}, which is newer than format {} of version {}: restart \
             the proxy instead",
            self.0.0,
            Format::NEWEST.0,
            env!("CARGO_PKG_VERSION")
        )
    }
}

impl std::error::Error for NewerFormat {}

#[cfg(test)]
mod tests;
