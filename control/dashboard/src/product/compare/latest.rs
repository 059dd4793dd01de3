//! Which member of an in-sync set has the latest writes after all have restarted, as after a power failure.
//!
//! Snapshots have an offset. Append-only files have none, but grow by the same bytes from their stored sizes (`files.rs`).
//! Numbers of keys and total sizes show nothing: a later write can delete a key, and each server rewrites its own file.
//!
//! Invariants: I-8 the member with the latest writes serves. The data of another one is only replaced if it is known to be older.

use super::{Candidate, Comparing};
use crate::product::lineage::{FileSizes, Standing};
use crate::product::server_state::ServerState;

/// How much later than those of the primary the writes of a replica end.
#[derive(Clone, Copy)]
struct Lead {
    bytes: i128,
    /// The expired keys whose deletions are part of the compared files.
    primary_deletions: u64,
    replica_deletions: u64,
}

impl Lead {
    /// Equal numbers of deletions add about the same bytes to both files.
    fn is_ahead(self) -> bool {
        self.bytes > 0 && self.replica_deletions <= self.primary_deletions
    }

    fn is_covered(self) -> bool {
        (self.bytes <= 0 && self.primary_deletions == 0)
            || (self.bytes == 0 && self.primary_deletions == self.replica_deletions)
    }
}

/// A replica that has later writes than its primary.
#[derive(Clone, Debug)]
pub(crate) struct Latest {
    pub(crate) candidate: Candidate,
    /// The members that have no write which it lacks.
    pub(crate) covered: Vec<String>,
}

impl Comparing<'_> {
    /// The replica that has to serve instead of the primary.
    pub(super) fn latest_member(&self) -> Option<Latest> {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::ShorterFile) {
            return None;
        }
        let leads =
            Vec::from_iter(self.answering().filter_map(|(addr, _)| Some((addr, self.lead(addr)?))));
        let ahead = leads
            .iter()
            .filter(|(addr, lead)| lead.is_ahead() && !self.lineage.is_incomplete(addr));
        let (addr, best) = *ahead.max_by_key(|(_, lead)| lead.bytes)?;
        let older = leads.iter().filter(|(other, lead)| {
            *other != addr && lead.replica_deletions == 0 && lead.bytes <= best.bytes
        });
        let covered = older
            .map(|(other, _)| *other)
            .chain([self.addr])
            .filter(|_| best.replica_deletions == 0);
        Some(Latest {
            candidate: Candidate {
                addr: addr.to_owned(),
                offset: self.extent(addr).map_or(0, |extent| extent.offset),
            },
            covered: covered.map(str::to_owned).collect(),
        })
    }

    /// Whether all members have restarted, and the primary has all writes of this one.
    pub(super) fn is_older_member(&self, addr: &str, primary: &ServerState) -> bool {
        self.lead(addr).is_some_and(Lead::is_covered)
            && self.lineage.impostor.is_none()
            && !self.has_run_between(primary)
    }

    /// Whether this is a member, and all members have restarted and loaded since the group was last served.
    pub(super) fn has_restarted_with_all(&self, addr: &str) -> bool {
        self.scene.members.as_ref().is_some_and(|members| {
            members.contains_key(addr)
                && members.get(self.addr) == Some(&self.lineage.run_id)
                && members.iter().all(|(addr, run_id)| {
                    self.state(addr)
                        .is_some_and(|state| state.run_id != *run_id && !state.is_loading)
                })
        })
    }

    /// `None`: it is unknown.
    fn lead(&self, addr: &str) -> Option<Lead> {
        let known = self.lineage.servers.get(addr).filter(|known| {
            known.standing == Standing::Copy && self.has_restarted_with_all(addr)
        })?;
        let primary = self.state(self.addr).filter(|state| !state.is_linked())?;
        let replica = self.state(addr).filter(|state| !state.is_linked())?;
        if primary.aof_bytes.is_some() || replica.aof_bytes.is_some() {
            return self.lead_of_file(addr, known.file_sizes?);
        }
        let offset = |state| {
            self.lineage
                .extent(state)
                .filter(|extent| !extent.has_diverged)
                .map(|extent| i128::from(extent.offset))
        };
        Some(Lead {
            bytes: offset(replica)? - offset(primary)?,
            primary_deletions: 0,
            replica_deletions: 0,
        })
    }

    fn lead_of_file(&self, addr: &str, stored: FileSizes) -> Option<Lead> {
        let (of_primary, primary_deletions) =
            self.growth(self.addr, stored.primary, stored.bases.0)?;
        let (of_replica, replica_deletions) = self.growth(addr, stored.replica, stored.bases.1)?;
        Some(Lead { bytes: of_replica - of_primary, primary_deletions, replica_deletions })
    }

    /// By how much the file of a new process is longer than a stored size, and the deletions that this includes.
    fn growth(&self, addr: &str, stored: u64, stored_base: Option<u64>) -> Option<(i128, u64)> {
        let state = self.state(addr)?;
        let current = state.aof_bytes?;
        let loaded = self.scene.recents.loaded_bytes(addr).filter(|bytes| *bytes > 0)?;
        let (size, deletions) = match self.scene.recents.keys_before_deletions(addr) {
            Some(_) => (current, state.expired_keys.max(1)),
            None => (loaded, 0),
        };
        let growth = i128::from(state.comparable_bytes(size, stored_base)) - i128::from(stored);
        // A rewrite also makes a file shorter. After a restart, the base lacks the writes during its rewrite.
        let base = state.aof_base.map(|base| state.comparable_bytes(base, stored_base));
        let is_same_file = match growth {
            0.. => base <= stored_base,
            _ => base == stored_base && Some(size) > state.aof_base,
        };
        is_same_file.then_some((growth, deletions))
    }
}
