//! The last check of a replica before its promotion, and whose data it replaces.

use std::time::Duration;

use super::recent::Recent;
use super::{Comparison, Heir, PrimaryState, Recents};
use crate::product::{Cause, Refusal, ServerState};

/// If no dashboard has seen the primary lately, it is superseded by a replica that was connected so long ago.
const UNSEEN_MAX: Duration = Duration::from_secs(80);

/// A replica that is about to be promoted.
pub(crate) struct Succession<'a> {
    pub(crate) compared: &'a Comparison,
    pub(crate) recents: &'a Recents,
    pub(crate) addr: &'a str,
    /// Its current answer, which may be later than the comparison.
    pub(crate) state: &'a ServerState,
    pub(crate) cause: Cause,
    /// Whether this process is in the in-sync set. `None`: writes are not durable.
    pub(crate) is_member: Option<bool>,
}

impl Succession<'_> {
    /// What the promotion means for the data of the other servers.
    pub(crate) fn heir(&self) -> Result<Heir, Refusal> {
        let Self { compared, addr, state, cause, .. } = *self;
        let mut heir = Heir {
            addr: addr.to_owned(),
            run_id: state.run_id.clone(),
            history: state.history.clone(),
            branch: state.branch.clone(),
            keys: state.keys,
            primary_offset: self.last_of_primary().map_or(0, Recent::offset),
            has_history: cause == Cause::Planned || self.offset().is_some(),
            superseded: Vec::new(),
            earlier: Vec::new(),
            is_forced: self.bypasses_serving_primary(),
            is_planned: cause == Cause::Planned,
        };
        // INVARIANT I-8.
        if let Some(latest) = &compared.latest
            && latest.candidate.addr == addr
        {
            heir.superseded.clone_from(&latest.covered);
            heir.earlier.clone_from(&latest.earlier);
            return Ok(heir);
        }

        self.check_unchanged()?;
        if !compared.lineage.has_refused(addr) {
            heir.superseded = self.superseded();
        }
        Ok(heir)
    }

    /// Refuses a replica that would not be chosen any more.
    fn check_unchanged(&self) -> Result<(), Refusal> {
        let addr = self.addr;
        // INVARIANT I-2: it may have left since it was chosen. No set changes during a promotion.
        let has_refused = self.compared.lineage.has_refused(addr);
        let is_outside = self.is_member.is_some_and(|is_member| !is_member || has_refused);
        if is_outside && self.is_failover() {
            return Err(Refusal::new(format!("{addr} is not in sync any more")));
        }
        if self.cause == Cause::Dead && self.offset().is_none() {
            let text = format!("{addr} has lost the data of its primary in the meantime");
            return Err(Refusal::new(text));
        }
        Ok(())
    }

    /// The servers whose data may be replaced after the promotion.
    fn superseded(&self) -> Vec<String> {
        let lineage = &self.compared.lineage;
        let is_complete = self.has_all_acknowledged_writes();
        let mut superseded = Vec::new();
        for (other, _) in &self.compared.replicas {
            let is_copy = lineage.server(other).standing.is_covered();
            if other != self.addr && (self.has_writes_of(other) || (is_complete && is_copy)) {
                superseded.push(other.clone());
            }
        }
        if is_complete || self.has_known_writes_of_primary() {
            superseded.push(lineage.primary.clone());
        }
        superseded
    }

    /// INVARIANT I-2: a file with more keys than a member only lacks the latest deletions.
    fn has_all_acknowledged_writes(&self) -> bool {
        let is_in_sync = self.compared.complete.contains(self.addr)
            && self.compared.lineage.restores_until.is_none();
        self.cause == Cause::Planned || (self.is_failover() && is_in_sync)
    }

    /// Whether the offsets show that it has all writes of another replica.
    fn has_writes_of(&self, other: &str) -> bool {
        self.compared.extents.get(other).is_some_and(|extent| {
            !extent.has_diverged && !extent.has_own_writes && Some(extent.offset) <= self.offset()
        })
    }

    /// Whether the old primary has no more than its last writes, which the failover reports as lost.
    fn has_known_writes_of_primary(&self) -> bool {
        let Comparison { lineage, primary, extents, current, .. } = self.compared;
        let last = self.last_of_primary();

        // If the primary may have run on for long without its replica, it keeps its data when it returns.
        let down_for = self.state.link.as_ref().and_then(|link| link.down_for);
        let is_recent = last.is_some() || down_for.is_some_and(|time| time < UNSEEN_MAX);

        // It also keeps writes that only another replica has received: in its memory, or in a file of unknown age.
        let has_unknown_file = matches!(primary, PrimaryState::Lost | PrimaryState::Undecided)
            && !extents.contains_key(&lineage.primary);
        let own = self.offset();
        let may_have_more = last.map_or(has_unknown_file, |last| {
            own < Some(last.replicated) || (has_unknown_file && own < Some(last.offset()))
        });

        is_recent
            && !may_have_more
            && lineage.restores_until.is_none()
            && !self.bypasses_serving_primary()
            && current.contains(self.addr)
    }

    fn is_failover(&self) -> bool {
        matches!(self.cause, Cause::Dead | Cause::Lost)
    }

    fn bypasses_serving_primary(&self) -> bool {
        self.cause == Cause::Forced && self.compared.primary == PrimaryState::Serving
    }

    /// How far the replica has the history of the group.
    fn offset(&self) -> Option<u64> {
        self.compared.extents.get(self.addr).map(|extent| extent.offset)
    }

    fn last_of_primary(&self) -> Option<&Recent> {
        let lineage = &self.compared.lineage;
        self.recents.of(&lineage.primary, &lineage.run_id)
    }
}
