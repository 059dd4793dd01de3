//! Brings a stored lineage up to date, before any server is judged by it.
//!
//! The group may have other servers or another primary now. The primary may also have stopped before its
//! replication id was stored, because an id is stored up to a second after it has changed.

use super::Comparing;
use crate::product::failover::lineage::{KnownServer, Standing};
use crate::product::failover::recent::Recent;
use crate::product::failover::{Observation, is_synced};
use crate::product::server_state::ServerState;

impl Comparing<'_> {
    /// Adapts the lineage to changes of the group.
    pub(super) fn follow_product(&mut self) {
        let addr = self.addr;
        let others = self.others;
        if let Some(heir) = self.lineage.heir.take_if(|heir| heir.addr == addr) {
            self.lineage.inherit(heir);
        }
        // The announcement of a restore only expires while the accepted process still answers. Once
        // that has stopped, the restore has begun, and has no time limit.
        let is_untouched =
            self.state(addr).is_some_and(|state| state.run_id == self.lineage.run_id);
        self.lineage.restores_until.take_if(|end| is_untouched && *end < self.situation.now);
        self.learn_unstored_id();
        let is_new = self.lineage.primary.is_empty();
        let old = self.lineage.primary.clone();
        let present = self.state(addr).filter(|state| state.link.is_none() && !state.is_loading);
        // ORDER: the primary is accepted first, because its history shows which of the other servers are
        // copies.
        let first = present.filter(|state| is_new && state.keys > 0);
        if let Some(state) = first {
            self.lineage.accept(addr, state);
        }
        self.lineage.servers.retain(|known, _| others.iter().any(|server| server.addr == *known));
        for server in others.iter().filter(|server| server.addr != old) {
            let state = self.state(&server.addr);
            if self.lineage.servers.contains_key(&server.addr)
                || (state.is_none() && is_synced(server))
            {
                continue;
            }
            // The synchronization of the server was requested before the lineage knew the server.
            // That request has agreed to the replacement of its data.
            let is_released = !is_synced(server) || state.is_some_and(|state| state.follows(addr));
            let standing = match state.and_then(|state| self.lineage.coverage(state)) {
                Some(coverage) if !coverage.has_diverged && !coverage.has_own_writes => {
                    Standing::Copy
                }
                _ if is_released => Standing::Released,
                _ => Standing::Kept,
            };
            self.lineage.set_standing(&server.addr, standing);
        }
        match present {
            Some(state) if !is_new && old != addr => self.follow_other_program(&old, state),
            _ if is_new && first.is_none() => self.learn_from_replicas(),
            _ => {}
        }
    }

    /// Accepts a primary that Sentinels or another dashboard have chosen.
    fn follow_other_program(&mut self, old: &str, state: &ServerState) {
        let was_copy = self.lineage.server(self.addr).standing == Standing::Copy && state.keys > 0;
        let has_history = was_copy || self.lineage.coverage(state).is_some();
        for server in self.others {
            let is_copy = self.lineage.server(&server.addr).standing == Standing::Copy;
            if is_copy || server.addr == old {
                let standing = if has_history { Standing::Superseded } else { Standing::Kept };
                self.lineage.set_standing(&server.addr, standing);
            }
        }
        self.lineage.keys = 0;
        self.lineage.accept(self.addr, state);
    }

    /// Takes the history of a primary that was never seen with data from its replicas, if they agree.
    fn learn_from_replicas(&mut self) {
        let is_unasked =
            |addr: &str| matches!((self.situation.observation)(addr), Observation::Unasked);
        if self.situation.group.servers.iter().any(|server| is_unasked(&server.addr)) {
            return;
        }
        let synced = self.others.iter().filter(|server| is_synced(server));
        let copies: Vec<_> = synced
            .filter_map(|server| Some((&server.addr, self.state(&server.addr)?)))
            .filter(|(_, state)| {
                let link = state.link.as_ref().filter(|link| link.primary == self.addr);
                link.is_some_and(|link| link.down_for.is_some() && !link.is_syncing)
            })
            .collect();
        let history = copies.first().and_then(|(_, state)| state.history.clone());
        self.addr.clone_into(&mut self.lineage.primary);
        if copies.iter().all(|(_, state)| state.history == history) {
            self.lineage.begin_with(history);
            for (addr, state) in copies {
                self.lineage.servers.insert(addr.clone(), KnownServer::copy(state));
            }
        }
    }

    /// Takes the last replication id of a stopped primary from a replica, if only the replica still shows
    /// that id.
    fn learn_unstored_id(&mut self) {
        let lineage = &self.lineage;
        let present = self.state(self.addr);
        let is_new = lineage.primary.is_empty();
        let is_settled =
            lineage.primary == self.addr && lineage.heir.is_none() && lineage.impostor.is_none();
        if matches!((self.situation.observation)(self.addr), Observation::Unasked)
            || !(is_new || is_settled)
        {
            return;
        }
        let has_unknown_id = |(_, state): &(&str, &ServerState)| {
            state.history.is_some()
                && state.link.is_some()
                && !state.is_loading
                && lineage.coverage(state).is_none()
                && present.is_none_or(|primary| primary.history != state.history)
        };
        let mut stopped = self.situation.recents.all(self.addr).filter(|run| {
            (is_new || run.run_id == lineage.run_id)
                && !run.has_followed
                && present.is_none_or(|primary| primary.run_id != run.run_id)
        });
        let found = stopped.find_map(|run| {
            let mut replicas = self.answering().filter(has_unknown_id);
            Some((run, replicas.find(|(addr, state)| self.is_from(run, addr, state))?.1))
        });
        let Some((run, first)) = found else { return };
        self.addr.clone_into(&mut self.lineage.primary);
        self.lineage.run_id.clone_from(&run.run_id);
        self.lineage.keys = run.keys;
        self.lineage.begin_with(first.history.clone());
        let copies: Vec<_> =
            self.answering().filter(|(_, state)| state.history == first.history).collect();
        for (addr, state) in copies {
            self.lineage.servers.insert(addr.to_owned(), KnownServer::copy(state));
        }
    }

    /// Whether a replica has its replication id from this process of the primary.
    fn is_from(&self, run: &Recent, addr: &str, replica: &ServerState) -> bool {
        if run.history == replica.history {
            return !run.has_branch || self.lineage.primary.is_empty();
        }
        // A primary gets a new replication id when its first replica connects. So if it had no
        // replica at its last answer, a different id can still be its own.
        let is_linked = replica.follows(self.addr) && replica.is_linked();
        run.is_unreplicated
            && run.replicated == 0
            && (is_linked || self.situation.recents.has_copied(addr, self.addr))
    }
}
