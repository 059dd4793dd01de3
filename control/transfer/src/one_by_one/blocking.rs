//! Keys whose `MIGRATE` blocks both servers for so long that they could be taken for dead.
//!
//! A request of a client can make a proxy move such a key at any time. So a driver that watches the servers searches for
//! these keys before the slots are locked. They then move first, which keeps the time of doubt short.
//!
//! Bounds: the [`KEYS_MAX`] largest keys.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use net::migrate::ServerMemory;

use crate::error::TransferError;
use crate::key_transfer::KeyTransfer;
use crate::server::scan::{Scan, sizes};

/// Smaller keys move in a fraction of a second, also on a busy machine.
const BYTES_MIN: u64 = 5 << 20;

const KEYS_MAX: usize = 1000;

/// The blocking keys that have not moved yet.
#[derive(Debug, Default)]
pub struct BlockingKeys {
    /// The sizes, by database and name.
    sizes: RefCell<BTreeMap<(u32, Vec<u8>), u64>>,
    is_searched: Cell<bool>,
}

impl BlockingKeys {
    /// The size of the largest blocking key, or 0 if there is none.
    #[must_use]
    pub fn largest(&self) -> u64 {
        self.sizes.borrow().values().copied().max().unwrap_or(0)
    }

    /// Whether [`KeyTransfer::find_blocking_keys`] has searched the whole source.
    #[must_use]
    pub fn is_searched(&self) -> bool {
        self.is_searched.get()
    }

    /// Forgets all keys, because the migration changes its direction.
    pub fn clear(&self) {
        self.sizes.borrow_mut().clear();
        self.is_searched.set(false);
    }

    pub(crate) fn note(&self, database: u32, key: &[u8], bytes: u64, was_moved: bool) {
        let mut sizes = self.sizes.borrow_mut();
        if was_moved {
            sizes.remove(&(database, key.to_vec()));
        } else if bytes >= BYTES_MIN {
            sizes.insert((database, key.to_vec()), bytes);
        }
        if sizes.len() > KEYS_MAX {
            let smallest = sizes.iter().min_by_key(|(_, size)| **size).map(|(key, _)| key.clone());
            if let Some(key) = smallest {
                sizes.remove(&key);
            }
        }
    }

    /// The keys that move before all others: database, name and size. Empty unless the driver has
    /// searched the whole source.
    pub(crate) fn first(&self) -> Vec<(u32, Vec<u8>, u64)> {
        let sizes = self.sizes.borrow();
        if !self.is_searched() {
            return Vec::new();
        }
        sizes.iter().map(|((database, key), size)| (*database, key.clone(), *size)).collect()
    }
}

impl KeyTransfer {
    /// Searches the source for blocking keys of the slots, and adds them to the notes.
    ///
    /// # Errors
    /// The source does not answer or refuses a request.
    pub async fn find_blocking_keys(&self) -> Result<(), TransferError> {
        let mut source = self.connect(&self.request.source).await?;
        let may_have_one = ServerMemory::parse(&source.info("memory").await?).used >= BYTES_MIN;
        let databases = if may_have_one { source.databases().await? } else { Vec::new() };
        for database in databases {
            source.select(database).await?;
            let mut scan = Scan::new(&self.context.placement);
            while !scan.is_over() {
                if self.must_stop() {
                    return Ok(());
                }
                let keys = scan.next_of(&mut source, &self.request.slots).await?;
                for (key, size) in keys.iter().zip(sizes(&mut source, &keys).await?) {
                    self.notes.blocking.note(database, key, size.unwrap_or(0), false);
                }
            }
        }
        self.notes.blocking.is_searched.set(true);
        Ok(())
    }
}
