//! Collects what the leader and the proxies know of a group, for the rules of `product/failover/in_sync.rs`.

use coordinator::codis3::{Group, GroupServer};

use super::witnesses::Witnesses;
use crate::clients::servers::LastAnswer;
use crate::control::Control;
use crate::events::now;
use crate::operations::failover::ends::Ends;
use crate::product::durability::InSyncSet;
use crate::product::failover::in_sync::{GroupView, Marks, Progress, ReplicaView};
use crate::product::{Comparison, PrimaryState};

/// The sources of what is known.
pub(super) struct Sources<'a> {
    pub(super) control: &'a Control,
    pub(super) witnesses: &'a Witnesses<'a>,
    pub(super) ends: &'a Ends,
}

impl Sources<'_> {
    /// The accepted primary of a group, if it answers the leader or a proxy.
    pub(super) fn primary(&self, compared: &Comparison) -> Option<Progress> {
        let lineage = &compared.lineage;
        match compared.primary {
            PrimaryState::Serving => progress(self.control.servers.last().get(&lineage.primary)?),
            PrimaryState::Silent => {
                let witnessed = self.witnesses.latest(&lineage.primary);
                witnessed.filter(|seen| seen.is_primary && seen.run_id == lineage.run_id)
            }
            _ => None,
        }
    }

    /// The set that should follow `old`.
    pub(super) fn next_set(
        &self,
        group: &Group,
        compared: &Comparison,
        primary: &Progress,
        old: &InSyncSet,
        marks: &mut Marks,
    ) -> InSyncSet {
        let last = self.control.servers.last();
        let replicas = group.servers.iter().skip(1).filter_map(|server| {
            Some(self.replica(server, last.get(&server.addr)?, &compared.lineage.primary, primary))
        });
        let view = GroupView {
            compared,
            primary,
            replicas: replicas.collect(),
            last_state: &|addr| last.get(addr)?.state.as_ref(),
            patience: self.control.settings.failover.after,
        };
        view.next_set(old, marks)
    }

    fn replica<'a>(
        &self,
        server: &'a GroupServer,
        answer: &'a LastAnswer,
        primary_addr: &str,
        primary: &Progress,
    ) -> ReplicaView<'a> {
        let addr = &server.addr;
        let primary_seen =
            self.control.servers.last().get(primary_addr).map(|last| last.observed.seen);
        ReplicaView {
            server,
            observation: answer.observation(),
            own: progress(answer),
            witnessed: self.witnesses.latest(addr),
            reach: self.witnesses.reach(primary_addr, addr),
            silent_for: answer.silent_for(primary.seen),
            is_refusing: self.ends.of(addr).is_some_and(|end| primary_seen >= Some(end.since)),
            was_just_replaced: answer.state.is_none() && self.was_just_replaced(addr),
            is_maintained: self.control.maintained.borrow().contains_key(addr),
        }
    }

    fn was_just_replaced(&self, addr: &str) -> bool {
        let since = now().saturating_sub(self.control.settings.failover.after.as_secs());
        let records = self.control.losses.records();
        records.iter().any(|record| record.old == addr && record.time >= since)
    }
}

fn progress(answer: &LastAnswer) -> Option<Progress> {
    Some(Progress::of_state(answer.state.as_ref()?, answer.observed.seen))
}
