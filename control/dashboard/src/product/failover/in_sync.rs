//! Which replicas of a group should leave its in-sync set, and which should begin to join.
//!
//! A replica stays while it keeps up and some proxy can confirm writes with it, even if the leader does not reach it.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinator::codis3::{GroupServer, SyncState};
use routing::durability::Sighting;
use tokio::time::Instant;

use super::{Comparison, Observation, PrimaryState};
use crate::product::ServerState;
use crate::product::durability::InSyncSet;

/// The place of a process in a replication stream, as the leader or a proxy has seen it.
pub(crate) struct Progress {
    pub(crate) run_id: String,
    pub(crate) history: Option<String>,
    pub(crate) offset: u64,
    pub(crate) is_primary: bool,
    pub(crate) is_following: bool,
    /// The server has given this answer at this time or later.
    pub(crate) seen: Instant,
}

impl Progress {
    pub(crate) fn of_state(state: &ServerState, seen: Instant) -> Self {
        Self {
            run_id: state.run_id.clone(),
            history: state.history.clone(),
            offset: state.offset,
            is_primary: state.link.is_none(),
            is_following: state.is_linked(),
            seen,
        }
    }

    pub(crate) fn of_sighting(sighting: &Sighting, reported: Instant) -> Option<Self> {
        Some(Self {
            run_id: sighting.run_id.clone(),
            history: Some(sighting.history.clone()),
            offset: sighting.offset,
            is_primary: sighting.is_primary,
            is_following: sighting.is_following,
            seen: reported.checked_sub(Duration::from_millis(sighting.age_ms))?,
        })
    }
}

/// How many of the proxies that reach a primary also reach its replica.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Unknown,
    Nobody,
    Few,
    AtLeastHalf,
}

/// The mark of each replica, by address.
pub(crate) type Marks = BTreeMap<String, Mark>;

/// An offset of the primary that a replica has to reach next, and when the primary had it. The time
/// that the replica needs to reach it shows whether the replica keeps up.
#[derive(Clone, Copy)]
pub(crate) struct Mark {
    offset: u64,
    seen: Instant,
    /// The replica has reached its previous mark in time.
    was_prompt: bool,
}

/// What is known of a replica that the leader has asked.
pub(crate) struct ReplicaView<'a> {
    pub(crate) server: &'a GroupServer,
    pub(crate) observation: Observation<'a>,
    /// The progress of the replica, by its last answer to the leader.
    pub(crate) own: Option<Progress>,
    /// The progress of the replica, by its last answer to any proxy.
    pub(crate) witnessed: Option<Progress>,
    pub(crate) reach: Reach,
    /// For how long the replica had been silent when the primary was last seen.
    pub(crate) silent_for: Duration,
    /// The replica refuses the connections of most observers, and the primary has answered since.
    pub(crate) is_refusing: bool,
    /// A failover has just waited for this server, so the writes of its group must not wait for it again.
    pub(crate) was_just_replaced: bool,
    pub(crate) is_maintained: bool,
}

/// What is known of a group whose accepted primary answers the leader or a proxy.
pub(crate) struct GroupView<'a> {
    pub(crate) compared: &'a Comparison,
    pub(crate) primary: &'a Progress,
    pub(crate) replicas: Vec<ReplicaView<'a>>,
    /// The last answer of a server to the leader, whatever its age.
    pub(crate) last_state: &'a dyn Fn(&str) -> Option<&'a ServerState>,
    /// `failover_after`: for how long a member may be behind or silent.
    pub(crate) patience: Duration,
}

/// How a replica follows the offsets of its primary.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pace {
    /// The replica has reached two marks in time.
    KeepsUp,
    Unsettled,
    /// The replica has not reached its mark within [`GroupView::patience`].
    FallsBehind,
}

impl ReplicaView<'_> {
    /// The progress that the leader has seen, or else a proxy. The answers to proxies only count if at least
    /// half of the proxies reach the replica.
    fn progress(&self) -> Option<&Progress> {
        match &self.own {
            None if self.reach == Reach::AtLeastHalf => self.witnessed.as_ref(),
            own => own.as_ref(),
        }
    }
}

