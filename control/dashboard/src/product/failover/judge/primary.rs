//! Whether the process at the address of a primary has the group's data.
//!
//! Invariants: W-4 a primary that starts parked is compared with the other servers before anything changes
//! its file, and only then gets its role.

use crate::product::failover::lineage::Standing;
use crate::product::failover::observe::Comparing;
use crate::product::failover::{Observation, RETURN_PATIENCE};
use crate::product::server_state::{PARKED, ServerState};

/// What has become of a primary that answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PrimaryFinding {
    /// The accepted process answers, and has been a primary since it was accepted.
    Unchanged,
    /// The primary loads its data, or a server that may have more data does not answer.
    Undecided,
    /// An operator has restarted the primary from an older file on purpose.
    Restored,
    /// Another server has more of the group's data, or only an operator can tell.
    LacksData,
    /// The primary has the role of a replica. The address is that of the server in its group which it
    /// replicates, if there is one.
    Demoted(Option<String>),
    /// The primary has restarted or was a replica, and no other server is known to have more data.
    Changed,
}

impl Comparing<'_> {
    /// Judges the process that answers. The first rule that applies decides.
    pub(crate) fn judge_primary(&self, state: &ServerState) -> PrimaryFinding {
        if self.is_unchanged(state) {
            return PrimaryFinding::Unchanged;
        }
        // A process that is still loading cannot be compared.
        if state.is_loading {
            return PrimaryFinding::Undecided;
        }
        // The operator wants the older data, so the rules below must not reject the primary for it.
        if self.is_announced_restore(state) {
            return PrimaryFinding::Restored;
        }
        // A member that has kept running has all acknowledged writes. The restarted primary may
        // have lost the last ones (W-5).
        if self.has_running_member(state) {
            return PrimaryFinding::LacksData;
        }
        // If the primary served now, it could hide the later writes of a member that cannot be
        // compared yet.
        if self.awaited_member().is_some() {
            return PrimaryFinding::Undecided;
        }
        // Another member has restarted, too, and has later writes (I-8) or the only intact file (W-6).
        if self.latest_member().is_some() {
            return PrimaryFinding::LacksData;
        }
        // A primary that is back empty, or with an old file, would overwrite the better copy.
        if self.answering().any(|(addr, other)| self.outranks(addr, other, state)) {
            return PrimaryFinding::LacksData;
        }
        // No proof orders the members. `strict` serves nothing rather than hide a write (W-6).
        if self.situation.is_strict && self.unordered_member(self.addr).is_some() {
            return PrimaryFinding::LacksData;
        }
        // The better copy may be on a replica that is only slower to start.
        if self.waits_for_replica(state) || self.awaited_copy().is_some() {
            return PrimaryFinding::Undecided;
        }
        if state.link.is_some() && !self.has_started_parked(state) {
            return PrimaryFinding::Demoted(self.leader_of(state));
        }
        PrimaryFinding::Changed
    }

    /// Whether this is the address of the primary, and its accepted process answers as a primary.
    pub(crate) fn serves(&self, addr: &str) -> bool {
        addr == self.addr && self.state(addr).is_some_and(|state| self.is_unchanged(state))
    }

    /// Whether a new process has waited for this comparison (INVARIANT W-4). In a group without a known primary, a parked
    /// server may be a replica, so it only serves if no other server has keys.
    fn has_started_parked(&self, state: &ServerState) -> bool {
        let is_empty = |addr: &str| self.state(addr).is_some_and(|other| other.keys == 0);
        let is_known = !self.lineage().run_id.is_empty();
        state.follows(PARKED)
            && self.has_restarted(self.addr)
            && (is_known || self.others.iter().all(|other| is_empty(&other.addr)))
    }

    /// Whether this is the accepted process, and has been a primary since it was accepted.
    fn is_unchanged(&self, state: &ServerState) -> bool {
        // A process with an unknown branch was a replica of another server in between.
        // An id without a branch comes with a new backlog.
        let is_continuous = state.branch.is_none() || self.lineage().coverage(state).is_some();
        // A promotion parks the old primary for a moment, so a parked one still counts as a
        // primary.
        let is_primary = state.link.is_none() || (self.is_promoting() && state.follows(PARKED));
        state.run_id == self.lineage().run_id
            && is_primary
            && !self.is_rejected(state)
            && (is_continuous || state.is_loading)
    }

    /// Whether an earlier comparison has found that this process lacks data.
    pub(crate) fn is_rejected(&self, state: &ServerState) -> bool {
        self.lineage().impostor.as_ref().is_some_and(|impostor| impostor.run_id == state.run_id)
    }

    /// Whether this is the process whose restore an operator has announced. An empty process does not count,
    /// because it has not found its file.
    fn is_announced_restore(&self, state: &ServerState) -> bool {
        self.lineage().restores_until.is_some()
            && state.run_id != self.lineage().run_id
            && (state.link.is_none() || state.follows(PARKED))
            && state.keys > 0
    }

    /// Whether a replica that does not answer may have more data.
    fn waits_for_replica(&self, state: &ServerState) -> bool {
        let was_watched = self.recent().is_some() || !self.has_restarted(self.addr);
        let is_whole = was_watched && self.has_known_writes(state);
        self.others.iter().any(|replica| match (self.situation.observation)(&replica.addr) {
            Observation::Unasked => true,
            Observation::Silent(silent_for) => {
                let known = self.lineage().server(&replica.addr);
                // The primary only waits for `RETURN_PATIENCE`. This is the time that counts
                // against it.
                let waited = if self.is_rejected(state) {
                    silent_for
                } else if known.is_behind {
                    state.uptime.max(silent_for)
                } else {
                    // Both servers have stopped together, and may start together. So the wait
                    // begins with the start of the primary, however long the replica has been
                    // silent.
                    state.uptime
                };
                known.standing == Standing::Copy && !is_whole && waited < RETURN_PATIENCE
            }
            Observation::Answer(_) => false,
        })
    }

    /// The server of the group that is a primary, and that this process replicates.
    fn leader_of(&self, state: &ServerState) -> Option<String> {
        let mut others = self.answering();
        let leader =
            others.find(|(addr, other)| other.link.is_none() && state.replicates(addr, other));
        leader.map(|(addr, _)| addr.to_owned())
    }
}
