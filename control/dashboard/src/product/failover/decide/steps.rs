//! The steps that give each server of a group its role.
//!
//! Invariants:
//! F-12 a server only gets the order to follow a primary that answers and has the group's data.
//! F-13 a replica is parked while the process at its primary's address lacks data that the replica has. Until
//! the replica is parked, that process is kept from sending its snapshot.

use coordinator::codis3::{GroupServer, SyncState};

use crate::product::failover::lineage::Standing;
use crate::product::failover::observe::Comparing;
use crate::product::failover::{Candidate, PrimaryState, ReplicaState, RoleStep, is_synced};
use crate::product::refusals::RefusalRecord;
use crate::product::server_state::{PARKED, ServerState};

impl Comparing<'_> {
    /// The next steps of a group: first those of its replicas, then those of its primary.
    ///
    /// `successor` is the candidate, if it may take over by itself.
    pub(super) fn steps(
        &self,
        primary: &PrimaryState,
        replicas: &[(String, ReplicaState)],
        successor: Option<&Candidate>,
        has_ended: bool,
    ) -> Vec<RoleStep> {
        debug_assert!(
            self.others.iter().map(|server| &server.addr).eq(replicas.iter().map(|(addr, _)| addr)),
            "a replica must not get the steps for the verdict of another one"
        );
        let policy = self.situation.policy;
        let is_dead = policy.dead_for.is_some() || has_ended;
        let needs_successor = is_dead || *primary == PrimaryState::Lost;
        let successor = match successor {
            Some(candidate) if needs_successor && self.can_catch_up(primary, candidate) => {
                Some(candidate)
            }
            _ => None,
        };
        // A dead primary may restart at any time, also during its failover.
        let may_restart = is_dead && policy.repairs_roles;
        let mut steps = Vec::new();
        for (server, (addr, verdict)) in self.others.iter().zip(replicas) {
            let Some(state) = self.state(addr) else { continue };
            debug_assert!(
                *primary == PrimaryState::Serving || *verdict == ReplicaState::Waiting,
                "a server must not be told to follow a primary that does not serve (F-12)"
            );
            // INVARIANT F-13. A replica that connects to a primary without the data would load
            // its snapshot, and so delete what may be the last copy. Parking prevents that.
            let is_at_risk = self.is_at_risk(primary, state, verdict, may_restart);
            let is_released = self.lineage().server(addr).standing == Standing::Released;
            if is_at_risk && self.is_exposed(addr) && !is_released {
                steps.push(RoleStep::Park(addr.clone()));
            }
            if !self.is_promoting() {
                steps.extend(self.replica_steps(server, state, verdict));
                // Without a failover, clients may use the primary that has lost its data. They must not read
                // different data from this replica.
                if *primary == PrimaryState::Lost
                    && successor.is_none()
                    && server.replica_group
                    && is_synced(server)
                {
                    steps.push(RoleStep::Mark(addr.clone(), SyncState::Syncing));
                }
            }
        }
        if self.is_promoting() {
            return steps;
        }
        // If the primary follows another server, it may have writes of that server. Its next synchronization
        // could overwrite them.
        if *primary == PrimaryState::Lost && self.is_exposed(self.addr) {
            steps.push(RoleStep::Park(self.addr.to_owned()));
        }
        let is_parked = self.state(self.addr).is_some_and(|state| state.follows(PARKED));
        match (successor, primary) {
            (Some(candidate), _) => steps.push(RoleStep::TakeOver(candidate.addr.clone())),
            (None, PrimaryState::Demoted(other))
                if (policy.repairs_roles || is_parked)
                    && (other.is_some() || !self.lineage().run_id.is_empty()) =>
            {
                steps.push(other.clone().map_or(RoleStep::Lead, RoleStep::Adopt));
            }
            _ => {}
        }
        steps
    }

    /// Whether the candidate can get the writes that a lossless promotion needs. A primary that serves again
    /// is only replaced without a loss, so the candidate must then be connected.
    fn can_catch_up(&self, primary: &PrimaryState, candidate: &Candidate) -> bool {
        *primary != PrimaryState::Serving
            || self.state(&candidate.addr).is_some_and(ServerState::is_linked)
    }

    /// Whether the next synchronization of a replica may delete keys that no other server has.
    fn is_at_risk(
        &self,
        primary: &PrimaryState,
        replica: &ServerState,
        verdict: &ReplicaState,
        may_primary_restart: bool,
    ) -> bool {
        match primary {
            PrimaryState::Serving => {
                matches!(verdict, ReplicaState::OnlyCopy | ReplicaState::TooOld)
            }
            PrimaryState::Lost | PrimaryState::Undecided => true,
            // A dead primary may return empty, so its replicas are parked. But a replica without a
            // replication id (before Redis 4.0) is not, because it would forget its offset.
            PrimaryState::Silent if may_primary_restart => replica.history.is_some(),
            // If the replica follows a server outside of the group, nothing shows that the followed server
            // has the replica's data.
            PrimaryState::Silent | PrimaryState::Unasked | PrimaryState::Demoted(_) => {
                let mut servers = self.situation.group.servers.iter();
                self.situation.policy.repairs_roles
                    && !servers.any(|server| replica.follows(&server.addr))
            }
        }
    }

    /// Whether a server waits for a connection, and would then replace its data with whatever the followed
    /// server has.
    fn is_exposed(&self, addr: &str) -> bool {
        let Some(state) = self.state(addr) else { return false };
        let awaits_connection =
            state.link.as_ref().is_some_and(|link| !link.is_up && link.primary != PARKED);
        // INVARIANT I-8. An empty member is protected, too, because the latest writes may have deleted all
        // keys.
        let is_member =
            self.situation.members.as_ref().is_some_and(|members| members.contains_key(addr));
        awaits_connection && (state.keys > 0 || is_member) && !state.is_loading
    }

    /// The steps for a server that answers and should be a replica.
    ///
    /// INVARIANT F-12. Only a serving primary leads to the verdicts for which the server is told to follow.
    fn replica_steps(
        &self,
        server: &GroupServer,
        state: &ServerState,
        verdict: &ReplicaState,
    ) -> Vec<RoleStep> {
        let addr = &server.addr;
        let old_mark = server.action.state;
        if matches!(
            verdict,
            ReplicaState::Following | ReplicaState::Incomplete | ReplicaState::Refusing
        ) && self.needs_refill(addr, state)
        {
            return vec![RoleStep::Refill(addr.clone())];
        }
        let has_data = self.coverage(addr).is_some_and(|coverage| !coverage.has_diverged);
        let is_requested = matches!(old_mark, SyncState::Pending | SyncState::SyncedFailed);
        let should_follow = matches!(verdict, ReplicaState::Astray(_) | ReplicaState::Disconnected)
            && (self.situation.policy.repairs_roles || is_requested || state.follows(PARKED));
        let mark = match verdict {
            ReplicaState::Following | ReplicaState::Behind if !is_synced(server) => {
                SyncState::Synced
            }
            // The server is a primary, and nobody has requested its synchronization. It needs no mark,
            // because proxies do not read from a primary.
            _ if old_mark == SyncState::Nothing && state.link.is_none() && !should_follow => {
                old_mark
            }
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
            // The server is connected to another primary and lacks the group's history, so it may
            // have the keys of another group. The mark `Syncing` stops reads from it.
            ReplicaState::Waiting
                if is_synced(server)
                    && state.is_linked()
                    && !state.follows(self.addr)
                    && !has_data =>
            {
                SyncState::Syncing
            }
            _ => old_mark,
        };

        let mut steps = Vec::new();
        if mark != old_mark {
            steps.push(RoleStep::Mark(addr.clone(), mark));
        }
        // Following replaces the data of the server. Without a permit, that may lose keys (W-3).
        if should_follow && let Some(permit) = self.permit(addr, state) {
            steps.push(RoleStep::Follow(permit));
        }
        steps
    }

    /// Whether a connected replica has restarted with doubtful data, and can load a snapshot instead.
    fn needs_refill(&self, addr: &str, state: &ServerState) -> bool {
        self.situation.policy.repairs_roles
            && self.lineage().refusals.get(addr).is_some_and(RefusalRecord::needs_full_sync)
            && self.state(self.addr).is_some_and(|primary| state.format.reads(primary.format))
    }
}
