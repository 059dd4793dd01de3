//! How much of the group's data a server has by its replication ids, and how old its data is.

use std::time::Duration;

use thiserror::Error;

use crate::product::failover::lineage::{Coverage, Standing};
use crate::product::failover::observe::Comparing;
use crate::product::failover::recent::BEHIND_MAX;
use crate::product::server_state::{PARKED, ServerState};

/// If no dashboard has ever seen the primary, a replica only takes over if it has lost its connection at most
/// this long before the primary fell silent.
const DISCONNECTED_MAX: Duration = Duration::from_secs(70);

/// Why a replica may not take over by itself. Each text follows the address of the replica.
#[derive(Debug, Error)]
pub(crate) enum Ineligible {
    #[error("has never had the data")]
    Empty,
    #[error("has not finished its synchronization, so the age of its data is unknown")]
    UnfinishedCopy,
    #[error("has restarted or followed another server, so the age of its data is unknown")]
    InterruptedCopy,
    #[error("does not have the history of the primary")]
    OtherHistory,
    #[error("lacks keys of the primary")]
    LacksKeys,
    #[error("has the outdated data of an earlier primary")]
    Diverged,
    #[error("has had no connection for {} seconds", .0.as_secs())]
    Disconnected(Duration),
    #[error("has restarted, so the age of its data is unknown")]
    Restarted,
    #[error("was more than {} seconds behind", BEHIND_MAX.as_secs())]
    Behind,
    #[error("has refused commands, so it may lack acknowledged writes")]
    RefusedCommands,
    #[error("is not in sync, so it may lack acknowledged writes")]
    NotInSync,
    #[error("has not finished its synchronization")]
    NotSynced,
    #[error("lacks the writes since its last promotion was given up")]
    LeftBehind,
    #[error("may have older data than the primary is loading")]
    PrimaryLoading,
    #[error("has the priority 0")]
    PriorityZero,
    #[error("refuses to change its role ({0})")]
    RefusesRole(String),
}

