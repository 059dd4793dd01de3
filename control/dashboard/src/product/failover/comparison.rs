//! The result of a comparison: the state of each server of a group, and the next steps.

use std::collections::{BTreeMap, BTreeSet};

use coordinator::codis3::SyncState;

use super::decide::choice::{Candidate, NoCandidate};
use super::lineage::{Coverage, Lineage, Standing};
use super::obstacle::Obstacle;
use super::order::{Permit, Proof};

/// The state of a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PrimaryState {
    Unasked,
    /// The primary does not answer this dashboard.
    Silent,
    /// The accepted process answers, and has the role of a primary.
    Serving,
    /// The primary has the data, but has the role of a replica. The address is that of the server in its
    /// group which it replicates, if there is one.
    Demoted(Option<String>),
    /// The primary has restarted, and its data cannot be compared yet.
    Undecided,
    /// The primary lacks data that another server has, or only an operator can tell whether it does.
    Lost,
}

/// The state of a server that should be a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaState {
    Unasked,
    Silent,
    /// The primary does not serve the group, so this server is left as it is.
    Waiting,
    /// The server receives the writes of the primary.
    Following,
    /// The server reports a connection to the primary, but lacks writes that are older than
    /// [`BEHIND_MAX`](super::recent::BEHIND_MAX).
    Behind,
    /// The server receives the writes, but lacks keys of the primary.
    Incomplete,
    /// The server receives the writes, but has refused some of them.
    Refusing,
    /// The server receives a snapshot of the primary, or loads its own file.
    Loading,
    /// The server follows the primary, but has no connection.
    Disconnected,
    /// The server is a primary (`None`), or follows this address instead of the primary of its group.
    Astray(Option<String>),
    /// The server does not receive the writes of the primary, and may have the only copy of some keys.
    OnlyCopy,
    /// The server cannot load the snapshots of the primary.
    TooOld,
    /// The server is the same process as the server at this other address.
    Twin(String),
}

impl ReplicaState {
    /// Whether the server receives the writes of the primary.
    pub(super) fn is_connected(&self) -> bool {
        matches!(self, Self::Following | Self::Behind | Self::Incomplete | Self::Refusing)
    }
}

/// A change that brings a group closer to what it should be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum RoleStep {
    /// This replica stops following, and keeps its data.
    Park(String),
    /// This server follows the primary.
    Follow(Permit),
    /// This replica gets a snapshot of the primary, although a partial synchronization would be possible.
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

/// The result of [`compare`](super::compare).
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    /// The updated lineage. The caller stores it if it has changed.
    pub(crate) lineage: Lineage,
    pub(crate) primary: PrimaryState,
    /// All other servers, in the order of the group.
    pub(crate) replicas: Vec<(String, ReplicaState)>,
    /// How much of the data each server has, by address.
    pub(crate) coverages: BTreeMap<String, Coverage>,
    /// The servers whose data was current: they were not behind when the primary was last seen.
    pub(crate) current: BTreeSet<String>,
    /// The addresses of the members of the in-sync set, also if they have restarted.
    pub(crate) members: BTreeSet<String>,
    /// The members of the in-sync set that have all acknowledged writes: they have kept running, or had each
    /// write on their disks.
    pub(crate) complete: BTreeSet<String>,
    /// For each replica, the servers whose writes it has, and why.
    pub(crate) proofs: BTreeMap<String, BTreeMap<String, Proof>>,
    /// The server that has most of the keys which the serving primary has lost.
    pub(crate) rescuer: Option<String>,
    /// The replica that takes over, or why none does.
    pub(crate) candidate: Result<Candidate, NoCandidate>,
    /// The candidate has restarted, and was chosen for its file or snapshot.
    pub(crate) has_candidate_restarted: bool,
    /// The replicas whose promotion hides no acknowledged write that another server is known to have (INVARIANT W-3).
    pub(crate) lossless: BTreeSet<String>,
    /// The member of the in-sync set for which a restarted primary waits.
    pub(crate) awaited_member: Option<String>,
    /// The primary has restarted with its file from before its last full synchronization.
    pub(crate) has_outdated_file: bool,
    /// The server for which such a primary waits.
    pub(crate) awaited_copy: Option<String>,
    /// Why the candidate does not take over by itself.
    pub(crate) obstacle: Option<Obstacle>,
    /// The process of the primary has ended, so the candidate takes over before `failover_after` has passed.
    pub(crate) has_ended: bool,
    /// The address of the primary, if its snapshot is about to overwrite a server that is not parked yet. The
    /// primary must then disconnect its replicas.
    pub(crate) harmful_sender: Option<String>,
    pub(crate) steps: Vec<RoleStep>,
}

impl Comparison {
    /// A server that may have keys which the primary lacks. A former replica that is kept also
    /// counts while it is silent or loading, because it will return with those keys.
    ///
    /// A dead primary does not count if its successor has superseded it. Nor does a server without
    /// a run id, which was already down before this dashboard knew the group.
    pub(crate) fn other_copy(&self) -> Option<&str> {
        let may_have_more = |addr: &str, state: &ReplicaState| match state {
            ReplicaState::OnlyCopy => true,
            ReplicaState::Silent | ReplicaState::Loading => {
                let known = self.lineage.server(addr);
                known.standing == Standing::Kept && !known.run_id.is_empty()
            }
            _ => false,
        };
        let (addr, _) = self.replicas.iter().find(|(addr, state)| may_have_more(addr, state))?;
        Some(addr)
    }

    /// The candidate, if its promotion may be printed as the remedy.
    pub(crate) fn lossless_successor(&self) -> Option<&str> {
        let candidate = self.candidate.as_ref().ok()?;
        self.lossless.get(&candidate.addr).map(String::as_str)
    }

    /// Why the replica `own` has the writes of `other`.
    pub(crate) fn proof(&self, own: &str, other: &str) -> Option<Proof> {
        self.proofs.get(own)?.get(other).copied()
    }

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
