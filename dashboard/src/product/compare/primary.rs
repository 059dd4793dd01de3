//! Whether the process at the address of a primary has the group's data.
//!
//! | the process                                              | is                                   |
//! |----------------------------------------------------------|--------------------------------------|
//! | the accepted one, as a primary                           | the primary                          |
//! | another one, or a replica; no other server has more data | accepted, and a primary again        |
//! | the same, but another server has more                    | lost: dead, although it answers      |

use std::time::Duration;

use super::{Comparing, Sight, is_synced};
use crate::product::lineage::{Impostor, KnownServer, RestartLoss, Standing};
use crate::product::server_state::ServerState;

/// How long a new process of the primary waits for a replica that does not answer.
const REPLICA_PATIENCE: Duration = Duration::from_secs(10);

/// What a replication stream has more than an append-only file at its end: a PING, and the REPLCONF GETACK of a shutdown.
const STREAM_SURPLUS_BYTES: u64 = 14 + 37;

/// The state of a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PrimaryState {
    Unasked,
    /// It does not answer this dashboard.
    Silent,
    /// It is the accepted process, and a primary.
    Serving,
    /// It has the data, but is a replica: perhaps one with a connection to this server of its group.
    Demoted(Option<String>),
    /// It has restarted, and its data cannot be compared yet.
    Undecided,
    /// It lacks data that another server has.
    Lost,
}

