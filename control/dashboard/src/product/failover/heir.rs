//! The last check of a replica before its promotion, and whose data it replaces.

use std::time::Duration;

use super::order::Proof;
use super::recent::Recent;
use super::{Comparison, Heir, PrimaryState, Recents};
use crate::product::{Cause, Refusal, ServerState};

/// If no dashboard has seen the primary lately, a replica only supersedes the primary if it lost its
/// connection less than this time ago.
const UNSEEN_MAX: Duration = Duration::from_secs(80);

/// A replica that is about to be promoted.
pub(crate) struct Succession<'a> {
    pub(crate) compared: &'a Comparison,
    pub(crate) recents: &'a Recents,
    pub(crate) addr: &'a str,
    /// The current answer of the replica, which may be newer than the comparison.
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
            is_forced: self.bypasses_serving_primary(),
            is_planned: cause == Cause::Planned,
        };
        if !self.was_chosen_for_its_file() {
            self.check_unchanged()?;
        }
        if !compared.lineage.has_refused(addr) {
            heir.superseded = self.superseded();
        }
        Ok(heir)
    }

    /// Refuses a replica that would not be chosen any more.
    fn check_unchanged(&self) -> Result<(), Refusal> {
        let addr = self.addr;
        // INVARIANT I-2. The replica may have left the in-sync set since it was chosen, and may then lack
        // acknowledged writes. No set changes during a promotion.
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

    /// Whether the replica has restarted, and is the candidate because of the file that it has loaded.
    ///
    /// INVARIANT I-8, I-9.
    fn was_chosen_for_its_file(&self) -> bool {
        let Comparison { candidate, has_candidate_restarted, .. } = self.compared;
        *has_candidate_restarted && candidate.as_ref().is_ok_and(|best| best.addr == self.addr)
    }

    /// The servers whose data may be replaced after the promotion.
    fn superseded(&self) -> Vec<String> {
        let Comparison { lineage, replicas, .. } = self.compared;
        let others = replicas.iter().map(|(other, _)| other).filter(|other| *other != self.addr);
        others.chain([&lineage.primary]).filter(|other| self.supersedes(other)).cloned().collect()
    }

    /// Whether the data of `other` may be replaced once the heir is the primary.
    fn supersedes(&self, other: &str) -> bool {
        let lineage = &self.compared.lineage;
        let is_primary = other == lineage.primary;
        let proof = self.compared.proof(self.addr, other);
        // In a planned promotion, the heir gets all writes of the primary before it takes over.
        if self.cause == Cause::Planned
            && (is_primary || lineage.server(other).standing.is_covered())
        {
            return true;
        }
        if self.is_failover() || self.was_chosen_for_its_file() {
            return proof.is_some() || (is_primary && self.has_known_writes_of_primary());
        }
        // An operator has overruled the rules, and the old primary may get further writes. So of
        // all proofs, only the offsets count for a replica.
        if is_primary { self.has_known_writes_of_primary() } else { proof == Some(Proof::Offsets) }
    }

    /// Whether the heir lacks at most the last writes of the old primary, which the failover reports as lost.
    fn has_known_writes_of_primary(&self) -> bool {
        let Comparison { lineage, primary, coverages, current, .. } = self.compared;
        let last = self.last_of_primary();

        // A primary that may have run for long without this replica keeps its data when it returns.
        let down_for = self.state.link.as_ref().and_then(|link| link.down_for);
        let is_recent = last.is_some() || down_for.is_some_and(|time| time < UNSEEN_MAX);

        // The old primary also keeps writes that only another replica has received. It may have them in its
        // memory, or in a file of unknown age.
        let has_unknown_file = matches!(primary, PrimaryState::Lost | PrimaryState::Undecided)
            && !coverages.contains_key(&lineage.primary);
        let own_offset = self.offset();
        let may_have_more = last.map_or(has_unknown_file, |last| {
            own_offset < Some(last.replicated)
                || (has_unknown_file && own_offset < Some(last.offset()))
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

    /// Whether an operator forces the promotion although the primary still serves, and gets writes.
    fn bypasses_serving_primary(&self) -> bool {
        self.cause == Cause::Forced && self.compared.primary == PrimaryState::Serving
    }

    /// How far the replica has the history of the group.
    fn offset(&self) -> Option<u64> {
        self.compared.coverages.get(self.addr).map(|coverage| coverage.offset)
    }

    fn last_of_primary(&self) -> Option<&Recent> {
        let lineage = &self.compared.lineage;
        self.recents.of(&lineage.primary, &lineage.run_id)
    }
}
