//! Compares a group with what its servers report: what is wrong, and the next steps.
//!
//! ```text
//! the group, its lineage, the last answers ──► compare ──► the state of each server, the next lineage, steps
//! ```
//!
//! Pure. Nothing depends on what was done before: a step that has failed is part of the next comparison again. `roles.rs`
//! executes the steps. `status`, the page, the metrics and `drill` show the same comparison.
//!
//! | file          | question                                             |
//! |---------------|------------------------------------------------------|
//! | `catch_up.rs` | what has changed since the lineage was stored?       |
//! | `primary.rs`  | is the process at the primary's address the primary? |
//! | `files.rs`    | is its append-only file complete?                    |
//! | `latest.rs`   | who has the latest writes after a power failure?     |
//! | `members.rs`  | does each other server follow it, and may it?        |
//! | `choice.rs`   | which replica takes over?                            |
//! | `ended.rs`    | may it do that without the timer?                    |
//! | `snapshot.rs` | would the snapshot of the primary destroy data?      |
//!
//! Invariants:
//! F-12 a server only gets the order to follow a primary that answers and has the group's data.
//! F-13 a replica is parked while the process at its primary's address lacks data that the replica has. Until then, that process
//! is kept from sending its snapshot.

mod catch_up;
mod choice;
mod ended;
mod files;
mod latest;
mod members;
mod primary;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinator::codis3::{Group, GroupServer, PromotingState, SyncState};

pub use self::choice::Candidate;
use self::latest::Latest;
pub(crate) use self::members::ReplicaState;
pub(crate) use self::primary::PrimaryState;
use super::lineage::{Extent, Lineage, Standing};
use super::recent::{Recent, Recents};
use super::server_state::{PARKED, ServerState};

/// After this time, a primary that has returned without its data may have writes of clients. An operator decides then.
const IMPOSTOR_SECONDS_MAX: u64 = 60;

/// The last answer of a server.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Sight<'a> {
    /// There is no recent one.
    Unasked,
    /// It has not answered for so long.
    Silent(Duration),
    Answer(&'a ServerState),
}

/// What the dashboard may do by itself.
#[derive(Clone, Debug, Default)]
pub(crate) struct Mandate {
    /// Otherwise, it only executes requested synchronizations, and keeps data safe.
    pub(crate) repairs_roles: bool,
    /// For how long the primary has been silent, if it is dead, or has been loading after a restart.
    pub(crate) dead_for: Option<Duration>,
    /// The primary refuses the connections of most observers, and the replicas have been asked since.
    pub(crate) is_refusing: bool,
    /// Why no replica replaces a dead primary.
    pub(crate) obstacle_if_dead: Option<String>,
    /// The same for one that has returned without its data.
    pub(crate) obstacle_if_lost: Option<String>,
}

/// Everything that a comparison depends on.
pub(crate) struct Scene<'a> {
    pub(crate) group: &'a Group,
    pub(crate) sight: &'a dyn Fn(&str) -> Sight<'a>,
    pub(crate) recents: &'a Recents,
    /// The address of another server of the product with the run id of this one.
    pub(crate) twin: &'a dyn Fn(&str) -> Option<String>,
    pub(crate) maintained: &'a BTreeSet<String>,
    /// Slots migrate from or to the group.
    pub(crate) is_migrating: bool,
    /// Proxies send no requests to a new process of the primary before it is accepted.
    pub(crate) is_guarded: bool,
    /// The in-sync set, if writes are durable.
    pub(crate) members: Option<routing::durability::RunIds>,
    pub(crate) mandate: &'a Mandate,
    /// Seconds since 1970.
    pub(crate) now: u64,
}

/// A change that brings a group closer to what it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RoleStep {
    /// This replica stops following, and keeps its data.
    Park(String),
    /// This server follows the primary.
    Follow(String),
    /// This replica gets a snapshot of the primary, although it could continue.
    Refill(String),
    /// The primary stops being a replica.
    Lead,
    /// The product notes whether this server has the primary's data.
    Mark(String, SyncState),
    /// The candidate replaces the primary.
    TakeOver(String),
    /// This server becomes the primary of the product, because the primary follows it.
    Adopt(String),
}

