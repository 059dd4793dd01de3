//! The `state_dir`: the saved slots of the proxy, and the journal of its mover.
//!
//! | file               | content                                                                    |
//! |--------------------|----------------------------------------------------------------------------|
//! | `slots.json`       | the current slots                                                          |
//! | `first-slots.json` | the slots of the first start, which [`crate::start`] compares with the command line |
//! | `moves.json`       | the journal                                                                |
//! | `key-usage.json`   | the records for the advice about placement rules                           |
//! | `dashboard.json`   | the dashboard that the proxy has joined, and the generation of the slots   |
//! | `processes.txt`    | the last processes that have used the directory                            |
//! | `slots.json.before-dashboard` | the slots that the proxy had before                             |
//!
//! A slot file has a format version, the slots, the locks and the placement rules, so all are updated atomically. `--fillslots` also
//! reads it. A file with an older format is kept as `NAME.format-N` when it is replaced.

mod background;
pub(crate) mod processes;
pub(crate) mod records;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use actors::topology::SaveSlots;
use admin_api::SlotForm;
use admin_api::generation::Joined;
use admin_api::slots::{self, SAVED_FORMAT};
use anyhow::{Context as _, Result};
use mover::JOURNAL_FILE;
use net::state_file::{self, StateDir, StateError};
use routing::locked_slots::Assignments;
use routing::placement::RuleSet;
use routing::slot_lock::LockState;
use routing::{KeySpace, SlotId, SlotLock, SlotTable};
use serde::{Deserialize, Serialize};
use web::{DiskProblem, SaveJoined};

use self::background::{BackgroundWriter, StateFile};
use crate::start::slots::KEY_SPACE;

/// The name of the file with the slots.
pub(crate) const SLOTS_FILE: &str = "slots.json";

/// The name of the file with the slots of the first start.
const FIRST_SLOTS_FILE: &str = "first-slots.json";

/// The format of a slot file without placement rules.
const PLAIN_FORMAT: u64 = 1;

/// The name of the file that marks the slots as those of a dashboard.
pub(crate) const JOINED_FILE: &str = "dashboard.json";

/// The format of [`JOINED_FILE`].
const JOINED_FORMAT: u64 = 1;

/// The name of the file with the last slots before the proxy joined a dashboard.
const OLD_SLOTS_FILE: &str = "slots.json.before-dashboard";

/// The maximum growth of the file while slots are locked: longer names of states, and longer addresses
/// after a failover.
const GROWTH_BYTES_MAX: usize = 64 << 10;

/// The locked directory of this proxy.
pub(crate) struct State {
    dir: StateDir,
    /// Whether a dashboard of Keyway assigns the slots. Then `writer` saves them.
    is_managed: Arc<AtomicBool>,
    writer: Arc<BackgroundWriter>,
}

/// The slots in a directory.
#[derive(Default)]
pub(crate) struct SavedSlots {
    /// The current slots.
    pub(crate) current: Option<SlotTable>,
    /// The slots of the first start. Unknown if the first start was with an older version or without slots.
    pub(crate) first: Option<SlotTable>,
}

impl SavedSlots {
    /// Reads the slots in a directory, which does not have to exist.
    pub(crate) fn read(dir: &Path) -> Result<Self> {
        Ok(Self {
            current: slots(&dir.join(SLOTS_FILE))?,
            first: slots(&dir.join(FIRST_SLOTS_FILE))?,
        })
    }
}

impl State {
    /// Opens and locks a directory.
    pub(crate) fn open(path: &Path) -> Result<Self, StateError> {
        StateDir::open(path).map(Self::new)
    }

    fn new(dir: StateDir) -> Self {
        // An error is ignored here, because the start reads the file again and reports it.
        let is_managed = read_joined(dir.path())
            .ok()
            .flatten()
            .is_some_and(|joined| !joined.dashboard.is_empty());
        Self { dir, is_managed: Arc::new(is_managed.into()), writer: Arc::default() }
    }

    /// The directory of the proxy that this process replaces, with its lock.
    pub(crate) fn with_lock(path: &Path, lock: std::fs::File) -> Self {
        Self::new(StateDir::with_lock(path, lock))
    }

    /// A second descriptor of the lock, for a new process.
    pub(crate) fn duplicate_lock(&self) -> std::io::Result<std::fs::File> {
        self.dir.duplicate_lock()
    }

    /// The directory.
    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    /// The file with the slots.
    fn slots_file(&self) -> PathBuf {
        self.dir.file(SLOTS_FILE)
    }

    /// The file with the slot migrations.
    pub(crate) fn journal_file(&self) -> PathBuf {
        self.dir.file(JOURNAL_FILE)
    }

