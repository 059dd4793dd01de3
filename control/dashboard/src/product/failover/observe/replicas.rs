//! Notes in the lineage what the other servers of a group show: their standing, and refused commands.

use super::Comparing;
use crate::product::failover::lineage::{KnownServer, Standing};
use crate::product::failover::recent::BEHIND_MAX;
use crate::product::failover::{Observation, PrimaryState, ReplicaState};
use crate::product::refusals::RefusalRecord;
use crate::product::server_state::ServerState;

impl Comparing<'_> {
    /// Notes which servers have refused commands.
    pub(super) fn count_refusals(&mut self) {
        let primary = self.state(self.addr);
        let servers = &self.situation.group.servers;
        self.lineage.refusals.retain(|addr, _| servers.iter().any(|server| server.addr == *addr));
        for (addr, state) in Vec::from_iter(self.answering()) {
            if let Some(first) = RefusalRecord::new(state) {
                self.lineage
                    .refusals
                    .entry(addr.to_owned())
                    .or_insert(first)
                    .note_count(state, primary);
            }
        }
    }

    /// Forgets the refusals of the servers that have the data of a serving primary.
    pub(super) fn follow_full_syncs(&mut self, verdict: &PrimaryState) {
        let Some(primary) = self.serving_primary(verdict) else { return };
        if let Some(record) = RefusalRecord::new(primary) {
            self.lineage.refusals.insert(self.addr.to_owned(), record);
        }
        for (addr, state) in Vec::from_iter(self.answering()) {
            let can_resume = self.lineage.has_id_of(state);
            if let Some(record) = self.lineage.refusals.get_mut(addr) {
                record.note_link(state, primary, can_resume);
            }
        }
    }

    /// Judges a server, and notes what is known of it. Nothing is learned while the primary does not serve.
    pub(super) fn observe_replica(&mut self, addr: &str, primary: &PrimaryState) -> ReplicaState {
        let Some(primary) = self.serving_primary(primary) else {
            return self.judge_replica(addr, None);
        };
        if let Some(known) = self.lineage.servers.get_mut(addr) {
            // Offsets do not show that such a replica falls behind, because the primary only counts them from
            // the first connection of a replica. So the position expires.
            let now = self.situation.now;
            known.before_restart.take_if(|before| now > before.time + BEHIND_MAX.as_secs());
        }

        let verdict = self.judge_replica(addr, Some(primary));
        match ((self.situation.observation)(addr), &verdict) {
            (Observation::Unasked, _) | (_, ReplicaState::Twin(_)) => {}
            (Observation::Silent(time), _) => {
                if let Some(known) = self.lineage.servers.get_mut(addr) {
                    known.is_behind |= time > BEHIND_MAX;
                }
            }
            (Observation::Answer(state), _) if verdict.is_connected() => {
                self.note_connected(addr, state, primary);
            }
            (Observation::Answer(_), _) => self.note_unconnected(addr, &verdict),
        }
        verdict
    }

    fn note_connected(&mut self, addr: &str, state: &ServerState, primary: &ServerState) {
        let before = self.lineage.server(addr);
        let known = KnownServer {
            is_behind: self.is_behind(state.offset),
            lacks_keys: self.lacks_keys(addr, state, primary),
            file_sizes: before.file_sizes,
            has_uneven_files: before.has_uneven_files,
            ..KnownServer::copy(state)
        };
        self.lineage.servers.insert(addr.to_owned(), known);
    }

    fn note_unconnected(&mut self, addr: &str, verdict: &ReplicaState) {
        let is_behind = self.coverage(addr).is_none_or(|coverage| self.is_behind(coverage.offset));
        let known = self.lineage.servers.entry(addr.to_owned()).or_default();
        known.is_behind |= is_behind;
        if *verdict == ReplicaState::OnlyCopy {
            // The stored standing also protects the server after a restart, when its replication ids no
            // longer show that it has the only copy.
            known.standing = Standing::Kept;
        }
    }
}
