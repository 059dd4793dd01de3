//! The queue of records between the feed and the targets.
//!
//! A source disconnects a slow reader, and keeps its fork as long as a snapshot is read. So the feed never waits for a
//! target. What does not fit into memory goes to files without a name, which disappear with the copy or its process.
//!
//! Bounds: [`MEMORY_BYTES_MAX`] in memory, and half of the space that the disk had free when the first file was written.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::task::spawn_blocking;

use super::values::Converted;
use crate::error::{TransferError, unfit};

const MEMORY_BYTES_MAX: u64 = 32 << 20;

/// Records are collected up to this size.
const CHUNK_BYTES: usize = 256 << 10;

/// Each file grows to the disk limit divided by this number. It is deleted when all its records are taken.
const FILES_MAX: u64 = 64;

/// Whole records.
enum Chunk {
    Memory(Vec<u8>),
    Disk {
        file: Arc<File>,
        at: u64,
        len: usize,
    },
    /// A place for records that follow later. The chunks after it have to wait.
    Reserved,
}

#[derive(Default)]
struct Queue {
    chunks: VecDeque<Chunk>,
    /// The number of chunks that were taken.
    taken: usize,
    /// The number of the chunk that is reserved for the consumer groups of a stream. A snapshot has
    /// them after the entries, but they are written before.
    open_stream: usize,
    memory_bytes: u64,
    disk_bytes: u64,
    disk_bytes_max: Option<u64>,
    /// The last file, and its length.
    file: Option<(Arc<File>, u64)>,
    /// Why no more records arrive.
    error: Option<TransferError>,
}

/// The queue of records between the feed and the targets, in memory and in files.
pub(crate) struct Spool {
    directory: PathBuf,
    memory_bytes_max: u64,
    queue: RefCell<Queue>,
    changed: Notify,
}

impl Spool {
    pub(crate) fn new(directory: PathBuf) -> Self {
        Self::one_of(1, directory)
    }

    /// Creates one of `count` spools that share the memory.
    pub(crate) fn one_of(count: usize, directory: PathBuf) -> Self {
        let memory_bytes_max = MEMORY_BYTES_MAX / count.max(1) as u64;
        Self { directory, memory_bytes_max, queue: RefCell::default(), changed: Notify::new() }
    }

    pub(crate) fn bytes(&self) -> u64 {
        let queue = self.queue.borrow();
        queue.memory_bytes + queue.disk_bytes
    }

    /// Adds records.
    pub(crate) async fn push(&self, converted: Converted) -> Result<(), TransferError> {
        let Converted { groups, mut records, open_stream } = converted;
        if let Some(groups) = groups {
            let mut queue = self.queue.borrow_mut();
            let number = queue.open_stream;
            queue.memory_bytes += groups.len() as u64;
            queue.fill(number, Chunk::Memory(groups));
        }
        if let Some(at) = open_stream {
            let entries = records.split_off(at);
            self.append(std::mem::replace(&mut records, entries)).await?;
            let mut queue = self.queue.borrow_mut();
            queue.open_stream = queue.reserve();
        }
        self.append(records).await?;
        self.changed.notify_one();
        Ok(())
    }

    async fn append(&self, records: Vec<u8>) -> Result<(), TransferError> {
        let spilled = self.queue.borrow_mut().append(records, self.memory_bytes_max);
        let Some((number, bytes)) = spilled else { return Ok(()) };
        let chunk = self.write(bytes).await.map_err(|error| self.failure(&error))?;
        self.queue.borrow_mut().fill(number, chunk);
        Ok(())
    }

    async fn write(&self, bytes: Vec<u8>) -> io::Result<Chunk> {
        let directory = self.directory.clone();
        let len = bytes.len();
        let (used, limit, last) = {
            let queue = self.queue.borrow();
            (queue.disk_bytes, queue.disk_bytes_max, queue.file.clone())
        };
        let written = spawn_blocking(move || {
            let limit = limit.map_or_else(|| free_bytes(&directory).map(|free| free / 2), Ok)?;
            if used + len as u64 > limit {
                return Err(io::Error::other(format!(
                    "it has reached its limit of {} MB",
                    limit >> 20
                )));
            }
            let (file, at) = match last.filter(|(_, end)| *end < limit / FILES_MAX) {
                Some(last) => last,
                None => (Arc::new(new_file(&directory)?), 0),
            };
            file.write_all_at(&bytes, at).map(|()| (limit, file, at))
        });
        let (limit, file, at) = written.await??;
        let mut queue = self.queue.borrow_mut();
        queue.disk_bytes += len as u64;
        queue.disk_bytes_max = Some(limit);
        queue.file = Some((Arc::clone(&file), at + len as u64));
        Ok(Chunk::Disk { file, at, len })
    }

    /// Ends the spool. Its records are useless without those that would follow.
    pub(crate) fn fail(&self, error: TransferError) {
        self.queue.replace(Queue { error: Some(error), ..Queue::default() });
        self.changed.notify_one();
    }

    /// Fails if the spool has ended.
    pub(crate) fn check(&self) -> Result<(), TransferError> {
        self.queue.borrow().error.clone().map_or(Ok(()), Err)
    }

    /// Returns when [`Self::take`] has a result.
    pub(crate) async fn wait(&self) {
        let is_empty = |queue: &Queue| matches!(queue.chunks.front(), None | Some(Chunk::Reserved));
        while is_empty(&self.queue.borrow()) && self.check().is_ok() {
            self.changed.notified().await;
        }
    }

