//! Whether a primary that refuses connections is replaced before `failover_after`.
//!
//! Invariants:
//! F-24 the process of a primary has ended if it has refused the connections of most observers twice, and
//! afterwards no replica is connected to it.
//! F-25 a primary whose process has ended is only replaced before `failover_after` if its quick restart would
//! save no acknowledged write.

use crate::product::failover::observe::Comparing;
use crate::product::failover::recent::Recent;
use crate::product::failover::{Candidate, PrimaryState};
use crate::product::server_state::ServerState;

impl Comparing<'_> {
    /// Whether the process of the primary has ended, and waiting for its restart would gain nothing.
    pub(super) fn may_replace_early(&self, primary: &PrimaryState, candidate: &Candidate) -> bool {
        self.situation.policy.is_refusing
            && *primary == PrimaryState::Silent
            && !self.answering().any(|(_, state)| self.is_fed_by_primary(state))
            && self.restart_saves_nothing(candidate)
    }

    /// Whether a replica is still connected to the primary, which then has not ended.
    ///
    /// INVARIANT F-24. Redis reports the idle time of a link in whole seconds, so the check for F-2 cannot
    /// see such a connection this early.
    fn is_fed_by_primary(&self, state: &ServerState) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::TrustedRefusal) {
            return false;
        }
        state.is_linked() && !self.others.iter().any(|other| state.follows(&other.addr))
    }

    /// Whether a restart of the primary would bring back no write that the candidate lacks.
    ///
    /// INVARIANT F-25. With durable writes, the candidate has all acknowledged writes, and a restarted
    /// primary would yield to the candidate.
    fn restart_saves_nothing(&self, candidate: &Candidate) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::UnawaitedFile) {
            return true;
        }
        self.situation.members.is_some()
            || (self.recent().is_some_and(Recent::keeps_no_more_than_replicas)
                && self.is_caught_up(&candidate.addr))
    }
}
