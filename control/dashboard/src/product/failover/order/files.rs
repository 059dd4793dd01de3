//! Whether the append-only file of a restarted primary has all writes of its replicas.
//!
//! The file grows with the replication stream, except for messages, and with the files of the replicas. The sizes of these are
//! stored, so they also count after a restart of all processes. With uneven files (`uneven_files.rs`), growth proves nothing.

use super::uneven_files::UnevenFiles;
use crate::product::failover::PrimaryState;
use crate::product::failover::lineage::{CoveredFile, Extent, FileSizes, KnownServer, Standing};
use crate::product::failover::observe::Comparing;
use crate::product::failover::recent::Recent;
use crate::product::server_state::ServerState;

/// What a replication stream can have more than an append-only file at its end: a PING, the REPLCONF GETACK of a shutdown, or both.
const STREAM_SURPLUS_BYTES: [u64; 4] = [0, 14, 37, 14 + 37];

/// Sizes are stored again when a file has grown by so much, and by an eighth. So a rewritten file is smaller than the stored size.
pub(super) const GROWTH_BYTES_MIN: u64 = 8 << 20;

/// What the append-only file of a new process contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileContent {
    /// Less than a replica, or there is no such file.
    Short,
    /// All writes that replicas have received.
    Whole,
    /// Enough bytes, but some of them may be writes since the restart.
    Unclear,
}

/// The sizes to store for a connected replica.
pub(crate) fn file_sizes(
    stored: Option<FileSizes>,
    replica: &ServerState,
    primary: &ServerState,
) -> Option<FileSizes> {
    let now = FileSizes {
        primary: primary.aof_bytes?,
        replica: replica.aof_bytes?,
        bases: (primary.aof_base, replica.aof_base),
    };
    let growth = stored.and_then(|old| old.growth(primary, replica));
    if replica.offset != primary.offset {
        return growth.and(stored);
    }
    let is_valid = growth
        .is_some_and(|(own, other)| own == other && own < GROWTH_BYTES_MIN.max(now.replica / 8));
    if is_valid { stored } else { Some(now) }
}

