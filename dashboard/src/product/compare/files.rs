//! Whether the append-only file of a restarted primary has all writes of its replicas.

use super::Comparing;
use crate::product::lineage::{BeforeRestart, Extent};
use crate::product::server_state::{Position, ServerState};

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
    /// Such a file has no replication id. The best replicas can still take over if the primary crashes again.
    pub(super) fn note_current_replicas(&mut self) {
        let offset = |state| self.lineage.extent(state).map(|extent| extent.offset);
        let best = self.answering().filter_map(|(_, state)| offset(state)).max();
        let current = self.answering().filter(|(addr, state)| {
            best.is_some()
                && offset(state) == best
                && state.link.is_some()
                && self.currency(addr).is_ok()
        });
        for (addr, state) in Vec::from_iter(current) {
            if let Some((known, id)) = self.lineage.servers.get_mut(addr).zip(state.history.clone())
            {
                known.before_restart = Some(BeforeRestart {
                    position: Position { id, offset: state.offset },
                    time: self.scene.now,
                });
            }
        }
    }

    /// The extent of such a replica, until another one has copied the primary.
    pub(super) fn extent_before_restart(&self, addr: &str, state: &ServerState) -> Option<Extent> {
        let position = &self.lineage.servers.get(addr)?.before_restart.as_ref()?.position;
        let has_id =
            state.history.as_ref() == Some(&position.id) || state.branch.as_ref() == Some(position);
        let is_best = self.answering().all(|(_, other)| self.lineage.extent(other).is_none());
        (has_id && state.offset == position.offset && !state.is_loading && is_best)
            .then_some(Extent { offset: 0, has_diverged: false, has_own_writes: false })
    }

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
