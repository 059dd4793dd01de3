//! Where the process at an address has its data from: the file that it has loaded, or the snapshot of a primary.

use std::time::Duration;

use tokio::time::Instant;

use crate::product::failover::lineage::files::FileSize;
use crate::product::server_state::ServerState;

/// With `appendfsync everysec`, a write is on the disk after this time.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// A settled size lags by at most this many bytes, because a busy server rewrites its file every few seconds.
const UNSETTLED_BYTES_MAX: u64 = 16 << 20;

/// Follows the size of a file with a delay of one to two [`SETTLE_TIME`]s.
#[derive(Clone, Copy, Debug)]
pub(super) struct SettledSize {
    pub(super) size: FileSize,
    /// The next settled size, and the time at which the file had that size.
    next: (FileSize, Instant),
}

impl SettledSize {
    fn after(earlier: Option<Self>, current: FileSize, at: Instant) -> Self {
        let is_same_file =
            |own: &Self| current.base == own.size.base && current.bytes >= own.next.0.bytes;
        let Some(mut settled) = earlier.filter(is_same_file) else {
            return Self { size: current, next: (current, at) };
        };
        let (next, since) = settled.next;
        if at.saturating_duration_since(since) >= SETTLE_TIME {
            settled = Self { size: next, next: (current, at) };
        }
        let least = current.bytes.saturating_sub(UNSETTLED_BYTES_MAX);
        settled.size.bytes = settled.size.bytes.max(least);
        settled
    }
}

/// The size of an append-only file that no client has added to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Measurement {
    pub(crate) size: FileSize,
    /// The number of expired keys whose deletions are a part of `size`. The bytes of these deletions are
    /// unknown.
    pub(crate) deletions: u64,
    /// The number of keys before the expired ones were deleted.
    pub(crate) keys: u64,
}

impl Measurement {
    /// The current file of a process that has loaded it.
    pub(crate) fn of(state: &ServerState) -> Option<Self> {
        if state.is_loading {
            return None;
        }
        let mut size = FileSize::of(state)?;
        if !state.software.has_files_in_parts() {
            // A server before Redis 7.0 reports the whole file as its base.
            size.base = 0;
        }
        let deletions = if state.has_deleted { state.expired_keys.max(1) } else { 0 };
        Some(Self { size, deletions, keys: state.loaded_keys() })
    }
}

/// What is known of the process at an address.
#[derive(Clone, Debug, Default)]
pub(super) struct Source {
    run_id: String,
    /// The size of the files that the process reported while it was loading them.
    loading_bytes: Option<u64>,
    has_loaded: bool,
    /// The file when the process was first seen, if that was before its first write.
    pub(super) loaded: Option<Measurement>,
    /// The process has been connected to a primary, so it may have replaced the data of its file.
    pub(super) has_followed: bool,
    /// The process has changed its file, or may have changed it.
    has_written: bool,
    /// The run id of the last earlier process at this address that may have changed the file.
    pub(super) earlier_writer: Option<String>,
    /// The size of the file, or `None` if no file has the data of the process. After a full synchronization,
    /// the disk has the earlier file until a rewrite has ended, and INFO reports the size of the earlier
    /// file.
    pub(super) current_file: Option<SettledSize>,
    /// At its last answer, the process was a primary or a connected replica.
    was_attached: bool,
    history: Option<String>,
    /// The address from which this process has received the id with a snapshot.
    pub(super) primary: Option<String>,
    /// The number of commands that may have changed keys, and the first offset at which that number was seen.
    pub(super) writes: Option<(u64, u64)>,
}

impl Source {
    pub(super) fn note(&mut self, at: Instant, state: &ServerState) {
        if self.run_id != state.run_id {
            let earlier = std::mem::take(self);
            self.earlier_writer =
                if earlier.has_written { Some(earlier.run_id) } else { earlier.earlier_writer };
            self.run_id.clone_from(&state.run_id);
            self.history.clone_from(&state.history);
        }
        self.note_history(state);
        self.note_load(state);
        self.note_file(at, state);
    }

    fn note_history(&mut self, state: &ServerState) {
        if self.history != state.history {
            self.history.clone_from(&state.history);
            self.primary = match &state.link {
                Some(link) if state.branch.is_none() => Some(link.primary.clone()),
                _ => None,
            };
            self.writes = None;
        }
        if state.is_loading {
            self.writes = None;
        } else if self.writes.map(|(count, _)| count) != state.possible_writes {
            self.writes = state.possible_writes.map(|count| (count, state.offset));
        }
    }

    /// Notes whether the process has followed or written, and measures its file once, at the first
    /// answer after it has loaded that file.
    fn note_load(&mut self, state: &ServerState) {
        self.has_followed |= state.link.as_ref().is_some_and(|link| link.down_for.is_some());
        if state.is_loading {
            // A replica that loads again after its start loads the snapshot of a primary.
            self.has_followed |= self.has_loaded && state.link.is_some();
            self.loading_bytes = self.loading_bytes.or(state.loading_bytes);
            return;
        }

        let has_executed = state.possible_writes != Some(0);
        self.has_written |= has_executed || state.has_deleted || self.has_followed;
        if std::mem::replace(&mut self.has_loaded, true) {
            return;
        }
        let Some(current) = Measurement::of(state) else { return };
        if let Some(bytes) = self.loading_bytes {
            let size = FileSize { bytes, ..current.size };
            self.loaded = Some(Measurement { size, deletions: 0, ..current });
        } else if !has_executed {
            self.loaded = Some(current);
        }
    }

    /// Notes the size of the file, if the file is current. INFO does not say why a rewrite runs, so a rewrite
    /// that is found right after a connection may be the first one after a synchronization.
    fn note_file(&mut self, at: Instant, state: &ServerState) {
        let is_syncing = state.link.as_ref().is_some_and(|link| link.is_syncing);
        let may_be_first_rewrite =
            state.is_rewriting && !(self.current_file.is_some() && self.was_attached);
        self.current_file = match FileSize::of(state) {
            Some(size) if !(state.is_loading || is_syncing || may_be_first_rewrite) => {
                Some(SettledSize::after(self.current_file, size, at))
            }
            _ => None,
        };
        self.was_attached = state.link.is_none() || state.is_linked();
    }
}
