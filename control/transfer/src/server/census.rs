//! Counts the keys of each slot on a server, so that an operator sees what a step would delete or hide.
//!
//! Bounds: the time limit of the caller; one number per slot.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use routing::BackendAddr;
use tokio::time::timeout;

use crate::error::TransferError;
use crate::request::TransferContext;
use crate::server::ServerError;
use crate::server::scan::Scan;

/// A number of keys. Its text is `12 keys`, or `at least 12 keys`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyCount {
    /// The keys that were found.
    pub keys: u64,
    /// The search has ended in time.
    pub is_complete: bool,
}

impl fmt::Display for KeyCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = if self.is_complete { "" } else { "at least " };
        write!(f, "{bound}{} {}", self.keys, if self.keys == 1 { "key" } else { "keys" })
    }
}

/// The keys of each slot, in all databases of a server.
#[derive(Clone, Debug, Default)]
pub struct KeyCensus {
    by_slot: BTreeMap<u16, u64>,
    is_complete: bool,
}

impl KeyCensus {
    /// Searches a server, for at most `limit`.
    ///
    /// # Errors
    /// The server does not answer or refuses a request.
    pub async fn of(
        addr: &BackendAddr,
        context: &TransferContext,
        limit: Duration,
    ) -> Result<Self, TransferError> {
        let mut census = Self::default();
        match timeout(limit, census.search(addr, context)).await {
            Ok(searched) => searched?,
            Err(_) if census.by_slot.is_empty() => {
                return Err(TransferError::Failed { text: format!("{addr} does not answer") });
            }
            Err(_) => {}
        }
        Ok(census)
    }

    /// The keys of these slots.
    pub fn count(&self, slots: impl IntoIterator<Item = u16>) -> KeyCount {
        let keys = slots.into_iter().filter_map(|slot| self.by_slot.get(&slot)).sum();
        KeyCount { keys, is_complete: self.is_complete }
    }

    async fn search(
        &mut self,
        addr: &BackendAddr,
        context: &TransferContext,
    ) -> Result<(), ServerError> {
        let mut conn = context.connect(addr, None).await?;
        for database in conn.databases().await? {
            conn.select(database).await?;
            let mut scan = Scan::new(&context.placement);
            while !scan.is_over() {
                for key in scan.next_keys(&mut conn).await? {
                    *self
                        .by_slot
                        .entry(context.placement.of(database).slot_of(&key).number())
                        .or_default() += 1;
                }
            }
        }
        self.is_complete = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_incomplete_count_is_a_lower_bound() {
        let by_slot = BTreeMap::from([(1, 1), (2, 5), (3, 7)]);
        let census = KeyCensus { by_slot, is_complete: false };
        assert_eq!(census.count([0, 2, 3]).to_string(), "at least 12 keys");
        assert_eq!(KeyCensus { is_complete: true, ..census }.count([1]).to_string(), "1 key");
    }
}