impl Comparing<'_> {
    /// Adapts the lineage to changes of the group.
    pub(super) fn follow_product(&mut self) {
        let (addr, others) = (self.addr, self.others);
        if let Some(heir) = self.lineage.heir.take_if(|heir| heir.addr == addr) {
            self.lineage.inherit(heir);
        }
        let is_new = self.lineage.primary.is_empty();
        let old = self.lineage.primary.clone();
        self.lineage.servers.retain(|known, _| others.iter().any(|one| one.addr == *known));
        for server in others.iter().filter(|one| one.addr != old) {
            let state = self.state(&server.addr);
            if self.lineage.servers.contains_key(&server.addr)
                || (state.is_none() && is_synced(server))
            {
                continue;
            }
            // Its synchronization was requested before it was known here.
            let is_released = !is_synced(server) || state.is_some_and(|one| one.follows(addr));
            let standing = match state.and_then(|one| self.lineage.extent(one)) {
                Some(extent) if !extent.has_diverged && !extent.has_own_writes => Standing::Copy,
                _ if is_released => Standing::Released,
                _ => Standing::Kept,
            };
            self.lineage.set_standing(&server.addr, standing);
        }
        match self.state(addr).filter(|state| state.link.is_none() && !state.is_loading) {
            Some(state) if is_new && state.keys > 0 => self.lineage.accept(addr, state),
            Some(state) if !is_new && old != addr => self.follow_other_program(&old, state),
            _ if is_new => self.learn_from_replicas(),
            None if self.recent().is_some_and(|last| last.is_unreplicated) => self.learn_first_id(),
            _ => {}
        }
    }

    /// Sentinels or another dashboard have changed the primary.
    fn follow_other_program(&mut self, old: &str, state: &ServerState) {
        let was_copy = self.lineage.server(self.addr).standing == Standing::Copy && state.keys > 0;
        let has_history = was_copy || self.lineage.extent(state).is_some();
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

    /// The primary was never seen with data. Its replicas show the history if they agree.
    fn learn_from_replicas(&mut self) {
        let is_unasked = |addr: &str| matches!((self.scene.sight)(addr), Sight::Unasked);
        if self.scene.group.servers.iter().any(|one| is_unasked(&one.addr)) {
            return;
        }
        let synced = self.others.iter().filter(|one| is_synced(one));
        let copies: Vec<_> = synced
            .filter_map(|one| Some((&one.addr, self.state(&one.addr)?)))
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
                let known = KnownServer {
                    standing: Standing::Copy,
                    run_id: state.run_id.clone(),
                    is_behind: false,
                };
                self.lineage.servers.insert(addr.clone(), known);
            }
        }
    }

    /// The primary hangs, and was not seen since its first replica has connected. That one has its new id.
    fn learn_first_id(&mut self) {
        let is_first =
            |(_, state): &(&str, &ServerState)| state.follows(self.addr) && state.is_linked();
        let first = self.answering().find(is_first).map(|(_, state)| state.history.clone());
        if let (Sight::Silent(_), Some(id @ Some(_))) = ((self.scene.sight)(self.addr), first) {
            self.lineage.begin_with(id);
        }
    }

    /// Judges the primary, and accepts a new process if nothing speaks against it.
    pub(super) fn judge_primary(&mut self) -> PrimaryState {
        let state = match (self.scene.sight)(self.addr) {
            Sight::Unasked => return PrimaryState::Unasked,
            Sight::Silent(_) => return PrimaryState::Silent,
            Sight::Answer(state) => state,
        };
        let is_impostor =
            self.lineage.impostor.as_ref().is_some_and(|one| one.run_id == state.run_id);
        // Otherwise it was a replica of another server in between. An id without a branch comes with a new backlog.
        let is_continuous = state.branch.is_none() || self.lineage.extent(state).is_some();
        if state.run_id == self.lineage.run_id
            && state.link.is_none()
            && !is_impostor
            && (is_continuous || state.is_loading)
        {
            return self.serve(state);
        }
        if state.is_loading {
            return PrimaryState::Undecided;
        }
        // Another restart does not bring the data back, unless a replication id shows it.
        let was_lost = self.lineage.impostor.is_some();
        let has_file = !was_lost && self.has_whole_file(state);
        if !has_file
            && self.answering().any(|(addr, other)| self.has_more(addr, other, state, was_lost))
        {
            if !is_impostor {
                let impostor = Impostor { run_id: state.run_id.clone(), time: self.scene.now };
                self.lineage.impostor = Some(impostor);
            }
            return PrimaryState::Lost;
        }
        let own = self.lineage.extent(state).map(|extent| extent.offset);
        let is_whole = has_file
            || own.is_some_and(|own| {
                let Some(last) = self.recent() else {
                    return !was_lost && !self.has_rolled_back(state);
                };
                own >= last.offset().max(last.replicated) && !is_impostor
            });
        if self.waits_for_replica(state, is_whole && self.recent().is_some(), is_impostor) {
            return PrimaryState::Undecided;
        }
        if state.link.is_some() {
            let leads = |(addr, other): &(&str, &ServerState)| {
                other.link.is_none() && state.replicates(addr, other)
            };
            let other = self.answering().find(leads).map(|(addr, _)| addr.to_owned());
            // It has copied that server, which will replace it.
            if other.is_some() && own.is_none() && self.lineage.keys > 0 {
                self.note_loss(state, false);
            }
            return PrimaryState::Demoted(other);
        }
        if !is_whole {
            let is_same = state.run_id == self.lineage.run_id;
            self.note_loss(state, own.is_some() || was_lost || is_same);
            self.lineage.keep_all();
        }
        self.serve(state)
    }

    fn serve(&mut self, state: &ServerState) -> PrimaryState {
        self.lineage.accept(self.addr, state);
        // A promotion that was given up may have detached its replica.
        let is_promoting = self.is_promoting();
        if let Some(heir) =
            self.lineage.heir.take_if(|_| !is_promoting).filter(|heir| heir.has_history)
        {
            self.lineage.set_standing(&heir.addr, Standing::Superseded);
        }
        PrimaryState::Serving
    }

    /// Whether another server has data of the group that the primary lacks.
    fn has_more(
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
        let standing = self.lineage.server(addr).standing;
        if other.keys == 0 || standing == Standing::Released || other.replicates(self.addr, primary)
        {
            return false;
        }
        match self.extent(addr) {
            Some(extent) => {
                self.lineage.extent(primary).is_none_or(|own| own.offset < extent.offset)
            }
            // It has restarted, too, or the primary has copied it.
            None => {
                let is_own = other.history == primary.history || other.is_linked();
                standing == Standing::Copy && !is_own && (was_lost || other.keys > primary.keys)
            }
        }
    }

    /// Whether a new process has loaded an append-only file with all writes. Such a file has no replication id, but it grows
    /// with the replication stream.
    fn has_whole_file(&self, state: &ServerState) -> bool {
        let Some(bytes) = state.aof_bytes.filter(|_| state.run_id != self.lineage.run_id) else {
            return false;
        };
        let holders = || {
            self.answering()
                .filter_map(|(addr, other)| Some((self.extent(addr)?.offset, other.keys)))
        };
        let Some(last) = self.recent() else {
            // The number of keys does not show whether their values are old.
            let loaded = state.keys.saturating_add(state.expired_keys);
            return loaded > 0
                && holders().all(|(_, keys)| keys == 0)
                && self.answering().all(|(_, other)| other.keys <= loaded);
        };
        let sent = holders().map(|(offset, _)| offset.saturating_sub(last.offset())).max();
        let growth = sent.unwrap_or_default().saturating_sub(STREAM_SURPLUS_BYTES);
        last.aof_bytes.is_some_and(|before| bytes >= before.saturating_add(growth))
            && state.keys >= last.keys / 2
    }

    /// Whether a replica that was up to date could not continue from the snapshot of the primary, and has copied it.
    fn has_rolled_back(&self, primary: &ServerState) -> bool {
        self.answering().any(|(addr, other)| {
            let known = self.lineage.server(addr);
            let was_current = known.run_id == other.run_id && !known.is_behind;
            was_current
                && primary.branch.is_some()
                && other.branch.is_none()
                && other.replicates(self.addr, primary)
        })
    }

    /// Whether a replica that does not answer may have more data.
    fn waits_for_replica(&self, state: &ServerState, is_whole: bool, is_impostor: bool) -> bool {
        self.others.iter().any(|one| match (self.scene.sight)(&one.addr) {
            Sight::Unasked => true,
            Sight::Silent(time) => {
                let is_copy = self.lineage.server(&one.addr).standing == Standing::Copy;
                let waited = if is_impostor { time } else { state.uptime.max(time) };
                is_copy && !is_whole && waited < REPLICA_PATIENCE
            }
            Sight::Answer(_) => false,
        })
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