/// The result of [`compare`].
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    /// To be stored if it has changed.
    pub(crate) lineage: Lineage,
    pub(crate) primary: PrimaryState,
    /// All other servers, in the order of the group.
    pub(crate) replicas: Vec<(String, ReplicaState)>,
    /// How much of the data each server has, by address.
    pub(crate) extents: BTreeMap<String, Extent>,
    /// The servers that were not behind when the primary was last seen.
    pub(crate) current: BTreeSet<String>,
    /// The members of the in-sync set that have kept running, so they have all acknowledged writes.
    pub(crate) complete: BTreeSet<String>,
    /// The server that has most of the keys which the serving primary has lost.
    pub(crate) rescuer: Option<String>,
    /// The replica that takes over, or why none does.
    pub(crate) candidate: Result<Candidate, String>,
    /// Set if all members of the in-sync set have restarted, and the candidate has the latest writes.
    pub(crate) latest: Option<Latest>,
    /// After such a restart, the members of which it is unknown whether their writes end before those of the primary.
    pub(crate) unordered: BTreeSet<String>,
    /// Why the candidate does not take over by itself.
    pub(crate) obstacle: Option<String>,
    /// The process of the primary has ended, and the candidate takes over without the timer.
    pub(crate) has_ended: bool,
    /// The primary, if it is about to overwrite a server that is not parked yet. It must disconnect its replicas.
    pub(crate) harmful_sender: Option<String>,
    pub(crate) steps: Vec<RoleStep>,
}

impl Comparison {
    /// The servers that answer, but do not have their role.
    pub(crate) fn wrong_roles(&self) -> impl Iterator<Item = &String> {
        let is_wrong = |verdict: &ReplicaState| {
            matches!(
                verdict,
                ReplicaState::Astray(_)
                    | ReplicaState::OnlyCopy
                    | ReplicaState::TooOld
                    | ReplicaState::Twin(_)
            )
        };
        let primary = matches!(self.primary, PrimaryState::Demoted(_) | PrimaryState::Lost);
        let replicas = self.replicas.iter().filter(move |(_, verdict)| is_wrong(verdict));
        replicas.map(|(addr, _)| addr).chain(primary.then_some(&self.lineage.primary))
    }
}

/// A comparison in progress.
struct Comparing<'a> {
    scene: &'a Scene<'a>,
    /// The address of the primary.
    addr: &'a str,
    others: &'a [GroupServer],
    lineage: Lineage,
}

/// Compares a group. `None`: it has no server.
pub(crate) fn compare<'a>(scene: &'a Scene<'a>, lineage: &Lineage) -> Option<Comparison> {
    let (first, others) = scene.group.servers.split_first()?;
    let mut it = Comparing { scene, addr: &first.addr, others, lineage: lineage.clone() };
    it.follow_product();
    it.count_refusals();
    let primary = it.judge_primary();
    it.follow_full_syncs(&primary);
    let replicas: Vec<_> =
        others.iter().map(|one| (one.addr.clone(), it.judge_replica(one, &primary))).collect();
    let latest = it.latest_member().filter(|_| primary == PrimaryState::Lost);
    let candidate =
        latest.as_ref().map_or_else(|| it.choose(&primary), |latest| Ok(latest.candidate.clone()));
    let obstacle = it.obstacle(&primary);
    let successor = candidate.as_ref().ok().filter(|_| obstacle.is_none());
    let has_ended = successor.is_some_and(|candidate| it.may_replace_early(&primary, candidate));
    let steps = it.steps(&primary, &replicas, successor, has_ended);
    let addrs = || scene.group.servers.iter().map(|server| &server.addr);
    let extents = addrs().filter_map(|addr| Some((addr.clone(), it.extent(addr)?))).collect();
    let current = addrs().filter(|addr| it.currency(addr).is_ok()).cloned().collect();
    let unordered = others.iter().map(|one| &one.addr).filter(|addr| it.is_unordered_member(addr));
    Some(Comparison {
        complete: addrs().filter(|addr| it.is_complete_member(addr)).cloned().collect(),
        unordered: unordered.cloned().collect(),
        rescuer: it.rescuer(&replicas),
        harmful_sender: it.is_snapshot_harmful(&primary, &steps).then(|| first.addr.clone()),
        lineage: it.lineage,
        primary,
        replicas,
        extents,
        current,
        candidate,
        latest,
        obstacle,
        has_ended,
        steps,
    })
}

/// Whether proxies may read from a server, and migrations wait for it.
fn is_synced(server: &GroupServer) -> bool {
    matches!(server.action.state, SyncState::Nothing | SyncState::Synced)
}

