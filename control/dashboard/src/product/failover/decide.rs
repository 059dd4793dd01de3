//! Decides what happens next in an observed group. Deciding changes nothing, not even the lineage.
//!
//! | file          | question                                        |
//! |---------------|-------------------------------------------------|
//! | `choice.rs`   | which replica takes over?                       |
//! | `ended.rs`    | may it do that without the timer?               |
//! | `steps.rs`    | who serves, who follows, and who is parked?     |
//! | `snapshot.rs` | would the snapshot of the primary destroy data? |

pub(super) mod choice;
mod ended;
mod snapshot;
mod steps;

use std::collections::{BTreeMap, BTreeSet};

use super::observe::{Comparing, Observed};
use super::obstacle::Obstacle;
use super::order::Proof;
use super::{Candidate, Comparison, PrimaryState, ReplicaState};

/// After this time, a primary that has returned without its data may have writes of clients. An operator decides then.
const IMPOSTOR_SECONDS_MAX: u64 = 60;

/// Derives the candidate, the obstacle and the next steps of a group from what was observed.
pub(super) fn decide(Observed { group, primary, replicas }: Observed<'_>) -> Comparison {
    let has_lost_data = primary == PrimaryState::Lost;
    let latest_member = if has_lost_data { group.latest_member() } else { None };
    let candidate = match latest_member {
        Some(addr) => {
            let offset = group.coverage(addr).map_or(0, |coverage| coverage.offset);
            Ok(Candidate { addr: addr.to_owned(), offset })
        }
        None => group.choose(&primary),
    };
    let has_candidate_restarted = latest_member.is_some()
        || candidate.as_ref().is_ok_and(|best| group.has_acknowledged_writes_on_disk(&best.addr));

    // Only these servers are offered as a remedy. The promotion of another one could hide
    // acknowledged writes (W-3).
    let lossless = group.servers_where(|addr| {
        let is_chosen =
            latest_member.is_none() && candidate.as_ref().is_ok_and(|best| best.addr == addr);
        (is_chosen && !group.may_have_new_writes(&primary))
            || (has_lost_data && addr != group.addr && group.has_all_writes(addr))
    });

    let obstacle = group.obstacle(&primary);
    let successor = if obstacle.is_none() { candidate.as_ref().ok() } else { None };
    let has_ended = successor.is_some_and(|successor| group.may_replace_early(&primary, successor));
    let steps = group.steps(&primary, &replicas, successor, has_ended);

    let servers = group.situation.group.servers.iter();
    let coverages =
        servers.filter_map(|server| Some((server.addr.clone(), group.coverage(&server.addr)?)));
    Comparison {
        coverages: coverages.collect(),
        current: group.servers_where(|addr| group.current_offset(addr).is_ok()),
        members: group.servers_where(|addr| group.was_member(addr)),
        complete: group.servers_where(|addr| {
            group.is_complete_member(addr) || group.has_acknowledged_writes_on_disk(addr)
        }),
        proofs: group
            .answering()
            .map(|(addr, _)| (addr.to_owned(), group.proofs_of(addr)))
            .collect(),
        has_candidate_restarted,
        lossless,
        awaited_member: group.awaited_member().map(str::to_owned),
        has_outdated_file: group.has_loaded_outdated_file(),
        awaited_copy: group.awaited_copy().map(str::to_owned),
        rescuer: group.rescuer(&replicas),
        harmful_sender: group.is_snapshot_harmful(&primary, &steps).then(|| group.addr.to_owned()),
        lineage: group.into_lineage(),
        primary,
        replicas,
        candidate,
        obstacle,
        has_ended,
        steps,
    }
}

impl Comparing<'_> {
    fn servers_where(&self, condition: impl Fn(&str) -> bool) -> BTreeSet<String> {
        let addrs = self.situation.group.servers.iter().map(|server| &server.addr);
        addrs.filter(|addr| condition(addr)).cloned().collect()
    }

    /// The servers whose writes the server `own` has, each with the proof.
    fn proofs_of(&self, own: &str) -> BTreeMap<String, Proof> {
        let addrs = self.situation.group.servers.iter().map(|server| &server.addr);
        let others = addrs.filter(|other| *other != own);
        others.filter_map(|other| Some((other.clone(), self.prove(own, other)?))).collect()
    }

    /// Whether each server that may have acknowledged writes is empty, or is proven to have
    /// none that the server `own` lacks.
    fn has_all_writes(&self, own: &str) -> bool {
        let has_no_more = |other: &str| {
            self.state(other).is_some_and(|state| state.keys == 0)
                || self.prove(own, other).is_some()
        };
        // If `own` was a member, the servers outside of the in-sync set can be ignored, because
        // they have no acknowledged write that all members lack.
        let must_be_covered = |other: &str| {
            let is_member =
                self.situation.members.as_ref().is_some_and(|all| all.contains_key(other));
            is_member || other == self.addr || !self.was_member(own)
        };
        let addrs = self.situation.group.servers.iter().map(|server| server.addr.as_str());
        self.state(own).is_some()
            && addrs.filter(|other| *other != own && must_be_covered(other)).all(has_no_more)
    }

    /// Whether clients may have got acknowledgements from a process that lacks earlier writes.
    fn may_have_new_writes(&self, primary: &PrimaryState) -> bool {
        let Some(state) = self.state(self.addr) else { return false };
        let has_own_writes = state.link.is_none() && state.possible_writes != Some(0);
        *primary == PrimaryState::Lost
            && self.situation.members.is_none()
            && state.keys > 0
            && (has_own_writes || self.has_run_between(self.addr))
    }

    /// Why no replica takes over by itself. `None`: the candidate may take over.
    fn obstacle(&self, primary: &PrimaryState) -> Option<Obstacle> {
        let policy = self.situation.policy;
        // A restore gives the primary other data on purpose. A failover would undo it.
        if self.lineage().restores_until.is_some() {
            return Some(Obstacle::Restore);
        }
        if *primary != PrimaryState::Lost {
            return policy.obstacle_if_dead.clone();
        }
        if let Some(obstacle) = &policy.obstacle_if_lost {
            return Some(obstacle.clone());
        }

        // The primary is back without its data, and clients may have written to it since.
        // A failover would discard those writes, so an operator decides.
        let is_predecessor_unknown = self.lineage().run_id.is_empty();
        if is_predecessor_unknown {
            return Some(Obstacle::NewWrites);
        }
        let returned_at = self.lineage().impostor.as_ref().map_or(0, |impostor| impostor.time);
        let has_run_long = self.situation.now > returned_at + IMPOSTOR_SECONDS_MAX;
        let has_keys = self.state(self.addr).is_some_and(|state| state.keys > 0);
        if has_run_long && has_keys {
            return Some(Obstacle::NewWrites);
        }
        None
    }

    /// The server that has most of the keys which the serving primary has lost.
    fn rescuer(&self, replicas: &[(String, ReplicaState)]) -> Option<String> {
        let keys = |addr: &str| self.state(addr).map_or(0, |state| state.keys);
        let kept = replicas
            .iter()
            .filter(|(_, verdict)| *verdict == ReplicaState::OnlyCopy)
            .map(|(addr, _)| addr);
        kept.filter(|addr| self.lineage().server(addr).has_lost_keys(keys(addr), keys(self.addr)))
            .max_by_key(|addr| keys(addr))
            .cloned()
    }
}
