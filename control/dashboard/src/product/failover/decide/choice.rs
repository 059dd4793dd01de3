//! Which replica takes over from a primary that is dead, or has lost its data.
//!
//! The replica with the highest offset wins. Among equal offsets, the order is: enough memory and a working
//! disk, no maintenance, the lowest priority number (0: never), and the data center of the old primary. A
//! replica that has refused commands ranks last.
//!
//! Invariants:
//! F-2 a primary that still sends data to a replica is not replaced.
//! F-3 a replica only takes over if it has the history of the group, and was not behind when the primary was last seen.
//! I-2 with durable writes, only a member of the stored in-sync set takes over by itself, also from a primary that has restarted.

use std::cmp::Reverse;
use std::time::Duration;

use coordinator::codis3::GroupServer;
use thiserror::Error;

use crate::product::failover::judge::coverages::Ineligible;
use crate::product::failover::lineage::Standing;
use crate::product::failover::observe::Comparing;
use crate::product::failover::{Observation, PrimaryState, RETURN_PATIENCE, is_synced};
use crate::product::fitness::would_lose;
use crate::product::server_state::ServerState;

/// Redis reports times in whole seconds, and both ends of an interval are rounded.
const ROUNDING: Duration = Duration::from_millis(1500);

/// A primary without writes sends a PING to its replicas every ten seconds, by default.
const REPLICA_PING_PERIOD: Duration = Duration::from_secs(10);

/// The replica that takes over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    /// The address of the replica.
    pub addr: String,
    /// The replication offset of the replica.
    pub offset: u64,
}

/// Why no replica takes over from a primary.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum NoCandidate {
    #[error("the group has no replica")]
    NoReplica,
    #[error("{addr} has not been asked yet")]
    Unasked { addr: String },
    /// The primary is alive (INVARIANT F-2).
    #[error("it still sends data to its replica {addr}")]
    PrimaryFeeds { addr: String },
    /// Each reason begins with the address of its replica.
    #[error("no replica can take over by itself: {}", reasons.join(", "))]
    AllIneligible { reasons: Vec<String> },
}

/// How good a successor a replica is. The lowest rank wins, and an earlier field outweighs all
/// later ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// A replica that has refused commands may lack writes, whatever its offset says.
    has_refused: bool,
    /// The highest offset loses the fewest writes.
    offset: Reverse<u64>,
    /// As a primary, the replica would evict keys or refuse writes.
    would_lose: bool,
    is_maintained: bool,
    priority: u64,
    /// The replica is in another data center than the old primary.
    is_distant: bool,
    /// The position of the replica in the group, which breaks a tie.
    place: usize,
}

