//! Notes in the lineage what has become of a primary, and what that means for the data of the other servers.

use super::Comparing;
use crate::product::failover::PrimaryState;
use crate::product::failover::judge::primary::PrimaryFinding;
use crate::product::failover::lineage::{
    BeforeRestart, Impostor, KnownServer, RestartLoss, Standing,
};
use crate::product::failover::order::files::FileContent;
use crate::product::server_state::{Position, ServerState};

impl Comparing<'_> {
    /// Notes a finding about the process that answers at the address of the primary.
    pub(super) fn note_primary(
        &mut self,
        state: &ServerState,
        finding: PrimaryFinding,
    ) -> PrimaryState {
        match finding {
            PrimaryFinding::Unchanged => self.serve(state),
            PrimaryFinding::Undecided => PrimaryState::Undecided,
            PrimaryFinding::Restored => self.accept_restore(state),
            PrimaryFinding::LacksData => self.reject(state),
            PrimaryFinding::Demoted(leader) => self.note_demotion(state, leader),
            PrimaryFinding::Changed { file, is_whole } => {
                self.accept_changed(state, file, is_whole)
            }
        }
    }

    fn reject(&mut self, state: &ServerState) -> PrimaryState {
        if self.lineage.impostor.as_ref().is_none_or(|one| one.run_id != state.run_id) {
            self.lineage.impostor =
                Some(Impostor { run_id: state.run_id.clone(), time: self.scene.now });
        }
        PrimaryState::Lost
    }

    fn accept_restore(&mut self, state: &ServerState) -> PrimaryState {
        self.lineage.restores_until = None;
        self.lineage.keys = 0;
        self.lineage.begin_with(None);
        // The replicas keep the newer data until the operator has checked the restored one.
        for known in self.lineage.servers.values_mut() {
            *known = KnownServer::default();
        }
        self.serve(state)
    }

    /// `leader` is the server of the group that the primary replicates now.
    fn note_demotion(&mut self, state: &ServerState, leader: Option<String>) -> PrimaryState {
        let has_history = self.lineage.extent(state).is_some();
        // It has copied that server, which will replace it.
        if leader.is_some() && !has_history && self.lineage.keys > 0 {
            self.note_loss(state, false);
        }
        // The roles were swapped by hand. They may be swapped again.
        if leader.is_some() && has_history && state.run_id == self.lineage.run_id {
            self.lineage.continue_with(state.history.as_ref(), state.branch.as_ref());
        }
        PrimaryState::Demoted(leader)
    }

    /// Accepts a primary that has restarted or was a replica, and notes which servers may have more.
    fn accept_changed(
        &mut self,
        state: &ServerState,
        file: FileContent,
        is_whole: bool,
    ) -> PrimaryState {
        let (own, was_lost) = (self.lineage.extent(state), self.lineage.impostor.is_some());
        let covered = Vec::from_iter(self.others.iter().map(|server| {
            // INVARIANT I-8: after a restart of all members, only `latest.rs` decides whose data is replaced.
            let file = self
                .covered_file(&server.addr, state)
                .filter(|_| !self.has_restarted_with_all(&server.addr));
            (&server.addr, file, self.is_older_member(&server.addr, state))
        }));
        let addrs = self.others.iter().map(|server| &server.addr);
        let earlier = Vec::from_iter(addrs.filter(|addr| self.is_earlier_member(addr, state)));
        // A replica still has the keys that have expired on the primary.
        let is_same = state.run_id == self.lineage.run_id;
        let loaded_keys = state.keys.saturating_add(if is_same { 0 } else { state.expired_keys });
        if !is_whole {
            self.note_loss(state, own.is_some() || was_lost || is_same);
            self.lineage.keep_all(loaded_keys);
        } else if file == FileContent::Unclear {
            self.lineage.keep_all(loaded_keys);
        } else if state.run_id != self.lineage.run_id {
            self.keep_uncompared();
            if own.is_none() {
                self.note_current_replicas();
            }
        }
        self.lineage.note_earlier(earlier);
        for (addr, file, is_older) in covered {
            if let Some(known) = self.lineage.servers.get_mut(addr) {
                (known.file_sizes, known.covered_file) = (None, file);
                if is_older {
                    known.standing = Standing::Superseded;
                }
            }
        }
        self.serve(state)
    }

    /// A replica that does not answer, or has restarted without a replication id, may have later writes than the new process.
    fn keep_uncompared(&mut self) {
        // The new process has all that was seen, and a replica that was behind has less.
        let was_seen = self.recent().is_some();
        for server in self.others {
            let known = self.lineage.server(&server.addr);
            if known.standing.is_covered()
                && self.extent(&server.addr).is_none()
                && !(was_seen && known.is_behind)
            {
                self.lineage.set_standing(&server.addr, Standing::Kept);
            }
        }
    }

    /// An append-only file has no replication id. The best replicas can still take over if the primary crashes again.
    fn note_current_replicas(&mut self) {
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

    fn serve(&mut self, state: &ServerState) -> PrimaryState {
        self.lineage.accept(self.addr, state);
        // A promotion that was given up may have detached its replica. After a loss, that is no copy any more.
        let is_promoting = self.is_promoting();
        if let Some(heir) =
            self.lineage.heir.take_if(|_| !is_promoting).filter(|heir| heir.has_history)
            && self.lineage.server(&heir.addr).standing == Standing::Copy
        {
            self.lineage.set_standing(&heir.addr, Standing::Superseded);
        }
        PrimaryState::Serving
    }

    /// The primary is accepted, although it may lack writes. `is_certain`: it does.
    fn note_loss(&mut self, state: &ServerState, is_certain: bool) {
        let exact = self.recent().map(|last| last.keys);
        let keys_before = exact.unwrap_or(self.lineage.keys);
        // Some keys have expired in the meantime, and the stored number is rough.
        let expected = keys_before - keys_before / if exact.is_some() { 10 } else { 2 };
        if (is_certain && keys_before > 0)
            || state.keys.saturating_add(state.expired_keys) < expected
        {
            let addr = self.addr.to_owned();
            self.lineage.loss = Some(RestartLoss {
                time: self.scene.now,
                addr,
                keys_before,
                keys_after: state.keys,
            });
            self.lineage.keys = 0;
        }
    }
}
