//! Whether the append-only file of a restarted primary has all writes of its replicas.

use super::Comparing;
use crate::product::server_state::ServerState;

/// What a replication stream can have more than an append-only file at its end: a PING, the REPLCONF GETACK of a shutdown, or both.
const STREAM_SURPLUS_BYTES: [u64; 4] = [0, 14, 37, 14 + 37];

/// What the append-only file of a new process contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileContent {
    /// Less than a replica, or there is no such file.
    Short,
    /// All writes that replicas have received.
    Whole,
    /// Enough bytes, but some of them may be writes since the restart.
    Unclear,
}

impl Comparing<'_> {
    /// An append-only file has no replication id, but it grows with the replication stream.
    pub(super) fn judge_file(&self, state: &ServerState) -> FileContent {
        let Some(bytes) = state.aof_bytes.filter(|_| state.run_id != self.lineage.run_id) else {
            return FileContent::Short;
        };
        let loaded = self.scene.recents.loaded_bytes(self.addr);
        let holders = || {
            self.answering()
                .filter_map(|(addr, other)| Some((self.extent(addr)?.offset, other.keys)))
        };
        let Some(last) = self.recent() else {
            // The number of keys does not show whether their values are old.
            let keys = state.keys.saturating_add(state.expired_keys);
            let is_plausible = keys > 0
                && loaded != Some(0)
                && holders().all(|(_, keys)| keys == 0)
                && self.answering().all(|(_, other)| other.keys <= keys);
            return if is_plausible { FileContent::Unclear } else { FileContent::Short };
        };
        let Some(before) = last.aof_bytes.filter(|_| state.keys >= last.keys / 2) else {
            return FileContent::Short;
        };
        let sent = holders().map(|(offset, _)| offset.saturating_sub(last.offset())).max();
        let expected = before.saturating_add(sent.unwrap_or_default());
        let size = loaded.unwrap_or(bytes);
        // No leader has accepted such a process, and its writes may hide what its file lacked.
        let has_run_between = self
            .scene
            .recents
            .all(self.addr)
            .any(|run| run.run_id != state.run_id && run.last_seen() > last.last_seen());
        let whole = if has_run_between { FileContent::Unclear } else { FileContent::Whole };
        match expected.checked_sub(size) {
            Some(lack) if size >= before && STREAM_SURPLUS_BYTES.contains(&lack) => whole,
            Some(_) => FileContent::Short,
            None if loaded.is_some() || self.scene.is_guarded => whole,
            None => FileContent::Unclear,
        }
    }
}