impl Comparing<'_> {
    /// What to store about the uneven files of a connected replica. Only durable writes need current marks.
    pub(crate) fn uneven_files(
        &self,
        known: &KnownServer,
        replica: &ServerState,
        primary: &ServerState,
    ) -> Option<UnevenFiles> {
        match known.uneven_files {
            None => UnevenFiles::find(known.file_sizes?, primary, replica, self.scene.now),
            Some(files) if self.scene.members.is_none() => Some(files),
            Some(files) => Some(files.follow(primary, replica, self.scene.now)),
        }
    }

    /// The files of a replica that a new process of the primary contains.
    pub(crate) fn covered_file(&self, addr: &str, primary: &ServerState) -> Option<CoveredFile> {
        let known =
            self.lineage().servers.get(addr).filter(|known| known.standing == Standing::Copy)?;
        let is_next = primary.run_id != self.lineage().run_id
            && self.lineage().impostor.is_none()
            && !self.has_run_between(primary);
        let sizes = known.file_sizes.filter(|_| is_next && primary.aof_bytes.is_some())?;
        let loaded = self.scene.recents.loaded_bytes(self.addr).filter(|bytes| *bytes > 0)?;
        let growth = primary.comparable_bytes(loaded, sizes.bases.0).checked_sub(sizes.primary)?;
        let growth = if known.uneven_files.is_some() { 0 } else { growth };
        let rough_keys = self.scene.recents.keys_before_deletions(self.addr);
        (rough_keys.is_none() || !self.has_complete_replica()).then(|| CoveredFile {
            base: sizes.bases.1,
            bytes: sizes.replica..=sizes.replica.saturating_add(growth),
            keys: rough_keys.unwrap_or(primary.keys.saturating_add(primary.expired_keys)),
            is_rough: rough_keys.is_some(),
            was_watched: self.recent().is_some(),
        })
    }

    /// Whether a replica with all known writes would take over. That is safer than a file of unknown size.
    fn has_complete_replica(&self) -> bool {
        self.scene.is_guarded
            && self.recent().is_some()
            && self.choose(&PrimaryState::Lost).is_ok_and(|best| self.has_last_writes(&best.addr))
    }

    /// Whether a new process of the primary seems to contain the file that a replica has now. That does not replace the file.
    pub(crate) fn is_in_file(
        &self,
        addr: &str,
        replica: &ServerState,
        primary: &ServerState,
    ) -> bool {
        self.is_earlier_member(addr, primary)
            || self.covered_file(addr, primary).is_some_and(|file| file.is_of(replica))
    }

    /// Whether the primary had a process that no leader has accepted. Its writes may hide what its file lacked.
    pub(crate) fn has_run_between(&self, state: &ServerState) -> bool {
        let accepted = self.recent().and_then(Recent::last_seen);
        self.scene
            .recents
            .all(self.addr)
            .any(|run| run.run_id != state.run_id && run.last_seen() > accepted)
    }

    /// The extent of a replica that was up to date when its primary restarted, until another one has copied the primary.
    pub(crate) fn extent_before_restart(&self, addr: &str, state: &ServerState) -> Option<Extent> {
        let position = &self.lineage().servers.get(addr)?.before_restart.as_ref()?.position;
        let has_id =
            state.history.as_ref() == Some(&position.id) || state.branch.as_ref() == Some(position);
        let is_best = self.answering().all(|(_, other)| self.lineage().extent(other).is_none());
        (has_id && state.offset == position.offset && !state.is_loading && is_best)
            .then_some(Extent { offset: 0, has_diverged: false, has_own_writes: false })
    }

    /// An append-only file has no replication id, but it grows with the replication stream.
    pub(crate) fn judge_file(&self, state: &ServerState) -> FileContent {
        let Some(bytes) = state.aof_bytes.filter(|_| state.run_id != self.lineage().run_id) else {
            return FileContent::Short;
        };
        let loaded = self.scene.recents.loaded_bytes(self.addr);
        let open = || self.answering().filter(|(addr, other)| !self.is_in_file(addr, other, state));
        let holders = || {
            open().filter_map(|(addr, other)| Some((addr, self.extent(addr)?.offset, other.keys)))
        };
        let Some(last) = self.recent() else {
            // The number of keys does not show whether their values are old.
            let keys = state.keys.saturating_add(state.expired_keys);
            let is_plausible = keys > 0
                && loaded != Some(0)
                && holders().all(|(.., keys)| keys == 0)
                && open().all(|(_, other)| other.keys <= keys);
            return if is_plausible { FileContent::Unclear } else { FileContent::Short };
        };
        let Some(before) = last
            .aof_bytes
            .filter(|_| state.keys.saturating_add(state.expired_keys) >= last.keys / 2)
        else {
            return FileContent::Short;
        };
        let written = holders()
            .filter(|(addr, ..)| !self.scene.recents.is_unchanged_since(addr, last.offset()));
        let sent = written.map(|(_, offset, _)| offset.saturating_sub(last.offset())).max();
        let expected = before.saturating_add(sent.unwrap_or_default());
        let size = state.comparable_bytes(loaded.unwrap_or(bytes), last.aof_base);
        let whole =
            if self.has_run_between(state) { FileContent::Unclear } else { FileContent::Whole };
        let is_rough = self.scene.recents.keys_before_deletions(self.addr).is_some();
        match expected.checked_sub(size) {
            Some(lack) if size >= before && STREAM_SURPLUS_BYTES.contains(&lack) => whole,
            Some(_) => FileContent::Short,
            None if is_rough && self.has_complete_replica() => FileContent::Short,
            None if is_rough && holders().next().is_some() => FileContent::Unclear,
            None if loaded.is_some() || self.scene.is_guarded => whole,
            None => FileContent::Unclear,
        }
    }
}
