//! Saves the state of a dashboard's proxy in the background, so that a full or slow disk delays no failover.
//!
//! Such a proxy gets its slots again after a restart. The saved ones only serve to recover a lost store.
//!
//! Bounds: one thread while something is unsaved; only the newest content of each file waits.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// How long an update waits for a disk that has saved everything so far.
const PATIENCE: Duration = Duration::from_millis(500);

/// A write that takes longer is a problem.
const SLOW: Duration = Duration::from_secs(5);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The files, in the order of their writes: a generation must not be newer than the saved slots.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum StateFile {
    Slots,
    Generation,
}

type FileWrite = Box<dyn Fn() -> io::Result<()> + Send>;

/// Writes the state files in the background, so that a full or slow disk delays no failover.
#[derive(Default)]
pub(super) struct BackgroundWriter {
    unsaved: Mutex<Unsaved>,
    finished: Condvar,
}

#[derive(Default)]
struct Unsaved {
    writes: BTreeMap<StateFile, FileWrite>,
    /// The start of the thread, or its last success. `None`: there is no thread.
    since: Option<Instant>,
    error: Option<String>,
}

impl BackgroundWriter {
    /// Repeats a write until it succeeds, or the file has a newer one.
    pub(super) fn save(self: &Arc<Self>, file: StateFile, write: FileWrite) -> io::Result<()> {
        let mut unsaved = self.unsaved();
        unsaved.writes.insert(file, write);
        if unsaved.since.is_none() {
            let writer = Arc::clone(self);
            std::thread::Builder::new().name("state".to_owned()).spawn(move || writer.run())?;
            unsaved.since = Some(Instant::now());
            drop(
                self.finished
                    .wait_timeout_while(unsaved, PATIENCE, |unsaved| unsaved.since.is_some()),
            );
        }
        Ok(())
    }

    /// Why something is not saved.
    pub(super) fn problem(&self) -> Option<String> {
        let unsaved = self.unsaved();
        let time = unsaved.since?.elapsed();
        unsaved.error.clone().or_else(|| {
            (time > SLOW).then(|| format!("a write has taken {} seconds", time.as_secs()))
        })
    }

    fn run(&self) {
        let mut unsaved = self.unsaved();
        while let Some((file, write)) = unsaved.writes.pop_first() {
            // The lock is released during the write, so that a slow disk does not block `save`.
            drop(unsaved);
            let error = write().err().map(|error| error.to_string());
            unsaved = self.unsaved();
            unsaved.error = error;
            if unsaved.error.is_none() {
                unsaved.since = Some(Instant::now());
                continue;
            }
            // The failed write is repeated, unless a newer one for this file has arrived meanwhile.
            unsaved.writes.entry(file).or_insert(write);
            unsaved = self
                .finished
                .wait_timeout(unsaved, RETRY_DELAY)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
        unsaved.since = None;
        self.finished.notify_all();
    }

    fn unsaved(&self) -> MutexGuard<'_, Unsaved> {
        self.unsaved.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::sync_channel;

    use super::*;

    #[test]
    fn updates_continue_while_a_write_hangs_and_the_newest_slots_precede_their_generation() {
        let (writer, (disk, written)) = (Arc::<BackgroundWriter>::default(), sync_channel(0));
        let save = |file, content: &'static str| {
            let disk = disk.clone();
            let write = move || {
                ["begin", content]
                    .into_iter()
                    .try_for_each(|it| disk.send(it))
                    .map_err(io::Error::other)
            };
            writer.save(file, Box::new(write)).unwrap();
        };
        save(StateFile::Slots, "first");
        assert_eq!(written.recv(), Ok("begin"));
        save(StateFile::Slots, "second");
        save(StateFile::Generation, "generation");
        save(StateFile::Slots, "third");
        drop(disk);
        assert_eq!(Vec::from_iter(written.iter().step_by(2)), ["first", "third", "generation"]);
    }
}
