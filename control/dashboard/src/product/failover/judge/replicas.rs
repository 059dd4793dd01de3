//! Whether the other servers of a group follow its primary.

use crate::product::failover::lineage::Standing;
use crate::product::failover::observe::Comparing;
use crate::product::failover::{Observation, ReplicaState};
use crate::product::server_state::{PARKED, ServerState};

/// A request needs at least this many bytes for each key that it creates or deletes.
const KEY_BYTES_MIN: u64 = 7;

impl Comparing<'_> {
    /// Judges a server that should be a replica. `serving` is the answer of the primary, if the primary
    /// serves. The first rule that applies decides.
    pub(crate) fn judge_replica(&self, addr: &str, serving: Option<&ServerState>) -> ReplicaState {
        let state = match (self.situation.observation)(addr) {
            Observation::Unasked => return ReplicaState::Unasked,
            Observation::Silent(_) => return ReplicaState::Silent,
            Observation::Answer(state) => state,
        };
        let Some(primary) = serving else { return ReplicaState::Waiting };
        if let Some(twin) = (self.situation.twin)(addr) {
            return ReplicaState::Twin(twin);
        }
        if state.replicates(self.addr, primary) && !self.is_chained(state, primary) {
            return self.judge_connected(addr, state, primary);
        }
        if state.is_loading {
            return ReplicaState::Loading;
        }
        // Following would replace the data of the server, and nothing proves that the primary has its writes
        // (W-3).
        if self.permit(addr, state).is_none() {
            return ReplicaState::OnlyCopy;
        }
        if self.lineage().server(addr).standing != Standing::Released && !state.can_follow(primary)
        {
            return ReplicaState::TooOld;
        }
        self.judge_link(addr, state, primary)
    }

    /// Whether a server follows another replica. Any other address may be a second name of the primary.
    fn is_chained(&self, state: &ServerState, primary: &ServerState) -> bool {
        let is_in_group = self.others.iter().any(|other| state.follows(&other.addr));
        let mut listed = primary.replicas.iter();
        is_in_group || listed.any(|(addr, _)| state.follows(addr) && addr != self.addr)
    }

    /// Judges a server that receives the writes of the primary.
    fn judge_connected(
        &self,
        addr: &str,
        state: &ServerState,
        primary: &ServerState,
    ) -> ReplicaState {
        let lacks_keys = self.lacks_keys(addr, state, primary);
        // A replica also refuses writes when its memory is full, and no synchronization ends that.
        // So it counts as `Incomplete` instead of `Refusing`.
        let is_full = lacks_keys && state.evicts_as_replica;
        if self.lineage().has_refused(addr) && !is_full {
            ReplicaState::Refusing
        } else if lacks_keys {
            ReplicaState::Incomplete
        } else if self.is_behind(state.offset) {
            ReplicaState::Behind
        } else {
            ReplicaState::Following
        }
    }

    /// Whether a connected replica lacks keys. If the answers do not show it, the last finding stays.
    pub(crate) fn lacks_keys(
        &self,
        addr: &str,
        state: &ServerState,
        primary: &ServerState,
    ) -> bool {
        has_too_few_keys(state, primary).unwrap_or_else(|| self.lineage().server(addr).lacks_keys)
    }

    /// Judges a server that may follow the primary, but does not receive its writes.
    fn judge_link(&self, addr: &str, state: &ServerState, primary: &ServerState) -> ReplicaState {
        let Some(link) = &state.link else { return ReplicaState::Astray(None) };
        // Only the ports are compared, because the primary may list the replica under another host.
        let has_port = |listed: &str| listed.rsplit(':').next() == addr.rsplit(':').next();
        let awaits_snapshot =
            primary.replicas.iter().any(|(listed, is_online)| !is_online && has_port(listed));
        if link.primary == self.addr {
            let is_loading = link.is_syncing || link.is_up || awaits_snapshot;
            return if is_loading { ReplicaState::Loading } else { ReplicaState::Disconnected };
        }

        let may_be_second_name = !self.is_chained(state, primary) && link.primary != PARKED;
        if awaits_snapshot && !link.is_up && may_be_second_name {
            ReplicaState::Loading
        } else {
            ReplicaState::Astray(Some(link.primary.clone()))
        }
    }
}

/// Whether a connected replica lacks keys. `None`: the writes between the two answers may explain the difference.
fn has_too_few_keys(replica: &ServerState, primary: &ServerState) -> Option<bool> {
    if replica.evicts_as_replica && !primary.is_cache {
        return Some(true);
    }
    if replica.is_loading || primary.is_loading {
        return None;
    }
    // A replica of a cache may lack half of the keys, because a part of them is better than no
    // failover. Any other replica may lack one percent.
    let tolerated = primary.keys / if primary.is_cache { 2 } else { 100 };
    let missing = primary.keys.saturating_sub(replica.keys).saturating_sub(tolerated);
    if missing == 0 {
        return Some(false);
    }
    let explained_by_writes = primary.offset.abs_diff(replica.offset) / KEY_BYTES_MIN;
    if missing > explained_by_writes { Some(true) } else { None }
}