    /// The next records. Call [`Self::wait`] first.
    pub(crate) async fn take(&self) -> Result<Bytes, TransferError> {
        self.check()?;
        let chunk = self.queue.borrow_mut().take();
        match chunk {
            Some(Chunk::Memory(bytes)) => Ok(bytes.into()),
            Some(Chunk::Disk { file, at, len }) => {
                let read = spawn_blocking(move || {
                    let mut bytes = vec![0; len];
                    file.read_exact_at(&mut bytes, at).map(|()| bytes.into())
                });
                read.await
                    .unwrap_or_else(|error| Err(error.into()))
                    .map_err(|error| self.failure(&error))
            }
            Some(Chunk::Reserved) | None => Ok(Bytes::new()),
        }
    }

    fn failure(&self, error: &io::Error) -> TransferError {
        unfit(format!(
            "the spool of the copy in {}: {error}. It needs a writable directory with free \
             space: provide that, move fewer slots at once, or do not pause or limit the copy",
            self.directory.display()
        ))
    }
}

impl Queue {
    /// Adds records. Returns a chunk that has to go to the disk, with its number.
    fn append(&mut self, mut records: Vec<u8>, bytes_max: u64) -> Option<(usize, Vec<u8>)> {
        if records.is_empty() {
            return None;
        }
        self.memory_bytes += records.len() as u64;
        if let Some(Chunk::Memory(last)) = self.chunks.back_mut()
            && last.len() < CHUNK_BYTES
        {
            last.reserve_exact(records.len().max(CHUNK_BYTES - last.len()));
            last.append(&mut records);
            // The merged chunk is taken out of the queue, and treated below like new records.
            std::mem::swap(last, &mut records);
            self.chunks.pop_back();
        }
        if records.len() >= CHUNK_BYTES && self.memory_bytes > bytes_max {
            self.memory_bytes -= records.len() as u64;
            return Some((self.reserve(), records));
        }
        if records.len() >= CHUNK_BYTES {
            records.shrink_to_fit();
        }
        self.chunks.push_back(Chunk::Memory(records));
        None
    }

    fn reserve(&mut self) -> usize {
        self.chunks.push_back(Chunk::Reserved);
        self.taken + self.chunks.len() - 1
    }

    fn fill(&mut self, number: usize, chunk: Chunk) {
        if let Some(place) = number.checked_sub(self.taken).and_then(|at| self.chunks.get_mut(at)) {
            *place = chunk;
        }
    }

    fn take(&mut self) -> Option<Chunk> {
        match self.chunks.front()? {
            Chunk::Memory(bytes) => self.memory_bytes -= bytes.len() as u64,
            Chunk::Disk { len, .. } => self.disk_bytes -= *len as u64,
            Chunk::Reserved => return None,
        }
        if self.disk_bytes == 0 {
            self.file = None;
        }
        self.taken += 1;
        self.chunks.pop_front()
    }
}

fn free_bytes(directory: &Path) -> io::Result<u64> {
    let disk = rustix::fs::statvfs(directory)?;
    Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
}

fn new_file(directory: &Path) -> io::Result<File> {
    let path = directory.join(format!("keyway-spool-{:016x}", fastrand::u64(..)));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    fs::remove_file(path).map(|()| file)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(byte: u8, len: usize) -> Converted {
        Converted { records: vec![byte; len], ..Converted::default() }
    }

    async fn take_all(spool: &Spool) -> Vec<u8> {
        let mut all = Vec::new();
        while let chunk = spool.take().await.unwrap()
            && !chunk.is_empty()
        {
            all.extend_from_slice(&chunk);
        }
        all
    }

    #[tokio::test]
    async fn records_keep_their_order_on_the_disk() {
        let directory = tempfile::tempdir().unwrap();
        let (spool, mut expected) = (Spool::new(directory.path().to_owned()), Vec::new());
        spool.queue.borrow_mut().disk_bytes_max = Some(64 << 20);
        for byte in 0..200 {
            let len = if byte % 3 == 0 { 600_000 } else { 1000 };
            expected.extend_from_slice(&vec![byte; len]);
            spool.push(records(byte, len)).await.unwrap();
            assert!(spool.queue.borrow().memory_bytes <= MEMORY_BYTES_MAX + CHUNK_BYTES as u64);
        }
        assert_eq!(spool.bytes(), expected.len() as u64);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0, "the files have no names");
        assert!(take_all(&spool).await == expected);
        assert!(spool.bytes() == 0 && spool.queue.borrow().file.is_none());
    }

    #[tokio::test]
    async fn the_entries_of_a_stream_wait_for_its_groups() {
        let spool = Spool::new(PathBuf::new());
        spool.push(Converted { open_stream: Some(1), ..records(1, 2) }).await.unwrap();
        spool.push(records(2, 1)).await.unwrap();
        assert_eq!(take_all(&spool).await, [1]);
        spool.push(Converted { groups: Some(vec![9]), ..records(3, 1) }).await.unwrap();
        assert_eq!(take_all(&spool).await, [9, 1, 2, 3]);
    }

    #[tokio::test]
    async fn the_limit_and_a_failed_disk_are_errors() {
        let directory = tempfile::tempdir().unwrap();
        let spool = Spool::new(directory.path().to_owned());
        spool.queue.borrow_mut().disk_bytes_max = Some(1 << 20);
        let error = spool.push(records(0, 33 << 20)).await.unwrap_err().to_string();
        assert!(error.contains("it has reached its limit of 1 MB"), "{error}");
        let spool = Spool::new(directory.path().join("missing"));
        let error = spool.push(records(0, 33 << 20)).await.unwrap_err().to_string();
        assert!(error.contains("missing: No such file"), "{error}");
    }
}
