//! Notes in the lineage what has become of a primary, and what that means for the data of the other servers.

use std::collections::BTreeMap;

use super::Comparing;
use crate::product::failover::PrimaryState;
use crate::product::failover::judge::primary::PrimaryFinding;
use crate::product::failover::lineage::{
    BeforeRestart, Impostor, KnownServer, RestartLoss, Standing,
};
use crate::product::failover::order::Proof;
use crate::product::server_state::{PARKED, Position, ServerState};

impl Comparing<'_> {
    /// Notes a finding about the process that answers at the address of the primary.
    pub(super) fn note_primary(
        &mut self,
        state: &ServerState,
        finding: PrimaryFinding,
    ) -> PrimaryState {
        let is_idle = self.is_idle(state);
        if let Some(impostor) = &mut self.lineage.impostor
            && impostor.run_id == state.run_id
        {
            impostor.is_idle &= is_idle;
        }
        match finding {
            PrimaryFinding::Unchanged => self.serve(state),
            PrimaryFinding::Undecided => PrimaryState::Undecided,
            PrimaryFinding::Restored => self.accept_restore(state),
            PrimaryFinding::LacksData => self.reject(state),
            PrimaryFinding::Demoted(leader) => self.note_demotion(state, leader),
            PrimaryFinding::Changed => self.accept_changed(state),
        }
    }

    fn reject(&mut self, state: &ServerState) -> PrimaryState {
        if self.is_rejected(state) {
            return PrimaryState::Lost;
        }
        // A restart does not undo the writes of the previous impostor, so the new record keeps what
        // is known of them. With durable writes none was acknowledged, so their time does not matter.
        let may_have_acknowledged = |previous: &&Impostor| {
            self.situation.members.is_none() && previous.may_have_written_before(&state.run_id)
        };
        let writer = self.lineage.impostor.as_ref().filter(may_have_acknowledged);
        let file = self.untouched_file(self.addr);
        self.lineage.impostor = Some(Impostor {
            run_id: state.run_id.clone(),
            time: writer.map_or(self.situation.now, |writer| writer.time),
            is_idle: self.is_idle(state),
            has_earlier_writer: self.has_run_between(self.addr),
            file_bytes: file.map(|file| file.size.bytes),
            file_deletions: file.map_or(0, |file| file.deletions),
        });
        PrimaryState::Lost
    }

    /// Whether the process at the address of the primary is parked, and has not changed its file.
    fn is_idle(&self, state: &ServerState) -> bool {
        state.follows(PARKED)
            && state.possible_writes == Some(0)
            && !state.has_deleted
            && !self.situation.recents.has_followed(self.addr)
    }

    fn accept_restore(&mut self, state: &ServerState) -> PrimaryState {
        debug_assert!(
            self.lineage.restores_until.is_some(),
            "only an announced restore may discard the history of the group"
        );
        self.lineage.restores_until = None;
        self.lineage.keys = 0;
        self.lineage.begin_with(None);
        // The replicas keep the newer data until the operator has checked the restored one.
        for known in self.lineage.servers.values_mut() {
            *known = KnownServer::default();
        }
        self.accept(state)
    }

    /// Notes that the primary has the role of a replica. `leader` is the server of the group that it
    /// replicates now.
    fn note_demotion(&mut self, state: &ServerState, leader: Option<String>) -> PrimaryState {
        let has_history = self.lineage.coverage(state).is_some();
        // The primary has copied the leader, which will replace it. So its own data is gone.
        if leader.is_some() && !has_history && self.lineage.keys > 0 {
            self.note_loss(state, false);
        }
        // The roles were swapped by hand. They may be swapped again.
        if leader.is_some() && has_history && state.run_id == self.lineage.run_id {
            self.lineage.continue_with(state.history.as_ref(), state.branch.as_ref());
        }
        PrimaryState::Demoted(leader)
    }

    /// Accepts a primary that has restarted or was a replica. Each server whose writes it is not proven to have is kept.
    fn accept_changed(&mut self, state: &ServerState) -> PrimaryState {
        debug_assert!(!state.is_loading, "a process that still loads must not be accepted");
        // ORDER: all findings rest on the lineage of the previous process.
        let has_restarted = self.has_restarted(self.addr);
        let has_history = self.lineage.coverage(state).is_some();
        let is_whole = self.has_known_writes(state);
        let was_lost = self.lineage.impostor.is_some() || self.has_loaded_outdated_file();
        let mut servers = BTreeMap::new();
        for server in self.others {
            if self.lineage.servers.contains_key(&server.addr) {
                servers.insert(server.addr.clone(), self.after_change(&server.addr, state));
            }
        }

        if !is_whole {
            self.note_loss(state, has_history || was_lost || !has_restarted);
        }
        self.lineage.servers = servers;
        self.accept(state)
    }

    /// What is known of a server when the changed primary is accepted.
    fn after_change(&self, addr: &str, primary: &ServerState) -> KnownServer {
        let has_restarted = self.has_restarted(self.addr);
        let mut known = self.lineage.server(addr);
        known.forget_files();
        if let Some(proof) = self.prove(self.addr, addr) {
            if has_restarted && self.lineage.coverage(primary).is_none() {
                known.before_restart = self.place_before_restart(addr, proof);
            }
            return known;
        }

        // A replica still has the keys that have expired on the restarted primary. So for a fair
        // comparison, the keys that the primary has loaded count, including the expired ones.
        let keys = if has_restarted { primary.loaded_keys() } else { primary.keys };
        known.keep((!self.has_known_writes(primary)).then_some(keys));
        known.covered_file = self.covered_file(addr);
        known
    }

    /// The position of a replica that was up to date when the primary restarted.
    ///
    /// An append-only file has no replication id. With this position, the best replicas can still take over
    /// if the primary crashes again.
    fn place_before_restart(&self, addr: &str, proof: Proof) -> Option<BeforeRestart> {
        let state = self.state(addr)?;
        if self.lineage.coverage(state).is_none() {
            // The data of the replica may be from before the previous restart.
            return self.lineage.server(addr).before_restart;
        }
        let offset = |state| self.lineage.coverage(state).map(|coverage| coverage.offset);
        let is_best = self.answering().all(|(_, other)| offset(other) <= offset(state));
        // Published messages make the stream longer than the file, but are in neither file.
        let has_no_more = proof == Proof::Files || self.reaches_stream_of(addr);
        // Without the last answers of the primary, nothing shows for how long the replica has been behind.
        let has_known_age = self.recent().is_some() && self.current_offset(addr).is_ok();
        let is_current = is_best && state.link.is_some() && has_known_age && has_no_more;
        let position = Position { id: state.history.clone()?, offset: state.offset };
        is_current.then_some(BeforeRestart { position, time: self.situation.now })
    }

    /// Accepts a process as the one that has the group's data.
    ///
    /// INVARIANT W-4. A parked process only gets its role after its acceptance has been stored.
    fn accept(&mut self, state: &ServerState) -> PrimaryState {
        let serving = self.serve(state);
        if state.link.is_some() { PrimaryState::Demoted(None) } else { serving }
    }

    fn serve(&mut self, state: &ServerState) -> PrimaryState {
        self.lineage.accept(self.addr, state);
        // A promotion that was given up may have detached its replica. After a loss, that replica is no copy
        // any more.
        if !self.is_promoting()
            && let Some(heir) = self.lineage.heir.take()
            && heir.has_history
            && self.lineage.server(&heir.addr).standing == Standing::Copy
        {
            self.lineage.set_standing(&heir.addr, Standing::Superseded);
        }
        PrimaryState::Serving
    }

    /// Notes the loss of a primary that is accepted although it may lack writes. Unless the loss
    /// `is_certain`, it only counts if clearly fewer keys are left.
    fn note_loss(&mut self, state: &ServerState, is_certain: bool) {
        let exact = self.recent().map(|last| last.keys);
        let keys_before = exact.unwrap_or(self.lineage.keys);
        // Some keys have expired in the meantime, so a tenth may be missing. If only the rough
        // stored number is known, half may be missing.
        let expected = keys_before - keys_before / if exact.is_some() { 10 } else { 2 };
        if (is_certain && keys_before > 0) || state.loaded_keys() < expected {
            let addr = self.addr.to_owned();
            self.lineage.loss = Some(RestartLoss {
                time: self.situation.now,
                addr,
                keys_before,
                keys_after: state.keys,
            });
            self.lineage.keys = 0;
        }
    }
}
