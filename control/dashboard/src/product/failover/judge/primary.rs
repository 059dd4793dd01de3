//! Whether the process at the address of a primary has the group's data.

use std::time::Duration;

use crate::product::failover::Sight;
use crate::product::failover::lineage::Standing;
use crate::product::failover::observe::Comparing;
use crate::product::failover::order::files::FileContent;
use crate::product::server_state::{PARKED, ServerState};

/// How long a new process of the primary waits for a replica that does not answer.
const REPLICA_PATIENCE: Duration = Duration::from_secs(10);

/// What has become of a primary that answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PrimaryFinding {
    /// It is the accepted process, and has been a primary since.
    Unchanged,
    /// It loads its data, or a server that may have more does not answer.
    Undecided,
    /// An operator has restarted it from an older file on purpose.
    Restored,
    /// Another server has more of the group's data.
    LacksData,
    /// It is a replica, perhaps with a connection to this server of its group.
    Demoted(Option<String>),
    /// It has restarted or was a replica, and no other server is known to have more.
    Changed {
        file: FileContent,
        /// Its file or its offset shows that it has lost nothing.
        is_whole: bool,
    },
}

impl Comparing<'_> {
    /// Judges the process that answers. The first rule that applies decides.
    pub(crate) fn judge_primary(&self, state: &ServerState) -> PrimaryFinding {
        if self.is_unchanged(state) {
            return PrimaryFinding::Unchanged;
        }
        if state.is_loading {
            return PrimaryFinding::Undecided;
        }
        if self.is_announced_restore(state) {
            return PrimaryFinding::Restored;
        }
        if let Some(finding) = self.yield_to_member(state) {
            return finding;
        }

        // Another restart does not bring the data back, unless a replication id shows it.
        let was_lost = self.lineage().impostor.is_some();
        let file = if was_lost { FileContent::Short } else { self.judge_file(state) };
        let has_file = file != FileContent::Short;
        if !has_file
            && self.answering().any(|(addr, other)| self.has_more(addr, other, state, was_lost))
        {
            return PrimaryFinding::LacksData;
        }

        let is_whole = has_file || self.has_whole_history(state);
        let is_known_whole = is_whole && self.recent().is_some();
        if self.waits_for_replica(state, is_known_whole, self.is_rejected(state)) {
            return PrimaryFinding::Undecided;
        }
        if state.link.is_some() {
            return PrimaryFinding::Demoted(self.leader_of(state));
        }
        PrimaryFinding::Changed { file, is_whole }
    }

    fn is_unchanged(&self, state: &ServerState) -> bool {
        // Otherwise it was a replica of another server in between. An id without a branch comes with a new backlog.
        let is_continuous = state.branch.is_none() || self.lineage().extent(state).is_some();
        // A promotion parks it for a moment.
        let is_primary = state.link.is_none() || (self.is_promoting() && state.follows(PARKED));
        state.run_id == self.lineage().run_id
            && is_primary
            && !self.is_rejected(state)
            && (is_continuous || state.is_loading)
    }

    /// Whether an earlier comparison has found that this process lacks data.
    fn is_rejected(&self, state: &ServerState) -> bool {
        self.lineage().impostor.as_ref().is_some_and(|impostor| impostor.run_id == state.run_id)
    }

    /// Whether this is the process that an operator has announced. An empty one has not found its file.
    fn is_announced_restore(&self, state: &ServerState) -> bool {
        self.lineage().restores_until.is_some()
            && state.run_id != self.lineage().run_id
            && state.link.is_none()
            && state.keys > 0
    }

    /// No file proves that a new process has all acknowledged writes, so it is not accepted while a member may run (INVARIANT I-2).
    /// If all have restarted, it yields to one with later writes (INVARIANT I-8).
    fn yield_to_member(&self, state: &ServerState) -> Option<PrimaryFinding> {
        let members = self.scene.members.as_ref()?;
        members.get(self.addr).filter(|id| **id != state.run_id)?;
        let mut verdict = None;
        for (addr, id) in members.iter().filter(|(addr, _)| *addr != self.addr) {
            match self.state(addr) {
                _ if self.lineage().server(addr).standing == Standing::Released => {}
                None => verdict = Some(PrimaryFinding::Undecided),
                Some(other)
                    if other.run_id == *id
                        && self.extent(addr).is_some()
                        && !other.replicates(self.addr, state) =>
                {
                    return Some(PrimaryFinding::LacksData);
                }
                Some(other) if other.is_loading && other.run_id != *id => {
                    verdict = Some(PrimaryFinding::Undecided);
                }
                Some(_) if self.awaits_expiry(addr) => verdict = Some(PrimaryFinding::Undecided),
                Some(_) => {}
            }
        }
        verdict.or_else(|| self.latest_member().map(|_| PrimaryFinding::LacksData))
    }

    /// Whether the replication id and the offset of a process show all known writes of the accepted primary.
    fn has_whole_history(&self, state: &ServerState) -> bool {
        let Some(own) = self.lineage().extent(state) else { return false };
        let Some(last) = self.recent() else {
            return self.lineage().impostor.is_none() && !self.has_rolled_back(state);
        };
        own.offset >= last.offset().max(last.replicated) && !self.is_rejected(state)
    }

    /// Whether a replica that does not answer may have more data.
    fn waits_for_replica(&self, state: &ServerState, is_whole: bool, is_impostor: bool) -> bool {
        self.others.iter().any(|one| match (self.scene.sight)(&one.addr) {
            Sight::Unasked => true,
            Sight::Silent(time) => {
                let known = self.lineage().server(&one.addr);
                let waited = match (is_impostor, known.is_behind) {
                    (true, _) => time,
                    (false, true) => state.uptime.max(time),
                    // They have stopped together, and may start together.
                    (false, false) => state.uptime,
                };
                known.standing == Standing::Copy && !is_whole && waited < REPLICA_PATIENCE
            }
            Sight::Answer(_) => false,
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