impl Comparing<'_> {
    /// How much of the data a server has.
    pub(crate) fn coverage(&self, addr: &str) -> Option<Coverage> {
        let state = self.state(addr)?;
        if state.history.is_some() {
            return self
                .lineage()
                .coverage(state)
                .or_else(|| self.coverage_before_restart(addr, state));
        }
        // A replica without a replication id has the data if its process has followed the accepted primary,
        // and no other primary since.
        let known = self.lineage().server(addr);
        let link = state.link.as_ref()?;
        let is_primary_replaced =
            self.state(self.addr).is_some_and(|primary| primary.run_id != self.lineage().run_id);
        let has_data = (known.standing, &known.run_id) == (Standing::Copy, &state.run_id)
            && (link.primary == self.addr || link.primary == PARKED)
            && !(link.is_syncing || (link.is_up && is_primary_replaced));
        has_data.then_some(Coverage {
            offset: state.offset,
            has_diverged: false,
            has_own_writes: false,
        })
    }

    /// Whether a replica with this offset is known to lack writes that are older than [`BEHIND_MAX`].
    pub(crate) fn is_behind(&self, offset: u64) -> bool {
        self.recent().and_then(|last| last.is_behind(offset)) == Some(true)
    }

    /// The offset of a server that has the data of the group, and is not behind (INVARIANT F-3).
    pub(crate) fn current_offset(&self, addr: &str) -> Result<u64, Ineligible> {
        let known = self.lineage().server(addr);
        let Some((coverage, state)) = self.coverage(addr).zip(self.state(addr)) else {
            return Err(self.why_without_coverage(addr));
        };
        // The replica may have been flushed after the last answer of the primary. With the same
        // history and offset, it should have the same keys, so less than half of them shows that.
        let is_emptied = self.recent().is_some_and(|last| {
            last.offset() == state.offset
                && last.history == state.history
                && state.keys < last.keys / 2
        });
        if known.lacks_keys || is_emptied {
            return Err(Ineligible::LacksKeys);
        }
        if coverage.has_diverged {
            return Err(Ineligible::Diverged);
        }
        let down_for = state.link.as_ref().and_then(|link| link.down_for).unwrap_or_default();
        let silent_for = self.situation.policy.dead_for.unwrap_or_default();
        if self.lineage().run_id.is_empty() && down_for > silent_for + DISCONNECTED_MAX {
            return Err(Ineligible::Disconnected(down_for));
        }
        // `None`: the remembered answers of the primary do not reach back to this offset. Then the
        // stored finding decides, which only holds for the process that it was made for.
        match self.recent().and_then(|last| last.is_behind(coverage.offset)) {
            Some(false) => Ok(coverage.offset),
            None if known.run_id != state.run_id => Err(Ineligible::Restarted),
            None if !known.is_behind => Ok(coverage.offset),
            _ => Err(Ineligible::Behind),
        }
    }

    /// Why nothing shows how much of the group's data a server has.
    fn why_without_coverage(&self, addr: &str) -> Ineligible {
        let known = self.lineage().server(addr);
        let state = self.state(addr);
        if state.is_some_and(|state| state.keys == 0) {
            return Ineligible::Empty;
        }
        if known.standing != Standing::Copy {
            return Ineligible::OtherHistory;
        }
        let has_kept_running = state.is_some_and(|state| state.run_id == known.run_id);
        if has_kept_running && known.is_behind {
            return Ineligible::UnfinishedCopy;
        }
        Ineligible::InterruptedCopy
    }

    /// Whether a replica has kept running, and has reached the last offset that a dashboard has seen.
    pub(crate) fn is_caught_up(&self, addr: &str) -> bool {
        self.state(addr).is_some_and(|state| state.run_id == self.lineage().server(addr).run_id)
            && !self.lineage().has_refused(addr)
            && self
                .coverage(addr)
                .is_some_and(|own| self.recent().is_none_or(|last| own.offset >= last.offset()))
    }

    /// With durable writes, fails for a process that may lack acknowledged writes.
    pub(crate) fn check_in_sync(&self, addr: &str, state: &ServerState) -> Result<(), Ineligible> {
        let Some(members) = &self.situation.members else { return Ok(()) };
        // INVARIANT I-5. A refused command counts in the offset of the replica, but is missing from its data.
        if self.lineage().has_refused(addr) {
            return Err(Ineligible::RefusedCommands);
        }
        // INVARIANT I-2. Only the processes in the set are known to have all acknowledged writes.
        if members.get(addr) != Some(&state.run_id) {
            return Err(Ineligible::NotInSync);
        }
        Ok(())
    }

    /// Whether a member of the in-sync set has kept running, so that it has all acknowledged writes.
    pub(crate) fn is_complete_member(&self, addr: &str) -> bool {
        self.situation.members.is_some()
            && self.state(addr).is_some_and(|state| self.check_in_sync(addr, state).is_ok())
            && self.current_offset(addr).is_ok()
    }

    /// The coverage of a replica that was up to date when its primary restarted, until another one has copied the primary.
    fn coverage_before_restart(&self, addr: &str, state: &ServerState) -> Option<Coverage> {
        let position = &self.lineage().servers.get(addr)?.before_restart.as_ref()?.position;
        let has_id =
            state.history.as_ref() == Some(&position.id) || state.branch.as_ref() == Some(position);
        let is_best = self.answering().all(|(_, other)| self.lineage().coverage(other).is_none());
        (has_id && state.offset == position.offset && !state.is_loading && is_best)
            .then_some(Coverage { offset: 0, has_diverged: false, has_own_writes: false })
    }

    /// Whether the replication id and the offset of a process show all known writes of the accepted primary.
    pub(crate) fn has_whole_history(&self, state: &ServerState) -> bool {
        let Some(own) = self.lineage().coverage(state) else { return false };
        let Some(last) = self.recent() else {
            return self.lineage().impostor.is_none() && !self.has_rolled_back(state);
        };
        own.offset >= last.offset().max(last.replicated) && !self.is_rejected(state)
    }

    /// Whether a replica that was up to date could not continue from the snapshot of the primary, and has copied it.
    fn has_rolled_back(&self, primary: &ServerState) -> bool {
        self.answering().any(|(addr, other)| {
            let known = self.lineage().server(addr);
            let was_current = known.run_id == other.run_id && !known.is_behind;
            was_current
                && primary.branch.is_some()
                && other.branch.is_none()
                && other.replicates(self.addr, primary)
        })
    }
}