impl<'a> Comparing<'a> {
    fn state(&self, addr: &str) -> Option<&'a ServerState> {
        match (self.scene.sight)(addr) {
            Sight::Answer(state) => Some(state),
            Sight::Unasked | Sight::Silent(_) => None,
        }
    }

    /// The other servers that answer.
    fn answering(&self) -> impl Iterator<Item = (&'a str, &'a ServerState)> {
        self.others.iter().filter_map(|one| Some((one.addr.as_str(), self.state(&one.addr)?)))
    }

    /// The last answers of the accepted primary.
    fn recent(&self) -> Option<&'a Recent> {
        self.scene.recents.of(&self.lineage.primary, &self.lineage.run_id)
    }

    /// How much of the data a server has.
    fn extent(&self, addr: &str) -> Option<Extent> {
        let state = self.state(addr)?;
        if state.history.is_some() {
            return self.lineage.extent(state).or_else(|| self.extent_before_restart(addr, state));
        }
        // Without a replication id: the process has followed the accepted primary, and no other one since.
        let (known, link) = (self.lineage.server(addr), state.link.as_ref()?);
        let is_other = self.state(self.addr).is_some_and(|one| one.run_id != self.lineage.run_id);
        let has_data = (known.standing, &known.run_id) == (Standing::Copy, &state.run_id)
            && (link.primary == self.addr || link.primary == PARKED)
            && !(link.is_syncing || (link.is_up && is_other));
        has_data.then_some(Extent {
            offset: state.offset,
            has_diverged: false,
            has_own_writes: false,
        })
    }

    /// Whether a server would replace its data with whatever the server that it follows has next.
    fn is_exposed(&self, addr: &str) -> bool {
        let Some(state) = self.state(addr) else { return false };
        let waits = state.link.as_ref().is_some_and(|link| !link.is_up && link.primary != PARKED);
        // INVARIANT I-8: the latest writes may have deleted all keys.
        let is_member =
            self.scene.members.as_ref().is_some_and(|members| members.contains_key(addr));
        waits && (state.keys > 0 || is_member) && !state.is_loading
    }

    fn is_promoting(&self) -> bool {
        self.scene.group.promoting.state != PromotingState::Nothing
    }

    fn obstacle(&self, primary: &PrimaryState) -> Option<String> {
        let mandate = self.scene.mandate;
        if self.lineage.restores_until.is_some() {
            return Some("an operator restores it from a file".to_owned());
        }
        if *primary != PrimaryState::Lost {
            return mandate.obstacle_if_dead.clone();
        }
        let since = self.lineage.impostor.as_ref().map_or(0, |impostor| impostor.time);
        let is_old =
            self.lineage.run_id.is_empty() || self.scene.now > since + IMPOSTOR_SECONDS_MAX;
        let has_keys = self.state(self.addr).is_some_and(|state| state.keys > 0);
        mandate.obstacle_if_lost.clone().or_else(|| {
            let is_open = self.lineage.run_id.is_empty() || (is_old && has_keys);
            is_open.then(|| "clients may have written to it since".to_owned())
        })
    }

    /// `successor`: the candidate, if it may take over by itself.
    fn steps(
        &self,
        primary: &PrimaryState,
        replicas: &[(String, ReplicaState)],
        successor: Option<&Candidate>,
        has_ended: bool,
    ) -> Vec<RoleStep> {
        let mandate = self.scene.mandate;
        let is_dead = mandate.dead_for.is_some() || has_ended;
        let successor = successor.filter(|_| is_dead || *primary == PrimaryState::Lost);
        // A primary that answers again is only replaced without a loss, so its successor has to catch up.
        let is_linked = |it: &&Candidate| self.state(&it.addr).is_some_and(ServerState::is_linked);
        let successor = successor.filter(|it| *primary != PrimaryState::Serving || is_linked(it));
        // A dead primary may restart at any time, also during its failover.
        let may_restart = is_dead && mandate.repairs_roles;
        let mut steps = Vec::new();
        for (server, (addr, verdict)) in self.others.iter().zip(replicas) {
            let Some(state) = self.state(addr) else { continue };
            // INVARIANT F-13.
            let is_at_risk = match primary {
                PrimaryState::Serving => {
                    matches!(verdict, ReplicaState::OnlyCopy | ReplicaState::TooOld)
                }
                PrimaryState::Lost | PrimaryState::Undecided => true,
                // Before Redis 4.0, a parked replica forgets its offset.
                PrimaryState::Silent if may_restart => state.history.is_some(),
                // Nothing shows that another server has its data.
                PrimaryState::Silent | PrimaryState::Unasked | PrimaryState::Demoted(_) => {
                    let mut servers = self.scene.group.servers.iter();
                    mandate.repairs_roles && !servers.any(|one| state.follows(&one.addr))
                }
            };
            let is_released = self.lineage.server(addr).standing == Standing::Released;
            if is_at_risk && self.is_exposed(addr) && !is_released {
                steps.push(RoleStep::Park(addr.clone()));
            }
            if !self.is_promoting() {
                steps.extend(self.replica_steps(server, state, verdict));
                // Clients use the primary meanwhile, which has other data.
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
        // It follows another server, and may have writes of that one.
        if *primary == PrimaryState::Lost && self.is_exposed(self.addr) {
            steps.push(RoleStep::Park(self.addr.to_owned()));
        }
        match (successor, primary) {
            (Some(candidate), _) => steps.push(RoleStep::TakeOver(candidate.addr.clone())),
            (None, PrimaryState::Demoted(other))
                if mandate.repairs_roles
                    && (other.is_some() || !self.lineage.run_id.is_empty()) =>
            {
                steps.push(other.clone().map_or(RoleStep::Lead, RoleStep::Adopt));
            }
            _ => {}
        }
        steps
    }
}

#[cfg(test)]
mod tests;
