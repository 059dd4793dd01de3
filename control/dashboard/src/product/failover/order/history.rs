//! The proofs from replication ids, the in-sync set and the standings.

use crate::product::failover::lineage::Standing;
use crate::product::failover::observe::Comparing;
use crate::product::server_state::ServerState;

impl Comparing<'_> {
    /// Whether both servers have the same replication history, and `other` ends no later than `own`.
    pub(super) fn covers_by_offsets(&self, own: &str, other: &str) -> bool {
        let Some((ours, theirs)) = self.coverage(own).zip(self.last_offset(other)) else {
            return false;
        };
        // The last answer of a serving primary may be older than that of its replica, and so have a
        // lower offset. It has the writes all the same, so the offsets are not compared.
        self.serves(own) || (ours.offset >= theirs && !self.lineage().is_incomplete(own))
    }

    /// The offset at which the data of a server ends. `None` if the server has, or may get, writes that this
    /// offset does not show.
    pub(super) fn last_offset(&self, addr: &str) -> Option<u64> {
        let coverage = self.coverage(addr)?;
        // A server that has restarted as a primary deletes expired keys, and these deletions are writes, too.
        // Clients only write to the server at the address of the primary, and with durable writes they get no
        // acknowledgement.
        let has_only_deleted = if addr == self.addr {
            self.situation.members.is_some()
        } else {
            self.lineage().server(addr).standing == Standing::Copy
        };
        let has_own_writes =
            coverage.has_own_writes && !(has_only_deleted && self.has_restarted(addr));
        let is_restored = addr == self.addr && self.lineage().restores_until.is_some();
        let may_have_more =
            coverage.has_diverged || has_own_writes || is_restored || self.serves(addr);
        (!may_have_more).then_some(coverage.offset)
    }

    /// Whether `own` is a replica in the in-sync set that has kept running, and `other` has only data of the
    /// group.
    ///
    /// INVARIANT I-2. Whatever else `other` has was not acknowledged. If `other` has more keys, it lacks the
    /// latest deletions.
    pub(super) fn covers_as_member(&self, own: &str, other: &str) -> bool {
        own != self.addr
            && self.is_complete_member(own)
            && self.is_of_group(other)
            && self.lineage().restores_until.is_none()
    }

    /// Whether `own` is the primary, and has lost nothing since `other` last received a write.
    pub(super) fn covers_by_descent(&self, own: &str, other: &str) -> bool {
        let Some(primary) = self.state(self.addr) else { return false };
        if own != self.addr || !self.is_of_group(other) {
            return false;
        }
        if self.has_restarted(own) {
            return self.was_behind_known_writes(other, primary) || self.has_left_earlier(other);
        }
        (self.serves(own) || self.has_whole_history(primary)) && self.has_only_followed(other)
    }

    fn has_only_followed(&self, addr: &str) -> bool {
        if self.lineage().server(addr).standing == Standing::Superseded {
            return true;
        }
        // A primary with replicas of its own is another server at the same address.
        let followers = self.answering().filter(|(_, state)| state.follows(addr)).count();
        let is_stranger =
            |state: &ServerState| state.link.is_none() && state.replicas.len() > followers;
        // If the server has the history, the proof by offsets decides instead.
        self.coverage(addr).is_none() && !self.state(addr).is_some_and(is_stranger)
    }

    /// Whether a server was far behind at the last answer of the primary, whose new process has the writes of that answer.
    fn was_behind_known_writes(&self, addr: &str, primary: &ServerState) -> bool {
        self.lineage().server(addr).is_behind
            && self.coverage(addr).is_none()
            && self.recent().is_some()
            && self.has_known_writes(primary)
            && !self.has_run_between(self.addr)
    }

    /// Whether the new process of the primary has loaded all writes that the primary had when this server
    /// stopped receiving them.
    fn has_left_earlier(&self, addr: &str) -> bool {
        let Some(left_at) = self.lineage().server(addr).left_at else { return false };
        // The server may have synchronized again while no dashboard was leading.
        let may_have_returned = self.state(addr).is_some() && !self.has_recorded_file(addr);
        !may_have_returned
            && self.exact_file(self.addr).is_some_and(|loaded| loaded.contains(left_at))
    }
}
