//! Brings the lineage of a group up to date with the last answers of its servers.
//!
//! INVARIANT W-1: only the module `observe` and its submodules change the lineage of a group. All other parts
//! of a comparison can only read the lineage.

mod catch_up;
mod files;
mod primary;
mod replicas;

use coordinator::codis3::{GroupServer, PromotingState};

use super::lineage::Lineage;
use super::recent::Recent;
use super::{Observation, PrimaryState, ReplicaState, Situation};
use crate::product::server_state::ServerState;

/// A group with its lineage, while it is compared.
pub(super) struct Comparing<'a> {
    pub(super) situation: &'a Situation<'a>,
    /// The address of the primary.
    pub(super) addr: &'a str,
    pub(super) others: &'a [GroupServer],
    lineage: Lineage,
}

/// A group whose lineage is up to date, with the states of its servers.
pub(super) struct Observed<'a> {
    pub(super) group: Comparing<'a>,
    pub(super) primary: PrimaryState,
    /// By address, in the order of the group.
    pub(super) replicas: Vec<(String, ReplicaState)>,
}

/// Observes a group with this stored lineage. Returns `None` for a group without servers.
pub(super) fn observe<'a>(situation: &'a Situation<'a>, stored: &Lineage) -> Option<Observed<'a>> {
    let (first, others) = situation.group.servers.split_first()?;
    let mut group = Comparing { situation, addr: &first.addr, others, lineage: stored.clone() };

    // ORDER: each step reads what the earlier ones have noted.
    group.follow_product();
    group.count_refusals();
    let primary = match (situation.observation)(group.addr) {
        Observation::Unasked => PrimaryState::Unasked,
        Observation::Silent(_) => PrimaryState::Silent,
        Observation::Answer(state) => {
            let finding = group.judge_primary(state);
            group.note_primary(state, finding)
        }
    };
    group.follow_full_syncs(&primary);
    let mut replicas = Vec::new();
    for server in others {
        replicas.push((server.addr.clone(), group.observe_replica(&server.addr, &primary)));
    }
    if let Some(state) = group.serving_primary(&primary) {
        group.note_files(state, &replicas);
    }

    Some(Observed { group, primary, replicas })
}

impl<'a> Comparing<'a> {
    pub(super) fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    pub(super) fn into_lineage(self) -> Lineage {
        self.lineage
    }

    pub(super) fn state(&self, addr: &str) -> Option<&'a ServerState> {
        match (self.situation.observation)(addr) {
            Observation::Answer(state) => Some(state),
            Observation::Unasked | Observation::Silent(_) => None,
        }
    }

    /// The other servers that answer.
    pub(super) fn answering(&self) -> impl Iterator<Item = (&'a str, &'a ServerState)> {
        self.others
            .iter()
            .filter_map(|server| Some((server.addr.as_str(), self.state(&server.addr)?)))
    }

    /// The last answers of the accepted primary.
    pub(super) fn recent(&self) -> Option<&'a Recent> {
        self.situation.recents.of(&self.lineage.primary, &self.lineage.run_id)
    }

    /// Whether another process answers than the one that was last seen in its role.
    pub(super) fn has_restarted(&self, addr: &str) -> bool {
        self.state(addr).is_some_and(|state| state.run_id != self.lineage.run_id_of(addr))
    }

    pub(super) fn is_promoting(&self) -> bool {
        self.situation.group.promoting.state != PromotingState::Nothing
    }

    /// The answer of the primary, if it serves.
    fn serving_primary(&self, verdict: &PrimaryState) -> Option<&'a ServerState> {
        if *verdict == PrimaryState::Serving { self.state(self.addr) } else { None }
    }
}