    /// Saves the slots of the first start. `is_current`: they are also saved as the current slots.
    /// Otherwise the next start counts as the first one again.
    pub(crate) fn save_first(&self, table: &SlotTable, is_current: bool) -> Result<()> {
        let text = file_text(table)?;
        keep_older_format(&self.slots_file())?;
        keep_older_format(&self.dir.file(FIRST_SLOTS_FILE))?;
        // ORDER: the current slots are removed first, and written last. Without them, the first
        // ones have no effect, so after a crash in between, the next start is a first start again.
        state_file::remove(&self.slots_file())?;
        state_file::replace(&self.dir.file(FIRST_SLOTS_FILE), &text)?;
        if is_current {
            state_file::replace(&self.slots_file(), &text)?;
        }
        Ok(())
    }

    /// Returns the function that says why slots are not saved.
    pub(crate) fn disk_problem(&self) -> DiskProblem {
        let writer = Arc::clone(&self.writer);
        let dir = self.path().display().to_string();
        Arc::new(move || {
            let cause = writer.problem()?;
            Some(format!(
                "its slots are not saved on the disk of {dir} ({cause}). It serves clients, but \
                 could not restore a lost store"
            ))
        })
    }

    /// Returns the function that saves the registration.
    pub(crate) fn save_joined(&self) -> SaveJoined {
        let write = self.write_joined();
        let writer = Arc::clone(&self.writer);
        let is_managed = Arc::clone(&self.is_managed);
        Arc::new(move |joined| {
            if joined.dashboard.is_empty() {
                return write(joined);
            }
            is_managed.store(true, Ordering::Relaxed);
            let write = Arc::clone(&write);
            let joined = joined.clone();
            writer.save(StateFile::Generation, Box::new(move || write(&joined)))
        })
    }

    /// Returns the function that writes [`JOINED_FILE`]. Its first write renames the saved slots to
    /// [`OLD_SLOTS_FILE`].
    fn write_joined(&self) -> SaveJoined {
        let path = self.dir.file(JOINED_FILE);
        let slots = self.slots_file();
        let old_slots = self.dir.file(OLD_SLOTS_FILE);
        let saving = Mutex::new(());
        Arc::new(move |joined| {
            let _saving = saving.lock().unwrap_or_else(PoisonError::into_inner);
            let is_first = !path.try_exists()?;
            let file = JoinedFile { format: JOINED_FORMAT, joined: joined.clone() };
            let text = serde_json::to_vec_pretty(&file)?;
            // ORDER: the registration is written before the slots are renamed. If neither file existed, the
            // next start would be a first start.
            state_file::replace(&path, &text).map_err(std::io::Error::other)?;
            if is_first && slots.try_exists()? {
                std::fs::rename(&slots, &old_slots)
                    .inspect_err(|_| drop(state_file::remove(&path)))?;
            }
            Ok(())
        })
    }

    /// Returns the function that saves a table.
    pub(crate) fn save_slots(&self) -> SaveSlots {
        let write = self.write_slots();
        let writer = Arc::clone(&self.writer);
        let is_managed = Arc::clone(&self.is_managed);
        Arc::new(move |table| {
            // An open lock is never saved in the background, because other proxies rely on it being saved.
            if !is_managed.load(Ordering::Relaxed) || table.locks().iter().any(SlotLock::is_open) {
                return write(table);
            }
            let write = Arc::clone(&write);
            let table = table.clone();
            writer.save(StateFile::Slots, Box::new(move || write(&table)))
        })
    }

    fn write_slots(&self) -> SaveSlots {
        let path = self.slots_file();
        let saved_epoch = Mutex::new(0);
        Arc::new(move |table| {
            let mut saved_epoch = saved_epoch.lock().unwrap_or_else(PoisonError::into_inner);
            // A newer table is already saved.
            if table.epoch() <= *saved_epoch {
                return Ok(());
            }
            let text = file_text(table)?;
            let io = |error| match error {
                StateError::Io { error, .. } => error,
                error => std::io::Error::other(error),
            };
            // Only the first write of this process can replace a file of an older version.
            if *saved_epoch == 0 {
                keep_older_format(&path).map_err(io)?;
            }
            state_file::replace(&path, &text).map_err(io)?;
            *saved_epoch = table.epoch();
            // The end of the lock needs another write, which a full disk must not prevent. So its
            // space is reserved now. If that fails, the slots are not locked.
            if table.locks().iter().any(|lock| lock.state == LockState::Locked) {
                state_file::reserve(&path, text.len() + GROWTH_BYTES_MAX).map_err(io)?;
            }
            Ok(())
        })
    }
}

#[derive(Serialize, Deserialize)]
struct JoinedFile {
    format: u64,
    #[serde(flatten)]
    joined: Joined,
}

