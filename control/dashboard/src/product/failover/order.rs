//! Finds out which server of a group has the writes of another one.
//!
//! | file              | the evidence                                                    |
//! |-------------------|-----------------------------------------------------------------|
//! | this one          | replication ids and offsets, the in-sync set, and the standings |
//! | `files.rs`        | the append-only file of a restarted primary                     |
//! | `latest.rs`       | the files of all members, after a power failure                 |
//! | `uneven_files.rs` | files that grow by different bytes for the same writes          |
//!
//! INVARIANT D-9: a server only becomes a replica by itself if one of these holds.
//!
//! * It has no keys.
//! * Its replication ids, or the sizes of the append-only files, show that the primary has all its writes.
//! * It was a replica of the group, has restarted or followed another server, and the group has lost nothing since.
//!   If the primary has restarted, too, the replica's data may be the newer one.
//! * A promotion has superseded it, or an operator has released it.

pub(super) mod files;
pub(super) mod latest;
pub(super) mod uneven_files;

use std::time::Duration;

use super::lineage::{Extent, Standing};
use super::observe::Comparing;
use super::recent::BEHIND_MAX;
use crate::product::server_state::{PARKED, ServerState};

/// If no dashboard has ever seen the primary, a replica may have lost its connection so long before it was found dead.
const DISCONNECTED_MAX: Duration = Duration::from_secs(70);

