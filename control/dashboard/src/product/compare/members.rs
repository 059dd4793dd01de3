//! Whether the other servers of a group follow its primary, and whether their data may be replaced.
//!
//! INVARIANT D-9: a server only becomes a replica by itself if one of these holds.
//!
//! * It has no keys.
//! * Its replication ids, or the sizes of the append-only files, show that the primary has all its writes.
//! * It was a replica of the group, has restarted or followed another server, and the group has lost nothing since.
//!   If the primary has restarted, too, the replica's data may be the newer one.
//! * A promotion has superseded it, or an operator has released it.

use coordinator::codis3::{GroupServer, SyncState};

use super::files::file_sizes;
use super::{Comparing, PrimaryState, RoleStep, Sight, is_synced};
use crate::product::lineage::{KnownServer, Standing};
use crate::product::recent::BEHIND_MAX;
use crate::product::refusals::RefusalRecord;
use crate::product::server_state::{PARKED, ServerState};

/// A request needs so many bytes for each key that it creates or deletes.
const KEY_BYTES_MIN: u64 = 7;

/// The state of a server that should be a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaState {
    Unasked,
    Silent,
    /// The primary does not serve the group, so this server is left as it is.
    Waiting,
    /// It receives the writes of the primary.
    Following,
    /// It says so, but lacks writes that are older than [`BEHIND_MAX`].
    Behind,
    /// It receives the writes, but lacks keys of the primary.
    Incomplete,
    /// It receives the writes, but has refused some.
    Refusing,
    /// It receives the data of the primary, or loads its own.
    Loading,
    /// It follows the primary, but has no connection.
    Disconnected,
    /// It is a primary, or follows this other address.
    Astray(Option<String>),
    /// It does not follow, and may have the only copy of some keys.
    OnlyCopy,
    /// It cannot load the snapshots of the primary.
    TooOld,
    /// It is the same process as this server.
    Twin(String),
}

