//! Notes the sizes of the append-only files of a group, while its primary serves.

use super::Comparing;
use crate::product::failover::lineage::files::{FileRecord, FileSize, FileSizes};
use crate::product::failover::{Observation, ReplicaState};
use crate::product::server_state::ServerState;

impl Comparing<'_> {
    pub(super) fn note_files(
        &mut self,
        primary: &ServerState,
        replicas: &[(String, ReplicaState)],
    ) {
        let servers = &self.situation.group.servers;
        let is_in_group = |addr: &str| servers.iter().any(|server| server.addr == addr);
        self.lineage.files.retain(|addr, _| is_in_group(addr));
        self.lineage.first_rewrites.retain(|addr, _| is_in_group(addr));
        // ORDER: the records come last, because they show which files were replaced.
        if self.has_new_file(self.addr) {
            for known in self.lineage.servers.values_mut() {
                known.file_sizes = None;
                known.left_at = None;
            }
        }
        for (addr, verdict) in replicas {
            self.note_synchronization(addr);
            self.note_sizes(addr, verdict, primary);
            self.note_absence(addr, verdict, primary);
        }
        let connected = replicas.iter().filter(|(_, verdict)| verdict.is_connected());
        for addr in connected.map(|(addr, _)| addr.as_str()).chain([self.addr]) {
            self.note_first_rewrite(addr);
            self.record_file(addr);
        }
    }

    /// Marks a replica as soon as it receives a snapshot, because its primary may die before the replica is
    /// seen connected. While it loads the snapshot, it reports no file, so a replica that has none also
    /// gets the mark, and keeps it until it is connected or serves.
    fn note_synchronization(&mut self, addr: &str) {
        let Some(state) = self.state(addr) else { return };
        if state.link.as_ref().is_some_and(|link| link.is_syncing) {
            self.lineage.first_rewrites.insert(addr.to_owned(), state.run_id.clone());
        }
    }

    /// Notes whether a server has data that is in no file yet. Only a replica gets this mark: to a new
    /// dashboard, any rewrite of a primary looks like the first one.
    fn note_first_rewrite(&mut self, addr: &str) {
        let Some(state) = self.state(addr) else { return };
        if state.aof_bytes.is_none() || self.situation.recents.has_current_file(addr) {
            self.lineage.first_rewrites.remove(addr);
        } else if addr != self.addr {
            self.lineage.first_rewrites.insert(addr.to_owned(), state.run_id.clone());
        }
    }

    /// Whether a server has replaced its recorded file.
    ///
    /// After a full synchronization, the disk has the earlier file until the rewrite has ended. The stored
    /// sizes stay valid for that time.
    fn has_new_file(&self, addr: &str) -> bool {
        let record = self.state(addr).zip(self.lineage.files.get(addr));
        self.situation.recents.has_current_file(addr)
            && !record.is_some_and(|(state, record)| record.is_file_of(state))
    }

    fn record_file(&mut self, addr: &str) {
        let Some(state) = self.state(addr) else { return };
        let files = &mut self.lineage.files;
        if let Some(settled) = self.situation.recents.settled_file(addr) {
            let next = FileRecord::next(files.get(addr), state, settled);
            files.insert(addr.to_owned(), next);
        } else if let Some(record) = files.get_mut(addr) {
            record.is_outdated = true;
            record.is_rewriting = true;
        }
    }

    /// Notes which size of a replica's file has the same writes as which size of the primary's.
    fn note_sizes(&mut self, addr: &str, verdict: &ReplicaState, primary: &ServerState) {
        if !verdict.is_connected() {
            return;
        }
        let recents = self.situation.recents;
        let are_current = recents.has_current_file(addr) && recents.has_current_file(self.addr);
        let has_new_file = self.has_new_file(addr);
        let current = self.state(addr).and_then(|replica| FileSizes::of(primary, replica));
        let Some(known) = self.lineage.servers.get_mut(addr) else { return };
        if has_new_file {
            known.file_sizes = None;
        }
        let Some(current) = current else { return };
        if !are_current {
            return;
        }
        known.file_sizes = Some(match known.file_sizes {
            Some(stored) => {
                known.has_uneven_files |= stored.have_grown_unevenly(current);
                stored.or_later(current)
            }
            None => current,
        });
    }

    /// Notes the size of the primary's file from which on a server gets no writes, unless it replaces its own file.
    fn note_absence(&mut self, addr: &str, verdict: &ReplicaState, primary: &ServerState) {
        let is_absent = match (self.situation.observation)(addr) {
            Observation::Unasked => return,
            Observation::Silent(_) => {
                let is_connected =
                    |state: &ServerState| state.follows(self.addr) && state.is_linked();
                let connected = self.answering().filter(|(_, state)| is_connected(state));
                primary.replicas.len() <= connected.count()
            }
            // Without the history, the server cannot continue where it has stopped.
            Observation::Answer(_) => !verdict.is_connected() && self.coverage(addr).is_none(),
        };
        let has_current_file = self.situation.recents.has_current_file(self.addr);
        let Some(known) = self.lineage.servers.get_mut(addr) else { return };
        known.left_at = match FileSize::of(primary) {
            Some(size) if is_absent && has_current_file && known.standing.is_covered() => {
                Some(known.left_at.unwrap_or(size))
            }
            _ => None,
        };
    }
}
