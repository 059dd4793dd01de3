//! Which replicas of a group should leave its in-sync set, and which should begin to join.
//!
//! A replica stays while it keeps up and some proxy can confirm writes with it, even if the leader does not reach it.

use std::collections::BTreeMap;

use coordinator::codis3::{Group, GroupServer, SyncState};
use tokio::time::Instant;

use super::witnesses::{Progress, Reach, Witnesses};
use crate::clients::servers::LastAnswer;
use crate::control::Control;
use crate::events::now;
use crate::operations::failover::ends::Ends;
use crate::product::durability::InSyncSet;
use crate::product::{Comparison, PrimaryState, ServerState, Sight};

/// The mark of each replica, by address.
pub(super) type Marks = BTreeMap<String, Mark>;

/// An offset of the primary that a replica has to reach next.
#[derive(Clone, Copy)]
pub(super) struct Mark {
    offset: u64,
    seen: Instant,
    /// It has reached the one before in time.
    was_prompt: bool,
}

/// What is known of a group whose accepted primary answers the leader or a proxy.
pub(super) struct GroupView<'v> {
    control: &'v Control,
    witnesses: &'v Witnesses<'v>,
    ends: &'v Ends,
    compared: &'v Comparison,
    pub(super) primary: Progress,
}

impl<'v> GroupView<'v> {
    pub(super) fn of(
        control: &'v Control,
        witnesses: &'v Witnesses<'v>,
        ends: &'v Ends,
        compared: &'v Comparison,
    ) -> Option<Self> {
        let lineage = &compared.lineage;
        let primary = match compared.primary {
            PrimaryState::Serving => own_view(control.servers.last().get(&lineage.primary)?)?,
            PrimaryState::Silent => witnesses
                .latest(&lineage.primary)
                .filter(|seen| seen.is_primary && seen.run_id == lineage.run_id)?,
            _ => return None,
        };
        Some(Self { control, witnesses, ends, compared, primary })
    }

    pub(super) fn next_set(&self, group: &Group, old: &InSyncSet, marks: &mut Marks) -> InSyncSet {
        let mut set = old.clone();
        let Some((first, replicas)) = group.servers.split_first() else { return set };
        if set.members.get(&first.addr) != Some(&self.primary.run_id) {
            set.members = [(first.addr.clone(), self.primary.run_id.clone())].into();
            set.joining.clear();
            marks.clear();
        }
        marks.retain(|addr, _| replicas.iter().any(|replica| replica.addr == *addr));
        for replica in replicas {
            if let Some(answer) = self.control.servers.last().get(&replica.addr) {
                self.place(replica, answer, marks, &mut set);
            }
        }
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::HastyJoin) {
            set.members.append(&mut set.joining);
        }
        expect_refusals(self.control, self.compared, &mut set);
        set
    }

    /// Removes a replica from the set, or lets it begin to join.
    fn place(
        &self,
        replica: &GroupServer,
        answer: &LastAnswer,
        marks: &mut Marks,
        set: &mut InSyncSet,
    ) {
        let Self { control, witnesses, compared, primary, .. } = self;
        let addr = &replica.addr;
        let after = control.settings.failover.after;
        let reach = witnesses.reach(&compared.lineage.primary, addr);
        let progress = own_view(answer)
            .or_else(|| witnesses.latest(addr).filter(|_| reach == Reach::AtLeastHalf));
        let next = Mark { offset: primary.offset, seen: primary.seen, was_prompt: false };
        let mark = marks.entry(addr.clone()).or_insert(next);
        let compared_at = progress.as_ref().map_or(primary.seen, |own| own.seen.min(primary.seen));
        let is_late = compared_at.saturating_duration_since(mark.seen) >= after;
        let is_current = reach != Reach::Nobody
            && progress.as_ref().is_some_and(|own| {
                own.is_following && own.history == primary.history && own.offset >= mark.offset
            });
        let keeps_up = is_current && mark.was_prompt && !is_late;
        if is_current {
            *mark = Mark { was_prompt: !is_late, ..next };
        }
        let known = set.members.get(addr).or(set.joining.get(addr));
        let has_restarted = known.zip(progress.as_ref()).is_some_and(|(id, own)| *id != own.run_id);
        let must_leave = match answer.sight() {
            Sight::Answer(state) => has_restarted || !can_take_over(state),
            Sight::Silent(_) => {
                has_restarted
                    || (answer.silent_for(primary.seen) >= after && progress.is_none())
                    || was_just_replaced(control, addr)
                    || self.has_ended(addr)
            }
            Sight::Unasked => false,
        };
        if must_leave
            || (is_late && !is_current)
            || compared.lineage.is_incomplete(addr)
            || control.maintained.borrow().contains_key(addr)
        {
            set.members.remove(addr);
            set.joining.remove(addr);
        } else if let Some(state) = answer.state.as_ref().filter(|_| keeps_up && known.is_none())
            && compared.primary == PrimaryState::Serving
            && matches!(replica.action.state, SyncState::Nothing | SyncState::Synced)
        {
            set.joining.insert(addr.clone(), state.run_id.clone());
        }
    }

    /// Whether a replica refuses most observers, and the primary has since counted only the others. The addresses that it lists
    /// may differ from those of the product.
    fn has_ended(&self, addr: &str) -> bool {
        let Some(end) = self.ends.of(addr) else { return false };
        let (last, primary) = (self.control.servers.last(), &self.compared.lineage.primary);
        let others =
            self.compared.replicas.iter().filter_map(|(other, _)| last.get(other)?.state.as_ref());
        let connected = others.filter(|state| state.follows(primary) && state.is_linked()).count();
        let answer = last.get(primary).filter(|answer| answer.observed.seen >= end.since);
        answer.and_then(|it| it.state.as_ref()).is_some_and(|it| it.replicas.len() <= connected)
    }
}

fn own_view(answer: &LastAnswer) -> Option<Progress> {
    Some(Progress::of_state(answer.state.as_ref()?, answer.observed.seen))
}

/// Lets proxies read the counts of refused commands, unless all awaited servers have the same software (INVARIANT I-5).
fn expect_refusals(control: &Control, compared: &Comparison, set: &mut InSyncSet) {
    let last = control.servers.last();
    let awaited = Vec::from_iter(set.members.keys().chain(set.joining.keys()));
    let known = Vec::from_iter(
        awaited.iter().filter_map(|addr| Some(&last.get(*addr)?.state.as_ref()?.software)),
    );
    let is_mixed = known.iter().any(|software| Some(software) != known.first())
        || (known.len() < awaited.len() && !set.refusals.is_empty());
    let count = |addr: &String| Some((addr.clone(), compared.lineage.refusals.get(addr)?.count));
    set.refusals = awaited.into_iter().filter(|_| is_mixed).filter_map(count).collect();
}

/// A failover has already waited for such a server, and the writes of its group must not wait again.
fn was_just_replaced(control: &Control, addr: &str) -> bool {
    let since = now().saturating_sub(control.settings.failover.after.as_secs());
    control.losses.records().iter().any(|it| it.old == addr && it.time >= since)
}

/// Servers before Redis 4.0 do not report their history.
fn can_take_over(state: &ServerState) -> bool {
    let is_syncing = state.is_loading || state.link.as_ref().is_some_and(|link| link.is_syncing);
    state.priority != 0 && state.history.is_some() && state.role_refusal.is_none() && !is_syncing
}