impl Comparing<'_> {
    /// The best replica, or the reason why none can take over.
    pub(crate) fn choose(&self, primary: &PrimaryState) -> Result<Candidate, NoCandidate> {
        if self.others.is_empty() {
            return Err(NoCandidate::NoReplica);
        }
        let datacenter = self.situation.group.servers.first().map(|first| &first.datacenter);
        let mut possible = Vec::new();
        let mut reasons = Vec::new();
        for (place, replica) in self.others.iter().enumerate() {
            let addr = &replica.addr;
            let state = match (self.situation.observation)(addr) {
                // A new leader must not promote the replica that answers first: a slower one may
                // have more writes.
                Observation::Unasked => return Err(NoCandidate::Unasked { addr: addr.clone() }),
                Observation::Silent(_) => {
                    reasons.push(format!("{addr} does not answer"));
                    continue;
                }
                Observation::Answer(state) => state,
            };
            // INVARIANT F-2. A primary that feeds a replica is alive, and may have clients.
            // Replacing it would give the group two primaries.
            if *primary != PrimaryState::Lost && self.has_contact(addr, state) {
                return Err(NoCandidate::PrimaryFeeds { addr: addr.clone() });
            }
            match self.check_eligible(replica, state) {
                Ok(offset) => {
                    let rank = Rank {
                        has_refused: self.lineage().has_refused(addr),
                        offset: Reverse(offset),
                        would_lose: would_lose(state),
                        is_maintained: self.situation.maintained.contains(addr),
                        priority: state.priority,
                        is_distant: Some(&replica.datacenter) != datacenter,
                        place,
                    };
                    possible.push((rank, addr));
                }
                Err(reason) => reasons.push(format!("{addr} {reason}")),
            }
        }
        let Some((rank, addr)) = possible.into_iter().min_by_key(|(rank, _)| *rank) else {
            return Err(NoCandidate::AllIneligible { reasons });
        };
        let Reverse(offset) = rank.offset;
        Ok(Candidate { addr: addr.clone(), offset })
    }

    /// Whether a replica has received data from the primary since the primary fell silent.
    fn has_contact(&self, addr: &str, state: &ServerState) -> bool {
        let silent_for = self.situation.policy.dead_for.unwrap_or_default();
        let idle_for = state.link.as_ref().and_then(|link| link.idle_for);
        let is_chained = self.others.iter().any(|other| state.follows(&other.addr));
        // The replica may know the primary under another address. So it also counts if it has the
        // group's history and follows no other server of the group.
        let is_replica = state.follows(self.addr) || (self.coverage(addr).is_some() && !is_chained);
        let is_recent = |idle_for: Duration| {
            // A primary at its `maxclients` answers no new connection, however healthy it is. So it gets the
            // time to send its next PING to the replica.
            let awaits_ping =
                self.situation.policy.may_be_full && idle_for <= REPLICA_PING_PERIOD + ROUNDING;
            awaits_ping || idle_for + ROUNDING < silent_for
        };
        is_replica && idle_for.is_some_and(is_recent)
    }

    /// Whether a promotion that was given up has detached a server, and the primary has continued without it.
    fn is_left_behind(&self, addr: &str, state: &ServerState, offset: u64) -> bool {
        // `accepted` is the offset up to which the primary may be ahead without ruling the server
        // out.
        let accepted = match self.lineage().heir.as_ref().filter(|heir| heir.addr == addr) {
            // The return of the primary may not have been stored.
            Some(heir) => heir.primary_offset.max(offset),
            None if self.lineage().server(addr).standing == Standing::Superseded => offset,
            None => return false,
        };
        state.link.is_none() && self.recent().is_some_and(|last| last.offset() > accepted)
    }

    /// Returns the offset of a replica that may take over, or the reason why it may not.
    fn check_eligible(&self, server: &GroupServer, state: &ServerState) -> Result<u64, Ineligible> {
        // INVARIANT I-9. A replica that has restarted with all writes on its disk waits first: the
        // primary may have restarted at the same time, and then needs no failover. Its offset
        // counts as 0, because its file has no replication id that would make the offset
        // comparable.
        let has_waited = state.uptime >= RETURN_PATIENCE;
        let offset = if has_waited && self.has_acknowledged_writes_on_disk(&server.addr) {
            0
        } else {
            // A replica that was behind (F-3) or is not in sync (I-2) would lose writes.
            let offset = self.current_offset(&server.addr)?;
            self.check_in_sync(&server.addr, state)?;
            offset
        };

        let has_refused = self.lineage().has_refused(&server.addr);
        let is_heir = self.lineage().heir.as_ref().is_some_and(|heir| heir.addr == server.addr);
        // `has_enough`: the replica has reached the last known offset of the primary, or other
        // checks deal with what it lacks: its rank after refused commands, or the in-sync set.
        let has_last_offset = self.recent().is_some_and(|last| offset >= last.offset());
        let has_enough = has_last_offset || has_refused || self.situation.members.is_some();
        // Migrations do not wait for a replica that is not marked as synchronized, so it may
        // lack keys that have moved.
        let needs_no_sync_mark = has_enough && !self.situation.is_migrating;
        if !(is_synced(server) || is_heir || needs_no_sync_mark) {
            return Err(Ineligible::NotSynced);
        }
        if self.situation.members.is_none() && self.is_left_behind(&server.addr, state, offset) {
            return Err(Ineligible::LeftBehind);
        }
        // The file that the primary is loading may have newer data, which the promotion of a replica that
        // lags would discard.
        let is_primary_loading = self.state(self.addr).is_some_and(|primary| primary.is_loading);
        if is_primary_loading && !self.is_caught_up(&server.addr) {
            return Err(Ineligible::PrimaryLoading);
        }
        // With the priority 0, the operator has ruled out the promotion of this replica.
        if state.priority == 0 {
            return Err(Ineligible::PriorityZero);
        }
        if let Some(refusal) = &state.role_refusal {
            return Err(Ineligible::RefusesRole(refusal.clone()));
        }
        Ok(offset)
    }
}