impl Comparing<'_> {
    /// Notes which servers have refused commands.
    pub(super) fn count_refusals(&mut self) {
        let primary = self.state(self.addr);
        let servers = &self.scene.group.servers;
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
        let Some(primary) = self.state(self.addr).filter(|_| *verdict == PrimaryState::Serving)
        else {
            return;
        };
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

    /// Whether a connected replica has restarted with doubtful data, and can load a snapshot instead.
    fn needs_refill(&self, addr: &str, state: &ServerState) -> bool {
        self.scene.mandate.repairs_roles
            && self.lineage.refusals.get(addr).is_some_and(RefusalRecord::needs_full_sync)
            && self.state(self.addr).is_some_and(|primary| state.format.reads(primary.format))
    }

    /// Judges a server, and notes what is known of it.
    pub(super) fn judge_replica(
        &mut self,
        server: &GroupServer,
        primary: &PrimaryState,
    ) -> ReplicaState {
        let addr = &server.addr;
        let serving = self.state(self.addr).filter(|_| *primary == PrimaryState::Serving);
        if let Some(known) = self.lineage.servers.get_mut(addr).filter(|_| serving.is_some()) {
            // Offsets do not show that it falls behind: they only count from the first connection of a replica.
            known.before_restart.take_if(|it| self.scene.now > it.time + BEHIND_MAX.as_secs());
        }
        let (state, primary) = match ((self.scene.sight)(addr), serving) {
            (Sight::Unasked, _) => return ReplicaState::Unasked,
            (Sight::Silent(time), _) => {
                if let Some(known) = self.lineage.servers.get_mut(addr) {
                    known.is_behind |= serving.is_some() && time > BEHIND_MAX;
                }
                return ReplicaState::Silent;
            }
            (Sight::Answer(_), None) => return ReplicaState::Waiting,
            (Sight::Answer(state), Some(primary)) => (state, primary),
        };
        if let Some(twin) = (self.scene.twin)(addr) {
            return ReplicaState::Twin(twin);
        }
        let is_behind = |offset| self.recent().and_then(|last| last.is_behind(offset));
        let followed = state.link.as_ref().map(|link| &link.primary);
        // Any other address may be a second name of the primary.
        let is_chained = self.others.iter().any(|one| Some(&one.addr) == followed)
            || primary.replicas.iter().any(|(one, _)| Some(one) == followed && one != self.addr);
        if state.replicates(self.addr, primary) && !is_chained {
            return self.judge_connected(addr, state, primary);
        }
        let is_behind =
            self.extent(addr).is_none_or(|extent| is_behind(extent.offset) == Some(true));
        let may_replace = self.may_replace(addr, state);
        let known = self.lineage.servers.entry(addr.clone()).or_default();
        known.is_behind |= is_behind;
        if state.is_loading {
            return ReplicaState::Loading;
        }
        if !may_replace {
            // Also after a restart, when its replication ids no longer show it.
            known.standing = Standing::Kept;
            return ReplicaState::OnlyCopy;
        }
        if known.standing != Standing::Released && !state.can_follow(primary) {
            return ReplicaState::TooOld;
        }
        let port = |addr: &str| addr.rsplit(':').next().map(str::to_owned);
        let is_listed =
            primary.replicas.iter().any(|(one, is_online)| !is_online && port(one) == port(addr));
        match &state.link {
            Some(link)
                if link.primary == self.addr && (link.is_syncing || link.is_up || is_listed) =>
            {
                ReplicaState::Loading
            }
            Some(link) if link.primary == self.addr => ReplicaState::Disconnected,
            Some(link) if is_listed && !link.is_up && !is_chained && link.primary != PARKED => {
                ReplicaState::Loading
            }
            _ => ReplicaState::Astray(followed.cloned()),
        }
    }

    /// Judges a server that receives the writes of the primary.
    fn judge_connected(
        &mut self,
        addr: &str,
        state: &ServerState,
        primary: &ServerState,
    ) -> ReplicaState {
        let is_behind = self.recent().and_then(|last| last.is_behind(state.offset)) == Some(true);
        let before = self.lineage.server(addr);
        let lacks_keys = lacks_keys(state, primary).unwrap_or(before.lacks_keys);
        let known = KnownServer {
            is_behind,
            lacks_keys,
            file_sizes: file_sizes(before.file_sizes, state, primary),
            uneven_files: self.uneven_files(&before, state, primary),
            ..KnownServer::copy(state)
        };
        self.lineage.servers.insert(addr.to_owned(), known);
        match (lacks_keys, is_behind) {
            // It also refuses writes when it is full, and no synchronization ends that.
            (true, _) if state.evicts_as_replica => ReplicaState::Incomplete,
            _ if self.lineage.has_refused(addr) => ReplicaState::Refusing,
            (true, _) => ReplicaState::Incomplete,
            (false, true) => ReplicaState::Behind,
            (false, false) => ReplicaState::Following,
        }
    }

    /// See the module.
    fn may_replace(&self, addr: &str, state: &ServerState) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::UnguardedReplica) {
            return true;
        }
        let known = self.lineage.server(addr);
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

    /// See [`super::Comparison::rescuer`].
    pub(super) fn rescuer(&self, replicas: &[(String, ReplicaState)]) -> Option<String> {
        let keys = |addr: &str| self.state(addr).map_or(0, |state| state.keys);
        let kept = replicas
            .iter()
            .filter(|(_, verdict)| *verdict == ReplicaState::OnlyCopy)
            .map(|(addr, _)| addr);
        kept.filter(|addr| self.lineage.server(addr).has_lost_keys(keys(addr), keys(self.addr)))
            .max_by_key(|addr| keys(addr))
            .cloned()
    }

    /// The number of the group's servers that follow this one.
    fn followers_of(&self, addr: &str) -> usize {
        self.answering().filter(|(_, state)| state.follows(addr)).count()
    }

    /// The steps for a server that answers. INVARIANT F-12: only a serving primary leads to these verdicts.
    pub(super) fn replica_steps(
        &self,
        server: &GroupServer,
        state: &ServerState,
        verdict: &ReplicaState,
    ) -> Vec<RoleStep> {
        let (addr, now) = (&server.addr, server.action.state);
        if matches!(
            verdict,
            ReplicaState::Following | ReplicaState::Incomplete | ReplicaState::Refusing
        ) && self.needs_refill(addr, state)
        {
            return vec![RoleStep::Refill(addr.clone())];
        }
        let has_data = self.extent(addr).is_some_and(|extent| !extent.has_diverged);
        let is_requested = matches!(now, SyncState::Pending | SyncState::SyncedFailed);
        let follows = matches!(verdict, ReplicaState::Astray(_) | ReplicaState::Disconnected)
            && (self.scene.mandate.repairs_roles || is_requested || state.follows(PARKED));
        let mark = match verdict {
            ReplicaState::Following | ReplicaState::Behind if !is_synced(server) => {
                SyncState::Synced
            }
            // Nobody has requested its synchronization, and proxies do not read from a primary.
            _ if now == SyncState::Nothing && state.link.is_none() && !follows => now,
            ReplicaState::Incomplete
            | ReplicaState::Refusing
            | ReplicaState::OnlyCopy
            | ReplicaState::TooOld
            | ReplicaState::Twin(_) => SyncState::SyncedFailed,
            ReplicaState::Loading if is_requested && state.follows(self.addr) => SyncState::Syncing,
            ReplicaState::Loading | ReplicaState::Disconnected | ReplicaState::Astray(_)
                if is_synced(server) && !has_data =>
            {
                SyncState::Syncing
            }
            // Reads must not return the keys of another group.
            ReplicaState::Waiting
                if is_synced(server)
                    && state.is_linked()
                    && !state.follows(self.addr)
                    && !has_data =>
            {
                SyncState::Syncing
            }
            _ => now,
        };
        let mark = (mark != now).then(|| RoleStep::Mark(addr.clone(), mark));
        mark.into_iter().chain(follows.then(|| RoleStep::Follow(addr.clone()))).collect()
    }
}

/// Whether a connected replica lacks keys. `None`: the writes between the two answers may explain the difference.
fn lacks_keys(replica: &ServerState, primary: &ServerState) -> Option<bool> {
    if replica.evicts_as_replica && !primary.is_cache {
        return Some(true);
    }
    if replica.is_loading || primary.is_loading {
        return None;
    }
    // For a cache, a part of the keys is better than no failover.
    let tolerated = primary.keys / if primary.is_cache { 2 } else { 100 };
    match primary.keys.saturating_sub(replica.keys).saturating_sub(tolerated) {
        0 => Some(false),
        missing => {
            (missing > primary.offset.abs_diff(replica.offset) / KEY_BYTES_MIN).then_some(true)
        }
    }
}
