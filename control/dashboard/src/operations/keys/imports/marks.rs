//! Whose keys the groups have. A *mark* is a function library on a primary, which shows that an
//! import is running there. `transfer` sets and reads the marks (INVARIANT D-16).
//!
//! Bounds: after an import, one request for each new process of a primary.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use routing::durability::ClientAccess;
use tokio::time::sleep;
use transfer::{IMPORT_MARK, TransferError};

use super::Imports;
use crate::operations::keys::CheckedLayout;
use crate::product::Product;

/// How often the primaries of an open product are compared with those that are known to have no mark.
const PERIOD: Duration = Duration::from_millis(500);

/// What a leader knows about the keys that it would delete (INVARIANT D-16).
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum KeyOwner {
    /// The marks have not been read yet, and the store may be older than the keys.
    #[default]
    Unknown,
    /// The keys belong to the import.
    Import,
    /// A group has keys without a mark, so clients may have written them.
    Clients,
}

impl Imports {
    /// Fails unless the groups show that the import is still running.
    pub(super) async fn check_marks(
        &self,
        checked: &CheckedLayout<'_>,
    ) -> Result<(), TransferError> {
        let Some(addr) = checked.connect().await?.unmarked_keys().await? else {
            self.owner.set(KeyOwner::Import);
            return Ok(());
        };
        self.owner.set(KeyOwner::Clients);
        let otherwise = match self.control.read(Product::access) {
            ClientAccess::Loading => "Otherwise the product has only a part of the keys, and",
            _ => "Otherwise",
        };
        Err(TransferError::Unfit {
            text: format!(
                "{addr} has keys without the mark of a running import. If the store was \
                 restored, and this import has ended since, `import finish --force` keeps them. \
                 {otherwise} `import start --yes` deletes them and copies the sources again"
            ),
        })
    }

    /// Removes the marks that return with an old file, or with a replica that has missed their removal. Runs until it is aborted.
    pub(super) async fn remove_late_marks(self: Rc<Self>) {
        let control = &self.control;
        let mut unmarked = BTreeSet::new();
        loop {
            let has_ended = || {
                self.record.borrow().has_marks && control.read(|product| product.access().is_open())
            };
            while !has_ended() {
                control.changed.notified().await;
            }
            sleep(PERIOD).await;
            let primaries = control.read(|product| {
                Vec::from_iter(product.primaries().map(|(_, addr)| addr.to_owned()))
            });
            for (addr, state) in
                primaries.iter().filter_map(|addr| Some((addr, control.servers.last_state(addr)?)))
            {
                let process = (addr.clone(), state.run_id);
                if has_ended()
                    && !unmarked.contains(&process)
                    && control.servers.delete_library(addr, IMPORT_MARK).await
                {
                    unmarked.insert(process);
                }
            }
            unmarked.retain(|(addr, run_id)| {
                primaries.contains(addr)
                    && control.servers.last_state(addr).is_some_and(|state| state.run_id == *run_id)
            });
        }
    }
}