/// Reads which dashboard the proxy of a directory has joined, if any.
pub(crate) fn read_joined(dir: &Path) -> Result<Option<Joined>> {
    let path = dir.join(JOINED_FILE);
    if !path.exists() {
        return Ok(None);
    }
    let bytes = state_file::read(&path)?.unwrap_or_default();
    let JoinedFile { format, joined } = serde_json::from_slice(&bytes)
        .with_context(|| format!("`{}` is damaged: repair or delete it", path.display()))?;
    if format > JOINED_FORMAT {
        return Err(StateError::Newer { path, format, known: JOINED_FORMAT }.into());
    }
    Ok(Some(joined))
}

/// The content of a slot file.
fn file_text(table: &SlotTable) -> serde_json::Result<Vec<u8>> {
    #[derive(Serialize)]
    struct SlotFile {
        format: u64,
        #[serde(flatten)]
        state: SavedState,
    }
    let format = table.rules().stored_format();
    serde_json::to_vec_pretty(&SlotFile { format, state: SavedState::of(table) })
}

/// The format of a slot file. `None`: it is damaged.
fn format_of(bytes: &[u8]) -> Option<u64> {
    slots::saved_format(std::str::from_utf8(bytes).ok()?)
}

/// Keeps a copy of a slot file if it has an older format, so that an operator can return to the older version.
fn keep_older_format(path: &Path) -> Result<(), StateError> {
    match state_file::read(path)?.as_deref().and_then(format_of) {
        Some(format) if format < PLAIN_FORMAT => state_file::keep_copy(path, format),
        _ => Ok(()),
    }
}

/// Reads the slots in a file.
fn slots(path: &Path) -> Result<Option<SlotTable>> {
    let Some(bytes) = state_file::read(path)? else { return Ok(None) };
    if let Some(format) = format_of(&bytes).filter(|format| *format > SAVED_FORMAT) {
        return Err(StateError::Newer { path: path.to_owned(), format, known: SAVED_FORMAT }.into());
    }
    let help = "repair the file, or move it away to use the slots of the command line";
    let table = || -> Result<SlotTable> {
        let text = std::str::from_utf8(&bytes)?;
        let saved = if slots::is_saved_file(text) {
            admin_api::from_json(text).with_context(|| path.display().to_string())?
        } else {
            let slots = slots::parse_file(&path.display().to_string(), text, KEY_SPACE)?;
            SavedState { slots, locks: PlainLocks::List(Vec::new()), placement: None }
        };
        saved.table(KEY_SPACE, 1)
    };
    table().with_context(|| format!("the saved slots are damaged: {help}")).map(Some)
}

/// All slots that are not offline.
fn assigned(table: &SlotTable) -> Vec<SlotForm> {
    let slots = table.assignments().filter(|(_, assignment)| !assignment.is_offline());
    slots.map(|(slot, assignment)| SlotForm::new(slot, assignment)).collect()
}

/// The slots and locks in a file. A new process that replaces the proxy gets the same.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SavedState {
    slots: Vec<SlotForm>,
    locks: PlainLocks,
    #[serde(skip_serializing_if = "Option::is_none")]
    placement: Option<SavedPlacement>,
}

/// The field `locks` of a slot file. With placement rules it is a text, which versions that ignore the format
/// of a file show in their error.
#[derive(Debug, Serialize, Deserialize)]
#[serde(untagged)]
enum PlainLocks {
    List(Vec<SavedLock>),
    Notice(String),
}

const NOTICE: &str =
    "this file is not damaged, so keep it: it has placement rules, which need Keyway 0.2 or later";

#[derive(Debug, Serialize, Deserialize)]
struct SavedPlacement {
    #[serde(flatten)]
    rules: RuleSet,
    locks: Vec<SavedLock>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedLock {
    id: String,
    participants: Vec<String>,
    own_index: usize,
    #[serde(default)]
    sequence: u64,
    state: String,
    before: Vec<SlotForm>,
}

impl SavedState {
    pub(crate) fn of(table: &SlotTable) -> Self {
        let slots = assigned(table);
        let locks = table.locks().iter().map(SavedLock::of).collect();
        match table.rules().clone() {
            rules if rules.is_empty() => {
                Self { slots, locks: PlainLocks::List(locks), placement: None }
            }
            rules => Self {
                slots,
                locks: PlainLocks::Notice(NOTICE.to_owned()),
                placement: Some(SavedPlacement { rules, locks }),
            },
        }
    }