impl Comparing<'_> {
    /// How much of the data a server has.
    pub(super) fn extent(&self, addr: &str) -> Option<Extent> {
        let state = self.state(addr)?;
        if state.history.is_some() {
            return self
                .lineage()
                .extent(state)
                .or_else(|| self.extent_before_restart(addr, state));
        }
        // Without a replication id: the process has followed the accepted primary, and no other one since.
        let (known, link) = (self.lineage().server(addr), state.link.as_ref()?);
        let is_other = self.state(self.addr).is_some_and(|one| one.run_id != self.lineage().run_id);
        let has_data = (known.standing, &known.run_id) == (Standing::Copy, &state.run_id)
            && (link.primary == self.addr || link.primary == PARKED)
            && !(link.is_syncing || (link.is_up && is_other));
        has_data.then_some(Extent {
            offset: state.offset,
            has_diverged: false,
            has_own_writes: false,
        })
    }

    /// Whether a replica with this offset is known to lack writes that are older than [`BEHIND_MAX`].
    pub(super) fn is_behind(&self, offset: u64) -> bool {
        self.recent().and_then(|last| last.is_behind(offset)) == Some(true)
    }

    /// The offset of a server that has the data of the group, and is not behind (INVARIANT F-3).
    pub(super) fn currency(&self, addr: &str) -> Result<u64, String> {
        let known = self.lineage().server(addr);
        let Some((extent, state)) = self.extent(addr).zip(self.state(addr)) else {
            let is_empty = self.state(addr).is_some_and(|state| state.keys == 0);
            return Err(match (is_empty, known.standing) {
                (true, _) => "has never had the data".to_owned(),
                (false, Standing::Copy)
                    if self.state(addr).is_some_and(|state| state.run_id == known.run_id)
                        && known.is_behind =>
                {
                    "has not finished its synchronization, so the age of its data is unknown"
                        .to_owned()
                }
                (false, Standing::Copy) => {
                    "has restarted or followed another server, so the age of its data is unknown"
                        .to_owned()
                }
                (false, _) => "does not have the history of the primary".to_owned(),
            });
        };
        // It may have been flushed after the last answer of the primary.
        let is_emptied = self.recent().is_some_and(|last| {
            last.offset() == state.offset
                && last.history == state.history
                && state.keys < last.keys / 2
        });
        if known.lacks_keys || is_emptied {
            return Err("lacks keys of the primary".to_owned());
        }
        if extent.has_diverged {
            return Err("has the outdated data of an earlier primary".to_owned());
        }
        let down_for = state.link.as_ref().and_then(|link| link.down_for).unwrap_or_default();
        let silent_for = self.scene.mandate.dead_for.unwrap_or_default();
        if self.lineage().run_id.is_empty() && down_for > silent_for + DISCONNECTED_MAX {
            return Err(format!("has had no connection for {} seconds", down_for.as_secs()));
        }
        match self.recent().and_then(|last| last.is_behind(extent.offset)) {
            Some(false) => Ok(extent.offset),
            None if known.run_id != state.run_id => {
                Err("has restarted, so the age of its data is unknown".to_owned())
            }
            None if !known.is_behind => Ok(extent.offset),
            _ => Err(format!("was more than {} seconds behind", BEHIND_MAX.as_secs())),
        }
    }

    /// Whether a replica has kept running, and has all writes that a dashboard has seen.
    pub(super) fn has_last_writes(&self, addr: &str) -> bool {
        self.state(addr).is_some_and(|state| state.run_id == self.lineage().server(addr).run_id)
            && !self.lineage().has_refused(addr)
            && self
                .extent(addr)
                .is_some_and(|own| self.recent().is_none_or(|last| own.offset >= last.offset()))
    }

    /// With durable writes, why a process may lack acknowledged writes.
    pub(super) fn check_in_sync(
        &self,
        addr: &str,
        state: &ServerState,
    ) -> Result<(), &'static str> {
        let Some(members) = &self.scene.members else { return Ok(()) };
        // INVARIANT I-5.
        if self.lineage().has_refused(addr) {
            return Err("has refused commands, so it may lack acknowledged writes");
        }
        // INVARIANT I-2.
        if members.get(addr) != Some(&state.run_id) {
            return Err("is not in sync, so it may lack acknowledged writes");
        }
        Ok(())
    }

    /// Whether a member of the in-sync set has kept running, so that it has all acknowledged writes.
    pub(super) fn is_complete_member(&self, addr: &str) -> bool {
        self.scene.members.is_some()
            && self.state(addr).is_some_and(|state| self.check_in_sync(addr, state).is_ok())
            && self.currency(addr).is_ok()
    }

    /// Whether another server has data of the group that the primary lacks.
    pub(super) fn has_more(
        &self,
        addr: &str,
        other: &ServerState,
        primary: &ServerState,
        was_lost: bool,
    ) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::TrustedAddress) {
            return false;
        }
        let standing = self.lineage().server(addr).standing;
        // A linked primary with the history of `other` means that another program has swapped the
        // roles, and that the primary has copied that server since.
        if other.keys == 0
            || standing == Standing::Released
            || other.replicates(self.addr, primary)
            || (primary.is_linked()
                && primary.history.is_some()
                && primary.history == other.history)
            || self.is_in_file(addr, other, primary)
        {
            return false;
        }
        match self.extent(addr) {
            Some(extent) => {
                self.lineage().extent(primary).is_none_or(|own| own.offset < extent.offset)
            }
            // It has restarted, too, or the primary has copied it.
            None => {
                let is_own = other.history == primary.history || other.is_linked();
                let has_kept_data = primary.run_id == self.lineage().run_id
                    && self.lineage().extent(primary).is_some();
                let has_more_keys = other.keys > primary.keys && !has_kept_data;
                standing == Standing::Copy && !is_own && (was_lost || has_more_keys)
            }
        }
    }

    /// Whether a replica that was up to date could not continue from the snapshot of the primary, and has copied it.
    pub(super) fn has_rolled_back(&self, primary: &ServerState) -> bool {
        self.answering().any(|(addr, other)| {
            let known = self.lineage().server(addr);
            let was_current = known.run_id == other.run_id && !known.is_behind;
            was_current
                && primary.branch.is_some()
                && other.branch.is_none()
                && other.replicates(self.addr, primary)
        })
    }

    /// Whether the primary may replace the data of a server (INVARIANT D-9).
    pub(super) fn may_replace(&self, addr: &str, state: &ServerState) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::UnguardedReplica) {
            return true;
        }
        let known = self.lineage().server(addr);
        if state.keys == 0 || matches!(known.standing, Standing::Superseded | Standing::Released) {
            return true;
        }
        if known.covered_file.as_ref().is_some_and(|file| file.is_of(state)) {
            return true;
        }
        let is_copy = known.standing == Standing::Copy;
        match self.extent(addr) {
            Some(extent) if extent.has_diverged => false,
            // A server that has restarted as a primary deletes expired keys, which are writes, too.
            Some(extent) => !extent.has_own_writes || (is_copy && known.run_id != state.run_id),
            // A primary with replicas of its own is another server at the same address.
            None => {
                is_copy && (state.link.is_some() || state.replicas.len() <= self.followers_of(addr))
            }
        }
    }

    /// The number of the group's servers that follow this one.
    fn followers_of(&self, addr: &str) -> usize {
        self.answering().filter(|(_, state)| state.follows(addr)).count()
    }
}
