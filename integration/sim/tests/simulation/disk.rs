//! The disk of a proxy. It survives crashes, and can be full or slow.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard};

use actors::topology::SaveSlots;
use routing::SlotTable;
use routing::slot_lock::LockState;

/// See the module. Shared with closures that have to be `Send`.
#[derive(Default)]
pub(crate) struct Disk(Mutex<Content>);

#[derive(Default)]
struct Content {
    slots: Option<SlotTable>,
    files: BTreeMap<PathBuf, Vec<u8>>,
    /// Reserved space: the next version of a file can have this size even if the disk is full.
    reserved: BTreeMap<PathBuf, usize>,
    /// The same for the file with the slots.
    has_space_for_slots: bool,
    is_full: bool,
    is_slow: bool,
}

impl Disk {
    fn lock(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap()
    }

    /// Saves the slots of a proxy on its disk.
    pub(crate) fn save_slots(disk: &Arc<Self>) -> SaveSlots {
        let disk = Arc::clone(disk);
        Arc::new(move |table| {
            let mut content = disk.lock();
            if content.is_full && !content.has_space_for_slots {
                return Err(io::ErrorKind::StorageFull.into());
            }
            content.slots = Some(table.clone());
            content.has_space_for_slots = false;
            // Like the real proxy, it only locks slots if the end of the lock can also be saved.
            if table.locks().iter().any(|lock| lock.state == LockState::Locked) {
                if content.is_full {
                    return Err(io::ErrorKind::StorageFull.into());
                }
                content.has_space_for_slots = true;
            }
            Ok(())
        })
    }

    /// The slots that were saved last.
    pub(crate) fn slots(&self) -> Option<SlotTable> {
        self.lock().slots.clone()
    }

    pub(crate) fn read(&self, path: &Path) -> Option<Vec<u8>> {
        self.lock().files.get(path).cloned()
    }

    pub(crate) fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut content = self.lock();
        let reserved = content.reserved.get(path).copied().unwrap_or(0);
        if content.is_full && reserved < bytes.len() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        content.reserved.remove(path);
        content.files.insert(path.to_owned(), bytes.to_vec());
        Ok(())
    }

    /// Reserves space for the next version of a file.
    pub(crate) fn reserve(&self, path: &Path, bytes: usize) -> io::Result<()> {
        let mut content = self.lock();
        let reserved = content.reserved.entry(path.to_owned()).or_default();
        let is_enough = *reserved >= bytes;
        if content.is_full && !is_enough {
            return Err(io::ErrorKind::StorageFull.into());
        }
        content.reserved.insert(path.to_owned(), bytes);
        Ok(())
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.lock().is_slow
    }

    pub(crate) fn set_full(&self, is_full: bool) {
        self.lock().is_full = is_full;
    }

    pub(crate) fn set_slow(&self, is_slow: bool) {
        self.lock().is_slow = is_slow;
    }
}