impl GroupView<'_> {
    /// The in-sync set that should replace `old`. `marks` are the marks of the last call, and are updated.
    pub(crate) fn next_set(&self, old: &InSyncSet, marks: &mut Marks) -> InSyncSet {
        let mut set = old.clone();
        let primary = &self.compared.lineage.primary;
        // The set belongs to an earlier process of the primary, so it says nothing about the writes
        // of this one. It begins again with the primary alone.
        if set.members.get(primary) != Some(&self.primary.run_id) {
            set.members = [(primary.clone(), self.primary.run_id.clone())].into();
            set.joining.clear();
            marks.clear();
        }

        marks.retain(|addr, _| self.compared.replicas.iter().any(|(replica, _)| replica == addr));
        for replica in &self.replicas {
            let pace = self.advance_mark(replica, marks);
            self.place(replica, pace, &mut set);
        }
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::HastyJoin) {
            set.members.append(&mut set.joining);
        }
        set.refusals = self.expected_refusals(&set);
        set
    }

    /// Gives a replica the next mark if it has reached its last one.
    fn advance_mark(&self, replica: &ReplicaView<'_>, marks: &mut Marks) -> Pace {
        let primary = self.primary;
        let next = Mark { offset: primary.offset, seen: primary.seen, was_prompt: false };
        let mark = marks.entry(replica.server.addr.clone()).or_insert(next);
        let progress = replica.progress();
        // The older of both answers counts, so that an old answer does not make the replica seem
        // late.
        let compared_at = progress.map_or(primary.seen, |own| own.seen.min(primary.seen));
        let is_late = compared_at.saturating_duration_since(mark.seen) >= self.patience;
        let has_reached = replica.reach != Reach::Nobody
            && progress.is_some_and(|own| {
                own.is_following && own.history == primary.history && own.offset >= mark.offset
            });
        if !has_reached {
            return if is_late { Pace::FallsBehind } else { Pace::Unsettled };
        }

        let pace = if mark.was_prompt && !is_late { Pace::KeepsUp } else { Pace::Unsettled };
        *mark = Mark { was_prompt: !is_late, ..next };
        pace
    }

    /// Removes a replica from the set, or lets it begin to join.
    fn place(&self, replica: &ReplicaView<'_>, pace: Pace, set: &mut InSyncSet) {
        let addr = &replica.server.addr;
        let awaited_id = set.members.get(addr).or(set.joining.get(addr));
        if pace == Pace::FallsBehind || self.must_leave(replica, awaited_id) {
            set.members.remove(addr);
            set.joining.remove(addr);
        } else if let Some(own) = &replica.own
            && pace == Pace::KeepsUp
            && awaited_id.is_none()
            && self.compared.primary == PrimaryState::Serving
            && matches!(replica.server.action.state, SyncState::Nothing | SyncState::Synced)
            && !self.awaits_first_rewrite(replica)
        {
            set.joining.insert(addr.clone(), own.run_id.clone());
        }
    }

    /// Whether a replica that saves each write must not join yet, because its file is not current.
    ///
    /// INVARIANT I-9. After a full synchronization, the disk of a replica has its earlier data until a
    /// rewrite has ended.
    fn awaits_first_rewrite(&self, replica: &ReplicaView<'_>) -> bool {
        let Observation::Answer(state) = replica.observation else { return false };
        let record = self.compared.lineage.files.get(&replica.server.addr);
        state.persistence.has_each_write() && !record.is_some_and(|record| record.is_file_of(state))
    }

    /// Whether a replica leaves the set whatever its pace is.
    ///
    /// `awaited_id` is the run id with which the replica is in the set.
    fn must_leave(&self, replica: &ReplicaView<'_>, awaited_id: Option<&String>) -> bool {
        if replica.is_maintained || self.compared.lineage.is_incomplete(&replica.server.addr) {
            return true;
        }
        let progress = replica.progress();
        let has_restarted = awaited_id.zip(progress).is_some_and(|(id, own)| *id != own.run_id);
        match replica.observation {
            Observation::Answer(state) => has_restarted || !can_take_over(state),
            Observation::Silent(_) => {
                has_restarted
                    || (replica.silent_for >= self.patience && progress.is_none())
                    || replica.was_just_replaced
                    || (replica.is_refusing && self.lists_only_answering_replicas())
            }
            Observation::Unasked => false,
        }
    }

    /// Whether the primary lists no more replicas than answer and are connected to it. Only the numbers are
    /// compared, because the addresses that the primary lists may differ from those of the product.
    fn lists_only_answering_replicas(&self) -> bool {
        let primary = &self.compared.lineage.primary;
        let replicas = self.compared.replicas.iter();
        let answering = replicas.filter_map(|(addr, _)| (self.last_state)(addr));
        let connected =
            answering.filter(|state| state.follows(primary) && state.is_linked()).count();
        (self.last_state)(primary).is_some_and(|state| state.replicas.len() <= connected)
    }

    /// The known count of refused commands of each awaited server, which makes proxies check these counts.
    /// The result is empty if all awaited servers have the same software (INVARIANT I-5).
    fn expected_refusals(&self, set: &InSyncSet) -> BTreeMap<String, u64> {
        let awaited = Vec::from_iter(set.members.keys().chain(set.joining.keys()));
        let states = awaited.iter().filter_map(|addr| (self.last_state)(addr));
        let known = Vec::from_iter(states.map(|state| &state.software));
        let is_mixed = known.iter().any(|software| Some(software) != known.first())
            || (known.len() < awaited.len() && !set.refusals.is_empty());
        if !is_mixed {
            return BTreeMap::new();
        }
        let refusals = &self.compared.lineage.refusals;
        let count = |addr: &String| Some((addr.clone(), refusals.get(addr)?.count));
        awaited.into_iter().filter_map(count).collect()
    }
}

/// Whether a replica could be promoted at all. Servers before Redis 4.0 cannot, because they do not report
/// their history.
fn can_take_over(state: &ServerState) -> bool {
    let is_syncing = state.is_loading || state.link.as_ref().is_some_and(|link| link.is_syncing);
    state.priority != 0 && state.history.is_some() && state.role_refusal.is_none() && !is_syncing
}