    pub(crate) fn table(&self, key_space: KeySpace, epoch: u64) -> Result<SlotTable> {
        let ((Some(SavedPlacement { locks, .. }), _) | (None, PlainLocks::List(locks))) =
            (&self.placement, &self.locks)
        else {
            anyhow::bail!("`locks` is not a list");
        };
        let locks = locks.iter().map(SavedLock::lock).collect::<Result<Vec<_>>>()?;
        let mut slots = slots::assignments(&self.slots, key_space)?;
        let open = locks.iter().filter(|lock| lock.is_open());
        let leased: Vec<SlotId> =
            open.flat_map(|lock| &lock.before).map(|(slot, _)| *slot).collect();
        for (slot, assignment) in &mut slots {
            assignment.has_lease = assignment.is_locked && leased.contains(slot);
        }
        let mut table = SlotTable::offline_in(key_space);
        table.fill(epoch, slots)?;
        table.set_locks(locks);
        table.set_rules(
            self.placement.as_ref().map(|placement| placement.rules.clone()).unwrap_or_default(),
        );
        Ok(table)
    }
}

impl SavedLock {
    fn of(lock: &SlotLock) -> Self {
        Self {
            id: lock.id.clone(),
            participants: lock.participants.clone(),
            own_index: lock.own_index,
            sequence: lock.sequence,
            state: lock.state.name().to_owned(),
            before: forms(&lock.before),
        }
    }

    fn lock(&self) -> Result<SlotLock> {
        let state = LockState::of_name(&self.state);
        Ok(SlotLock {
            id: self.id.clone(),
            participants: self.participants.clone(),
            own_index: self.own_index,
            sequence: self.sequence,
            state: state.with_context(|| format!("unknown lock state `{}`", self.state))?,
            before: slots::assignments(&self.before, KEY_SPACE)?,
        })
    }
}

fn forms(slots: &Assignments) -> Vec<SlotForm> {
    slots.iter().map(|(slot, assignment)| SlotForm::new(*slot, assignment)).collect()
}

#[cfg(test)]
mod tests {
    use routing::{BackendAddr, SlotAssignment, SlotSource};

    use super::*;

    fn current(dir: &tempfile::TempDir) -> Option<SlotTable> {
        SavedSlots::read(dir.path()).unwrap().current
    }

    #[test]
    fn saved_slots_are_restored() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path()).unwrap();
        assert!(current(&dir).is_none());
        let addr = |text: &str| -> BackendAddr { text.parse().unwrap() };
        let assignment = SlotAssignment {
            source: Some(SlotSource {
                addr: addr("h:2"),
                group: 2,
                keeps_target: true,
                has_user: false,
                allows_eviction: false,
            }),
            replica_groups: vec![vec![addr("h:3")], vec![addr("h:4"), addr("h:5")]],
            is_locked: true,
            forward_method: 1,
            ..SlotAssignment::primary_only(addr("h:1"), 1)
        };
        let mut table = SlotTable::offline();
        table.fill(1, [(SlotId::new(7).unwrap(), assignment)]).unwrap();
        let save = state.save_slots();
        save(&table).unwrap();
        assert_eq!(current(&dir).as_ref(), Some(&table));
        // With a lock.
        let before =
            vec![(SlotId::new(7).unwrap(), table.assignment(SlotId::new(7).unwrap()).clone())];
        let leased = SlotAssignment { has_lease: true, ..before[0].1.clone() };
        table.fill(2, [(before[0].0, leased)]).unwrap();
        let (id, participants) = ("a-1".to_owned(), vec!["p:1".to_owned(), "p:2".to_owned()]);
        let state_there = LockState::Locked;
        let (own_index, sequence) = (1, 7);
        let lock = SlotLock { id, participants, own_index, sequence, state: state_there, before };
        table.set_locks(vec![lock]);
        save(&table).unwrap();
        let saved = current(&dir).unwrap();
        assert_eq!(saved.locks(), table.locks());
        assert!(saved.assignments().eq(table.assignments()));
        // An older table does not replace a newer one.
        save(&SlotTable::offline()).unwrap();
        assert!(current(&dir) != Some(SlotTable::offline()));
    }

    #[test]
    fn the_slots_of_the_first_start_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let state = State::open(dir.path()).unwrap();
        let table = |addr: &str| SlotTable::spread(&[addr.parse().unwrap()]).unwrap();
        state.save_first(&table("h:1"), true).unwrap();
        let mut changed = table("h:1");
        changed.fill(2, table("h:2").assignments().map(|(slot, a)| (slot, a.clone()))).unwrap();
        state.save_slots()(&changed).unwrap();
        let saved = SavedSlots::read(dir.path()).unwrap();
        assert_eq!((saved.first, saved.current), (Some(table("h:1")), Some(table("h:2"))));
        state.save_first(&table("h:3"), false).unwrap();
        assert!(current(&dir).is_none());
    }

    #[test]
    fn the_error_for_damaged_slots_says_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(SLOTS_FILE), "[{").unwrap();
        let error = format!("{:#}", SavedSlots::read(dir.path()).err().unwrap());
        assert!(error.starts_with("the saved slots are damaged: repair the file"), "{error}");
        assert!(error.contains("slots.json:1:"), "{error}");
    }
}
