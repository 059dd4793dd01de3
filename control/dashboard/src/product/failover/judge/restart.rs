//! Which server has the data of a group whose primary has restarted, as after a power failure.
//!
//! Invariants:
//! I-8 after a restart of all members of the in-sync set, the member with the latest writes serves. Another
//! member only follows it with a proof that no write is lost.
//! W-5 if the primary has restarted, a member of the in-sync set that has kept running serves without a
//! comparison.
//! W-6 if no proof orders the restarted members of the in-sync set, an intact file beats a damaged one. If
//! that does not decide either, the mode `strict` serves nothing.
//! W-7 a primary that has loaded a file from before its last full synchronization only serves by itself if no
//! other server has keys, and its loss is reported.

use std::time::Duration;

use crate::product::failover::lineage::{Standing, is_clearly_more};
use crate::product::failover::observe::Comparing;
use crate::product::failover::{Observation, PrimaryState, RETURN_PATIENCE};
use crate::product::server_state::ServerState;

/// The time in which a new process deletes most of its expired keys.
const EXPIRY_TIME: Duration = Duration::from_secs(2);

impl Comparing<'_> {
    /// The other members of the in-sync set with their run ids, if the primary has restarted. Members that an
    /// operator has released are left out.
    fn other_members(&self) -> impl Iterator<Item = (&String, &String)> {
        let members = self.situation.members.as_ref().filter(|members| {
            let is_member = |state: &ServerState| members.get(self.addr) == Some(&state.run_id);
            members.contains_key(self.addr)
                && self.has_restarted(self.addr)
                && !self.state(self.addr).is_some_and(is_member)
        });
        members.into_iter().flatten().filter(|(addr, _)| {
            *addr != self.addr && self.lineage().server(addr).standing != Standing::Released
        })
    }

    /// Whether another member has kept running with the group's data (INVARIANT I-2, W-5).
    pub(super) fn has_running_member(&self, primary: &ServerState) -> bool {
        self.other_members().any(|(addr, run_id)| {
            let has_kept_data = |state: &ServerState| {
                state.run_id == *run_id && !state.replicates(self.addr, primary)
            };
            self.state(addr).is_some_and(has_kept_data) && self.coverage(addr).is_some()
        })
    }

    /// A member that may have more than the restarted primary, and cannot be compared yet.
    pub(crate) fn awaited_member(&self) -> Option<&str> {
        let primary = self.state(self.addr)?;
        let needs_no_member =
            self.has_acknowledged_writes_on_disk(self.addr) && primary.uptime >= RETURN_PATIENCE;
        let is_awaited = |addr: &str, run_id: &str| match (self.situation.observation)(addr) {
            Observation::Unasked => true,
            Observation::Silent(_) => !needs_no_member,
            Observation::Answer(state) if state.run_id == run_id => false,
            Observation::Answer(state) => state.is_loading || deletes_expired_keys(state, primary),
        };
        let mut members = self.other_members();
        members.find(|(addr, run_id)| is_awaited(addr, run_id)).map(|(addr, _)| addr.as_str())
    }

    /// A server that may have the writes which the outdated file of the primary lacks, and cannot be compared
    /// yet (INVARIANT W-7). It need not be a member: the earlier primary has left the set when it was replaced.
    pub(crate) fn awaited_copy(&self) -> Option<&str> {
        if !self.has_loaded_outdated_file() {
            return None;
        }
        let primary = self.state(self.addr)?;
        let has_waited_enough =
            self.situation.members.is_none() && primary.uptime >= RETURN_PATIENCE;
        let is_awaited = |addr: &str| match (self.situation.observation)(addr) {
            Observation::Unasked => true,
            Observation::Silent(_) => !has_waited_enough,
            Observation::Answer(state) => state.is_loading,
        };
        let mut addrs = self.others.iter().map(|server| server.addr.as_str());
        addrs.find(|addr| {
            self.lineage().server(addr).standing != Standing::Released && is_awaited(addr)
        })
    }

    /// The restarted member that serves instead of the restarted primary (INVARIANT I-8).
    pub(crate) fn latest_member(&self) -> Option<&str> {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::ShorterFile) {
            return None;
        }
        let primary = self.state(self.addr)?;
        let is_order_open = self.has_restarted(self.addr) && !primary.is_linked();
        if !is_order_open || self.has_running_member(primary) {
            return None;
        }

        let covered_count = |own: &str| {
            self.answering().filter(|(other, _)| self.prove(own, other).is_some()).count()
        };
        let later = self.answering().filter(|(addr, state)| {
            self.may_take_over_from_file(addr, state)
                && self.is_later_than_primary(addr)
                && !(self.situation.is_strict && self.unordered_member(addr).is_some())
        });
        // Of several later members, the one that provably has the writes of most servers wins.
        later.map(|(addr, _)| addr).max_by_key(|addr| covered_count(addr))
    }

    fn may_take_over_from_file(&self, addr: &str, state: &ServerState) -> bool {
        self.was_member(addr)
            && self.has_restarted(addr)
            && !self.lineage().is_incomplete(addr)
            && !(state.is_loading || state.is_linked())
    }

    fn is_later_than_primary(&self, addr: &str) -> bool {
        self.prove(self.addr, addr).is_none()
            && (self.prove(addr, self.addr).is_some() || self.has_better_file(addr, self.addr))
    }

    /// Whether `own` was a member and has an intact file, while `other` has none (INVARIANT W-6). The better
    /// file only decides who serves: the data of `other` is kept.
    fn has_better_file(&self, own: &str, other: &str) -> bool {
        self.was_member(own) && self.is_intact(own) && !self.is_intact(other)
    }

    /// A member that has keys, and whose writes the server `own` is not proven to have.
    pub(crate) fn unordered_member(&self, own: &str) -> Option<&str> {
        let primary = self.state(self.addr)?;
        let others = self.other_members().map(|(addr, _)| addr.as_str());
        others.chain([self.addr]).find(|other| {
            let has_own_keys =
                |state: &ServerState| state.keys > 0 && !state.replicates(self.addr, primary);
            *other != own
                && self.state(other).is_some_and(has_own_keys)
                && self.prove(own, other).is_none()
                && !self.has_better_file(own, other)
        })
    }

    /// Whether another server has, or may well have, data of the group that the changed primary lacks.
    pub(super) fn outranks(&self, addr: &str, other: &ServerState, primary: &ServerState) -> bool {
        #[cfg(feature = "sim")]
        if crate::sim::has_defect(crate::sim::Defect::TrustedAddress) {
            return false;
        }
        let standing = self.lineage().server(addr).standing;
        // If the primary is linked, another program has swapped the roles, and the primary has copied that server since.
        let has_same_data = other.replicates(self.addr, primary)
            || (primary.is_linked()
                && primary.history.is_some()
                && primary.history == other.history);
        if other.keys == 0
            || standing == Standing::Released
            || has_same_data
            || self.prove(self.addr, addr).is_some()
        {
            return false;
        }
        // INVARIANT W-7. The file may be older than any copy, however many keys it has.
        if self.has_loaded_outdated_file() {
            return true;
        }

        match (self.coverage(addr), self.lineage().coverage(primary)) {
            (Some(theirs), Some(ours)) => ours.offset < theirs.offset,
            (Some(_), None) => !self.may_have_writes_of(addr, other),
            (None, _) => {
                let is_own = other.history == primary.history || other.is_linked();
                standing.is_covered() && !is_own && self.is_distrusted_beside(other, primary)
            }
        }
    }

    /// Whether a primary without a replication id serves, although nothing proves that it has the stream of a replica.
    fn may_have_writes_of(&self, addr: &str, other: &ServerState) -> bool {
        // INVARIANT W-5. A replica with all known writes is safer than a file of unknown size.
        let has_successor = self.situation.is_guarded
            && self.recent().is_some()
            && !self.has_run_between(self.addr)
            && self.choose(&PrimaryState::Lost).is_ok_and(|best| self.is_caught_up(&best.addr));
        let is_long_enough = self.reaches_stream_of(addr)
            || self.covered_file(addr).is_some_and(|covered| self.fits(addr, other, &covered));
        // If the other server has restarted and has the group's history, it has loaded a snapshot,
        // because append-only files have no replication id. The intact append-only file of the
        // primary is newer than that snapshot.
        let has_old_snapshot = self.has_restarted(addr) && self.is_intact(self.addr);
        let is_unrelated = self.lineage().server(addr).standing == Standing::Kept;
        has_old_snapshot || (is_long_enough && (is_unrelated || !has_successor))
    }

    /// Whether a changed primary must not serve, because `copy` may have the data that it lacks.
    ///
    /// INVARIANT W-2. An empty or much smaller primary needs an operator, because it would overwrite the
    /// copy. But an intact file is trusted, since it may rightly have far fewer keys than an older copy.
    fn is_distrusted_beside(&self, copy: &ServerState, primary: &ServerState) -> bool {
        if self.lineage().impostor.is_some() {
            return true;
        }
        let has_kept_data = if self.has_restarted(self.addr) {
            primary.loaded_keys() > 0
                && (self.has_known_writes(primary) || self.is_intact(self.addr))
        } else {
            self.lineage().coverage(primary).is_some()
        };
        !has_kept_data && is_clearly_more(copy.keys, primary.loaded_keys())
    }
}

/// Whether two new processes may soon have deleted the same keys, which makes their files comparable.
fn deletes_expired_keys(member: &ServerState, primary: &ServerState) -> bool {
    let is_deleting = |state: &ServerState| state.link.is_none() && state.uptime < EXPIRY_TIME;
    member.expired_keys != primary.expired_keys
        && member.aof_bytes.is_some()
        && (is_deleting(member) || is_deleting(primary))
}
