//! Whether the snapshot that a primary is about to send would destroy data (INVARIANT F-13).
//!
//! Parking needs several answers of the replica within `repl-diskless-sync-delay`. A replica can be too slow
//! for that, or unreachable for the dashboard. But the delay begins again whenever the primary disconnects
//! its replicas, and that needs no answer of a replica.

use crate::product::failover::lineage::Standing;
use crate::product::failover::observe::Comparing;
use crate::product::failover::{Observation, PrimaryState, RoleStep};

impl Comparing<'_> {
    /// Whether the primary is about to overwrite a replica that may have more data than it has.
    ///
    /// A replica that answers is at risk if `steps` park it.
    pub(super) fn is_snapshot_harmful(&self, primary: &PrimaryState, steps: &[RoleStep]) -> bool {
        let Some(state) = self.state(self.addr) else { return false };
        if state.replicas.iter().all(|(_, is_online)| *is_online) {
            return false;
        }
        let is_unseen = |addr: &String| match (self.situation.observation)(addr) {
            Observation::Answer(_) => false,
            Observation::Silent(_) => true,
            // A lineage without a primary belongs to a new group. There, nothing suggests a
            // restart, so a server that was not asked yet is not at risk.
            Observation::Unasked => !self.lineage().primary.is_empty(),
        };
        let is_at_risk = |addr: &String, may_have_more: bool| {
            steps.iter().any(|step| matches!(step, RoleStep::Park(parked) if parked == addr))
                || (may_have_more && is_unseen(addr))
        };
        let standing = |addr| self.lineage().server(addr).standing;
        let mut others = self.others.iter().map(|other| &other.addr);
        match primary {
            // The primary may list a replica under another address than the product has. So its
            // list is ignored, and any server of the group that is at risk counts.
            PrimaryState::Lost | PrimaryState::Undecided => {
                others.any(|addr| is_at_risk(addr, standing(addr) != Standing::Released))
            }
            // The remedy disconnects all replicas of the primary, and a healthy one has to stay
            // connected. So all of them must be at risk.
            PrimaryState::Serving => {
                // The time and the uptime are both whole seconds, so the process may have started
                // one second earlier than their difference says.
                let started = self.situation.now.saturating_sub(state.uptime.as_secs() + 1);
                let has_lost =
                    self.lineage().loss.as_ref().is_some_and(|loss| loss.time >= started);
                state.replicas.iter().all(|(addr, is_online)| {
                    !is_online
                        && others.clone().any(|other| other == addr)
                        && is_at_risk(addr, has_lost && standing(addr) == Standing::Kept)
                })
            }
            PrimaryState::Unasked | PrimaryState::Silent | PrimaryState::Demoted(_) => false,
        }
    }
}
