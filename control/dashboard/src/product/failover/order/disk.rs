//! The proof from a file that has each write, and what is known of the file of a single server.
//!
//! Invariants: I-9 with `appendfsync always`, the disk of each member of the in-sync set has all acknowledged writes.

use crate::product::failover::lineage::files::FileSize;
use crate::product::failover::lineage::{Impostor, Standing, is_clearly_more};
use crate::product::failover::observe::Comparing;
use crate::product::failover::recent::Measurement;
use crate::product::server_state::ServerState;

impl Comparing<'_> {
    pub(super) fn covers_by_disk(&self, own: &str, other: &str) -> bool {
        self.has_acknowledged_writes_on_disk(own) && self.is_of_group(other)
    }

    /// Whether a restarted server has loaded all acknowledged writes (INVARIANT I-9).
    pub(crate) fn has_acknowledged_writes_on_disk(&self, addr: &str) -> bool {
        let lineage = self.lineage();
        let Some(record) = lineage.files.get(addr) else { return false };
        self.was_member(addr)
            && self.situation.members.as_ref().and_then(|all| all.get(addr)) == Some(&record.run_id)
            && record.has_each_write
            && self.is_intact(addr)
            && !self.may_be_filled_by_impostor(addr)
            && !lineage.is_incomplete(addr)
            && !self.is_much_smaller_than_members(addr)
            && lineage.restores_until.is_none()
    }

    /// Whether a file that lacks writes may have reached its recorded size by what an impostor has added.
    fn may_be_filled_by_impostor(&self, addr: &str) -> bool {
        let may_have_written =
            |impostor: &Impostor| !impostor.is_idle || impostor.has_earlier_writer;
        addr == self.addr
            && self.lineage().impostor.as_ref().is_some_and(may_have_written)
            && self.exact_file(addr).is_none()
    }

    /// Whether the address is in the in-sync set, and no other process of the primary was accepted since that was stored.
    pub(crate) fn was_member(&self, addr: &str) -> bool {
        let Some(members) = &self.situation.members else { return false };
        members.contains_key(addr)
            && members.get(self.addr) == Some(&self.lineage().run_id)
            && (addr == self.addr || self.lineage().server(addr).standing == Standing::Copy)
    }

    /// Whether another member has loaded clearly more keys than this server.
    ///
    /// INVARIANT W-2. A file can be intact by its size, and still be the wrong file.
    fn is_much_smaller_than_members(&self, addr: &str) -> bool {
        let keys = |addr: &str| self.state(addr).map_or(0, ServerState::loaded_keys);
        let mut members = self.situation.members.iter().flatten();
        members.any(|(other, _)| is_clearly_more(keys(other), keys(addr)))
    }

    /// Whether a restarted server has loaded its recorded file, with at least the recorded size. That size lags, so an intact
    /// file may still lack writes.
    pub(crate) fn is_intact(&self, addr: &str) -> bool {
        // The file on a new disk has no writes at all. In a new group, it can still reach the
        // recorded size. So an intact file must also have keys, or writes after its base.
        let has_writes = |file: Measurement| file.keys > 0 || file.size.bytes > file.size.base;
        self.has_restarted(addr)
            && !self.situation.recents.has_followed(addr)
            && !self.lineage().files.get(addr).is_some_and(|record| record.is_outdated)
            && self.has_recorded_file(addr)
            && self.first_file(addr).is_some_and(has_writes)
    }

    /// Whether the primary was promoted before its first rewrite had ended, and has restarted during that
    /// rewrite. It has then loaded its file from before its full synchronization, which may have any age.
    pub(crate) fn has_loaded_outdated_file(&self) -> bool {
        let lineage = self.lineage();
        self.has_restarted(self.addr) && lineage.is_in_first_rewrite(self.addr, &lineage.run_id)
    }

    /// Whether the file of a server was not replaced since it was recorded.
    pub(super) fn has_recorded_file(&self, addr: &str) -> bool {
        let Some((file, recorded)) = self.first_file(addr).zip(self.recorded_size(addr)) else {
            return false;
        };
        file.size.contains(recorded)
    }

    fn recorded_size(&self, addr: &str) -> Option<FileSize> {
        let lineage = self.lineage();
        if !lineage.files.is_empty() {
            return lineage.files.get(addr).map(|record| record.size);
        }
        // Version 0.4.0 has only stored pairs of sizes.
        if addr == self.addr {
            return lineage.servers.values().find_map(|known| Some(known.file_sizes?.of_primary()));
        }
        Some(lineage.servers.get(addr)?.file_sizes?.of_replica())
    }

    /// Whether an earlier process that no leader has accepted has changed the file. Its writes may hide what the file lacked.
    pub(crate) fn has_run_between(&self, addr: &str) -> bool {
        let Some(state) = self.state(addr) else { return false };
        let impostor = self.lineage().impostor.as_ref();
        let has_impostor_written = addr == self.addr
            && impostor.is_some_and(|impostor| impostor.may_have_written_before(&state.run_id));
        let writer = self.situation.recents.earlier_writer(addr);
        let has_other_writer = writer.is_some_and(|id| id != self.lineage().run_id_of(addr));
        self.has_restarted(addr) && (has_impostor_written || has_other_writer)
    }

    /// The earliest known size of the file of a server. It may include later writes.
    pub(super) fn first_file(&self, addr: &str) -> Option<Measurement> {
        let state = self.state(addr)?;
        // A measurement that may hide writes is still earlier than the current size.
        let earliest = if self.has_restarted(addr) {
            self.situation.recents.loaded_file(addr)
        } else {
            self.untouched_file(addr)
        };
        if let Some(file) = earliest {
            return Some(file);
        }
        // A file that is not current has other data than the memory of the server.
        if self.situation.recents.has_current_file(addr) { Measurement::of(state) } else { None }
    }

    /// The file of a server with the writes of the group, and at most the deletions of expired keys.
    pub(crate) fn untouched_file(&self, addr: &str) -> Option<Measurement> {
        let recents = self.situation.recents;
        let state = self.state(addr)?;
        if self.has_restarted(addr) {
            return recents.loaded_file(addr).filter(|file| !self.may_hide_writes(state, *file));
        }
        let is_running_copy = addr != self.addr
            && recents.has_current_file(addr)
            && state.link.is_some()
            && self.last_offset(addr).is_some();
        let current = Measurement { size: FileSize::of(state)?, deletions: 0, keys: state.keys };
        is_running_copy.then_some(current)
    }

    /// Whether this dashboard has measured more in the file of an impostor than the leader that has found it.
    /// `CONFIG RESETSTAT` may have hidden writes or deletions in between.
    fn may_hide_writes(&self, state: &ServerState, file: Measurement) -> bool {
        let Some(impostor) = &self.lineage().impostor else { return false };
        // A smaller size with fewer deletions need not be earlier: the file may have been rewritten.
        let is_confirmed = impostor.file_bytes.is_some_and(|bytes| file.size.bytes <= bytes)
            && file.deletions >= impostor.file_deletions;
        self.is_rejected(state) && !is_confirmed
    }

    /// The size of a file that was measured before anything was added to it.
    pub(super) fn exact_file(&self, addr: &str) -> Option<FileSize> {
        let file = self.untouched_file(addr)?;
        (file.deletions == 0 && !self.has_run_between(addr)).then_some(file.size)
    }

    /// The current file of a restarted server that has only deleted expired keys.
    pub(super) fn file_with_deletions(&self, addr: &str) -> Option<Measurement> {
        let state = self.state(addr)?;
        let is_untouched = self.has_restarted(addr) && self.untouched_file(addr).is_some();
        if is_untouched && state.has_deleted { Measurement::of(state) } else { None }
    }
}
