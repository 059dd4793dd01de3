//! The coordinators without an external server: memory and directories.

use std::fs::File;
use std::sync::Mutex;

use coordinator::Coordinator;
use coordinator::Directory;
use coordinator::Filesystem;
use coordinator::MemoryStore;
use coordinator::Timeouts;
use tempfile::TempDir;

use super::World;

/// A folder for the data of a coordinator, in memory if the system has such a file system, because
/// it is faster.
pub(super) fn folder() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

#[derive(Default)]
pub(super) struct MemoryWorld(MemoryStore);

impl World for MemoryWorld {
    async fn connect(&self, timeouts: Timeouts) -> Box<dyn Coordinator> {
        Box::new(self.0.connect(timeouts))
    }

    fn freeze(&self) {
        self.0.freeze();
    }

    fn thaw(&self) {
        self.0.thaw();
    }
}

/// A directory is frozen while another process holds its lock.
pub(super) struct DirectoryWorld {
    root: TempDir,
    lock: Mutex<Option<File>>,
}

impl DirectoryWorld {
    pub(super) fn new() -> Self {
        Self { root: folder(), lock: Mutex::new(None) }
    }
}

impl World for DirectoryWorld {
    async fn connect(&self, timeouts: Timeouts) -> Box<dyn Coordinator> {
        Box::new(Directory::open(self.root.path(), timeouts).await.unwrap())
    }

    fn freeze(&self) {
        let lock = File::options().write(true).open(self.root.path().join("keyway.lock")).unwrap();
        lock.lock().unwrap();
        *self.lock.lock().unwrap() = Some(lock);
    }

    fn thaw(&self) {
        self.lock.lock().unwrap().take();
    }
}

/// The directory of Codis. All sessions belong to one process. It is frozen while another program holds the
/// lock of Codis.
pub(super) struct FilesystemWorld {
    root: TempDir,
    first: Filesystem,
    lock: Mutex<Option<File>>,
}

impl FilesystemWorld {
    pub(super) async fn new() -> Self {
        let root = folder();
        let first = Filesystem::open(root.path(), super::CALM).await.unwrap();
        Self { root, first, lock: Mutex::new(None) }
    }
}

impl World for FilesystemWorld {
    async fn connect(&self, timeouts: Timeouts) -> Box<dyn Coordinator> {
        Box::new(self.first.open_session(timeouts))
    }

    fn freeze(&self) {
        let path = self.root.path().join("data.lck");
        let lock = File::options().write(true).open(&path).unwrap();
        lock.lock().unwrap();
        std::fs::write(path, "{\"pid\": 1}").unwrap();
        *self.lock.lock().unwrap() = Some(lock);
    }

    fn thaw(&self) {
        self.lock.lock().unwrap().take().unwrap().set_len(0).unwrap();
    }
}
